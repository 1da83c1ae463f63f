"""Thousands of clients that watch one agent, through its HTTP API and through Consul's."""

import json
import re
import resource
import socket
import time
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest
from harness import HTTP, TIMEOUT, get, run, start, until, write
from testbed.agents import Agent

pytestmark = [pytest.mark.api, pytest.mark.discovery]

IP = "127.0.0.1"
GOSSIP_PORT, HTTP_PORT, CONSUL_PORT, DNS_PORT = 7946, 7374, 8500, 8600
LISTENERS = {"http_addr": f"{IP}:{HTTP_PORT}", "consul_addr": f"{IP}:{CONSUL_PORT}", "dns_addr": f"{IP}:{DNS_PORT}"}


class Watch(NamedTuple):
    port: int
    path: str
    # The command that stores a text where the watchers see it.
    change: str


WATCHES = {
    "values": Watch(HTTP_PORT, "/v1/kv-changes?key=flag", "kv put flag {}"),
    "services": Watch(HTTP_PORT, "/v1/service-changes?name=web", "services register -name=web -port=80 -tag={}"),
    "consul": Watch(CONSUL_PORT, "/v1/kv/flag?raw", "kv put flag {}"),
}


@pytest.fixture(params=WATCHES.values(), ids=WATCHES)
def watch(request):
    return request.param


@pytest.fixture
def agent(serf, watch):
    agent = Agent(serf, 1, {**LISTENERS, "data_dir": "data"})
    agent.start()
    agent.command(watch.change.format("first"))
    return agent


@pytest.fixture
def connect(agent):
    """Sends a GET request on a new connection, which stays open until the end of the test."""
    def connect(port, path):
        connection = stack.enter_context(socket.create_connection((IP, port), TIMEOUT))
        connection.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        return connection

    # The agent is already running, so it has to raise its own limit.
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with ExitStack() as stack:
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        yield connect


def chunks(connection):
    """What arrives until the connection ends. The comments of an idle stream would defeat the socket's own timeout."""
    deadline = time.monotonic() + TIMEOUT
    while chunk := connection.recv(4096):
        yield chunk
        assert time.monotonic() < deadline, f"the response goes on with {chunk}"


def receives(connection, text):
    """False if the connection ends first."""
    received = b""
    return any(text.encode() in (received := received + chunk) for chunk in chunks(connection))


def open_watchers(connect, watch, count):
    """Returns their connections once they all wait for a change."""
    if watch.port == CONSUL_PORT:
        with HTTP.open(f"http://{IP}:{CONSUL_PORT}{watch.path}") as response:
            path = f"{watch.path}&index={response.headers['X-Consul-Index']}"
        watchers = [connect(watch.port, path) for _ in range(count)]
        until("the blocking queries", blocking_queries, count)
        return watchers

    watchers = []
    while len(watchers) < count:
        watchers.append(connect(watch.port, watch.path))
        assert receives(watchers[-1], "synced"), f"watcher {len(watchers)} was turned away"
    return watchers


def blocking_queries():
    lines = get(f"http://{IP}:{HTTP_PORT}/metrics").splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith("serf_consul_blocking_queries "))


def dropped_connections():
    """The kernel's counters for the network of this test."""
    names, values = [line.split() for line in Path("/proc/thread-self/net/netstat").read_text().splitlines() if line.startswith("TcpExt:")]
    return {name: int(values[names.index(name)]) for name in ("ListenOverflows", "ListenDrops")}


def backlogs():
    """By address. `ss` shows the backlog of a listener as its Send-Q."""
    listeners = [line.split() for line in run("ss --listening --tcp --unix --numeric --no-header").splitlines()]
    return {address: int(backlog) for _, state, _, backlog, address, *_ in listeners if state == "LISTEN"}


def peak_mebibytes(agent):
    lines = Path(f"/proc/{agent.process.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM:")) >> 10


def test_5000_watchers_see_a_change_and_push_out_no_event_stream(agent, connect, watch):
    events = connect(HTTP_PORT, "/v1/events?type=user")
    assert receives(events, "200 OK")
    watchers = open_watchers(connect, watch, 5000)

    agent.command(watch.change.format("second"))
    assert sum(receives(watcher, "second") for watcher in watchers) == 5000

    agent.command("event -coalesce=false later")
    assert receives(events, "later")


def test_restart_with_2000_watchers_drops_no_connection(serf, agent, connect, watch):
    watchers = open_watchers(connect, watch, 2000)
    before = dropped_connections()

    restart = start("restart", f"{serf} restart -rpc-addr={agent.rpc_address}")
    reconnected = []
    for watcher in watchers:
        # Each one reconnects as soon as the old agent has closed its connection.
        list(chunks(watcher))
        reconnected.append(connect(watch.port, watch.path))

    assert restart.wait(TIMEOUT) == 0
    assert dropped_connections() == before
    assert sum(receives(watcher, "first") for watcher in reconnected) == 2000


@pytest.mark.parametrize("watch", [WATCHES["values"]], ids=["values"])
@pytest.mark.parametrize("is_import_first", [True, False], ids=["listing", "changes"])
def test_slow_watchers_of_many_keys_hold_no_copy_of_them(agent, connect, is_import_first):
    # Otherwise the kernel would take all events off the agent's hands.
    run("sysctl net.ipv4.tcp_wmem='4096 16384 16384' net.ipv4.tcp_rmem='4096 16384 16384'")
    keys = {f"many/{number:05}" for number in range(20_000)}
    write("many.json", json.dumps({"values": [{"key": key, "value": "on"} for key in sorted(keys)]}))

    if is_import_first:
        agent.command("kv import many.json")
    watchers = [connect(HTTP_PORT, "/v1/kv-changes?prefix=many/") for _ in range(500)]
    assert all(watcher.recv(1) for watcher in watchers)
    if not is_import_first:
        agent.command("kv import many.json")

    reader, *slow = watchers
    missing, end = set(keys), b""
    for chunk in chunks(reader):
        missing -= {key.decode() for key in re.findall(rb"many/\d{5}", end + chunk)}
        end = (end + chunk)[-10:]
        if not missing:
            break
    assert not missing

    assert all(receives(watcher, "many/") for watcher in slow)
    # A copy for each would take gigabytes.
    assert peak_mebibytes(agent) < 200


@pytest.mark.parametrize("rpc_addr", [f"{IP}:7373", "unix:{workdir}/rpc.sock"], ids=["tcp", "unix"])
def test_every_listener_has_the_largest_backlog(serf, workdir, rpc_addr):
    agent = Agent(serf, 1, {**LISTENERS, "rpc_addr": rpc_addr.format(workdir=workdir)})
    addresses = [f"{IP}:{GOSSIP_PORT}", agent.rpc_address.removeprefix("unix:"), *LISTENERS.values()]

    run("sysctl net.core.somaxconn=8192")
    agent.start()
    assert backlogs() == dict.fromkeys(addresses, 8192)

    # The new agent inherits the sockets, as it does from a release with a shorter backlog.
    run("sysctl net.core.somaxconn=9000")
    agent.command("restart")
    assert backlogs() == dict.fromkeys(addresses, 9000)
