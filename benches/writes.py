#!/usr/bin/env python3
"""Measures a write of a value on three agents, through Consul's API. It needs root and iproute2.

    benches/writes.py PROGRAM...

Each PROGRAM is Serfdom or, if its name is `consul`, Consul with three servers. All have data directories, a key and their
default settings. The clients keep their connections open, and take turns between the agents.

The processor time of a write is that of all three agents until each has the last value, less their time at rest.
"""

import argparse
import http.client
import os
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

from consul import PORT, REST_SECONDS, SERVERS, System, cpu_at_rest, cpu_seconds
from local_agent import TIMEOUT, until
from outages import Agent, enter_namespaces

TOKEN = "token-of-the-benchmark"
WRITES = 1500
# The number of clients, and the bytes of a value.
LOADS = [(1, 100), (1, 10_000), (15, 100)]


def connect(agent: Agent) -> closing[http.client.HTTPConnection]:
    return closing(http.client.HTTPConnection(agent.ip, PORT, timeout=TIMEOUT))


def send(connection: http.client.HTTPConnection, method: str, path: str, body: bytes = b"") -> bytes:
    connection.request(method, path, body, {"X-Consul-Token": TOKEN})
    return connection.getresponse().read()


def write(system: System, prefix: str, count: int, size: int) -> list[float]:
    """The seconds of each write. The keys repeat, so that large values stay within the quota."""
    with ExitStack() as stack:
        connections = [stack.enter_context(connect(agent)) for agent in system.agents]
        times = []
        for number in range(count):
            value, start = os.urandom(size), time.perf_counter()
            answer = send(connections[number % SERVERS], "PUT", f"/v1/kv/{prefix}/{number % 60}", value)
            times.append(time.perf_counter() - start)
            if answer.strip() != b"true":
                raise SystemExit(f"a write has failed: {answer!r}")
        return times


def await_agreement(system: System) -> None:
    def values(agent: Agent) -> bytes:
        with connect(agent) as connection:
            return b"".join(send(connection, "GET", f"/v1/kv/0/{number}?raw&stale") for number in range(60))

    until("the same values everywhere", lambda: len({values(agent) for agent in system.agents}), 1)


def measure(system: System, clients: int, size: int, rest: float) -> str:
    before, start = cpu_seconds(system.agents), time.monotonic()
    with ThreadPoolExecutor(clients) as pool:
        results = pool.map(lambda client: write(system, str(client), WRITES // clients, size), range(clients))
        times = [seconds * 1000 for result in results for seconds in result]
    rate = WRITES / (time.monotonic() - start)

    # Gossip and repairs go on after the last answer.
    time.sleep(REST_SECONDS)
    cpu = (cpu_seconds(system.agents) - before - rest * (time.monotonic() - start)) / WRITES
    await_agreement(system)
    return f"{clients:8}{size:8}{statistics.median(times):12.2f}{statistics.quantiles(times, n=100)[-1]:12.2f}{rate:10.0f}{cpu * 1000:10.2f}"


def run(program: str) -> None:
    system = System(program, is_consul=Path(program).name == "consul", size=SERVERS)
    for agent in system.agents:
        agent.settings |= {} if system.is_consul else {"rpc_auth": TOKEN}
        system.start(agent)

    def is_writable() -> bool:
        try:
            with connect(system.observer) as connection:
                return send(connection, "PUT", "/v1/kv/ready", b"yes").strip() == b"true"
        except OSError:
            return False

    until("the first write", is_writable)
    time.sleep(3 * REST_SECONDS)
    rest = cpu_at_rest(system.agents)

    print(f"{program}\n{'clients':>8}{'bytes':>8}{'median ms':>12}{'99% ms':>12}{'writes/s':>10}{'CPU ms':>10}")
    for clients, size in LOADS:
        print(measure(system, clients, size, rest), flush=True)
    for agent in system.agents:
        agent.stop()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", metavar="PROGRAM", nargs="+", type=os.path.abspath)
    programs = parser.parse_args().programs
    enter_namespaces()

    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        for program in programs:
            run(program)


if __name__ == "__main__":
    main()
