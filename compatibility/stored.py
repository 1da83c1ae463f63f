"""Starts an agent on the files that a released one has written, and states as facts what it finds there."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import consul_api
from clients import get
from cluster import COMMON
from discovery import command, storage
from documents import fields
from program import HOST, Program, until

LINES = ["kv export", "keys -list -format=json", "checks -format=json", "services -format=json"]


def copy(fixtures: Path, program: Program) -> None:
    # The copies get the present time. With that of the checkout, `last-report` would let the `ttl` checks expire.
    shutil.copytree(fixtures, program.directory, copy_function=shutil.copyfile, dirs_exist_ok=True)


def observe(program: Program, fixtures: Path) -> Iterator[str]:
    copy(fixtures, program)

    with program.agent("web", COMMON | storage("web") | {"consul_addr": f"{HOST}:0"}) as web:
        until("the agent has its state", lambda: not any(web.run(*line.split()).returncode for line in LINES))
        for line in [*LINES, "services -format=json jobs", "services -format=json cache"]:
            yield from command(web, line)
        for path in ["agent/services", "agent/checks"]:
            yield from consul_api.response(consul_api.listener(web), f"GET {path}")
        yield from fields("tags", web.members()["web"]["tags"])

        # The agent rewrites the file. It then has what the agent has read, and the defaults of a new service.
        web.run("services", "register", "-name=defaults", "-port=1", "-ttl=1h")
        yield from fields("services.json", json.loads((program.directory / "web/services.json").read_text()))

        # Neither name is a member, but the file `.exclusion` has the second.
        for name in ["unknown", "db"]:
            yield f"serf keys -rotate -exclude={name}: exits with {web.run('keys', '-rotate', f'-exclude={name}').returncode}"


def observe_cluster(program: Program, fixtures: Path) -> Iterator[str]:
    """Starts two of three members after a crash of all. The third stays away."""
    copy(fixtures, program)
    history = program.read("web/history.log")

    with program.agent("web", COMMON | storage("web") | {"consul_addr": f"{HOST}:0"}) as web:
        # These come before db starts, which could otherwise make up for what web has not read.
        yield from command(web, "kv export")
        for line in ["kv history flags/mode", "kv history gone", "kv history old/a"]:
            yield from (f"serf {line}: prints {text}" for text in web.run(*line.split()).stdout.splitlines())
        for entry in json.loads(get(web, "/v1/history"))["entries"]:
            if entry["time"] in history:
                yield from fields(f"history at {entry['time']}", entry)

        with program.agent("db", COMMON | storage("db") | {"start_join": [web.gossip]}):
            until("web is ready", lambda: "error" not in json.loads(get(web, "/readyz")))
            until("web has the services of db", lambda: web.run("services", "sql").returncode == 0)
            for name in ["", "jobs", "cache", "sql"]:
                yield from command(web, f"services -format=json {name}".strip())
            for path in ["agent/services", "agent/checks"]:
                yield from consul_api.response(consul_api.listener(web), f"GET {path}")
