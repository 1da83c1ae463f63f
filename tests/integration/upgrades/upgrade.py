#!/usr/bin/env python3
"""A rolling upgrade to services and values in an encrypted cluster with HashiCorp's agents. See ../README.md."""

import json
import os
import re
import signal
import sys
from pathlib import Path

from harness import HASHICORP, isolate, run, until
from testbed.agents import Agent, await_members

# Passes the second argument into the namespaces.
OLD_VARIABLE = "UPGRADE_FROM"
KEY = "cg8StVXbQJ0gPvMd9o7yrg=="
# The agent leaves, ends without leaving, or crashes.
STOPS = [signal.SIGINT, signal.SIGTERM, signal.SIGKILL]
SERVICES = [
    {"name": "web", "port": 80, "tags": ["v2"], "meta": {"team": "shop"}},
    {"name": "api", "port": 9000, "checks": [{"ttl": "1h"}]},
]
# The large value does not fit into a datagram, so peers fetch it over a stream.
VALUES = {"small": "on", "large": "x" * 5000}
DEPARTURE = re.compile(r"EventMember(?:Failed|Leave|Reap)[^:]*: (\S+)")


class Member(Agent):
    def __init__(self, number: int, program: str, tags: dict[str, str]) -> None:
        join = {"retry_join": ["127.0.0.1"] if number > 1 else [], "retry_interval": "1s"}
        super().__init__(program, number, {"encrypt_key": KEY, "tags": tags, "snapshot_path": "snapshot", **join})
        self.is_upgraded = False
        self.lines_read = 0
        self.start()

    def upgrade(self, program: str, stop: signal.Signals) -> None:
        self.stop(stop)

        self.program = program
        self.is_upgraded = True
        self.settings |= {"services": SERVICES, "data_dir": "data", "dns_addr": f"{self.ip}:8600"}
        self.start()

    def tags(self) -> dict[str, dict[str, str]]:
        return {member["name"]: member["tags"] for member in json.loads(self.command("members -format=json"))["members"]}

    def instances(self, service: str) -> set[str]:
        """The instances in the agent's DNS, as NODE:PORT."""
        records = run(f"dig +short +time=2 +tries=1 -p 8600 @{self.ip} {service}.service.serf SRV").splitlines()
        return {f"{target.partition('.')[0]}:{port}" for _, _, port, target in map(str.split, records)}

    def unread_log(self) -> list[str]:
        lines = Path(f"{self.name}.log").read_text().split("\n")[self.lines_read : -1]
        self.lines_read += len(lines)
        return lines


def await_instances(upgraded: list[Member], service: str, wanted: set[str]) -> None:
    for agent in upgraded:
        until(f"{service} in the DNS of {agent.name}", lambda agent=agent: agent.instances(service), wanted)


def use_services(newest: Member, upgraded: list[Member]) -> None:
    """A passing check, a drain and a failing check. HashiCorp's n1 is an instance by its tags."""
    await_instances(upgraded, "web", {"n1:8080"} | {f"{agent.name}:80" for agent in upgraded})

    for command, wanted in [
        ("services pass api", {f"{newest.name}:9000"}),
        ("drain -service=api on", set()),
        ("drain -service=api off", {f"{newest.name}:9000"}),
        ("services fail api -note=broken", set()),
    ]:
        newest.command(command)
        await_instances(upgraded, "api", wanted)


def use_values(newest: Member, upgraded: list[Member]) -> None:
    for key, value in VALUES.items():
        newest.command(f"kv put {newest.name}/{key} {value}")

    keys = {f"{writer.name}/{key}": value for writer in upgraded for key, value in VALUES.items()}
    for agent in upgraded:
        for key, value in keys.items():
            until(f"{key} at {agent.name}", lambda agent=agent, key=key: agent.command(f"kv get {key}").strip(), value)


def contact(newest: Member, other: Member) -> None:
    """Causes a push/pull in each direction, and waits for a probe. Probes between upgraded agents carry digests."""
    newest.command(f"join {other.ip}")
    other.command(f"join {newest.ip}")
    until(f"a probe of {other.name}", lambda: "rtt" in newest.command(f"rtt {other.name}"))


def is_about_restart(line: str, restarted: Member) -> bool:
    """Whether the line reports a connection to the stopped agent. A restart of the same program causes those, too."""
    is_named = re.search(rf"\b({restarted.name}|{re.escape(restarted.ip)})\b", line)
    return bool(is_named) and ("connection refused" in line or "connection reset" in line)


def check_log(agent: Member, restarted: Member | None) -> None:
    """Only the restarted agent may have failed or left. Agents of the former programs must have logged no warning."""
    lines = agent.unread_log()
    departed = {found[1] for found in map(DEPARTURE.search, lines) if found}
    assert departed <= ({restarted.name} if restarted else set()), f"{agent.name} has lost {departed}"

    warnings = [line for line in lines if "[WARN]" in line or "[ERR" in line]
    unexpected = [line for line in warnings if not (restarted and is_about_restart(line, restarted))]
    assert agent.is_upgraded or not unexpected, f"{agent.name} has logged {unexpected}"


def test(new: str) -> None:
    old = os.environ.get(OLD_VARIABLE, HASHICORP)
    agents = [Member(1, HASHICORP, {"service": "web", "port": "8080"}), Member(2, HASHICORP, {"role": "cache"})]
    agents += [Member(number, old, {"role": "app"}) for number in range(3, 3 + len(STOPS))]
    tags = {agent.name: agent.settings["tags"] for agent in agents}
    await_members(agents)
    for agent in agents:
        assert sum("EventMemberJoin" in line for line in agent.unread_log()) == len(agents), f"the log of {agent.name}"

    for newest, stop in zip(agents[2:], STOPS, strict=True):
        newest.upgrade(new, stop)
        await_members(agents)
        for agent in agents:
            check_log(agent, restarted=newest)

        upgraded = [agent for agent in agents if agent.is_upgraded]
        former = [agent for agent in agents if not agent.is_upgraded]
        use_services(newest, upgraded)
        use_values(newest, upgraded)
        for agent in former:
            contact(newest, agent)

        for agent in agents:
            assert agent.tags() == tags, f"{agent.name} lists the tags {agent.tags()}"
            check_log(agent, restarted=None)
        print(f"ok: {newest.name} is upgraded after {stop.name}")


if __name__ == "__main__":
    if len(sys.argv) == 3 and os.path.exists(sys.argv[2]):
        os.environ[OLD_VARIABLE] = os.path.abspath(sys.argv.pop())
    sys.exit(isolate(test, "NEW [OLD]", ["dig", "ip"], [HASHICORP]))
