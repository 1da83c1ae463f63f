"""Programs that embed the library restart under load, and their client never retries."""

from pathlib import Path

import pytest
from harness import TIMEOUT, start, until
from scripts import ROOT

pytestmark = [pytest.mark.discovery, pytest.mark.builds("cd examples && cargo build -q --locked --bins --test async_std")]

EXAMPLES = ROOT / "target/examples/debug"
SERVERS = [1, 2, 3]
RESTARTS = 20


def launch(label, program, number, environment):
    seeds = " ".join(f"127.0.0.{other}:7946" for other in SERVERS if other != number)
    return start(label, f"env {environment} {EXAMPLES / program} n{number} 127.0.0.{number}:7946 {seeds}")


def lines(label):
    return Path(f"{label}.log").read_text().split("\n")[:-1]


def output(label):
    """The lines without the library's warnings, which a restart may cause at any time."""
    return [line for line in lines(label) if not line.startswith("[WARN")]


def test_no_call_fails_while_tonic_servers_restart_in_turn_on_new_ports():
    servers, addresses = {}, set()

    def start_server(number, run):
        label = f"server-{number}-{run}"
        servers[number] = launch(label, "tonic_server", number, "WARM_UP_MS=700")
        until(f"the announcement of {label}", lambda: bool(output(label)))
        addresses.add(output(label)[0])

    def await_calls(numbers):
        since = len(lines("client"))
        until("calls to each server", lambda: {f"n{it}: ok" for it in numbers} - set(lines("client")[since:]), set())

    for number in SERVERS:
        start_server(number, "first")
    launch("client", "tonic_client", 11, "CALLS_PER_SECOND=200")
    await_calls(SERVERS)

    for run in range(RESTARTS):
        number = SERVERS[run % len(SERVERS)]
        servers[number].terminate()
        assert servers[number].wait(TIMEOUT) == 0
        start_server(number, run)
        await_calls([number])

    assert [line for line in output("client") if not line.endswith(": ok")] == []
    assert len(addresses) > RESTARTS, addresses


def test_server_that_loses_its_name_exits_with_the_reason():
    for number in SERVERS:
        launch(f"server-{number}", "tonic_server", number, "")
        until("its announcement", lambda number=number: bool(output(f"server-{number}")))

    twin = start("twin", f"{EXAMPLES / 'tonic_server'} n1 127.0.0.4:7946 127.0.0.1:7946 127.0.0.2:7946")
    assert twin.wait(TIMEOUT) == 1
    assert "another member has the name of this node" in lines("twin")[-1]
