"""Checks of the node, alias checks, heartbeats, reloads, and the routes below agent/."""

import json
from concurrent.futures import ThreadPoolExecutor

from consul_script import Difference, Record, Script, objects, replace
from harness import run, until, write
from testbed.consul_cluster import WEB_PORT, ConsulApiAgent

PASSING = {"TTL": "10m", "Status": "passing"}


def fields_of_local_health(request: str, consul: Record, ours: Record) -> None:
    """The checks in `agent/health` have the fields of all other routes. Consul leaves out `Type`, and lists empty settings."""
    if request.startswith("GET agent/health"):
        for each in objects([consul, ours]):
            if each.get("Checks"):
                each["Checks"].sort(key=lambda check: check["CheckID"])
            if "CheckID" in each:
                each.update(Type="ttl", Definition={}, ServiceTags=each["ServiceTags"] or [])
        # These bodies are results, although their status is that of an error.
        if ours["status"] != 404 or "format=text" not in request:
            for record in consul, ours:
                record["code"] = record.pop("status")


def type_in_files(request: str, consul: Record, ours: Record) -> None:
    """A check outside a service of a file has its `Type`. It is empty in Consul 1.7.3."""
    for check in objects(consul):
        if check.get("CheckID") == "of-file":
            check["Type"] = "ttl"


def checks_of_files_stay(request: str, consul: Record, ours: Record) -> None:
    """A client cannot remove a check of a file. Consul removes it until the next reload."""
    if request == "PUT agent/check/deregister/of-file":
        assert ours["status"] == 400, ours
        replace(consul, ours)


def missing_targets_and_cycles(request: str, consul: Record, ours: Record) -> None:
    """An alias of a missing target is critical, and a cycle on one node recovers. In Consul 1.7.3 they pass, and stay critical."""
    if request == "aliases of a missing service, of a missing node, and of itself":
        assert (consul["value"], ours["value"]) == (["passing", "passing", "critical"], ["critical", "critical", "passing"]), (consul, ours)
        replace(consul, ours)


def look(s: Script, *paths: str) -> None:
    s.settle()
    s.get("agent/checks", *paths)


def checks_of_the_node(s: Script) -> None:
    s.register({"Name": "web", "Port": 80, "Weights": {"Passing": 5, "Warning": 2}}, s.second)
    s.put("agent/check/register", {"ID": "disk/root", "Name": "Disk", "Notes": "a note", "TTL": "10m"}, s.second)
    for change in "warn", "pass", "fail", "deregister":
        s.put(f"agent/check/{change}/disk/root?note={change}", agent=s.second)
        look(s, "health/service/web", "health/service/web?passing", "health/checks/web", "health/node/n2")
        s.dig("web.service.consul SRV", "n2.node.consul A")

    s.put("agent/check/register", {"Name": "port", "TCP": f"10.0.0.1:{WEB_PORT}", "Interval": "1s"})
    until("the first attempt", lambda: s.first.get("agent/checks")["port"]["Status"], "passing")
    look(s, "agent/services")
    for id in "port", "lost":
        text = s.first.send("PUT", f"agent/check/pass/{id}").text
        s.note(f"the words for the check {id}", text.endswith(f'CheckID "{id}" does not have associated TTL'))
    s.put("agent/check/deregister/port")


def local_health_and_maintenance(s: Script) -> None:
    s.register({"Name": "api", "ID": "api/1", "Address": "10.0.0.9", "Check": PASSING})
    for change in ["check/warn/service:api/1", "check/fail/service:api/1", "check/pass/service:api/1",
                   "service/maintenance/api/1?enable=true&reason=new", "check/deregister/_service_maintenance:api/1",
                   "maintenance?enable=true&reason=new", "check/deregister/_node_maintenance", "service/deregister/api/1"]:
        s.put(f"agent/{change}")
        s.get(*(f"agent/health/service/{path}{query}" for path in ["id/api/1", "name/api"] for query in ["", "?format=text"]))


def content_hash(s: Script) -> None:
    def hash_of(query: str) -> str:
        return s.first.send("GET", f"agent/service/a/b?{query}").headers["X-Consul-ContentHash"]

    s.register({"Name": "hashed", "ID": "a/b", "Port": 1, "Check": PASSING})
    known = hash_of("")
    s.get("agent/service/a/b?hash=other&wait=10m", "agent/service/none?hash=other", "agent/service/a/b?wait=x")
    s.note("the body has the hash", s.first.get("agent/service/a/b")["ContentHash"] == known)

    with ThreadPoolExecutor() as pool:
        query = pool.submit(hash_of, f"hash={known}&wait=10m")
        s.note("an expired wait keeps the hash", hash_of(f"hash={known}&wait=50ms") == known)
        s.put("agent/check/fail/service:a/b")
        s.register({"Name": "hashed", "ID": "a/b", "Port": 2})
        s.note("only a new definition ends the wait", query.result() != known)
    s.put("agent/service/deregister/a/b")


def ids_of_checks(s: Script) -> None:
    for id in "job-1", "job-2":
        s.register({"Name": "job", "ID": id, "Check": {"CheckID": "up", "TTL": "10m"}})
        look(s, "health/service/job?passing")
        s.put("agent/check/pass/up")
    s.put("agent/service/deregister/job-1")

    for value in "yes", "false", "true", "":
        s.put("agent/check/register", {"Name": "more", "ServiceID": "job-2", **PASSING})
        s.put(f"agent/service/register?replace-existing-checks={value}", {"Name": "job", "ID": "job-2"})
        look(s)


def aliases(s: Script) -> None:
    for agent in s.agents:
        s.register({"Name": "db", "Check": PASSING}, agent)
    for name, check in {"near": {"AliasService": "db"}, "far": {"AliasNode": "n2", "AliasService": "db"}, "node": {"AliasNode": "n2"}}.items():
        s.register({"Name": name, "Check": check})

    for change, status in ("warn", "warning"), ("fail", "critical"), ("pass", "passing"):
        for agent in s.agents:
            agent.put(f"agent/check/{change}/service:db")
        s.settle(near=status, far=status, node="passing")
        s.get("health/checks/near", "health/service/far?passing")
    s.second.put("agent/maintenance?enable=true")
    s.settle(near="passing", far="critical", node="critical")

    odd = {"no-service": {"AliasService": "none"}, "no-node": {"AliasNode": "none"}, "cycle": {"AliasService": "cycle"}}
    for name, check in odd.items():
        s.register({"Name": name, "Check": check})
    statuses = [first_result(s.first, f"service:{name}") for name in odd]
    s.note("aliases of a missing service, of a missing node, and of itself", statuses)
    for name in *odd, "near", "far", "node":
        s.put(f"agent/service/deregister/{name}")


def first_result(agent: ConsulApiAgent, id: str) -> str:
    def has_result() -> bool:
        check = agent.get("agent/checks")[id]
        return check["Status"] == "passing" or check["Output"] not in ("", "no result yet")

    until(f"a result of {id}", has_result)
    return agent.get("agent/checks")[id]["Status"]


def configure(agent: ConsulApiAgent, definitions: Record) -> None:
    """Gives the agent these services and checks, and Consul its default delay of outputs."""
    if agent.is_consul:
        agent.settings |= definitions | {"check_update_interval": "5m"}
    else:
        write("registry.d/all.json", json.dumps(definitions))
        agent.settings["consul_config_dir"] = "registry.d"
    agent.write_config()


def reloads(s: Script) -> None:
    definitions = {"service": {"name": "file", "port": 1}, "checks": [{"name": "of-file", "ttl": "10m"}]}
    configure(s.first, definitions)
    s.note("consul reload", run(f"consul reload -http-addr={s.first.address}"))
    s.put("agent/check/register", {"Name": "added", "ServiceID": "file", "TTL": "10m"})
    for id in "added", "of-file":
        s.put(f"agent/check/pass/{id}")
    s.put("agent/reload")
    look(s, "health/checks/file")

    s.put("agent/check/deregister/of-file")
    configure(s.first, definitions | {"checks": []})
    s.put("agent/reload")
    look(s)


def heartbeats(s: Script) -> None:
    # Consul reads its delay only at a start.
    configure(s.second, {})
    s.second.stop()
    s.second.launch()
    until("the restart", lambda: s.second.get("catalog/nodes") != [])

    s.register({"Name": "beat", "Check": {"TTL": "10m"}}, s.second)
    s.put("agent/check/pass/service:beat?note=first", agent=s.second)
    s.settle()
    s.put("agent/check/pass/service:beat?note=second", agent=s.second)
    s.register({"Name": "later"}, s.second)
    s.settle()
    s.note("the output at the agent", s.second.get("agent/checks")["service:beat"]["Output"])
    s.get("health/checks/beat")


PARTS = [checks_of_the_node, local_health_and_maintenance, content_hash, ids_of_checks, aliases, reloads, heartbeats]
DIFFERENCES = [Difference.of(each) for each in [fields_of_local_health, type_in_files, checks_of_files_stay, missing_targets_and_cycles]]
