#!/usr/bin/env python3
"""Measures how long a cut link between two sites does harm. It needs root, iproute2, HAProxy and nginx.

    benches/sites.py PROGRAM HASHICORP

The agents of each program run in turn: 4 in one site and 20 in another, with HAProxy under load in the small site.
README.md has the method.
"""

import argparse
import json
import os
import random
import re
import socket
import tempfile
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial

from dns_client import resolve_at_all
from local_agent import until
from outages import MEMBER_EVENT, enter_namespaces, summary
from power_loss import REQUESTS_PER_SECOND, Load
from site_hosts import MEMBERS, WEB_PORT, Host, addresses, guide_block, proxy_config
from site_link import Link, Site

SMALL = 4
LARGE = 20
# A cut ends when no agent has listed the other site for this many seconds, so a member that returns counts.
QUIET = 15.0
# The longest cut, in seconds.
LONGEST_CUT = 300.0
POLL_INTERVAL = 0.05


class Cluster(ABC):
    """Two sites with the agents of one program. The first host has HAProxy."""

    def __init__(self, program: str, network: int) -> None:
        ams, fra = Site("ams", network), Site("fra", network + 1)
        self.link = Link(ams, fra)
        self.small = [Host(program, ams, number) for number in range(1, SMALL + 1)]
        self.large = [Host(program, fra, number) for number in range(1, LARGE + 1)]
        self.all = self.small + self.large
        self.proxy = self.small[0]
        # The hosts whose web servers run during the cuts. One local instance is too few, so both sites get requests.
        self.servers = [self.small[-1], *self.large]
        self.ends = threading.Event()

    @abstractmethod
    def start(self) -> None:
        """Starts the agents, the web servers and HAProxy."""

    @abstractmethod
    def lists(self) -> dict[Host, set[str] | None]:
        """The addresses of the members that each agent has in service. None if the agent gives no answer."""

    def is_complete(self) -> bool:
        return all(found == addresses(self.all) for found in self.lists().values())

    def await_requests(self, wanted: list[Host]) -> None:
        until("the servers of HAProxy", lambda: self.proxy.servers_in_use(2 * len(self.all)), addresses(wanted), 0.2)

    def stop(self) -> None:
        self.ends.set()
        for host in self.all:
            for name in list(host.processes):
                host.stop(name)


class OwnCluster(Cluster):
    def lists(self) -> dict[Host, set[str] | None]:
        answers = resolve_at_all([(host.ip, 8600) for host in self.all], MEMBERS)
        return {host: answers.get((host.ip, 8600)) for host in self.all}

    def start(self) -> None:
        for host in self.all:
            other = self.large[0] if host in self.small else self.small[0]
            host.start_web_server()
            host.start_agent(host.guide_settings(other.site))
        until("a complete cluster", self.is_complete)

        self.proxy.start_proxy(proxy_config())
        self.await_requests(self.small)

    def measure_failover(self) -> None:
        """Stops the local web servers one by one, and starts them again. Then only `servers` run."""
        minimum = json.loads(guide_block("json"))["local_minimum"]

        def step(what: str, change: Callable[[], None]) -> None:
            began = time.monotonic()
            change()
            local = [host for host in self.small if "web" in host.processes]
            remote = self.large if len(local) < minimum else []
            self.await_requests(local + remote)
            seconds = time.monotonic() - began
            print(f"  {what}: {len(local)} local and {len(remote)} remote servers in use after {seconds:.1f} s", flush=True)

        for host in self.small:
            step("a local server stops", partial(host.stop, "web"))
        for host in self.small:
            step("a local server starts", host.start_web_server)
        for host in self.small[:-1]:
            host.stop("web")


class HashicorpCluster(Cluster):
    """These agents have no DNS. Their logs show their members, without the delay of an event handler."""

    def alive(self, host: Host) -> set[str]:
        last_events = {name: event for event, name in MEMBER_EVENT.findall(host.file("agent.log").read_text())}
        return {member.ip for member in self.all if last_events.get(member.name) == "Join"}

    def lists(self) -> dict[Host, set[str] | None]:
        return {host: self.alive(host) for host in self.all}

    def start(self) -> None:
        for host in self.all:
            host.start_agent({"retry_join": [self.proxy.ip], "retry_interval": "1s"})
            until(f"the join of {host.name}", partial(self.is_listed, host))
        until("a complete cluster", self.is_complete)

        for host in self.servers:
            host.start_web_server()
        lines = "".join(f"    server {host.name} {host.ip}:{WEB_PORT}\n" for host in self.servers)
        config = re.sub(r" +server-template .*\n", lines, proxy_config())
        self.proxy.start_proxy(config.replace("global\n", f"global\n    stats socket {self.proxy.file('socket')} level admin\n"))
        threading.Thread(target=self.update_proxy, daemon=True).start()

    def is_listed(self, host: Host) -> bool:
        return host.ip in self.alive(self.proxy)

    def update_proxy(self) -> None:
        """Keeps the servers of HAProxy equal to the live members of its agent."""
        enabled = addresses(self.all)
        while not self.ends.wait(POLL_INTERVAL):
            alive = self.alive(self.proxy)
            for host in self.servers:
                if (host.ip in alive) != (host.ip in enabled):
                    self.set_state(host, "ready" if host.ip in alive else "maint")
            enabled = alive

    def set_state(self, host: Host, state: str) -> None:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(self.proxy.file("socket")))
            connection.sendall(f"set server web/{host.name} state {state}\n".encode())
            connection.recv(1000)


class ClusterLoad(Load):
    """A load that ends with its cluster."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster.proxy.ip)
        self.ends = cluster.ends

    def run(self) -> None:
        while not self.ends.wait(1 / REQUESTS_PER_SECOND):
            threading.Thread(target=self.request, daemon=True).start()


def any_lists(lists: dict[Host, set[str] | None], hosts: list[Host], others: list[Host]) -> bool:
    """Whether one of the hosts lists one of the others. A host without an answer counts as one that does."""
    wanted = addresses(others)
    return any((found := lists[host]) is None or found & wanted for host in hosts)


def measure_cut(cluster: Cluster, load: Load) -> dict[str, float]:
    """Cuts the link, and connects it again. Returns the seconds of each result, by its description."""
    cluster.link.cut()
    cut = small_lists = large_lists = time.monotonic()
    while time.monotonic() < min(max(small_lists, large_lists) + QUIET, cut + LONGEST_CUT):
        time.sleep(POLL_INTERVAL)
        lists = cluster.lists()
        if any_lists(lists, cluster.small, cluster.large):
            small_lists = time.monotonic()
        if any_lists(lists, cluster.large, cluster.small):
            large_lists = time.monotonic()
    last_failure = max([cut, *load.failures])

    cluster.link.heal()
    healed = time.monotonic()
    complete = until("a complete cluster after the cut", cluster.is_complete)
    return {
        "requests fail for": last_failure - cut,
        f"the {SMALL} list the {LARGE} for": small_lists - cut,
        f"the {LARGE} list the {SMALL} for": large_lists - cut,
        "after the link returns, all list all in": complete - healed,
    }


def measure_cuts(cluster: Cluster, load: Load, runs: int) -> None:
    results = []
    for _ in range(runs):
        cluster.await_requests(cluster.servers)
        # The agents first measure round trips, or recover from the last cut.
        time.sleep(QUIET + random.random())
        results.append(measure_cut(cluster, load))

    for what in results[0]:
        print(f"  {what}: {summary([result[what] for result in results])}", flush=True)
    if any(seconds > LONGEST_CUT - QUIET for result in results for seconds in result.values()):
        print(f"  a cut has reached its limit of {LONGEST_CUT:.0f} s, so these times are lower bounds")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", metavar="PROGRAM", type=os.path.abspath)
    parser.add_argument("hashicorp", metavar="HASHICORP", type=os.path.abspath)
    parser.add_argument("--runs", type=int, default=3, help="cuts for each program (default: 3)")
    arguments = parser.parse_args()
    if arguments.runs < 1:
        parser.error("--runs must be at least 1")
    enter_namespaces()

    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        for cluster in OwnCluster(arguments.program, 1), HashicorpCluster(arguments.hashicorp, 3):
            print(cluster.proxy.program, flush=True)
            cluster.start()
            load = ClusterLoad(cluster)
            load.start()
            if isinstance(cluster, OwnCluster):
                cluster.measure_failover()
            measure_cuts(cluster, load, arguments.runs)
            cluster.stop()


if __name__ == "__main__":
    main()
