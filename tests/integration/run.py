#!/usr/bin/env python3
"""Runs the configurations in docs/guides and docs/reference/resolvers.md with the real programs. See README.md."""

import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from harness import get, isolate, run, start, until, write

GUIDES = Path(__file__).resolve().parents[2] / "docs/guides"
RESOLVERS = GUIDES.parent / "reference/resolvers.md"
REQUIRED = "ansible caddy curl dig dnsmasq haproxy hey ip memcached nginx nutcracker pgrep prometheus unbound".split()
# The configuration files of the agents.
WEB_SERVER = "web cache flags"
LOAD_BALANCER = "haproxy.cfg nginx.conf dnsmasq.hosts nutcracker.yml hosts http failover"
WEB_SETTINGS = {"tags": {"role": "web"}, "services": [
    {"name": "web", "port": 8080, "checks": [{"http": "http://127.0.0.1:8080/", "every": "1s"}]},
    {"name": "api", "port": 9000, "checks": [{"tcp": "127.0.0.1:9000", "every": "1s"}]},
]}

# Stands in for systemd: it starts a program, or reloads it with the signal that Debian's unit uses.
SYSTEMCTL = """#!/bin/sh
pid=$(cat /run/$2.pid 2>/dev/null)
case $2:$pid in
    haproxy:) haproxy -W -D -f /etc/haproxy/haproxy.cfg -p /run/haproxy.pid ;;
    haproxy:*) kill -USR2 $pid ;;
    nginx:) nginx ;;
    nutcracker:*)
        while kill $pid 2>/dev/null; do sleep 0.02; done
        nutcracker -d -c /etc/nutcracker/nutcracker.yml -p /run/nutcracker.pid ;;
    my-app:) cp /var/lib/serf/flags.env /var/lib/serf/loaded.env ;;
    *) kill -HUP $pid ;;
esac
"""


def pages(guide="*"):
    return "".join(page.read_text() for page in [*GUIDES.glob("*.md"), RESOLVERS] if page.match(f"{guide}.md"))


def as_printed(command):
    assert command in pages(), f"no guide has `{command}`"
    return command


def block(label, guide="*"):
    """The code block of a guide that follows this file name."""
    [text] = re.findall(rf"`{re.escape(label)}`:\n\n```\w+\n(.*?)```", pages(guide), re.S)
    # Retries would hide a stopped server that a proxy still lists.
    text = text.replace("option redispatch 1", "retries 0").replace("lb_retries 3", "")
    return text.replace("proxy_pass", "proxy_next_upstream off; proxy_pass")


def paste(path, old="", new=""):
    write(path, block(path).replace(old, new))


def paste_deploy(pause):
    """The files of a web server, whose application is my-app on port 8080. Without systemd, the agent runs the script itself."""
    deploy = json.loads(block("/etc/serf/web.json", "deploys"))["services"][0]["deploy"] | {"drain_time": f"{pause}s"}
    script = f"/etc/serf/deploy.d/{deploy.pop('root_script')}"
    write(script, block(script).replace("nginx", "my-app").replace("/var/www/html", "/var/lib/serf"))

    web, api = WEB_SETTINGS["services"]
    write("/etc/serf/web.json", json.dumps(WEB_SETTINGS | {"services": [web | {"deploy": deploy | {"run": script}}, api]}))


def paste_template(name, **changes):
    """Gives the agent a template that the guide gives to serf-render@NAME."""
    settings = {key.lower(): value for key, value in (word.split("=", 1) for word in shlex.split(block(f"/etc/serf/{name}.env")))}
    for flag, value in re.findall(r"-([\w-]+)=(\S+)", settings.pop("options", "")):
        settings[flag.replace("-", "_")] = value
    if "needs" in settings:
        selector, count = settings["needs"].split(":")
        settings["needs"] = {selector: int(count)}

    paste(f"/etc/serf/{name}.j2")
    write(f"/etc/serf/{name}.json", json.dumps({"templates": [{"from": f"/etc/serf/{name}.j2", **settings, **changes}]}))


def nginx_main_file(http):
    return f"user www-data; pid /run/nginx.pid; events {{}} http {{\n{http}}}\n"


def nginx_template():
    return nginx_main_file(block("/etc/serf/nginx.conf.j2"))


class WebServer:
    """A network namespace with an agent, a web server, an API and memcached. Its address is 10.0.0.NUMBER."""

    def __init__(self, number):
        self.name = name = f"web-{number}"
        self.inside = f"ip netns exec {name}"
        run(f"ip netns add {name} && ip link add {name} type veth peer name eth0 netns {name}"
            f" && ip link set {name} master switch up && ip -n {name} addr add 10.0.0.{number}/24 dev eth0"
            f" && ip -n {name} link set eth0 up && ip -n {name} link set lo up")
        for service, port in ("web", 8080), ("api", 9000):
            write(f"/run/{name}-{service}.conf", f"daemon off; master_process off; pid /run/{name}-{service}.pid;"
                  f" events {{}} http {{ access_log off; server {{ listen {port}; return 200 {name}; }} }}")
        os.mkdir(f"{name}-data")
        self.api = start(f"{name}-api", f"{self.inside} nginx -c /run/{name}-api.conf")
        self.cache = start(f"{name}-memcached", f"{self.inside} memcached -u root -t 1")
        until(name, lambda: socket.create_connection((f"10.0.0.{number}", 11211)).close(), None)
        self.start_service()
        for port in 8080, 9000:
            until(name, lambda: get(f"http://10.0.0.{number}:{port}"), name)

    def start_service(self):
        self.service = start(f"{self.name}-service", f"{self.inside} nginx -c /run/{self.name}-web.conf")

    def start_agent(self):
        # `ip netns exec` gives each agent its own mounts, and so its own data directory.
        command = f"mount --bind {self.name}-data /var/lib/serf && exec {agent(self.name, WEB_SERVER)}"
        self.agent = start(self.name, f"{self.inside} sh -c '{command} -data-dir=/var/lib/serf -retry-join=10.0.0.100'")

    def flags(self):
        """The file that the application has loaded last."""
        return Path(f"{self.name}-data/loaded.env").read_text()

    def serf(self, arguments):
        run(f"{self.inside} serf {arguments}")

    def crash(self):
        for process in self.agent, self.service, self.api, self.cache:
            process.kill()


def agent(name, files):
    flags = " ".join(f"-config-file=/etc/serf/{file}.json" for file in files.split())
    return f"serf agent -node={name} -log-level=debug {flags} -encrypt-file=/etc/serf/key"


def numbers(text):
    """The web servers whose name or address is in the text."""
    return {int(number) for number in re.findall(r"(?:web-|10\.0\.0\.)(\d)\b", text)}


def printed_by(command):
    return lambda: numbers(run(command))


def behind_proxy(port, path="/"):
    return lambda: numbers(" ".join(get(f"http://127.0.0.1:{port}{path}") for _ in range(30)))


def scraped_by(job):
    def probe():
        targets = json.loads(get("http://127.0.0.1:9090/api/v1/targets"))["data"]["activeTargets"]
        return numbers(" ".join(target["scrapeUrl"] for target in targets if target["scrapePool"] == job))
    return probe


def behind_twemproxy():
    with socket.create_connection(("127.0.0.1", 22121), timeout=3) as proxy:
        proxy.sendall(b"set key 0 0 1\r\nx\r\n")
        if proxy.recv(100) != b"STORED\r\n":
            return None
    with socket.create_connection(("127.0.0.1", 22222), timeout=3) as statistics:
        return numbers(statistics.makefile().read())


def start_programs():
    """Starts the agent of the load balancer and all programs. Returns how to ask each for its web servers."""
    for name in "haproxy.cfg nginx.conf dnsmasq.hosts nutcracker.yml hosts".split():
        paste_template(name)
    paste_template("flags", to="/var/lib/serf/flags.env", then="systemctl reload my-app")
    for file in "cache.json failover.json database.j2".split():
        paste(f"/etc/serf/{file}")
    for file in "dnsmasq.d/serf.conf dnsmasq.d/hosts.conf traefik/routers.yml ansible/serf caddy/Caddyfile".split():
        paste(f"/etc/{file}")
    paste("/etc/serf/takeover.sh", "logger -t takeover", "echo")
    paste_deploy(pause=0)
    run("umask 077; serf keygen > /etc/serf/key")
    write("/etc/serf/http.json", '{"http_addr": "127.0.0.1:7374"}')
    # This agent has no `rpc_auth`, so it ignores the token. three_machines.py uses a real one.
    write("/etc/prometheus/targets.token", "unused")
    write("/etc/nginx/nginx.conf", nginx_main_file("include conf.d/serf.conf;"))
    write("haproxy-dns.cfg", block("/etc/haproxy/haproxy.cfg", "load-balancer"))
    write("/etc/traefik/traefik.yml", block("/etc/traefik/traefik.yml") + "global: { checkNewVersion: false }\n")
    write("unbound.conf", block("/etc/unbound/unbound.conf.d/serf.conf") + "server:\n port: 54\n do-ip6: no\n")
    write("prometheus.yml", "scrape_configs:\n" + block("/etc/prometheus/prometheus.yml", "recipes") + block("scrape_configs", "recipes"))

    start("dnsmasq", "dnsmasq -k --no-resolv --no-hosts --conf-dir=/etc/dnsmasq.d --pid-file=/run/dnsmasq.pid")
    start("lb", agent("lb", LOAD_BALANCER) + " -bind=10.0.0.100 -dns-addr=:8600")
    until("the agent", lambda: "lb" in run("serf members"), True)
    start("haproxy-dns", "haproxy -f haproxy-dns.cfg")
    start("caddy", "caddy run --config /etc/caddy/Caddyfile")
    start("unbound", "unbound -d -c unbound.conf")
    start("prometheus", "prometheus --config.file=prometheus.yml --storage.tsdb.path=data")
    dig = "dig +short +time=1 @127.0.0.1"
    programs = {
        "dig": printed_by(f"{dig} -p 8600 web.service.serf"),
        "dig +tcp": printed_by(f"{dig} -p 8600 +tcp _web._tcp.service.serf SRV"),
        "dig +bufsize=512": printed_by(f"{dig} -p 8600 +bufsize=512 +dnssec nearest.web.service.serf"),
        "dig +noedns": printed_by(f"{dig} -p 8600 +noedns web.role.web.service.serf TXT"),
        "dnsmasq, forwarding": printed_by(f"{dig} web.service.serf"),
        "Unbound, stub zone": printed_by(f"{dig} -p 54 web.service.serf SRV"),
        "dnsmasq, template": printed_by(f"{dig} www.example.internal"),
        "HAProxy, template": behind_proxy(8000),
        "nginx, template": behind_proxy(8001),
        "HAProxy, server-template": behind_proxy(8002),
        "Caddy, dynamic srv": behind_proxy(8003),
        "Prometheus, http_sd": scraped_by("web"),
        "Prometheus, dns_sd": scraped_by("web-dns"),
        "Ansible": printed_by("ansible -i /etc/ansible/serf service_web --list-hosts"),
    }
    if shutil.which("traefik"):
        start("traefik", "traefik")
        programs["Traefik"] = behind_proxy(8004)
    else:
        print("skipped: Traefik is not installed")
    return programs


def follow(programs, event, action, wanted):
    """Returns for each program the seconds from the action until it has exactly the wanted web servers."""
    print(f"{event}: waiting for web servers {sorted(wanted)}", flush=True)
    begin = time.monotonic()
    action()
    with ThreadPoolExecutor(len(programs)) as pool:
        ends = pool.map(lambda name: until(f"{name} after {event}", programs[name], wanted), programs)
        return {name: end - begin for name, end in zip(programs, ends)}


def status(url):
    return run(f"curl -s -o /dev/null -w '%{{http_code}}' {url}")


def instances(service):
    """The status of each instance, by the name of its member."""
    return {each["node"]: each["status"] for each in json.loads(run(f"serf services {service} -format=json"))}


@contextmanager
def no_request_lost(name, port):
    """The proxy serves 1,000 requests a second for the web servers meanwhile."""
    load = subprocess.Popen(f"exec hey -z 5m -c 20 -q 50 http://127.0.0.1:{port}/", shell=True, text=True,
                            stdout=subprocess.PIPE)
    yield
    load.send_signal(signal.SIGINT)
    report = load.communicate()[0]
    statuses = dict(re.findall(r"\[(\d+)\]\s+(\d+) responses", report))
    assert list(statuses) == ["200"] and "Error distribution" not in report, f"{name} lost requests: {statuses}\n{report}"
    rate = re.search(r"Requests/sec:\s+(\d+)", report)[1]
    print(f"{name}: {statuses['200']} requests at {rate} a second, none lost")


def workers(proxy):
    """The processes that serve the requests of a proxy."""
    master = Path(f"/run/{proxy.lower()}.pid").read_text().strip()
    return set(run(f"pgrep -P {master}").split())


def until_both_proxies_use(wanted):
    """A proxy that lags behind would apply this change in the middle of its own test."""
    for name, port in ("HAProxy", 8000), ("nginx", 8001):
        until(name, behind_proxy(port), wanted)


def drain_under_load(name, port, server):
    """Drains and stops the third web server."""
    until_both_proxies_use({1, 2, 3})
    with no_request_lost(name, port):
        former_workers = workers(name)
        server.serf(as_printed("drain -service=web on"))
        until_both_proxies_use({1, 2})
        # After a reload, the former workers still serve their open connections. The guide's pause waits for that.
        until(f"the former workers of {name}", lambda: workers(name) & former_workers, set())
        assert instances("api")["web-3"] == "passing"
        server.service.terminate()
        server.service.wait()
        server.start_service()
        until("the web server", lambda: get("http://10.0.0.3:8080"), "web-3")
        server.serf(as_printed("drain -service=web off"))
        until_both_proxies_use({1, 2, 3})


def stop_apis_under_load(first, *others):
    """The API stops on one machine, and then on all. The web servers stay."""
    until("the APIs", behind_proxy(8000, "/api/"), {1, 2, 3})
    with no_request_lost("HAProxy while the APIs stop", 8000):
        first.api.kill()
        until("HAProxy without one API", lambda: numbers(run("grep :api /etc/haproxy/haproxy.cfg")), {2, 3})
        until("the other APIs", behind_proxy(8000, "/api/"), {2, 3})
        for server in others:
            server.api.kill()
        until("HAProxy without APIs", lambda: ":api" in Path("/etc/haproxy/haproxy.cfg").read_text(), False)
        assert status("http://127.0.0.1:8000/api/") == "503"
        until("the web servers", behind_proxy(8000), {1, 2, 3})


def remove_last_server(programs, servers):
    """The programs that poll a document accept one without servers. The web servers keep running."""
    polling = {name: programs[name] for name in ["Prometheus, http_sd", "Prometheus, dns_sd", "Ansible"]}
    follow(polling, "last drain", lambda: servers[1].serf("drain on"), set())
    if "Traefik" in programs:
        until("Traefik without available servers", lambda: status("http://127.0.0.1:8004/"), "503")
        follow({"Traefik": programs["Traefik"]}, "return", lambda: servers[1].serf("drain off"), {2})

    run("serf force-leave -prune web-3")
    for server in servers:
        server.serf("leave")
        server.agent.wait()
    if "Traefik" in programs:
        until("Traefik without services", lambda: status("http://127.0.0.1:8004/"), "404")


def flag_reaches_machine_that_was_down(running, down):
    """The machine `down` has crashed. Its agent starts after the write, and crashes again."""
    assert down.flags() == "NEW_CHECKOUT='off'\n"
    run(f"{running.inside} {as_printed('serf kv put flags/new-checkout on')}")
    until("the flag", running.flags, "NEW_CHECKOUT='on'\n")

    begin = time.monotonic()
    down.start_agent()
    seconds = until("the flag on the machine that was down", down.flags, as_printed("NEW_CHECKOUT='on'\n")) - begin
    print(f"the machine that was down has the flag {seconds:.1f} s after the start of its agent")

    run(as_printed("serf kv delete flags/new-checkout"))
    until("the default of the flag", down.flags, "NEW_CHECKOUT='off'\n")
    down.crash()
    until("the second crash", lambda: instances("web")["web-3"], "failed")


def scenario():
    programs = start_programs()
    # twemproxy follows another service, which stays while a web server fails.
    with_cache = programs | {"twemproxy, template": behind_twemproxy}
    one, two, three = map(WebServer, [1, 2, 3])
    follow(with_cache, "start", lambda: (one.start_agent(), two.start_agent()), {1, 2})
    times = {"join": follow(with_cache, "join", three.start_agent, {1, 2, 3})}
    drain_under_load("HAProxy", 8000, three)
    drain_under_load("nginx", 8001, three)
    stop_apis_under_load(one, two, three)

    output = run(as_printed("serf deploy web v17"))
    assert "3 ok, 0 failed, 0 skipped" in output, output
    one.serf("tags -set db=primary -set 'db_name={{ 6 * 7 }}; $(false)'")
    until("database.j2", lambda: run('eval "$(serf render /etc/serf/database.j2)"; echo "$DATABASE_NAME"'),
          "{{ 6 * 7 }}; $(false)\n")
    output = run("ansible -i /etc/ansible/serf web-1 -m debug -a 'msg={{serf_tags.db_name}}'")
    assert "{{ 6 * 7 }}" in output, f"Ansible has evaluated a tag: {output}"
    assert run("dig +short @127.0.0.1 -p 8600 -x 10.0.0.2") == "web-2.node.serf.\n"

    follow(programs, "deploy", lambda: None, {1, 2, 3})
    times["check"] = follow(programs, "check", two.service.kill, {1, 3})
    until("twemproxy while a web server fails", behind_twemproxy, {1, 2, 3})
    until("the tag role", printed_by("dig +short @127.0.0.1 -p 8600 web.role.serf"), {1, 2, 3})
    follow(programs, "recovery", two.start_service, {1, 2, 3})
    times["drain"] = follow(with_cache, "drain", lambda: one.serf("drain on"), {2, 3})
    times["crash"] = follow(with_cache, "crash", three.crash, {2})
    until("/etc/hosts", printed_by("getent -s files hosts"), {1, 2})
    until("Prometheus with all=true", scraped_by("members"), {1, 2, 3})
    until("failover", lambda: "lb takes over 10.0.0.3" in Path("lb.log").read_text(), True)

    flag_reaches_machine_that_was_down(two, three)
    remove_last_server(programs, [one, two])

    print(f"\n{'seconds until it follows':26}" + "".join(f"{event:>7}" for event in times))
    for name in with_cache:
        print(f"{name:26}" + "".join(f"{row[name]:7.1f}" if name in row else f"{'-':>7}" for row in times.values()))


def isolated(serf):
    """Runs in new namespaces. The files and the network of the machine do not change."""
    directory = os.getcwd()
    # /etc/hosts is a mount point, as in a container.
    run("cp -a /etc etc && rm -rf etc/resolv.conf etc/dnsmasq.d && mount --bind etc /etc"
        " && cp /etc/hosts hosts && mount --bind hosts /etc/hosts && mkdir -p /etc/nutcracker"
        " && for d in /run /var/log/nginx /var/lib; do mount -t tmpfs -o mode=755 none $d; done"
        " && mkdir /var/lib/nginx /var/lib/serf"
        " && ip link add switch address 02:00:00:00:00:01 type bridge"
        " && ip addr add 10.0.0.100/24 dev switch && ip link set switch up")
    write("/etc/resolv.conf", "nameserver 127.0.0.1\n")
    write("bin/systemctl", SYSTEMCTL)
    shutil.copy(serf, "bin/serf")
    path = os.environ["PATH"]
    os.environ.clear()
    os.environ.update(PATH=f"{directory}/bin:{path}", HOME=directory, LC_ALL="C.UTF-8")
    scenario()


if __name__ == "__main__":
    sys.exit(isolate(isolated, "PATH/TO/serf", REQUIRED))
