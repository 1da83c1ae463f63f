"""Starts a cluster from the files that a release has written after deploys, then restores its backup. States the results as facts."""

import dataclasses
import json
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import stored
from access import exit_codes, invited
from clients import get
from deploys import state
from discovery import command
from documents import fields
from problems import listed
from program import Agent, Program, until
from recovery import PATIENT

# On web, the last deploy of these services has succeeded, failed, not been finished, and been cut short by a crash.
SERVICES = ["shop", "jobs", "cache", "mail"]


def member(program: Program, name: str, seed: Agent | None = None) -> AbstractContextManager[Agent]:
    """Starts a member with the settings that it had when its files were written."""
    settings: dict[str, Any] = json.loads(program.read("settings.json"))[name] | PATIENT
    if seed:
        settings |= {"retry_join": [seed.gossip], "retry_interval": "1s"}
    return invited(program, name, f"{name}.invitation", settings)


def observe_restart(program: Program, fixtures: Path) -> Iterator[str]:
    """Starts web, away and ops in this order after a crash of all. Away has missed a deploy of shop, and a collected deletion."""
    stored.copy(fixtures, program)
    history, owner = program.read("web/history.log"), program.read("web/owner")

    with ExitStack() as stack:
        web = stack.enter_context(member(program, "web"))
        yield from alone(web, history)
        installation = next(line for line in owner.splitlines() if line.startswith("installation "))
        if installation in program.read("web/owner").splitlines():
            yield f"the file owner: keeps the line {installation}"

        away = stack.enter_context(member(program, "away", web))
        until("away has caught up", lambda: in_rotation(web, "shop") == {"away": "v2", "web": "v2"})
        until("away has dropped the deleted key", lambda: away.run("kv", "get", "gone").returncode != 0)
        yield f"a key whose deletion was collected: makes serf kv get exit with {web.run('kv', 'get', 'gone').returncode}"
        for name in ["web", "away"]:
            yield f"the deploy command of {name}: has run for {program.read(f'installed-{name}').splitlines()}"

        ops = stack.enter_context(member(program, "ops", web))
        until("ops has the services", lambda: len(in_rotation(ops, "shop")) == 2)
        for code in ["deploy-failed", "deploy-unfinished"]:
            found = until(f"web lists {code}", partial(listed, web, code))
            yield f"problem {code}: is listed for {sorted(problem['service'] for problem in found)}"

        ci = dataclasses.replace(ops, token=json.loads(program.read("token.json"))["secret"])
        for label, client in [("token", ci), ("role", web)]:
            lines = ["services minimum shop 2", "services minimum jobs 1", "services minimum other 1"]
            yield from (f"with the {label}, {fact}" for fact in exit_codes(client, lines))


def in_rotation(agent: Agent, service: str) -> dict[str, str | None]:
    """The version on each member that gets traffic."""
    found = json.loads(get(agent, f"/v1/services/{service}"))
    return {it["node"]: it.get("version") for it in found if it["available"]} if isinstance(found, list) else {}


def alone(web: Agent, history: str) -> Iterator[str]:
    """No peer can make up for what the agent has not read."""
    until("web goes by the versions on its disk", lambda: in_rotation(web, "shop") and in_rotation(web, "cache"))
    for service in SERVICES:
        yield from state(web, service, "after a crash")
    for line in ["kv export _serf_service/version/", "kv export _serf_service/minimum/", "trust list -format=json", "trust export"]:
        yield from command(web, line)

    for entry in json.loads(get(web, "/v1/history"))["entries"]:
        if entry["change"] == "deploy" and entry["time"] in history:
            yield from fields(f"history at {entry['time']}, deploy of {entry['node']}", entry)


def observe_rebuild(program: Program, fixtures: Path) -> Iterator[str]:
    """A new machine installs the version that only the backup has."""
    stored.copy(fixtures, program)
    program.run("invite", "ops-2", "-role=admin", "-new", "-out=ops-2.invitation")
    services = [{"name": "shop", "port": 80, "deploy": {"run": "true", "drain_time": "0s"}}]

    with ExitStack() as stack:
        ops = stack.enter_context(invited(program, "ops-2", "ops-2.invitation", {}))
        until("ops-2 is ready", lambda: "error" not in json.loads(get(ops, "/readyz")))
        yield from exit_codes(ops, ["trust import trust.json", "kv import values.json"])
        yield from fields("imported roles", json.loads(ops.run("trust", "list", "-format=json").stdout)["roles"])

        stack.enter_context(invited(program, "web", "web.invitation", {"services": services, "retry_join": [ops.gossip]}))
        until("web is in rotation", lambda: in_rotation(ops, "shop"))
        yield from state(ops, "shop", "after an import")
