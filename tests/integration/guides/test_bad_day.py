"""Runs each proxy and resolver of the manual word for word, under requests, while servers and the local agent come and go."""

import http.client
import json
import os
import signal
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, nullcontext
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from harness import TIMEOUT, run, start, until, write
from installation.guide_steps import Block, steps
from scripts import ROOT
from testbed import resolver_packages
from testbed.agents import await_members
from testbed.network import ROUTER, ip, nft
from testbed.resolver_packages import BUS, UNPACK_COMMAND, UNPACKED

pytestmark = [pytest.mark.guides, pytest.mark.discovery, pytest.mark.slow, pytest.mark.builds(UNPACK_COMMAND)]

GUIDES = ROOT / "docs/guides"
RESOLVERS = "../reference/resolvers"
# The DNS server that the machine had before. It also plays the root servers.
USUAL_SERVER = "10.0.0.53"
OTHER_NAME, OTHER_ADDRESS = "www.example.org", "192.0.2.80"
# nginx writes a body to disk if it has more than 16 kB, and accepts none above 1 MB.
UPLOAD_SIZES = [0, 100_000, 0, 100_000, 0, 100_000, 900_000]
# So many good answers in a row show which servers are in use, even if a proxy picks them at random.
STREAK = 30

# The signal of `systemctl stop serf`, on which the agent leaves.
STOP_SIGNAL = signal.SIGINT

# In seconds.
REQUEST_INTERVAL = 0.05
REQUEST_TIMEOUT = 3
# The pause after a drain in the guides.
DRAIN_PAUSE = 10
# An agent without peers waits for `stale_after`, and then serves its own services. `web` gets SERVFAIL in both states.
STALE_AFTER = 3
SERVFAIL_TIME = 7
# How soon a program must follow an agent that has returned.
RECOVERY_TIME = 8


@dataclass(frozen=True)
class Proxy:
    port: int

    def request(self, number):
        """Returns the address of the server that has received the whole body."""
        size = UPLOAD_SIZES[number % len(UPLOAD_SIZES)]
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=REQUEST_TIMEOUT)) as connection:
            connection.request("POST" if size else "GET", "/", bytes(size) or None)
            response = connection.getresponse()
            address, _, received = response.read().decode().partition(" ")

        if response.status != 200 or received != str(size):
            raise http.client.HTTPException(f"status {response.status} for a body of {size} bytes")
        return {address}


@dataclass(frozen=True)
class Resolver:
    name: str = "web.service.serf"
    address: str = "127.0.0.1"

    def request(self, _number):
        return look_up(self.name)


@dataclass(frozen=True)
class Recipe:
    guide: str
    headings: list[str]
    client: Proxy | Resolver
    # What the guide must say before the recipe, if requests fail while the agent is stopped, or while it has no peers.
    if_stopped: str | None = None
    if_alone: str | None = None
    # How long the agent stays stopped, in seconds. It outlasts the timeouts that the program has by default.
    outage: int = 10


NAMES_FAIL = dict.fromkeys(["if_stopped", "if_alone"], "lookups fail while the agent is stopped or hasn't found its cluster")
CADDY_FAILS = dict.fromkeys(["if_stopped", "if_alone"], "every request fails while the agent is stopped or hasn't found its cluster")
TRAEFIK_FORGETS = "Traefik drops the services of all other machines"
RECIPES = {
    "haproxy_template": Recipe("load-balancer", ["HAProxy"], Proxy(8000)),
    "nginx": Recipe("load-balancer", ["nginx"], Proxy(8001)),
    # HAProxy holds an answer for 30 s.
    "haproxy_dns": Recipe("load-balancer", ["HAProxy without reloads"], Proxy(8002), outage=36),
    "haproxy_sites": Recipe("two-sites", ["Point HAProxy at the local servers"], Proxy(8002), outage=36),
    "caddy": Recipe("load-balancer", ["Caddy"], Proxy(8003), **CADDY_FAILS),
    "traefik": Recipe("load-balancer", ["Traefik"], Proxy(8004), if_alone=TRAEFIK_FORGETS),
    "traefik_containers": Recipe("containers", ["2. Start Traefik"], Proxy(8000), if_alone=TRAEFIK_FORGETS),
    "dnsmasq": Recipe(RESOLVERS, ["dnsmasq"], Resolver(), **NAMES_FAIL),
    # Unbound doubles its pause between two attempts. After 19 s, the next one is 15 s away.
    "unbound": Recipe(RESOLVERS, ["Unbound"], Resolver(), **NAMES_FAIL, outage=20),
    "bind": Recipe(RESOLVERS, ["BIND"], Resolver(), **NAMES_FAIL, outage=15),
    "systemd_resolved": Recipe(RESOLVERS, ["systemd-resolved"], Resolver(address="127.0.0.53"), **NAMES_FAIL, outage=15),
    "dnsmasq_hosts": Recipe(RESOLVERS, ["dnsmasq", "Choose your own names"], Resolver("www.example.internal")),
}


def look_up(name):
    """Asks as an ordinary program does, through /etc/resolv.conf."""
    return {entry[4][0] for entry in socket.getaddrinfo(f"{name}.", None)}


class Application(BaseHTTPRequestHandler):
    """Answers with its own address and the size of the upload."""

    def do_GET(self):
        size = len(self.rfile.read(int(self.headers.get("Content-Length", "0"))))
        body = f"{self.connection.getsockname()[0]} {size}".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


class WebServer:
    """A new machine with the service `web`, either at the address of its agent or at one of its own."""

    def __init__(self, cluster, own_address=None):
        self.machine = cluster.add()
        self.machine.set_healthy(False)
        self.address = own_address or self.machine.ip

        tags = ["traefik.enable=true", "traefik.http.routers.web.rule=PathPrefix(`/`)"]
        service = {"name": "web", "port": 80, "tags": tags, "checks": [{"tcp": f"{self.address}:80", "every": "1s"}]}
        if own_address:
            self.machine.host.add_address(own_address)
            service["address"] = own_address
        self.machine.settings["services"] = [service]

        self.start_application()
        cluster.start([self.machine])

    def start_application(self):
        with self.machine.host.inside():
            self.application = ThreadingHTTPServer((self.address, 80), Application)
        threading.Thread(target=self.application.serve_forever, daemon=True).start()

    def close(self):
        self.application.shutdown()
        self.application.server_close()

    def drain(self, is_on):
        self.machine.command(f"drain -service=web {'on' if is_on else 'off'}")


def addresses(servers):
    return {server.address for server in servers}


class Traffic:
    """Starts requests at a steady rate, whether or not the earlier ones have ended."""

    def __init__(self, client, host):
        self.requests = []
        self.is_over = threading.Event()
        self.sender = threading.Thread(target=self.send, args=[client])
        with host.inside():
            self.sender.start()

    def send(self, client):
        with ThreadPoolExecutor(2 * int(REQUEST_TIMEOUT / REQUEST_INTERVAL)) as pool:
            while not self.is_over.wait(REQUEST_INTERVAL):
                request = pool.submit(client.request, len(self.requests))
                request.started = time.monotonic()
                self.requests.append(request)

    def close(self):
        self.is_over.set()
        self.sender.join()

    def await_servers(self, event, servers, limit=TIMEOUT):
        """Waits for a streak of good answers from exactly these servers. It must begin within the limit, in seconds."""
        begin, first = time.monotonic(), len(self.requests)

        def outcomes():
            streak = self.requests[first:][:STREAK]
            return {fact for request in streak for fact in ([repr(request.exception())] if request.exception() else request.result())}

        while True:
            until("the next requests", lambda first=first: len(self.requests) >= first + STREAK)
            delay = self.requests[first].started - begin
            if outcomes() == addresses(servers):
                print(f"{event}: followed after {delay:.1f} s")
                return
            assert delay < limit, f"{limit} s after {event}, requests get {outcomes()} instead of {addresses(servers)}"
            first += 1

    def errors_since(self, first):
        return [request.exception() for request in self.requests[first:] if request.exception()]

    @contextmanager
    def no_request_fails(self, event):
        first = len(self.requests)
        yield
        errors = self.errors_since(first)
        assert not errors, f"{len(errors)} requests failed during {event}: {set(map(repr, errors))}"

    @contextmanager
    def requests_fail(self, event):
        first = len(self.requests)
        yield
        # Traefik may not have asked the agent yet, because it backs off after errors.
        until(f"the failures during {event}", lambda: any(it.done() and it.exception() for it in self.requests[first:]))

        # A program may give up on a name that doesn't exist, but it repeats a lookup that has failed.
        codes = {error.errno for error in self.errors_since(first) if isinstance(error, socket.gaierror)}
        assert socket.EAI_NONAME not in codes, f"the name was denied during {event}"


def install_debian(serf):
    """Gives the test its own /etc, /run and /var, with the configurations that Debian's packages bring along."""
    run("for folder in /run /var/lib /var/cache /var/log; do mount -t tmpfs -o mode=755 none $folder; done")
    run("cp -a /etc /run/etc && rm -rf /run/etc/resolv.conf /run/etc/serf /run/etc/dnsmasq.d && mount --bind /run/etc /etc")
    run(f"cp -r {UNPACKED}/etc/bind /etc && mkdir /run/dbus /run/systemd /var/cache/bind")
    run("mkdir /run/haproxy /var/lib/haproxy /var/lib/nginx /var/log/nginx")
    run("id systemd-resolve || useradd --system systemd-resolve")
    write("/etc/systemd/resolved.conf", f"[Resolve]\nDNS={USUAL_SERVER}\n")
    write("/etc/resolv.conf", f"nameserver {USUAL_SERVER}\n")

    # The root zone of the test isn't signed.
    write("/etc/root.hints", f". 3600 NS root.\nroot. 3600 A {USUAL_SERVER}\n")
    write("/etc/unbound/unbound.conf.d/root-auto-trust-anchor-file.conf", "server:\n root-hints: /etc/root.hints\n")
    run("sed -i 's|/usr/share/dns/root.hints|/etc/root.hints|; s/dnssec-validation auto/dnssec-validation no/' /etc/bind/named.conf.*")

    write("bin/systemctl", "#!/bin/sh\n" + Path(__file__).with_name("systemctl.sh").read_text())
    write("bin/systemd-run", '#!/bin/sh\nshift\n"$@" </dev/null >>"$LOGS/$1.log" 2>&1 &\n')
    for command in "apt", "ufw":
        write(f"bin/{command}", "#!/bin/sh\n")
    Path("bin/serf").symlink_to(serf)

    os.environ.update(resolver_packages.environment(f"{Path.cwd()}/bin:{ROOT}/target/traefik/bin"))
    os.environ.update(HOME=str(Path.cwd()), LOGS=str(Path.cwd()), UNPACKED=str(UNPACKED))


def start_usual_server(host):
    ip(f"address add {USUAL_SERVER}/32 dev lo")
    with host.inside():
        ip(f"route add {USUAL_SERVER} via {ROUTER} dev eth0 onlink")

    records = [". 60 SOA root. root. 1 60 60 60 60", f"{OTHER_NAME}. 0 A {OTHER_ADDRESS}"]
    write("root.zone", "\n".join(records) + "\n" + Path("/etc/root.hints").read_text())
    write("usual-server.conf", f"""server:
        interface: {USUAL_SERVER}
        access-control: 10.0.0.0/8 allow
        directory: {Path.cwd()}
        username: ""
    auth-zone:
        name: .
        zonefile: root.zone
    """)
    start("usual-server", "unbound -d -p -c usual-server.conf")


def blocks_of(recipe):
    found = [step for step in steps(GUIDES / f"{recipe.guide}.md", {}) if isinstance(step, Block) and step.heading in recipe.headings]
    assert {block.heading for block in found} == set(recipe.headings)
    return found


def save_files(blocks):
    for block in blocks:
        if block.path:
            write(block.path, (Path(block.path).read_text() if block.appends else "") + block.text)


def run_commands(recipe, blocks):
    # The reader's nginx is already running, and so is the HAProxy that apt has installed.
    if recipe.headings in (["nginx"], ["HAProxy"]):
        run(f"systemctl start {recipe.headings[0].lower()}")
    if recipe.headings == ["systemd-resolved"]:
        write("bus.conf", BUS)
        start("dbus", "dbus-daemon --config-file=bus.conf")
        until("the bus", Path("/run/dbus/system_bus_socket").exists)
    if isinstance(recipe.client, Resolver):
        write("/etc/resolv.conf", f"nameserver {recipe.client.address}\noptions timeout:{REQUEST_TIMEOUT} attempts:1\n")

    for block in blocks:
        if block.language == "sh" and not block.path:
            # This agent has no `rpc_auth`, so it ignores the token. three_machines.py uses a real one.
            commands = block.text.replace("$(serf token add ", "$(echo ")
            subprocess.run(["sh", "-ec", commands], stdin=subprocess.DEVNULL, timeout=TIMEOUT, check=True)


def assert_guide_warns(recipe, blocks):
    guide = (GUIDES / f"{recipe.guide}.md").read_text()
    before_recipe = " ".join(guide[:guide.index(blocks[0].text)].split())
    missing = {warning for warning in (recipe.if_stopped, recipe.if_alone) if warning and warning not in before_recipe}
    assert not missing, f"the guide lacks a warning before {blocks[0].place}"


class Day:
    """What happens to a machine with a proxy or a resolver. `servers` are those in rotation."""

    def __init__(self, recipe, cluster, traffic, servers):
        self.recipe, self.cluster, self.traffic, self.servers = recipe, cluster, traffic, servers
        self.local = cluster.machines[0]

    def assert_other_names_resolve(self):
        if isinstance(self.recipe.client, Resolver):
            with self.local.host.inside():
                assert look_up(OTHER_NAME) == {OTHER_ADDRESS}

    def restart_drained(self, server):
        with self.traffic.no_request_fails("a drain"):
            server.drain(True)
            self.traffic.await_servers("a drain", self.servers - {server}, DRAIN_PAUSE)
            server.close()
            self.traffic.await_servers("the stop of the drained server", self.servers - {server})

            server.start_application()
            server.drain(False)
            self.traffic.await_servers("the end of the drain", self.servers)

    def kill(self, server):
        """Requests to the server may fail until the cluster has noticed."""
        self.cluster.power_off([server.machine])
        self.servers.remove(server)
        until("the failure", self.local.dns, addresses(self.servers))
        self.traffic.await_servers("a power loss", self.servers, DRAIN_PAUSE)

    def add(self, server):
        self.servers.add(server)
        self.traffic.await_servers("a new server", self.servers)

    @contextmanager
    def outage(self, event, warning):
        """The last list keeps serving, unless the guide has a warning."""
        with self.traffic.requests_fail(event) if warning else self.traffic.no_request_fails(event):
            yield
            if not warning:
                self.traffic.await_servers(event, self.servers)
        self.assert_other_names_resolve()

    def stop_agent(self):
        with self.outage("the stop of the agent", self.recipe.if_stopped):
            self.cluster.stop([self.local], STOP_SIGNAL)
            time.sleep(self.recipe.outage)

    def restart_agent_without_peers(self):
        """The web servers stay within reach, because only gossip is cut."""
        with self.outage("SERVFAIL", self.recipe.if_alone):
            self.cluster.stop([self.local], STOP_SIGNAL)
            nft(*(f"add rule ip faults cuts ip {side} {self.local.ip} th dport 7946 drop" for side in ("saddr", "daddr")))
            self.cluster.start([self.local])

            until("the agent without peers", self.local.dns, {"SERVFAIL"})
            time.sleep(SERVFAIL_TIME)
            assert self.local.dns() == {"SERVFAIL"}

    def bring_agent_back(self, event, changed_server):
        """The server is drained or returns first, so that an old list doesn't pass for a new one."""
        changed_server.drain(changed_server in self.servers)
        self.servers ^= {changed_server}

        self.cluster.network.heal()
        if not self.local.process:
            self.cluster.start([self.local])
        until("the return of the agent", self.local.dns, addresses(self.servers))
        self.traffic.await_servers(event, self.servers, RECOVERY_TIME)


@pytest.mark.parametrize("recipe", RECIPES.values(), ids=RECIPES)
def test_recipe_survives_a_bad_day(recipe, cluster, serf):
    # The programs read their files as other users. The fixture restores the mask.
    os.umask(0o022)
    install_debian(serf)
    blocks = blocks_of(recipe)
    save_files(blocks)

    # The recipe for two sites needs a site.
    cluster.settings = {"site": "ams", "templates": [], "retry_interval": "1s", "stale_after": f"{STALE_AFTER}s"}
    local = cluster.add()
    # An agent only serves a partial list if it has a service of its own.
    local.settings["services"] = [{"name": "metrics", "port": 9100}]
    for file in Path("/etc/serf").glob("*.json"):
        local.settings |= json.loads(file.read_text())
    local.set_healthy(False)
    cluster.start([local])

    with ExitStack() as stack:
        def new_server(own_address=None):
            return stack.enter_context(closing(WebServer(cluster, own_address)))

        steady, drained, killed = new_server(), new_server("10.77.9.1"), new_server()
        await_members(cluster.machines)
        start_usual_server(local.host)
        with local.host.inside():
            run_commands(recipe, blocks)

        traffic = stack.enter_context(closing(Traffic(recipe.client, local.host)))
        day = Day(recipe, cluster, traffic, {steady, drained, killed})
        traffic.await_servers("the start", day.servers)
        day.assert_other_names_resolve()

        day.restart_drained(drained)
        day.kill(killed)
        with traffic.no_request_fails("the start of a new server"):
            day.add(new_server("10.77.9.2"))

        day.stop_agent()
        # A program that still has its list gets no rest, because it counts its timeouts from the last good answer.
        if recipe.if_stopped:
            day.bring_agent_back("the start of the agent", drained)

        day.restart_agent_without_peers()
        with nullcontext() if recipe.if_alone else traffic.no_request_fails("the end of SERVFAIL"):
            day.bring_agent_back("the end of SERVFAIL", drained)

    assert_guide_warns(recipe, blocks)
