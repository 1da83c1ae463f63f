#!/usr/bin/env python3
"""Follows services with free names, IDs and addresses through commands, logs, documents and proxies. See ../README.md."""

import json
import re
import sys
from pathlib import Path
from shlex import quote as word
from urllib.parse import quote
from urllib.request import Request

from harness import HTTP, TIMEOUT, get, isolate, run, until, write
from run import block, nginx_template
from testbed.consul_cluster import start_cluster

TEXT = "a/b@[c] #{{ 1 }};\"\\\x1b[2J\nforged"
URL = "https://example.test/a"
API = "http://127.0.0.1:7374"
SERVICES = [
    {"Name": TEXT, "Port": 1, "Tags": ["", TEXT], "Meta": {"text": TEXT}, "Check": {"TTL": "10m"}},
    {"Name": "web", "ID": f"-{TEXT}", "Port": 80},
    {"Name": "web", "ID": "text", "Port": 81, "Address": TEXT},
    {"Name": "web", "ID": "url", "Address": URL},
    {"Name": "web", "ID": "portless"},
    {"Name": "web", "ID": "unresolved", "Port": 82, "Address": "none.example.test"},
    {"Name": "web", "ID": "warning", "Port": 83, "Weights": {"Passing": 5, "Warning": 0}, "Check": {"TTL": "10m", "Status": "warning"}},
]


def assert_escaped(what, output):
    assert "forged" in output and "\x1b" not in output and "\nforged" not in output, f"{what}: {output!r}"


def proxies_accept_the_templates_of_the_guide(serf):
    for name, check, ports in ("haproxy.cfg", "haproxy -c -f", ["80", "82", "83"]), ("nginx.conf", "nginx -e stderr -t -c", ["80", "83"]):
        write("template", nginx_template() if name == "nginx.conf" else block(f"/etc/serf/{name}.j2"))
        rendered = run(f"{serf} render template")
        assert sorted(re.findall(r":(\d+) weight.1\b", rendered)) == ports, rendered

        write(name, rendered)
        run(f"{check} {Path(name).absolute()}")


def documents_keep_the_texts_as_data(serf):
    targets = {group["labels"]["__meta_serf_service_id"]: group["targets"] for group in json.loads(get(f"{API}/v1/sd/prometheus?service=web"))}
    assert (targets["url"], targets["portless"], targets[f"-{TEXT}"]) == ([URL], ["10.0.0.1"], ["10.0.0.1:80"]), targets

    services = json.loads(get(f"{API}/v1/sd/traefik"))["http"]["services"]
    assert len(services) == 2 and all(re.fullmatch(r"[\w-]+", name) for name in services), services
    assert len(services["web"]["loadBalancer"]["servers"]) == 3, services

    inventory = run(f"{serf} inventory --list")
    evaluated = json.loads(inventory, object_hook=lambda it: None if "__ansible_unsafe" in it else it)
    assert "{{ 1 }}" in inventory and "{{ 1 }}" not in str(evaluated), inventory

    metrics = get(f"{API}/metrics")
    assert '\\nforged"' in metrics and "\nforged" not in metrics, metrics


def commands_escape_the_texts(serf):
    for command in "services", "services web", f"services {word(TEXT)}", "checks", "history", "doctor -health":
        assert_escaped(command, run(f"{serf} {command} 2>&1 || true"))


def commands_and_routes_take_the_texts(serf):
    def status():
        return json.loads(get(f"{API}/v1/services/{quote(TEXT, safe='')}"))[0]["status"]

    run(f"{serf} drain -rpc-addr=127.0.0.2:7373 -node=n1 -service={word(TEXT)} on")
    until("the drain", status, "drained")
    for method, action in ("PUT", "pass"), ("DELETE", "drain"):
        HTTP.open(Request(f"{API}/v1/local/services/{quote(TEXT, safe='')}/{action}", method=method), timeout=TIMEOUT).close()
    until("the end of the drain", status, "passing")

    run(f"{serf} services deregister -- -{word(TEXT)}")
    assert_escaped("deregister", run(f"{serf} services deregister -format=json {word(TEXT)}"))
    assert [service["name"] for service in json.loads(get(f"{API}/v1/services"))] == ["web"]


def test(serf):
    # nginx creates its files also for a check.
    run("for path in /run /var/log/nginx /var/lib/nginx; do mount -t tmpfs none $path; done")
    first, second = start_cluster(serf, 2)
    for service in SERVICES:
        first.put("agent/service/register", service)
    until("the services at the peer", lambda: len(second.get("catalog/node/n1")["Services"]), len(SERVICES))
    run(f"{serf} restart")
    until("the services after a restart", lambda: len(first.get("catalog/node/n1")["Services"]), len(SERVICES))

    for part in [proxies_accept_the_templates_of_the_guide, documents_keep_the_texts_as_data, commands_escape_the_texts,
                 commands_and_routes_take_the_texts]:
        part(serf)
        print(f"ok: {part.__name__}")
    assert_escaped("the log", Path(f"{first.label}.log").read_text() + Path(f"{second.label}.log").read_text())


if __name__ == "__main__":
    sys.exit(isolate(test, "PATH/TO/serf", ["haproxy", "ip", "nginx"]))
