#!/usr/bin/env python3
"""A cluster of the program and of the last release; then rolling upgrades. See ../README.md."""

import itertools
import json
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness import TIMEOUT, start, until, write
from releases import (
    DEPLOY,
    deploy_state,
    includes,
    instances,
    isolate_with_release,
    succeeds,
    values,
)
from testbed.agents import Agent, await_members
from testbed.trust import revoked, roles, verified

KEY = "cg8StVXbQJ0gPvMd9o7yrg=="
SETTINGS = {
    "data_dir": "data",
    "encrypt_key": KEY,
    "keyring_file": "data/keyring",
    "keyring_create": True,
    "checks": [{"name": "disk", "run": "true"}],
    "event_handlers": ["user:deploy=cat >>deployed", "query:works=echo done", "query:fails=echo broken; exit 3"],
}
# It does not fit into a datagram, so peers fetch it over a stream.
LARGE = "x" * 5000
TEMPLATE = '{% for s in all_services() %}{{ s.id }} {{ s.status }}\n{% endfor %}{{ kv_list("") | tojson }}'
READS = ["members", "services", "services jobs", "checks -cluster", "kv list", "keys -list"]
# Each agent confirms this many puts, and a deletion, in each stage of the upgrade under writes.
PUTS_PER_STAGE = 5
# The writer deletes the sixth key from the end of its confirmed puts. With two or three agents up, another one has written it.
DELETION_DISTANCE = 6


class Client:
    """The commands of one agent. Its name marks what they have written."""

    def __init__(self, name, agent):
        self.name = name
        self.agent = agent
        self.command = agent.command

    def json(self, line):
        command, _, arguments = line.partition(" ")
        return json.loads(self.command(f"{command} -format=json {arguments}"))

    def results(self, query):
        """The status, exit code and output of each member."""
        try:
            output = self.command(f"query -format=json {query}")
        except subprocess.CalledProcessError as error:
            output = error.stdout
        lines = map(json.loads, output.splitlines())
        return {it["node"]: (it["status"], it.get("exit_code"), it.get("response", it.get("output"))) for it in lines}


class Writer:
    """Puts unique keys through the agents in turn, and deletes some through other agents. Records what they confirm."""

    def __init__(self, agents: list[Agent]) -> None:
        self.agents = agents
        self.stop = threading.Event()
        # The keys of all confirmed puts, in their order.
        self.written: list[str] = []
        # A key whose last command has failed is in neither collection: that command may be in effect.
        self.stored: dict[str, str] = {}
        self.deleted: set[str] = set()
        # The confirmed commands of each agent.
        self.puts: Counter[Agent] = Counter()
        self.deletions: Counter[Agent] = Counter()

    def run(self) -> None:
        for number in itertools.count():
            if self.stop.is_set():
                return

            agent = self.agents[number % len(self.agents)]
            self.put(agent, f"key/{number}", f"value-{number}")
            if number % 2 and len(self.written) >= DELETION_DISTANCE:
                self.delete(agent, self.written[-DELETION_DISTANCE])

    def put(self, agent: Agent, key: str, value: str) -> None:
        if succeeds(agent, f"kv put {key} {value}"):
            self.written.append(key)
            self.stored[key] = value
            self.puts[agent] += 1

    def delete(self, agent: Agent, key: str) -> None:
        # Only an agent that has the value is certain to stamp the deletion above it.
        if not succeeds(agent, f"kv get {key}"):
            return

        self.stored.pop(key, None)
        if succeeds(agent, f"kv delete {key}"):
            self.deleted.add(key)
            self.deletions[agent] += 1

    def await_progress(self, agents: list[Agent]) -> None:
        puts, deletions = self.puts.copy(), self.deletions.copy()

        def has_progressed(agent: Agent) -> bool:
            return self.puts[agent] >= puts[agent] + PUTS_PER_STAGE and self.deletions[agent] > deletions[agent]

        for agent in agents:
            until(f"confirmed writes at {agent.name}", partial(has_progressed, agent))

    def await_confirmed_writes(self) -> None:
        """Waits until all agents have the writes that were confirmed before the call."""
        stored, deleted = self.stored.copy(), self.deleted.copy()

        def faults(agent: Agent) -> dict[str, list[str]]:
            found = {key: value["value"] for key, value in values(agent).items()}
            lost = [key for key in stored if found.get(key) != stored[key] and key in self.stored]
            return {"lost": lost, "revived": sorted(deleted & found.keys())}

        for agent in self.agents:
            until(f"the confirmed writes at {agent.name}", partial(faults, agent), {"lost": [], "revived": []})


def keyring(agent):
    return json.loads(agent.read("data/keyring"))


def problems(agent: Agent, code: str) -> set[str]:
    """The members that have this problem."""
    status = json.loads(agent.attempt("status -format=json").stdout)
    return {problem["node"] for problem in status["problem_list"] if problem["code"] == code}


def use_members(client, agents):
    client.command(f"tags -set client={client.name}")
    for agent in agents:
        until(f"the tag at {agent.name}", lambda it=agent: client.agent.name in it.command(f"members -tag client={client.name}"))
    assert "joined" in {entry["change"] for entry in client.json("history")["entries"]}


def use_services(client, agents):
    """Leaves a service that is drained, and whose check fails."""
    job = client.name

    def state(agent):
        instance = instances(agent, "jobs").get(job, {"checks": []})
        return instance.get("status"), [check["error"] for check in instance["checks"] if check["status"] == "failing"]

    for command, wanted in [
        (f"services register -name=jobs -id={job} -port=9000 -tag=v2 -meta team=shop -ttl=1h", ("passing", [])),
        (f"services deregister {job}", (None, [])),
        (f"services register -name=jobs -id={job} -port=9000 -ttl=1h", ("passing", [])),
        (f"services fail {job} -note=broken", ("failing", ["broken"])),
        (f"drain -service={job} on", ("drained", ["broken"])),
    ]:
        client.command(command)
        for agent in agents:
            until(f"{job} at {agent.name} after `{command}`", partial(state, agent), wanted)


def use_values(client, agents):
    prefix = f"{client.name}/"
    for arguments in [f"put -flags=7 {prefix}small on", f"put {prefix}large {LARGE}", f"put {prefix}gone x", f"delete {prefix}gone"]:
        client.command(f"kv -copies={len(agents)} {arguments}")

    wanted = [{"key": f"{prefix}large", "value": LARGE}, {"key": f"{prefix}small", "value": "on", "flags": 7}]
    assert includes(client.json(f"kv list {prefix}")["values"], wanted)
    for agent in agents:
        until(f"the values at {agent.name}", lambda it=agent: json.loads(it.command(f"kv export {prefix}"))["values"], wanted)


def use_export_and_import(client: Client, agents: list[Agent]) -> None:
    prefix = f"{client.name}-imported/"
    wanted = [{"key": f"{prefix}lines", "value": "één\ntwo\n", "flags": 7}, {"key": f"{prefix}text", "value": "on"}]
    write("import.json", json.dumps({"values": wanted}))
    client.command("kv import import.json")

    assert client.command(f"kv get {prefix}text") == "on"
    assert includes(client.json(f"kv get {prefix}lines"), wanted[0])
    assert json.loads(client.command(f"kv export {prefix}"))["values"] == wanted
    for agent in agents:
        until(f"the import at {agent.name}", lambda it=agent: json.loads(it.command(f"kv export {prefix}"))["values"], wanted)


def use_events_and_queries(client, agents):
    client.command(f"event -coalesce=false deploy {client.name}")
    for agent in agents:
        until(f"the event at {agent.name}", lambda it=agent: it.read("deployed").split().count(client.name), 1)

    # Only one instance of "jobs" is in service, so a rolling query needs -allow-outage.
    for query, wanted in [
        ("-results works", ("ok", 0, "done\n")),
        ("-results fails", ("failed", 3, "broken\n")),
        ("-at-a-time=2 -allow-outage works", ("ok", 0, "done\n")),
    ]:
        results = client.results(f"-timeout=30s {query}")
        assert results == {agent.name: wanted for agent in agents}, f"{query}: {results}"


def rotate(client, agents, flags=""):
    before = keyring(client.agent)
    client.command(f"keys -rotate {flags}")

    keyrings = [keyring(agent) for agent in agents]
    assert len(keyrings[0]) == 1 and keyrings[0] != before and keyrings == [keyrings[0]] * len(agents), keyrings


def exclude(client, agents, outcast):
    """The members pass the key to each other in calls."""
    outcast.settings["encrypt_key"] = keyring(client.agent)[0]
    outcast.start()
    outcast.command(f"join {client.agent.ip}")
    await_members([*agents, outcast])

    rotate(client, agents, f"-exclude={outcast.name}")
    await_members(agents)
    assert keyring(outcast) != keyring(client.agent)
    outcast.stop()


def compare_reads(old: Client, new: Client) -> None:
    write("state.j2", TEMPLATE)
    for line in READS:
        found, wanted = new.json(line), old.json(line)
        assert includes(found, wanted), f"`{line}` prints {found}, not {wanted}"
    assert new.command("render state.j2") == old.command("render state.j2")

    # These commands also work with an agent of the release before.
    for line in ["members -format=json", "restart"]:
        old.agent.command(line, new.agent.program)
    print("ok: both programs show the same cluster")


def use_many_services(owner: Agent, agents: list[Agent]) -> None:
    """The services don't fit into the first part of a member's state."""

    def await_count(wanted: int) -> None:
        for agent in agents:
            until(f"the large services at {agent.name}", lambda it=agent: len(instances(it, "large")), wanted)

    services = [{"name": "large", "id": f"large-{number}", "port": 80, "tags": ["x" * 6000]} for number in range(20)]
    write("large.json", json.dumps(services))
    owner.command("services register large.json")
    await_count(20)

    for number in range(12):
        owner.command(f"services deregister large-{number}")
    await_count(8)
    print("ok: services beyond the first part of a member state")


def use_weights(owner: Agent, agents: list[Agent]) -> None:
    def states(agent: Agent) -> list[tuple[str, int]]:
        return [(instance["status"], instance["weight"]) for instance in instances(agent, "canary").values()]

    owner.command("services register -name=canary -port=80")
    for weight, status in [(7, "passing"), (0, "drained")]:
        owner.command(f"services weight canary {weight} -allow-outage")
        for agent in agents:
            until(f"the weight {weight} at {agent.name}", partial(states, agent), [(status, weight)])

    owner.command("services deregister canary")
    print("ok: set weights")


def watch_services(client: Client, owner: Agent) -> None:
    name = f"watched-{client.name}"
    watch = start(name, f"{client.agent.program} services watch {name} -format=json -rpc-addr={client.agent.rpc_address}")

    def last_change() -> tuple[str, str | None] | None:
        lines = Path(f"{name}.log").read_text().split("\n")[:-1]
        change = json.loads(lines[-1]) if lines else None
        return change and (change["event"], change.get("instance", {}).get("status"))

    try:
        until("the start of the watch", last_change, ("synced", None))
        for command, wanted in [
            (f"services register -name={name} -port=80", ("added", "passing")),
            (f"drain -service={name} on", ("changed", "drained")),
            (f"services deregister {name}", ("removed", "drained")),
        ]:
            owner.command(command)
            until(f"the watch after `{command}`", last_change, wanted)
        assert watch.poll() is None
    finally:
        watch.terminate()
        watch.wait(TIMEOUT)
    print(f"ok: a watch of services by {client.name}")


def use_maintenance(client: Client, agents: list[Agent]) -> None:
    """Maintains a member that runs another program than the client's agent."""
    member = next(agent for agent in agents if agent.program != client.agent.program)

    def states(agent: Agent) -> list[tuple[str, int]]:
        return [(instance["status"], instance["weight"]) for instance in instances(agent, "remote").values()]

    member.command("services register -name=remote -port=80")
    until("the service", partial(states, client.agent), [("passing", 1)])
    for command, status in [
        (f"services weight -node={member.name} remote 7", "passing"),
        (f"drain -node={member.name} -reason=disk on", "drained"),
        (f"restart -node={member.name}", "drained"),
        (f"drain -node={member.name} off", "passing"),
    ]:
        client.command(command)
        for agent in agents:
            until(f"the service at {agent.name} after `{command}`", partial(states, agent), [(status, 7)])
    member.command("services deregister remote")

    client.command(f"kv revert -copies={len(agents)} {client.name}/gone")
    assert member.command(f"kv get {client.name}/gone") == "x"
    assert client.json("kv status")["confirmed"]
    # The failing checks of the other steps make `serf status` exit with 1.
    until("the agreement of the values", lambda: client.json("status || true")["values"]["agree"])
    assert client.command("once -dry backup") == member.command("once -dry backup")
    print(f"ok: maintenance by {client.name}")


def use_reports(client: Client, agents: list[Agent]) -> None:
    """Agents tell each other about their actions and their problems."""
    sender = client.agent
    client.command(f"event report-{client.name}")

    def event_senders(agent: Agent) -> set[str | None]:
        entries = json.loads(agent.command("history -format=json"))["entries"]
        return {entry.get("sender") for entry in entries if f"report-{client.name}" in entry["reason"]}

    for agent in agents:
        until(f"the sender of the event at {agent.name}", partial(event_senders, agent), {sender.name})

    for level, exit_code, wanted in [("loud", 1, {sender.name}), ("info", 0, set())]:
        sender.settings["log_level"] = level
        sender.write_config()
        result = sender.attempt("reload")
        assert result.returncode == exit_code, result
        for agent in agents:
            until(f"the rejected reloads at {agent.name}", partial(problems, agent, "reload-rejected"), wanted)
    print(f"ok: the actions and problems of {client.name}")


def upgrade(agent, program, stop, agents):
    """Only the agent's own files have its registrations, its key and the addresses of its peers."""
    jobs, stored = instances(agent, "jobs"), values(agent)
    agent.stop(stop)
    agent.program = program
    agent.start()

    await_members(agents)
    for member in agents:
        until(f"the services at {member.name}", lambda it=member: includes(instances(it, "jobs"), jobs))
        until(f"the values at {member.name}", partial(values, member), stored)


def use_everything(client, agents):
    for step in [use_members, use_services, use_values, use_export_and_import, use_events_and_queries, rotate]:
        step(client, agents)
    print(f"ok: {client.name}")


def upgrade_under_writes(old: str, new: str) -> None:
    """A cluster of its own is upgraded agent by agent, and then killed. No confirmed write is lost."""
    agents = [Agent(old, number, {"data_dir": "data"}) for number in [11, 12, 13]]
    for agent in agents:
        agent.start()
        agent.command(f"join {agents[0].ip}")
    await_members(agents)

    writer = Writer(agents)
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(writer.run)
        try:
            writer.await_progress(agents)
            for agent in agents:
                agent.stop(signal.SIGTERM)
                writer.await_progress([other for other in agents if other is not agent])

                agent.program = new
                agent.start()
                await_members(agents)
                writer.await_progress(agents)
                writer.await_confirmed_writes()

            for agent in agents:
                agent.stop(signal.SIGKILL)
        finally:
            writer.stop.set()
            writing.result()

    for agent in agents:
        agent.launch()
    await_members(agents)
    until("equal values at all agents", lambda: all(values(agent) == values(agents[0]) for agent in agents[1:]))
    writer.await_confirmed_writes()

    for agent in agents:
        agent.stop()
    print(f"ok: {len(writer.stored)} values and {len(writer.deleted)} deletions outlast an upgrade under writes, and SIGKILL")


def use_admin_commands(admin_program: str, old: str, new: str, first_number: int) -> None:
    """In a cluster of its own, members and newcomers of both programs keep all values."""
    settings = {"data_dir": "data", "deletion_retention": "1s"}
    numbers = itertools.count(first_number)
    admin = Agent(admin_program, next(numbers), settings)
    agents = [admin]

    def sign(command: str) -> str:
        return admin.command(f"{command} -admin-key={admin.name}.key")

    def invite(program: str) -> Agent:
        agent = Agent(program, next(numbers), settings)
        agent.settings |= json.loads(sign(f"invite {agent.name} -role=web"))
        agent.start()
        agents.append(agent)
        for member in agents:
            until(f"the verified members at {member.name}", partial(verified, member), {it.name for it in agents})
        until(f"the values at {agent.name}", partial(values, agent), values(admin))
        return agent

    admin.settings |= json.loads(sign(f"trust init -new {admin.name}"))
    admin.start()
    sign("trust role web -value='*'")
    old_member, new_member, stolen = invite(old), invite(new), invite(old)
    for agent in agents:
        for arguments in [f"put {agent.name} x", f"put gone/{agent.name} x", f"delete gone/{agent.name}"]:
            agent.command(f"kv -copies=4 {arguments}")
    wanted = {agent.name: {"key": agent.name, "value": "x"} for agent in agents}

    # `serf revoke` also works with an agent of the release before.
    revoke = f"revoke {stolen.name} -format=json -admin-key={admin.name}.key"
    invitation = json.loads(admin.command(revoke, new))["invitation"]
    assert keyring(admin) == keyring(old_member) == keyring(new_member) != keyring(stolen)
    stolen.stop()
    agents.remove(stolen)

    # A collection only affects writes that are older than the retention.
    time.sleep(1.5)
    sign("trust collect")
    sign("trust role unused")
    sign("trust role unused -delete")

    # A member that has left will probably return.
    old_member.stop(signal.SIGINT)
    until("the leave", lambda: admin.statuses()[old_member.name], "left")
    sign("trust collect")
    old_member.start()
    await_members(agents)

    for agent in [old_member, new_member]:
        agent.command(f"kv put -copies=3 gone/{agent.name} back")
        wanted[f"gone/{agent.name}"] = {"key": f"gone/{agent.name}", "value": "back"}
    sign("trust role web -value='status/*' -force")

    for agent in [old_member, new_member]:
        agent.stop(signal.SIGTERM)
        agent.start()
        invite(agent.program)
    for agent in agents:
        until(f"the values at {agent.name}", partial(values, agent), wanted)
        until(f"the roles at {agent.name}", partial(roles, agent), {"admin": {}, "web": {"value": ["status/*"]}})
        assert revoked(agent) == {invitation}
    sign("trust collect")

    for agent in agents:
        agent.stop()
    print(f"ok: an admin of the {'new' if admin_program == new else 'old'} program revokes, collects and narrows a role")


def return_after_rotation(cluster_program: str, other_program: str, first_number: int) -> None:
    """Members pass on the names of absent ones, and hand the current key to any valid invitation."""
    settings = {"data_dir": "data"}
    admin, member = Agent(cluster_program, first_number, settings), Agent(cluster_program, first_number + 1, settings)
    absent, newcomer = Agent(other_program, first_number + 2, settings), Agent(other_program, first_number + 3, settings)
    admin_key = f"-admin-key={admin.name}.key"

    admin.settings |= json.loads(admin.command(f"trust init -new {admin.name} {admin_key}"))
    admin.start()
    admin.command(f"trust role web {admin_key}")
    for agent in [member, absent, newcomer]:
        agent.settings |= json.loads(admin.command(f"invite {agent.name} -role=web {admin_key}"))
    for agent in [member, absent]:
        agent.start()
    await_members([admin, member, absent])
    until("the verified members", partial(verified, admin), {admin.name, member.name, absent.name})

    admin.command("kv put -copies=3 gone x")
    absent.stop()
    # A rotation is refused while another member counts more members than the admin does.
    until("the failure", lambda: {agent.statuses()[absent.name] for agent in [admin, member]}, {"failed"})
    admin.command("keys -rotate")
    admin.command("kv delete -copies=2 gone")
    admin.command("kv put -copies=2 kept x")
    assert keyring(admin) != keyring(absent)

    # The newcomer has an invitation with the old key, and has never met the absent member.
    newcomer.start()
    until("the absent member at the newcomer", partial(problems, newcomer, "member-down"), {absent.name})
    absent.start()

    agents = [admin, member, absent, newcomer]
    await_members(agents)
    for agent in agents:
        until(f"the values at {agent.name}", partial(values, agent), {"kept": {"key": "kept", "value": "x"}})
        until(f"the primary key of {agent.name}", lambda it=agent: keyring(it)[0], keyring(admin)[0])

    for agent in agents:
        agent.stop()
    print(f"ok: agents fetch the key and the names of absent members from agents of {cluster_program}")


def deploy_across_versions(old: str, new: str) -> None:
    """In a cluster of its own, an agent of each program deploys to a server of each."""
    settings = {"data_dir": "data", "services": [{"name": "shop", "port": 80, "deploy": DEPLOY}]}
    old_agent, new_agent = agents = [Agent(old, 61, settings), Agent(new, 62, settings)]
    for agent in agents:
        agent.start()
        agent.command(f"join {old_agent.ip}")
    await_members(agents)

    def await_version(current: str | None, previous: str | None, **differences: object) -> None:
        members = {agent.name: (current, "running", "passing") for agent in agents}
        wanted = {"version": current, "previous": previous, "unfinished": None, "minimum": 0, "members": members} | differences
        for agent in agents:
            until(f"the version {current} at {agent.name}", partial(deploy_state, agent, "shop"), wanted)

    await_version(None, None)
    old_agent.command("deploy -healthy-time=0 shop v1")
    await_version("v1", None)
    new_agent.command("deploy -healthy-time=0 shop v2")
    await_version("v2", "v1")

    assert old_agent.attempt("deploy shop broken").returncode == 1
    members = {old_agent.name: ("broken", "failed", "drained"), new_agent.name: ("v2", "running", "passing")}
    await_version("v2", "v1", unfinished="broken", members=members)
    for agent in agents:
        until(f"the failed deploy at {agent.name}", partial(problems, agent, "deploy-failed"), {old_agent.name})
    new_agent.command("deploy -healthy-time=0 -rollback shop")
    await_version("v2", "v1")
    print("ok: deploys and a rollback across versions")

    for present, absent, previous, current in [(new_agent, old_agent, "v2", "v3"), (old_agent, new_agent, "v3", "v4")]:
        absent.stop()
        until("the failure", lambda at=present, name=absent.name: at.statuses()[name], "failed")
        present.command(f"deploy -healthy-time=0 -allow-outage shop {current}")
        absent.start()
        await_version(current, previous)
    assert old_agent.read("installed").split() == ["v1", "v2", "broken", "v2", "v3", "v4"]
    assert new_agent.read("installed").split() == ["v1", "v2", "v3", "v4"]
    print("ok: a server of each program catches up with a deploy that it has missed")

    for setter, other in itertools.permutations(agents):
        setter.command("services minimum shop 2")
        await_version("v4", "v3", minimum=2)
        assert not succeeds(other, f"drain -node={setter.name} on")
        other.command("services minimum shop 0")
        await_version("v4", "v3")
    print("ok: each program respects the minimum that the other has set")

    # The cluster stores what a deploy intends, so any member can undo one that has reached only some servers.
    for number, (starter, other) in enumerate(itertools.permutations(agents)):
        trial = f"trial-{number}"
        starter.command(f"deploy -healthy-time=0 -node={other.name} shop {trial}")
        members = {starter.name: ("v4", "running", "passing"), other.name: (trial, "running", "passing")}
        await_version("v4", "v3", unfinished=trial, members=members)
        other.command("deploy -healthy-time=0 -rollback shop")
        await_version("v4", "v3")

        starter.command(f"deploy -healthy-time=0 -force -node={other.name} shop v4")
        await_version("v4", "v3")
        assert other.read("installed").split()[-3:] == [trial, "v4", "v4"]
    print("ok: each program undoes a trial that the other has begun, and makes the other install a version again")

    for agent in agents:
        agent.stop()


def test(new, old):
    programs = {"old": old, "new": new}
    agents = [Agent(programs[age], number, SETTINGS) for number, age in enumerate(["old", "old", "new", "new"], 1)]
    for agent in agents:
        agent.start()
        agent.command(f"join {agents[0].ip}")
    await_members(agents)
    # The service stays while a client deregisters its instance.
    agents[0].command("services register -name=jobs -port=9001")

    clients = [Client("old", agents[0]), Client("new", agents[-1])]
    for client in clients:
        use_everything(client, agents)
    compare_reads(*clients)
    for client, other in itertools.permutations(clients):
        use_maintenance(client, agents)
        use_reports(client, agents)
        watch_services(client, other.agent)
    use_weights(agents[-1], agents)
    use_many_services(agents[-1], agents)
    errors = [line for agent in agents[:2] for line in Path(f"{agent.name}.log").read_text().splitlines() if "out of range" in line]
    assert not errors, errors

    exclude(clients[0], agents, Agent(new, 5, SETTINGS))
    exclude(clients[-1], agents, Agent(old, 6, SETTINGS))
    print("ok: an agent of each program excludes one of the other")

    for agent, stop in zip(agents, [signal.SIGKILL, signal.SIGTERM], strict=False):
        upgrade(agent, new, stop, agents)
        use_everything(Client(f"upgraded-after-{stop.name}", agent), agents)

    upgrade_under_writes(old, new)
    use_admin_commands(new, old, new, 21)
    use_admin_commands(old, old, new, 31)
    return_after_rotation(new, old, 41)
    return_after_rotation(old, new, 51)
    deploy_across_versions(old, new)


if __name__ == "__main__":
    sys.exit(isolate_with_release(test))
