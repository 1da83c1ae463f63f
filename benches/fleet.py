#!/usr/bin/env python3
"""Up to thousands of real agents on this machine: their start, an event, a tenth that is killed, its return, and a long run.

    fleet.py --agents 300 target/release/serf /usr/bin/serf
    fleet.py --agents 300 --minutes 60 target/release/serf
    fleet.py --agents 1000 --slow 20 --services 1 --pace 0.02 target/release/serf

Each agent has a key, and joins the first three. Ours also have services. They run on the loopback interface of a network namespace.

All agents share the cores of the machine. Each step says how busy those were, because near 100 % it measures the machine and
not the protocol. With `--slow 10`, a second of the agents takes ten real ones, so two cores do the work of twenty. All times
are then in those slow seconds, except for processor time. That needs a C compiler, and a dynamically linked build of Serfdom.
The kernel's timers keep their speed, which hardly matters without packet loss.

The agents agree when each lists all running ones as alive, and has the services of all in rotation. A false failure is a log line that
reports a running agent as failed. The long run changes a tag or a value each second. After it, each agent must also have the
last value.
"""

import argparse
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import msgpack
from outages import enter_namespaces
from slow_clock import Clock, can_slow_down

RPC_PORT = 7373
HTTP_PORT = 7374
SEEDS = 3
# A tenth of fewer agents would be none.
AGENTS_MIN = 10
# The costs and the reports of a step include this many seconds after it.
AFTERMATH = 5
# The cost of rest is measured for this many seconds.
REST = 5
# A step prints this many of its most frequent warnings.
WARNING_KINDS = 8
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


def instances_in_rotation(agent: int) -> int:
    """Of all services together. 0 while the agent has not caught up."""
    with closing(HTTPConnection(host(agent), HTTP_PORT, timeout=30)) as connection:
        connection.request("GET", "/v1/services")
        response = connection.getresponse()
        services = json.load(response) if response.status == HTTPStatus.OK else []
    return sum(service["available"] for service in services)


def is_serfdom(program: str) -> bool:
    return b"kv" in subprocess.run([program, "-h"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False).stdout.split()


class Fleet:
    """The agents of one program."""

    def __init__(self, program: str, directory: Path, options: argparse.Namespace) -> None:
        self.program = program
        self.directory = directory
        self.size: int = options.agents
        self.services: int = options.services
        self.has_disks: bool = options.data_dirs
        self.limit: float = options.limit
        self.pace: float = options.pace
        self.clock = Clock(options.slow, directory)
        self.is_ours = is_serfdom(program)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        # The bytes of each log that have been searched for reports.
        self.searched: Counter[Path] = Counter()

    def start(self, agents: range) -> None:
        began = self.clock.now()
        for count, agent in enumerate(agents):
            settings: dict[str, object] = {
                "node_name": f"n{agent}", "bind": host(agent), "rpc_addr": f"{host(agent)}:{RPC_PORT}", "tags": {"role": "web"},
                "encrypt_key": "A" * 43 + "=", "retry_join": [host(seed) for seed in range(SEEDS) if seed != agent], "retry_interval": "1s",
            }
            if self.is_ours:
                settings["services"] = [{"name": f"s{(agent + 7 * n) % 30}", "port": 8000 + n} for n in range(self.services)]
                settings["http_addr"] = f"{host(agent)}:{HTTP_PORT}"
            if self.is_ours and self.has_disks:
                settings["data_dir"] = str(self.directory / f"data-{agent}")
            config = self.directory / f"{agent}.json"
            config.write_text(json.dumps(settings))

            self.clock.sleep_until(began + count * self.pace)
            with config.with_suffix(".log").open("a") as log:
                command = [self.program, "agent", f"-config-file={config}"]
                self.processes[agent] = subprocess.Popen(command, stdout=log, stderr=log, env=self.clock.environment)

    def kill(self, agents: Iterable[int]) -> None:
        processes = [self.processes.pop(agent) for agent in agents]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()

    def kv(self, agent: int, action: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self.program, "kv", action, f"-rpc-addr={host(agent)}:{RPC_PORT}", *arguments]
        return subprocess.run(command, capture_output=True, text=True, check=False, env=self.clock.environment)

    def await_all(self, holds: Callable[[int], bool], began: float) -> float | None:
        """Polls one agent after the other. Returns the seconds from `began` until the condition has held for each."""
        for agent, process in self.processes.items():
            while True:
                with suppress(OSError):
                    if holds(agent):
                        break
                if process.poll() is not None:
                    last_lines = (self.directory / f"{agent}.log").read_text(errors="replace").splitlines()[-5:]
                    raise SystemExit("\n".join([f"n{agent} has ended:", *last_lines]))
                if self.clock.now() > began + self.limit:
                    return None
                self.clock.sleep(0.05)
            self.clock.sleep(0)
        return self.clock.now() - began

    def agreement(self, began: float) -> float | None:
        """The seconds from this time until the agents agree."""
        running = len(self.processes)

        def agrees(agent: int) -> bool:
            return alive_members(agent) == running and (not self.is_ours or instances_in_rotation(agent) == running * self.services)

        return self.await_all(agrees, began)

    def cpu(self) -> float:
        """The processor time of the running agents in seconds, with their ended threads."""
        # This is how Linux numbers the clock of a process.
        return sum(time.clock_gettime(~process.pid << 3 | 2) for process in self.processes.values())

    def memory(self) -> float:
        """The mean private memory of an agent in MiB."""
        texts = [Path(f"/proc/{process.pid}/status").read_text() for process in self.processes.values()]
        return sum(int(size) for text in texts for size in re.findall(r"RssAnon:\s+(\d+)", text)) / len(texts) / 1024

    def take_logs(self) -> Iterator[str]:
        """What each agent has logged since the last call."""
        for path in self.directory.glob("*.log"):
            text = path.read_bytes()[self.searched[path]:]
            self.searched[path] += len(text)
            yield text.decode(errors="replace")

    def end_step(self, step: str, killed: range = range(0)) -> Rows:
        """The load of the cores, the false reports and the warnings since the last step."""
        mean, busiest = self.clock.take_load()
        rows: Rows = {f"{step}: cores busy, %": mean, f"{step}: in the busiest second, %": busiest}

        patterns = {"false failures": r"EventMemberFailed: n(\d+)", "false unreachable": r"member 'n(\d+)' is unreachable"}
        counts = Counter(dict.fromkeys([*patterns, "warnings"], 0))
        kinds: Counter[str] = Counter()
        for text in self.take_logs():
            for name, pattern in patterns.items():
                counts[name] += sum(int(agent) not in killed for agent in re.findall(pattern, text))
            kinds.update(re.sub(r"\d[\d.:]*", "N", line) for line in re.findall(r"\[(?:WARN|ERR)\].*", text))
        counts["warnings"] = kinds.total()

        self.clock.take_load()
        return rows | {f"{step}: {name}": count for name, count in counts.items()} | dict(kinds.most_common(WARNING_KINDS))


def measure_arrival(fleet: Fleet, step: str, agents: range) -> Rows:
    began = fleet.clock.now()
    fleet.start(agents)
    starting = fleet.clock.now() - began
    seconds = fleet.agreement(began + starting)
    return {f"{step}: starting all agents, s": starting, f"{step}: all agree after the last start, s": seconds}


def measure_start(fleet: Fleet) -> Rows:
    rows = measure_arrival(fleet, "start", range(fleet.size))
    fleet.clock.sleep(AFTERMATH)
    return rows | {"start: processor time, s": fleet.cpu()} | fleet.end_step("start")


def measure_rest(fleet: Fleet) -> Rows:
    before = fleet.cpu()
    fleet.clock.sleep(REST)
    rows: Rows = {"rest: ms/s of an agent": (fleet.cpu() - before) / REST / fleet.size * 1000, "rest: private MiB of an agent": fleet.memory()}

    began, lamport_time = fleet.clock.now(), event_time(0)
    call(0, "event", {"Name": "hello", "Payload": b"", "Coalesce": False})
    rows["event: polled at all, s"] = fleet.await_all(lambda agent: event_time(agent) > lamport_time, began)
    return rows | fleet.end_step("rest")


def last_tenth(fleet: Fleet) -> range:
    return range(fleet.size - fleet.size // 10, fleet.size)


def measure_kill(fleet: Fleet) -> Rows:
    began = fleet.clock.now()
    fleet.kill(last_tenth(fleet))
    rows: Rows = {"kill: all agree, s": fleet.agreement(began)}
    fleet.clock.sleep(AFTERMATH)
    return rows | fleet.end_step("kill", last_tenth(fleet))


def measure_return(fleet: Fleet) -> Rows:
    rows = measure_arrival(fleet, "return", last_tenth(fleet))
    fleet.clock.sleep(AFTERMATH)
    return rows | fleet.end_step("return")


def measure_long_run(fleet: Fleet, minutes: int) -> Rows:
    began, cpu_before, seconds = fleet.clock.now(), fleet.cpu(), minutes * 60
    for second in range(1, seconds + 1):
        agent = second % fleet.size
        if fleet.is_ours and second % 2 == 0:
            put = fleet.kv(agent, "put", *([] if fleet.has_disks else ["-copies=1"]), f"key-{second % KEYS}", str(second))
            if put.returncode:
                raise SystemExit(f"a write has failed on n{agent}: {put.stderr}")
        else:
            call(agent, "tags", {"Tags": {"second": str(second)}, "DeleteTags": []})
        fleet.clock.sleep_until(began + second)

        if second % (seconds // SAMPLES) == 0:
            report({f"long run: private MiB after {second} changes": fleet.memory()})

    ended = fleet.clock.now()
    took = ended - began
    rows: Rows = {"long run: changes a second": seconds / took, "long run: cores in use": (fleet.cpu() - cpu_before) / took}

    def has_last_value(agent: int) -> bool:
        return fleet.kv(agent, "get", f"key-{seconds % KEYS}").stdout.strip() == str(seconds)

    agrees = not fleet.is_ours or fleet.await_all(has_last_value, ended) is not None
    rows["long run: all agree, s"] = fleet.agreement(ended) if agrees else None
    return rows | fleet.end_step("long run")


def report(rows: Rows) -> bool:
    """Prints the rows. Returns false if the agents have not agreed."""
    for name, value in rows.items():
        print(f"  {name:44}{'never' if value is None else round(value, 2):>10}", flush=True)
    return None not in rows.values()


def measure(fleet: Fleet, options: argparse.Namespace) -> None:
    steps = [measure_start] if options.only_start else [measure_start, measure_rest, measure_kill, measure_return]
    try:
        if all(report(step(fleet)) for step in steps) and options.minutes:
            report(measure_long_run(fleet, options.minutes))
    finally:
        fleet.kill(list(fleet.processes))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="+", type=os.path.abspath, metavar="PROGRAM")
    parser.add_argument("--agents", type=int, default=300)
    parser.add_argument("--services", type=int, default=3, help="of each agent")
    parser.add_argument("--data-dirs", action="store_true", help="let each of our agents keep its state on the disk")
    parser.add_argument("--slow", type=int, default=1, metavar="FACTOR", help="real seconds for one second of the agents")
    parser.add_argument("--minutes", type=int, default=0, help="of the long run")
    parser.add_argument("--limit", type=float, default=120, help="seconds to wait for each step")
    parser.add_argument("--pace", type=float, default=0, help="seconds between the starts of two agents")
    parser.add_argument("--only-start", action="store_true", help="end after the start")
    parser.add_argument("--logs", type=os.path.abspath, metavar="DIRECTORY", help="keep the agents' files below it")
    options = parser.parse_args()
    if options.agents < AGENTS_MIN:
        parser.error(f"--agents must be at least {AGENTS_MIN}")
    if min(options.services, options.slow) < 1:
        parser.error("--services and --slow must be at least 1")
    if options.slow > 1 and not (shutil.which("cc") and shutil.which("nm")):
        parser.error("--slow needs cc and nm: install gcc and binutils")
    for program in options.programs:
        if not os.access(program, os.X_OK):
            parser.error(f"{program} is not a program")
        if options.slow > 1 and not can_slow_down(program):
            parser.error(f"--slow can't replace the clock of {program}: use the program of `cargo build --release`")
    enter_namespaces()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    for program in options.programs:
        print(f"{options.agents} agents of {program}", flush=True)
        if options.logs:
            os.makedirs(options.logs, exist_ok=True)
            directory = tempfile.mkdtemp(dir=options.logs)
            print(f"  logs in {directory}", flush=True)
            measure(Fleet(program, Path(directory), options), options)
        else:
            with tempfile.TemporaryDirectory() as directory:
                measure(Fleet(program, Path(directory), options), options)


if __name__ == "__main__":
    main()
