#!/usr/bin/env python3
"""Measures how soon changes of services and values reach real agents on the loopback interface.

    benches/service_changes.py PROGRAM

Checks: a `ttl` check of one agent fails and passes in turn, about twice a second. The time runs from the HTTP request until
the DNS server of the last agent shows the change. Each time includes a round of queries to the servers, whose duration is
printed too.

Values: a value is written while an agent is down, or does not exist yet. The time runs from the start of its process until
its template has the value. The benchmark ends with an error if an agent renders an earlier value after its start.
"""

import argparse
import contextlib
import functools
import http.client
import os
import random
import statistics
import tempfile
import time
from pathlib import Path

from dns_client import resolve, resolve_at_all
from local_agent import HOST, LocalAgent, free_port, until

NAME = "web.service.serf"
KEY = "flags/checkout"
# The addresses of all instances must fit into one DNS response.
AGENTS_MAX = 64
# The pause between two polls, in seconds.
POLL = 0.001
# After this many seconds, gossip about a write has ended. An agent that starts then must fetch the value.
GOSSIP_TIME = 2.0
TEMPLATE = {"from": "../flag.j2", "to": "flag", "then": "cat flag >>renderings"}


class Cluster(contextlib.ExitStack):
    """Agents with a data directory and one instance of the service `web` each. The first one has the check."""

    def __init__(self, program: str) -> None:
        super().__init__()
        self.program = program
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.http_port = free_port()
        self.agents: list[LocalAgent] = []
        (self.directory / "flag.j2").write_text(f'{{{{ kv("{KEY}") }}}}\n')

    def add(self, **more: object) -> LocalAgent:
        number = len(self.agents)
        service: dict[str, object] = {"name": "web", "port": 80, "address": address(number)}
        settings: dict[str, object] = {"services": [service], "data_dir": "data", **more}
        if self.agents:
            settings["retry_join"] = [f"{HOST}:{self.agents[0].gossip[1]}"]
        else:
            settings["http_addr"] = f"{HOST}:{self.http_port}"
            service["checks"] = [{"ttl": "1h"}]

        agent = LocalAgent(self.program, self.directory / f"agent-{number}", settings)
        self.agents.append(agent)
        self.callback(agent.kill)
        return agent

    def put(self, path: str, body: str = "") -> None:
        with contextlib.closing(http.client.HTTPConnection(HOST, self.http_port)) as connection:
            connection.request("PUT", path, body)
            response = connection.getresponse()
            if response.status >= 300:
                raise SystemExit(f"PUT {path}: {response.status} {response.read().decode()}")

    def await_dns(self, addresses: set[str]) -> float:
        """Returns the seconds until all servers have these addresses."""
        start = time.monotonic()
        behind = [agent.dns for agent in self.agents]
        while behind:
            # Polling all servers would take the processors from the gossip.
            server = behind.pop()
            until(f"DNS at {server}", functools.partial(resolve, server, NAME), addresses, POLL)
            results = resolve_at_all(behind, NAME)
            behind = [server for server in behind if results.get(server) != addresses]
        return time.monotonic() - start


def address(number: int) -> str:
    return f"192.0.2.{number + 1}"


def summary(times: list[float]) -> str:
    return f"median {statistics.median(times) * 1000:.1f} ms, longest {max(times) * 1000:.1f} ms of {len(times)}"


def start_agents(cluster: Cluster, size: int) -> None:
    for _ in range(size):
        agent = cluster.add()
        agent.start()
        until(f"the start of {agent.name}", functools.partial(is_running, agent))

    cluster.put("/v1/local/services/web/pass")
    cluster.await_dns({address(number) for number in range(size)})
    time.sleep(GOSSIP_TIME)


def is_running(agent: LocalAgent) -> bool:
    return "agent running" in agent.read("log")


def measure_checks(cluster: Cluster, changes: int) -> None:
    passing = {address(number) for number in range(len(cluster.agents))}
    times: list[float] = []
    rounds: list[float] = []
    for number in range(changes):
        result, addresses = ("pass", passing) if number % 2 else ("fail", passing - {address(0)})
        start = time.monotonic()
        cluster.put(f"/v1/local/services/web/{result}")
        cluster.await_dns(addresses)
        times.append(time.monotonic() - start)

        time.sleep(random.uniform(0.2, 0.4))
        rounds.append(cluster.await_dns(addresses))
        time.sleep(0.2)

    print(f"a check's change is in DNS on all {len(cluster.agents)} agents: {summary(times)}")
    print(f"  one round of queries without a change: {summary(rounds)}", flush=True)


def render_after_start(cluster: Cluster, agent: LocalAgent) -> float:
    """Writes a value, and starts the agent. Returns the seconds until its file has the value. Then kills it."""
    value = f"value-{time.time_ns()}"
    cluster.put(f"/v1/kv/{KEY}", value)
    time.sleep(GOSSIP_TIME)

    (agent.directory / "renderings").unlink(missing_ok=True)
    start = time.monotonic()
    agent.start()
    seconds = until(f"the file of {agent.name}", lambda: agent.read("flag").strip(), value, 5 * POLL) - start

    until(f"the command of {agent.name}", lambda: value in agent.read("renderings"))
    if (renderings := agent.read("renderings").split()) != [value]:
        raise SystemExit(f"{agent.name} has rendered {renderings} after its start, but the value was {value}")

    # The value must be on the agent's disk, and the end of the command must be recorded.
    time.sleep(0.5)
    agent.kill()
    return seconds


def measure_values(cluster: Cluster, starts: int) -> None:
    times: dict[str, list[float]] = {"a new agent": [], "an agent that was down": [], "the same without its file": []}
    new, returning, without_file = times.values()
    for _ in range(starts):
        agent = cluster.add(templates=[TEMPLATE])
        new.append(render_after_start(cluster, agent))

        # The agent would not write a rendering that equals the file.
        (agent.directory / "flag").write_text("from before the start\n")
        returning.append(render_after_start(cluster, agent))

        (agent.directory / "flag").unlink()
        without_file.append(render_after_start(cluster, agent))

    for case, seconds in times.items():
        print(f"a value is rendered by {case}: {summary(seconds)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", metavar="PROGRAM", type=os.path.abspath)
    parser.add_argument("--agents", type=int, default=30, help="size of the cluster (default: 30)")
    parser.add_argument("--changes", type=int, default=100, help="changes of the check (default: 100)")
    parser.add_argument("--starts", type=int, default=5, help="starts in each case with a value (default: 5)")
    options = parser.parse_args()
    if not 2 <= options.agents <= AGENTS_MAX or min(options.changes, options.starts) < 1:
        parser.error(f"--agents must be 2 to {AGENTS_MAX}, and --changes and --starts at least 1")

    with Cluster(options.program) as cluster:
        start_agents(cluster, options.agents)
        measure_checks(cluster, options.changes)
        measure_values(cluster, options.starts)


if __name__ == "__main__":
    main()
