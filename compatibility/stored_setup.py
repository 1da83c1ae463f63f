"""Starts a cluster from the files that `serf setup` and the agents of a release have written, and states the results as facts."""

import dataclasses
import json
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import calls
import stored
from access import exit_codes, invited
from clients import Rpc, get
from cluster import COMMON, printed
from deploys import deploy, state
from discovery import command
from documents import fields
from facts import Sections
from problems import await_end, listed, problem
from program import HOST, Agent, Program, until
from recovery import PATIENT
from stored_deploys import in_rotation

ADMIN_KEY = "-admin-key=ops-config/admin.key"
# The last deploy of these services was a trial on web, a rollback of web alone, a forced one, and one that didn't stay healthy.
SERVICES = ["shop", "jobs", "cache", "mail"]


def member(program: Program, name: str, seed: Agent | None = None) -> AbstractContextManager[Agent]:
    """Starts a member with its configuration directory. Only the addresses, the paths and the timeouts are replaced."""
    settings: dict[str, Any] = PATIENT | {
        "data_dir": name,
        "rpc_addr": f"unix:{name}.sock",
        "dns_addr": f"{HOST}:0",
        "gossip": COMMON["gossip"],
        "rpc_auth": json.loads(program.read(f"{name}-config/agent.setup.json"))["rpc_auth"],
    }
    if seed:
        settings |= {"retry_join": [seed.gossip], "retry_interval": "1s"}
    return program.agent(name, settings, config_dir=f"{name}-config")


def observe(program: Program, fixtures: Path) -> Sections:
    """Starts web and then ops after a crash of both."""
    stored.copy(fixtures, program)

    with ExitStack() as stack:
        web = stack.enter_context(member(program, "web"))
        sections = {"stored intents": set(alone(web)), "stored renderers": set(renderers(web))}

        ops = stack.enter_context(member(program, "ops", web))
        until("ops has both instances", lambda: len(in_rotation(ops, "shop")) == 2 and len(in_rotation(ops, "jobs")) == 2)
        sections["stored intents"].update(rollback(ops))
        sections["stored tokens"] = set(tokens(ops))
        sections["cluster from serf setup"] = set(newcomer(ops))
        return sections


def alone(web: Agent) -> Iterator[str]:
    """No peer can make up for what the agent has not read."""
    until("web goes by the versions on its disk", lambda: all(in_rotation(web, name) for name in ["shop", "jobs", "cache"]))
    for service in SERVICES:
        yield from state(web, service, "after a crash")
    for line in ["kv export _serf_service/deploy/", "trust list -format=json"]:
        yield from command(web, line)

    with closing(Rpc(web)) as rpc:
        for service in SERVICES:
            yield from fields(f"call deploys-intent {service}", {"intent": calls.send(rpc, "deploys-intent", service)})
    yield f"the deploy command of web: has run for {web.program.read('installed-web').splitlines()}"

    # Only the second has set `falls`. Their ports are closed, so their status would depend on the timing of checks.
    for name in ["sql", "patient"]:
        [instance] = json.loads(get(web, f"/v1/services/{name}"))
        yield f"the registered service {name}: has the port {instance['port']} and {len(instance['checks'])} check"


def renderers(web: Agent) -> Iterator[str]:
    """One renderer had stopped before the crash. The other was running, so the agent only misses it after 15 s."""
    with closing(Rpc(web)) as rpc:
        yield from calls.call(rpc, "templates-forget", "/srv/unknown.conf")
        yield from calls.call(rpc, "templates-forget", "/srv/running.conf")
    yield from problem(web, "renderer-stopped")

    yield from exit_codes(web, ["render -forget -to=/srv/stopped.conf"])
    await_end(web, "renderer-stopped")


def rollback(ops: Agent) -> Iterator[str]:
    """The trial of shop is undone, and the unfinished rollback of jobs keeps its target."""
    ci = dataclasses.replace(ops, token=ops.program.read("ci.secret").strip())
    yield from deploy(ci, "-healthy-time=0 -rollback shop")
    until("both instances have v1", lambda: in_rotation(ops, "shop") == {"ops": "v1", "web": "v1"})
    yield from state(ops, "shop", "after a rollback")
    yield from (f"with the stored token, {fact}" for fact in exit_codes(ci, ["deploy -healthy-time=0 jobs v3"]))

    until("ops has caught up", lambda: in_rotation(ops, "jobs") == {"ops": "v1", "web": "v1"})
    yield from deploy(ops, "-healthy-time=0 -rollback jobs")


def tokens(ops: Agent) -> Iterator[str]:
    program = ops.program

    def token(line: str, with_values: bool = True) -> Iterator[str]:
        result = program.run("token", *line.split(), "-format=json", "-config-dir=ops-config")
        return printed(f"serf token {line}", result, with_values)

    def is_accepted(file: str) -> bool:
        return dataclasses.replace(ops, token=program.read(file).strip()).run("members").returncode == 0

    yield from token("list")
    yield from token("add printed -service=shop -value=app/*", with_values=False)
    yield from token("add saved -out=saved.secret", with_values=False)
    yield from token("add app -secret-file=app.secret -read-value=app/*")
    yield from fields("the file token-app.json", json.loads(program.read("ops-config/token-app.json")))
    yield from token("remove ci")

    for name in ["saved", "app", "ci"]:
        yield f"the token {name}: is {'accepted' if is_accepted(f'{name}.secret') else 'refused'} in the end"
    yield f"rpc_socket_public: gives the socket the mode {(program.directory / 'ops.sock').stat().st_mode & 0o777:o}"


def newcomer(ops: Agent) -> Iterator[str]:
    """An invitation without a role gets the one that `serf setup -new` has defined."""
    program = ops.program
    for file in ["db.invitation", "spare.invitation"]:
        yield from exit_codes(ops, [f"invite db -out={file} {ADMIN_KEY}"])

    with invited(program, "db", "db.invitation", {"retry_join": [ops.gossip], "retry_interval": "1s"}) as db:
        until("db may register a service", lambda: db.run("services", "register", "-name=queue", "-port=5672").returncode == 0)
        until("ops has the service of db", partial(in_rotation, ops, "queue"))
        yield "the role default: announces a service"
        yield from (f"with the role default, {fact}" for fact in exit_codes(db, ["kv put flags/mode on", "event deploy"]))

        yield from exit_codes(ops, [f"revoke db -keep-key {ADMIN_KEY}"])
        result = ops.run("revoke", "db", "-keep-key", "-force", "-format=json", ADMIN_KEY)
        yield from printed("serf revoke -force for a name with two invitations", result, with_values=False)
        until("db lists revoked", partial(listed, db, "revoked"))
        yield from problem(db, "revoked")
