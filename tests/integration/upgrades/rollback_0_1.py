#!/usr/bin/env python3
"""Follows the manual's steps for going back to 0.1.0, which cannot open a later data directory as it is. See ../README.md."""

import json
import os
import shutil
import signal
import sys
import urllib.request
from functools import partial
from pathlib import Path

from harness import HTTP, TIMEOUT, run, until, write
from releases import await_ready, instances, isolate_with_release, values
from testbed.agents import Agent, await_members

# So many registrations are more than 4 KiB, so a crash leaves some of them only in `services.log`.
JOBS = 40
TCP = {"TCP": "127.0.0.1:1", "Interval": "1h"}
# 0.1.0 accepts these registrations and ignores the newer key. It refuses a file in which a later version has stored that key.
NEWER_KEYS = {
    "warns": {"Check": TCP | {"FailuresBeforeWarning": 1, "FailuresBeforeCritical": 2}},
    "redirects": {"Check": {"HTTP": "http://127.0.0.1:1/", "Interval": "1h", "DisableRedirects": True}},
    "truncates": {"Check": TCP | {"OutputMaxSize": 100}},
    "located": {"Locality": {"Region": "eu"}},
}


def start_cluster(program, numbers):
    agents = []
    for number in numbers:
        # `rendered` collects every result of the template.
        write(f"n{number}/mode.j2", '{{ kv("mode", default="default") }}\n')
        settings = {
            "data_dir": "data",
            "retry_join": [f"127.0.0.{seed}" for seed in numbers],
            "http_addr": f"127.0.0.{number}:7374",
            "consul_addr": f"127.0.0.{number}:8500",
            "templates": [{"from": "mode.j2", "to": "mode", "check": 'cat "$SERF_FILE" >>rendered'}],
        }
        agents.append(Agent(program, number, settings))
        agents[-1].start()
    await_members(agents)

    for arguments in ["put -flags=7 mode on", "put gone x", "delete gone"]:
        agents[0].command(f"kv -copies={len(agents)} {arguments}")
    for agent in agents:
        await_rendered(agent, "on")
        write(f"{agent.name}/rendered", "")
    return agents


def await_rendered(agent, text):
    until(f"the template of {agent.name}", lambda: agent.read("mode").strip(), text)


def assert_no_default_was_rendered(agents):
    agents[0].command("kv put mode last")
    for agent in agents:
        await_rendered(agent, "last")
        results = set(agent.read("rendered").split())
        assert results - {"on"} == {"last"}, f"{agent.name} has rendered {results}"


def consul(agent, route, body=None):
    request = urllib.request.Request(f"http://{agent.ip}:8500/v1/agent/{route}", json.dumps(body).encode(), method="PUT")
    HTTP.open(request, timeout=TIMEOUT).close()


def register_with_newer_keys(agent):
    for name, keys in NEWER_KEYS.items():
        consul(agent, "service/register", {"Name": name, "Port": 80} | keys)


def obstacles(agent):
    """What the new program says that 0.1.0 would refuse or lose."""
    report = run(f"{agent.launcher()} {agent.program} agent -check-config -config-file=agent.json 2>&1")
    return "\n".join(line for line in report.splitlines() if "after a rollback" in line)


def job_statuses(agent):
    return {job: instance["status"] for job, instance in instances(agent, "jobs").items()}


def crash_with_obstacles(agent):
    register_with_newer_keys(agent)
    consul(agent, "service/register", {"Name": "free name", "ID": "freely-named", "Port": 80})
    consul(agent, "check/register", {"Name": "backup", "TTL": "1h", "Status": "passing"})
    for number in range(JOBS):
        agent.command(f"services register -name=jobs -id=job-{number} -port=80 -ttl=1h")
    for command in ["services weight job-0 7", "drain -service=job-1 -reason=disk on", "services fail job-2"]:
        agent.command(command)
    agent.stop(signal.SIGKILL)


def remove_obstacles(agent):
    found = obstacles(agent)
    for name in [*NEWER_KEYS, "freely-named", "job-0", "checks that clients have added", "services.log"]:
        assert name in found, f"-check-config does not name {name}: {found}"

    agent.start()
    await_ready(agent)
    for name in [*NEWER_KEYS, "freely-named"]:
        agent.command(f"services deregister {name}")
    consul(agent, "check/deregister/backup")
    agent.command("services weight job-0 reset")


def stop_for_rollback(agent, how):
    agent.stop(how)
    assert not obstacles(agent), obstacles(agent)
    Path(agent.name, "data/state.log").rename(f"{agent.name}/state.log.new")


def one_at_a_time(new, old):
    agents = start_cluster(new, [1, 2, 3])
    crashed, drained = agents[:2]
    drained.command("services register -name=jobs -id=on-drained-node -port=80")
    drained.command("drain -reason=disk on")
    crash_with_obstacles(crashed)
    remove_obstacles(crashed)

    jobs = {f"job-{number}": "passing" for number in range(JOBS)}
    jobs |= {"job-1": "drained", "job-2": "failing", "on-drained-node": "drained"}

    def start_and_compare(agent, program, exported):
        agent.program = program
        agent.start()
        await_members(agents)
        for member in agents:
            until(f"the values at {member.name}", partial(values, member), exported)
            until(f"the services at {member.name}", partial(job_statuses, member), jobs)

    for agent, how in zip(agents, [signal.SIGTERM, signal.SIGINT, signal.SIGTERM], strict=True):
        agent.command(f"kv put last-write/{agent.name} x")
        exported = values(agent)
        stop_for_rollback(agent, how)
        start_and_compare(agent, old, exported)
    register_with_newer_keys(crashed)
    print("ok: back to 0.1.0, one agent at a time, also after a crash")

    # 0.1.0 does not touch this file. An old time stands for a long stay on that version.
    os.utime(f"{crashed.name}/data/last-report", (1e9, 1e9))
    crashed.command("services pass job-0")
    crashed.command(f"kv delete -copies=3 last-write/{crashed.name}")
    exported = values(crashed)
    for agent in agents:
        agent.stop(signal.SIGTERM)
        start_and_compare(agent, new, exported)
        await_ready(agent)
    assert_no_default_was_rendered(agents)
    print("ok: a second upgrade keeps the values, and the ttl checks pass")


def all_at_once(new, old):
    """No peer is left to supply the values, so a temporary agent turns an export into a `state.log` of 0.1.0."""
    agents = start_cluster(new, [11, 12, 13])
    exported = values(agents[0])
    for agent in agents:
        agent.stop(signal.SIGKILL)
    run(f"{new} kv export -data-dir={agents[0].name}/data >values.json")

    converter = Agent(old, 19, {"data_dir": "data"})
    converter.start()
    converter.command("kv import values.json")
    converter.stop(signal.SIGTERM)

    for agent in agents:
        stop_for_rollback(agent, signal.SIGTERM)
        shutil.copy(f"{converter.name}/data/state.log", f"{agent.name}/data")
        agent.program = old
        agent.start()
        until(f"the values at {agent.name}", partial(values, agent), exported)
    await_members(agents)
    assert_no_default_was_rendered(agents)
    print("ok: back to 0.1.0 after a crash of all agents")


def test(new, old):
    one_at_a_time(new, old)
    all_at_once(new, old)


if __name__ == "__main__":
    sys.exit(isolate_with_release(test))
