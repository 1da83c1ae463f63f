#!/usr/bin/env python3
"""Compose files for Traefik, behind one Traefik that reads Docker and one that reads the agent. See ../README.md."""

import json
import sys
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass

from harness import HTTP, isolate, run, start, until, write
from testbed.agents import BridgedAgent
from testbed.engines import IMAGE, Docker, private_system

# Each container listens on all of these, so a route to the wrong one gets a wrong answer.
PORTS = 80, 5432, 8080, 8081, 9100
# The first port of each Traefik is for HTTP, and the next one for TCP.
DIRECT, THROUGH_AGENT = 7000, 7100


@dataclass
class Project:
    services: dict
    # For each host name, or "tcp", the port of the container that answers.
    routes: dict
    replicas: int = 1
    # Why the watcher must refuse all routes.
    cause: str = ""


def service(*labels, **keys):
    return {"image": IMAGE, "command": "/serve", "labels": ["traefik.enable=true", *labels], **keys}


def router(name, **options):
    return [f"traefik.http.routers.{name}.{key}={value}" for key, value in {"rule": f"Host(`{name}`)", **options}.items()]


def balancer(name, option, protocol="http"):
    return f"traefik.{protocol}.services.{name}.loadbalancer.{option}"


def checked(name, port):
    return [balancer(name, option) for option in ("server.port=8080", "healthcheck.path=/", f"healthcheck.port={port}")]


def in_network_of(owner, name):
    return service(*router(name), balancer(name, "server.port=8080"), network_mode=f"service:{owner}")


TCP_ROUTER = "traefik.tcp.routers.db.rule=HostSNI(`*`)", "traefik.tcp.routers.db.entrypoints=tcp"
PROJECTS = {
    "plain": Project({"app": service(*router("plain"), ports=["80", "9100"])}, {"plain": 80}),
    "labelled": Project(
        {"app": service(*router("labelled"), balancer("labelled", "server.port=8080"), expose=["80"], ports=["30080:8080"])},
        {"labelled": 8080},
    ),
    "two": Project(
        {"app": service(*router("site", service="site"), balancer("site", "passhostheader=true"),
                        *router("admin", service="admin@docker"), balancer("admin", "server.port=8081"), ports=["80", "8081"])},
        {"site": 80, "admin": 8081},
    ),
    "mixed": Project(
        {"app": service(*router("mixed"), *TCP_ROUTER, balancer("db", "server.port=5432", "tcp"), ports=["80", "5432"])},
        {"mixed": 80, "tcp": 5432},
    ),
    "replicas": Project(
        {"app": service(*router("replicas"), *checked("replicas", 8080), ports=["8080"], scale=2)}, {"replicas": 8080}, replicas=2
    ),
    "management": Project(
        {"app": service(*router("management"), *checked("management", 8081), ports=["8080", "8081"], scale=2)},
        {"management": 8080},
        replicas=2,
    ),
    "vpn": Project({"vpn": service(labels=[], ports=["80", "8080"]), "app": in_network_of("vpn", "vpn")}, {"vpn": 8080}),
    "shared": Project(
        {"common": service("traefik.http.middlewares.common.headers.customresponseheaders.x-a=b", expose=["80"], ports=["9100"]),
         "app": service(*router("shared", middlewares="common"), ports=["80"])},
        {"shared": 80},
    ),
    "metrics": Project(
        {"app": service(*router("metrics"), expose=["80"], ports=["9100"])},
        {"metrics": 80},
        cause="port 80 of the container is not published; add -p 80",
    ),
    "monitored": Project(
        {"app": service(*router("monitored"), "SERVICE_9100_NAME=exporter", ports=["127.0.0.1:30081:80", "9100"])},
        {"monitored": 80},
        cause="port 80 is published only on 127.0.0.1",
    ),
    "closed": Project(
        {"vpn": service(labels=[], ports=["80"]), "app": in_network_of("vpn", "closed")},
        {"closed": 8080},
        cause="port 8080 is not published by container 'closed_vpn_1'",
    ),
}


def add_server_to_image():
    write("image/serve", f"#!/bin/sh\nfor port in {' '.join(map(str, PORTS))}; do httpd -p $port -h /ports/$port; done\nexec sleep 1000\n")
    for port in PORTS:
        write(f"image/ports/{port}/cgi-bin/index.cgi", f"#!/bin/sh\necho Content-Type: text/plain; echo; echo $(hostname):{port}\n")


def start_traefik(port, provider):
    entry_points = {"web": {"address": f":{port}", "asDefault": True}, "tcp": {"address": f":{port + 1}"}}
    write(f"traefik-{port}.yml", json.dumps({
        "entryPoints": entry_points,
        "providers": {"providersThrottleDuration": "100ms", **provider},
        "global": {"checkNewVersion": False, "sendAnonymousUsage": False},
    }))
    start(f"traefik-{port}", f"ip netns exec n1 traefik --configFile=traefik-{port}.yml")


def compose(engine, name, arguments):
    run(f"docker-compose --host=unix://{engine.socket} --file={name}/compose.yaml {arguments}")


def answers(port, host):
    """The containers and ports that answer two requests, or the status of an error."""
    request = urllib.request.Request(f"http://10.0.0.1:{port + (host == 'tcp')}/", headers={"Host": host})
    found = set()
    for _ in range(2):
        try:
            with HTTP.open(request, timeout=5) as response:
                found.add(response.read().decode().strip())
        except urllib.error.HTTPError as error:
            found.add(str(error.code))
    return found


def differences(agent):
    problems = agent.attempt("status").stdout
    found = {}
    for name, project in PROJECTS.items():
        if project.cause not in problems:
            found[name] = f"no problem has the text '{project.cause}'"

        for host, port in project.routes.items():
            direct, ours = answers(DIRECT, host), answers(THROUGH_AGENT, host)
            is_as_expected = len(direct) == project.replicas and all(it.endswith(f":{port}") for it in direct)
            if not is_as_expected or ours != ({"404"} if project.cause else direct):
                found[host] = f"{direct} from Docker, and {ours} from the agent"
    return found


def one_off_container_is_no_instance(agent, engine, watcher):
    write("job/compose.yaml", json.dumps({"services": {
        "app": service(labels=["SERVICE_NAME=job", "SERVICE_ADDRESS=10.0.0.1", "SERVICE_PORT=8080"], ports=["8080:8080"]),
    }}))
    compose(engine, "job", "run -d --name migration app")
    compose(engine, "job", "run -d --name server --service-ports app")

    planned = json.loads(agent.attempt(f"{watcher} -dry -format=json").stdout)["services"]
    assert [it["container"] for it in planned if it["service"]["name"] == "job"] == ["server"], planned
    print("ok: a container of `compose run` is an instance only with --service-ports")


def port_ends_with_the_container_that_publishes_it(agent, engine):
    engine.command("kill vpn_vpn_1")
    until("the end of the route", lambda: answers(THROUGH_AGENT, "vpn"), {"404"})
    until("its cause", lambda: "whose network it uses has stopped" in agent.attempt("status").stdout)

    engine.command("start vpn_vpn_1")
    engine.command("restart -t 0 vpn_app_1")
    until("the routes", lambda: differences(agent), {})
    print("ok: a container in the network of another one is out while that network is gone")


def test(program):
    add_server_to_image()
    with private_system() as group, ExitStack() as cleanup:
        run("ip link add switch type bridge && ip address add 10.0.0.100/24 dev switch && ip link set switch up")
        agent = BridgedAgent(program, 1, {"consul_addr": "127.0.0.1:8500"})
        agent.start()
        engine = Docker("n1", group)
        engine.start()
        cleanup.callback(engine.kill_all)
        engine.load_image()

        watcher = f"containers -engine={engine.socket}"
        start("watcher", f"{agent.inside} {program} {watcher} -rpc-addr={agent.rpc_address}")
        for name, project in PROJECTS.items():
            write(f"{name}/compose.yaml", json.dumps({"services": project.services}))
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda name: compose(engine, name, "up -d"), PROJECTS))

        start_traefik(DIRECT, {"docker": {"endpoint": f"unix://{engine.socket}", "exposedByDefault": False}})
        start_traefik(THROUGH_AGENT, {"consulCatalog": {"endpoint": {"address": "127.0.0.1:8500"}, "exposedByDefault": False, "watch": True}})
        until("the routes", lambda: differences(agent), {})

        assert "Traefik's health check is left out" in agent.attempt("status").stdout
        # Traefik gives a container without a router one for its name.
        assert answers(THROUGH_AGENT, "common-shared") == {"418"}
        print(f"ok: {len(PROJECTS)} Compose files have the same routes as with Traefik's provider for Docker, or a cause why not")

        one_off_container_is_no_instance(agent, engine, watcher)
        port_ends_with_the_container_that_publishes_it(agent, engine)


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["busybox", "ip", "nsenter"], ["docker", "dockerd", "docker-compose", "traefik"]))
