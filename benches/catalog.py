#!/usr/bin/env python3
"""Measures what it costs one agent to follow a large cluster with DNS and a template. It needs Linux, and msgpack from PyPI.

    benches/catalog.py PROGRAM... [SIZE...]      the default sizes are 1000 and 10000

The members are simulated. Each has three tags and three services, and all have the service of the template. With
--services 17, the cluster has the size of HashiCorp's published Consul benchmark.

The load is 20 changes and 100 DNS queries a second. In half of the changes a check fails or passes, in the others a tag
changes. After the load, when nothing changes, the benchmark times /metrics and /v1/problems.

The load runs twice: first for processor time and memory, then with up to 1000 gossip pings a second for the pauses. A pause
includes the time in which the agent waits for a processor, so use an idle machine. The figures at rest show that share.

The benchmark ends with an error unless DNS and the file have all members, services and changes.
"""

import argparse
import contextlib
import functools
import json
import os
import random
import re
import socket
import statistics
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

import dns_client
from local_agent import HOST, LocalAgent, free_port, until
from pauses import Pings
from simulated_cluster import SimulatedCluster

QUERIES_PER_SECOND = 100
QUERIES_PER_CHANGE = 5
RACK_SIZE = 20
# The number of addresses that members can have.
SIZE_MAX = 256 * 250
# The number of services that fail at a time. The oldest one passes when a further one fails.
FAILING = 20
REST_SECONDS = 3
SERVICES_MIN = 3
REQUESTS = 20
# The paths whose time is measured, and a text that each response must have.
TIMED_PATHS = {"/metrics": b"serf_members", "/v1/problems": b'"problems"'}
APPLICATIONS = ["api", "auth", "billing", "cart", "checkout", "images", "mail", "orders", "search", "stock"]
SERVICES_TEMPLATE = """{% for s in services("web") %}
    server {{ s.node.hostname }} {{ s.endpoint }} weight {{ s.weight }} check
{% endfor %}
"""
TAGS_TEMPLATE = """{% for m in members(role="web", port="*") %}
    server {{ m.hostname }} {{ m.endpoint }} weight {{ m.tags.weight }} check
{% endfor %}
"""


class Member:
    """A member with services. With `tags_only`, tags describe them, and one failing check removes all three."""

    def __init__(self, number: int, tags_only: bool, services: int) -> None:
        self.number = number
        self.tags_only = tags_only
        self.name = f"member-{number}"
        self.ip = f"127.100.{number // 250}.{number % 250 + 1}"
        self.version = 1
        self.rack = f"r{number // RACK_SIZE}"
        self.application = APPLICATIONS[number // RACK_SIZE % len(APPLICATIONS)]
        self.ports = {"web": 8080 + number % 4, self.application: 20_000 + number % 5000, "metrics": 9100}
        self.ports |= {f"{self.application}-{extra}": 30_000 + extra for extra in range(services - SERVICES_MIN)}
        self.weight = 10 + number % 3 * 10
        self.failing: set[str] = set()
        # A tag of the member, and a tag of its service `web`. Changes switch each between 1 and 2.
        self.image = 1 + number % 2
        self.release = 1 + number // 2 % 2

    def tags(self) -> dict[str, str]:
        tags = {"region": ["west", "east"][self.number % 2], "rack": self.rack, "image": f"base-{self.image}"}
        if self.tags_only:
            tags |= {"role": "web", "release": f"v{self.release}", "weight": str(self.weight)}
            tags |= {"port" if name == "web" else f"port_{name}": str(port) for name, port in self.ports.items()}
        if self.tags_only and self.failing:
            tags["failing"] = ",".join(sorted(self.failing))
        return tags

    def state(self) -> dict[str, str]:
        if self.tags_only:
            return {}
        return {f"serfdom:service:{name}": json.dumps(self.service(name), separators=(",", ":")) for name in self.ports}

    def service(self, name: str) -> dict[str, object]:
        port = self.ports[name]
        check: dict[str, object] = {"name": "http"}
        if name in self.failing:
            check |= {"failing": True, "error": f"cannot connect to 127.0.0.1:{port}: connection refused"}

        tags = [f"v{self.release}", "public"] if name == "web" else ["internal", f"shard-{self.number % 16}"]
        meta = {"team": f"team-{name}", "commit": f"{self.number % 50 * 0x51F15D:07x}"}
        return {"id": name, "name": name, "port": port, "weight": self.weight, "tags": tags, "meta": meta, "checks": [check]}

    def serves(self, name: str) -> bool:
        return not self.failing if self.tags_only else name not in self.failing

    def dns_names(self) -> Iterator[tuple[str, bool]]:
        """Names that select a part of the member's rack, and whether each must have the member."""
        rack = f"{self.rack}.rack"
        web = f"{rack}.web.role.serf" if self.tags_only else f"{rack}.web.service.serf"
        yield web, self.serves("web")
        yield f"base-1.image.{web}", self.serves("web") and self.image == 1
        yield f"v1.release.{web}" if self.tags_only else f"v1.{web}", self.serves("web") and self.release == 1
        if not self.tags_only:
            for name in self.ports.keys() - {"web"}:
                yield f"{rack}.{name}.service.serf", self.serves(name)


class Load:
    def __init__(self, agent: LocalAgent, cluster: SimulatedCluster, members: list[Member], copies: int) -> None:
        self.agent = agent
        self.cluster = cluster
        self.members = members
        self.copies = copies
        self.tags_only = members[0].tags_only
        self.random = random.Random(1)
        self.failing: list[tuple[Member, str]] = []

    def run(self, seconds: int) -> int:
        """Returns how often the agent has written the file."""
        queries = seconds * QUERIES_PER_SECOND
        file = self.agent.directory / "servers"
        versions = {file.stat().st_mtime_ns}

        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.connect(self.agent.dns)
            client.settimeout(10)
            responses: list[bytes] = []
            reader = threading.Thread(target=lambda: responses.extend(client.recv(4096) for _ in range(queries)))
            reader.start()

            start = time.monotonic()
            news = b""
            for number in range(queries):
                time.sleep(max(0, start + number / QUERIES_PER_SECOND - time.monotonic()))
                step = number % QUERIES_PER_CHANGE
                if step == 0:
                    news = self.change()
                for _ in range(step, self.copies, QUERIES_PER_CHANGE):
                    self.cluster.send(news)
                client.send(self.question())
                versions.add(file.stat().st_mtime_ns)
            reader.join()

        answered = sum(map(dns_client.has_records, responses))
        if answered < queries:
            raise SystemExit(f"only {answered} of {queries} DNS queries have received records")
        return len(versions) - 1

    def change(self) -> bytes:
        """Changes a member. Returns the gossip about it."""
        member = self.random.choice(self.members)
        kind = self.random.choice(["check", "check", "image", "release"])
        if kind == "image":
            member.image = 3 - member.image
        elif kind == "release":
            member.release = 3 - member.release
        elif len(self.failing) >= min(FAILING, len(self.members) // 10):
            member, name = self.failing.pop(0)
            member.failing.remove(name)
        else:
            member = self.random.choice([member for member in self.members if not member.failing])
            name = self.random.choice(["web", *member.ports])
            member.failing.add(name)
            self.failing.append((member, name))

        member.version += 1
        return self.cluster.gossip_tags(member) if self.tags_only or kind == "image" else self.cluster.gossip_state(member)

    def question(self) -> bytes:
        if self.tags_only:
            web, srv, tagged = "web.role.serf", "_http._tcp.web.role.serf", "v2.release.web.role.serf"
        else:
            web, srv, tagged = "web.service.serf", "web.service.serf", "v2.web.service.serf"
        node = f"{self.random.choice(self.members).name}.node.serf"
        choices = [(web, dns_client.A), (srv, dns_client.SRV), (tagged, dns_client.A), (node, dns_client.A)]
        return dns_client.question(*self.random.choice(choices))


@dataclass
class Usage:
    """The processor time of an agent in seconds, at one time."""

    time: float
    own: float
    children: float

    @classmethod
    def of(cls, agent: LocalAgent) -> "Usage":
        fields = Path(f"/proc/{agent.pid}/stat").read_text().rpartition(")")[2].split()
        user, system, children_user, children_system = (int(field) / os.sysconf("SC_CLK_TCK") for field in fields[11:15])
        return cls(time.monotonic(), user + system, children_user + children_system)

    def since(self, start: "Usage") -> str:
        own = (self.own - start.own) / (self.time - start.time)
        children = (self.children - start.children) / (self.time - start.time)
        return f"{own * 100:.1f} % of a core, {(own + children) * 100:.1f} % with its children"


def mebibytes(pid: int | str, field: str) -> float:
    """A figure of the memory of a process. It is 0 if the process has ended."""
    found = re.search(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) / 1024 if found else 0


def memory(agent: LocalAgent) -> str:
    return f"{mebibytes(agent.pid, 'VmRSS'):.1f} MiB, peak since the start {mebibytes(agent.pid, 'VmHWM'):.1f} MiB"


class ChildrenPeak(threading.Thread):
    """Samples the peak memory of the processes that render templates. It misses their last 2 ms."""

    def __init__(self, agent: LocalAgent) -> None:
        super().__init__(daemon=True)
        self.threads = Path(f"/proc/{agent.pid}/task")
        self.mebibytes = 0.0
        self.ends = threading.Event()
        self.start()

    def run(self) -> None:
        while not self.ends.wait(0.002):
            with contextlib.suppress(OSError):
                children = [pid for thread in self.threads.iterdir() for pid in (thread / "children").read_text().split()]
                # Before its exec, a child shows the memory of the agent.
                workers = [pid for pid in children if b"agent" not in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")]
                self.mebibytes = max([self.mebibytes, *(mebibytes(pid, "VmHWM") for pid in workers)])


def verify(agent: LocalAgent, members: list[Member]) -> None:
    """Waits until the file and DNS show the members as they are."""
    serving = [member for member in members if member.serves("web")]
    lines = {f"    server {it.name} {it.ip}:{it.ports['web']} weight {it.weight} check" for it in serving}
    until("lines that differ in the file", lambda: lines ^ set(agent.read("servers").splitlines()), set(), pause=0.2)

    names: dict[str, set[str]] = {}
    for member in members:
        for name, has_member in member.dns_names():
            names.setdefault(name, set()).update([member.ip] if has_member else [])
    for name, addresses in names.items():
        until(name, functools.partial(dns_client.resolve, agent.dns, name), addresses)


def request_milliseconds(agent: LocalAgent, path: str) -> float:
    start = time.monotonic()
    with contextlib.closing(HTTPConnection(str(agent.settings["http_addr"]), timeout=60)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        if TIMED_PATHS[path] not in response.read():
            raise SystemExit(f"the response for {path} is wrong, and has the status {response.status}")
    return (time.monotonic() - start) * 1000


def report(label: str, figures: str) -> None:
    print(f"  {label + ':':26}{figures}", flush=True)


def run_phases(agent: LocalAgent, cluster: SimulatedCluster, members: list[Member], options: argparse.Namespace) -> None:
    pings = Pings(agent.gossip, agent.name)
    cluster.serve(agent.gossip)
    verify(agent, members)
    report("pauses at the arrival", pings.stop())
    report("memory after it", memory(agent))

    pings = Pings(agent.gossip, agent.name)
    time.sleep(REST_SECONDS)
    report("pauses at rest", pings.stop())

    load = Load(agent, cluster, members, options.copies)
    children = ChildrenPeak(agent)
    start = Usage.of(agent)
    renderings = load.run(options.seconds)
    report("load", f"{Usage.of(agent).since(start)}; {renderings} renderings in {options.seconds} s")
    children.ends.set()
    report("memory under load", f"{memory(agent)}; peak of a child {children.mebibytes:.1f} MiB")

    pings = Pings(agent.gossip, agent.name)
    start = Usage.of(agent)
    load.run(options.seconds)
    report("load with pings", Usage.of(agent).since(start))
    report("pauses under load", pings.stop())
    verify(agent, members)

    pings = Pings(agent.gossip, agent.name)
    cluster.push_pull()
    time.sleep(1)
    report("pauses at a push/pull", pings.stop())
    report("memory after it", memory(agent))

    for path in TIMED_PATHS:
        pings = Pings(agent.gossip, agent.name)
        times = [request_milliseconds(agent, path) for _ in range(REQUESTS)]
        report(path, f"first {times[0]:.1f} ms, median {statistics.median(times):.1f} ms, longest {max(times):.1f} ms")
        report("pauses at the requests", pings.stop())
        report("memory after them", memory(agent))

    for line in agent.warnings()[:5]:
        report("log", line.strip())


def measure(program: str, size: int, options: argparse.Namespace) -> None:
    print(f"{program}, {size} members with {'tags' if options.tags_only else f'{options.services} services'}", flush=True)
    members = [Member(number, options.tags_only, options.services) for number in range(size)]

    with tempfile.TemporaryDirectory() as directory, contextlib.closing(SimulatedCluster(members)) as cluster:
        settings: dict[str, object] = {
            "retry_join": [f"{cluster.seed.ip}:{cluster.port}"],
            "http_addr": f"{HOST}:{free_port()}",
            "templates": [{"from": "servers.j2", "to": "servers"}],
        }
        agent = LocalAgent(program, Path(directory, "proxy"), settings)
        (agent.directory / "servers.j2").write_text(TAGS_TEMPLATE if options.tags_only else SERVICES_TEMPLATE)
        agent.start()
        try:
            run_phases(agent, cluster, members, options)
        finally:
            agent.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("arguments", metavar="PROGRAM|SIZE", nargs="+")
    parser.add_argument("--tags-only", action="store_true", help="describe the services by tags, which all versions read")
    parser.add_argument("--services", type=int, default=SERVICES_MIN, help="services of each member (default: 3)")
    parser.add_argument("--seconds", type=int, default=30, help="duration of each load (default: 30)")
    parser.add_argument("--copies", type=int, default=1, help="how often gossip delivers each change (default: 1)")
    options = parser.parse_args()

    sizes = [int(argument) for argument in options.arguments if argument.isdecimal()] or [1000, 10_000]
    programs = [os.path.abspath(argument) for argument in options.arguments if not argument.isdecimal()]
    if not programs or not all(os.access(program, os.X_OK) for program in programs):
        parser.error("give the path of each program")
    if min(sizes) < RACK_SIZE or max(sizes) > SIZE_MAX or min(options.seconds, options.copies) < 1:
        parser.error(f"a size must be {RACK_SIZE} to {SIZE_MAX}, and --seconds and --copies at least 1")
    if options.services < SERVICES_MIN or (options.tags_only and options.services > SERVICES_MIN):
        parser.error(f"--services must be at least {SERVICES_MIN}, and exactly that with --tags-only")

    for size in sizes:
        for program in programs:
            measure(program, size, options)


if __name__ == "__main__":
    main()
