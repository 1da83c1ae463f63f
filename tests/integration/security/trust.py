#!/usr/bin/env python3
"""Turns on invitations and roles in a busy cluster with one of HashiCorp's agents. See ../README.md."""

import itertools
import json
import os
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

from harness import HASHICORP, HTTP, isolate, run, until, write
from testbed.agents import Agent, BridgedAgent, await_members
from testbed.dns_watch import addresses, no_answer_short

SIZE = 10
KEY = "cg8StVXbQJ0gPvMd9o7yrg=="
TOKEN = "secret-of-the-test"
WEB = "web.service.serf"
# The pause between two steps of each load, in seconds.
INTERVAL = 0.1
# These values are written once, before the roll-out.
FIXED = {f"fixed/{number}": f"value-{number}" for number in range(50)}
# The agents announce the tag `rack` too.
RIGHTS = "-service=web -tag=role=web -event='tick-*' -value='load/*'"
RECORD = 'echo "$SERF_EVENT $SERF_USER_EVENT$SERF_QUERY_NAME" >>handled'
RECORD_SENDER = 'echo "$SERF_EVENT $SERF_USER_EVENT$SERF_QUERY_NAME $SERF_SENDER" >>handled'


def member(program: str, number: int, **settings: object) -> BridgedAgent:
    defaults = {"encrypt_key": KEY, "data_dir": "data", "rpc_auth": TOKEN, "http_addr": "0.0.0.0:7380"}
    return BridgedAgent(program, number, defaults | settings)


def hashicorp(number: int, **settings: object) -> BridgedAgent:
    agent = BridgedAgent(HASHICORP, number, {"rpc_auth": TOKEN, "event_handlers": [RECORD], **settings})
    del agent.settings["dns_addr"]
    return agent


def request(agent: Agent, method: str, path: str, body: str = "") -> str:
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    message = urllib.request.Request(f"http://{agent.ip}:7380{path}", body.encode() or None, headers, method=method)
    try:
        with HTTP.open(message, timeout=10) as response:
            return str(response.read().decode())
    except urllib.error.HTTPError as error:
        raise OSError(f"{agent.name} has rejected {method} {path}: {error.code} {error.read().decode()}") from None


def values(agent: Agent) -> dict[str, str]:
    return {value["key"]: value["value"] for value in json.loads(request(agent, "GET", "/v1/kv"))["values"]}


def handled(agent: Agent) -> list[str]:
    return [line.strip() for line in agent.read("handled").splitlines()]


def await_run(agents: list[Agent], line: str) -> None:
    for agent in agents:
        until(f"'{line}' at {agent.name}", lambda agent=agent: line in handled(agent))


def refusals(agent: Agent) -> int:
    lines = request(agent, "GET", "/metrics").splitlines()
    return sum(int(line.split()[-1]) for line in lines if line.startswith("serf_dropped_total") and '"trust"' in line)


def findings(agent: Agent, code: str) -> list[dict[str, str]]:
    """The findings of `serf doctor` with this code."""
    try:
        report = agent.command("doctor -format=json")
    except subprocess.CalledProcessError as error:
        report = error.stdout
    return [finding for finding in json.loads(report)["findings"] if finding["code"] == code]


def members_with(code: str, agent: Agent) -> set[str]:
    return {finding["node"] for finding in findings(agent, code)}


def restart(agent: Agent, settings: dict[str, object]) -> None:
    agent.settings = settings
    write(f"{agent.name}/agent.json", json.dumps(settings))
    agent.command("restart")


class Load:
    """Writes values, fires events and reads all values, through the agents in turn. No request may fail."""

    def __init__(self, agents: list[Agent]) -> None:
        self.agents = agents
        self.written = dict(FIXED)
        self.fired: list[str] = []
        # The values in the last answer of each agent.
        self.answers = dict.fromkeys(agents, FIXED)
        self.loops: list[Future[None]] = []

    def write(self, agent: Agent, number: int) -> None:
        request(agent, "PUT", f"/v1/kv/load/{number}", agent.name)
        self.written[f"load/{number}"] = agent.name

    def fire(self, agent: Agent, number: int) -> None:
        request(agent, "POST", "/v1/events", json.dumps({"name": f"tick-{number}", "coalesce": False}))
        self.fired.append(f"user tick-{number}")

    def read(self, _agent: Agent, _number: int) -> None:
        for agent in self.agents:
            answer = values(agent)
            missing = self.answers[agent].items() - answer.items()
            assert not missing, f"an answer of {agent.name} lacks {sorted(missing)}"
            self.answers[agent] = answer

    @contextmanager
    def running(self) -> Iterator[None]:
        is_over = threading.Event()

        def repeat(step: Callable[[Agent, int], None]) -> None:
            for number, agent in enumerate(itertools.cycle(self.agents)):
                if is_over.wait(INTERVAL):
                    return
                step(agent, number)

        with ThreadPoolExecutor(3) as pool:
            self.loops = [pool.submit(repeat, step) for step in [self.write, self.fire, self.read]]
            try:
                yield
            finally:
                is_over.set()
                for loop in self.loops:
                    loop.result()

    def await_round(self) -> None:
        """Waits until each agent has written another value, and has fired another event."""
        written, fired = len(self.written) + SIZE, len(self.fired) + SIZE
        until("a round of the load", lambda: self.has_failed() or (len(self.written) > written and len(self.fired) > fired))
        assert not self.has_failed(), "the load has failed"

    def has_failed(self) -> bool:
        return any(loop.done() for loop in self.loops)

    def await_values(self) -> None:
        """Waits until all agents have the values that were written before the call."""
        written = self.written.copy()
        for agent in self.agents:
            until(f"the missing values of {agent.name}", lambda agent=agent: written.items() - values(agent).items(), set())


def start_audit(agents: list[Agent]) -> None:
    admin = agents[0]
    audit = {"trust_audit": True}
    restart(admin, admin.settings | json.loads(admin.command(f"trust init {admin.name}")) | audit)

    admin.command(f"trust role web {RIGHTS}")
    for agent in agents[1:]:
        restart(agent, agent.settings | json.loads(admin.command(f"invite {agent.name} -role=web")) | audit)


def follow_the_doctor(agents: list[Agent], foreign: Agent) -> None:
    """The audit mode accepts what an enforcing agent refuses, and the doctor reports it."""
    admin = agents[0]
    foreign.command("event -coalesce=false audited")
    await_run(agents, "user audited")

    until("the unverified members", partial(members_with, "unverified", admin), {foreign.name})
    until("the members beyond their role", partial(members_with, "beyond-role", admin), {agent.name for agent in agents[1:]})
    assert all("-tag=rack=a" in finding["remedy"] for finding in findings(admin, "beyond-role"))
    assert any("event would be refused" in finding["problem"] for finding in findings(admin, "refused"))
    assert findings(admin, "unsigned-values")

    admin.command(f"trust role web {RIGHTS} -tag='rack=*'")
    assert json.loads(admin.command("trust collect -format=json"))["values"] >= len(FIXED)
    for agent in agents:
        until(f"the unsigned values of {agent.name}", partial(findings, agent, "unsigned-values"), [])
    assert not findings(admin, "beyond-role")


def foreign_answers(agent: Agent, foreign: Agent) -> list[int]:
    """The number of addresses for the node of HashiCorp's agent, and for the service in its tags."""
    return [addresses(agent.ip, name) for name in [f"{foreign.name}.node.serf", "legacy.service.serf"]]


def foreign_agent_has_no_effect(agents: list[Agent], foreign: Agent) -> None:
    for agent in agents:
        assert not json.loads(agent.command("trust list -format=json"))["audit"]
        assert foreign_answers(agent, foreign) == [0, 0], f"{agent.name} answers with {foreign.name}"

    before = sum(map(refusals, agents))
    foreign.command("event -coalesce=false forged")
    await_run([foreign], "user forged")
    until("a refusal of the event", lambda: sum(map(refusals, agents)) > before)


def roll_out_under_load(program: str) -> None:
    seed = {"retry_join": ["10.0.0.1"], "retry_interval": "1s"}
    settings = {"services": [{"name": "web", "port": 80}], "tags": {"role": "web", "rack": "a"},
                "event_handlers": [RECORD, f"kv:fixed/={RECORD}"], **seed}
    agents: list[Agent] = [member(program, number, **settings) for number in range(1, SIZE + 1)]
    foreign = hashicorp(SIZE + 1, encrypt_key=KEY, tags={"service": "legacy", "port": "80"}, **seed)

    agents[0].start()
    write("fixed.json", json.dumps({"values": [{"key": key, "value": value} for key, value in FIXED.items()]}))
    # Its only seed is itself, so it can't tell that the cluster is new.
    agents[0].command("kv accept")
    agents[0].command("kv import fixed.json")
    for agent in [*agents[1:], foreign]:
        agent.launch()
    await_members([*agents, foreign])

    load = Load(agents)
    load.await_values()
    for agent in agents:
        until(f"the instances at {agent.name}", partial(addresses, agent.ip, WEB), SIZE)
        until(f"{foreign.name} in the DNS of {agent.name}", partial(foreign_answers, agent, foreign), [1, 1])

    # This event is coalesced, so it follows the runs for the joins.
    agents[0].command("event begin")
    await_run(agents, "user begin")

    with no_answer_short([agent.ip for agent in agents], WEB, SIZE), load.running():
        load.await_round()
        start_audit(agents)
        load.await_round()
        load.await_values()
        print("ok: all agents have their invitations")

        follow_the_doctor(agents, foreign)
        print("ok: the doctor reports what would be refused")

        for agent in agents:
            restart(agent, {key: value for key, value in agent.settings.items() if key != "trust_audit"})
        foreign_agent_has_no_effect(agents, foreign)
        load.await_round()
        print("ok: all agents enforce roles")

    agents[0].command("event end")
    load.await_values()
    wanted = Counter([*load.fired, "user audited", "user end"])
    for agent in agents:
        until(f"the wrong runs at {agent.name}", partial(wrong_runs, agent, wanted), {"missing": [], "surplus": []})
    await_members([*agents, foreign])
    print(f"ok: each agent has all {len(load.written)} values, and has handled each of {len(wanted)} events once")

    for agent in [*agents, foreign]:
        agent.stop()


def wrong_runs(agent: Agent, wanted: Counter[str]) -> dict[str, list[str]]:
    """Compares the runs of all handlers since the event `begin`."""
    lines = handled(agent)
    found = Counter(lines[lines.index("user begin") + 1 :])
    return {"missing": list(wanted - found), "surplus": list(found - wanted)}


def foreign_agent_forwards_proofs(program: str) -> None:
    """Two enforcing agents exchange datagrams only with HashiCorp's agent, and open no connections."""
    invitation = json.loads(run(f"{program} trust init -new -admin-key=relay.key n21"))
    sender = member(program, 21, **invitation)
    sender.start()
    sender.command("trust role guest -admin-key=relay.key")
    invitation = json.loads(sender.command("invite n22 -role=guest -admin-key=relay.key"))
    receiver = member(program, 22, **invitation, event_handlers=[f"user,query={RECORD_SENDER}"])
    relay = hashicorp(23, encrypt_key=invitation["encrypt_key"], retry_join=[sender.ip])

    receiver.launch()
    relay.launch()
    await_members([sender, receiver, relay])
    until("the verified sender", partial(addresses, receiver.ip, f"{sender.name}.node.serf"), 1)

    for agent, other in (sender, receiver), (receiver, sender):
        rules = f"ip saddr {other.ip} drop; tcp dport 7946 drop; tcp sport 7946 drop"
        run(f"ip netns exec {agent.name} nft 'table ip cut {{ chain in {{ type filter hook input priority 0; {rules}; }}; }}'")

    for kind, flag in ("event", "-coalesce=false"), ("query", "-timeout=1s"):
        relay.command(f"{kind} {flag} forged")
    until("the refusals of the event and the query", lambda: refusals(receiver) >= 2)

    sender.command("event -coalesce=false signed")
    sender.command("query -timeout=1s signed")
    wanted = [f"query signed {sender.name}", f"user signed {sender.name}"]
    until("the runs at the receiver", lambda: sorted(handled(receiver)), wanted)
    print("ok: HashiCorp's agent forwards a signed event and a signed query, and its own run no handler")


def test(program: str) -> None:
    run("mount -t tmpfs none /run && ip link add switch type bridge && ip address add 10.0.0.100/24 dev switch && ip link set switch up")
    os.environ["SERF_RPC_AUTH"] = TOKEN
    roll_out_under_load(program)
    foreign_agent_forwards_proofs(program)


if __name__ == "__main__":
    sys.exit(isolate(test, "PATH/TO/serf", ["ip", "nft"], [HASHICORP]))
