"""Runs a cluster with services and values, and states as facts what its commands, routes, scripts and metrics report."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any

import calls
import consul_api
import metrics
from clients import get, http, server_sent_events
from cluster import COMMON, RECORD, printed, response
from documents import fields
from facts import Sections, union
from program import HOST, Agent, Program, until

TTL = [{"ttl": "1h"}]
WEB = {
    "tags": {"role": "web"},
    "services": [{"name": "shop", "id": "shop-1", "port": 80, "weight": 2, "tags": ["v2"], "meta": {"a": "b"}, "checks": TTL}],
    "checks": [{"name": "disk", "run": "true"}],
    "event_handlers": ["kv:flags/=./record text"],
    "templates": [{"name": "state", "from": "state.j2"}],
    "consul_addr": f"{HOST}:0",
}
DB = {
    "tags": {"role": "db", "service": "sql", "port": "5432"},
    "services": [{"name": "jobs", "port": 9000, "checks": TTL}, {"name": "cache", "port": 6379}],
    "event_handlers": ["kv:flags/=./record json", "query:works=echo done", "query:fails=echo broken; exit 3"],
    "event_handler_json": True,
}
STATUSES = {"shop": "passing", "sql": "passing", "jobs": "failing", "cache": "drained"}
TEMPLATE = """{% for s in all_services() %}
{{ [s.name, s.id, s.node.name, s.addr, s.port, s.endpoint, s.weight, s.tags, s.meta, s.status, s.available] | tojson }}
{% endfor %}
{{ services("shop", tag="v2") | length }} {{ kv("flags/mode") }} {{ kv("none", default="off") }} {{ kv_list("flags/") | tojson }}
"""


def observe(program: Program) -> Sections:
    program.write("record", RECORD)
    (program.directory / "record").chmod(0o755)
    program.write("state.j2", TEMPLATE)
    (program.directory / "logo").write_bytes(b"\x89PNG")

    with ExitStack() as stack:
        web = stack.enter_context(program.agent("web", COMMON | WEB | storage("web")))
        db = stack.enter_context(program.agent("db", COMMON | DB | storage("db") | {"start_join": [web.gossip]}))
        prepared = {"commands": set(prepare(web, db))}

        reads = {
            "commands": set(reading_commands(web)),
            "HTTP": set(reading_routes(web)),
            "calls": set(calls.reads(web)),
            "Consul": set(consul_api.reads(web)),
            "variables": set(value_handlers(program)),
        }
        # Consul's API comes first, because it lists the whole node.
        writes = {
            "Consul": set(consul_api.writes(web)),
            "commands": set(writing_commands(web)),
            "HTTP": set(writing_routes(web)),
            "calls": set(calls.writes(web)),
            "Prometheus": set(metrics.prometheus(get(web, "/metrics"))),
        }
        rotations = {"commands": set(command(web, "keys -rotate -format=json")), "calls": set(calls.rotation(web))}
        return union(prepared, reads, writes, rotations)


def storage(name: str) -> dict[str, Any]:
    return {"data_dir": name, "keyring_file": f"{name}.keyring", "keyring_create": True}


def command(agent: Agent, line: str) -> Iterator[str]:
    """The facts about standard output. The notes on standard error may be reworded, and so may errors."""
    result = agent.run(*line.split())
    if result.returncode and not result.stdout.startswith("{"):
        yield f"serf {line}: exits with {result.returncode}"
    else:
        result.stderr = ""
        yield from printed(f"serf {line}", result)


def prepare(web: Agent, db: Agent) -> Iterator[str]:
    """Gives each service its status, and writes the values."""
    for mode in ["text", "json"]:
        until(f"the first run of the {mode} handler", partial(web.program.read, f"{mode}-kv-"))
    until("web has the services of db", lambda: web.run("services", "jobs").returncode == 0)

    yield from command(db, "services fail jobs -note=broken -format=json")
    yield from command(db, "drain -format=json -service=cache on")
    yield from command(web, "kv put -copies=2 -format=json flags/mode on")
    yield from command(web, "kv put -format=json -flags=7 -file=logo logo")

    def has_statuses() -> bool:
        lists = {name: json.loads(get(web, f"/v1/services/{name}")) for name in STATUSES}
        return all(isinstance(found, list) and found[0]["status"] == STATUSES[name] for name, found in lists.items())

    until("each service has its status", has_statuses)
    until("the check of the node passes", lambda: "failing" not in web.members()["web"]["tags"])
    until("the template has the state", lambda: all(word in get(web, "/v1/render/state") for word in ["failing", "drained"]))
    until("the history has the drain", lambda: "service-drained" in get(web, "/v1/history?node=db"))


def reading_commands(web: Agent) -> Iterator[str]:
    for line in [
        "services",
        "services -tag=v2",
        *(f"services {name}" for name in [*STATUSES, "unknown"]),
        "checks",
        "checks db",
        "checks -cluster",
        "kv get flags/mode",
        "kv get logo",
        "kv get unknown",
        "kv list",
        "query -results -service=jobs works",
        "query -results -where role=db fails",
    ]:
        name, *arguments = line.split()
        yield from command(web, " ".join([name, "-format=json", *arguments]))
    for line in ["kv get flags/mode", "kv list", "kv export flags/", "inventory -all -host=db", "inventory -list"]:
        yield from command(web, line)

    yield from printed("serf history db", web.run("history", "-format=json", "db"), with_values=False)
    yield f"serf doctor -health: exits with {web.run('doctor', '-health').returncode}"
    for line in web.run("render", "state.j2").stdout.splitlines():
        yield f"serf render state.j2: prints {line}"

    for line in ["services watch -format=json shop", "kv watch -format=json flags/", "kv watch flags/"]:
        name, *arguments = line.split()
        with web.program.start("watch", name, *web.flags(), *arguments):
            first = until(line, lambda: web.program.read("watch")).splitlines()[0]
        yield from fields(f"serf {line}", json.loads(first) if "json" in line else first)


def writing_commands(web: Agent) -> Iterator[str]:
    web.program.write("values.json", '{"values": [{"key": "imported/a", "value_base64": "/w==", "flags": 7}]}')
    web.program.write("service.json", '{"services": [{"name": "file", "port": 84}]}')
    for line in [
        "services register -name=flags -id=flags-1 -port=85 -address=127.11.0.2 -weight=3 -tag=v1 -meta a=b -ttl=1h",
        "services register service.json",
        "services pass flags-1 -check=ttl",
        "services deregister flags-1",
        "services deregister shop-1",
        "kv import values.json",
        "kv get imported/a",
        "kv delete -prefix imported/",
        "kv delete logo",
    ]:
        yield from command(web, f"{line} -format=json")


def reading_routes(web: Agent) -> Iterator[str]:
    for path in [
        "summary",
        "services",
        "services?tag=v2",
        "services/shop?available=true",
        "services/jobs",
        "services/unknown",
        "local/tags",
        "kv?prefix=flags/",
        "kv/unknown",
        "sd/prometheus?service=shop",
        "sd/prometheus?service=jobs&all=true",
        "sd/traefik?tag=v2",
    ]:
        yield from response(web, f"GET /v1/{path}")

    history = json.loads(get(web, "/v1/history?node=db"))
    yield from fields("GET /v1/history?node=db", history, with_values=False)
    changes = {entry["change"] for entry in history["entries"]} & {"joined", "service-failing", "service-drained"}
    yield from (f"GET /v1/history?node=db: has the change {change}" for change in changes)

    with http(web, "GET /v1/kv/logo") as value:
        yield f"GET /v1/kv/logo: responds with {value.read()!r} and the flags {value.headers['X-Serf-Flags']}"
    with http(web, "GET /v1/service-changes?name=shop") as stream:
        for name, data in server_sent_events(stream, "synced"):
            yield from fields(f"GET /v1/service-changes event {name}", data)


def writing_routes(web: Agent) -> Iterator[str]:
    requests: list[tuple[str, Any]] = [
        ("PUT local/services/http-1", {"name": "http", "port": 86, "checks": [{"ttl": "1h", "remove_after": "2h"}]}),
        ("PUT local/services/shop-1", {"name": "shop", "port": 86}),
        ("PUT local/services/http-1/fail?note=broken&check=ttl", None),
        ("PUT local/services/http-1/pass", None),
        ("PUT local/services/unknown/pass", None),
        ("PUT local/services/http-1/drain", None),
        ("DELETE local/services/http-1/drain", None),
        ("DELETE local/services/http-1", None),
        ("PATCH local/tags", {"rack": "7", "none": None}),
        ("PUT local/drain", None),
        ("DELETE local/drain", None),
        ("PUT kv/http/a?flags=7&copies=2", b"on"),
        ("PUT kv/http/a?cas=0", b"on"),
        ("DELETE kv/http/a", None),
    ]
    for request, body in requests:
        yield from response(web, request.replace(" ", " /v1/"), body)


def value_handlers(program: Program) -> Iterator[str]:
    for mode in ["text", "json"]:
        record = until(f"the {mode} handler has the value", partial(record_with_value, program, mode))
        lines, _, text = record.partition("\n\n")
        variables = dict(line.split("=", 1) for line in lines.splitlines() if not line.startswith("SERF_RPC_ADDR"))
        yield from fields(f"{mode} handler for kv, variable", variables)
        yield from fields(f"{mode} handler for kv, input", json.loads(text) if mode == "json" else text)


def record_with_value(program: Program, mode: str) -> str | None:
    record = program.read(f"{mode}-kv-")
    return record if "flags/mode" in record else None
