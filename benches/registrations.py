#!/usr/bin/env python3
"""Measures what a registration costs beside few and beside many other services of its agent.

    benches/registrations.py PROGRAM [--sizes 10,100,2000] [--runs 500]

Three agents on the loopback interface have data directories. The first has the services, in Nomad's form with Traefik's tags.
A run registers a new service and removes the oldest one. After each of the two, it waits until the DNS server of the third agent
shows the change. A row has the sums of all agents for one run. A program that has no room for a size gets its error as the row.
"""

import argparse
import http.client
import json
import os
import socket
import struct
import tempfile
import time
from functools import partial
from pathlib import Path

from local_agent import HOST, LocalAgent, free_port, until

# The pause between two DNS queries, in seconds. It is longer than a change takes, so that each change needs one query.
POLL_PAUSE = 0.005


class RejectedError(Exception):
    """The agent has rejected a request."""


def service(number: int) -> dict[str, object]:
    router = f"traefik.http.routers.shop-{number}"
    rules = [f"rule=Host(`shop-{number}.example`)", "entrypoints=websecure", "tls.certresolver=letsencrypt"]
    return {
        "ID": f"_nomad-task-{number:08x}-7c1e-4b0a-9d3f-5a6b7c8d9e0f-group-shop-http",
        "Name": f"shop-{number}",
        "Port": 20_000 + number,
        "Tags": ["traefik.enable=true", *(f"{router}.{rule}" for rule in rules)],
        "Meta": {"external-source": "nomad"},
        "Check": {"CheckID": f"_nomad-check-{number:040x}", "TTL": "1h", "Status": "passing"},
    }


def request(api: http.client.HTTPConnection, method: str, path: str, body: object = None) -> str:
    api.request(method, path, json.dumps(body))
    response = api.getresponse()
    text = response.read().decode()
    if response.status != 200:
        raise RejectedError(text)
    return text


def resolves(agent: LocalAgent, number: int) -> bool:
    name = b"".join(bytes([len(label)]) + label.encode() for label in [f"shop-{number}", "service", "serf", ""])
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(5)
        client.sendto(struct.pack(">6H", 1, 0, 1, 0, 0, 0) + name + struct.pack(">2H", 1, 1), agent.dns)
        return client.recv(512)[6:8] != bytes(2)


def usage(agents: list[LocalAgent]) -> tuple[float, int]:
    """The processor time in seconds, and the bytes that the agents have written to files and to TCP connections."""
    ticks = written = 0
    for agent in agents:
        ticks += sum(map(int, Path(f"/proc/{agent.pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]))
        written += int(Path(f"/proc/{agent.pid}/io").read_text().split("wchar:")[1].split()[0])
    return ticks / os.sysconf("SC_CLK_TCK"), written


def traffic(agents: list[LocalAgent]) -> tuple[int, int]:
    """The bytes of gossip in datagrams, and on streams."""
    datagrams = streams = 0
    for agent in agents:
        metrics = request(http.client.HTTPConnection(str(agent.settings["http_addr"])), "GET", "/metrics")
        for line in metrics.splitlines():
            if line.startswith("serf_gossip_datagrams_sent_bytes_total"):
                datagrams += int(line.split()[-1])
            elif line.startswith("serf_gossip_connections_sent_bytes_total"):
                streams += int(line.split()[-1])
    return datagrams, streams


def measure(agents: list[LocalAgent], size: int, runs: int) -> str:
    api = http.client.HTTPConnection(str(agents[0].settings["consul_addr"]))

    def await_name(number: int, exists: bool) -> None:
        time.sleep(POLL_PAUSE)
        until(f"the name of service {number}", partial(resolves, agents[-1], number), exists, POLL_PAUSE)

    for number in range(size):
        request(api, "PUT", "/v1/agent/service/register", service(number))
    for number in range(size):
        until(f"the name of service {number}", partial(resolves, agents[-1], number))

    # The metrics are read first and last, so that they do not count as usage.
    before = (*traffic(agents), *usage(agents))
    for oldest in range(runs):
        request(api, "PUT", "/v1/agent/service/register", service(size + oldest))
        await_name(size + oldest, True)
        request(api, "PUT", f"/v1/agent/service/deregister/{service(oldest)['ID']}")
        await_name(oldest, False)

    used = usage(agents)
    after = (*traffic(agents), *used)
    datagrams, streams, seconds, written = ((new - old) / runs for old, new in zip(before, after, strict=True))
    return f"{seconds * 1e6:,.0f} | {written - streams:,.0f} | {datagrams:,.0f} | {streams:,.0f}"


def run(program: str, size: int, runs: int) -> str:
    with tempfile.TemporaryDirectory() as directory:
        agents: list[LocalAgent] = []
        try:
            for name in ["a", "b", "c"]:
                addresses = {key: f"{HOST}:{free_port()}" for key in ["consul_addr", "http_addr"]}
                seeds = [f"{HOST}:{seed.gossip[1]}" for seed in agents]
                settings: dict[str, object] = {"data_dir": "data", "log_level": "warn", "start_join": seeds, **addresses}
                agents.append(LocalAgent(program, Path(directory, name), settings))
                agents[-1].start()
                until(f"the start of {name}", lambda: "agent running" in agents[-1].read("log"))
            return measure(agents, size, runs)
        except RejectedError as error:
            return str(error).strip()
        finally:
            for agent in agents:
                agent.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--sizes", default="10,100,2000", help="the numbers of other services")
    parser.add_argument("--runs", type=int, default=500)
    options = parser.parse_args()

    print("| other services | processor time, µs | files and API replies, bytes | datagrams, bytes | streams, bytes |")
    print("|---:|---:|---:|---:|---:|")
    for size in map(int, options.sizes.split(",")):
        print(f"| {size:,} | {run(options.program, size, options.runs)} |", flush=True)


if __name__ == "__main__":
    main()
