"""Deploys a service, and states as facts what the commands, calls, routes, metrics and rights for deploys report.

The service has one server and gets few deploys, because a later release may add a wait to each batch.
"""

import dataclasses
import json
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial
from typing import Any

import calls
import metrics
from access import exit_codes
from clients import Rpc, get
from cluster import COMMON, printed, response
from discovery import command, storage
from documents import fields
from facts import Sections
from operations import await_shop
from problems import await_end, problem, reload_report
from program import Agent, Program, until
from selection import json_lines

# It records each installation, and fails for the version `broken`.
INSTALL = """echo "$SERF_SERVICE_NAME $SERF_SERVICE_ID $SERF_SERVICE_PORT $SERF_DEPLOY_VERSION" >>installed
if [ "$SERF_DEPLOY_VERSION" = broken ]; then echo no space; exit 3; fi
"""
DEPLOY = {"run": "sh install.sh", "drain_time": "0s"}
WEB = {
    "services": [{"name": "shop", "id": "shop-1", "port": 80, "deploy": DEPLOY}],
    "event_handlers": ["query:works=echo done"],
}


def observe(program: Program) -> Sections:
    program.write("install.sh", INSTALL)
    program.write("versions.j2", '{{ services("shop") | map(attribute="version") | join(" ") }}')
    issued = program.run("token", "-format=json", "ci", "-deploy=shop")
    token = json.loads(issued.stdout)

    with ExitStack() as stack:
        ops = stack.enter_context(program.agent("ops", COMMON | storage("ops") | {"tokens": [token["entry"]]}))
        web = stack.enter_context(program.agent("web", COMMON | WEB | storage("web") | {"start_join": [ops.gossip]}))
        await_shop(ops, "status", ["passing"])
        ci = dataclasses.replace(ops, token=token["secret"])

        return {
            "deploys": {*first_deploy(ci), *listings(ops), *failure_and_rollback(ops), *deploy_calls(ops), *installations(program)},
            "minimums": set(minimums(ops, web)),
            "tokens": {*printed("serf token -deploy", issued, with_values=False), *rights_of_token(ci)},
            "maintenance": {*remote_reloads(ops), *leftover_weights(ops, web)},
            "HTTP": set(handler_results(ops)),
            "problems": set(flapping_check(web)),
        }


def state(agent: Agent, service: str, label: str) -> Iterator[str]:
    """What `serf deploy SERVICE` shows."""
    subject = f"serf deploy {service} {label}"
    result = agent.run("deploy", "-format=json", service)
    yield from printed(subject, result)
    # `fields` takes a version at the top for that of the program.
    yield f"{subject}: has the version {json.loads(result.stdout)['version']}"


def deploy(agent: Agent, arguments: str) -> Iterator[str]:
    """The line of each member, and the last line."""
    subject = f"serf deploy {arguments}"
    result = agent.run("deploy", "-format=json", *arguments.split())
    yield f"{subject}: exits with {result.returncode}"

    for line in map(json.loads, result.stdout.splitlines()):
        if "node" in line:
            yield from fields(f"{subject}, line of {line['node']}", line)
        elif "service" in line and "version" not in line:
            yield from fields(f"{subject}, last line", line)
        elif "service" in line:
            yield f"{subject}: ends with the service {line['service']} and the version {line['version']}"


def first_deploy(ci: Agent) -> Iterator[str]:
    yield from state(ci, "shop", "before the first deploy")
    refused = ["deploy -rollback shop", "deploy shop v/1", "deploy unknown v1"]
    yield from (f"before the first deploy, {fact}" for fact in exit_codes(ci, refused))
    yield from json_lines(ci, "deploy -dry-run shop v1")

    yield from deploy(ci, "shop v1")
    await_shop(ci, "status", ["passing"])
    yield from state(ci, "shop", "after a deploy")
    yield from (f"once more, {fact}" for fact in deploy(ci, "shop v1"))


def listings(ops: Agent) -> Iterator[str]:
    for line in ["services -format=json", "services -format=json shop", "render versions.j2"]:
        yield from command(ops, line)
    for path in ["services", "services/shop"]:
        yield from response(ops, f"GET /v1/{path}")

    # Agents of other versions read both texts.
    announced = json.loads(get(ops, "/v1/services/shop"))[0]["meta"]["serfdom_deploy"]
    yield f"metadata serfdom_deploy: begins with {announced.split()[:2]}"
    yield from fields("value _serf_service/version/shop", {"value": json.loads(ops.run("kv", "get", "_serf_service/version/shop").stdout)})

    def entry() -> Any:
        entries = json.loads(ops.run("history", "-format=json", "-since=1h", "web").stdout)["entries"]
        return next((found for found in entries if found["change"] == "deploy"), None)

    found = until("the history has the deploy", entry)
    yield from fields("serf history -since=1h web, deploy", {key: found[key] for key in ["node", "change", "service", "reason"]})


def failure_and_rollback(ops: Agent) -> Iterator[str]:
    yield from deploy(ops, "shop broken")
    await_shop(ops, "deploy", ["failed"])
    yield from state(ops, "shop", "after a failure")
    for code in ["deploy-failed", "deploy-unfinished"]:
        yield from problem(ops, code)

    yield from deploy(ops, "-rollback shop")
    await_shop(ops, "status", ["passing"])
    yield from state(ops, "shop", "after a rollback")
    await_end(ops, "deploy-failed")


def install(rpc: Rpc, member: str, release: Any, call: str = "deploys-install") -> Any:
    """Repeats the request until the member has a result, as `serf deploy` does."""

    def result() -> Any:
        progress = calls.send(rpc, call, {"member": member, "timeout": calls.TIMEOUT, "body": release})
        return None if "working" in progress.get("Ok", {}) else progress

    return until(f"{member} has installed {release}", result)


def deploy_calls(ops: Agent) -> Iterator[str]:
    with closing(Rpc(ops)) as rpc:
        for name, body in [("deploys-check", "shop"), ("deploys-plan", "unknown")]:
            yield from calls.call(rpc, name, body)
        order = calls.send(rpc, "deploys-plan", "shop")["release"]["order"]

        def release(version: str, step: int) -> Any:
            return {"service": "shop", "release": {"version": version, "order": order + step}}

        yield from fields("call deploys-install that fails", install(rpc, "web", release("broken", 1)))
        yield from fields("call deploys-install", install(rpc, "web", release("v2", 2)))
        yield from fields("call deploys-install of an earlier deploy", install(rpc, "web", release("v0", 1)))
        yield from fields("call deploys-install on an unknown member", install(rpc, "unknown", release("v2", 2)))

        yield from calls.call(rpc, "deploys-finish", release("v2", 2), "after the installation")
        yield from calls.call(rpc, "deploys-finish", release("v0", 1), "of an earlier deploy")
        yield from calls.call(rpc, "deploys-plan", "shop")
        await_shop(ops, "status", ["passing"])

        # An instance in rotation doesn't update itself, so it falls behind.
        calls.send(rpc, "deploys-finish", release("v3", 3))
        yield from problem(ops, "version-outdated")
        calls.send(rpc, "deploys-finish", release("v2", 4))
        await_end(ops, "version-outdated")

        yield from calls.call(rpc, "deploys-record", {"query": "works", "member": "web", "service": "shop", "failure": None})


def installations(program: Program) -> Iterator[str]:
    for number, line in enumerate(program.read("installed").splitlines(), 1):
        yield f"run {number} of the deploy command: gets the name, ID, port and version {line}"


def minimums(ops: Agent, web: Agent) -> Iterator[str]:
    for line in ["services -format=json minimum shop 1", "services -format=json minimum shop", "kv get _serf_service/minimum/shop"]:
        yield from command(ops, line)
    yield from response(ops, "GET /v1/services")
    page = get(ops, "/metrics")
    yield from metrics.prometheus_of(page, "serf_service_minimum_instances")
    yield from metrics.series(page, "serf_service_minimum_instances")

    yield from exit_codes(ops, [
        "drain -node=web on",
        "services weight -node=web shop-1 0",
        "deploy -dry-run shop v9",
        "deploy -dry-run -allow-outage shop v9",
        "query -dry-run -at-a-time=1 -service=shop works",
    ])

    until("web has the minimum", lambda: web.run("kv", "get", "_serf_service/minimum/shop").returncode == 0)
    yield f"serf drain on, for the agent's own machine: exits with {web.run('drain', 'on').returncode}"
    yield from problem(ops, "below-minimum")
    web.run("drain", "off")
    await_end(ops, "below-minimum")

    yield from exit_codes(ops, ["kv delete -all"])
    yield from state(ops, "shop", "after serf kv delete -all")
    with closing(Rpc(ops)) as rpc:
        yield from calls.call(rpc, "deploys-minimum", ["shop", 0])
    yield from (f"after its removal, {fact}" for fact in command(ops, "services -format=json minimum shop"))


def rights_of_token(ci: Agent) -> Iterator[str]:
    lines = ["services minimum shop 0", "services minimum other 1", "kv put _serf_service/minimum/other 1"]
    yield from (f"with the right deploy, {fact}" for fact in exit_codes(ci, lines))
    with closing(Rpc(ci)) as rpc:
        for service in ["shop", "other"]:
            yield from calls.call(rpc, "deploys-check", service)


def remote_reloads(ops: Agent) -> Iterator[str]:
    for line in ["reload -node=web", "reload -cluster"]:
        result = ops.run(*line.split(), "-format=json")
        yield f"serf {line}: exits with {result.returncode}"
        for document in map(json.loads, result.stdout.splitlines()):
            yield from fields(f"serf {line}", document, with_values=False)

    with closing(Rpc(ops)) as rpc:
        report = calls.send(rpc, "maintenance-reload", {"member": "web", "body": None})
    yield from reload_report("call maintenance-reload", report["Ok"])


def leftover_weights(ops: Agent, web: Agent) -> Iterator[str]:
    """Leaves two instances with the weights from a canary that is gone."""

    def weights() -> list[int]:
        return [instance["weight"] for instance in json.loads(get(ops, "/v1/services/cache"))]

    for agent in [ops, web]:
        agent.run("services", "register", "-name=cache", "-port=6379")
        agent.run("services", "weight", "cache", "9")
    until("ops has both weights", lambda: weights() == [9, 9])
    yield from problem(ops, "leftover-weights")

    yield from json_lines(ops, "services weight -cluster cache reset")
    await_end(ops, "leftover-weights")


def handler_results(ops: Agent) -> Iterator[str]:
    body = {"name": "works", "filter_nodes": ["web"], "results": True, "timeout": 30}
    yield from (f"with results, {fact}" for fact in response(ops, "POST /v1/queries", body))


def flapping_check(web: Agent) -> Iterator[str]:
    def has_status(status: str) -> bool:
        return bool(json.loads(get(web, "/v1/services/jobs"))[0]["status"] == status)

    web.run("services", "register", "-name=jobs", "-port=9000", "-ttl=1h")
    for report, status in [("fail", "failing"), ("pass", "passing")] * 3:
        web.run("services", report, "jobs")
        until(f"jobs is {status}", partial(has_status, status))
    yield from problem(web, "check-flapping")
