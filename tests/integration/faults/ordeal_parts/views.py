"""Compares what the agents say with what is true. Each function returns the differences."""

import json
from collections import defaultdict

from testbed.cluster import Cluster
from testbed.machine import Machine

# The doctor remembers these findings for some minutes after a fault.
AFTERMATH = {"flapping", "overloaded", "clock-jump"}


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


def compare_status(cluster: Cluster, machine: Machine) -> list[str]:
    """`serf status` must exit with 2 if a check fails, and raise no alarm if nothing is wrong."""
    is_failing = any(not it.is_healthy and not it.is_drained for it in cluster.machines)
    is_well = not cluster.gone and all(it.is_healthy and not it.is_drained for it in cluster.machines)

    result = machine.attempt("status -format=json")
    if result.returncode not in ((2,) if is_failing else (0, 2)):
        return [f"{machine}: serf status exits with {result.returncode}: {result.stderr}"]
    if not is_well:
        return []

    report = json.loads(result.stdout)
    alarms = report["members"]["down"] + report["services"]["short"] + report["values"]["problems"]
    alarms += [finding for finding in report["doctor"]["findings"] if finding["code"] not in AFTERMATH]
    return [f"{machine}: serf status raises a false alarm: {alarm}" for alarm in alarms]
