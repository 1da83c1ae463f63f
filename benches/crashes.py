#!/usr/bin/env python3
"""Measures how soon a broken application goes out of rotation, and returns. It needs root, iproute2, HAProxy and nginx.

    benches/crashes.py PROGRAM CONSUL

Each of 10 hosts has a network namespace with nginx, an agent of PROGRAM and one of Consul, three of which are servers.
Four observers watch the same faults:

- PROGRAM, with a default `http` check. An instance is out once it has left the DNS of every agent.
- Consul, likewise, with the same interval of 5 s and its own defaults otherwise.
- HAProxy with its own HTTP checks at their default timings.
- HAProxy without checks, whose servers come from a template of PROGRAM with the default `wait`.

A crash is SIGKILL. Once every observer has noticed, nginx starts again, and the time of its return runs from its first
answer. Meanwhile each observer gets 50 requests a second, and none is retried. For PROGRAM and Consul, each request looks
up the service in DNS, and picks an address at random.

Then half of the servers hang (SIGSTOP), and afterwards the other half answers with the status 500.
"""

import argparse
import functools
import json
import os
import random
import signal
import socket
import subprocess
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from dns_client import resolve, resolve_at_all
from local_agent import until
from outages import Agent, Cluster, enter_namespaces, summary
from power_loss import RELOAD, REQUESTS_PER_SECOND, Load, is_served

SIZE = 10
CONSUL_SERVERS = 3
PORT = 8080
URL = f"http://127.0.0.1:{PORT}/"
# The default of PROGRAM, in seconds. Consul has none.
INTERVAL = 5
OWN_DNS_PORT = 8653
CONSUL_DNS_PORT = 8600
NGINX_CONFIG = """daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
http {{ access_log off; server {{ listen {port}; if (-f {broken}) {{ return 500; }} return 200; }} }}
"""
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


def spawn(host: Agent, *command: str) -> "subprocess.Popen[bytes]":
    with (host.directory / f"{Path(command[0]).name}.log").open("a") as log:
        return subprocess.Popen(["ip", "netns", "exec", host.name, *command], cwd=host.directory, stdout=log, stderr=log)


class Application:
    """nginx as a single process."""

    def __init__(self, host: Agent) -> None:
        self.host = host
        self.broken = host.directory / "broken"
        (host.directory / "nginx.conf").write_text(NGINX_CONFIG.format(port=PORT, broken=self.broken))
        self.start()

    def start(self) -> None:
        """Returns when it is ready."""
        self.process = spawn(self.host, "nginx", "-p", str(self.host.directory), "-c", "nginx.conf")
        until(f"nginx on {self.host.name}", lambda: is_served(self.host.ip, PORT), pause=0.002)

    def crash(self) -> None:
        self.process.kill()
        self.process.wait()

    def hang(self) -> None:
        self.process.send_signal(signal.SIGSTOP)

    def answer_with_errors(self) -> None:
        self.broken.touch()

    def repair(self) -> None:
        self.broken.unlink(missing_ok=True)
        self.process.send_signal(signal.SIGCONT)


class Observer(Load, ABC):
    """Something that decides which servers get traffic, with the requests that follow its decision."""

    @abstractmethod
    def wait_for(self, ip: str, is_listed: bool) -> float:
        """Returns the time at which a server is in rotation, or out of it."""


class Dns(Observer):
    def __init__(self, hosts: list[Agent], port: int, domain: str, pause: float) -> None:
        super().__init__(hosts[-1].ip)
        self.servers = [(host.ip, port) for host in hosts]
        self.service = f"web.service.{domain}"
        self.pause = pause

    def is_served(self) -> bool:
        addresses = resolve(self.servers[-1], self.service)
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
        return until(f"{ip} in HAProxy", lambda: ip in found if (found := self.running_servers()) else None, is_listed, 0.02)

    def running_servers(self) -> set[str]:
        """Empty if HAProxy doesn't answer."""
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                connection.connect(str(self.directory / "haproxy.sock"))
                connection.sendall(b"show servers state web\n")
                rows = [line.split() for line in connection.makefile() if line[0] != "#"]
        except OSError:
            return set()
        # These columns are srv_addr and srv_op_state.
        return {row[4] for row in rows if row[5:6] == ["2"]}


def start_consul(program: str, hosts: list[Agent]) -> None:
    servers = hosts[:CONSUL_SERVERS]
    for host in hosts:
        settings: dict[str, object] = {
            "data_dir": "consul",
            "client_addr": "0.0.0.0",
            "disable_update_check": True,
            "retry_join": [server.ip for server in servers if server is not host],
            "retry_interval": "1s",
            "service": {"name": "web", "port": PORT, "check": {"http": URL, "interval": f"{INTERVAL}s"}},
        }
        if host in servers:
            settings |= {"server": True, "bootstrap_expect": CONSUL_SERVERS}

        (host.directory / "consul.json").write_text(json.dumps(settings))
        spawn(host, program, "agent", f"-node={host.name}", f"-bind={host.ip}", "-config-file=consul.json")


def start_checking_proxy(host: Agent, servers: list[Agent]) -> Proxy:
    proxy = Proxy(host)
    lines = ["    option httpchk GET /\n", *(f"    server {server.name} {server.ip}:{PORT} check\n" for server in servers)]
    (host.directory / "haproxy.cfg").write_text(proxy.config + "".join(lines))
    spawn(host, "haproxy", "-f", "haproxy.cfg")
    return proxy


def add_template_proxy(host: Agent) -> Proxy:
    """The host's agent starts it."""
    proxy = Proxy(host)
    (host.directory / "haproxy.cfg.j2").write_text(proxy.config + TEMPLATE_SERVERS)
    host.settings["templates"] = [{"from": "haproxy.cfg.j2", "to": "haproxy.cfg", "then": RELOAD}]
    return proxy


def time_of(change: Callable[[], None], ip: str, is_listed: bool, observers: list[Observer]) -> list[float]:
    """Makes the change. Returns the seconds from then until each observer has followed."""
    change()
    start = time.monotonic()
    with ThreadPoolExecutor(len(observers)) as pool:
        return list(pool.map(lambda observer: observer.wait_for(ip, is_listed) - start, observers))


def wait_for_all(applications: list[Application], observers: list[Observer]) -> None:
    for observer in observers:
        for application in applications:
            observer.wait_for(application.host.ip, True)


def report(title: str, names: list[str], runs: list[list[float]]) -> None:
    print(title)
    for name, times in zip(names, zip(*runs, strict=True), strict=True):
        print(f"  {name:24}{summary(list(times))}", flush=True)


def measure_crashes(applications: list[Application], named: dict[str, Observer], runs: int) -> None:
    observers = list(named.values())
    for observer in observers:
        observer.start()

    out: list[list[float]] = []
    back: list[list[float]] = []
    for number in range(runs):
        victim = applications[number % len(applications)]
        # The random pauses keep the changes out of step with the checks.
        time.sleep(random.uniform(0.5, 1.5))
        out.append(time_of(victim.crash, victim.host.ip, False, observers))
        time.sleep(random.uniform(0, 2))
        back.append(time_of(victim.start, victim.host.ip, True, observers))

    report("a crashed application is out of rotation", list(named), out)
    report("it is back after it is ready", list(named), back)
    print(f"failed requests, at {REQUESTS_PER_SECOND} a second")
    for name, observer in named.items():
        observer.stopped.set()
        print(f"  {name:24}{len(observer.failures)} of {observer.requests}")


def measure_fault(title: str, fault: Callable[[Application], None], victims: list[Application], named: dict[str, Observer]) -> None:
    """The faults overlap, because each takes long. Random pauses keep them out of step with the checks."""
    observers = list(named.values())
    wait_for_all(victims, observers)

    with ThreadPoolExecutor(len(victims)) as pool:
        results = []
        for victim in victims:
            results.append(pool.submit(time_of, functools.partial(fault, victim), victim.host.ip, False, observers))
            time.sleep(random.uniform(0, 2 * INTERVAL / len(victims)))
        report(title, list(named), [result.result() for result in results])

    for victim in victims:
        victim.repair()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", metavar="PROGRAM", type=os.path.abspath)
    parser.add_argument("consul", metavar="CONSUL", type=os.path.abspath)
    parser.add_argument("--runs", type=int, default=20, help="crashes (default: 20)")
    arguments = parser.parse_args()
    if arguments.runs < 1:
        parser.error(f"--runs is {arguments.runs}: use 1 or more")
    enter_namespaces()

    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        service = {"name": "web", "port": PORT, "checks": [{"http": URL}]}
        cluster = Cluster(arguments.program, SIZE, {"dns_addr": f"0.0.0.0:{OWN_DNS_PORT}", "services": [service]})
        hosts = cluster.agents
        applications = [Application(host) for host in hosts]

        start_consul(arguments.consul, hosts)
        observers: dict[str, Observer] = {
            "PROGRAM": Dns(hosts, OWN_DNS_PORT, "serf", pause=0.005),
            "CONSUL": Dns(hosts, CONSUL_DNS_PORT, "consul", pause=0.05),
            "HAProxy's own checks": start_checking_proxy(hosts[0], hosts),
            "HAProxy with a template": add_template_proxy(hosts[1]),
        }

        with cluster:
            wait_for_all(applications, list(observers.values()))
            measure_crashes(applications, observers, arguments.runs)

            first, second = applications[: SIZE // 2], applications[SIZE // 2 :]
            measure_fault("one that hangs is out of rotation", Application.hang, first, observers)
            wait_for_all(applications, list(observers.values()))
            measure_fault("one that answers with errors is out of rotation", Application.answer_with_errors, second, observers)


if __name__ == "__main__":
    main()
