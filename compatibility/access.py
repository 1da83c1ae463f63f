"""Uses the token, the invitations and the admin key that a release has issued, and states as facts what they allow."""

import dataclasses
import json
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import calls
import consul_api
import stored
from clients import Rpc
from cluster import COMMON, RECORD, printed, response
from discovery import command
from documents import fields
from facts import Sections
from program import HOST, Agent, Program, until


def observe(program: Program, fixtures: Path) -> Sections:
    """Only ops has a data directory, so the others join with nothing but their invitation."""
    stored.copy(fixtures, program)
    program.write("record", RECORD)
    (program.directory / "record").chmod(0o755)
    token = json.loads(program.read("token.json"))
    settings = {"tokens": [token["entry"]], "consul_addr": f"{HOST}:0", "event_handlers": ["user=./record text"]}

    with ExitStack() as stack:
        ops = stack.enter_context(invited(program, "ops", "ops.invitation", settings))
        seed = {"retry_join": [ops.gossip]}
        web = stack.enter_context(invited(program, "web", "web.invitation", seed))
        app = stack.enter_context(invited(program, "app-1", "app.invitation", seed))
        for writer, reader in [(web, ops), (web, app), (app, ops), (app, web)]:
            await_signed_write(writer, reader)

        return {
            "invitations": {*stored_records(ops), *rights_of_role(web)},
            "tokens": set(rights_of_token(dataclasses.replace(ops, token=token["secret"]))),
            "admin key": set(signing_commands(ops)),
        }


def invited(program: Program, name: str, invitation: str, settings: dict[str, Any]) -> AbstractContextManager[Agent]:
    return program.agent(name, COMMON | json.loads(program.read(invitation)) | {"data_dir": name} | settings)


def await_signed_write(writer: Agent, reader: Agent) -> None:
    key = f"status/{writer.name}"
    until(f"{writer.name} has the values", lambda: writer.run("kv", "get", "flags/mode").returncode == 0)
    until(f"{writer.name} may write", lambda: writer.run("kv", "put", key, "up").returncode == 0)
    until(f"{reader.name} accepts the write of {writer.name}", lambda: reader.run("kv", "get", key).stdout == "up")


def stored_records(ops: Agent) -> Iterator[str]:
    for line in ["trust list -format=json", "kv list -format=json"]:
        yield from command(ops, line)
    with closing(Rpc(ops)) as rpc:
        for name in ["trust-status", "trust-access", "trust-unsigned"]:
            yield from fields(f"call {name}", calls.send(rpc, name, None), with_values=False)


def exit_codes(agent: Agent, lines: list[str]) -> Iterator[str]:
    return (f"serf {line}: exits with {agent.run(*line.split()).returncode}" for line in lines)


def common_rights(client: Agent) -> Iterator[str]:
    """The role and the token both allow `shop`, and neither allows `other`."""
    for name in ["shop", "other"]:
        lines = [f"services register -name={name} -port=80", f"event {name}", f"query -timeout=100ms {name}"]
        yield from exit_codes(client, [*lines, f"kv put {name}/a on"])
        yield from response(client, f"PUT /v1/kv/{name}/a", b"on")
    yield from command(client, "kv get -format=json shop/a")
    yield from exit_codes(client, ["members", "keys -list"])


def rights_of_role(web: Agent) -> Iterator[str]:
    yield from common_rights(web)
    yield from exit_codes(web, ["tags -set rack=7", "tags -set other=7", "drain -node=app-1 off", "drain -node=ops off"])

    record = until("ops has handled the signed event", partial(web.program.read, "text-user-shop"))
    yield from (f"handler for a signed event: gets {line}" for line in record.splitlines() if "SERF_SENDER" in line)


def rights_of_token(client: Agent) -> Iterator[str]:
    yield from common_rights(client)
    yield from exit_codes(client, ["kv get flags/mode", "kv put flags/mode off", "kv get status/web", "drain on"])
    for request in ["GET kv/flags/mode?raw", "GET kv/status/web", "PUT agent/reload"]:
        yield from consul_api.response(consul_api.listener(client), request)

    rights = [f"-{right}=a" for right in ["service", "event", "query", "read-value", "value"]]
    yield from printed("serf token", client.program.run("token", "-format=json", "ci", *rights), with_values=False)


def signing_commands(ops: Agent) -> Iterator[str]:
    program = ops.program
    yield from command(ops, "trust role -format=json db -value=status/*")
    yield from command(ops, "trust role -format=json db -add -service=sql")

    invitation = ops.run("invite", "db", "-role=db")
    yield from printed("serf invite", invitation, with_values=False)
    program.write("db.invitation", invitation.stdout)
    with invited(program, "db", "db.invitation", {}) as db:
        await_signed_write(db, ops)
        yield "a new invitation from the released admin key: joins and writes"
        collection = printed("serf trust collect", ops.run("trust", "collect", "-format=json"), with_values=False)
        # Whether it signs any key depends on the age of the stored values.
        yield from (fact for fact in collection if ".keys[]" not in fact)
        yield from command(ops, "revoke -format=json -keep-key web")

    variables = {"SERF_ADMIN_KEY_FILE": "new.key"}
    yield from printed("serf trust init -new", program.run("trust", "init", "-new", "a", variables=variables), with_values=False)
    if (program.directory / "new.key").exists():
        yield "variable SERF_ADMIN_KEY_FILE: names the admin key"
