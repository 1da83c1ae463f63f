"""Starts an agent on the files that a released one has written, and states as facts what it finds there."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import consul_api
from cluster import COMMON
from discovery import command, storage
from documents import fields
from program import HOST, Program, until

LINES = ["kv export", "keys -list -format=json", "checks -format=json", "services -format=json"]


def observe(program: Program, fixtures: Path) -> Iterator[str]:
    shutil.copytree(fixtures, program.directory, dirs_exist_ok=True)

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
