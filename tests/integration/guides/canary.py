#!/usr/bin/env python3
"""Runs the steps of docs/guides/canary.md, and counts the requests behind each proxy of the load balancer guide."""

import json
import os
import re
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import get, isolate, run, start, until, write

GUIDES = Path(__file__).resolve().parents[3] / "docs/guides"
CANARY = (GUIDES / "canary.md").read_text()
PORTS = {"HAProxy": 8000, "nginx": 8001, "HAProxy with DNS": 8002, "Caddy": 8003, "Traefik": 8004}
REQUESTS = 120
# HAProxy ignores the signal during a reload, so the script waits for the end of its own.
RELOAD_HAPROXY = """#!/bin/sh
loads() { grep -c 'Loading success' haproxy.log; }
before=$(loads)
kill -USR2 "$1"
while [ "$(loads)" = "$before" ]; do sleep 0.1; done
"""


def block(path):
    """The code block of the load balancer guide that follows this file name."""
    [text] = re.findall(rf"`{re.escape(path)}`:\n\n```\w+\n(.*?)```", (GUIDES / "load-balancer.md").read_text(), re.DOTALL)
    return text


def start_nginx(name, content):
    write(f"/run/{name}.conf", f"daemon off; pid /run/{name}.pid; events {{}} http {{ access_log off; {content} }}")
    return start(name, f"nginx -c /run/{name}.conf")


def start_agents():
    [services] = re.findall(r"<<'END'\n(.*?)END", CANARY, re.DOTALL)
    write("web.json", services)
    for number in 1, 2, 3:
        name, ip = f"web-{number}", f"127.0.0.{number}"
        flags = "-dns-addr=127.0.0.1:8600 -http-addr=127.0.0.1:7374" if number == 1 else "-retry-join=127.0.0.1"
        start(name, f"serf agent -node={name} -bind={ip} -rpc-addr={ip}:7373 -config-file=web.json {flags}")
    until("the blue instances", lambda: "3 of 6" in run("serf services"))


def follow_template(name, reload, start_proxy):
    write(f"{name}.j2", block(f"/etc/serf/{name}.j2"))
    write(f"/run/{name}", run(f"serf render {name}.j2"))
    proxy = start_proxy()
    start(f"render-{name}", f"serf render -to=/run/{name} -then='{reload} {proxy.pid}' {name}.j2")


def start_proxies():
    """Returns their ports by name."""
    write("reload-haproxy", RELOAD_HAPROXY)
    follow_template("haproxy.cfg", "reload-haproxy", lambda: start("haproxy", "haproxy -W -f /run/haproxy.cfg"))
    follow_template("nginx.conf", "kill -HUP", lambda: start_nginx("proxy", "include /run/nginx.conf;"))

    write("dns.cfg", block("/etc/haproxy/haproxy.cfg"))
    start("haproxy-dns", "haproxy -f dns.cfg")
    write("Caddyfile", block("/etc/caddy/Caddyfile"))
    start("caddy", "caddy run --config Caddyfile")

    if not shutil.which("traefik"):
        print("skipped: Traefik is not installed")
        return {name: port for name, port in PORTS.items() if name != "Traefik"}

    write("/run/routers.yml", block("/etc/traefik/routers.yml"))
    settings = block("/etc/traefik/traefik.yml").replace("/etc/traefik", "/run")
    write("traefik.yml", settings + "global: { checkNewVersion: false }\n")
    start("traefik", "traefik --configFile=traefik.yml")
    return PORTS


def await_share(name, port, percent):
    def share():
        answers = [get(f"http://127.0.0.1:{port}/") for _ in range(REQUESTS)]
        found = 100 * answers.count("green") / REQUESTS
        # Caddy picks a server at random.
        return 50 if name == "Caddy" and 35 < found < 65 else found

    until(f"the share of green behind {name}", share, percent)


def set_weights(weights):
    assert weights in CANARY, f"the guide lacks `{weights}`"
    run(f"serf services weight web {weights}")


def canary_beside_four_servers() -> None:
    """One green instance gets its percentage, however many blue ones there are."""
    run("serf services weight web blue=reset green=0")
    for number in 2, 3:
        run(f"serf drain -node=web-{number} -service=web-green")
    run("serf services register -name=web -id=fourth -address=127.0.0.4 -port=80 -tag=blue")
    until("four blue instances", lambda: "4 of 7" in run("serf services"))

    def measure(name: str) -> None:
        await_share(name, PORTS[name], 0)
        printed = run("serf services weight web green=10%")
        assert "Shares: green 10% (1 of 3 available), others 90% (4 of 4 available)" in printed, printed
        await_share(name, PORTS[name], 10)

        count = [get(f"http://127.0.0.1:{PORTS[name]}/") for _ in range(1000)].count("green")
        assert 90 <= count <= 110, f"{name} sent {count} of 1000 requests to the canary"
        print(f"ok: {name} sent {count} of 1000 requests to a canary beside four servers")

    measure("HAProxy")
    set_weights("blue=256 green=0")
    measure("HAProxy with DNS")


def reset_leaves_the_rejected_version_out():
    run("serf services weight web blue=9 green=0")
    until("the weights", weights_by_tag, {("blue", 9), ("green", 0)})

    [command] = re.findall(r"^serf services weight -cluster .*", CANARY, re.MULTILINE)
    run(command)
    until("the reset", weights_by_tag, {("blue", 1), ("green", 0)})
    print(f"ok: {command}")


def weights_by_tag():
    return {(instance["tags"][0], instance["weight"]) for instance in json.loads(run("serf services -format=json web"))}


def test(serf):
    run("for d in /run /var/log/nginx /var/lib/nginx; do mount -t tmpfs -o mode=755 none $d; done")
    os.symlink(serf, "serf")
    path = os.environ["PATH"]
    os.environ.clear()
    os.environ.update(PATH=f"{os.getcwd()}:{path}", HOME=os.getcwd())

    start_nginx("blue", "server { listen 80; return 200 blue; }")
    start_agents()
    set_weights("green=0")
    start_nginx("green", "server { listen 8081; return 200 green; }")
    ports = start_proxies()
    until("the green instances", lambda: run("serf services web").count("its weight is 0\n"), 3)

    for weights, percent, exceptions in [
        ("green=0", 0, {}),
        ("green=10%", 10, {"HAProxy with DNS": 50, "Caddy": 50}),
        ("green=100%", 100, {}),
        ("blue=reset green=0", 0, {}),
        ("blue=256 green=0", 0, {}),
        ("green=10%", 10, {"Caddy": 50}),
    ]:
        set_weights(weights)
        shares = {name: exceptions.get(name, percent) for name in ports}
        with ThreadPoolExecutor(len(ports)) as pool:
            list(pool.map(await_share, ports, ports.values(), shares.values()))
        print(f"ok: {weights}: percent of green: {shares}")

    canary_beside_four_servers()
    reset_leaves_the_rejected_version_out()


if __name__ == "__main__":
    sys.exit(isolate(test, "PATH/TO/serf", ["caddy", "haproxy", "ip", "nginx"]))
