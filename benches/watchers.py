#!/usr/bin/env python3
"""Measures the processor time and the memory that thousands of watchers cost one agent, beside Consul's.

    benches/watchers.py PROGRAM CONSUL

All watchers follow the same 20 keys, or the same service with five instances. They use a stream of the HTTP API, or a
blocking query of Consul's API. First 100 other keys or services change, and then the watched one does. Each case has a new
agent. Consul runs with `-dev`, so it writes nothing to disk. The benchmark ends with an error if a watcher misses the change.
"""

import argparse
import http.client
import json
import os
import resource
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from local_agent import HOST, TIMEOUT, LocalAgent, free_port, until

OTHER_CHANGES = 100
# The pause after each of them in seconds, so that the agent can't merge them.
CHANGE_PAUSE = 0.05


class Server(NamedTuple):
    pid: int
    consul_port: int
    http_port: int = 0

    def request(self, method: str, path: str, body: str = "") -> str:
        """Calls Consul's API, and returns the index of the answer. It is empty after an error."""
        try:
            with closing(http.client.HTTPConnection(HOST, self.consul_port)) as connection:
                connection.request(method, path, body)
                response = connection.getresponse()
                return response.getheader("X-Consul-Index", "0") if response.status == 200 else ""
        except ConnectionRefusedError:
            return ""

    def put(self, path: str, body: str) -> None:
        until(f"PUT {path}", lambda: bool(self.request("PUT", path, body)))

    def milliseconds_at_rest(self) -> float:
        """Its processor time so far, once it has nothing more to do."""
        def read() -> float:
            fields = Path(f"/proc/{self.pid}/stat").read_text().split()
            return (int(fields[13]) + int(fields[14])) * 1000 / os.sysconf("SC_CLK_TCK")

        while True:
            before = read()
            time.sleep(0.5)
            if (after := read()) - before <= 20:
                return after

    def peak_mebibytes(self) -> int:
        lines = Path(f"/proc/{self.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM:")) >> 10


class Subject(NamedTuple):
    stream: str
    query: str
    size: int
    # Adds an item with a name to a group. Watchers follow the group `web`.
    add: Callable[[Server, str, str], None]


def add_key(server: Server, group: str, name: str) -> None:
    server.put(f"/v1/kv/{group}/{name}", "on")


def add_instance(server: Server, group: str, name: str) -> None:
    server.put("/v1/agent/service/register", json.dumps({"Name": group, "ID": f"{group}-{name}", "Port": 80}))


SUBJECTS = {
    "keys": Subject("/v1/kv-changes?prefix=web/", "/v1/kv/web/?recurse", 20, add_key),
    "service": Subject("/v1/service-changes?name=web", "/v1/health/service/web?passing", 5, add_instance),
}


@contextmanager
def our_agent(program: str) -> Iterator[Server]:
    consul_port, http_port = free_port(), free_port()
    with tempfile.TemporaryDirectory() as directory:
        settings: dict[str, object] = {"data_dir": "data", "consul_addr": f"{HOST}:{consul_port}", "http_addr": f"{HOST}:{http_port}"}
        agent = LocalAgent(program, Path(directory, "agent"), settings)
        agent.start()
        try:
            yield Server(agent.pid, consul_port, http_port)
        finally:
            agent.kill()


@contextmanager
def consul_agent(program: str) -> Iterator[Server]:
    port = free_port()
    ports = f"http = {port}, server = {free_port()}, serf_lan = {free_port()}, serf_wan = -1, dns = -1, grpc = -1"
    settings = [f"-hcl=ports {{ {ports} }}", "-hcl=limits { http_max_conns_per_client = 0 }"]
    with subprocess.Popen([program, "agent", "-dev", "-log-level=err", *settings], stdout=subprocess.DEVNULL) as process:
        try:
            yield Server(process.pid, port)
        finally:
            process.kill()


def await_text(watchers: list[socket.socket], text: bytes) -> None:
    for watcher in watchers:
        received = b""
        while text not in received:
            if not (chunk := watcher.recv(1 << 16)):
                raise SystemExit(f"a watcher has not received {text!r}, but {received[-500:]!r}")
            received += chunk


def measure(server: Server, subject: Subject, is_stream: bool, count: int) -> str:
    for number in range(subject.size):
        subject.add(server, "web", str(number))
    server.milliseconds_at_rest()

    query = f"{subject.query}&index={server.request('GET', subject.query)}"
    port, path = (server.http_port, subject.stream) if is_stream else (server.consul_port, query)
    with ExitStack() as cleanup:
        watchers = [cleanup.enter_context(socket.create_connection((HOST, port), TIMEOUT)) for _ in range(count)]
        for watcher in watchers:
            watcher.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        if is_stream:
            await_text(watchers, b"synced")
        start = server.milliseconds_at_rest()

        for number in range(OTHER_CHANGES):
            subject.add(server, "other", str(number))
            time.sleep(CHANGE_PAUSE)
        others = server.milliseconds_at_rest()

        subject.add(server, "web", "latest")
        await_text(watchers, b"latest")
        own = server.milliseconds_at_rest()
        return f"{own - others:16.0f}{others - start:24.0f}{server.peak_mebibytes():12}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", metavar="PROGRAM", type=os.path.abspath)
    parser.add_argument("consul", metavar="CONSUL", type=os.path.abspath)
    parser.add_argument("--watchers", type=int, default=5000, help="default: 5000")
    options = parser.parse_args()

    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    print(f"{'':32}{'its change, ms':>16}{f'{OTHER_CHANGES} other changes, ms':>24}{'peak, MiB':>12}")
    for name, subject in SUBJECTS.items():
        for case, agent in [
            ("stream", our_agent(options.program)),
            ("blocking query", our_agent(options.program)),
            ("Consul", consul_agent(options.consul)),
        ]:
            with agent as server:
                print(f"{f'{name}, {case}':32}{measure(server, subject, case == 'stream', options.watchers)}", flush=True)


if __name__ == "__main__":
    main()
