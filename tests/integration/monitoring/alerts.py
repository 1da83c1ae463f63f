#!/usr/bin/env python3
"""Tests each rule of deploy/prometheus against its fault, with Prometheus and real agents. See ../README.md.

Each case has a cluster and a job of its own, so all run at once. Only the durations of the rules are changed.
"""

import itertools
import json
import os
import re
import resource
import signal
import socket
import sys
import time
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path

from harness import HTTP, TIMEOUT, isolate, run, start, until, write
from testbed.agents import KEY, BridgedAgent

ROOT = Path(__file__).resolve().parents[3]
RULES = (ROOT / "deploy/prometheus/serf.rules.yml").read_text()
DASHBOARD = json.loads((ROOT / "deploy/prometheus/grafana-dashboard.json").read_text())
GUIDE = (ROOT / "docs/guides/alerts.md").read_text()
PROMETHEUS = "127.0.0.1:9090"
# A minute of the rules takes 4 s.
SPEED = 15
# The interval between scrapes is also their timeout, so a shorter one fails on a loaded machine.
INTERVAL = "2s"
SECONDS = {"s": 1, "m": 60, "h": 3600}
WEB = {"name": "web", "port": 80}
NUMBERS = itertools.count(1)


def faster(text):
    return re.sub(r"\b(\d+)([smh])\b", lambda found: f"{int(found[1]) * SECONDS[found[2]] // SPEED}s", text)


def api(path, **parameters):
    with HTTP.open(f"http://{PROMETHEUS}/api/v1/{path}?{urllib.parse.urlencode(parameters)}", timeout=TIMEOUT) as response:
        return json.load(response)["data"]


def query(expression):
    return api("query", query=expression)["result"]


def values(expression):
    return [float(series["value"][1]) for series in query(expression)]


def past_alerts(job):
    return {series["metric"]["alertname"] for series in query(f'ALERTS{{job="{job}",alertstate="firing"}}[1h]')}


def past_alerts_after_a_leave(job):
    """Prometheus drops a target up to 10 s late at any speed, so SerfAgentDown may fire for five evaluations."""
    evaluations = values(f'count_over_time(ALERTS{{job="{job}",alertstate="firing",alertname="SerfAgentDown"}}[1h])')
    return past_alerts(job) - ({"SerfAgentDown"} if sum(evaluations) <= 5 else set())


class Node(BridgedAgent):
    def __init__(self, serf, settings):
        defaults = {"encrypt_key": KEY, "http_addr": "0.0.0.0:7374", "rpc_auth": os.environ["SERF_RPC_AUTH"], "write_disks": 0}
        super().__init__(serf, next(NUMBERS), defaults | settings)

    def send(self, method, path, body=""):
        headers = {"Authorization": f"Bearer {self.settings['rpc_auth']}", "Content-Type": "application/json"}
        data = body if isinstance(body, str) else json.dumps(body)
        request = urllib.request.Request(f"http://{self.ip}:7374/v1/{path}", data.encode(), headers, method=method)
        with HTTP.open(request, timeout=TIMEOUT) as response:
            return response.read()

    def member(self, other):
        members = json.loads(self.send("GET", "members"))["members"]
        return next(member for member in members if member["name"] == other.name)

    def drop(self, peers, condition=""):
        """Drops the packets from and to these peers. Prometheus still reads the agent."""
        addresses = ", ".join(peer.ip for peer in peers)
        for hook, side in [("input", "saddr"), ("output", "daddr")]:
            chain = f"type filter hook {hook} priority 0; ip {side} {{ {addresses} }} {condition} drop;"
            run(f"ip netns exec {self.name} nft 'table ip fault {{ chain {hook} {{ {chain} }}; }}'")

    def heal(self):
        run(f"ip netns exec {self.name} nft delete table ip fault")


class Job:
    """The alerts of one job of Prometheus."""

    def __init__(self, name):
        self.name = name
        self.tested = set()

    def alerts(self, name, labels):
        wanted = {"alertname": name, "job": self.name, **labels}
        alerts = api("alerts")["alerts"]
        return [alert for alert in alerts if all(alert["labels"].get(key) == value for key, value in wanted.items())]

    def fires(self, name, **labels):
        def is_firing():
            firing = [alert for alert in self.alerts(name, labels) if alert["state"] == "firing"]
            for summary in (alert["annotations"]["summary"] for alert in firing):
                assert all(value in summary for value in labels.values()), summary
                assert not re.search(r"<|  | [.,]", summary), f"a part is missing: {summary}"
            return bool(firing)

        until(f"{name} {labels} in {self.name}", is_firing)
        self.tested.add(name)

    def ends(self, *names, **labels):
        for name in names:
            until(f"the end of {name} in {self.name}", lambda name=name: self.alerts(name, labels), [])


class CaseJob(Job):
    """The job that scrapes the cluster of one case."""

    def __init__(self, case, nodes):
        super().__init__(f"serf-{case.__name__}")
        self.case = case
        self.nodes = nodes

    def launch(self):
        for node in self.nodes[1:]:
            node.settings["retry_join"] = [self.nodes[0].ip]
        for node in self.nodes:
            if self.case in CASES_WITH_INVITATIONS:
                del node.settings["encrypt_key"]
                node.settings |= self.invitation(node)
            node.start()

    def invitation(self, node):
        admin = self.nodes[0]
        key = f"-admin-key={admin.name}/admin.key"
        if node is admin:
            run(f"{admin.program} trust init -new {key} {admin.name} -out={admin.name}/invitation.json")
            return json.loads(admin.read("invitation.json"))

        admin.command(f"trust role {key} {node.name} -service=web")
        return json.loads(admin.command(f"invite {key} {node.name} -role={node.name}"))

    def await_metric(self, name, wanted):
        until(f"{name} in {self.name}", lambda: values(f'{name}{{job="{self.name}"}}'), wanted)

    def await_pending(self, name, minutes):
        """Waits until the condition of an alert has held for this many minutes of the rules."""
        age = f'time() - ALERTS_FOR_STATE{{alertname="{name}",job="{self.name}"}}'
        until(f"{minutes} minutes of {name} in {self.name}", lambda: bool(query(f"{age} > {minutes * 60 / SPEED}")))

    def run(self):
        self.await_metric("serf_values_confirmed", [1] * len(self.nodes))
        until(f"no alert in {self.name} before its fault", lambda: query(f'ALERTS{{job="{self.name}"}}'), [])
        self.case(self, *self.nodes)
        print(f"ok: {self.case.__name__}: {' '.join(sorted(self.tested)) or 'done'}")


def instances_are_drained(cluster, node):
    for number in range(3):
        node.send("PUT", f"local/services/web-{number}/drain")
    cluster.fires("SerfServiceShort", service="web")
    cluster.await_metric("serf_service_instances", [4])
    assert "SerfServiceDown" not in past_alerts(cluster.name)

    node.send("PUT", "local/services/web-3/drain")
    cluster.fires("SerfServiceDown", service="web")

    for number in range(2):
        node.send("DELETE", f"local/services/web-{number}/drain")
    cluster.ends("SerfServiceDown", "SerfServiceShort")


def instances_leave(cluster, observer, first, last):
    cluster.await_metric("serf_service_available_instances", [2, 2, 2])
    first.stop(signal.SIGINT)
    cluster.fires("SerfServiceShort", service="web")

    last.stop(signal.SIGINT)
    cluster.await_metric("serf_service_available_instances", [0])
    cluster.fires("SerfServiceGone", service="web")

    observer.command("restart")
    cluster.await_metric("serf_service_available_instances", [])
    cluster.fires("SerfServiceGone", service="web")

    last.start()
    cluster.ends("SerfServiceGone")


def service_falls_below_its_minimum(cluster, node):
    node.command("services minimum web 2")
    cluster.await_metric("serf_service_minimum_instances", [2])
    node.send("PUT", "local/services/web-0/drain")
    cluster.fires("SerfServiceBelowMinimum", service="web")
    node.send("DELETE", "local/services/web-0/drain")
    cluster.ends("SerfServiceBelowMinimum")

    # After a restart, the agent has no count for a service without instances.
    write(node.config_file, json.dumps(node.settings | {"services": []}))
    node.command("restart")
    cluster.await_metric("serf_service_available_instances", [])
    cluster.fires("SerfServiceBelowMinimum", service="web")

    node.command("services minimum web 0")
    cluster.ends("SerfServiceBelowMinimum")


def deploy_fails(cluster, node):
    node.command("deploy web v1 || true")
    cluster.fires("SerfDeployFailed", service="web", member=node.name)

    write(f"{node.name}/mended", "")
    node.command("deploy -healthy-time=0 web v2")
    cluster.ends("SerfDeployFailed")


def agent_crashes(cluster, observer, victim):
    for _ in range(3):
        victim.stop()
        until("the failure", lambda: observer.member(victim)["status"], "failed")
        victim.start()
        until("the return", lambda: observer.member(victim)["status"], "alive")
    cluster.fires("SerfMemberFlapping", member=victim.name)

    victim.stop()
    cluster.fires("SerfAgentDown", instance=victim.name)
    cluster.fires("SerfServiceDown", service="web")
    cluster.fires("SerfMemberFailed")

    victim.start()
    cluster.ends("SerfAgentDown", "SerfServiceDown", "SerfMemberFailed")


def machine_is_switched_off(cluster, _first, _second, victim):
    victim.stop(signal.SIGINT)
    cluster.await_pending("SerfMemberAway", minutes=5)
    cluster.fires("SerfMemberAway", member=victim.name)
    until("the only alert", lambda: past_alerts_after_a_leave(cluster.name), {"SerfMemberAway"})

    victim.start()
    cluster.ends("SerfMemberAway")


def machine_reboots(cluster, _first, _second, victim):
    victim.stop(signal.SIGINT)
    cluster.await_pending("SerfMemberAway", minutes=3)
    victim.start()
    cluster.ends("SerfMemberAway")
    cluster.await_metric("up", [1, 1, 1])


def link_flaps(cluster, first, second, victim):
    def is_in_service():
        member = first.member(victim)
        return member["status"] == "alive" and not member["unreachable"]

    def flaps_after_an_outage():
        victim.drop([first, second])
        until("the outage", is_in_service, False)
        victim.heal()
        until("the return", is_in_service)
        return all("flapping" in peer.command(f"history {victim.name}") for peer in [first, second])

    until("a flap in the history", flaps_after_an_outage)
    cluster.fires("SerfMemberFlapping", member=victim.name)


def link_fails_three_times(cluster, first, second, victim):
    def await_status(status):
        pairs = [(victim, first), (victim, second), (first, victim), (second, victim)]
        until("the status on both sides", lambda: {node.member(peer)["status"] for node, peer in pairs}, {status})

    for _ in range(2):
        victim.drop([first, second])
        await_status("failed")
        victim.heal()
        await_status("alive")

    victim.drop([first, second])
    cluster.fires("SerfAgentCutOff", instance=victim.name)
    cluster.fires("SerfAgentUnhealthy", instance=victim.name)

    until("the victim's reports", lambda: len(query(f'serf_flapping_member_outages{{instance="{victim.name}"}}')), 2)
    cluster.fires("SerfMemberFlapping", member=victim.name)
    assert len(cluster.alerts("SerfMemberFlapping", {})) == 1, "the alert also names a peer"

    victim.heal()
    cluster.ends("SerfAgentCutOff")


def sites_split_evenly(cluster, *nodes):
    for node in nodes[:2]:
        node.drop(nodes[2:])
    nodes[0].send("PUT", "kv/side", "ams")
    nodes[2].send("PUT", "kv/side", "fra")

    # No count shows this split.
    until("two against two", lambda: values(f'serf_members{{job="{cluster.name}",status="alive"}}'), [2] * 4)
    cluster.await_metric("serf_service_available_instances", [2] * 4)
    alerts = ["SerfSiteLost", "SerfClusterSplit", "SerfServicesDiffer", "SerfValuesDiffer"]
    for alert in alerts:
        cluster.fires(alert)

    for node in nodes[:2]:
        node.heal()
    cluster.ends(*alerts)


def firewall_blocks_tcp(cluster, writer, reader):
    reader.drop([writer], "meta l4proto tcp")
    too_long_for_gossip = os.urandom(4000).hex()
    writer.send("PUT", "kv/long", too_long_for_gossip)
    writer.send("PUT", "local/services/web", {**WEB, "meta": {"long": too_long_for_gossip}})

    cluster.fires("SerfValuesBehind", instance=reader.name)
    cluster.fires("SerfValuesDiffer")
    cluster.fires("SerfServicesDiffer")
    assert "SerfClusterSplit" not in past_alerts(cluster.name)

    reader.heal()
    cluster.ends("SerfValuesBehind", "SerfValuesDiffer", "SerfServicesDiffer")


def agent_starts_without_its_seed(cluster, seed, node):
    node.stop()
    node.drop([seed])
    node.start(can_join=False)
    cluster.fires("SerfValuesBehind", instance=node.name)
    assert not query(f'{{__name__=~"serf_.*(digest|instances)",instance="{node.name}"}}')


def checks_and_template_fail(cluster, node):
    write(f"{node.name}/number.j2", '{{ kv("number", default="1") | float }}')
    check = {"name": "probe", "run": "test ! -e broken", "every": "1s", "falls": 1}
    template = {"from": "number.j2", "to": "number"}
    settings = {"checks": [check], "services": [{**WEB, "checks": [check]}], "templates": [template]}
    write(f"{node.name}/agent.json", json.dumps(node.settings | settings))
    node.process.send_signal(signal.SIGHUP)
    rendered = os.path.abspath("rendered")
    start("render", f"{node.program} render -rpc-addr={node.ip}:7373 -to={rendered} {node.name}/number.j2")
    until("the file of serf render", Path(rendered).exists)
    cluster.await_metric("serf_service_available_instances", [1])

    write(f"{node.name}/broken", "")
    node.send("PUT", "kv/number", "many")
    cluster.fires("SerfCheckFailing", instance=node.name, check="probe")
    cluster.fires("SerfServiceCheckFailing", instance=node.name, service_id="web")
    for file in ["number", rendered]:
        cluster.fires("SerfTemplateFailing", instance=node.name, file=file)
    cluster.await_metric("serf_template_failing", [1, 1])

    Path(node.name, "broken").unlink()
    node.send("PUT", "kv/number", "2")
    cluster.ends("SerfCheckFailing", "SerfServiceCheckFailing", "SerfTemplateFailing")


def firewall_blocks_udp(cluster, _first, _second, blocked):
    blocked.drop(cluster.nodes[:2], "meta l4proto udp")
    cluster.fires("SerfAgentProblem", member=blocked.name, code="udp-blocked")
    blocked.heal()
    cluster.ends("SerfAgentProblem")


def renderer_freezes(cluster, node):
    write("frozen.j2", "text")
    renderer = start("renderer", f"ip netns exec {node.name} {node.program} render -rpc-addr={node.rpc_address} -to=frozen.cfg frozen.j2")
    until("the report", lambda: "frozen.cfg" in node.read("data/renderers.json"))
    renderer.send_signal(signal.SIGSTOP)
    cluster.fires("SerfAgentProblem", member=node.name, code="renderer-stopped")
    renderer.send_signal(signal.SIGCONT)
    cluster.ends("SerfAgentProblem")


def reload_is_rejected(cluster, node):
    write(node.config_file, "{")
    node.process.send_signal(signal.SIGHUP)
    cluster.fires("SerfAgentProblem", member=node.name, code="reload-rejected")

    assert node.reload().returncode == 0
    cluster.ends("SerfAgentProblem")


def disk_is_full(cluster, node):
    run("! cat /dev/zero > disk/filler")
    node.command(f"kv put long {os.urandom(8000).hex()} || true")
    cluster.fires("SerfValuesNotStored", instance=node.name)

    # The snapshot fails only when its last block is full.
    def has_failed_after_events():
        for _ in range(50):
            node.send("POST", "events", {"name": "deploy"})
        return any(values(f'serf_snapshot_failures_total{{job="{cluster.name}"}}'))

    until("the failure of the snapshot", has_failed_after_events)
    cluster.fires("SerfSnapshotFailing", instance=node.name)


def limits_are_reached(cluster, node):
    for _ in range(600):
        node.send("POST", "events", {"name": "deploy", "payload": "x" * 9000, "coalesce": False})
    cluster.fires("SerfHandlerTooSlow", instance=node.name)

    for number in range(220):
        node.send("PUT", f"kv/{number}", "x" * 64_000)
    cluster.fires("SerfValuesNearLimit")

    resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (100, 100))
    with ExitStack() as clients:
        for _ in range(90 - len(os.listdir(f"/proc/{node.process.pid}/fd"))):
            client = clients.enter_context(socket.create_connection((node.ip, 7374)))
            client.sendall(f"GET /v1/events HTTP/1.0\r\nAuthorization: Bearer {node.settings['rpc_auth']}\r\n\r\n".encode())
        cluster.fires("SerfOpenFilesHigh", instance=node.name)
    cluster.ends("SerfOpenFilesHigh")


def daily_work(cluster, first, second, third):
    """A rolling deploy and restart, a long drain, an idle blue instance, and changes between any two scrapes, for longer than any rule waits."""
    first.command("services minimum web 1")
    first.command("deploy -healthy-time=1s web v2")
    first.command("restart -cluster")
    third.send("PUT", "local/drain")
    for color in ["blue", "green"]:
        first.send("PUT", f"local/services/{color}", {"name": "shop", "port": 81, "tags": [color]})
    first.command("services weight shop blue=0")

    end = time.monotonic() + 8 * 60 / SPEED
    ports = itertools.count(1000)

    def change():
        port = next(ports)
        first.send("PUT", "kv/port", port)
        first.send("PUT", "local/services/worker", {"name": "worker", "port": port})
        return time.monotonic() > end

    until("the end of the changes", change)
    third.stop(signal.SIGINT)
    until("the leave", lambda: first.member(third)["status"], "left")
    third.start()
    cluster.await_metric("up", [1, 1, 1])
    for subject in ["members", "services", "values"]:
        digests = f'count_values("digest", serf_{subject}_digest{{job="{cluster.name}"}})'
        until(f"the agreement on {subject}", lambda digests=digests: values(digests), [3])


# The settings of each agent.
CASES = {
    daily_work: [{"services": [{**WEB, "deploy": {"run": "true", "drain_time": "1s"}}], "data_dir": "data"}] * 3,
    instances_are_drained: [{"services": [{**WEB, "id": f"web-{number}"} for number in range(4)]}],
    instances_leave: [{}, {"services": [WEB]}, {"services": [WEB]}],
    service_falls_below_its_minimum: [{"services": [{**WEB, "id": f"web-{number}"} for number in range(2)], "data_dir": "data"}],
    deploy_fails: [{"services": [{**WEB, "deploy": {"run": "test -e mended", "drain_time": "1s"}}], "data_dir": "data"}],
    agent_crashes: [{}, {"services": [WEB]}],
    machine_is_switched_off: [{"services": [WEB], "data_dir": "data"}] * 3,
    machine_reboots: [{"services": [WEB], "data_dir": "data"}] * 3,
    link_flaps: [{}] * 3,
    link_fails_three_times: [{}] * 3,
    sites_split_evenly: [{"services": [WEB], "site": site} for site in ["ams", "ams", "fra", "fra"]],
    firewall_blocks_tcp: [{}] * 2,
    agent_starts_without_its_seed: [{"services": [WEB]}] * 2,
    checks_and_template_fail: [{}],
    firewall_blocks_udp: [{}] * 3,
    renderer_freezes: [{"data_dir": "data"}],
    reload_is_rejected: [{}],
    disk_is_full: [{"data_dir": "../disk"}],
    limits_are_reached: [{"event_handlers": ["user=sleep 600"], "user_event_size_limit": 9216}],
}
CASES_WITH_INVITATIONS = [machine_is_switched_off, machine_reboots]


def create_token(serf):
    """Saves the secret for Prometheus, and returns the entry for the agents."""
    output = run(f"{serf} token prometheus")
    write("token", re.search(r"serf_\S+", output)[0])
    return json.loads(re.search(r"\{.*\}", output)[0])


def start_prometheus(clusters):
    """Uses the configuration of the guide, with its job once for each cluster."""
    config, job = re.search(r"^(global:.*?scrape_configs:\n)(.*?)^```", GUIDE, re.DOTALL | re.MULTILINE).groups()
    job = job.replace("/etc/prometheus/serf.token", "token")
    for cluster in clusters:
        config += job.replace("job_name: serf", f"job_name: {cluster.name}").replace("127.0.0.1", cluster.nodes[0].ip)

    write("prometheus.yml", config.replace("15s", INTERVAL).replace("/usr/share/serfdom/", ""))
    write("serf.rules.yml", faster(RULES))
    start("prometheus", f"prometheus --config.file=prometheus.yml --storage.tsdb.path=tsdb --web.listen-address={PROMETHEUS}")


def each_rule_is_tested_and_documented(jobs):
    rules = [rule for group in api("rules")["groups"] for rule in group["rules"]]
    untested = {rule["name"] for rule in rules}.difference(*(job.tested for job in jobs))
    assert not untested, f"rules without a case: {untested}"

    for rule in rules:
        assert rule["health"] == "ok" and rule["annotations"]["description"], rule
        assert re.search(rf"`{rule['name']}`[^|]*\| {rule['labels']['severity']} \|", GUIDE), f"the guide lacks {rule}"
    print(f"ok: all {len(rules)} rules have fired")


def each_query_of_the_dashboard_has_data(since):
    metric, label = re.fullmatch(r"label_values\((\w+), (\w+)\)", DASHBOARD["templating"]["list"][1]["query"]).groups()
    jobs = api(f"label/{label}/values", **{"match[]": metric})

    def has_data(expression, job):
        expression = expression.replace("$job", job).replace("$__rate_interval", faster("2m"))
        result = api("query_range", query=expression, start=since, end=time.time(), step=1)["result"]
        return any(value != "NaN" for series in result for _, value in series["values"])

    expressions = [target["expr"] for panel in DASHBOARD["panels"] for target in panel["targets"]]
    for expression in expressions:
        assert any(has_data(expression, job) for job in jobs), f"no data: {expression}"
    print(f"ok: all {len(expressions)} queries of the dashboard have data")


def test(serf):
    since = time.time()
    run("mount -t tmpfs none /run && mkdir disk && mount -t tmpfs -o size=1m,mode=700 none disk")
    run("ip link add switch type bridge && ip address add 10.0.0.254/24 dev switch && ip link set switch up")
    os.environ["SERF_RPC_AUTH"] = os.urandom(16).hex()
    common = {"tokens": [create_token(serf)]}
    clusters = [CaseJob(case, [Node(serf, common | settings) for settings in agents]) for case, agents in CASES.items()]

    start_prometheus(clusters)
    no_job = Job(None)
    no_job.fires("SerfNoAgents")
    for cluster in clusters:
        cluster.launch()
    no_job.ends("SerfNoAgents")

    with ThreadPoolExecutor(len(clusters)) as pool:
        results, _ = wait([pool.submit(cluster.run) for cluster in clusters])
    if errors := [result.exception() for result in results if result.exception()]:
        raise ExceptionGroup("cases have failed", errors)

    for job, alerts_of in [("serf-daily_work", past_alerts), ("serf-machine_reboots", past_alerts_after_a_leave)]:
        false_alarms = alerts_of(job)
        assert not false_alarms, f"alerts in the healthy cluster {job}: {false_alarms}"
    repeated = query('ALERTS{alertname="SerfAgentProblem",alertstate="firing",code=~"deploy-failed|template-failing|check-failing"}[1h]')
    assert not repeated, f"the rule for all errors has repeated a specific one: {repeated}"
    each_rule_is_tested_and_documented([no_job, *clusters])
    each_query_of_the_dashboard_has_data(since)


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["ip", "nft", "prometheus"]))
