"""Runs two agents, and states as facts their routes and metrics, the JSON of the commands, and the variables of scripts."""

import json
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import metrics
import routes
from program import HOST, Agent, Program, until

REFERENCE = Path(__file__).resolve().parent.parent / "docs/reference"
COMMON = {
    "encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg==",
    "keyring_create": True,
    "rpc_auth": "a-token-for-the-test",
    # A loaded machine must not make a member unreachable or failed, or a query time out.
    "gossip": {"observers": 0, "suspicion_mult": 10, "query_timeout_mult": 30, "coalesce_period": "0s", "user_coalesce_period": "0s"},
}
WEB = {
    "tags": {"role": "web"},
    "checks": [{"name": "disk", "run": "true"}],
    "services": [{"name": "shop", "port": 80, "tags": ["blue"], "deploy": {"run": "sh record.sh deploy", "drain_time": "0s"}}],
    "templates": [{"from": "names.j2", "to": "names", "check": "sh record.sh template"}],
    "event_handlers": [f"{event}=sh record.sh {event.partition(':')[0]}" for event in ["user", "query:load", "kv:flags/"]],
    "dns_addr": f"{HOST}:0",
    "consul_addr": f"{HOST}:0",
}
SCRIPTS = ["deploy", "template", "user", "query", "kv"]
# The rename makes the file appear complete.
RECORD = 'env >"$1.new" && mv "$1.new" "$1.env"; echo done'
# They run in this order on web, with -format=json. The failing check gives the reports a problem to list.
COMMANDS = [
    "members",
    "info",
    "rtt web db",
    "reachability",
    "keys -list",
    "tags -set rack=7",
    "event -coalesce=false purge x",
    "event -dry-run purge x",
    "query -early -node=web load x",
    "query -results -node=web load x",
    "kv put -copies=2 -flags=7 flags/mode off",
    "kv put -copies=2 flags/mode on",
    "kv get flags/mode",
    "kv list",
    "kv export",
    "kv history flags/mode",
    "kv revert -to=1 flags/mode",
    "kv status",
    "kv delete flags/mode",
    "deploy -healthy-time=0 shop v1",
    "deploy shop",
    "services register -name=jobs -port=9000 -ttl=1h",
    "services pass jobs",
    "services weight jobs 2",
    "services fail jobs -note=broken",
    "services minimum shop 1",
    "services",
    "services shop",
    "checks",
    "status",
    "doctor -health",
    "history",
    "drain -node=db on",
    "drain off",
    "reload",
    "restart -node=db",
    "keys -rotate",
]
TYPES = {str: "text", bool: "a boolean", int: "a number", float: "a number", list: "a list", dict: "an object"}


def observe(program: Program, recorded: set[str] | None) -> Iterator[str]:
    """Without recorded facts, it leaves out the fields and variables that the manual doesn't name."""
    program.write("record.sh", RECORD)
    program.write("names.j2", "{{ members() | length }}")

    with (
        metrics.Collector() as collector,
        program.agent("web", settings("web") | WEB | {"statsite_addr": collector.address}) as web,
        program.agent("db", settings("db") | {"start_join": [web.gossip]}),
    ):
        until("both members have coordinates", lambda: web.run("rtt", "web", "db").returncode == 0)
        for line in COMMANDS:
            yield from command(web, line, is_recording=recorded is None)
        yield from script_variables(program, is_recording=recorded is None)
        yield from routes.observe(json.loads(web.get("/v1/openapi.json")))

        until("the metrics have a problem", lambda: "\nserf_problem{" in web.get("/metrics"))
        yield from metrics.prometheus(web.get("/metrics"))
        yield from collector.facts(recorded)


def settings(name: str) -> dict[str, Any]:
    return COMMON | {"data_dir": name, "keyring_file": f"{name}.keyring"}


def command(agent: Agent, line: str, is_recording: bool) -> Iterator[str]:
    name, *arguments = line.split()
    result = agent.run(name, "-format=json", *arguments)
    yield f"serf {line}: exits with {result.returncode}"

    section = (REFERENCE / "commands.md").read_text().partition(f"\n## {name}\n")[2].partition("\n## ")[0]
    documented = set(re.findall(r'(?<=["`])\w+(?=["`])', section))
    for document in documents(result.stdout):
        for path, kind in fields(document):
            if not is_recording or documented.issuperset(re.findall(r"\w+", path)):
                yield f"serf {line}, field {path}: is {kind}"


def documents(text: str) -> Iterator[Any]:
    """A command prints one document, or one in each line."""
    while (text := text.strip()).startswith(("{", "[")):
        document, end = json.JSONDecoder().raw_decode(text)
        yield document
        text = text[end:]


def fields(value: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """The path and the type of each field that isn't null."""
    if isinstance(value, dict):
        for key, field in value.items():
            if field is not None:
                yield f"{path}.{key}", TYPES[type(field)]
            yield from fields(field, f"{path}.{key}")
    elif isinstance(value, list):
        for item in value:
            yield from fields(item, f"{path}[]")


def script_variables(program: Program, is_recording: bool) -> Iterator[str]:
    documented = re.findall(r"SERF\w+", "".join(page.read_text() for page in REFERENCE.glob("*.md")))
    for script in SCRIPTS:
        environment = until(f"the script for {script} has run", partial(program.read, f"{script}.env"))
        names = set(re.findall(r"(?m)^(SERF\w+)=", environment)) - program.environment().keys()
        yield from (f"script for {script}: gets {name}" for name in names if not is_recording or name in documented)
