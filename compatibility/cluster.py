"""Runs a small cluster, and states as facts what its agents respond, print, measure and pass to scripts."""

import dataclasses
import json
import os
import pty
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial
from typing import Any

import documents
import metrics
from clients import EVENT_STREAM, Rpc, get, http, server_sent_events
from documents import fields
from facts import Sections
from program import HOST, TIMEOUT, Agent, Program, until

KEYS = ["MDEyMzQ1Njc4OWFiY2RlZg==", "YWJjZGVmZ2hpamtsbW5vcA=="]
TOKEN = "a-token-for-the-test"
COMMON = {
    "encrypt_key": KEYS[0],
    "rpc_auth": TOKEN,
    # A loaded machine must not make a member unreachable or failed, or a query time out.
    "gossip": {
        "observers": 0,
        "suspicion_mult": 10,
        "query_timeout_mult": 30,
        "coalesce_period": "0s",
        "user_coalesce_period": "0s",
    },
}
# The variables of a script, and its input. The rename makes the file appear complete.
RECORD = """#!/bin/sh
name=$1-$SERF_EVENT-$SERF_USER_EVENT$SERF_QUERY_NAME
{ env | grep ^SERF_; echo; cat; } >"$name.new" && mv "$name.new" "$name"
echo pong
"""
# Some metrics are sent once in ten seconds.
STATSD_PERIOD = 11


def observe(program: Program, baseline: Sections | None) -> Sections:
    program.write("record", RECORD)
    (program.directory / "record").chmod(0o755)
    program.write("names.j2", "{% for m in members() %}{{ m.name }}\n{% endfor %}")

    with ExitStack() as stack:
        collector = stack.enter_context(metrics.Collector())
        systemd = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        systemd.bind(str(program.directory / "notify"))
        systemd.settimeout(TIMEOUT)
        web_settings = {
            "tags": {"role": "web", "port": "8080"},
            "event_handlers": ["member-join,user,query:ping,query:load=./record text"],
            "checks": [{"name": "disk", "run": "true"}],
            "templates": [{"name": "names", "from": "names.j2", "to": "names", "check": 'cp "$SERF_FILE" checked'}],
            "snapshot_path": "web.snapshot",
            "statsite_addr": collector.address,
        }
        db_settings = {"tags": {"role": "db"}, "event_handlers": ["./record json"], "event_handler_json": True}
        web = stack.enter_context(program.agent("web", COMMON | web_settings))
        db = stack.enter_context(program.agent("db", COMMON | db_settings, {"NOTIFY_SOCKET": systemd.getsockname()}))

        sections = {"commands": set(command(web, "join", db.gossip))}
        for agent in [web, db]:
            await_cluster(agent)
        sections["OpenAPI"] = set(documents.openapi(json.loads(get(web, "/v1/openapi.json"))))
        sections["HTTP"] = set(http_responses(web))
        sections["RPC"] = set(rpc_responses(web, db))
        sections["commands"].update(commands(web))
        sections["variables"] = {*command_variables(web), *script_variables(program)}
        until("the agent has sent READY=1", lambda: b"READY=1" in systemd.recv(4096))
        sections["variables"].add("variable NOTIFY_SOCKET: receives READY=1")
        sections["events"] = set(events(web, db))

        sections["Prometheus"] = set(metrics.prometheus(get(web, "/metrics")))
        sections["statsd"] = statsd(program, collector, baseline)
        return sections


def await_cluster(agent: Agent) -> None:
    def is_complete() -> bool:
        members = agent.members()
        return len(members) == 2 and all("failing" not in member["tags"] for member in members.values())

    until("both members are available", is_complete)
    until("both members have coordinates", lambda: agent.run("rtt", "web", "db").returncode == 0)
    until("the template has both members", lambda: agent.program.read("names") == "db\nweb\n")


def response(agent: Agent, route: str, body: Any = None) -> Iterator[str]:
    with http(agent, route, body) as answer:
        media_type = answer.headers.get("Content-Type", "nothing").partition(";")[0]
        text = answer.read().decode()
    yield f"{route}: responds with {answer.status} and {media_type}"
    if media_type == "application/json":
        yield from fields(route, json.loads(text))
    elif "/render/" in route:
        yield from fields(route, text)


def http_responses(web: Agent) -> Iterator[str]:
    for path in [
        "/",
        "/healthz",
        "/metrics",
        "/v1/members",
        "/v1/members?name=w.*",
        "/v1/members?status=failed",
        "/v1/members?tag=role=db",
        "/v1/info",
        "/v1/coordinates",
        "/v1/coordinates?node=db",
        "/v1/rtt?node=db",
        "/v1/rtt?node=web&other=db",
        "/v1/rtt?node=unknown",
        "/v1/sd/prometheus",
        "/v1/sd/prometheus?where=role=db&port=9100&all=true",
        "/v1/sd/traefik",
        "/v1/sd/traefik?where=role=web&port=81&by=port",
        "/v1/render/names",
    ]:
        yield from response(web, f"GET {path}")
    yield from (f"wrong token, {fact}" for fact in response(dataclasses.replace(web, token="x"), "GET /v1/members"))
    yield from response(web, "POST /v1/events", {"name": "first", "payload_base64": "djE=", "coalesce": False})

    query = {"name": "ping", "payload": "x", "filter_nodes": ["web"], "filter_tags": {"role": "web"}}
    query_with_acks = query | {"request_ack": True, "relay_factor": 0, "timeout": 30}
    yield from response(web, "POST /v1/queries", query_with_acks)
    with http(web, "POST /v1/queries", query_with_acks, EVENT_STREAM) as answer:
        for name, data in server_sent_events(answer, "done"):
            yield from fields(f"POST /v1/queries event {name}", data)


def rpc_responses(web: Agent, db: Agent) -> Iterator[str]:
    with closing(Rpc(web)) as rpc:
        for name, body in [
            ("members", None),
            ("members-filtered", {"Tags": {"role": "db"}, "Status": "alive", "Name": "d."}),
            ("join", {"Existing": [db.gossip], "Replay": False}),
            ("stats", None),
            ("get-coordinate", {"Node": "db"}),
            ("install-key", {"Key": KEYS[1]}),
            ("use-key", {"Key": KEYS[0]}),
            ("list-keys", None),
            ("remove-key", {"Key": KEYS[1]}),
        ]:
            rpc.send(name, body)
            yield from fields(f"RPC {name}", rpc.read())
        header = rpc.send("event", {"Name": "second", "Payload": b"v2", "Coalesce": False})
        yield from fields("RPC header", header)

    with closing(Rpc(web)) as rpc:
        rpc.send("monitor", {"LogLevel": "INFO"})
        yield from fields("RPC monitor", rpc.record())

    with closing(Rpc(web)) as asker, closing(Rpc(web)) as responder:
        responder.send("stream", {"Type": "query:ask"})
        filters = {"FilterNodes": ["web"], "FilterTags": {"role": "web"}}
        options = {"RequestAck": True, "RelayFactor": 0, "Timeout": 30 * 10**9}
        asker.send("query", {"Name": "ask", "Payload": b"x", **filters, **options})
        query = responder.record()
        yield from fields("RPC stream query", query)
        responder.send("respond", {"ID": query["ID"], "Payload": b"y"})
        for _ in ["ack", "response"]:
            record = asker.record()
            yield from fields(f"RPC query {record['Type']}", record)

    with closing(Rpc(web)) as rpc:
        rpc.send("query", {"Name": "ask", "FilterNodes": ["unknown"], "Timeout": 10**8})
        yield from fields("RPC query done", rpc.record())


def printed(subject: str, result: subprocess.CompletedProcess[str], with_values: bool = True) -> Iterator[str]:
    yield f"{subject}: exits with {result.returncode}"
    try:
        yield from fields(subject, json.loads(result.stdout), with_values)
    except json.JSONDecodeError:
        yield f"{subject}: prints {(result.stdout + result.stderr)[:200]!r}"


def command(agent: Agent, name: str, *arguments: str, with_values: bool = True) -> Iterator[str]:
    shown = ["ADDRESS" if argument.startswith(HOST) else argument for argument in arguments]
    result = agent.run(name, "-format=json", *arguments)
    return printed(" ".join(["serf", name, *shown]), result, with_values)


def commands(web: Agent) -> Iterator[str]:
    for line in [
        "members",
        "members -name=w.* -detailed",
        "members -status=failed",
        "members -tag role=db",
        "info",
        "rtt web db",
        "reachability",
        "keys -list",
        f"keys -install={KEYS[1]}",
        f"keys -use={KEYS[0]}",
        f"keys -remove={KEYS[1]}",
        "event -coalesce=false deploy v3",
        "query -early -node=db load x",
        "query -early -no-ack -tag role=web load x",
        "query -at-a-time=1 -stop-on-failure -node=db load x",
        "query -at-a-time=1 -timeout=100ms -node=web unanswered",
    ]:
        yield from command(web, *line.split())
    for line in ["inventory -list", "inventory -all", "inventory -host=db"]:
        yield from printed(f"serf {line}", web.run(*line.split()))
    for line in ["version", "keygen", "simulate -nodes=3 -runs=1 -rest=1s"]:
        yield from printed(f"serf {line}", web.program.run(*line.split(), "-format=json"), with_values=False)

    with web.program.start("watch", "members", *web.flags(), "-watch", "-format=json", "-name=db"):
        first_list = until("the first list", lambda: web.program.read("watch")).splitlines()[0]
        yield from fields("serf members -watch", json.loads(first_list))


def command_variables(web: Agent) -> Iterator[str]:
    program = web.program
    program.write("token", TOKEN)
    for name, value in [("SERF_RPC_AUTH", TOKEN), ("SERF_RPC_AUTH_FILE", "token")]:
        if program.run("members", variables={"SERF_RPC_ADDR": web.rpc, name: value}).returncode == 0:
            yield f"variable {name}: authenticates to the agent at SERF_RPC_ADDR"
    if not program.run("members", variables={"SERF_ERRORS_STDERR": "1"}).stdout:
        yield "variable SERF_ERRORS_STDERR: keeps errors out of standard output"

    for variables in [{"TERM": "xterm"}, {"TERM": "dumb"}, {"TERM": "xterm", "NO_COLOR": "1"}]:
        reader, terminal = pty.openpty()
        subprocess.run([program.path, "members", *web.flags()], env=variables, stdout=terminal, check=True)
        has_colours = b"\x1b[" in os.read(reader, 4096)
        os.close(reader)
        os.close(terminal)
        setting = " ".join(f"{name}={value}" for name, value in variables.items())
        yield f"variables {setting}: a terminal gets {'colours' if has_colours else 'no colours'}"


def script_variables(program: Program) -> Iterator[str]:
    if program.read("checked"):
        yield "variable SERF_FILE: names the new file of a template"
    for mode in ["text", "json"]:
        for event in ["member-join-", "user-deploy", "query-load"]:
            record = until(f"a handler for {event}", partial(program.read, f"{mode}-{event}"))
            lines, _, text = record.partition("\n\n")
            subject = f"{mode} handler for {event.strip('-')}"
            variables = dict(line.split("=", 1) for line in lines.splitlines())
            # The agent has only inherited this one.
            del variables["SERF_RPC_ADDR"]
            yield from fields(f"{subject}, variable", variables)
            # The order of the joins differs between runs.
            if event != "member-join-":
                yield from fields(f"{subject}, input", json.loads(text) if mode == "json" else text)


def events(web: Agent, db: Agent) -> Iterator[str]:
    """Causes each type of event, and reads it from RPC, HTTP and `serf monitor`."""
    program = web.program
    with (
        closing(Rpc(web)) as rpc,
        http(web, "GET /v1/events") as stream,
        program.start("monitor", "monitor", *web.flags(), "-format=json"),
    ):
        rpc.send("stream", {"Type": "*"})

        def is_monitored() -> bool:
            web.run("event", "-coalesce=false", "tick", "x")
            return '"event":"user"' in program.read("monitor")

        until("the monitor has subscribed", is_monitored)
        web.run("query", "-early", "-node=web", "load", "x")
        yield from member_changes(web, db)

        names = ["user", "query", "member-join", "member-update", "member-failed", "member-leave", "member-reap"]
        until("the monitor has all events", lambda: '"event":"member-reap"' in program.read("monitor"))
        lines = [json.loads(line) for line in program.read("monitor").splitlines() if line.startswith("{")]
        records = [rpc.record()]
        while records[-1]["Event"] != "member-reap":
            records.append(rpc.record())
        sources = {
            "serf monitor": [(line.get("event", "log"), line) for line in lines],
            "GET /v1/events": list(server_sent_events(stream, "member-reap")),
            "RPC stream": [(record["Event"], record) for record in records],
        }
        for source, found in sources.items():
            for name in [*names, "log"]:
                first = next((document for kind, document in found if kind == name), None)
                if first:
                    yield from fields(f"{source} {name}", first, with_values=name != "log")


def member_changes(web: Agent, db: Agent) -> Iterator[str]:
    yield from command(db, "tags", "-set", "rack=7", "-delete=role")
    until("the tags have changed", lambda: "rack" in web.members()["db"]["tags"])
    yield from command(db, "drain", "on")
    with closing(Rpc(db)) as rpc:
        rpc.send("tags", {"Tags": {"rack": "8"}, "DeleteTags": ["drained"]})
    until("the tags have changed again", lambda: web.members()["db"]["tags"] == {"rack": "8"})

    # The member fails and returns, then leaves.
    db.process.kill()
    web.await_status("db", "failed")
    yield from command(web, "doctor", db.gossip, with_values=False)
    with closing(Rpc(web)) as rpc:
        rpc.send("doctor", {"Address": db.gossip})
        yield from fields("RPC doctor", rpc.read(), with_values=False)
    with web.program.agent("db", COMMON | {"bind": db.gossip, "start_join": [web.gossip]}) as returned:
        web.await_status("db", "alive")
        yield from command(returned, "leave")
        web.await_status("db", "left")
    yield from command(web, "force-leave", "-prune", "db")


def statsd(program: Program, collector: metrics.Collector, baseline: Sections | None) -> set[str]:
    """Waits until the collector has the metrics of the baseline. Without a baseline, waits for one period."""
    facts = set(metrics.rare_statsd(program.path.read_bytes()))
    deadline = time.monotonic() + (2 * STATSD_PERIOD if baseline else STATSD_PERIOD)
    while time.monotonic() < deadline:
        facts.update(metrics.statsd(collector.lines()))
        if baseline and baseline["statsd"] <= facts:
            break
        time.sleep(0.1)
    return facts
