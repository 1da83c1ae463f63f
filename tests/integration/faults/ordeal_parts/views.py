"""Compares what the agents say with what is true. Each function returns the differences."""

import json
from collections import defaultdict

from testbed.cluster import Cluster
from testbed.machine import Machine


def compare_views(cluster: Cluster, values: set[str]) -> list[str]:
    machines = cluster.machines
    members = {f"{it.name}@{it.ip}:7946" for it in machines}
    available = [it for it in machines if it.is_healthy and not it.is_drained]
    web = {it.ip for it in available}
    jobs = {it.ip for it in machines if it.has_job and not it.is_drained}

    differences = defaultdict(list)
    for machine in machines:
        machine.assert_no_exit()
        views = {"/readyz": (machine.readiness(), {"ready"})}
        # An agent that is not ready keeps other requests waiting.
        if views["/readyz"][0] == {"ready"}:
            views |= {
                "members": (machine.live_members(), members),
                "web": (machine.instances("web"), web),
                "job": (machine.instances("job"), jobs),
                "DNS": (machine.dns(), web),
                "values": (machine.values(), values),
                "template": (machine.rendered(), web | values),
            }
            if cluster.has_sites:
                local = {it.ip for it in available if it.settings["site"] == machine.settings["site"]}
                views["local DNS"] = (machine.dns("local.web.service.serf"), local or web)

        for kind, (seen, true) in views.items():
            if seen != true:
                differences[f"{kind} has {sorted(seen - true)} and lacks {sorted(true - seen)}"].append(machine)
    return [f"{where}: {text}" for text, where in differences.items()]


def compare_status(cluster: Cluster, machine: Machine, has_unfinished_revocation: bool) -> list[str]:
    """`serf status` must exit with 0 exactly when all is well, and each of its errors must have a cause."""
    machines, gone = cluster.machines, {it.name for it in cluster.gone}
    available = [it for it in machines if not it.is_drained]
    jobs = [it for it in machines if it.has_job]

    result = machine.attempt("status -format=json")
    if result.returncode not in (0, 2):
        return [f"{machine}: serf status exits with {result.returncode}: {result.stdout} {result.stderr}"]
    report = json.loads(result.stdout)

    # A machine that vanished before any survivor stored its name is missed by nobody.
    statuses = machine.statuses()
    # One that left before it vanished is not down, unless this agent has missed its leave.
    retired = [it for it in cluster.gone if it.has_left and statuses.get(it.name) == "left"]
    lost = (gone - {it.name for it in retired}) & (set(report["members"]["down"]) | set(statuses))
    true = {("member-down", name) for name in lost} | {("service-failing", it.name) for it in machines if not it.is_healthy}
    if not any(it.is_healthy for it in available):
        true.add(("service-unavailable", "web"))
    if jobs and all(it.is_drained for it in jobs):
        true.add(("service-unavailable", "job"))

    seen = {(it["code"], it["node"] or it.get("service")) for it in report["problem_list"] if it["severity"] == "error"}
    # An agent remembers the instances of a lost machine only until its own restart.
    if lost and not jobs:
        seen.discard(("service-unavailable", "job"))
    # A wipe or a leave can take the last job. Only the agents that knew of that job miss it.
    if not jobs:
        gone_jobs = {it["node"] for it in report["problem_list"] if it["code"] == "service-gone" and it["service"] == "job"}
        true |= {("service-gone", it.name) for it in [*machines, *cluster.gone] if it.was_wiped and it.name in gone_jobs}
        true |= {("service-gone", it.name) for it in retired if it.has_job and it.name in gone_jobs}
    # If lost machines were half of the cluster at a power failure, the others rightly say that their values may be stale.
    for problem in report["problem_list"]:
        if problem["code"] == "values-unconfirmed" and any(name in problem["problem"] for name in lost):
            seen.discard(("values-unconfirmed", problem["node"]))
    if has_unfinished_revocation:
        true.add(("revocation-unfinished", machine.name))

    if seen != true or result.returncode != (2 if true else 0):
        difference = f"has {sorted(seen - true)} and lacks {sorted(true - seen)}"
        return [f"{machine}: serf status exits with {result.returncode}, {difference}: {report['doctor']['findings']}"]
    return []
