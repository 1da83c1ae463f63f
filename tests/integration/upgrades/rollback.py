#!/usr/bin/env python3
"""Takes a cluster back to the last release and forward again, by only replacing the program. See ../README.md."""

import json
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness import TIMEOUT, get, run, until
from releases import (
    DEPLOY,
    await_ready,
    deploy_state,
    install,
    instances,
    isolate_with_release,
    runs_program,
    succeeds,
    values,
)
from testbed.agents import Agent, await_members

# Above 4 KiB of registrations, changes go to `services.log`, which only a clean stop merges into `services.json`.
PADDING = "x" * 5000
# Each version may store other keys about a deploy here, so the test asks `serf deploy` instead of comparing them.
DEPLOY_PREFIX = "_serf_service/"


class RollbackScenario:
    """Three running agents, a fourth that is absent, and the state that they have confirmed."""

    def __init__(self, program, first_number, has_roles):
        numbers = range(first_number, first_number + 4)
        settings = {"data_dir": "data"} | ({"deletion_retention": "1s"} if has_roles else {})
        *self.agents, self.absent = [Agent(program, n, settings | {"http_addr": f"127.0.0.{n}:7374"}) for n in numbers]
        for agent in [*self.agents, self.absent]:
            install(agent, program)

        self.admin = self.agents[0]
        self.admin_key = f"-admin-key={self.admin.name}.key" if has_roles else None
        self.values = {}
        # The status and the weight of each instance of the service `jobs`.
        self.jobs = {}
        self.changes = 0
        self.revoked = []
        self.guest = Agent(program, numbers.stop, settings | {"http_addr": f"127.0.0.{numbers.stop}:7374"})

        self.server = self.agents[1]
        self.server.settings["services"] = [{"name": name, "port": 80, "deploy": DEPLOY} for name in ["shop", "mail"]]
        # The versions that have been deployed to `shop`, in their order.
        self.versions = []

    def start(self):
        everyone = [*self.agents, self.absent]
        if self.admin_key:
            self.admin.settings |= json.loads(run(f"{self.admin.program} trust init -new {self.admin_key} {self.admin.name}"))
        self.admin.start()
        await_ready(self.admin)
        # A leave empties the snapshot, so the first agent needs a seed for its later starts.
        self.admin.settings["retry_join"] = [self.agents[1].ip]
        if self.admin_key:
            self.sign("trust role worker -service=jobs -service=shop -service=mail -value='app/*'")

        for agent in everyone[1:]:
            if self.admin_key:
                agent.settings |= json.loads(self.sign(f"invite {agent.name} -role=worker"))
            agent.settings["retry_join"] = [self.admin.ip]
            agent.start()
            await_ready(agent)
        await_members(everyone)
        if self.admin_key:
            self.revoke_guest()
            await_members(everyone)

        self.first_deploys()
        self.admin.command("query -timeout=100ms deploy")
        self.agents[-1].command("drain -reason=disk on")
        for agent in self.agents:
            self.register(agent, agent.name, f"-tag={PADDING}")

        # The absent member keeps a value that the others delete.
        self.absent.command("kv put -copies=4 app/0/temporary x")
        self.absent.stop()
        for agent in self.agents:
            until(f"the failure at {agent.name}", lambda it=agent: it.statuses()[self.absent.name], "failed")
        self.change(self.admin)
        self.verify()
        if self.admin_key:
            # The deletion that the absent member has missed must be older than its retention.
            time.sleep(1.5)
            self.sign("trust collect")
            self.verify()

    def revoke_guest(self):
        """Leaves a value of a revoked writer, and a new key."""
        self.guest.settings |= json.loads(self.sign(f"invite {self.guest.name} -role=worker"))
        self.guest.start()
        await_ready(self.guest)
        await_members([*self.agents, self.absent, self.guest])
        self.guest.command("kv put -copies=5 app/guest x")
        self.values["app/guest"] = {"key": "app/guest", "value": "x"}

        self.revoked.append(json.loads(self.sign(f"revoke {self.guest.name} -format=json"))["invitation"])
        self.guest.stop()

    def first_deploys(self):
        """Leaves a failed deploy of `mail`, and a version and a minimum of `shop`."""
        until("the services of the server", lambda: all(instances(self.admin, name) for name in ["shop", "mail"]))
        assert not succeeds(self.admin, "deploy mail broken")
        self.deploy()
        self.admin.command("services minimum shop 1")

    def deploy(self):
        self.versions.append(f"v{len(self.versions) + 1}")
        self.admin.command(f"deploy -healthy-time=0 -allow-outage shop {self.versions[-1]}")

    def sign(self, command):
        return self.admin.command(f"{command} {self.admin_key}")

    def register(self, agent, job, flags=""):
        agent.command(f"services register -name=jobs -id={job} -port=9000 {flags}")
        self.jobs[job] = ("drained" if agent is self.agents[-1] else "passing", 1)

    def change(self, agent):
        """Changes each kind of state, so that the next program must read what this one has written."""
        # The deploy comes first, because it would wait for the return of an instance whose removal the admin hasn't heard of yet.
        if agent is self.server:
            self.deploy()

        previous = f"app/{self.changes}/temporary"
        self.changes += 1
        number = self.changes

        for key in [f"app/{number}/kept", f"app/{number}/temporary", "app/latest"]:
            agent.command(f"kv put {key} {number}")
            self.values[key] = {"key": key, "value": str(number)}
        agent.command(f"kv delete {previous}")
        self.values.pop(previous, None)

        self.register(agent, f"job-{number}", "-ttl=1h")
        agent.command(f"services weight job-{number} {number + 1}")
        agent.command(f"drain -service=job-{number} on")
        self.jobs[f"job-{number}"] = ("drained", number + 1)
        agent.command("services register -name=jobs -id=removed -port=9000")
        agent.command("services deregister removed")

        if self.admin_key:
            self.sign(f"trust role worker -add -event=change-{number}")

    def verify(self):
        def jobs(agent):
            return {job: (instance["status"], instance["weight"]) for job, instance in instances(agent, "jobs").items()}

        def allowed_events(agent):
            return set(json.loads(agent.command("trust list -format=json"))["roles"]["worker"].get("event", []))

        for agent in self.agents:
            await_ready(agent)
            until(f"the values at {agent.name}", lambda it=agent: without_deploys(values(it).values()), self.values)
            until(f"the services at {agent.name}", partial(jobs, agent), self.jobs)
            self.verify_deploys(agent)
            if self.admin_key:
                events = {f"change-{number + 1}" for number in range(self.changes)}
                until(f"the role at {agent.name}", partial(allowed_events, agent), events)
                assert succeeds(agent, "event other") == (agent is self.admin), f"the rights of {agent.name}"
                assert json.loads(agent.command("trust list -format=json"))["revoked"] == self.revoked

            absent = set() if self.absent in self.agents else {self.absent.name}
            until(f"the absent members at {agent.name}", partial(absent_members, agent), absent)

            set_aside = run(f"find {agent.name}/data -name '*.*-[0-9]*' -o -name 'dropped-values-*'")
            assert not set_aside, f"{agent.name} has not used its files: {set_aside}"

        until("the query in the history", partial(query_senders, self.admin), [self.admin.name])

    def verify_deploys(self, agent):
        *_, previous, current = None, *self.versions
        name = self.server.name
        wanted = {
            "shop": {"version": current, "previous": previous, "unfinished": None, "minimum": 1, "members": {name: (current, "running", "passing")}},
            "mail": {"version": None, "previous": None, "unfinished": "broken", "minimum": 0, "members": {name: ("broken", "failed", "drained")}},
        }
        for service, state in wanted.items():
            until(f"the deploy of {service} at {agent.name}", partial(deploy_state, agent, service), state)

        # An agent that could not read `deploys.json` would install the version again.
        assert self.server.read("installed").split() == ["broken", *self.versions]

    def replace(self, agents, program, stop):
        """Without a signal in `stop`, `serf restart` replaces the agents."""
        if stop:
            for agent in agents:
                agent.process.send_signal(stop)
            for agent in agents:
                agent.process.wait(TIMEOUT)

        for agent in agents:
            install(agent, program)
            if stop:
                # Once the agent runs, its peers would make up for values that it has not read.
                stored = json.loads(agent.command(f"kv export -data-dir={agent.name}/data"))["values"]
                assert without_deploys(stored) == self.values, f"the disk of {agent.name} has {stored}"
                agent.launch()
            else:
                agent.command("restart")

        self.verify()
        for agent in agents:
            assert runs_program(agent, program), f"{agent.name} does not run {program}"
            self.change(agent)
            self.verify()

    def end_absence(self):
        self.agents.insert(1, self.absent)
        self.absent.start()
        await_members(self.agents)
        self.verify()


def without_deploys(stored):
    return {value["key"]: value for value in stored if not value["key"].startswith(DEPLOY_PREFIX)}


def absent_members(agent):
    problems = json.loads(get(f"http://{agent.settings['http_addr']}/v1/problems"))["problems"]
    return {problem["node"] for problem in problems if problem["code"] == "member-down"}


def query_senders(agent):
    entries = json.loads(agent.command("history -format=json"))["entries"]
    return [entry.get("sender") for entry in entries if entry["change"] == "query"]


def back_and_forward(new, old, first_number, stop, has_roles):
    label = f"{stop.name if stop else 'serf restart'}, {'with' if has_roles else 'without'} roles"
    cluster = RollbackScenario(new, first_number, has_roles)
    cluster.start()

    for program in [old, new]:
        for agent in cluster.agents:
            cluster.replace([agent], program, stop)
    print(f"ok: one agent at a time ({label})")

    if stop:
        for program in [old, new]:
            cluster.replace(cluster.agents, program, stop)
        print(f"ok: all agents at once ({label})")

    # The absent member has missed every rollback, and returns to a cluster of the release.
    cluster.replace(cluster.agents, old, stop)
    cluster.end_absence()
    cluster.replace(cluster.agents, new, stop)
    print(f"ok: the absent member catches up, and revives no key ({label})")

    for agent in cluster.agents:
        agent.stop()


def test(new, old):
    cases = [(signal.SIGKILL, False), (signal.SIGKILL, True), (signal.SIGTERM, False), (signal.SIGINT, True), (None, True)]
    # The clusters mostly wait, so they run side by side.
    with ThreadPoolExecutor(len(cases)) as pool:
        runs = [pool.submit(back_and_forward, new, old, 10 * index + 1, *case) for index, case in enumerate(cases, 1)]
    for finished in runs:
        finished.result()


if __name__ == "__main__":
    sys.exit(isolate_with_release(test))
