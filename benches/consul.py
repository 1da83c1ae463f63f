#!/usr/bin/env python3
"""Measures Consul's API in PROGRAM and in Consul, one after the other. It needs root, iproute2 and nftables.

    benches/consul.py PROGRAM CONSUL

Each system has 10 nodes with its default timings and an encryption key. Each node has a network namespace of its own, and
the service `web` from the same file. Consul has three servers and seven clients. All requests go to a client, only clients
fail, and the memory is that of the clients.

The processor time of a request is that of all 10 agents, less their time at rest.
"""

import argparse
import base64
import http.client
import json
import os
import random
import resource
import select
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

from local_agent import TIMEOUT, until
from outages import Agent, Cluster, enter_namespaces
from power_loss import DROP
from witness import PAUSE, Witness

SIZE = 10
SERVERS = 3
PORT = 8500
PASSING = "/v1/health/service/web?passing"
# With `cached`, a client of Consul answers without its servers.
REQUESTS = {"health/service": PASSING, "health/service?cached": f"{PASSING}&cached"}
REQUEST_COUNT = 1000
REST_SECONDS = 3.0
# The shortest time between the return of a node and the next failure.
PAUSE_SECONDS = 1.0
QUERIES = 5000
# The blocking queries are spread evenly over this many services.
WATCHED_SERVICES = 50


@dataclass
class Results:
    """Seconds and MiB."""

    killed: list[float]
    silent: list[float]
    resident: float
    private: float
    request_cpu: dict[str, float]
    witness: Witness


class System:
    """The nodes of one system. The last one receives the requests."""

    def __init__(self, program: str, is_consul: bool, size: int = SIZE) -> None:
        self.is_consul = is_consul
        self.agents = Cluster(program, size).agents
        self.clients = self.agents[SERVERS:]
        self.observer = self.agents[-1]

        key = base64.b64encode(os.urandom(32)).decode()
        for agent in self.agents:
            (agent.directory / "services").mkdir()
            (agent.directory / "services/web.json").write_text('{"service": {"name": "web", "port": 80, "tags": ["v1"]}}')
            agent.settings = self.consul_settings(agent, key) if is_consul else self.own_settings(key)
            agent.settings |= {"data_dir": "data", "retry_join": [peer.ip for peer in self.agents[:SERVERS] if peer is not agent]}

    @staticmethod
    def own_settings(key: str) -> dict[str, object]:
        return {"encrypt_key": key, "consul_addr": f"0.0.0.0:{PORT}", "consul_config_dir": "services"}

    def consul_settings(self, agent: Agent, key: str) -> dict[str, object]:
        settings: dict[str, object] = {"encrypt": key, "client_addr": "0.0.0.0", "disable_update_check": True, "retry_interval": "1s"}
        if agent not in self.clients:
            settings |= {"server": True, "bootstrap_expect": SERVERS}
        return settings

    def start(self, agent: Agent) -> None:
        (agent.directory / "agent.json").write_text(json.dumps(agent.settings))
        command = [agent.program, "agent", f"-node={agent.name}", f"-bind={agent.ip}", "-config-file=agent.json"]
        if self.is_consul:
            command.append("-config-dir=services")

        with (agent.directory / "log").open("a") as log:
            agent.process = subprocess.Popen(["ip", "netns", "exec", agent.name, *command], cwd=agent.directory, stdout=log, text=True)

    def connect(self) -> closing[http.client.HTTPConnection]:
        return closing(http.client.HTTPConnection(self.observer.ip, PORT, timeout=TIMEOUT))

    def get(self, path: str) -> tuple[str, set[str]]:
        """The index of a health result, and the names of its nodes."""
        with self.connect() as connection:
            connection.request("GET", path)
            return read_nodes(connection)

    def wait_for_all(self) -> None:
        def passing() -> object:
            for agent in self.agents:
                if agent.process and agent.process.poll() is not None:
                    raise SystemExit(f"{agent.name} has ended:\n{(agent.directory / 'log').read_text()[-2000:]}")
            try:
                return self.get(PASSING)[1]
            except OSError as error:
                return error

        until("the passing nodes", passing, {agent.name for agent in self.agents})


def read_nodes(connection: http.client.HTTPConnection) -> tuple[str, set[str]]:
    response = connection.getresponse()
    body = response.read()
    if response.status != 200:
        raise OSError(f"status {response.status}: {body!r}")
    return response.headers["X-Consul-Index"], {entry["Node"]["Node"] for entry in json.loads(body)}


def pid(agent: Agent) -> int:
    assert agent.process
    return agent.process.pid


def cpu_seconds(agents: list[Agent]) -> float:
    # This is the clock of clock_getcpuclockid(3). The times in /proc count only in steps of 10 ms.
    return sum(time.clock_gettime(~pid(agent) << 3 | 2) for agent in agents)


def cpu_at_rest(agents: list[Agent]) -> float:
    """The share of one processor."""
    before = cpu_seconds(agents)
    time.sleep(REST_SECONDS)
    return (cpu_seconds(agents) - before) / REST_SECONDS


def memory(agent: Agent, prefix: str) -> float:
    """The sum of the lines of smaps_rollup that have this prefix, in MiB."""
    lines = Path(f"/proc/{pid(agent)}/smaps_rollup").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith(prefix)) / 1024


def request_cpu(system: System, path: str, rest: float) -> float:
    with system.connect() as connection:
        before, start = cpu_seconds(system.agents), time.monotonic()
        for _ in range(REQUEST_COUNT):
            connection.request("GET", path)
            if len(nodes := read_nodes(connection)[1]) != SIZE:
                raise SystemExit(f"{path} lists only {nodes}")
        return (cpu_seconds(system.agents) - before - rest * (time.monotonic() - start)) / REQUEST_COUNT


def time_to_leave(system: System, victim: Agent, fail: Callable[[Agent], None], witness: Witness) -> float:
    """The seconds from a failure until a blocking query returns without the victim."""
    system.wait_for_all()
    witness.broken.clear()
    index, nodes = system.get(PASSING)

    with system.connect() as connection:
        connection.request("GET", f"{PASSING}&index={index}&wait=60s")
        # The random part keeps the failures out of step with the probes.
        time.sleep(PAUSE_SECONDS + random.random())
        witness.broken.add(victim.name)
        fail(victim)
        start = time.monotonic()

        index, nodes = read_nodes(connection)
        while victim.name in nodes:
            if time.monotonic() > start + TIMEOUT:
                raise SystemExit(f"{victim.name} is still passing after {TIMEOUT} s")
            connection.request("GET", f"{PASSING}&index={index}&wait=60s")
            index, nodes = read_nodes(connection)
        seconds = time.monotonic() - start

    # The witness must see the victim gone before it returns.
    time.sleep(4 * PAUSE)
    return seconds


def drop_packets(agent: Agent) -> None:
    agent.run(f"nft 'table ip cut {{ {DROP.format('input')} {DROP.format('output')} }}'")


def measure(system: System, runs: int) -> Results:
    for agent in system.agents:
        system.start(agent)
    system.wait_for_all()
    time.sleep(REST_SECONDS)

    rest = cpu_at_rest(system.agents)
    results = Results(
        killed=[],
        silent=[],
        resident=statistics.median(memory(agent, "Rss:") for agent in system.clients),
        private=statistics.median(memory(agent, "Private_") for agent in system.clients),
        request_cpu={name: request_cpu(system, path, rest) for name, path in REQUESTS.items()},
        witness=Witness(lambda: system.get(PASSING)[1]),
    )

    victims = system.clients[:-1]
    with results.witness as witness:
        for run in range(runs):
            victim = victims[2 * run % len(victims)]
            results.killed.append(time_to_leave(system, victim, Agent.stop, witness))
            system.start(victim)

            victim = victims[(2 * run + 1) % len(victims)]
            results.silent.append(time_to_leave(system, victim, drop_packets, witness))
            victim.run("nft delete table ip cut")

    system.wait_for_all()
    return results


def measure_open_queries(system: System) -> list[str]:
    """Holds QUERIES blocking queries open on one node, and registers one of their services on another."""
    observer = [system.observer]
    paths = [f"/v1/health/service/app-{number}?passing" for number in range(WATCHED_SERVICES)]

    def register(agent: Agent, number: int) -> None:
        agent.run(f"{agent.program} services register -name=app-{number} -port=80 >/dev/null")

    for number in range(WATCHED_SERVICES):
        register(system.agents[0], number)
    until("the watched services", lambda: all(system.get(path)[1] for path in paths))
    requests = [f"GET {path}&index={system.get(path)[0]} HTTP/1.1\r\nHost: {system.observer.ip}\r\n\r\n" for path in paths]
    cpu_before, memory_before = cpu_at_rest(observer), memory(system.observer, "Rss:")

    with ExitStack() as stack:
        answers = select.poll()
        affected = set()
        for number in range(QUERIES):
            connection = stack.enter_context(socket.create_connection((system.observer.ip, PORT), TIMEOUT))
            connection.sendall(requests[number % WATCHED_SERVICES].encode())
            answers.register(connection, select.POLLIN)
            if number % WATCHED_SERVICES == 0:
                affected.add(connection.fileno())

        def answered() -> set[int]:
            return {descriptor for descriptor, _ in answers.poll(0)}

        # The agent accepts connections in order, so this answer follows the start of all queries.
        system.get(PASSING)
        time.sleep(1)
        cpu_open, memory_open = cpu_at_rest(observer), memory(system.observer, "Rss:")
        if early := answered():
            raise SystemExit(f"{len(early)} of {QUERIES} queries have ended without a change")

        before = cpu_seconds(observer)
        register(system.agents[1], 0)
        until("the answers", lambda: affected <= answered())
        cpu_change = cpu_seconds(observer) - before
        time.sleep(1)

        return [
            f"CPU at rest: {cpu_open:.2%} of a processor; {cpu_before:.2%} without them",
            f"resident memory: {memory_open:.1f} MiB; {memory_before:.1f} MiB without them",
            f"a change of the service of {len(affected)} queries answers {len(answered())}, in {cpu_change * 1000:.1f} ms of CPU",
        ]


def rows(results: Results) -> dict[str, float]:
    return {
        "a killed node leaves, median (s)": statistics.median(results.killed),
        "a killed node leaves, worst (s)": max(results.killed),
        "a silent node leaves, median (s)": statistics.median(results.silent),
        "a silent node leaves, worst (s)": max(results.silent),
        "idle agent, resident (MiB)": results.resident,
        "idle agent, not shared (MiB)": results.private,
        **{f"CPU of {name} (µs)": seconds * 1e6 for name, seconds in results.request_cpu.items()},
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", metavar="PROGRAM", type=os.path.abspath)
    parser.add_argument("consul", metavar="CONSUL", type=os.path.abspath)
    parser.add_argument("--runs", type=int, default=4, help="failures of each kind in each system (default: 4)")
    arguments = parser.parse_args()
    if arguments.runs < 1:
        parser.error(f"--runs is {arguments.runs}: use 1 or more")
    enter_namespaces()

    _, open_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (open_files, open_files))

    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        system = System(arguments.program, is_consul=False)
        own = measure(system, arguments.runs)
        print(f"PROGRAM with {QUERIES} open blocking queries:", *measure_open_queries(system), sep="\n  ", flush=True)
        for agent in system.agents:
            agent.stop()

        system = System(arguments.consul, is_consul=True)
        theirs = measure(system, arguments.runs)
        for agent in system.agents:
            agent.stop()

    print(f"\n{f'{SIZE} nodes, {arguments.runs} runs':36}{'PROGRAM':>10}{'CONSUL':>10}{'ratio':>8}")
    for (name, value), other in zip(rows(own).items(), rows(theirs).values(), strict=True):
        print(f"{name:36}{value:10.2f}{other:10.2f}{other / value:8.1f}")
    print(f"{'false verdicts':36}{own.witness!s:>10}{theirs.witness!s:>10}")


if __name__ == "__main__":
    main()
