"""Indexes, filters, paths, parameters, and the reads that need no server."""

import http.client
import json
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

from consul_script import Difference, Record, Script, replace
from harness import TIMEOUT, until

NO_ID = "00000000-0000-0000-0000-000000000000"
FILTERS = {
    "health/service/web": [
        "Service.Port == 80", 'Service.Port != "80"', "Service.EnableTagOverride == false", "Service.Weights.Passing == 5",
        "v1 in Service.Tags", "blue in Service.Tags", "v1 not in Service.Tags", "Service.Tags contains v2", "Service.Tags not contains v2",
        '"-b" in Service.ID', "version in Service.Meta", "Service.Meta is empty", "Service.TaggedAddresses is not empty",
        'Service.Meta["a-b"] == "x\\x20y"', 'Service.Meta.version == ""', "Service.Meta.version != 1", "1 in Service.Meta.version",
        'Service.Meta.version matches "2"', 'Service.Meta.version not matches "1"', r"Service.ID matches `^\w+$`",
        "Service.TaggedAddresses.lan_ipv4.Port == 81", "Node.Meta.rack == r2", 'Node.Address == "10.0.0.1"',
        "Checks.Status == critical", "Checks.Status != passing", "not Checks.Status == critical", "v2 in Checks.ServiceTags",
        'Service.Kind == ""', "Service.Connect.Native == true", "Service.Proxy.Upstreams is empty",
        "Node.Node == n1 or Node.Node == n2 and Service.Port == 1", "(Node.Node == n1 or Node.Node == n2) and not (Service.Port == 80)", "",
    ],
    "health/checks/web": ["Status == passing"],
    "health/state/any": ['ServiceName != "" and Node == n2'],
    "health/node/n1": ["CheckID != serfHealth"],
    "health/connect/web": ["Service.Port == 80"],
    "catalog/nodes": ["Meta.rack == r2"],
    "catalog/service/web": ["v2 in ServiceTags", "NodeMeta.rack == r1 and ServiceMeta.version == 1"],
    "catalog/node/n2": ["Service == db", "Service == none"],
    "catalog/node-services/n2": ["Port == 81", "Port == 1"],
    "agent/services": ["Meta.version == 1", "Port == 1"],
    "agent/checks": ["Status == passing", "Status == critical"],
}
BAD_FILTERS = ["Service.Port > 1", "Service.Port == x", "Service.Tags == v1", "Service.ID is empty", "Service.ID == 'a'", "(Checks is empty",
               'Service.ID matches "("', "service.ID == a", "Service.ModifyIndex == 1"]


def bad_filters(request: str, consul: Record, ours: Record) -> None:
    """An invalid filter gets 400 with its position. Consul answers 500."""
    if "filter=" in request and consul.get("status") == 500:
        assert ours["status"] == 400 and "at position" in ours["body"], ours
        replace(consul, ours)


def later_versions(request: str, consul: Record, ours: Record) -> None:
    """`catalog/services` and `agent/members` take a filter, as in later versions of Consul."""
    if request.startswith("GET catalog/services?filter"):
        consul["body"] = {"web": ["Blue", "v1"]}
    if request.startswith("GET agent/members?filter"):
        del consul["body"][1]


def no_compression_or_cache(request: str, consul: Record, ours: Record) -> None:
    """Responses are not compressed, and `cached` never gives an older result."""
    if request.startswith("Content-Encoding"):
        consul["value"] = [200, None]
    if request.startswith("X-Cache"):
        consul["value"] = [200, "MISS"]


def keys_are_kept(request: str, consul: Record, ours: Record) -> None:
    """`DELETE` with `recurse=false` deletes one key, and an escaped `//` is a part of the key."""
    if request == "keys after recurse=false":
        consul["value"] = 200
    if "%2F%2F" in request:
        consul["value"] = [404, None]


def keys_are_not_redirected(request: str, consul: Record, ours: Record) -> None:
    """A key with `//` is served in its clean form. Consul redirects to that form."""
    if request.startswith("Location") and "/v1/kv//" in request:
        consul["value"] = [200, None]


def lenient_consistency(request: str, consul: Record, ours: Record) -> None:
    """`consistent` overrides `cached` and `max_stale`, and an invalid `max_stale` is ignored. Consul answers 400."""
    if request.endswith(("?cached&consistent", "?max_stale=x", "?max_stale=1s&consistent")):
        assert ours["status"] == 200, ours
        replace(consul, ours)


def no_default_reason(request: str, consul: Record, ours: Record) -> None:
    """A maintenance without a reason has empty `Notes`. Consul has a default text."""
    if request == "a maintenance has notes":
        consul["value"] = False


DIFFERENCES = [Difference.of(each) for each in (bad_filters, later_versions, no_compression_or_cache, keys_are_kept, keys_are_not_redirected,
                                                lenient_consistency, no_default_reason)]


def note_header(s: Script, name: str, request: str, headers: dict[str, str] | None = None) -> str:
    """Records the status and one header. Returns the body."""
    connection = http.client.HTTPConnection(s.first.address, timeout=TIMEOUT)
    connection.request(*request.split(), headers=headers or {})
    response = connection.getresponse()
    body = response.read().decode(errors="replace")
    connection.close()

    value = response.headers[name]
    if name == "Allow":
        value = sorted(set(value.split(",")) - {"HEAD", "OPTIONS"})
    s.note(f"{name} of {request} {headers or ''}", [response.status, value])
    return body


def services(s: Script) -> None:
    s.register({"Name": "web", "Port": 80, "Tags": ["v1", "Blue"], "Meta": {"version": "1", "a-b": "x y"},
                "Check": {"TTL": "10m", "Status": "passing"}})
    s.register({"Name": "web", "ID": "web-b", "Port": 81, "Tags": ["v2"], "Address": "10.0.0.9", "Check": {"TTL": "10m"},
                "Weights": {"Passing": 5, "Warning": 2}}, s.second)
    s.register({"Name": "db", "Port": 5432}, s.second)
    s.settle()


def filters(s: Script) -> None:
    for path, expressions in FILTERS.items():
        s.get(*(f"{path}?filter={quote(each)}" for each in [*expressions, "Unknown == 1"]))
    s.get(*(f"health/service/none?filter={quote(each)}" for each in BAD_FILTERS))
    s.get("catalog/services?filter=ServicePort==80", "agent/members?filter=Name==n1", "catalog/datacenters?filter=x")

    path = "health/service/web?filter=Checks.Status==warning"
    with ThreadPoolExecutor() as pool:
        query = pool.submit(s.send, "GET", f"{path}&index={s.index(path)}&wait=10m")
        s.second.put("agent/check/warn/service:web-b")
        assert "web-b" in query.result().text


def harmless_reads(s: Script) -> None:
    s.get("session/list", "session/node/n1", f"session/info/{NO_ID}", "query", "catalog/connect/web", "catalog/service/none?peer=other")
    s.get("catalog/node-services/n2", "catalog/node-services/none", "catalog/node-services/")
    s.note("the root", note_header(s, "Content-Type", "GET /"))
    s.note("the leader", s.first.get("agent/self")["Stats"]["consul"]["leader_addr"])
    for query in "wan=1", "wan", "segment=_all":
        s.note(f"members with {query}", sorted((it["Name"], it["Status"]) for it in s.first.get(f"agent/members?{query}")))

    host = s.first.get("agent/host")
    s.note("the host", [sorted(host), host["Host"]["hostname"], host["Host"]["os"]])

    [datacenter] = s.first.get("coordinate/datacenters")
    entry = datacenter["Coordinates"][0]
    s.note("coordinates", [datacenter["Datacenter"], datacenter["AreaID"], entry["Node"], sorted(entry), sorted(entry["Coord"])])
    # Consul lists the first coordinate of a node only after its periodic update.
    s.note("statuses of coordinates", [s.first.send("GET", f"coordinate/{path}").status for path in ("nodes", "node/none")])


def paths_and_parameters(s: Script) -> None:
    s.get("kv/?keys", "kv/?recurse")
    s.put("kv/d/a", "1")
    s.get("kv/?keys&seperator=/", "kv/d?keys&seperator=a&separator=/", "kv/d/a?cas=1")
    s.get(*(f"kv/{query}={value}" for query in ("d?recurse", "d?keys", "d/a?raw") for value in ("yes", "false")))
    for request in "PUT /v1/kv//a", "GET /v1/kv//d/?recurse", "GET //v1/catalog/nodes", "GET /v1/kv/d/x/.././a", "GET /v1/kv/d%2F%2Fa":
        note_header(s, "Location", request)
    s.send("DELETE", "kv/a")
    s.send("DELETE", "kv/d?recurse=false")
    s.note("keys after recurse=false", s.first.send("GET", "kv/d?keys").status)
    s.send("DELETE", "kv/d?recurse=yes")
    s.get("kv/?keys")

    s.get("health/service/web?tag=", "catalog/service/web?tag=", "health/checks/web?tag=none", "catalog/services?tag=none")
    for query in "node-meta=", "passing=x", "wait=-1s", "ns=default", "cached&consistent", "max_stale=x", "max_stale=1s&consistent":
        s.get(f"catalog/nodes?{query}")

    for value in "yes", "false", "true":
        s.register({"Name": "again", "Check": {"CheckID": "earlier", "TTL": "10m"}})
        s.put(f"agent/service/register?replace-existing-checks={value}", {"Name": "again"})
        s.note("the earlier check stays", "earlier" in s.first.get("agent/checks"))
    s.put("agent/service/maintenance/again?enable=true")
    s.note("a maintenance has notes", bool(s.first.get("agent/checks")["_service_maintenance:again"]["Notes"]))
    s.settle()


def headers(s: Script) -> None:
    request = "GET /v1/health/service/web"
    for query in "", "stale", "consistent", "max_stale=1s":
        note_header(s, "X-Consul-Effective-Consistency", f"{request}?{query}")
    for _ in range(2):
        note_header(s, "X-Cache", f"{request}?cached")
    note_header(s, "Content-Encoding", request, {"Accept-Encoding": "gzip"})
    note_header(s, "X-Consul-Index", request, {"X-Consul-Namespace": "prod"})
    for path in "kv/a", "catalog/nodes":
        note_header(s, "Allow", f"OPTIONS /v1/{path}")


def indexes(s: Script) -> None:
    for key in "a", "b", "a?flags=1":
        s.put(f"kv/app/{key}", "1")
        for path in "kv/app/a", "kv/app/?recurse":
            answer = s.first.send("GET", path)
            highest = max(pair["ModifyIndex"] for pair in json.loads(answer.text))
            s.note(f"the highest ModifyIndex of {path} is its index, in 32 bits", highest == answer.index < 2**31)
    until("the values", lambda: [pair["Flags"] for pair in s.second.get("kv/app/?recurse")], [1, 0])
    until("the instances", lambda: s.second.get("health/service/web") == s.first.get("health/service/web"))

    for path in "kv/app/?recurse", "health/service/web?stale", "session/list?stale":
        seen = [0]
        for agent in s.agents * 4:
            seen.append(agent.send("GET", f"{path}&index={seen[-1]}&wait=20ms").index)
        s.note(f"a watch of {path} on both agents comes to one index", seen == sorted(seen) and seen[2] == seen[-1] < 2**31)


PARTS = [services, filters, harmless_reads, paths_and_parameters, headers, indexes]
