"""Tries, undoes and forces deploys, and states as facts what the commands, calls and routes report about their intent.

The service has no health check, so no fact depends on how soon a check fails.
"""

import json
from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import Any

import calls
import consul_api
from access import exit_codes
from clients import Rpc, get
from cluster import COMMON, response
from deploys import deploy, install, state
from discovery import command, storage
from documents import fields
from facts import Sections
from operations import await_shop
from problems import await_end, problem
from program import HOST, Agent, Program, until

INTENT_KEY = "_serf_service/deploy/shop"


def server(name: str) -> dict[str, Any]:
    script = f'echo "$SERF_DEPLOY_VERSION" | tee -a installed-{name}'
    services = [{"name": "shop", "port": 80, "deploy": {"run": script, "drain_time": "0s"}}]
    return COMMON | storage(name) | {"services": services, "tags": {"rack": name}}


def observe(program: Program) -> Sections:
    with ExitStack() as stack:
        ops = stack.enter_context(program.agent("ops", server("ops") | {"consul_addr": f"{HOST}:0"}))
        web = stack.enter_context(program.agent("web", server("web") | {"start_join": [ops.gossip]}))
        await_shop(ops, "status", ["passing", "passing"])

        return {
            "deploy intents": {*trial_and_rollback(ops), *intent_calls(ops), *installations(program), *stored_keys(ops)},
            "deployed versions": set(deployed_versions(ops)),
            "history of a service": set(service_history(ops)),
            "problems": set(missing_command(ops, web)),
        }


def await_versions(ops: Agent, versions: list[str]) -> None:
    """Waits until ops and web are in rotation with these versions."""

    def is_shown() -> bool:
        return [it.get("version") for it in json.loads(get(ops, "/v1/services/shop")) if it["available"]] == versions

    until(f"the instances have the versions {versions}", is_shown)


def trial_and_rollback(ops: Agent) -> Iterator[str]:
    for arguments, versions in [
        ("shop v1", ["v1", "v1"]),
        ("-node=web shop v2", ["v1", "v2"]),
        ("-rollback shop", ["v1", "v1"]),
        ("-where rack=ops shop v3", ["v3", "v1"]),
        ("shop v3", ["v3", "v3"]),
        ("-force shop v3", ["v3", "v3"]),
    ]:
        yield from deploy(ops, f"-healthy-time=0 {arguments}")
        await_versions(ops, versions)
        yield from state(ops, "shop", f"after {arguments}")

        # Agents of other versions read this value.
        yield from fields(f"value {INTENT_KEY} after {arguments}", {"value": json.loads(ops.run("kv", "get", INTENT_KEY).stdout)})


def intent_calls(ops: Agent) -> Iterator[str]:
    with closing(Rpc(ops)) as rpc:
        yield from calls.call(rpc, "deploys-intent", "unknown")
        order = calls.send(rpc, "deploys-intent", "shop")["order"]

        def intent(version: str, step: int) -> Any:
            return {"version": version, "order": order + step, "kind": "forward", "force": True}

        def release(step: int) -> Any:
            return {"service": "shop", "release": {"version": "v3", "order": order + step}}

        yield from calls.call(rpc, "deploys-begin", ["shop", intent("v3", 1)], "of a later deploy")
        yield from calls.call(rpc, "deploys-begin", ["shop", intent("v0", -1)], "of an earlier deploy")
        yield from fields("call deploys-intent shop", {"intent": calls.send(rpc, "deploys-intent", "shop")})

        yield from fields("call deploys-reinstall", install(rpc, "web", release(1), "deploys-reinstall"))
        yield from fields("call deploys-reject", install(rpc, "web", [release(1), "it has died"], "deploys-reject"))
        await_shop(ops, "deploy", ["running", "failed"])
        yield "call deploys-reject: marks the deploy of the instance as failed"

    ops.run("deploy", "-healthy-time=0", "shop", "v4")
    await_versions(ops, ["v4", "v4"])


def installations(program: Program) -> Iterator[str]:
    yield f"the deploy command of ops: has run for {program.read('installed-ops').split()}"
    # After the rejection, web may or may not have tried its version again.
    yield f"the deploy command of web: has first run for {program.read('installed-web').split()[:6]}"
    if "v4" in program.read("web/deploy-logs/shop.log").splitlines():
        yield "the file deploy-logs/shop.log: has the output of the deploy command"


def stored_keys(ops: Agent) -> Iterator[str]:
    """An import leaves the versions and minimums alone, unless it names their prefix."""
    ops.run("services", "minimum", "shop", "1")
    ops.run("kv", "put", "flags/mode", "on")
    ops.program.write("values.json", ops.run("kv", "export").stdout)
    ops.run("services", "minimum", "shop", "0")

    for line in ["kv import values.json", "kv import values.json _serf_service/"]:
        yield from exit_codes(ops, [line])
        minimum = json.loads(ops.run("deploy", "-format=json", "shop").stdout)["minimum"]
        yield f"serf {line}: leaves the minimum {minimum}"
    yield from command(ops, "kv delete -format=json -dry-run -all")


def deployed_versions(ops: Agent) -> Iterator[str]:
    for instance in json.loads(get(consul_api.listener(ops), "/v1/catalog/service/shop")):
        yield f"Consul's metadata deployed_version of {instance['Node']}: is {instance['ServiceMeta'].get('deployed_version')}"
    for target in json.loads(get(ops, "/v1/sd/prometheus?service=shop")):
        yield from (f"Prometheus label {name}: is {value}" for name, value in target["labels"].items() if "deployed_version" in name)


def service_history(ops: Agent) -> Iterator[str]:
    """The history of a service includes the drains of its machines."""

    def changes(entries: list[Any]) -> set[str]:
        return {entry["change"] for entry in entries if entry["node"] == "web"}

    def in_route() -> set[str]:
        return changes(json.loads(get(ops, "/v1/history?service=shop"))["entries"])

    ops.run("drain", "-node=web", "on")
    until("the history of shop has the drain of web", lambda: "drained" in in_route())
    ops.run("drain", "-node=web", "off")
    await_versions(ops, ["v4", "v4"])

    in_command = changes(json.loads(ops.run("history", "-format=json", "-service=shop").stdout)["entries"])
    for source, found in [("GET /v1/history?service=shop", in_route()), ("serf history -service=shop", in_command)]:
        yield from (f"{source}: has an entry with the change {change}" for change in found & {"deploy", "drained"})
    yield from response(ops, "GET /v1/history?service=unknown")


def missing_command(ops: Agent, web: Agent) -> Iterator[str]:
    web.run("services", "register", "-name=shop", "-id=shop-2", "-port=81")
    yield from problem(ops, "deploy-missing")
    web.run("services", "deregister", "shop-2")
    await_end(ops, "deploy-missing")
