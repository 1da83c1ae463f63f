#!/usr/bin/env python3
"""Runs docs/guides/two-sites.md over a slow link with an MTU of 1,280, and cuts that link. See ../README.md."""

import base64
import json
import os
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import HASHICORP, isolate, run, until
from testbed.agents import KEY

sys.path.append(str(Path(__file__).resolve().parents[3] / "benches"))
from site_hosts import MEMBERS, WEB_PORT, Host, addresses, proxy_config
from site_link import MTU, Link, Site

# How long the link stays cut after both sides have detected it, in seconds. A verdict about one member lapses after 10.
OUTAGE = 13
# What HashiCorp's agent logs about a message that it cannot use.
UNUSABLE = re.compile(r"decod|decompress|not supported|unknown|invalid|truncated|checksum", re.IGNORECASE)
# Its warnings about a late or lost packet.
LATE = re.compile(r"Refuting|Was able to connect")


class TwoSites:
    """Three hosts in `ams`, of which the first has HAProxy. Six in `fra`, of which the last has HashiCorp's agent."""

    def __init__(self, serf):
        ams, fra = Site("ams", 1), Site("fra", 2)
        self.link = Link(ams, fra)
        self.small = [Host(serf, ams, number) for number in range(1, 4)]
        self.hashicorp = Host(HASHICORP, fra, 6)
        self.large = [*(Host(serf, fra, number) for number in range(1, 6)), self.hashicorp]
        self.all = self.small + self.large
        self.own = self.all[:-1]
        self.proxy = self.small[0]

    def start(self):
        for host in self.all:
            host.start_web_server()
        for host in self.own:
            handler = f"user=echo $SERF_USER_EVENT >>{host.file('events')}"
            of_setup = {"encrypt_key": KEY, "data_dir": str(host.file("data"))}
            host.start_agent({**of_setup, **host.guide_settings(self.other_side(host)[0].site), "event_handlers": [handler]})
        self.await_answers("the start", MEMBERS, lambda _: self.own)

        tags = {"role": "host", "site": "fra", "service": "web", "port": str(WEB_PORT)}
        self.hashicorp.start_agent({"encrypt_key": KEY, "tags": tags, "retry_join": [self.large[0].ip]})
        self.await_answers("all instances", "web.service.serf", lambda _: self.all)
        self.proxy.start_proxy(proxy_config())

    def side(self, host):
        return self.small if host in self.small else self.large

    def other_side(self, host):
        return self.large if host in self.small else self.small

    def await_answers(self, what, name, wanted):
        """Waits until each of our agents answers with the hosts that `wanted` returns for it."""
        for host in self.own:
            until(f"{what}: {name} at {host.name}", lambda host=host: host.resolve(name), addresses(wanted(host)))

    def await_requests(self, what, wanted):
        until(f"{what}: the servers of HAProxy", lambda: self.proxy.servers_in_use(2 * len(self.all)), addresses(wanted))


def random_text(length):
    """Compression saves at most a quarter of it."""
    return base64.b64encode(os.urandom(length)).decode()[:length]


def changes(host):
    return json.loads(host.command("history", "-format=json"))["entries"]


def count_changes(host, change):
    return sum(entry["change"] == change for entry in changes(host))


def link_drops_long_datagrams(cluster):
    send = f"import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(bytes({MTU}), ('{cluster.large[0].ip}', 9))"
    run(f'{" ".join(cluster.proxy.site.launcher)} {sys.executable} -c "{send}"')
    until("the long datagram", lambda: cluster.link.oversized, 1)


def each_site_uses_its_own_instances(cluster):
    cluster.await_answers("at rest", "local.web.service.serf", cluster.side)
    cluster.await_requests("at rest", cluster.small)


def values_and_events_cross_the_link(cluster):
    # Some of these lengths fit into a datagram of 1,400 bytes, but not into the path.
    values = {f"length/{length}": random_text(length) for length in [10, 1100, 1200, 1250, 1300, 20_000]}
    events = {f"event-{number}" for number in range(8)}
    for key, value in values.items():
        cluster.proxy.command("kv", "put", key, value)
    for event in events:
        cluster.large[0].command("event", "-coalesce=false", event, random_text(440))

    for key, value in values.items():
        until(f"the value {key}", lambda key=key: cluster.large[-2].command("kv", "get", key), value)
    for host in cluster.own:
        until(f"the events at {host.name}", lambda host=host: set(host.file("events").read_text().split()), events)


def requests_move_to_the_other_site_and_back(cluster):
    first, second, third = cluster.small
    first.stop("web")
    cluster.await_requests("two local instances", [second, third])
    second.stop("web")
    cluster.await_requests("one local instance", [third, *cluster.large])
    third.stop("web")
    cluster.await_requests("no local instance", cluster.large)

    second.start_web_server()
    third.start_web_server()
    cluster.await_requests("two local instances again", [second, third])


def hashicorp_agent_logs_no_warning(cluster):
    lines = cluster.hashicorp.file("agent.log").read_text().splitlines()
    unexpected = [line for line in lines if re.search(r"\[(WARN|ERR)", line) and not LATE.search(line)]
    assert not unexpected, unexpected


def lost_site_is_reported_once(host, others):
    site = f"site '{others[0].site.name}'"
    assert count_changes(host, "site-lost") == 1, changes(host)

    log = host.file("agent.log").read_text()
    assert sum(site in line for line in log.splitlines()) == 1, log

    # The verdict about a single member may come before that about its site.
    in_history = {entry["node"] for entry in changes(host) if entry["change"] == "unreachable"}
    in_log = set(re.findall(r"member '(\S+)' is unreachable", log))
    for names in in_history, in_log:
        assert not names >= {other.name for other in others}, f"{host.name} reports each member: {names}"

    findings = host.command("doctor", check=False)
    assert sum(site in line for line in findings.splitlines()) == 1, findings


def lost_site_stays_out_until_the_link_returns(cluster):
    _, second, third = cluster.small
    second.stop("web")
    cluster.await_requests("before the cut", [third, *cluster.large])

    cluster.link.cut()
    cluster.await_answers("the cut", MEMBERS, cluster.side)
    cluster.await_requests("the cut", [third])

    with ThreadPoolExecutor() as pool:
        hosts = [cluster.proxy, cluster.large[0]]
        reports = [pool.submit(lost_site_is_reported_once, host, cluster.other_side(host)) for host in hosts]

        end = time.monotonic() + OUTAGE
        until("the end of the outage", lambda: sites_are_apart(cluster) and time.monotonic() > end)
        for report in reports:
            report.result()

    cluster.link.heal()
    cluster.await_answers("the return", MEMBERS, lambda _: cluster.all)
    cluster.await_requests("the return", [third, *cluster.large])
    for host in cluster.own:
        until(f"the return in the history of {host.name}", lambda host=host: count_changes(host, "site-returned"), 1)
        assert count_changes(host, "site-lost") == 1, changes(host)


def sites_are_apart(cluster):
    for host in cluster.own:
        found = host.resolve(MEMBERS)
        assert found == addresses(cluster.side(host)), f"{host.name} answers {found} while the link is cut"
    assert (server := cluster.proxy.request()) == cluster.small[-1].ip, server
    return True


def hashicorp_agent_lists_all_members(cluster):
    def sites():
        members = json.loads(cluster.hashicorp.command("members", "-status=alive", "-format=json"))["members"]
        return {member["name"]: member["tags"].get("site") for member in members}

    until("the members of HashiCorp's agent", sites, {host.name: host.site.name for host in cluster.all})
    unexpected = list(filter(UNUSABLE.search, cluster.hashicorp.file("agent.log").read_text().splitlines()))
    assert not unexpected, unexpected


def test(serf):
    run("mount -t tmpfs none /run")
    cluster = TwoSites(serf)
    link_drops_long_datagrams(cluster)
    cluster.start()

    for case in [
        each_site_uses_its_own_instances,
        values_and_events_cross_the_link,
        requests_move_to_the_other_site_and_back,
        hashicorp_agent_logs_no_warning,
        lost_site_stays_out_until_the_link_returns,
        hashicorp_agent_lists_all_members,
    ]:
        case(cluster)
        print(f"ok: {case.__name__}")


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["haproxy", "ip", "nginx"], [HASHICORP]))
