"""States as facts the settings of the manual, and what the agent reads from each release's files, from variables and from flags."""

import json
import re
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from program import Program

KEY = "MDEyMzQ1Njc4OWFiY2RlZg=="
HERE = Path(__file__).resolve().parent
# A test of serfdom-config keeps the tables of this page equal to the code.
REFERENCE = HERE.parent / "docs/reference/configuration.md"
# Each command line has its own run. `-syslog` stays off, because the check would open the socket of this machine.
FLAGS = [
    "-bind=127.0.0.1:1001 -iface=lo -advertise=192.0.2.1:1002 -discover=east -mdns-iface=lo -mdns-disable-ipv4",
    f"-mdns-disable-ipv6 -encrypt={KEY} -event-handler=user=one -event-handler=query=two -replay",
    "-encrypt-file=key -join=192.0.2.2 -join=192.0.2.3 -retry-join=192.0.2.4 -retry-join=192.0.2.5",
    "-keyring-file=keyring.json -retry-interval=7s -retry-max=8 -rejoin -snapshot=snapshot -tags-file=tags.json",
    "-log-level=warn -log-format=json -node=web-1 -profile=wan -protocol=4 -rpc-addr=127.0.0.1:1003",
    "-http-addr=127.0.0.1:1004 -dns-addr=127.0.0.1:1005 -tag a=b -tag c=d -role=web -syslog=false",
    "-disable-compression -broadcast-timeout=9s",
    "-data-dir=data -consul-addr=127.0.0.1:1008 -consul-config-dir=consul.d -consul-datacenter=east",
    "-site=ams -zone=ams-1 -site-failover=fra -site-failover=lon -local-minimum=2",
    "-disable-remote-maintenance",
    "-config-file=directory/a.json",
    "-config-dir=directory",
]
VARIABLES = [
    {"SERF_TAGS": "role=web,rack=7", "SERF_RETRY_JOIN": "192.0.2.1,192.0.2.2", "SERF_EVENT_HANDLERS": "user,query=cat"},
    {"SERF_ENCRYPT_KEY_FILE": "key", "SERF_RPC_AUTH_FILE": "key", "SERF_TAGS_FILE": "tags.json"},
]


def observe(program: Program) -> Iterator[str]:
    yield from documented(REFERENCE.read_text())

    for folder in sorted(HERE.glob("*/files")):
        shutil.copytree(folder, program.directory, dirs_exist_ok=True)
    added_keys = sorted(file.name for file in program.directory.glob("added-keys*.json"))
    program.write("key", KEY)
    # Without a key, a `deploy` setting is only valid on loopback.
    program.write("loopback.json", '{"bind": "127.0.0.1"}')
    (program.directory / "directory").mkdir()
    program.write("directory/a.json", '{"node_name": "a", "profile": "wan"}')
    program.write("directory/b.json", '{"node_name": "b"}')

    for name in ["every-key.json", "lowest-values.json", "highest-values.json", "stored-files.json", *added_keys]:
        for key, value, _ in listed(program, f"-config-file={name}"):
            yield f"setting {key}: accepts {value}"

    for key, value, _ in listed(program, "-config-file=comments.json"):
        yield f"file with comments: sets {key} to {value}"

    files = [json.loads((program.directory / name).read_text()) for name in ["every-key.json", *added_keys]]
    for keys in files:
        program.write("upper-case.json", json.dumps({key.upper(): value for key, value in keys.items()}))
        yield from (f"setting {key}: has any case" for key, _, _ in listed(program, "-config-file=upper-case.json"))
    nulls = {key: None for keys in files for key in keys} | {"gossip": dict.fromkeys(files[0]["gossip"])}
    program.write("null.json", json.dumps(nulls))
    if program.run("agent", "-check-config", "-config-file=null.json").returncode == 0:
        yield "every setting: accepts null"

    for variables in [*(as_variables(keys, "SERF") for keys in files), *VARIABLES]:
        for key, value, source in listed(program, variables=variables | {"SERF_CONFIG_ENV": "true"}):
            if source in variables:
                yield f"variable {source}: sets {key} to {value}"

    for line in FLAGS:
        for key, value, source in listed(program, *line.split()):
            yield f"serf agent {source if source.startswith('-') else line}: sets {key} to {value}"
    for key, value, source in listed(program, "-config-env", variables={"SERF_PROFILE": "wan"}):
        if source == "SERF_PROFILE":
            yield f"serf agent -config-env: sets {key} to {value}"


def documented(page: str) -> Iterator[str]:
    """The tables of `gossip` have no column for reloads."""
    tables = page.partition("\n## The profile")[0]
    for key, kind, default, reloads in re.findall(r"(?m)^\| `([\w.]+)` \| (.*?) \| (.*?) \| (?:(yes|–) \| )?.* \|$", tables):
        yield f"setting {key}: takes {kind}"
        if default:
            yield f"setting {key}: has the default {default}"
        if reloads == "yes":
            yield f"setting {key}: is reloaded"


def listed(program: Program, *flags: str, variables: dict[str, str] | None = None) -> list[tuple[str, str, str]]:
    """The key, value and source of each setting of a valid configuration."""
    result = program.run("agent", "-check-config", "-config-file=loopback.json", *flags, variables=variables)
    if result.returncode:
        print(f"serf agent -check-config {' '.join(flags)}\n{result.stdout}{result.stderr}".partition("Usage:")[0], file=sys.stderr)
        return []
    found = re.findall(r"(?m)^    (\S+) = (.*?)  \(([^;,)]+)", result.stdout)
    return [(key, value, source) for key, value, source in found if not source.startswith("loopback.json")]


def as_variables(settings: dict[str, Any], prefix: str) -> dict[str, str]:
    variables: dict[str, str] = {}
    for key, value in settings.items():
        name = f"{prefix}_{key.upper()}"
        if key in ["gossip", "mdns"]:
            variables |= as_variables(value, name)
        else:
            variables[name] = value if isinstance(value, str) else json.dumps(value)
    return variables
