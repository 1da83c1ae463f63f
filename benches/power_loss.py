#!/usr/bin/env python3
"""Measures how soon a silent host leaves service, and returns. It needs root, iproute2, nftables, HAProxy and nginx.

    benches/power_loss.py PROGRAM HASHICORP

Three clusters of 10 agents run at the same time: one of each program, and one with five of both. Each agent has a
network namespace of its own. In each run, nftables drops all packets of one host until every other agent has taken it
out of service, and for at least 3 s. That is DNS for PROGRAM, and the status for HashiCorp's agent.

In the first cluster, a template keeps HAProxy's servers up to date. It receives 50 requests a second, and retries none.

A verdict is false if the first agent takes out a host that has its power. To provoke those, the benchmark ends with
two minutes in which each host loses a tenth of the gossip packets that it receives.
"""

import argparse
import os
import random
import socket
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from outages import Agent, Cluster, dns_list, enter_namespaces, summary, wait
from witness import Witness

SIZE = 10
SHORTEST_OUTAGE = 3.0
REQUESTS_PER_SECOND = 50
DROP = "chain {0} {{ type filter hook {0} priority 0; policy drop; }};"
LOSS_PERCENT = 10
LOSS_SECONDS = 120
LOSS = f"chain input {{ type filter hook input priority 0; th dport 7946 numgen random mod 100 < {LOSS_PERCENT} drop; }};"
HAPROXY_CONFIG = """defaults
    mode http
    retries 0
    timeout connect 1s
    timeout client 5s
    timeout server 1s
listen web
    bind :80
{% for m in members(role="web") %}
    server {{ m.hostname }} {{ m.addr }}:8080
{% endfor %}
"""
RELOAD = "if [ -f haproxy.pid ]; then kill -USR2 $(cat haproxy.pid); else haproxy -W -D -f $PWD/haproxy.cfg -p $PWD/haproxy.pid; fi"


def is_served(ip: str, port: int) -> bool:
    try:
        with socket.create_connection((ip, port), timeout=1.5) as connection:
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            return b" 200 " in connection.recv(100)
    except OSError:
        return False


class Load(threading.Thread):
    """Sends requests at a fixed rate, whether earlier ones are answered or not."""

    def __init__(self, ip: str) -> None:
        super().__init__(daemon=True)
        self.ip = ip
        self.requests = 0
        # The times at which the failed requests were sent.
        self.failures: list[float] = []
        self.stopped = threading.Event()

    def run(self) -> None:
        while not self.stopped.is_set():
            threading.Thread(target=self.request, daemon=True).start()
            time.sleep(1 / REQUESTS_PER_SECOND)

    def request(self) -> None:
        sent = time.monotonic()
        self.requests += 1
        if not self.is_served():
            self.failures.append(sent)

    def is_served(self) -> bool:
        return is_served(self.ip, 80)


def serves_dns(agent: Agent) -> bool:
    return "dns_addr" in agent.settings


def build_cluster(program: str, hashicorp: str, own: int) -> Cluster:
    """The first `own` agents run PROGRAM."""
    cluster = Cluster(hashicorp, SIZE, {"tags": {"role": "web"}})
    for agent in cluster.agents[:own]:
        agent.program = program
        agent.settings["dns_addr"] = "0.0.0.0:8600"
    return cluster


def add_proxy(cluster: Cluster) -> Load:
    for agent in cluster.agents:
        config = agent.directory / "nginx.conf"
        server = "http { access_log off; server { listen 8080; return 200; } }"
        config.write_text(f"daemon off; master_process off; pid {agent.directory}/nginx.pid; events {{}} {server}")
        subprocess.Popen(["ip", "netns", "exec", agent.name, "nginx", "-c", str(config)])

    proxy = cluster.agents[0]
    (proxy.directory / "haproxy.cfg.j2").write_text(HAPROXY_CONFIG)
    proxy.settings["templates"] = [{"from": "haproxy.cfg.j2", "to": "haproxy.cfg", "then": RELOAD}]
    return Load(proxy.ip)


def all_list(cluster: Cluster, victim: Agent, wanted: bool) -> bool:
    """Whether each other agent has the victim in service, or none has. Agents with DNS count alone, if there are any."""
    others = [agent for agent in cluster.agents if agent is not victim]
    servers = [agent for agent in others if serves_dns(agent)]
    if not servers:
        return all((victim.name in agent.alive) == wanted for agent in others)
    return all((found := dns_list(agent)) is not None and (victim.ip in found) == wanted for agent in servers)


def in_service(cluster: Cluster) -> set[str] | None:
    """The addresses that the first agent has in service."""
    first = cluster.agents[0]
    return dns_list(first) if serves_dns(first) else {agent.ip for agent in cluster.agents if agent.name in first.alive}


def false_verdicts_under_loss(cluster: Cluster) -> int:
    with Witness(lambda: in_service(cluster)) as witness:
        for agent in cluster.agents:
            agent.run(f"nft 'table ip loss {{ {LOSS} }}'")
        time.sleep(LOSS_SECONDS)
    return witness.false_verdicts


def measure(name: str, cluster: Cluster, victims: list[Agent], load: Load | None, runs: int) -> str:
    out: list[float] = []
    back: list[float] = []
    failing: list[float] = []
    with cluster:
        if load:
            wait(load.is_served)
            load.start()

        with Witness(lambda: in_service(cluster)) as witness:
            for number in range(runs):
                victim = victims[number % len(victims)]
                time.sleep(4 + random.random())

                witness.broken.add(victim.ip)
                victim.run(f"nft 'table ip cut {{ {DROP.format('input')} {DROP.format('output')} }}'")
                cut = time.monotonic()
                out.append(wait(lambda: all_list(cluster, victim, False)))  # noqa: B023
                time.sleep(max(0, cut + SHORTEST_OUTAGE - time.monotonic()))

                victim.run("nft delete table ip cut")
                back.append(wait(lambda: all_list(cluster, victim, True)))  # noqa: B023
                wait(cluster.agrees)
                witness.broken.clear()
                if load:
                    time.sleep(1.5)
                    failing.append(max([cut, *load.failures]) - cut)

        if load:
            load.stopped.set()
        under_loss = false_verdicts_under_loss(cluster)

    result = f"{name}: out of service: {summary(out)}; back: {summary(back)}"
    result += f"\n  false verdicts: {witness}, and {under_loss} in {LOSS_SECONDS} s with {LOSS_PERCENT} % loss"
    if load:
        result += f"\n  HAProxy fails requests for: {summary(failing)}; {len(load.failures)} of {load.requests} failed"
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", metavar="PROGRAM", type=os.path.abspath)
    parser.add_argument("hashicorp", metavar="HASHICORP", type=os.path.abspath)
    parser.add_argument("--runs", type=int, default=20, help="outages in each cluster (default: 20)")
    arguments = parser.parse_args()
    enter_namespaces()

    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor(3) as pool:
        os.chdir(directory)
        Path(directory).chmod(0o755)
        own, mixed, theirs = (build_cluster(arguments.program, arguments.hashicorp, n) for n in (SIZE, SIZE // 2, 0))
        results = [
            pool.submit(measure, "10 of PROGRAM", own, own.agents[1:], add_proxy(own), arguments.runs),
            pool.submit(measure, "5 of each, HashiCorp's cut", mixed, mixed.agents[SIZE // 2 :], None, arguments.runs),
            pool.submit(measure, "10 of HashiCorp's", theirs, theirs.agents[1:], None, arguments.runs),
        ]
        for result in results:
            print(result.result(), flush=True)


if __name__ == "__main__":
    main()
