"""Runs a cluster with two sites, and states as facts what local answers, maintenance and the history of values report."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import Any

import calls
import consul_api
from clients import Rpc, get, http, server_sent_events
from cluster import COMMON, printed, response
from discovery import command, storage
from documents import fields
from facts import Sections
from program import HOST, Agent, Program, until

WEB = {
    "site": "ams",
    "zone": "ams-1",
    "site_failover": ["fra"],
    "services": [{"name": "shop", "port": 80, "tags": ["blue"]}],
    "consul_addr": f"{HOST}:0",
    "consul_config_dir": "consul.d",
}
DB = {"site": "fra", "services": [{"name": "shop", "port": 81, "tags": ["green"]}]}
HCL = 'service {\n  name = "legacy.app"\n  port = 82\n  meta { team = "shop" }\n}\n'
TEMPLATE = '{{ local(services("shop")) | map(attribute="port") | list }} {{ services("shop", site="fra")[0].port }}\n'
CALLS: list[tuple[str, Any]] = [
    ("jobs-choose", {"name": "backup", "tags": {"site": "ams"}, "majority": 2}),
    ("maintenance-status", {"member": None, "body": None}),
    ("maintenance-status", {"member": "db", "body": None}),
    ("maintenance-drain", {"member": "db", "body": {"service": "shop", "drained": False, "reason": ""}}),
    ("maintenance-weight", {"member": "db", "body": {"service": "shop", "weight": None}}),
    ("services-groups", {"name": "shop", "tags": []}),
    ("services-instances", {"name": "shop", "tags": [], "local": True}),
    ("snapshot-locality", None),
    ("templates-report", {"file": "pool.conf", "failure": None}),
    ("values-restore", {"changes": [{"key": "called/a", "value_base64": "b24="}], "copies": 2}),
    ("values-get-version", {"key": "called/a"}),
    ("values-delete-prefix", {"prefix": "called/"}),
    ("values-history", {"key": "called/a"}),
    ("values-revert-prefix", {"prefix": "called/", "since": None, "is_dry_run": False}),
    ("values-check-copies", {"copies": 2}),
    ("values-check-copies", {"copies": 3}),
    ("values-flush", {"copies": 2}),
    ("values-accept", None),
]
CONSUL_READS = """
    catalog/datacenters catalog/nodes?dc=fra catalog/node-services/web health/service/shop health/service/shop?dc=fra
    agent/services?filter=Port==82 agent/services?filter=Unknown==1 kv/flags/mode?dc=fra
    agent/health/service/id/shop agent/health/service/name/shop?format=text agent/health/service/id/unknown
""".split()  # noqa: SIM905


def observe(program: Program) -> Sections:
    (program.directory / "consul.d").mkdir()
    program.write("consul.d/legacy.hcl", HCL)
    program.write("local.j2", TEMPLATE)

    with ExitStack() as stack:
        web = stack.enter_context(program.agent("web", COMMON | WEB | storage("web")))
        stack.enter_context(program.agent("db", COMMON | DB | storage("db") | {"start_join": [web.gossip]}))
        await_shop(web, "status", ["passing", "passing"])

        return {
            "sites": {*local_answers(web), *consul_routes(web)},
            "versions of values": set(versions(web)),
            "status": set(status(web)),
            "maintenance": {*rpc_calls(web), *maintenance(web)},
        }


def await_shop(web: Agent, field: str, wanted: list[Any]) -> None:
    """Waits until the instances have these values, in the order of their members."""

    def is_shown() -> bool:
        found = json.loads(get(web, "/v1/services/shop"))
        return isinstance(found, list) and [instance[field] for instance in found] == wanted

    until(f"the instances have the {field} {wanted}", is_shown)


def local_answers(web: Agent) -> Iterator[str]:
    for line in ["members -format=json", "services -format=json shop", "services -format=json -local shop", "render local.j2"]:
        yield from command(web, line)
    for path in ["services/shop?local", "sd/prometheus?service=shop&local", "sd/traefik?service=shop&local"]:
        yield from response(web, f"GET /v1/{path}")


def consul_routes(web: Agent) -> Iterator[str]:
    api = consul_api.listener(web)
    for path in CONSUL_READS:
        yield from consul_api.response(api, f"GET {path}")
    for path in ["agent/host", "coordinate/nodes", "coordinate/node/web"]:
        yield from fields(f"Consul GET {path}", json.loads(get(api, f"/v1/{path}")), with_values=False)

    yield from consul_api.response(api, "PUT agent/check/register", {"Name": "backup", "TTL": "1h", "Status": "passing"})
    yield from consul_api.response(api, "PUT agent/reload")
    yield from consul_api.response(api, "GET agent/checks")


def versions(web: Agent) -> Iterator[str]:
    web.program.write("consul.json", '[{"key": "flags/imported", "flags": 7, "value": "b24="}]')
    for line in [
        "kv put flags/mode off",
        "kv put flags/mode on",
        "kv revert -dry-run flags/mode",
        "kv revert -to=1 flags/mode",
        "kv delete -dry-run -prefix flags/",
        "kv delete -prefix flags/",
        "kv history flags/mode",
        "kv revert -since=1h -prefix flags/",
        "kv import -replace -dry-run consul.json",
        "kv import -replace -copies=2 consul.json",
    ]:
        yield from command(web, f"{line} -format=json")
    yield from printed("serf kv export -data-dir", web.program.run("kv", "export", "-data-dir=web"))

    yield from response(web, "GET /v1/kv-history?key=flags/mode")
    with http(web, "GET /v1/kv/flags/imported") as value:
        yield from (f"GET /v1/kv/KEY: has the header {name.lower()}" for name in value.headers if "x-serf" in name.lower())
    with http(web, "GET /v1/kv-changes?prefix=flags/") as stream:
        for name, data in server_sent_events(stream, "synced"):
            yield from fields(f"GET /v1/kv-changes event {name}", data)


def status(web: Agent) -> Iterator[str]:
    def healthy_status() -> Any:
        document = json.loads(web.run("status", "-format=json").stdout)
        return document["healthy"] and document["values"]["agree"] and document

    document = until("the cluster is healthy", healthy_status)
    # The findings and the warnings depend on the machine.
    document["doctor"]["findings"].clear()
    document["problem_list"].clear()
    yield from fields("serf status", document)

    until("the cluster has its ID", lambda: json.loads(web.run("kv", "status", "-format=json").stdout)["cluster"])
    yield from printed("serf kv status", web.run("kv", "status", "-format=json"), with_values=False)
    yield from response(web, "GET /readyz")


def rpc_calls(web: Agent) -> Iterator[str]:
    with closing(Rpc(web)) as rpc:
        for name in ["maintenance-versions", "values-status"]:
            yield from fields(f"call {name}", calls.send(rpc, name, None), with_values=False)
        for name, body in CALLS:
            yield from calls.call(rpc, name, body)

        opened = yield from calls.call(rpc, "values-open-versions", {"prefix": "called/", "is_watch": False})
        yield from calls.call(rpc, "values-next", {"reader": opened["reader"]}, "of a list with versions")


def maintenance(web: Agent) -> Iterator[str]:
    # Members of two versions must choose the same member for a job, or it runs twice.
    for job in ["backup", "report", "cleanup", "renew", "vacuum", "mirror"]:
        yield from command(web, f"once -dry {job}")
    for site in ["ams", "fra"]:
        yield from command(web, f"once -where site={site} -majority=2 backup -- echo done")

    changes: list[tuple[str, str, list[Any]]] = [
        ("services -format=json weight shop blue=9", "weight", [1, 9]),
        ("services -format=json weight -node=db shop 0", "weight", [0, 9]),
        ("services -format=json weight shop 0", "weight", [0, 9]),
        ("services -format=json weight -node=db shop reset", "weight", [1, 9]),
        ("drain -format=json -node=db -service=shop -reason=disk on", "status", ["drained", "passing"]),
    ]
    for line, field, wanted in changes:
        yield from command(web, line)
        await_shop(web, field, wanted)
        yield from fields(f"instances after serf {line}", json.loads(get(web, "/v1/services/shop")))

    for route in ["DELETE db/drain?service=shop", "PUT db/drain?reason=disk", "DELETE db/drain", "PUT unknown/drain"]:
        yield from response(web, route.replace(" ", " /v1/members/"))
    for line in ["restart -format=json -node=db", "restart -format=json"]:
        yield from command(web, line)
