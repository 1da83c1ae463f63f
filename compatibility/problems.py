"""Causes problems in a cluster, and states as facts what the list of problems, a reload and the history report."""

import json
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import calls
import metrics
from clients import Rpc, get
from cluster import COMMON, response
from discovery import command, storage
from documents import fields
from facts import Sections
from program import TIMEOUT, Agent, Program, until

WEB = {"event_handlers": ['user:address=echo "$SERFDOM_RPC_ADDR" >address', "user:broken=./missing"]}
DB = {"services": [{"name": "sql", "port": 5432}]}


def observe(program: Program, certificates: Path) -> Sections:
    with ExitStack() as stack:
        web = stack.enter_context(program.agent("web", COMMON | WEB | storage("web")))
        db = stack.enter_context(program.agent("db", COMMON | DB | storage("db") | {"start_join": [web.gossip]}))
        until("web has the services of db", lambda: web.run("services", "sql").returncode == 0)

        return {
            "variables": set(handler_variable(web)),
            "reloads": set(reloads(web)),
            "actions": set(actions(web, db)),
            "problems": {*local_problems(web, db), *lost_service(web, db), *dead_member(web)},
            "Prometheus": set(certificate_metric(program, certificates)),
        }


def listed(agent: Agent, code: str) -> list[Any]:
    return [problem for problem in json.loads(get(agent, "/v1/problems"))["problems"] if problem["code"] == code]


def problem(agent: Agent, code: str) -> Iterator[str]:
    """Waits for a problem, and reads it from each list. The other entries depend on the machine and its load."""
    first = until(f"{agent.name} lists {code}", lambda: listed(agent, code))[0]
    yield from fields(f"GET /v1/problems {code}", first)

    with closing(Rpc(agent)) as rpc:
        called = calls.send(rpc, "problems-list", None)
    status = agent.run("status", "-format=json")
    if first["severity"] == "error":
        yield f"serf status with {code}: exits with {status.returncode}"
    for source, found in [("call problems-list", called), ("serf status", json.loads(status.stdout)["problem_list"])]:
        yield from fields(f"{source} {code}", [entry for entry in found if entry["code"] == code][:1])

    yield from metrics.series(get(agent, "/metrics"), "serf_problem", f'code="{code}"')


def await_end(agent: Agent, code: str) -> None:
    until(f"the end of {code} at {agent.name}", lambda: not listed(agent, code))


def handler_variable(web: Agent) -> Iterator[str]:
    web.run("event", "address")
    if until("the handler has run", lambda: web.program.read("address")).strip() == web.rpc:
        yield "variable SERFDOM_RPC_ADDR: gives a handler the address of its agent"


def configure(agent: Agent, changes: dict[str, Any]) -> None:
    """Changes the agent's file. The value None removes a key."""
    file = agent.program.directory / f"{agent.name}.json"
    settings = json.loads(file.read_text()) | changes
    file.write_text(json.dumps({key: value for key, value in settings.items() if value is not None}))
    # Otherwise each secret in the file gets a warning.
    file.chmod(0o600)


def reloads(web: Agent) -> Iterator[str]:
    steps: list[tuple[str, dict[str, Any]]] = [
        ("with a new tag", {"tags": {"rack": "7"}}),
        ("with a key that needs a restart", {"stale_after": "1h"}),
        ("with an invalid value", {"log_level": "loud"}),
        ("after the repair", {"log_level": None, "stale_after": None}),
    ]
    for label, changes in steps:
        configure(web, changes)
        result = web.run("reload", "-format=json")
        yield f"serf reload {label}: exits with {result.returncode}"
        yield from reload_report(f"serf reload {label}", json.loads(result.stdout))

    web.program.write("client.json", json.dumps({"rpc_addr": web.rpc, "rpc_auth": web.token}))
    result = web.program.run("reload", "-config-file=client.json")
    yield f"serf reload with the address and the token of -config-file: exits with {result.returncode}"
    yield f"serf reload -pid: exits with {web.run('reload', f'-pid={web.process.pid}').returncode}"
    with closing(Rpc(web)) as rpc:
        yield from reload_report("call agent-reload null", calls.send(rpc, "agent-reload", None))
        yield from calls.call(rpc, "agent-reload", web.process.pid + 1, "for another process")


def reload_report(subject: str, report: Any) -> Iterator[str]:
    yield from fields(subject, report, with_values=False)
    yield from (f"{subject} .{name}: has {len(report[name])} items" for name in ["changed", "errors", "next_start_errors"])
    yield f"{subject} .restart_for: has {report['restart_for']}"


def actions(web: Agent, db: Agent) -> Iterator[str]:
    """Reads each action at its sender, because a report to the others can arrive after the action."""

    def entry(agent: Agent, change: str) -> Any:
        entries = json.loads(agent.run("history", "-format=json").stdout)["entries"]
        return next((found for found in entries if found["change"] == change), None)

    for line in ["query -timeout=100ms -node=db load x", "kv put flags/mode on", "keys -rotate"]:
        web.run(*line.split())
    db.run("services", "weight", "sql", "3")

    changes = ["event", "query", "values-changed", "reloaded", "reload-rejected", "key-rotated"]
    for agent, change in [*((web, change) for change in changes), (db, "weight-changed")]:
        yield from fields(f"serf history {change}", until(f"the history has {change}", partial(entry, agent, change)))


def local_problems(web: Agent, db: Agent) -> Iterator[str]:
    configure(db, {"log_level": "loud"})
    db.run("reload")
    yield from problem(web, "reload-rejected")
    configure(db, {"log_level": None})
    db.run("reload")
    await_end(web, "reload-rejected")

    with closing(Rpc(web)) as rpc:
        report = {"engine": "docker.sock", "errors": ["shop: no port"], "warnings": ["cache: unknown label"]}
        yield from calls.call(rpc, "problems-report-containers", report)
        yield from problem(web, "containers-failing")
        # The agent forgets a report that is not repeated.
        calls.send(rpc, "problems-report-containers", report)
        yield from problem(web, "container-labels")
        calls.send(rpc, "problems-report-containers", {"engine": "docker.sock"})
    await_end(web, "containers-failing")

    web.run("event", "broken")
    yield from problem(web, "handler-broken")
    configure(web, {"event_handlers": None})
    web.run("reload")
    await_end(web, "handler-broken")


def lost_service(web: Agent, db: Agent) -> Iterator[str]:
    db.run("leave")
    yield from problem(web, "service-gone")
    yield from metrics.prometheus_of(get(web, "/metrics"), "serf_problem")

    yield from command(web, "services forget sql -format=json")
    await_end(web, "service-gone")
    with closing(Rpc(web)) as rpc:
        yield from calls.call(rpc, "services-forget", "sql")


def dead_member(web: Agent) -> Iterator[str]:
    settings = {"encrypt_key": json.loads((web.program.directory / "web.keyring").read_text())[0], "start_join": [web.gossip]}
    with web.program.agent("cache", COMMON | settings):
        web.await_status("cache", "alive")
        yield from (f"live member, {fact}" for fact in response(web, "DELETE /v1/members/cache"))
    web.await_status("cache", "failed")

    yield from problem(web, "member-down")
    yield from command(web, "force-leave -format=json -dry-run cache")
    for path in ["unknown", "cache", "cache?prune"]:
        yield from response(web, f"DELETE /v1/members/{path}")
    await_end(web, "member-down")


def certificate_metric(program: Program, certificates: Path) -> Iterator[str]:
    """The metric only has a series on an agent that speaks TLS."""
    settings = {"tls_cert_file": str(certificates / "tls-cert.pem"), "tls_key_file": str(certificates / "tls-key.pem")}
    with program.agent("tls", COMMON | settings) as agent:
        context = ssl.create_default_context()
        # The certificate will expire, and is not for this address.
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        with closing(HTTPSConnection(agent.http, timeout=TIMEOUT, context=context)) as connection:
            connection.request("GET", "/metrics", headers={"Authorization": f"Bearer {agent.token}"})
            page = connection.getresponse().read().decode()
    yield from metrics.prometheus_of(page, "serf_tls_")
