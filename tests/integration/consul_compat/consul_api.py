#!/usr/bin/env python3
"""Sends one script of requests to Consul and to Serfdom, and compares the answers. See ../README.md."""

import importlib
import os
import re
import shutil
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from consul_script import Difference, Record, Script, compare, objects, replace
from harness import isolate, until
from testbed.consul_cluster import WEB_PORT, WebServer, start_cluster

WEB = f"10.0.0.1:{WEB_PORT}"

DIFFERENCES: list[Difference] = []


def difference(erase: Callable[[str, Record, Record], None]) -> Callable[[str, Record, Record], None]:
    DIFFERENCES.append(Difference.of(erase))
    return erase


# All accepted differences. The test fails if one of them does not occur.


@difference
def no_servers(request: str, consul: Record, ours: Record) -> None:
    """There are no servers. The service `consul` is absent, and the leader is the agent that answers."""
    if request.startswith("GET catalog/services"):
        consul["body"].pop("consul", None)
    if request.startswith("GET catalog/node/n1"):
        del consul["body"]["Services"]["consul"]


@difference
def own_sentences(request: str, consul: Record, ours: Record) -> None:
    """Errors, and the texts that the agent itself writes into a check, are our own sentences."""
    if consul.get("status", 0) >= 400 and (consul["body"] or "no/such/route" in request) and ours["status"] >= 400 and ours["body"]:
        consul["body"] = ours["body"] = "a sentence"
    for check in objects([consul, ours]):
        if "CheckID" in check and (check["Type"] != "ttl" or check["ServiceID"] == "expired"):
            check["Output"] = "a sentence"


@difference
def times_of_checks(request: str, consul: Record, ours: Record) -> None:
    """A check has its `Interval` and `Timeout`, as in later versions of Consul."""
    for check in objects(ours):
        if "CheckID" in check:
            check.pop("Interval", None)
            check.pop("Timeout", None)


@difference
def datacenter_of_local_services(request: str, consul: Record, ours: Record) -> None:
    """A service in `agent/services`, `agent/service` and `agent/health` has its `Datacenter`, as in later versions of Consul."""
    for service in objects(ours):
        if "EnableTagOverride" in service:
            service.pop("Datacenter", None)


@difference
def member_tags(request: str, consul: Record, ours: Record) -> None:
    """The tags of a member are its metadata, including `drained`. Consul's own tags describe its servers and segments."""
    for each in objects(ours):
        each.pop("drained", None)
    for each in objects(consul):
        each.pop("consul-network-segment", None)
    if request.startswith("DNS") and "ANSWER" in consul:
        consul["ANSWER"] = [line for line in consul["ANSWER"] if "consul-network-segment" not in line]
    for member in objects([consul, ours]):
        if "ProtocolCur" in member:
            member["Tags"] = {}


@difference
def protocol_version(request: str, consul: Record, ours: Record) -> None:
    """`DelegateCur` of a member is 5, the version of Serf's protocol that it speaks. Consul speaks version 4."""
    for member in objects(consul):
        if "DelegateCur" in member:
            member["DelegateCur"] = 5


@difference
def no_additional_metadata(request: str, consul: Record, ours: Record) -> None:
    """DNS has the metadata of a node only in answers to TXT questions, and not in the additional section."""
    if additional := [line for line in consul.pop("ADDITIONAL", []) if " TXT " not in line]:
        consul["ADDITIONAL"] = additional


@difference
def empty_metadata(request: str, consul: Record, ours: Record) -> None:
    """A service without metadata always has `{}`. Consul has `{}` or `null`, depending on the route."""
    for each in objects(consul):
        if each.get("Meta", {}) is None:
            each["Meta"] = {}


@difference
def agent_self(request: str, consul: Record, ours: Record) -> None:
    """`agent/self` has the fields that clients read, and not Consul's internal settings and statistics."""
    if request == "GET agent/self":
        for body in consul["body"], ours["body"]:
            for name in "DebugConfig", "Stats", "Coord":
                body[name] = type(body[name]).__name__
            for name in "Revision", "Server", "Version":
                body["Config"][name] = type(body["Config"][name]).__name__


@difference
def mistakes_of_the_client(request: str, consul: Record, ours: Record) -> None:
    """A write to an unknown ID gets 404, and malformed `flags` get 400. Consul 1.7.3 answers 200 or 500."""
    if "flags=x" in request and ours["status"] == 400:
        replace(consul, ours)
    if request.startswith("PUT agent/") and "/unknown" in request and ours["status"] == 404:
        replace(consul, ours)


@difference
def refusals(request: str, consul: Record, ours: Record) -> None:
    """What needs a quorum gets 501. An approximation would give wrong results."""
    if re.search(r"^PUT (session|txn)|^(PUT|DELETE) .*[?&](cas|acquire|release)=", request):
        assert ours["status"] == 501 and ours["body"], f"{request}: {ours}"
        replace(consul, ours)


def empty_cluster(s: Script) -> None:
    s.get("status/leader", "status/peers", "catalog/datacenters", "catalog/nodes", "catalog/services", "agent/self", "agent/members")
    s.get("agent/services", "agent/checks", "agent/service/unknown", "catalog/node/n2", "catalog/node/unknown")
    s.get("catalog/service/unknown", "health/service/unknown", "health/checks/unknown", "health/node/unknown")
    s.get("health/node/n2", "health/state/any", "health/state/critical")


def catalog(s: Script) -> None:
    check = {"TTL": "10m", "Status": "passing"}
    s.register({"Name": "web", "Port": 80, "Tags": ["v1", "Blue"], "Meta": {"version": "1"}, "Check": check})
    s.register({"Name": "web", "ID": "web-b", "Port": 81, "Tags": ["v2", "Blue"], "Address": "10.0.0.9", "Check": check,
                "Weights": {"Passing": 5, "Warning": 2}}, s.second)
    s.register({"Name": "db", "Port": 5432, "Address": "db.example.test", "EnableTagOverride": True,
                "TaggedAddresses": {"wan": {"Address": "192.0.2.1", "Port": 15432}}}, s.second)
    s.settle()

    s.get("agent/services", "agent/service/web", "agent/checks", "catalog/services", "catalog/node/n1", "catalog/node/n2")
    s.get("catalog/service/web", "catalog/service/db", "health/service/web", "health/service/db", "health/checks/web")
    s.get("health/node/n2", "health/state/any", "health/state/passing", "health/state/warning")
    for query in ["tag=v1", "tag=blue", "tag=v2&tag=Blue", "tag=v1&tag=v2", "node-meta=rack:r2", "node-meta=rack:none"]:
        s.get(f"catalog/service/web?{query}", f"health/service/web?{query}")
    s.get("catalog/service/WEB", "health/service/WEB", "catalog/nodes?node-meta=rack:r2", "catalog/services?node-meta=rack:r1")
    s.get("health/state/any?node-meta=rack:r1", "health/checks/web?node-meta=rack:r1", "health/service/web?near=_agent")
    s.get(*(f"catalog/services?{query}" for query in ["stale", "consistent", "dc=dc1", "unknown=1", "pretty", "token=any"]))


def dns(s: Script) -> None:
    s.dig("web.service.consul A", "web.service.consul SRV", "web.service.dc1.consul A", "WEB.Service.Consul A", "web.service.consul AAAA")
    s.dig("v1.web.service.consul A", "v2.web.service.dc1.consul SRV", "none.web.service.consul A", "unknown.service.consul A")
    s.dig("_web._tcp.service.consul SRV", "_web._v2.service.consul SRV", "db.service.consul A", "db.service.consul SRV")
    s.dig("n2.node.consul A", "n2.node.dc1.consul A", "n2.node.consul TXT", "unknown.node.consul A", "0a000009.addr.dc1.consul A")


def statuses_and_maintenance(s: Script) -> None:
    def look() -> None:
        s.settle()
        s.get("agent/checks", "health/service/web", "health/service/web?passing", "health/state/critical")
        s.dig("web.service.consul SRV")

    for update in "warn/service:web?note=slow", "fail/service:web?note=down":
        s.put(f"agent/check/{update}")
        look()
    s.get("health/service/web?passing=1", "health/service/web?passing=false", "catalog/service/web")
    s.put("agent/check/update/service:web", {"Status": "warning", "Output": "busy"})
    s.get("agent/checks")
    s.put("agent/check/pass/service:web")
    look()

    for path in "agent/service/maintenance/web", "agent/maintenance":
        for query in "enable=true&reason=upgrade", "enable=false":
            s.put(f"{path}?{query}")
            look()


def registration_forms(s: Script) -> None:
    nulls = dict.fromkeys(["ID", "Tags", "Address", "Port", "Meta", "Weights", "Check", "Checks"])
    forms = {
        "bare": {"Name": "bare"},
        "nulls": {"Name": "nulls", **nulls},
        "lower": {"name": "lower", "port": 1, "tags": ["a"], "meta": {"Key": "Value"}, "check": {"ttl": "10m"}},
        "upper": {"NAME": "upper", "PORT": 2, "CHECKS": [{"TTL": "10m"}, {"TTL": "1m30s", "STATUS": "warning"}]},
        "named": {"Name": "named", "Port": 3, "Check": {"CheckID": "mine", "Name": "My check", "Notes": "a note", "TTL": "10m"}},
        "empty": {"Name": "empty", "Port": 4, "Tags": [], "Meta": {}, "Check": {}, "Checks": []},
        "web:10.0.0.1:80": {"Name": "Long_Name", "ID": "web:10.0.0.1:80", "Port": 5, "Address": "2001:db8::1",
                            "Tags": ["traefik.http.routers.a.rule=Host(`a.test`) && PathPrefix(`/ä`)", "urlprefix-/a strip=/a"]},
    }
    for id, form in forms.items():
        s.register(form)
        s.settle()
        s.get(f"agent/service/{id}", f"health/service/{form.get('Name', id)}")

    s.register({"Name": "bare", "Port": 9, "Tags": ["replaced"]})
    s.put("agent/check/register", {"ID": "added", "Name": "Added", "ServiceID": "bare", "TTL": "10m"})
    s.put("agent/check/pass/added")
    s.settle()
    s.get("health/service/bare")
    s.put("agent/check/deregister/added")
    s.settle()
    s.get("health/service/bare")

    for id in forms:
        s.put(f"agent/service/deregister/{id}")
    s.settle()
    s.get("catalog/services")


def checks_that_the_agent_runs(s: Script) -> None:
    # Each check starts with another status than its result.
    checks = {
        "ok": ({"HTTP": f"http://{WEB}/status/200", "Interval": "1s", "Timeout": "10s"}, "passing"),
        "busy": ({"HTTP": f"http://{WEB}/status/429", "Interval": "1s"}, "warning"),
        "broken": ({"HTTP": f"http://{WEB}/status/503", "Interval": "1s", "Status": "passing"}, "critical"),
        "open": ({"TCP": WEB, "Interval": "1s"}, "passing"),
        "closed": ({"TCP": "10.0.0.1:9", "Interval": "1s", "Status": "passing"}, "critical"),
        "expired": ({"TTL": "1s", "Status": "passing"}, "critical"),
    }
    for name, (check, _) in checks.items():
        s.register({"Name": name, "Port": WEB_PORT, "Check": check})
    s.settle(**{name: status for name, (_, status) in checks.items()})

    for name in checks:
        s.get(f"health/checks/{name}")
        s.put(f"agent/service/deregister/{name}")
    s.settle()


def values(s: Script) -> None:
    s.get("kv/missing", "kv/missing?recurse", "kv/missing?keys", "kv/missing?raw")
    for key, value in {"a": "1", "ab": "2", "a/b": "ü", "a/c/d": b"\xff\x00", "a/empty": "", "a/dir/": "", "a/x%20y": "3"}.items():
        s.put(f"kv/{key}", value)
    s.put("kv/flagged?flags=42", "4")
    s.get("kv/a", "kv/a/b", "kv/a/b?raw", "kv/a/c/d", "kv/a/c/d?raw", "kv/a/empty", "kv/a/x%20y", "kv/flagged", "kv/a/c")
    s.get("kv/a?recurse", "kv/a/?recurse=1", "kv/?recurse", "kv/?keys", "kv/a/?keys&separator=/", "kv/a?keys&separator=/")

    for path in "kv/missing", "kv/a", "kv/a/c?recurse", "kv/a?recurse":
        s.send("DELETE", path)
        s.get("kv/?keys")


def indexes(s: Script) -> None:
    def changes(action: str, body: object, *paths: str) -> None:
        before = {path: s.index(path) for path in paths}
        assert s.first.send(*action.split(), body).status == 200, action
        s.settle()
        for path, index in before.items():
            s.note(f"{action} raises the index of {path}", s.index(path) > index)

    changes("PUT agent/check/fail/service:web", None, "health/service/web", "health/service/db", "health/state/any")
    changes("PUT agent/check/pass/service:web", None, "health/service/web?passing", "health/checks/web", "kv/flagged")
    changes("PUT agent/service/register", {"Name": "brief"}, "catalog/services", "catalog/service/brief", "health/service/web")
    changes("PUT agent/service/deregister/brief", None, "catalog/services", "health/service/brief", "catalog/service/web")
    changes("PUT kv/k/1", "one", "kv/k/1", "kv/k?recurse", "kv/flagged", "health/service/web")
    changes("PUT kv/k/1", "one", "kv/k/1", "kv/k?recurse")
    changes("PUT kv/k/2", "two", "kv/k/1", "kv/k?recurse", "kv/k?keys")
    changes("DELETE kv/k/2", None, "kv/k/2", "kv/k?recurse")


def blocking(s: Script) -> None:
    for path in "health/service/web?tag=v1", "catalog/services?stale", "kv/k/1?stale", "kv/missing?stale":
        index = s.index(path)
        s.note(f"an expired wait keeps the index of {path}", s.send("GET", f"{path}&index={index}&wait=50ms").index == index)
    # The request would time out if the agent waited.
    s.get("health/service/db?index=1&wait=10m", "health/service/db?index=0&wait=10m")

    for path, agent, change, body in [
        ("health/service/web?passing", s.second, "agent/check/fail/service:web-b", None),
        ("catalog/service/late?stale", s.second, "agent/service/register", {"Name": "late", "Port": 1}),
        ("kv/later?stale", s.second, "kv/later", "here"),
    ]:
        index = s.index(path)
        with ThreadPoolExecutor() as pool:
            query = pool.submit(s.send, "GET", f"{path}&index={index}&wait=10m")
            agent.put(change, body)
            s.note(f"{change} ends a query of {path} with a higher index", query.result().index > index)


def bad_input(s: Script) -> None:
    queries = ["index=x", "index=1&wait=x", "index=1&wait=5", "dc=other", "ns=team", "stale&consistent", "passing=maybe"]
    s.get(*(f"health/service/web?{query}" for query in queries))
    s.get("health/service/", "catalog/service/", "catalog/node/", "health/state/", "kv/", "no/such/route", "agent/service/register")
    s.send("POST", "agent/service/register", {"Name": "posted"})
    s.send("DELETE", "catalog/services")

    for body in ["", "{", "[]", {}, {"Name": 1}, {"Port": 80}]:
        s.register(body)
    for fields in [{"Port": "80"}, {"Tags": "a"}, {"Address": "0.0.0.0"}, {"Weights": {"Passing": -1}}, {"Check": {"TTL": "soon"}},
                   {"Check": {"TTL": "1m", "Status": "fine"}}, {"Check": {"HTTP": f"http://{WEB}"}}]:
        s.register({"Name": "bad", **fields})
    s.put("agent/check/register", {"TTL": "1m"})
    s.put("agent/check/update/service:web", {"Status": "fine"})
    for path in "check/pass/unknown", "check/deregister/unknown", "service/deregister/unknown", "service/maintenance/unknown?enable=true":
        s.put(f"agent/{path}")
    for path in "agent/maintenance", "agent/maintenance?enable=maybe", "agent/service/maintenance/web", "kv/", "kv/bad?flags=x":
        s.put(path)
    s.put("kv/bad", "x" * (512 * 1024 + 1))
    s.get("agent/services", "agent/checks", "kv/?keys")


def refused(s: Script) -> None:
    s.put("session/create", {})
    s.put("txn", [])
    for query in "cas=0", "acquire=00000000-0000-0000-0000-000000000000", "release=00000000-0000-0000-0000-000000000000":
        s.put(f"kv/lock?{query}", "mine")
    s.send("DELETE", "kv/lock?cas=1")


def failed_member(s: Script) -> None:
    index = s.index("health/service/db")
    s.second.stop()
    until("the failure", lambda: s.first.get("health/service/db?passing"), [])

    s.note("a failure raises the index", s.index("health/service/db") > index)
    s.get("health/service/db", "catalog/service/db", "catalog/nodes", "catalog/services", "health/node/n2", "agent/members")
    s.dig("db.service.consul SRV", "n2.node.consul A")


PARTS = [empty_cluster, catalog, dns, statuses_and_maintenance, registration_forms, checks_that_the_agent_runs,
         values, indexes, blocking, bad_input, refused, failed_member]


def play(program: str, parts: list[Callable[[Script], None]]) -> list[tuple[str, Record]]:
    script = Script(start_cluster(program, 2))
    for part in parts:
        part(script)
    for agent in script.agents:
        agent.stop()
        shutil.rmtree(agent.label)
    return script.records


def test(serf: str) -> None:
    WebServer(1)
    consul = shutil.which("consul")
    names = ["basics", *sorted(path.stem for path in Path(__file__).with_name("consul_parts").glob("[a-z]*.py"))]
    for name in os.environ.get("PART", "").split() or names:
        print(f"== {name}")
        if name == "basics":
            compare(play(consul, PARTS), play(serf, PARTS), DIFFERENCES)
        else:
            module = importlib.import_module(f"consul_parts.{name}")
            compare(play(consul, module.PARTS), play(serf, module.PARTS), module.DIFFERENCES, DIFFERENCES)


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["dig", "ip"], ["consul"]))
