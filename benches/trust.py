#!/usr/bin/env python3
"""Measures what invitations and roles cost, beside the same encrypted cluster without them. It needs root and iproute2.

    benches/trust.py PROGRAM [--agents 30] [--events 20] [--rest 120] [--values 100000]

All agents have data directories, and run on the loopback interface of a network namespace.

rest        Both clusters run at the same time, before any event. The figures are from the metrics of all agents.
events      The clusters take turns, and so do the agents that fire. The time runs from the HTTP request until the last agent has
            sent the event on its HTTP stream. No event is coalesced.
flood       For 10 s, 64 clients open connections to the gossip port of a lone agent and send the first message of a TLS
            handshake. Without invitations, the agent closes them unanswered. Pings measure the delay of a probe.
newcomer    Of two agents, the second imports the values. A third starts alone, and then joins. The time runs from `serf join`
            until its metrics count all values. Pings measure its pauses, as in pauses.py.
revocation  The first agent then revokes the second, and signs its values anew. The pings go to the first agent and to the
            newcomer, until both are idle again.
"""

import argparse
import base64
import http.client
import json
import os
import selectors
import socket
import ssl
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from local_agent import HOST, TIMEOUT, LocalAgent, free_port, until
from outages import enter_namespaces
from pauses import Pings

KEY = "pQGwGlFAbqpQrsPNnTbVz5FNR0cjxOIBH3V9VFOySEg="
VALUE_BYTES = 100
# The gossip about the joins ends within this many seconds.
SETTLING_SECONDS = 10
# The pause before each event, in seconds. The gossip about the last event of its cluster ends within two of them.
EVENT_PAUSE = 0.75
# An agent is idle if it uses less than this share of a processor for a second. The answers to pings are part of that.
IDLE_SHARE = 0.25
FLOOD_CLIENTS = 64
FLOOD_SECONDS = 10
TRAFFIC = {
    "datagrams": ["serf_gossip_datagrams_sent_total"],
    "connections": ["serf_gossip_connections_opened_total"],
    "bytes": ["serf_gossip_datagrams_sent_bytes_total", "serf_gossip_connections_sent_bytes_total"],
}


class SealedSocket(socket.socket):
    """Encrypts and decrypts datagrams of gossip with KEY."""

    cipher = AESGCM(base64.b64decode(KEY))

    def sendto(self, message: Any, *address: Any) -> int:
        nonce = os.urandom(12)
        return super().sendto(b"\x01" + nonce + self.cipher.encrypt(nonce, message, b""), *address)

    def recvmsg(self, *sizes: int) -> tuple[bytes, list[tuple[int, int, bytes]], int, Any]:
        sealed, ancillary, flags, source = super().recvmsg(*sizes)
        return self.cipher.decrypt(sealed[1:13], sealed[13:], b""), ancillary, flags, source


def start_pings(agent: LocalAgent) -> Pings:
    return Pings(agent.gossip, agent.name, SealedSocket)


def longest_pause(pings: Pings) -> float:
    """Stops the pings. Returns milliseconds."""
    latencies, lost = pings.finish()
    if lost:
        print(f"| {pings.name} has LOST {lost} pings, so the next pause is a lower bound | | | | |")
    return latencies[-1]


class Agent(LocalAgent):
    def __init__(self, program: str, directory: Path, settings: dict[str, object]) -> None:
        self.http = (HOST, free_port())
        defaults = {"data_dir": "data", "log_level": "warn", "http_addr": f"{HOST}:{self.http[1]}"}
        super().__init__(program, directory, {**defaults, **settings, "encrypt_key": KEY, "retry_join": []})

    def request(self, method: str, path: str, body: object = None) -> str:
        connection = http.client.HTTPConnection(*self.http, timeout=TIMEOUT)
        connection.request(method, path, json.dumps(body) if body else None, {"Content-Type": "application/json"})
        with connection.getresponse() as response:
            text = response.read().decode()
        connection.close()
        if response.status >= 300:
            raise SystemExit(f"{self.name} has rejected {path}: {text}")
        return text

    def metric(self, *names: str) -> float:
        """The sum of these metrics."""
        samples = dict(line.rsplit(" ", 1) for line in self.request("GET", "/metrics").splitlines() if line.startswith("serf_"))
        return sum(float(samples[name]) for name in names)

    def alive(self) -> int:
        return sum(member["status"] == "alive" for member in json.loads(self.request("GET", "/v1/members"))["members"])

    def cpu_seconds(self) -> float:
        # This is the clock of clock_getcpuclockid(3). The times in /proc count only in steps of 10 ms.
        return time.clock_gettime(~self.pid << 3 | 2)

    def is_idle(self) -> bool:
        before = self.cpu_seconds()
        time.sleep(1)
        return self.cpu_seconds() - before < IDLE_SHARE

    def await_values(self, count: int) -> float:
        return until(f"the values of {self.name}", partial(self.metric, "serf_shared_keys"), count, 0.02)


class Cluster:
    """With trust, the first agent has the role admin. Each other one has an invitation of its own."""

    def __init__(self, program: str, directory: Path, has_trust: bool) -> None:
        self.program = program
        self.directory = directory
        self.has_trust = has_trust
        self.admin_key = f"-admin-key={directory / 'admin.key'}"
        self.agents: list[Agent] = []

    def invitation(self, name: str) -> dict[str, object]:
        if not self.has_trust:
            return {}
        if not self.agents:
            command = [self.program, "trust", "init", "-new", self.admin_key, name]
            return dict(json.loads(subprocess.run(command, check=True, capture_output=True).stdout))

        if len(self.agents) == 1:
            self.agents[0].command("trust", "role", "worker", "-event=*", "-value=*", self.admin_key)
        return dict(json.loads(self.agents[0].command("invite", name, "-role=worker", self.admin_key)))

    def add(self) -> Agent:
        """Starts an agent that has not joined yet."""
        name = f"node-{len(self.agents)}"
        agent = Agent(self.program, self.directory / name, self.invitation(name))
        self.agents.append(agent)
        agent.start()
        until(f"the start of {name}", lambda: "agent running" in agent.read("log"))
        return agent

    def join(self, agent: Agent) -> None:
        agent.command("join", f"{HOST}:{self.agents[0].gossip[1]}")


@contextmanager
def running(program: str, size: int, has_trust: bool) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(program, Path(directory), has_trust)
        try:
            cluster.add()
            for _ in range(size - 1):
                cluster.join(cluster.add())
            for agent in cluster.agents:
                until(f"the members of {agent.name}", agent.alive, size)
                until(f"the catch-up of {agent.name}", partial(agent.metric, "serf_values_confirmed"), 1)
            yield cluster
        finally:
            for agent in cluster.agents:
                agent.kill()


def row(what: str, plain: float | None, trust: float, target: str = "", digits: int = 1) -> None:
    without = "" if plain is None else f"{plain:,.{digits}f}"
    ratio = f"{trust / plain:.2f}" if plain else ""
    print(f"| {what} | {without} | {trust:,.{digits}f} | {ratio} | {target} |", flush=True)


def traffic(cluster: Cluster) -> dict[str, float]:
    """The mean of the agents."""
    return {what: statistics.mean(agent.metric(*names) for agent in cluster.agents) for what, names in TRAFFIC.items()}


def measure_rest(clusters: list[Cluster], seconds: float) -> None:
    time.sleep(SETTLING_SECONDS)
    starts = [(time.monotonic(), traffic(cluster)) for cluster in clusters]
    time.sleep(seconds)

    rates = []
    for cluster, (began, before) in zip(clusters, starts, strict=True):
        elapsed = time.monotonic() - began
        rates.append({what: (count - before[what]) / elapsed for what, count in traffic(cluster).items()})
    for what, digits in ("datagrams", 2), ("connections", 3), ("bytes", 0):
        row(f"at rest: {what} per agent and second", rates[0][what], rates[1][what], "ratio 1", digits)


def subscribe(agent: Agent) -> socket.socket:
    stream = socket.create_connection(agent.http, TIMEOUT)
    stream.sendall(f"GET /v1/events?type=user HTTP/1.1\r\nHost: {HOST}\r\n\r\n".encode())
    if not (response := stream.recv(4096)).startswith(b"HTTP/1.1 200"):
        raise SystemExit(f"{agent.name} has rejected the stream: {response!r}")
    return stream


def time_of_event(cluster: Cluster, number: int) -> float:
    """The milliseconds until all agents have reported the event."""
    name = f"event-{number}"
    with selectors.DefaultSelector() as waiting, ExitStack() as streams:
        for agent in cluster.agents:
            waiting.register(streams.enter_context(subscribe(agent)), selectors.EVENT_READ, bytearray())
        time.sleep(EVENT_PAUSE)

        began = time.monotonic()
        cluster.agents[number % len(cluster.agents)].request("POST", "/v1/events", {"name": name, "coalesce": False})
        while waiting.get_map():
            if time.monotonic() > began + TIMEOUT:
                raise SystemExit(f"{name} has not reached {len(waiting.get_map())} agents")
            for stream, _ in waiting.select(1):
                stream.data.extend(os.read(stream.fd, 4096))
                if f'"{name}"'.encode() in stream.data:
                    waiting.unregister(stream.fileobj)
        return (time.monotonic() - began) * 1000


def measure_events(clusters: list[Cluster], count: int) -> None:
    rounds = [[time_of_event(cluster, number) for cluster in clusters] for number in range(count)]
    plain, trust = zip(*rounds, strict=True)

    what = f"an event reaches {len(clusters[0].agents)} agents"
    row(f"{what}: median of {count}, ms", statistics.median(plain), statistics.median(trust), "ratio 2")
    row(f"{what}: longest, ms", max(plain), max(trust), "ratio 2")


def client_hello() -> bytes:
    sent = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), sent, server_hostname="serf").do_handshake()
    return sent.read()


def begin_handshakes(agent: Agent, deadline: float) -> int:
    """Returns how many the agent has answered with its side of the handshake."""
    hello, answered = client_hello(), 0
    while time.monotonic() < deadline:
        with suppress(ConnectionError), socket.create_connection(agent.gossip, TIMEOUT) as stream:
            stream.sendall(hello)
            answered += stream.recv(1) == hello[:1]
    return answered


def flood(agent: Agent) -> dict[str, float]:
    pings = start_pings(agent)
    began, cpu_before = time.monotonic(), agent.cpu_seconds()
    with ThreadPoolExecutor(FLOOD_CLIENTS) as pool:
        answered = sum(pool.map(partial(begin_handshakes, agent), [began + FLOOD_SECONDS] * FLOOD_CLIENTS))
    seconds, cpu_seconds = time.monotonic() - began, agent.cpu_seconds() - cpu_before

    latencies, lost = pings.finish()
    return {
        "answered handshakes per second": answered / seconds,
        "share of a processor, %": cpu_seconds / seconds * 100,
        "median ping, ms": statistics.median(latencies),
        "longest ping, ms": latencies[-1],
        "lost pings": lost,
    }


def measure_flood(program: str) -> None:
    with running(program, 1, has_trust=False) as cluster:
        plain = flood(cluster.agents[0])
    with running(program, 1, has_trust=True) as cluster:
        trust = flood(cluster.agents[0])

    for what in plain:
        row(f"in a flood: {what}", plain[what], trust[what], digits=2)


class CatchUp(NamedTuple):
    seconds: float
    cpu_seconds: float
    pause_milliseconds: float


def catch_up(cluster: Cluster, count: int) -> CatchUp:
    file = cluster.directory / "values.json"
    values = [{"key": f"key/{number}", "value": os.urandom(VALUE_BYTES // 2).hex()} for number in range(count)]
    file.write_text(json.dumps({"values": values}))
    cluster.agents[1].command("kv", "import", str(file))
    for agent in cluster.agents:
        agent.await_values(count)
        until(f"the rest of {agent.name}", agent.is_idle)

    newcomer = cluster.add()
    pings = start_pings(newcomer)
    began, cpu_before = time.monotonic(), newcomer.cpu_seconds()
    cluster.join(newcomer)
    seconds = newcomer.await_values(count) - began
    cpu_seconds = newcomer.cpu_seconds() - cpu_before

    until("the rest of the newcomer", newcomer.is_idle)
    return CatchUp(seconds, cpu_seconds, longest_pause(pings))


def measure_revocation(cluster: Cluster, count: int) -> None:
    admin, writer, peer = cluster.agents
    admin_pings, peer_pings = start_pings(admin), start_pings(peer)

    began = time.monotonic()
    admin.command("revoke", writer.name, "-keep-key", cluster.admin_key)
    row("`serf revoke -keep-key` for their writer: time, s", None, time.monotonic() - began, digits=2)

    for agent in admin, peer:
        until(f"the rest of {agent.name}", agent.is_idle)
    row("longest pause of its agent, ms", None, longest_pause(admin_pings))
    row("longest pause of a peer, ms", None, longest_pause(peer_pings))

    for agent in admin, peer:
        if (kept := len(json.loads(agent.command("kv", "export"))["values"])) != count:
            raise SystemExit(f"{agent.name} has {kept} of {count} values after the revocation")


def measure_values(program: str, count: int) -> None:
    with running(program, 2, has_trust=False) as cluster:
        plain = catch_up(cluster, count)

    with running(program, 2, has_trust=True) as cluster:
        trust = catch_up(cluster, count)
        row(f"a newcomer fetches {count:,} values: time, s", plain.seconds, trust.seconds, digits=2)
        row("its processor time, s", plain.cpu_seconds, trust.cpu_seconds, digits=2)
        row("its longest pause, ms", plain.pause_milliseconds, trust.pause_milliseconds, "10 ms")
        measure_revocation(cluster, count)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", metavar="PROGRAM", type=os.path.abspath)
    parser.add_argument("--agents", type=int, default=30, help="agents of each cluster, for rest and events (default: 30)")
    parser.add_argument("--events", type=int, default=20, help="events in each cluster (default: 20)")
    parser.add_argument("--rest", type=int, default=120, help="seconds at rest; a push/pull is due every 30 s (default: 120)")
    parser.add_argument("--values", type=int, default=100_000, help=f"values of {VALUE_BYTES} bytes (default: 100000)")
    options = parser.parse_args()
    if min(options.agents, options.events, options.rest, options.values) < 1:
        parser.error("each size must be at least 1")
    enter_namespaces()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    print("| | without trust | with trust | ratio | target, at most |\n|---|---:|---:|---:|---:|", flush=True)
    start = partial(running, options.program, options.agents)
    with start(has_trust=False) as plain, start(has_trust=True) as trust:
        measure_rest([plain, trust], options.rest)
        measure_events([plain, trust], options.events)
    measure_flood(options.program)
    measure_values(options.program, options.values)


if __name__ == "__main__":
    main()
