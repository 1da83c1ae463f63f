"""Starts a cluster with roles from the files of a release, then rebuilds it from its backup. States the results as facts."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import calls
import metrics
import stored
from access import await_signed_write, invited
from clients import Rpc, get
from cluster import printed
from discovery import command
from documents import fields
from program import Agent, Program, until

# Absent members and lost services are stored with their dates, and would expire a day after the files were written.
PATIENT = {"reconnect_timeout": "876000h", "tombstone_timeout": "876000h", "stale_after": "1s"}


def observe_restart(program: Program, fixtures: Path) -> Iterator[str]:
    """Starts web, away and ops in this order after a crash of all. Away was down when ops replaced the key."""
    stored.copy(fixtures, program)
    history = program.read("web/history.log")

    with ExitStack() as stack:
        web = stack.enter_context(invited(program, "web", "web.invitation", PATIENT))
        yield from alone(web, history)

        # Web is no admin, so away only takes its key with the proof in `keyring.rotations`.
        seed = PATIENT | {"retry_join": [web.gossip], "retry_interval": "1s"}
        away = stack.enter_context(invited(program, "away", "away.invitation", seed))
        web.await_status("away", "alive")
        yield "a member that missed a rotation: fetches the key from a member that is no admin"
        wanted = values(web)
        until("away has the deletion that it missed", lambda: values(away) == wanted)
        yield f"a member that missed a deletion: has {values(away)}"

        ops = stack.enter_context(invited(program, "ops", "ops.invitation", seed))
        app = stack.enter_context(invited(program, "app-1", "app.invitation", seed))
        await_signed_write(app, ops)
        yield "an invitation from before a rotation: joins and writes"

        until("ops has the services of web", lambda: ops.run("services", "shop").returncode == 0)
        for name in ["shop", "jobs"]:
            yield from command(ops, f"services -format=json {name}")


def values(agent: Agent) -> dict[str, str]:
    result = agent.run("kv", "export")
    return {} if result.returncode else {value["key"]: value["value"] for value in json.loads(result.stdout)["values"]}


def alone(web: Agent, history: str) -> Iterator[str]:
    """No peer can make up for what the agent has not read."""
    until("web serves its values", lambda: values(web))
    for line in ["kv export", "trust list -format=json", "trust export"]:
        yield from command(web, line)
    yield from (f"serf kv history flags/mode: prints {text}" for text in web.run("kv", "history", "flags/mode").stdout.splitlines())

    # Two entries can have the same time.
    for entry in json.loads(get(web, "/v1/history"))["entries"]:
        if entry["time"] in history:
            yield from fields(f"history at {entry['time']}, {entry['change']} of {entry['node']}", entry)

    for problem in json.loads(get(web, "/v1/problems"))["problems"]:
        if problem["code"] in ["member-down", "service-gone"]:
            yield f"problem {problem['code']} of {problem['node']}: is listed with the service {problem.get('service')}"

    page = get(web, "/metrics")
    for name in ["serf_absent_members", "serf_possibly_stale"]:
        yield from metrics.prometheus_of(page, name)
        yield from metrics.series(page, name)
    yield from printed("serf kv status", web.run("kv", "status", "-format=json"), with_values=False)


def observe_rebuild(program: Program, fixtures: Path) -> Iterator[str]:
    """Uses only the admin key, the two exports and an invitation."""
    stored.copy(fixtures, program)
    program.run("invite", "ops-2", "-role=admin", "-new", "-out=ops-2.invitation")
    yield from invitation_file("serf invite -new -out", program.directory / "ops-2.invitation")

    with ExitStack() as stack:
        ops = stack.enter_context(invited(program, "ops-2", "ops-2.invitation", {}))
        until("ops-2 is ready", lambda: "error" not in json.loads(get(ops, "/readyz")))
        for line in ["trust import -format=json trust.json", "kv import -format=json values.json", "kv export"]:
            yield from command(ops, line)
        yield from imported_records(ops)

        seed = {"retry_join": [ops.gossip], "retry_interval": "1s"}
        app = stack.enter_context(invited(program, "app-1", "app.invitation", seed))
        await_signed_write(app, ops)
        yield "an invitation of the lost cluster: joins and writes"

        yield from command(app, "invite db -role=web -out=db.invitation")
        yield from invitation_file("serf invite -out through a member that is no admin", program.directory / "db.invitation")
        yield from admin_commands(ops)
        yield from admin_calls(ops)


def invitation_file(subject: str, file: Path) -> Iterator[str]:
    yield f"{subject}: writes a file with the mode {file.stat().st_mode & 0o777:o}"
    yield from fields(subject, json.loads(file.read_text()), with_values=False)


def imported_records(ops: Agent) -> Iterator[str]:
    records = json.loads(ops.run("trust", "list", "-format=json").stdout)
    for invitation in records["invitations"]:
        # The invitation of the new admin has another ID in each run.
        if invitation["names"] != ops.name:
            yield f"imported invitation {invitation['id']}: is for {invitation['names']}, with the role {invitation['role']}"
    yield from fields("imported records", {key: records[key] for key in ["cluster", "roles", "revoked"]})


def admin_commands(ops: Agent) -> Iterator[str]:
    for line in [
        "trust role -dry-run db -service=sql",
        "trust role db -service=sql",
        "trust role list",
        "trust role db -delete",
        "trust role web -delete",
        "trust adopt -dry-run app-1",
        "trust adopt",
        "revoke -dry-run web",
        "revoke -keep-key 0123456789abcdef",
        "revoke -keep-key -force 0123456789abcdef",
    ]:
        yield from command(ops, f"{line} -format=json")


def admin_calls(ops: Agent) -> Iterator[str]:
    records = json.loads((ops.program.directory / "trust.json").read_text())["records"]
    requests: dict[str, Any] = {
        "export": "export",
        "import": {"import": records},
        "publish": {"publish": {"record": records[0], "base": None, "is_forced": False}},
        "confirm": {"confirm": ["unknown"]},
        "plan-collection": "plan-collection",
        "adopt": {"adopt": {"member": "app-1", "is_dry_run": True}},
    }
    with closing(Rpc(ops)) as rpc:
        for label, request in requests.items():
            result = calls.send(rpc, "trust-admin", request)
            if isinstance(result, RuntimeError):
                yield f"call trust-admin {label}: is rejected"
            else:
                yield from fields(f"call trust-admin {label}", result, with_values=False)
