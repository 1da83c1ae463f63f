"""States the responses of Consul's API as facts."""

import dataclasses
import json
from collections.abc import Iterator
from functools import partial
from typing import Any

from clients import get, http
from documents import fields
from program import Agent, until

READS = """
    agent/self agent/members agent/services agent/checks agent/service/shop-1 agent/service/unknown
    catalog/datacenters catalog/nodes catalog/nodes?node-meta=role:db catalog/node/db catalog/node/unknown
    catalog/services catalog/service/shop catalog/service/shop?tag=v1 catalog/service/shop?near=_agent&stale&dc=dc1
    health/service/shop health/service/jobs health/service/jobs?passing health/service/cache health/service/unknown
    health/checks/jobs health/node/db health/state/critical health/state/any?node-meta=role:web
    kv/flags/mode kv/flags/mode?raw kv/logo kv/unknown kv/flags?recurse kv/?keys&separator=/
    status/leader status/peers
    catalog/services?dc=other catalog/services?filter=x catalog/services?index=x catalog/services?index=1&wait=1ms
    session/list acl/tokens query
""".split()  # noqa: SIM905
# Every key that the agent reads, but for those of checks that connect.
SERVICE = {
    "ID": "consul-1",
    "Name": "registered",
    "Address": "shop.example",
    "Port": 82,
    "Tags": ["v1"],
    "Meta": {"team": "shop"},
    "Weights": {"Passing": 3, "Warning": 2},
    "TaggedAddresses": {"wan": {"Address": "192.0.2.1", "Port": 83}},
    "EnableTagOverride": True,
    "Check": {"CheckID": "alive", "Name": "Alive", "Notes": "a note", "TTL": "1h", "DeregisterCriticalServiceAfter": "2h"},
}
CHECK = {"ID": "added", "Name": "Added", "ServiceID": "consul-1", "TTL": "1h", "Status": "passing"}
# Each row has a request with its body, and the path that shows its effect.
WRITES: list[tuple[str, Any, str]] = [
    ("PUT agent/service/register", SERVICE, "agent/service/consul-1"),
    ("PUT agent/check/register", CHECK, "agent/checks"),
    ("PUT agent/check/pass/alive?note=fine", None, "agent/checks"),
    ("PUT agent/check/warn/alive?note=slow", None, "agent/checks"),
    ("PUT agent/check/fail/alive?note=broken", None, "agent/checks"),
    ("PUT agent/check/update/alive", {"Status": "passing", "Output": "repaired"}, "agent/checks"),
    ("PUT agent/check/deregister/added", None, "agent/checks"),
    ("PUT agent/service/maintenance/consul-1?enable=true&reason=upgrade", None, "agent/checks"),
    ("PUT agent/service/deregister/consul-1", None, "agent/services"),
    ("PUT agent/maintenance?enable=true&reason=kernel", None, "agent/checks"),
    ("PUT agent/maintenance?enable=false", None, "agent/checks"),
    ("PUT kv/consul/a?flags=7", b"on", "kv/consul/a"),
    ("DELETE kv/consul/a", None, "kv/consul/a"),
    ("PUT kv/consul/b", b"\xff", "kv/consul/b"),
    ("DELETE kv/consul/?recurse", None, "kv/consul/b"),
]
REFUSALS = ["PUT kv/lock?cas=0", "PUT kv/lock?acquire=x", "PUT session/create", "PUT txn", "PUT agent/check/pass/unknown"]


def listener(agent: Agent) -> Agent:
    return dataclasses.replace(agent, http=agent.address("Consul"))


def response(api: Agent, request: str, body: Any = None, after: str = "") -> Iterator[str]:
    subject = f"Consul {request}{after}"
    with http(api, request.replace(" ", " /v1/"), body) as answer:
        text = answer.read().decode()
    yield f"{subject}: responds with {answer.status}"
    yield from (f"{subject}: has the header {name.lower()}" for name in answer.headers if "x-consul" in name.lower())

    if answer.status == 200 and text:
        is_json = answer.headers.get_content_type() == "application/json"
        yield from fields(subject, json.loads(text) if is_json else text)


def reads(web: Agent) -> Iterator[str]:
    api = listener(web)
    for path in READS:
        yield from response(api, f"GET {path}")

    stranger = dataclasses.replace(api, token="x")
    yield from response(stranger, "GET status/leader", after=" with a wrong token")
    yield from response(stranger, f"GET status/leader?token={web.token}")


def writes(web: Agent) -> Iterator[str]:
    api = listener(web)
    for request, body, path in WRITES:
        before = get(api, f"/v1/{path}")
        yield from response(api, request, body)
        until(f"the effect of {request}", partial(has_changed, api, path, before))
        yield from response(api, f"GET {path}", after=f" after {request}")

    for request in REFUSALS:
        yield from response(api, request)


def has_changed(api: Agent, path: str, before: str) -> bool:
    return get(api, f"/v1/{path}") != before
