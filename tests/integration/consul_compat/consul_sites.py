#!/usr/bin/env python3
"""Compares two sites of Serfdom with two federated datacenters of Consul. See ../README.md."""

import shutil
import sys
from concurrent.futures import ThreadPoolExecutor

from consul_api import (
    empty_metadata,
    member_tags,
    no_additional_metadata,
    no_servers,
    own_sentences,
    protocol_version,
)
from consul_script import (
    Difference,
    Record,
    Script,
    compare,
    objects,
    record_of,
    replace,
)
from harness import isolate, until
from testbed.consul_cluster import GOSSIP_PORT, ConsulApiAgent

# The numbers of the nodes in each site. The first one is Consul's server.
SITES = {"ams": [1, 2], "fra": [3, 4]}
PASSING = {"TTL": "10m", "Status": "passing"}
# With this template, Consul executes a query for each service name.
QUERY_TEMPLATE = {
    "Name": "",
    "Template": {"Type": "name_prefix_match"},
    "Service": {"Service": "${name.full}", "Failover": {"Datacenters": ["fra"]}},
}


class SiteAgent(ConsulApiAgent):
    """An agent in a site of Serfdom, or in a datacenter of Consul."""

    def __init__(self, program: str, number: int, site: str) -> None:
        self.site = site
        super().__init__(program, number)

    def consul_settings(self) -> dict[str, object]:
        settings = super().consul_settings() | {"datacenter": self.site}
        server = SITES[self.site][0]
        if self.number != server:
            return settings | {"retry_join": [f"10.0.0.{server}:{GOSSIP_PORT}"]}

        settings |= {"server": True, "bootstrap": True, "performance": {"raft_multiplier": 1}, "retry_join": []}
        if self.number > 1:
            settings |= {"retry_join_wan": ["10.0.0.1"], "retry_interval_wan": "1s"}
        return settings

    def serf_settings(self) -> dict[str, object]:
        others = [site for site in SITES if site != self.site]
        return super().serf_settings() | {"site": self.site, "site_failover": others}


def site_tag(request: str, consul: Record, ours: Record) -> None:
    """The site is a tag, so it is also in the metadata of a node."""
    for each in objects(ours):
        each.pop("site", None)


def common_values(request: str, consul: Record, ours: Record) -> None:
    """Values are common to all sites, so `kv` with another datacenter gets 500."""
    if " kv/" in request and "dc=fra" in request:
        assert ours["status"] == 500 and "common to all sites" in ours["body"], ours
        replace(consul, ours)


def unknown_datacenter_in_dns(request: str, consul: Record, ours: Record) -> None:
    """The SERVFAIL for an unknown datacenter lacks the flag AA."""
    if ".lon.consul" in request:
        consul["authoritative"] = False


def query_metadata(request: str, consul: Record, ours: Record) -> None:
    """The result of a query has the state of Consul's server only in its headers."""
    if request.startswith("GET query/") and consul["status"] == 200:
        for name in "Index", "LastContact", "KnownLeader", "ConsistencyLevel":
            del consul["body"][name]


def empty_tags(request: str, consul: Record, ours: Record) -> None:
    """An empty list of tags is `[]`. The result of Consul's query has `null`."""
    for each in objects(consul):
        if each.get("ServiceTags", []) is None:
            each["ServiceTags"] = []


DIFFERENCES = [
    Difference.of(erase)
    for erase in [common_values, site_tag, unknown_datacenter_in_dns, query_metadata, empty_tags,
                  no_servers, own_sentences, member_tags, protocol_version, no_additional_metadata, empty_metadata]
]


def start_sites(program: str) -> list[ConsulApiAgent]:
    """Returns when the first agent lists the nodes of both sites as healthy, with their metadata."""
    agents: list[ConsulApiAgent] = [SiteAgent(program, number, site) for site, numbers in SITES.items() for number in numbers]
    for agent in agents:
        agent.launch()

    first = agents[0]
    for site, numbers in SITES.items():
        until(f"the nodes of {site}", lambda it=site: len(first.get(f"health/state/passing?dc={it}")), len(numbers))
        until(f"the metadata of {site}", lambda it=site: all("rack" in (node["Meta"] or {}) for node in first.get(f"catalog/nodes?dc={it}")))
    for agent in agents:
        until(f"the datacenters of {agent.label}", lambda it=agent: sorted(it.get("catalog/datacenters")), sorted(SITES))

    if first.is_consul:
        assert first.send("POST", "query", QUERY_TEMPLATE).status == 200
    return agents


def await_passing(s: Script, service: str, site: str, nodes: list[str]) -> None:
    def passing() -> list[str]:
        return [entry["Node"]["Node"] for entry in s.first.get(f"health/service/{service}?passing&dc={site}")]

    until(f"{service} in {site}", passing, nodes)


def register(s: Script) -> None:
    _, n2, n3, n4 = s.agents
    s.register({"Name": "web", "Port": 82, "Tags": ["v1"], "Check": PASSING}, n2)
    s.register({"Name": "web", "Port": 84, "Tags": ["v2"], "Check": PASSING}, n4)
    s.register({"Name": "db", "Port": 5432, "Tags": ["main"], "Address": "10.0.0.9", "Check": PASSING}, n3)

    await_passing(s, "web", "ams", ["n2"])
    await_passing(s, "web", "fra", ["n4"])
    await_passing(s, "db", "fra", ["n3"])


def catalog(s: Script) -> None:
    s.get("catalog/datacenters", "catalog/datacenters?dc=fra", "agent/members", "agent/members?dc=fra")
    s.send("GET", "catalog/datacenters", agent=s.agents[2])
    s.send("GET", "catalog/service/web", agent=s.agents[2])

    for datacenter in "", "?dc=ams", "?dc=fra", "?dc=lon":
        for path in ["catalog/nodes", "catalog/service/web", "catalog/service/db", "catalog/node/n2", "catalog/node/n4",
                     "health/service/web", "health/service/db", "health/checks/web", "health/node/n4", "health/state/any"]:
            s.get(path + datacenter)
    s.get("catalog/services", "catalog/services?dc=fra", "health/service/web?dc=fra&tag=v1", "catalog/nodes?dc=fra&node-meta=rack:r4")


def dns(s: Script) -> None:
    for datacenter in "", "ams.", "fra.":
        for name, kind in [("web.service", "A"), ("web.service", "SRV"), ("v2.web.service", "A"), ("db.service", "SRV"),
                           ("_web._tcp.service", "SRV"), ("n2.node", "A"), ("n4.node", "A")]:
            s.dig(f"{name}.{datacenter}consul {kind}")
    s.dig("0a000009.addr.fra.consul A", "web.service.lon.consul A")


def queries(s: Script) -> None:
    s.get("query/web/execute", "query/web/execute?limit=1", "query/db/execute", "query/web/execute?dc=lon")
    s.dig("web.query.consul A", "web.query.consul SRV", "db.query.consul SRV", "unknown.query.consul A")


def failover(s: Script) -> None:
    s.put("agent/check/fail/service:web", agent=s.second)
    await_passing(s, "web", "ams", [])
    s.get("health/service/web?passing")
    s.dig("web.service.consul A")
    queries(s)

    s.put("agent/check/pass/service:web", agent=s.second)
    await_passing(s, "web", "ams", ["n2"])
    queries(s)


def blocking(s: Script) -> None:
    path = "health/service/db?dc=fra&passing"
    index = s.index(path)
    with ThreadPoolExecutor() as pool:
        query = pool.submit(s.first.send, "GET", f"{path}&index={index}&wait=30s")
        s.put("agent/check/fail/service:db", agent=s.agents[2])
        answer = query.result()

    s.note("a change in another site ends a blocking query", record_of(answer))
    s.note("it raises the index", answer.index > index)


def values(s: Script) -> None:
    s.put("kv/a?dc=ams", "1")
    s.get("kv/a?raw&dc=ams", "kv/a?dc=fra", "kv/a?dc=lon")
    s.put("kv/a?dc=fra", "2")
    s.get("kv/a?raw")


def play(program: str) -> list[tuple[str, Record]]:
    script = Script(start_sites(program))
    for part in [register, catalog, dns, queries, failover, blocking, values]:
        part(script)

    for agent in script.agents:
        agent.stop()
    return script.records


def test(serf: str) -> None:
    compare(play(shutil.which("consul")), play(serf), DIFFERENCES)


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["dig", "ip"], ["consul"]))
