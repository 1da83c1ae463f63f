"""A service of `crashes.py` with three kinds of clients: through DNS, and through the guide's HAProxy and nginx."""

import contextlib
import itertools
import re
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from applications import DNS_PORT, PORT, Application
from dns_client import resolve
from local_agent import until
from outages import Agent
from power_loss import RELOAD

GUIDE = Path(__file__).parents[1] / "docs/guides/load-balancer.md"
HAPROXY_PORT = 8000
NGINX_PORT = 8001
NGINX_CONFIG = "pid nginx.pid; error_log nginx.log; events {{ worker_connections 2000; }} http {{ access_log off; include {}; }}"
NGINX_CHECK = f'echo "{NGINX_CONFIG.format("$SERF_FILE")}" > check.conf && nginx -t -p $PWD -c check.conf'
NGINX_RELOAD = "if [ -s nginx.pid ]; then kill -HUP $(cat nginx.pid); else nginx -p $PWD -c main.conf >/dev/null 2>&1; fi"
# How long a client waits for an answer, in seconds.
PATIENCE = 10
# For each kind of client.
REQUESTS_PER_SECOND = 20


def is_answered(ip: str, port: int) -> bool:
    try:
        with socket.create_connection((ip, port), timeout=PATIENCE) as connection:
            connection.sendall(b"GET / HTTP/1.0\r\nHost: web\r\n\r\n")
            return b" 200 " in connection.recv(1000)
    except OSError:
        return False


class Balancer:
    """The host whose agent answers DNS queries, and starts and reloads both proxies. Clients may ask for a tag."""

    def __init__(self, host: Agent, tag: str | None) -> None:
        self.host = host
        self.tag = tag
        self.turns = itertools.count()

        (host.directory / "main.conf").write_text(NGINX_CONFIG.format("nginx.conf"))
        host.settings["dns_addr"] = f"0.0.0.0:{DNS_PORT}"
        host.settings["templates"] = [
            self.template("haproxy.cfg", check='haproxy -c -f "$SERF_FILE"', then=RELOAD),
            self.template("nginx.conf", check=NGINX_CHECK, then=NGINX_RELOAD),
        ]

    def template(self, file: str, check: str, then: str) -> dict[str, object]:
        """Saves a template of the guide, and returns its settings."""
        [text] = re.findall(rf"`/etc/serf/{file}.j2`:\n\n```jinja\n(.*?)```", GUIDE.read_text(), re.DOTALL)
        if self.tag:
            text = re.sub(r"services\((.*?)\)", rf'services(\1, tag="{self.tag}")', text)
        (self.host.directory / f"{file}.j2").write_text(text)

        # The command adds a line to a file, so that its runs can be counted.
        counted = f"echo >> {file}.runs; {then}"
        return {"from": f"{file}.j2", "to": file, "needs": {"service=web": 1}, "check": check, "then": counted}

    def read(self, file: str) -> str:
        path = self.host.directory / file
        return path.read_text() if path.exists() else ""

    def reloads(self) -> list[int]:
        """How often HAProxy and nginx have loaded their files."""
        return [len(self.read(f"{file}.runs")) for file in ("haproxy.cfg", "nginx.conf")]

    def addresses(self) -> set[str]:
        name = f"{self.tag}.web.service.serf" if self.tag else "web.service.serf"
        return resolve((self.host.ip, DNS_PORT), name) or set()

    def wait_for(self, count: int) -> None:
        """Returns when DNS and both proxies have so many servers in rotation."""
        def counts() -> list[int]:
            nginx = self.read("nginx.conf")
            return [len(self.addresses()), self.read("haproxy.cfg").count(f":{PORT} "), nginx.count(f":{PORT} ") - nginx.count("backup")]

        until(f"the servers of {self.host.name}", counts, [count] * 3, pause=0.2)
        for client in self.clients():
            until(f"{client.__name__} on {self.host.name}", client, pause=0.2)

    def clients(self) -> list[Callable[[], bool]]:
        return [self.ask_by_dns, self.ask_haproxy, self.ask_nginx]

    def ask_by_dns(self) -> bool:
        """Tries one address. Taking them in turn causes less noise than picking one at random."""
        addresses = sorted(self.addresses())
        return bool(addresses) and is_answered(addresses[next(self.turns) % len(addresses)], PORT)

    def ask_haproxy(self) -> bool:
        return is_answered(self.host.ip, HAPROXY_PORT)

    def ask_nginx(self) -> bool:
        return is_answered(self.host.ip, NGINX_PORT)


class Service:
    """The applications behind a balancer, and the traffic that they get."""

    def __init__(self, balancer: Balancer, applications: list[Application]) -> None:
        self.balancer = balancer
        self.applications = applications
        self.helpers: list[Application] = []
        # Requests a second, of all clients together.
        self.rate: float = REQUESTS_PER_SECOND * len(balancer.clients())
        self.requests: list[list[Future[bool]]] = [[] for _ in balancer.clients()]
        # For each address that has been missing from DNS at some time, the total of those times.
        self.seconds_out: dict[str, float] = {}
        # When each address was last in DNS, and when the last lookup was.
        self.listed_at: dict[str, float] = {}
        self.looked_at = 0.0
        # What a case adds to its row of the table.
        self.remarks: list[str] = []

    @contextlib.contextmanager
    def traffic(self) -> Iterator[None]:
        """Afterwards, all requests have ended."""
        stopped = threading.Event()
        sender = threading.Thread(target=self.send, args=[stopped])
        sender.start()
        try:
            yield
        finally:
            stopped.set()
            sender.join()

    def send(self, stopped: threading.Event) -> None:
        """Keeps to the rate, whether earlier requests are answered or not."""
        due = time.monotonic()

        with ThreadPoolExecutor(1000) as threads:
            while not stopped.is_set():
                self.watch_dns()
                for client, requests in zip(self.balancer.clients(), self.requests, strict=True):
                    requests.append(threads.submit(client))
                    due += 1 / self.rate
                    time.sleep(max(0, due - time.monotonic()))

    def watch_dns(self) -> None:
        addresses = self.balancer.addresses()
        now = time.monotonic()

        for address in self.listed_at.keys() - addresses:
            self.seconds_out[address] = self.seconds_out.get(address, 0) + now - self.looked_at
        self.listed_at |= dict.fromkeys(addresses, now)
        self.looked_at = now

    def out_for(self, address: str) -> float:
        """The seconds since the address was last in DNS, or 0 if it's there now."""
        return max(0, self.looked_at - self.listed_at.get(address, self.looked_at))

    def lost(self) -> list[int]:
        """The number of failed requests of each kind of client."""
        return [sum(not request.result() for request in requests) for requests in self.requests]
