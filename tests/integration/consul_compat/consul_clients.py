#!/usr/bin/env python3
"""Follows Consul's unchanged clients through the events of a cluster. See ../README.md.

All agents but the first need tokens, as after `serf setup`, and each client has only the rights for its job.
The argument may also be Consul itself, which shows that the test expects only what Consul does.
"""

import http.client
import importlib.util
import json
import os
import re
import resource
import select
import shutil
import signal
import socket
import subprocess
import sys
import threading
import urllib.error
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from harness import TIMEOUT, UNAVAILABLE, get, isolate, run, start, until, write
from testbed.consul_cluster import WEB_PORT, ConsulApiAgent, WebServer, start_cluster

QUERIES = 5_000
QUERIED_SERVICES = 10
TAGS = ["traefik.enable=true", "traefik.http.routers.web.rule=Path(`/`)"]
PROMETHEUS = "127.0.0.1:9090"
TRAEFIK = "127.0.0.1:8000"
WRITER = "-service='*' -value='traefik/*'"
# Each probe returns the nodes on which its client sees a healthy web server.
Probes = dict[str, Callable[[], set[str]]]


def consul_command(agent: ConsulApiAgent, arguments: str, token: str | None = None) -> str:
    token = agent.token("command", WRITER) if token is None else token
    return run(f"CONSUL_HTTP_ADDR={agent.address} CONSUL_HTTP_TOKEN={token} consul {arguments}")


def python_client(agent: ConsulApiAgent):
    import consul

    return consul.Consul(host=agent.host, token=agent.token("python", WRITER) or None)


def nodes(entries: list[dict]) -> set[str]:
    return {entry["Node"]["Node"] for entry in entries}


def start_prometheus(agent: ConsulApiAgent) -> None:
    job = {
        "job_name": "web",
        "consul_sd_configs": [{"server": agent.address, "token": agent.token("prometheus"), "refresh_interval": "200ms"}],
        "relabel_configs": [
            {"source_labels": ["__meta_consul_service", "__meta_consul_health"], "regex": "web;passing", "action": "keep"},
            {"source_labels": ["__meta_consul_node"], "target_label": "node"},
        ],
    }
    write("prometheus.yml", json.dumps({"scrape_configs": [job]}))
    start("prometheus", f"prometheus --config.file=prometheus.yml --storage.tsdb.path=prometheus --web.listen-address={PROMETHEUS}")


def in_prometheus() -> set[str]:
    targets = json.loads(get(f"http://{PROMETHEUS}/api/v1/targets"))["data"]["activeTargets"]
    for target in targets:
        assert target["labels"]["instance"] == f"10.0.0.{target['labels']['node'][1:]}:{WEB_PORT}", target
    return {target["labels"]["node"] for target in targets}


def start_traefik(agent: ConsulApiAgent) -> None:
    # Traefik watches the prefix without its slash.
    token = agent.token("traefik", "-read-value='traefik*'")
    providers = {
        "providersThrottleDuration": "100ms",
        "consulCatalog": {"endpoint": {"address": agent.address, "token": token}, "exposedByDefault": False, "watch": True},
        "consul": {"endpoints": [agent.address], "token": token},
    }
    write("traefik.yml", json.dumps({
        "global": {"checkNewVersion": False, "sendAnonymousUsage": False},
        "entryPoints": {"web": {"address": TRAEFIK}},
        "providers": providers,
    }))
    start("traefik", "traefik --configFile=traefik.yml")


def behind_traefik(path: str) -> set[str]:
    try:
        return {get(f"http://{TRAEFIK}{path}") for _ in range(8)}
    except urllib.error.HTTPError as error:
        # Traefik has no route, or no server for it.
        if error.code in (404, 503):
            return set()
        raise


def route_by_values(agent: ConsulApiAgent, target: ConsulApiAgent) -> None:
    """Points the route /kv of Traefik's provider `consul` at a web server."""
    url = f"http://{target.ip}:{WEB_PORT}"
    consul_command(agent, f"kv put traefik/http/services/kv/loadbalancer/servers/0/url {url}")
    assert consul_command(agent, "kv get traefik/http/services/kv/loadbalancer/servers/0/url") == f"{url}\n"


class PythonWatch(threading.Thread):
    """Keeps each list that py-consul receives from its blocking queries."""

    def __init__(self, agent: ConsulApiAgent) -> None:
        super().__init__(daemon=True)
        self.client = python_client(agent)
        self.lists: list[set[str]] = []
        self.start()

    def run(self) -> None:
        from consul import ConsulException

        index = None
        while True:
            try:
                index, entries = self.client.health.service("web", index=index, passing=True)
                self.lists.append(nodes(entries))
            except (OSError, ConsulException):
                threading.Event().wait(0.02)


def lists_of_watch_command() -> list[set[str]]:
    lines = Path("watched").read_text().splitlines(keepends=True)
    return [nodes(json.loads(line)) for line in lines if line.endswith("\n")]


def last(lists: list[set[str]]) -> set[str]:
    return lists[-1] if lists else set()


def member_statuses(agent: ConsulApiAgent) -> dict[str, str]:
    rows = [line.split() for line in consul_command(agent, "members").splitlines()[1:]]
    return {name: status for name, _, status, *_ in rows}


def register_by_python(agent: ConsulApiAgent) -> None:
    from consul import Check

    check = Check.http(f"http://{agent.ip}:{WEB_PORT}/health", "1s", timeout="10s")
    assert python_client(agent).agent.service.register("web", port=WEB_PORT, tags=TAGS, check=check)


def register_by_command(agent: ConsulApiAgent) -> None:
    check = {"http": f"http://{agent.ip}:{WEB_PORT}/health", "interval": "1s", "timeout": "10s"}
    write("web.json", json.dumps({"service": {"name": "web", "port": WEB_PORT, "tags": TAGS, "check": check}}))
    consul_command(agent, "services register web.json")


@contextmanager
def never_empty(probes: Probes) -> Iterator[None]:
    """Asks all clients in a loop meanwhile. A client may fail at times, but it must answer, and never with an empty list."""
    ends = threading.Event()
    answered, empty = set(), set()

    def ask() -> None:
        is_last_round = False
        while not is_last_round:
            is_last_round = ends.wait(0.05)
            for name, probe in probes.items():
                with suppress(OSError, subprocess.CalledProcessError):
                    (answered if probe() else empty).add(name)

    with ThreadPoolExecutor(1) as pool:
        loop = pool.submit(ask)
        try:
            yield
        finally:
            ends.set()
        loop.result()
    assert not empty, f"these clients had an empty list: {empty}"
    assert answered == probes.keys(), f"these clients never answered: {probes.keys() - answered}"


def restart_before_peers_answer(agent: ConsulApiAgent, peers: list[ConsulApiAgent]) -> None:
    """The peers are paused during the start, so that clients reach an agent that has no catalog."""
    agent.stop()
    for peer in peers:
        peer.process.send_signal(signal.SIGSTOP)
    agent.launch()
    until("the listener", lambda: socket.create_connection((agent.host, 8500)).close(), None)

    for path, wanted in ("health/service/web", '"n1"'), ("catalog/services", '"web"'), ("kv/traefik?recurse", "traefik/"):
        with suppress(TimeoutError):
            answer = agent.send("GET", path, timeout=0.3)
            assert answer.status == 500 or wanted in answer.text, f"{path} during the start: {answer.status} {answer.text}"
    for peer in peers:
        peer.process.send_signal(signal.SIGCONT)


def clients_follow_the_cluster(agents: list[ConsulApiAgent]) -> None:
    """The clients use the last agent. It has no web server, so its own state alone would give an empty list."""
    stable, crashing, drained, failing, own = agents
    servers = {agent: WebServer(agent.number) for agent in agents[:-1]}
    register_by_python(stable)
    consul_command(own, "services register -name=local -port=1")
    route_by_values(stable, stable)
    assert python_client(stable).kv.put("traefik/http/routers/kv/rule", "Path(`/kv`)")
    assert python_client(stable).kv.put("traefik/http/routers/kv/service", "kv")

    start_prometheus(own)
    start_traefik(own)
    flags = f"-http-addr={own.address} -token={own.token('watch')}"
    start("watch", f"consul watch {flags} -type=service -service=web -passingonly=true 'cat >>watched'")
    watch = PythonWatch(own)
    probes: Probes = {
        "Traefik, consulCatalog": lambda: behind_traefik("/"),
        "py-consul": lambda: last(watch.lists),
        "consul watch": lambda: last(lists_of_watch_command()),
        "Prometheus": in_prometheus,
    }

    def follow(event: str, healthy: list[ConsulApiAgent]) -> None:
        for name, probe in probes.items():
            until(f"{name} after {event}", probe, {agent.name for agent in healthy})
        route_by_values(stable, healthy[-1])
        until(f"Traefik's values after {event}", lambda: behind_traefik("/kv"), {healthy[-1].name})
        print(f"ok: all clients follow {event}")

    follow("their start", [stable])

    register_by_python(failing)
    register_by_command(crashing)
    register_by_command(drained)
    follow("registrations", [stable, crashing, drained, failing])
    assert {"web", "local"} <= set(consul_command(own, "catalog services").split())
    assert re.findall(r"^n\d", consul_command(own, "catalog nodes -service=web"), re.MULTILINE) == ["n1", "n2", "n3", "n4"]

    servers[failing].health = 503
    follow("a failed check", [stable, crashing, drained])

    # No token can drain a whole node.
    consul_command(drained, "maint -enable -reason=upgrade", drained.rpc_auth)
    follow("a drain", [stable, crashing])
    assert "upgrade" in consul_command(drained, "maint")

    crashing.stop()
    follow("a crash", [stable])
    assert member_statuses(own) == {agent.name: "failed" if agent is crashing else "alive" for agent in agents}

    histories = {"py-consul": lambda: watch.lists, "consul watch": lists_of_watch_command}
    seen = {name: len(lists()) for name, lists in histories.items()}
    others: Probes = {
        "Traefik, consul": lambda: behind_traefik("/kv"),
        "consul catalog": lambda: {"web"}.intersection(consul_command(own, "catalog services").split()),
    }
    with never_empty(probes | others):
        restart_before_peers_answer(own, [stable, drained, failing])
        servers[failing].health = 200
        consul_command(drained, "maint -disable", drained.rpc_auth)
        follow("a restart of their agent", [stable, drained, failing])
    for name, lists in histories.items():
        assert all(lists()[seen[name]:]), f"{name} has received an empty list: {lists()}"

    assert "local" in consul_command(own, "catalog services").split()
    consul_command(own, "services deregister -id=local")
    until("the deregistration", lambda: "local" in consul_command(own, "catalog services").split(), False)
    assert "traefik/http/routers/kv/service:kv\n" in consul_command(own, "kv get -recurse traefik/")
    consul_command(own, "kv delete -recurse traefik/")
    until("the deletion", lambda: python_client(stable).kv.get("traefik/", recurse=True)[1], None)


def patroni_gets_no_session(agent: ConsulApiAgent) -> None:
    """Scripts stand in for the programs of PostgreSQL, and record a call."""
    for program in "initdb", "pg_ctl", "postgres":
        write(f"postgresql/{program}", f"#!/bin/sh\necho {program} \"$@\" >>{Path('database-calls').absolute()}\n")
    write("patroni.yml", json.dumps({
        "scope": "db",
        "name": "db1",
        "consul": {"host": agent.address, "token": agent.token("patroni", "-value='service/*'")},
        "restapi": {"listen": "127.0.0.1:8008", "connect_address": f"{agent.ip}:8008"},
        "bootstrap": {"dcs": {}},
        "postgresql": {"listen": "127.0.0.1:5432", "connect_address": f"{agent.ip}:5432", "data_dir": "database",
                       "bin_dir": "postgresql", "authentication": {"replication": {"username": "replicator"}}},
    }))
    refusal = agent.send("PUT", "session/create", {})
    assert refusal.status == 501 and refusal.text.strip(), refusal

    # Patroni does not exit. It logs the sentence and asks again, so the test waits for the second attempt.
    patroni = start("patroni", "patroni patroni.yml")
    until("Patroni's attempts", lambda: Path("patroni.log").read_text().count("waiting on consul") >= 2)
    patroni.kill()

    assert refusal.text.strip() in Path("patroni.log").read_text()
    assert not Path("database-calls").exists() and not Path("database").exists()
    print(f"ok: Patroni starts no database, and logs: {refusal.text.strip()}")


def change_answers_only_its_queries(agent: ConsulApiAgent) -> None:
    def sockets() -> int:
        return len(run(f"ss -Htn state established state close-wait src {agent.address}").splitlines())

    def blocked() -> int:
        metrics = get(f"http://{agent.host}:7374/metrics")
        return int(re.findall(r"^serf_consul_blocking_queries (\d+)", metrics, re.MULTILINE)[0])

    names = [f"queried-{number}" for number in range(QUERIED_SERVICES)]
    for name in names:
        agent.put("agent/service/register", {"Name": name, "Port": 1})
        until(name, lambda it=name: len(agent.get(f"health/service/{it}")), 1)

    queries: dict[str, list[socket.socket]] = {name: [] for name in names}
    for name, connections in queries.items():
        index = agent.send("GET", f"health/service/{name}").index
        request = f"GET /v1/health/service/{name}?index={index}&wait=10m HTTP/1.1\r\nHost: {agent.address}\r\n\r\n"
        for _ in range(QUERIES // QUERIED_SERVICES):
            connections.append(socket.create_connection((agent.host, 8500), TIMEOUT))
            connections[-1].sendall(request.encode())
    until("the open queries", sockets if agent.is_consul else blocked, QUERIES)

    # A wrong answer to the first change has arrived when the answers to the second have.
    for name in names[:2]:
        agent.put("agent/service/register", {"Name": name, "Port": 2})
        for connection in queries.pop(name):
            with connection, http.client.HTTPResponse(connection) as response:
                response.begin()
                assert response.status == 200 and json.load(response)[0]["Service"]["Port"] == 2

    waiting = [connection for connections in queries.values() for connection in connections]
    poll = select.poll()
    for connection in waiting:
        poll.register(connection, select.POLLIN)
    assert not poll.poll(0), "a change has ended queries for other services"

    for connection in waiting:
        connection.close()
    print(f"ok: a change answers only its own of {QUERIES} queries")

    if not agent.is_consul:
        until("the closed queries", blocked, 0)
        until("the sockets of closed queries", sockets, 0)
        print("ok: closed connections free their queries")


def clients_use_tls(agent: ConsulApiAgent) -> None:
    """Each reload gives the agent a new certificate, whose key has another format."""
    agent.settings |= {"tls_cert_file": "cert.pem", "tls_key_file": "key.pem"}
    agent.write_config()
    consul = f"CONSUL_HTTP_ADDR=https://{agent.address} CONSUL_CACERT=cert.pem consul"
    curl = f"curl -s -o /dev/null -w '%{{http_code}}' --cacert cert.pem https://{agent.host}:7374/healthz || true"

    for label, command in [
        ("RSA PRIVATE KEY", "genrsa -traditional 2048"),
        ("EC PRIVATE KEY", "ecparam -genkey -name secp384r1"),
        ("PRIVATE KEY", "genpkey -algorithm ed25519"),
    ]:
        run(f"openssl {command} > key.pem")
        assert f"BEGIN {label}" in Path("key.pem").read_text()
        run(f"openssl req -x509 -days 1 -key key.pem -out cert.pem -subj /CN=agent -addext subjectAltName=IP:{agent.host}")
        agent.process.send_signal(signal.SIGHUP)

        until(f"the certificate for the {label}", lambda: run(curl), "200")
        run(f"{consul} kv put tls '{label}'")
        assert run(f"{consul} kv get tls") == f"{label}\n"

    assert "use https://" in run(f"curl -s http://{agent.address}/v1/agent/self")


def token_limits_the_command(agent: ConsulApiAgent) -> None:
    token = agent.token("ci", "-value='app/*'")
    consul_command(agent, "kv put app/x 1", token)
    assert consul_command(agent, "kv get app/x", token).strip() == "1"
    assert "lacks the right 'value' for 'db/x'" in consul_command(agent, "kv put db/x 1 2>&1 || true", token)
    print("ok: a token limits Consul's command")


def only_the_status_needs_no_token(agent: ConsulApiAgent) -> None:
    """Spring's health indicator asks for the leader without its token. An empty catalog would make a proxy drop its routes."""
    for path in "status/leader", "status/peers":
        assert json.loads(get(f"http://{agent.address}/v1/{path}")) == agent.get(path)
    for path in "catalog/services", "health/service/web", "agent/self", "kv/app/x", "status/unknown":
        assert run(f"curl -s -o /dev/null -w '%{{http_code}}' http://{agent.address}/v1/{path}") == "403", path
    print("ok: only the leader and the peers need no token")


def test(program: str) -> None:
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    for name in [name for name in os.environ if name.lower().endswith("_proxy") or name.startswith(("CONSUL_", "PATRONI_"))]:
        del os.environ[name]
    os.environ["CHECKPOINT_DISABLE"] = "1"

    agents = start_cluster(program, 5, with_tokens=range(2, 6))
    clients_follow_the_cluster(agents)
    change_answers_only_its_queries(agents[0])
    if not agents[0].is_consul:
        patroni_gets_no_session(agents[-1])
        token_limits_the_command(agents[-1])
        clients_use_tls(agents[0])
        only_the_status_needs_no_token(agents[-1])


if __name__ == "__main__":
    if not importlib.util.find_spec("consul"):
        print("skipped: not installed: py-consul; see tests/integration/README.md")
        sys.exit(UNAVAILABLE)
    if (path := shutil.which("prometheus")) and b"__meta_consul_" not in Path(path).read_bytes():
        print(f"skipped: {path} is built without Consul's discovery; see tests/integration/README.md")
        sys.exit(UNAVAILABLE)
    sys.exit(isolate(test, "PROGRAM", ["curl", "ip", "openssl", "ss"], ["consul", "patroni", "prometheus", "traefik"]))
