#!/usr/bin/env python3
"""Tests the files in deploy/ against the defaults of the Prometheus Operator and the Cluster Autoscaler.

Neither of them runs here. promtool evaluates the rules and the dashboard on series with the Operator's labels.
"""

import json
import subprocess
import tempfile
from pathlib import Path

import yaml

DEPLOY = Path(__file__).resolve().parents[3] / "deploy"
DASHBOARD = json.loads((DEPLOY / "prometheus/grafana-dashboard.json").read_text())
# The job of each way to scrape, and the labels that the name of a service ends up in.
SCRAPES = {
    "a static job": ("serf", 'service="{}"'),
    "a ServiceMonitor": ("serf", 'service="serf",exported_service="{}"'),
    "a PodMonitor": ("monitoring/serf", 'service="{}"'),
}
# The total and the available instances in each minute. All is well for 10 minutes.
SERVICES = {
    "web": ("3x30", "3x10 1x19"),
    "db": ("1x10 0x19", "1x10 0x19"),
    "cache": ("2x30", "2x10 0x19"),
}


def samples(pairs):
    return [{"labels": labels, "value": value} for labels, value in pairs]


def panel(title):
    return next(panel["targets"][0]["expr"] for panel in DASHBOARD["panels"] if panel["title"] == title)


def case(name, job, service_labels):
    target = f'job="{job}",instance="a"'
    series = {f"up{{{target}}}": "1x30", f"serf_services{{{target}}}": "3x30"}
    for service, (total, available) in SERVICES.items():
        labels = f"{{{target},{service_labels.format(service)}}}"
        series |= {f"serf_service_instances{labels}": total, f"serf_service_available_instances{labels}": available,
                   f"serf_service_standby_instances{labels}": "0x30"}

    alerts = "count by (alertname, service) (ALERTS)"
    faults = {"SerfServiceShort": "web", "SerfServiceGone": "db", "SerfServiceDown": "cache"}
    checks = [
        ("9m", alerts, []),
        ("20m", alerts, [(f'{{alertname="{alert}",service="{service}"}}', 1) for alert, service in faults.items()]),
        ("20m", panel("Services down"), [("{}", 2)]),
        ("20m", panel("Available instances"), [('{service="web"}', 1), ('{service="db"}', 0), ('{service="cache"}', 0)]),
        ("20m", panel("Unavailable instances"), [('{service="web"}', 2), ('{service="db"}', 0), ('{service="cache"}', 2)]),
    ]
    return {
        "name": name,
        "interval": "1m",
        "input_series": [{"series": labels, "values": values} for labels, values in series.items()],
        "promql_expr_test": [{"eval_time": time, "expr": query.replace("$job", job), "exp_samples": samples(wanted)}
                             for time, query, wanted in checks],
    }


def alerts_and_panels_tell_services_apart():
    tests = {"rule_files": [str(DEPLOY / "prometheus/serf.rules.yml")], "tests": [case(name, *it) for name, it in SCRAPES.items()]}
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump(tests, file)
        file.flush()
        subprocess.run(["promtool", "test", "rules", file.name], check=True)


def no_volume_keeps_a_node_from_being_removed():
    objects = [it for path in DEPLOY.glob("kubernetes/*.yaml") for it in yaml.safe_load_all(path.read_text())]
    pods = [it["spec"]["template"] for it in objects if "template" in it["spec"]]
    assert pods

    for pod in pods:
        annotations = pod.get("metadata", {}).get("annotations", {})
        safe = annotations.get("cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes", "").split(",")
        local = [volume["name"] for volume in pod["spec"]["volumes"] if volume.keys() & {"emptyDir", "hostPath"}]
        assert set(local) <= set(safe), f"{local} would block the autoscaler"


if __name__ == "__main__":
    for test in alerts_and_panels_tell_services_apart, no_volume_keeps_a_node_from_being_removed:
        test()
        print(f"ok: {test.__name__}")
