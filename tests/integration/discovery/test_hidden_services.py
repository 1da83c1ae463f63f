"""A service that passes its checks, but that clients can't reach, gets a warning. It leaves rotation if another instance can serve."""

import json
import socket
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
from harness import TIMEOUT, start, until, write
from testbed.agents import await_members
from testbed.cases import addresses, expect, expect_to_stay
from testbed.machine import Machine
from testbed.network import nft

pytestmark = pytest.mark.discovery

# The version is the address that the application listens on.
APPLICATION = """
import socket, sys, threading
server = socket.create_server((sys.argv[1], 8080))
open("ready", "w").close()
threading.Event().wait()
"""
INSTALL = f"""
[ ! -e pid ] || while kill "$(cat pid)" 2>/dev/null && [ -e "/proc/$(cat pid)/fd/0" ]; do sleep 0.1; done
rm -f ready
nohup {sys.executable} -S ../application.py "$SERF_DEPLOY_VERSION" &
echo $! > pid
until [ -e ready ]; do sleep 0.1; done
"""


def form(cluster, services=()):
    cluster.settings |= {"templates": [], "services": list(services)}
    cluster.create(2)
    return cluster.machines


def bind(machine, host, port, kind=socket.SOCK_STREAM):
    with machine.host.inside():
        bound = socket.socket(type=kind)
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    bound.bind((host, port))
    if kind == socket.SOCK_STREAM:
        bound.listen(4096)
    return bound


def register(machine, name, port):
    result = machine.attempt(f"services register -name={name} -port={port}")
    assert result.returncode == 0, result
    return result.stderr


def warned(machine):
    problems = json.loads(machine.http("GET", "/v1/problems").body)["problems"]
    return [it["problem"].split("'")[1] for it in problems if it["code"] == "loopback-listener"]


def test_only_the_service_that_refuses_its_address_gets_a_warning(cluster):
    client, server = form(cluster)
    sockets = {
        "redis": [bind(server, "127.0.0.1", 6379)],
        "public": [bind(server, "127.0.0.1", 8001), bind(server, server.ip, 8001)],
        "udp": [bind(server, "127.0.0.1", 8002), bind(server, "0.0.0.0", 8002, socket.SOCK_DGRAM)],
        "forwarded": [bind(server, "127.0.0.1", 8003)],
    }
    with server.host.inside():
        rule = "table ip nat { chain output { type nat hook output priority -100; tcp dport 8003 redirect to :8003; }; }"
        subprocess.run(["nft", "-f", "-"], input=rule, text=True, check=True)

    for name, [first, *_] in sockets.items():
        warning = register(server, name, first.getsockname()[1])
        assert ("only listens on loopback" in warning) == (name == "redis"), warning
    assert register(server, "starting", 8004) == ""

    expect([server, client], warned, ["redis"])
    status = client.attempt("status")
    assert status.returncode == 0 and f"{server.ip}:6379 refuses connections" in status.stdout, status
    assert client.attempt("doctor").returncode == 0 and client.dns("redis.service.serf") == {server.ip}

    sockets["redis"].append(bind(server, server.ip, 6379))
    expect([server, client], warned, [])


def in_consul(machine):
    with machine.host.inside(), urllib.request.urlopen("http://127.0.0.1:8500/v1/health/service/web?passing") as response:
        return {it["Node"]["Address"] for it in json.load(response)}


def in_http(machine):
    return machine.instances("web")


def test_instance_on_loopback_leaves_every_answer_only_while_another_one_accepts_clients(cluster):
    web = {"name": "web", "port": 8080, "checks": [{"tcp": "127.0.0.1:8080"}], "deploy": {"run": "true", "drain_time": "0s"}}
    cluster.settings |= {"services": [web], "consul_addr": "127.0.0.1:8500"}
    first, second = machines = [cluster.add() for _ in range(2)]

    def expect_everywhere(servers):
        for reader in Machine.dns, Machine.rendered, in_http, in_consul:
            expect(machines, reader, addresses(servers))

    with bind(first, "127.0.0.1", 8080), bind(second, "127.0.0.1", 8080):
        cluster.start([first])
        cluster.start([second])
        expect(machines, warned, ["web", "web"])
        expect_everywhere(machines)
        first.command("deploy -healthy-time=0 web v1")

        with bind(second, second.ip, 8080):
            expect_everywhere([second])
            assert "only listens on loopback" in second.attempt("services web").stdout
            first.command("restart")
            expect_to_stay(second, Machine.dns, {second.ip})

            second.command("drain on")
            expect_everywhere([first])
            second.command("drain off")
            expect_everywhere([second])

            first.settings["services"] = [web | {"address": "127.0.0.1"}]
            assert first.reload().returncode == 0
            expect(machines, Machine.dns, {"127.0.0.1", second.ip})


@pytest.mark.upgrades
def test_instance_on_loopback_stays_while_an_agent_of_the_last_release_cannot_say_the_same(cluster, serf, released):
    cluster.settings["services"] = [{"name": "web", "port": 8080, "checks": [{"tcp": "127.0.0.1:8080"}]}]
    old, new = machines = [cluster.add() for _ in range(2)]
    old.program = new.program = released

    with bind(old, "127.0.0.1", 8080), bind(new, "127.0.0.1", 8080):
        cluster.start([old])
        cluster.start([new])
        expect(machines, Machine.dns, addresses(machines))

        new.program = serf
        cluster.stop([new])
        cluster.start([new])
        expect([new], warned, ["web", "web"])
        expect([new], Machine.dns, addresses(machines))
        expect_to_stay(new, Machine.dns, addresses(machines))


def test_instance_on_loopback_stays_while_the_other_one_has_not_begun_to_listen(cluster):
    cluster.settings["services"] = [{"name": "web", "port": 8080}]
    local, starting = machines = [cluster.add() for _ in range(2)]

    with bind(local, "127.0.0.1", 8080):
        cluster.start([local])
        cluster.start([starting])
        expect([starting], warned, ["web"])
        expect(machines, Machine.dns, addresses(machines))
        expect_to_stay(starting, Machine.dns, addresses(machines))


def test_machine_that_may_forward_others_to_loopback_gets_no_warning(cluster):
    _, server = form(cluster)
    with server.host.inside():
        subprocess.run("echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet", shell=True, check=True)
    with bind(server, "127.0.0.1", 6379):
        assert (register(server, "redis", 6379), warned(server)) == ("", [])


def test_doctor_names_a_blocked_port_but_not_a_udp_service_or_one_that_is_starting(cluster):
    client, server = form(cluster)
    with bind(server, "0.0.0.0", 8001), bind(server, "0.0.0.0", 8002), bind(server, "0.0.0.0", 8003, socket.SOCK_DGRAM):
        for name, port in ("open", 8001), ("billing", 8002), ("syslog", 8003), ("starting", 8004):
            register(server, name, port)
        nft(f"add rule ip faults cuts ip daddr {server.ip} tcp dport 8002-8003 drop")
        until("the services", lambda: client.dns("starting.service.serf"), {server.ip})

        doctor = client.attempt("doctor")
        warnings = [line for line in doctor.stderr.splitlines() if "service-blocked" in line]
        assert doctor.returncode == 0 and len(warnings) == 1 and "'billing'" in warnings[0], doctor


def test_release_that_moves_to_loopback_stops_at_one_server_however_often_it_is_tried(cluster):
    write("application.py", APPLICATION)
    deploy = {"run": INSTALL, "drain_time": "100ms", "health_timeout": "3s"}
    service = {"name": "web", "port": 8080, "checks": [{"tcp": "127.0.0.1:8080"}], "deploy": deploy}
    first, second = machines = form(cluster, [service])
    await_members(machines)
    until("the instances", lambda: first.attempt("deploy web").stdout.count(" running "), 2)

    # Nothing was reachable before, so this may be deliberate.
    first.command("deploy -healthy-time=0 web 127.0.0.1")
    first.command("deploy -healthy-time=0 web 0.0.0.0")
    expect(machines, warned, [])
    expect(machines, Machine.dns, addresses(machines))

    for _ in range(2):
        result = second.attempt("deploy -healthy-time=0 web 127.0.0.1")
        assert result.returncode == 1 and "only listens on loopback" in result.stdout + result.stderr, result
        expect([second], Machine.dns, {second.ip})
        first.command("restart")

    second.command("deploy -healthy-time=0 -rollback web")
    expect([second], Machine.dns, {first.ip, second.ip})


def test_deploy_waits_for_a_late_listener_and_a_later_deploy_ends_that_wait(cluster):
    deploy = {"run": "touch ran-$SERF_DEPLOY_VERSION; until [ ! -e hold ]; do sleep 0.05; done", "drain_time": "100ms"}
    cluster.settings |= {"templates": [], "services": [{"name": "web", "port": 8080, "deploy": deploy | {"health_timeout": "1h"}}]}
    cluster.create(1)
    [server] = cluster.machines
    until("the instance", lambda: " running " in server.attempt("deploy web").stdout)

    def begin(version):
        with server.host.inside():
            process = start(version, f"{server.program} deploy -healthy-time=0 -allow-outage web {version}")
        until("the script", Path(server.name, f"ran-{version}").exists)
        return process

    with bind(server, "127.0.0.1", 8080):
        write(f"{server}/hold", "")
        with bind(server, server.ip, 8080):
            first = begin("v1")
        Path(server.name, "hold").unlink()
        expect_to_stay(server, lambda _: first.poll(), None)

        second = begin("v2")
        with bind(server, server.ip, 8080):
            assert (first.wait(TIMEOUT), second.wait(TIMEOUT)) == (1, 0)
