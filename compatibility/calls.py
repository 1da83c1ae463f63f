"""States as facts the requests that travel in the RPC command `members-filtered`, as released clients send them."""

import json
from collections.abc import Generator, Iterator
from contextlib import closing
from functools import partial
from typing import Any

from clients import Rpc
from documents import fields
from program import Agent, until

TIMEOUT = {"secs": 30, "nanos": 0}
READS: list[tuple[str, Any]] = [
    ("health-member", None),
    ("health-member", "db"),
    ("health-member", "unknown"),
    ("health-problems", None),
    ("health-complete-problems", None),
    ("services-list", {"name": None, "tags": []}),
    ("services-instances", {"name": "JOBS", "tags": []}),
    ("services-instances", {"name": None, "tags": ["v2"]}),
    ("services-find", {"name": "cache", "tags": []}),
    ("services-find", {"name": "unknown", "tags": []}),
    ("services-announced", None),
    ("snapshot-services", None),
    ("queries-availability", ["db", "web", "unknown"]),
    ("queries-test", {"member": "db", "timeout": TIMEOUT, "body": None}),
    ("queries-test", {"member": "unknown", "timeout": TIMEOUT, "body": None}),
    ("values-get", {"key": "flags/mode"}),
    ("values-get", {"key": "logo"}),
    ("values-get", {"key": "unknown"}),
    ("no-such-call", None),
]
# Every key of a registration.
SERVICE = {
    "name": "called",
    "port": 81,
    "id": "called-1",
    "address": "127.11.0.2",
    "weight": 2,
    "tags": ["v3"],
    "meta": {"team": "shop"},
    "checks": [
        {"name": "alive", "http": "", "tcp": "", "run": "", "ttl": "1h0m0s", "remove_after": "2h0m0s"}
        | {"every": "5s", "timeout": "5s", "falls": 3, "rises": 2}
    ],
}
WRITES: list[tuple[str, Any]] = [
    ("services-register", SERVICE),
    ("services-register", {"name": "script", "port": 1, "checks": [{"run": "true"}]}),
    ("services-report", {"id": "called-1", "check": "alive", "result": {"Err": "broken"}}),
    ("services-report", {"id": "called-1", "check": None, "result": {"Ok": None}}),
    ("services-drain", {"id": "called-1", "drained": True}),
    ("services-deregister", "called-1"),
    ("services-deregister", "unknown"),
    ("values-write", {"changes": [{"key": "called/a", "value_base64": "b24=", "flags": 7}], "copies": 2}),
    ("values-write", {"changes": [{"key": "called/b", "value_base64": "/w=="}], "copies": 1}),
    ("values-write", {"changes": [{"key": "called/a", "deleted": True}], "copies": 1}),
    ("values-write", {"changes": [{"key": "called/c", "value_base64": ""}], "copies": 100}),
    ("values-delete-prefix", {"prefix": "called/"}),
]


def send(rpc: Rpc, name: str, body: Any) -> Any:
    """Returns the result of a call. That of a rejected call is its error."""
    request = {"Tags": {json.dumps(body): ""}, "Status": f"serfdom:call:{name}", "Name": ""}
    header = rpc.attempt("members-filtered", request)
    envelope = rpc.read()
    return RuntimeError(header["Error"]) if header["Error"] else json.loads(envelope["Result"])


def call(rpc: Rpc, name: str, body: Any, label: str | None = None) -> Generator[str, None, Any]:
    """Yields the facts about a call, and returns its result. `label` stands for a body that differs between runs."""
    subject = f"call {name} {label or json.dumps(body, separators=(',', ':'))}"
    result = send(rpc, name, body)
    if isinstance(result, RuntimeError):
        yield f"{subject}: is rejected"
    else:
        yield from fields(subject, result)
    return result


def reads(web: Agent) -> Iterator[str]:
    with closing(Rpc(web)) as rpc:
        for name, body in READS:
            yield from call(rpc, name, body)

        conditions = {"serfdom:conditions": "(?s).*"}
        for status, tags in [("serfdom:catalog", {}), ("serfdom:catalog", conditions), ("", conditions)]:
            rpc.send("members-filtered", {"Tags": tags, "Status": status, "Name": ""})
            yield from fields(f"RPC members-filtered {' '.join([status, *tags]).strip()}", rpc.read())
        rpc.send("members-filtered", {"Tags": {"db": ""}, "Status": "serfdom:history", "Name": ""})
        yield from fields("RPC members-filtered serfdom:history", rpc.read(), with_values=False)

        yield from query_results(rpc, web)


def query_results(rpc: Rpc, web: Agent) -> Iterator[str]:
    for query in ["works", "fails"]:
        body = {"name": query, "payload": "x"}
        watch = yield from call(rpc, "queries-watch", {"member": "db", "timeout": TIMEOUT, "body": body})
        progress = {"member": "db", "timeout": TIMEOUT, "body": watch["Ok"]["id"]}
        waiting = yield from call(rpc, "queries-progress", progress, f"before the query '{query}'")

        web.run("query", "-timeout=1s", "-node=db", query, "x")
        ended = until("a result", partial(result_of_handler, rpc, progress, waiting))
        yield from fields(f"call queries-progress after the query '{query}'", ended)


def result_of_handler(rpc: Rpc, progress: Any, waiting: Any) -> Any:
    result = send(rpc, "queries-progress", progress)
    return None if result in [waiting, {"Ok": "running"}] else result


def writes(web: Agent) -> Iterator[str]:
    with closing(Rpc(web)) as rpc:
        for name, body in WRITES:
            yield from call(rpc, name, body)

        for is_watch in [False, True]:
            opened = yield from call(rpc, "values-open", {"prefix": "flags/", "is_watch": is_watch})
            reader = {"reader": opened["reader"]}
            yield from call(rpc, "values-next", reader, "of a watch" if is_watch else "of a list")
        web.run("kv", "delete", "flags/mode")
        yield from call(rpc, "values-next", reader, "after a deletion")

        # The section `warnings` belongs to the previous request.
        rpc.send("tags", {"Tags": {}, "DeleteTags": ["drained"]})
        rpc.send("stats")
        yield f"RPC stats after a change of the drain: has the warnings {rpc.read().get('warnings')}"


def rotation(web: Agent) -> Iterator[str]:
    """Excludes the member db."""
    with closing(Rpc(web)) as rpc:
        progress = send(rpc, "keys-rotate", {"excluded": ["db"], "assume_keyring_files": False})
        yield f"call keys-rotate: responds with the field id of type {type(progress['id']).__name__}"
        while not progress["has_ended"]:
            progress = send(rpc, "keys-wait", {"id": progress["id"], "steps": len(progress["steps"])})
        yield from fields("call keys-wait at the end", progress)
