"""Runs three members of one service, and states as facts what selectors, dry runs, shares and subscriptions report."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import Any

import calls
import consul_api
from clients import Rpc, get
from cluster import COMMON, KEYS, response
from discovery import command, storage
from documents import fields
from facts import Sections
from operations import await_shop
from program import HOST, Agent, Program, until

# The rack of each member, and the tag of its instance of `shop`.
MEMBERS = {"web-1": ("7", "blue"), "web-2": ("7", "blue"), "web-3": ("8", "green")}
SELECTORS = ["-node=web-1 -node=web-3", "-where rack=7", "-where rack=* -node=web-2"]
DRY_RUNS = [
    "event -dry-run deploy v1",
    "event -dry deploy v1",
    "query -dry-run -service=shop load",
    "query -dry-run -at-a-time=2 deploy v1",
    "restart -dry-run -cluster -at-a-time=2",
    "keys -dry-run -rotate -exclude=web-3",
    f"keys -dry-run -install={KEYS[1]}",
    "services weight -dry-run shop green=10%",
    "services weight -dry-run shop blue=3",
]
QUESTIONS: list[Any] = [
    {"Count": {"rack": "7"}},
    {"Rows": {"query": "Members", "skip": 2}},
    {"Rows": {"query": {"Instances": {"name": "shop", "tag": "green", "member_tags": [["rack", "8"]], "only_available": True}}, "skip": 0}},
    {"Rows": {"query": {"Value": {"key": "flags/mode"}}, "skip": 0}},
    {"Rows": {"query": {"Values": {"prefix": "flags/"}}, "skip": 0}},
]


def observe(program: Program) -> Sections:
    with ExitStack() as stack:
        agents: list[Agent] = []
        for name, (rack, colour) in MEMBERS.items():
            settings = {
                "tags": {"rack": rack},
                "services": [{"name": "shop", "port": 80, "tags": [colour]}],
                "start_join": [agent.gossip for agent in agents],
                "consul_addr": f"{HOST}:0",
            }
            agents.append(stack.enter_context(program.agent(name, COMMON | settings | storage(name))))
        web = agents[0]
        await_shop(web, "status", ["passing"] * 3)

        return {
            "dry runs": set(dry_runs(web)),
            "subscriptions": {*template_calls(web), *service_calls(web)},
            "selectors": set(changes(web)),
            "versions of values": set(reverts(web)),
            "Consul": set(check_timings(web)),
        }


def json_lines(agent: Agent, line: str) -> Iterator[str]:
    """The facts about a command that prints one document, or one in each line."""
    name, *arguments = line.split()
    result = agent.run(name, "-format=json", *arguments)
    yield f"serf {line}: exits with {result.returncode}"

    rest = result.stdout.strip() if result.returncode == 0 else ""
    number = 0
    while rest:
        document, end = json.JSONDecoder().raw_decode(rest)
        number += 1
        yield from fields(f"serf {line}, document {number}", document)
        rest = rest[end:].strip()


def dry_runs(web: Agent) -> Iterator[str]:
    for selector in [*SELECTORS, "-service=shop -where rack=8"]:
        members = json.loads(web.run("members", "-format=json", *selector.split()).stdout)["members"]
        yield f"serf members {selector}: lists {[member['name'] for member in members]}"
    for selector in SELECTORS:
        for line in [f"restart -dry-run {selector}", f"drain -dry-run {selector} on", f"services weight -dry-run {selector} shop 2"]:
            yield from json_lines(web, line)
    for line in DRY_RUNS:
        yield from json_lines(web, line)

    instances = json.loads(get(web, "/v1/services/shop"))
    yield f"instances after the dry runs: are {[(instance['status'], instance['weight']) for instance in instances]}"

    for line in ["query reboot -node=web-2", "leave web-2", "drain -service=a -service=b on"]:
        yield f"serf {line}: exits with {web.run(*line.split()).returncode}"
    yield from json_lines(web, "event -- deploy -dry-run")


def template_calls(web: Agent) -> Iterator[str]:
    until("web can write", lambda: web.run("kv", "put", "flags/mode", "off").returncode == 0)
    with closing(Rpc(web)) as rpc:
        yield from calls.call(rpc, "templates-begin", {"may_use_values": True})
        for question in QUESTIONS:
            yield from calls.call(rpc, "templates-ask", question)

        web.run("kv", "put", "flags/mode", "on")
        yield from fields("call templates-wait", calls.send(rpc, "templates-wait", None), with_values=False)


def service_calls(web: Agent) -> Iterator[str]:
    with closing(Rpc(web)) as rpc:
        opened = yield from calls.call(rpc, "services-open", {"name": "shop", "tags": ["green"]})
        yield from calls.call(rpc, "values-next", {"reader": opened["reader"]}, "of a watch of services")

        digest, instances = calls.send(rpc, "services-in-rotation", ["shop", None])
        yield from fields("call services-in-rotation, digest", digest, with_values=False)
        yield from fields("call services-in-rotation, instances", instances)


def changes(web: Agent) -> Iterator[str]:
    steps: list[tuple[str, str, list[Any]]] = [
        ("drain -where rack=7 -service=shop -all-instances on", "status", ["drained", "drained", "passing"]),
        ("drain -node=web-1 -node=web-2 -service=shop off", "status", ["passing"] * 3),
        ("services weight -where rack=7 shop 4", "weight", [4, 4, 1]),
        ("services weight shop green=50%", "weight", [1, 1, 2]),
    ]
    for line, field, wanted in steps:
        yield from json_lines(web, line)
        await_shop(web, field, wanted)

    for route in ["PUT web-3/weight?service=shop&weight=5", "DELETE web-3/weight?service=shop", "PUT web-3/weight?service=unknown&weight=5"]:
        yield from response(web, route.replace(" ", " /v1/members/"))


def reverts(web: Agent) -> Iterator[str]:
    bodies: dict[str, Any] = {
        "an earlier version": {"key": "flags/mode", "version": 1},
        "an unknown version": {"key": "flags/mode", "version": 9},
        "another time": {"key": "flags/mode", "version": 1, "time": "2000-01-01T00:00:00.000Z"},
    }
    for label, body in bodies.items():
        yield from (f"{label}, {fact}" for fact in response(web, "POST /v1/kv-revert", body))
    yield from command(web, "kv get flags/mode")

    yield from response(web, "PUT /v1/kv/-?full_key=a//b", b"on")
    yield from consul_api.response(consul_api.listener(web), "GET kv/a//b?raw")


def check_timings(web: Agent) -> Iterator[str]:
    api = consul_api.listener(web)
    check = {"ID": "port", "Name": "Port", "TCP": web.rpc, "Interval": "1h", "Timeout": "30s"}
    yield from consul_api.response(api, "PUT agent/check/register", check, " with timings")

    found = until("the check", lambda: json.loads(get(api, "/v1/agent/checks")).get("port"))
    yield from fields("Consul GET agent/checks with timings", {key: found[key] for key in ["Interval", "Timeout"]})
