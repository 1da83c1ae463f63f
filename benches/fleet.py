#!/usr/bin/env python3
"""Hundreds of real agents on this machine: their start, an event, a tenth that is killed, its return, and a long run.

    fleet.py --agents 300 target/release/serf /usr/bin/serf
    fleet.py --agents 300 --minutes 60 target/release/serf

Each agent has a key, and joins the first three. Ours also have three services. All share the cores of the machine, so
this also tests a cluster whose hosts are short of processor time. They run on the loopback interface of a network namespace.

The agents agree when each lists all running ones as alive, and ten of them have the services of all. A false failure is a
log line that reports a running agent as failed. The long run changes a tag or a value each second. After it, those ten
must also have the last value.
"""

import argparse
import json
import os
import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import msgpack
from outages import enter_namespaces

RPC_PORT = 7373
HTTP_PORT = 7374
SEEDS = 3
SERVICES = 3
# The agents that serve metrics.
WITNESSES = 10
# The costs of the start include this many seconds after it.
AFTERMATH = 15
# The long run writes keys with numbers below this one, and measures the memory this many times.
KEYS = 20
SAMPLES = 12

Rows = dict[str, float | None]


def host(agent: int) -> str:
    return f"127.3.{agent // 250}.{agent % 250 + 1}"


def call(agent: int, command: str, body: dict[str, object] | None = None) -> dict[str, Any]:
    """One RPC request. Only a request without a body has a response with one."""
    with socket.create_connection((host(agent), RPC_PORT), timeout=30) as connection:
        request = [{"Command": "handshake", "Seq": 0}, {"Version": 1}, {"Command": command, "Seq": 1}, *([body] if body else [])]
        connection.sendall(b"".join(map(msgpack.packb, request)))

        unpacker = msgpack.Unpacker()
        answers: list[dict[str, Any]] = []
        while len(answers) < (2 if body else 3):
            data = connection.recv(65536)
            if not data:
                raise ConnectionResetError
            unpacker.feed(data)
            answers += unpacker
        if answers[1]["Error"]:
            raise SystemExit(f"{command} has failed on n{agent}: {answers[1]['Error']}")
        return answers[-1]


def alive_members(agent: int) -> int:
    stats = call(agent, "stats")["serf"]
    return int(stats["members"]) - int(stats["failed"]) - int(stats["left"])


def event_time(agent: int) -> int:
    return int(call(agent, "stats")["serf"]["event_time"])


def members_with_services(agent: int) -> int:
    connection = HTTPConnection(host(agent), HTTP_PORT, timeout=30)
    connection.request("GET", "/metrics")
    [count] = re.findall(r"^serf_member_states (\d+)", connection.getresponse().read().decode(), re.MULTILINE)
    connection.close()
    return int(count)


def await_all(agents: Iterable[int], holds: Callable[[int], bool], deadline: float) -> bool:
    """Polls one agent after the other until the condition has held for each."""
    for agent in agents:
        while True:
            try:
                if holds(agent):
                    break
            except OSError:
                pass
            if time.monotonic() > deadline:
                return False
            time.sleep(0.05)
    return True


class Fleet:
    """The agents of one program."""

    def __init__(self, program: str, size: int, directory: Path, limit: float, pace: float) -> None:
        self.program = program
        self.size = size
        self.directory = directory
        self.limit = limit
        self.pace = pace
        self.is_ours = b"kv" in subprocess.run([program, "-h"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False).stdout.split()
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def is_witness(self, agent: int) -> bool:
        return self.is_ours and (agent + 1) % (self.size // WITNESSES) == 0

    def start(self, agents: range) -> None:
        for agent in agents:
            settings: dict[str, object] = {
                "node_name": f"n{agent}", "bind": host(agent), "rpc_addr": f"{host(agent)}:{RPC_PORT}", "tags": {"role": "web"},
                "encrypt_key": "A" * 43 + "=", "retry_join": [host(seed) for seed in range(SEEDS) if seed != agent], "retry_interval": "1s",
            }
            if self.is_ours:
                settings["services"] = [{"name": f"s{(agent + 7 * n) % 30}", "port": 8000 + n} for n in range(SERVICES)]
            if self.is_witness(agent):
                settings["http_addr"] = f"{host(agent)}:{HTTP_PORT}"

            config = self.directory / f"{agent}.json"
            config.write_text(json.dumps(settings))
            with config.with_suffix(".log").open("a") as log:
                self.processes[agent] = subprocess.Popen([self.program, "agent", f"-config-file={config}"], stdout=log, stderr=log)
            time.sleep(self.pace)

    def kill(self, agents: Iterable[int]) -> None:
        processes = [self.processes.pop(agent) for agent in agents]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def kv(self, agent: int, action: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self.program, "kv", action, f"-rpc-addr={host(agent)}:{RPC_PORT}", *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def agreement(self, began: float) -> float | None:
        """The seconds from this time until the agents agree."""
        running, deadline = len(self.processes), began + self.limit
        witnesses = filter(self.is_witness, self.processes)
        agrees = await_all(self.processes, lambda agent: alive_members(agent) == running, deadline)
        agrees = agrees and await_all(witnesses, lambda agent: members_with_services(agent) == running, deadline)
        return time.monotonic() - began if agrees else None

    def cpu(self) -> float:
        """The processor time of the running agents in seconds, with their ended threads."""
        # This is how Linux numbers the clock of a process.
        return sum(time.clock_gettime(~process.pid << 3 | 2) for process in self.processes.values())

    def memory(self) -> float:
        """The mean private memory of an agent in MiB."""
        texts = [Path(f"/proc/{process.pid}/status").read_text() for process in self.processes.values()]
        return sum(int(size) for text in texts for size in re.findall(r"RssAnon:\s+(\d+)", text)) / len(texts) / 1024

    def take_false_reports(self, step: str, killed: range = range(0)) -> Rows:
        """Counts the false reports since the last call, and empties the logs."""
        patterns = {"failures": r"EventMemberFailed: n(\d+)", "unreachable": r"member 'n(\d+)' is unreachable"}
        counts = dict.fromkeys(patterns, 0)
        for path in self.directory.glob("*.log"):
            text = path.read_text(errors="replace")
            path.write_text("")
            for kind, pattern in patterns.items():
                counts[kind] += sum(int(agent) not in killed for agent in re.findall(pattern, text))
        return {f"{step}: false {kind}": count for kind, count in counts.items()}


def measure_start(fleet: Fleet) -> Rows:
    began = time.monotonic()
    fleet.start(range(fleet.size))
    seconds = fleet.agreement(began)
    time.sleep(AFTERMATH)
    return {"start: all agree, s": seconds, "start: processor time, s": fleet.cpu(), **fleet.take_false_reports("start")}


def measure_rest(fleet: Fleet) -> Rows:
    before = fleet.cpu()
    time.sleep(10)
    rows: Rows = {"rest: ms/s of an agent": (fleet.cpu() - before) / 10 / fleet.size * 1000, "rest: private MiB of an agent": fleet.memory()}

    began, clock = time.monotonic(), event_time(0)
    call(0, "event", {"Name": "hello", "Payload": b"", "Coalesce": False})
    has_arrived = await_all(fleet.processes, lambda agent: event_time(agent) > clock, began + fleet.limit)
    return {**rows, "event: polled at all, s": time.monotonic() - began if has_arrived else None}


def measure_outage(fleet: Fleet) -> Rows:
    tenth = range(fleet.size - fleet.size // 10, fleet.size)
    began = time.monotonic()
    fleet.kill(tenth)
    rows: Rows = {"kill: all agree, s": fleet.agreement(began)}
    time.sleep(5)
    rows |= fleet.take_false_reports("kill", tenth)

    began = time.monotonic()
    fleet.start(tenth)
    rows["return: all agree, s"] = fleet.agreement(began)
    time.sleep(5)
    return rows | fleet.take_false_reports("return")


def measure_long_run(fleet: Fleet, minutes: int) -> Rows:
    began, cpu_before, seconds = time.monotonic(), fleet.cpu(), minutes * 60
    for second in range(1, seconds + 1):
        agent = second % fleet.size
        if fleet.is_ours and second % 2 == 0:
            put = fleet.kv(agent, "put", f"key-{second % KEYS}", str(second))
            if put.returncode:
                raise SystemExit(f"a write has failed on n{agent}: {put.stderr}")
        else:
            call(agent, "tags", {"Tags": {"second": str(second)}, "DeleteTags": []})
        time.sleep(max(0, began + second - time.monotonic()))

        if second % (seconds // SAMPLES) == 0:
            report({f"long run: private MiB after {second} changes": fleet.memory()})

    ended = time.monotonic()
    took = ended - began
    rows: Rows = {"long run: changes a second": seconds / took, "long run: cores in use": (fleet.cpu() - cpu_before) / took}

    def has_last_value(agent: int) -> bool:
        return fleet.kv(agent, "get", f"key-{seconds % KEYS}").stdout.strip() == str(seconds)

    agrees = await_all(filter(fleet.is_witness, fleet.processes), has_last_value, ended + fleet.limit)
    rows["long run: all agree, s"] = fleet.agreement(ended) if agrees else None
    return rows | fleet.take_false_reports("long run")


def report(rows: Rows) -> bool:
    """Prints the rows. Returns false if the agents have not agreed."""
    for name, value in rows.items():
        print(f"  {name:44}{'never' if value is None else round(value, 2):>10}", flush=True)
    return None not in rows.values()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="+", type=os.path.abspath, metavar="PROGRAM")
    parser.add_argument("--agents", type=int, default=300)
    parser.add_argument("--minutes", type=int, default=0, help="of the long run")
    parser.add_argument("--limit", type=float, default=120, help="seconds to wait for each step")
    parser.add_argument("--pace", type=float, default=0, help="seconds between the starts of two agents")
    parser.add_argument("--only-start", action="store_true", help="end after the start")
    options = parser.parse_args()
    if options.agents < WITNESSES:
        parser.error(f"--agents must be at least {WITNESSES}")
    enter_namespaces()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    for program in options.programs:
        print(f"{options.agents} agents of {program}", flush=True)
        with tempfile.TemporaryDirectory() as directory:
            fleet = Fleet(program, options.agents, Path(directory), options.limit, options.pace)
            try:
                steps = [measure_start] if options.only_start else [measure_start, measure_rest, measure_outage]
                if all(report(step(fleet)) for step in steps) and options.minutes:
                    report(measure_long_run(fleet, options.minutes))
            finally:
                fleet.kill(list(fleet.processes))


if __name__ == "__main__":
    main()
