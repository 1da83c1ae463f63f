"""The first part of `crashes.py`: how soon a broken application goes out of rotation, and returns."""

import functools
import json
import random
import socket
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field

from applications import (
    CHECK_PATH,
    CHECK_URL,
    DNS_PORT,
    INTERVAL,
    PORT,
    SERVICE,
    Application,
    hosts_of,
    spawn,
)
from dns_client import resolve, resolve_at_all
from local_agent import until
from outages import Agent, Cluster, summary
from power_loss import RELOAD, REQUESTS_PER_SECOND, Load, is_served
from witness import Witness

SIZE = 10
CONSUL_SERVERS = 3
CONSUL_DNS_PORT = 8600
# HAProxy's default time between two checks, in seconds.
HAPROXY_INTERVAL = 2
CRASH = "a crashed application is out of rotation"
RETURN = "it is back after it is ready"
HANG = "one that hangs is out of rotation"
ERRORS = "one that answers with errors is out of rotation"
HAPROXY_CONFIG = """global
    stats socket {directory}/haproxy.sock
defaults
    mode http
    retries 0
    timeout connect 1s
    timeout client 5s
    timeout server 5s
listen web
    bind :80
    balance roundrobin
"""
TEMPLATE_SERVERS = """{% for s in services("web") %}
    server {{ s.node.hostname }} {{ s.endpoint }}
{% endfor %}
"""


class Observer(Load, ABC):
    """Something that decides which servers get traffic, with the requests that follow its decision."""

    def __init__(self, ip: str) -> None:
        super().__init__(ip)
        # The measured seconds, by the title of their table.
        self.times: dict[str, list[float]] = {CRASH: [], RETURN: [], HANG: [], ERRORS: []}
        self.witness = Witness(self.listed)

    @abstractmethod
    def listed(self) -> set[str] | None:
        """The servers that get its requests. None if it doesn't answer."""

    @abstractmethod
    def wait_for(self, ip: str, is_listed: bool) -> float:
        """Returns the time at which a server is in rotation, or out of it."""


class Dns(Observer):
    def __init__(self, hosts: list[Agent], port: int, domain: str, pause: float) -> None:
        super().__init__(hosts[-1].ip)
        self.servers = [(host.ip, port) for host in hosts]
        self.service = f"web.service.{domain}"
        self.pause = pause

    def listed(self) -> set[str] | None:
        return resolve(self.servers[-1], self.service)

    def is_served(self) -> bool:
        addresses = self.listed()
        return is_served(random.choice(list(addresses)), PORT) if addresses else False

    def wait_for(self, ip: str, is_listed: bool) -> float:
        def lagging(servers: list[tuple[str, int]]) -> list[tuple[str, int]]:
            results = resolve_at_all(servers, self.service)
            return [server for server in servers if not (found := results.get(server)) or (ip in found) != is_listed]

        behind = self.servers
        while behind := lagging(behind):
            # Polling all servers would take the processors from the agents.
            until(f"{ip} in {self.service}", functools.partial(lagging, behind[:1]), [], self.pause)
        return time.monotonic()


class Proxy(Observer):
    def __init__(self, host: Agent) -> None:
        super().__init__(host.ip)
        self.directory = host.directory
        self.config = HAPROXY_CONFIG.format(directory=host.directory)

    def wait_for(self, ip: str, is_listed: bool) -> float:
        return until(f"{ip} in HAProxy", lambda: ip in found if (found := self.listed()) else None, is_listed, 0.02)

    def listed(self) -> set[str] | None:
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.connect(str(self.directory / "haproxy.sock"))
                connection.sendall(b"show servers state web\n")
                rows = [line.split() for line in connection.makefile() if line[0] != "#"]
        except OSError:
            return None
        # These columns are srv_addr and srv_op_state. A process that a reload replaces may close without any row.
        return {row[4] for row in rows if row[5:6] == ["2"]} if rows else None


def start_consul(program: str, hosts: list[Agent]) -> None:
    servers = hosts[:CONSUL_SERVERS]
    for host in hosts:
        settings: dict[str, object] = {
            "data_dir": "consul",
            "client_addr": "0.0.0.0",
            "disable_update_check": True,
            "retry_join": [server.ip for server in servers if server is not host],
            "retry_interval": "1s",
            "service": {"name": "web", "port": PORT, "check": {"http": CHECK_URL, "interval": f"{INTERVAL}s"}},
        }
        if host in servers:
            settings |= {"server": True, "bootstrap_expect": CONSUL_SERVERS}

        (host.directory / "consul.json").write_text(json.dumps(settings))
        spawn(host, program, "agent", f"-node={host.name}", f"-bind={host.ip}", "-config-file=consul.json")


def start_checking_proxy(host: Agent, servers: list[Agent]) -> Proxy:
    proxy = Proxy(host)
    lines = [f"    option httpchk GET {CHECK_PATH}\n", *(f"    server {server.name} {server.ip}:{PORT} check\n" for server in servers)]
    (host.directory / "haproxy.cfg").write_text(proxy.config + "".join(lines))
    spawn(host, "haproxy", "-f", "haproxy.cfg")
    return proxy


def add_template_proxy(host: Agent) -> Proxy:
    """The host's agent starts it."""
    proxy = Proxy(host)
    (host.directory / "haproxy.cfg.j2").write_text(proxy.config + TEMPLATE_SERVERS)
    host.settings["templates"] = [{"from": "haproxy.cfg.j2", "to": "haproxy.cfg", "then": RELOAD}]
    return proxy


def phases(count: int) -> list[float]:
    """Evenly spread shares of an interval, in random order."""
    return random.sample([(number + 0.5) / count for number in range(count)], count)


@dataclass
class Pool:
    """Applications that only one program checks, so that their faults can be timed by its checks."""

    applications: list[Application]
    observers: dict[str, Observer]
    interval: float = INTERVAL
    # When each application was last back in rotation, by the wall clock.
    healthy_since: dict[Application, float] = field(default_factory=dict)

    def measure(self, crashes: int) -> dict[str, Observer]:
        for application in self.applications:
            self.wait_for_return(application)

        with ExitStack() as witnesses:
            for observer in self.observers.values():
                witnesses.enter_context(observer.witness)

            self.measure_crashes(crashes)
            self.measure_fault(HANG, Application.hang)
            self.measure_fault(ERRORS, Application.fail_all)
        return self.observers

    def measure_crashes(self, count: int) -> None:
        for observer in self.observers.values():
            observer.start()

        for number, (phase, pause) in enumerate(zip(phases(count), phases(count), strict=True)):
            victim = self.applications[number % SIZE]
            self.take_out(CRASH, Application.crash, victim, phase)
            time.sleep(pause * self.interval)

            victim.start()
            self.record(RETURN, victim, is_listed=True)
            self.wait_for_return(victim)

        for observer in self.observers.values():
            observer.stopped.set()

    def measure_fault(self, title: str, fault: Callable[[Application], None]) -> None:
        """Each application has the fault once. That takes long, so half of them have it at the same time."""
        def measure_one(victim: Application, phase: float) -> None:
            self.take_out(title, fault, victim, phase)
            victim.repair()
            self.wait_for_return(victim)

        with ThreadPoolExecutor(SIZE // 2) as threads:
            list(threads.map(measure_one, self.applications, phases(SIZE)))

    def take_out(self, title: str, fault: Callable[[Application], None], victim: Application, phase: float) -> None:
        victim.wait_for_phase(phase, self.interval, self.healthy_since[victim])
        for observer in self.observers.values():
            observer.witness.broken.add(victim.host.ip)

        fault(victim)
        self.record(title, victim, is_listed=False)

    def record(self, title: str, victim: Application, is_listed: bool) -> None:
        """Notes the seconds from now until each observer has followed."""
        start = time.monotonic()

        def follow(observer: Observer) -> None:
            observer.times[title].append(observer.wait_for(victim.host.ip, is_listed) - start)

        with ThreadPoolExecutor(len(self.observers)) as threads:
            list(threads.map(follow, self.observers.values()))

    def wait_for_return(self, application: Application) -> None:
        for observer in self.observers.values():
            observer.wait_for(application.host.ip, True)
            observer.witness.broken.discard(application.host.ip)
        self.healthy_since[application] = time.time()


def measure_program(name: str, program: str, crashes: int) -> dict[str, Observer]:
    cluster = Cluster(program, SIZE + 1, {"dns_addr": f"0.0.0.0:{DNS_PORT}", "services": [SERVICE]})
    with hosts_of(cluster) as (*hosts, balancer):
        # A server on the load balancer's host would raise no suspicion around each reload.
        balancer.settings["services"] = []
        applications = [Application(host) for host in hosts]
        observers = {
            f"{name}'s DNS": Dns(hosts, DNS_PORT, "serf", pause=0.005),
            f"HAProxy with {name}'s template": add_template_proxy(balancer),
        }
        with cluster:
            return Pool(applications, observers).measure(crashes)


def measure_consul(consul: str, crashes: int) -> dict[str, Observer]:
    with hosts_of(Cluster(consul, SIZE)) as hosts:
        applications = [Application(host) for host in hosts]
        start_consul(consul, hosts)
        return Pool(applications, {"CONSUL's DNS": Dns(hosts, CONSUL_DNS_PORT, "consul", pause=0.05)}).measure(crashes)


def measure_haproxy(crashes: int) -> dict[str, Observer]:
    with hosts_of(Cluster("haproxy", SIZE)) as hosts:
        applications = [Application(host) for host in hosts]
        proxy = start_checking_proxy(hosts[0], hosts)
        return Pool(applications, {"HAProxy's own checks": proxy}, HAPROXY_INTERVAL).measure(crashes)


def report(programs: dict[str, str], consul: str | None, crashes: int) -> None:
    """Measures all programs at the same time, and prints the results."""
    with ThreadPoolExecutor(len(programs) + 2) as threads:
        results = [threads.submit(measure_program, name, program, crashes) for name, program in programs.items()]
        if consul:
            results.append(threads.submit(measure_consul, consul, crashes))
        results.append(threads.submit(measure_haproxy, crashes))
    observers = {name: observer for result in results for name, observer in result.result().items()}

    for title in CRASH, RETURN, HANG, ERRORS:
        print(title)
        for name, observer in observers.items():
            print(f"  {name:34}{summary(observer.times[title])}")

    print("false verdicts")
    for name, observer in observers.items():
        print(f"  {name:34}{observer.witness}")

    print(f"failed requests in {crashes} crashes, at {REQUESTS_PER_SECOND} a second")
    for name, observer in observers.items():
        print(f"  {name:34}{len(observer.failures)}", flush=True)
