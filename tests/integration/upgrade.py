#!/usr/bin/env python3
"""A rolling upgrade to services and values in an encrypted cluster with HashiCorp's agents. See README.md."""

import json
import os
import re
import signal
import sys
from pathlib import Path

from harness import HASHICORP, isolate, run, start, statuses, until, write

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


class Agent:
    def __init__(self, number: int, program: str, tags: dict[str, str]) -> None:
        self.name = f"n{number}"
        self.ip = f"127.0.0.{number}"
        self.program = program
        self.is_upgraded = False
        self.lines_read = 0
        self.settings = {
            "node_name": self.name,
            "bind": self.ip,
            "rpc_addr": f"{self.ip}:7373",
            "encrypt_key": KEY,
            "tags": tags,
            "snapshot_path": f"{self.name}.snapshot",
            "retry_join": ["127.0.0.1"] if number > 1 else [],
            "retry_interval": "1s",
        }
        self.start()

    def start(self) -> None:
        write(f"{self.name}.json", json.dumps(self.settings))
        self.process = start(self.name, f"{self.program} agent -config-file={self.name}.json")
        until(f"the start of {self.name}", lambda: self.statuses().get(self.name), "alive")

    def upgrade(self, program: str, stop: signal.Signals) -> None:
        self.process.send_signal(stop)
        self.process.wait()

        self.program = program
        self.is_upgraded = True
        self.settings |= {"services": SERVICES, "data_dir": f"{self.name}.data", "dns_addr": f"{self.ip}:8600"}
        self.start()

    def command(self, arguments: str) -> str:
        return run(f"SERF_RPC_ADDR={self.ip}:7373 {self.program} {arguments}")

    def statuses(self) -> dict[str, str]:
        return statuses(self.program, f"-rpc-addr={self.ip}:7373")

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


def await_members(agents: list[Agent]) -> None:
    for agent in agents:
        until(f"the members of {agent.name}", agent.statuses, {other.name: "alive" for other in agents})


def await_instances(upgraded: list[Agent], service: str, wanted: set[str]) -> None:
    for agent in upgraded:
        until(f"{service} in the DNS of {agent.name}", lambda agent=agent: agent.instances(service), wanted)


def use_services(newest: Agent, upgraded: list[Agent]) -> None:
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


def use_values(newest: Agent, upgraded: list[Agent]) -> None:
    for key, value in VALUES.items():
        newest.command(f"kv put {newest.name}/{key} {value}")

    keys = {f"{writer.name}/{key}": value for writer in upgraded for key, value in VALUES.items()}
    for agent in upgraded:
        for key, value in keys.items():
            until(f"{key} at {agent.name}", lambda agent=agent, key=key: agent.command(f"kv get {key}").strip(), value)


def contact(newest: Agent, other: Agent) -> None:
    """Causes a push/pull in each direction, and waits for a probe. Probes between upgraded agents carry digests."""
    newest.command(f"join {other.ip}")
    other.command(f"join {newest.ip}")
    until(f"a probe of {other.name}", lambda: "rtt" in newest.command(f"rtt {other.name}"))


def is_about_restart(line: str, restarted: Agent) -> bool:
    """Whether the line reports a connection to the stopped agent. A restart of the same program causes those, too."""
    is_named = re.search(rf"\b({restarted.name}|{re.escape(restarted.ip)})\b", line)
    return bool(is_named) and ("connection refused" in line or "connection reset" in line)


def check_log(agent: Agent, restarted: Agent | None) -> None:
    """Only the restarted agent may have failed or left. Agents of the former programs must have logged no warning."""
    lines = agent.unread_log()
    departed = {found[1] for found in map(DEPARTURE.search, lines) if found}
    assert departed <= ({restarted.name} if restarted else set()), f"{agent.name} has lost {departed}"

    warnings = [line for line in lines if "[WARN]" in line or "[ERR" in line]
    unexpected = [line for line in warnings if not (restarted and is_about_restart(line, restarted))]
    assert agent.is_upgraded or not unexpected, f"{agent.name} has logged {unexpected}"


def test(new: str) -> None:
    old = os.environ.get(OLD_VARIABLE, HASHICORP)
    agents = [Agent(1, HASHICORP, {"service": "web", "port": "8080"}), Agent(2, HASHICORP, {"role": "cache"})]
    agents += [Agent(number, old, {"role": "app"}) for number in range(3, 3 + len(STOPS))]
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
