#!/usr/bin/env python3
"""Runs the programs of examples/ under load, first without an agent and then with one. See ../README.md."""

import signal
import sys
from pathlib import Path

from harness import TIMEOUT, isolate, run, start, until
from testbed.agents import Agent

EXAMPLES = Path(__file__).resolve().parents[3] / "target/examples/debug"
SEED = "127.0.0.1:7946"
# The number of a client's latest calls that show where its traffic goes.
WINDOW = 100
# The time that gossip may take between two observers. It is counted in calls, so it grows when a client is held up.
GOSSIP_SECONDS = 2


class Example:
    """The program with the node nNUMBER at 127.0.0.NUMBER."""

    def __init__(self, program: str, number: int, environment: str = "") -> None:
        self.name = f"n{number}"
        self.ip = f"127.0.0.{number}"
        self.label = f"{program}-{number}"
        seed = "" if number == 1 else SEED
        self.process = start(self.label, f"env {environment} {EXAMPLES / program} {self.name} {self.ip}:7946 {seed}")

    def lines(self) -> list[str]:
        """The complete lines of its output."""
        assert self.process.poll() is None, f"{self.label} has exited with {self.process.returncode}"
        return Path(f"{self.label}.log").read_text().split("\n")[:-1]


class Server(Example):
    def __init__(self, number: int) -> None:
        super().__init__("tonic_server", number)
        until(f"the start of {self.name}", lambda: any(line.startswith("serving at ") for line in self.lines()))
        self.port = self.lines()[0].rpartition(":")[2]

    def stop(self, how: signal.Signals) -> int:
        self.process.send_signal(how)
        return self.process.wait(TIMEOUT)


class Client(Example):
    """It prints one line for each call: `NODE: ok`, or the failure."""

    def __init__(self, program: str, number: int, rate: int) -> None:
        super().__init__(program, number, f"CALLS_PER_SECOND={rate}")
        self.rate = rate

    def failures(self) -> list[str]:
        return [line for line in self.lines() if not line.endswith(": ok")]

    def calls_after(self, count: int) -> set[str]:
        """Waits for a full window after so many calls, and returns the distinct results since then."""
        until(f"further calls of {self.label}", lambda: len(self.lines()) >= count + WINDOW)
        return set(self.lines()[count:])

    def await_servers(self, servers: list[Server]) -> None:
        until(f"the calls of {self.label}", lambda: set(self.lines()[-WINDOW:]), successes(servers))

    def await_shares(self, shares: dict[Server, float]) -> None:
        def wrong_shares() -> dict[str, float]:
            latest = self.lines()[-WINDOW:]
            found = {server: latest.count(f"{server.name}: ok") / WINDOW for server in shares}
            return {server.name: share for server, share in found.items() if abs(share - shares[server]) > 0.05}

        until(f"the wrong shares of {self.label}", wrong_shares, {})


def successes(servers: list[Server]) -> set[str]:
    return {f"{server.name}: ok" for server in servers}


def expect_calls(clients: list[Client], servers: list[Server]) -> None:
    """Waits until the clients call exactly these servers. No call may have failed since their start."""
    for client in clients:
        client.await_servers(servers)
    for client in clients:
        assert not client.failures(), f"{client.label}: {client.failures()[:5]}"


def dig(agent: Agent, kind: str) -> list[str]:
    return run(f"dig +short -p 8600 @{agent.ip} api.service.serf {kind}").splitlines()


def expect_dns(agent: Agent, servers: list[Server]) -> None:
    until("the addresses in DNS", lambda: set(dig(agent, "A")), {server.ip for server in servers})


def stop_fails_no_call(servers: list[Server], clients: list[Client]) -> None:
    assert servers.pop().stop(signal.SIGTERM) == 0
    expect_calls(clients, servers)

    servers.append(Server(4))
    expect_calls(clients, servers)


def agent_serves_the_servers_in_dns(agent: Agent, servers: list[Server], clients: list[Client]) -> None:
    agent.start()
    expect_dns(agent, servers)
    records = dig(agent, "SRV")
    assert {record.split()[2] for record in records} == {server.port for server in servers}, records
    expect_calls(clients, servers)


def drain_moves_calls_and_fails_none(agent: Agent, servers: list[Server], clients: list[Client]) -> None:
    for state, in_rotation in ("on", servers[1:]), ("off", servers):
        agent.command(f"drain -node={servers[0].name} {state}")
        expect_dns(agent, in_rotation)
        expect_calls(clients, in_rotation)


def weight_changes_the_shares(agent: Agent, servers: list[Server], clients: list[Client]) -> None:
    for weight, shares in ("8", [0.8, 0.1, 0.1]), ("reset", [1 / 3] * 3):
        agent.command(f"services weight -node={servers[0].name} api {weight}")
        for client in clients:
            # tower's balancer has no weights.
            if not client.label.startswith("tower"):
                client.await_shares(dict(zip(servers, shares, strict=True)))
    expect_calls(clients, servers)


def killed_server_gets_no_calls_once_dns_drops_it(agent: Agent, servers: list[Server], clients: list[Client]) -> None:
    killed = servers.pop()
    killed.stop(signal.SIGKILL)
    expect_dns(agent, servers)

    limits = {client: len(client.lines()) + GOSSIP_SECONDS * client.rate for client in clients}
    for client, limit in limits.items():
        calls = client.calls_after(limit)
        assert calls == successes(servers), f"{client.label}: {calls}"

        # These failures also show that no retry could have hidden one earlier.
        failed = {line.partition(":")[0] for line in client.failures()}
        assert failed == {killed.name}, f"{client.label} has failed calls to {failed}"
        print(f"{client.label}: {len(client.lines())} calls, of which {len(client.failures())} went to the killed server")


def test(serf: str) -> None:
    servers = [Server(number) for number in (1, 2, 3)]
    clients = [Client("tonic_client", 11, rate=200), Client("reqwest_client", 12, rate=50), Client("tower_client", 13, rate=50)]
    expect_calls(clients, servers)
    stop_fails_no_call(servers, clients)
    print("ok: stop_fails_no_call")

    agent = Agent(serf, 20, {"dns_addr": "127.0.0.20:8600", "retry_join": [SEED]})
    for part in [agent_serves_the_servers_in_dns, drain_moves_calls_and_fails_none, weight_changes_the_shares,
                 killed_server_gets_no_calls_once_dns_drops_it]:
        part(agent, servers, clients)
        print(f"ok: {part.__name__}")


if __name__ == "__main__":
    if not (EXAMPLES / "tonic_server").exists():
        sys.exit("the examples are not built; run `cargo build` in examples/")
    sys.exit(isolate(test, "PATH/TO/serf", ["dig", "ip"]))
