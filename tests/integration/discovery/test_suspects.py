"""A failing application leaves each selection that has others, whoever reads it. No restart empties an answer."""

import json
import os
import signal
import socket
import sys
import urllib.request
from pathlib import Path

import pytest
from harness import start, until, write
from testbed.agents import await_members
from testbed.cases import addresses, expect, expect_to_stay
from testbed.machine import Machine

pytestmark = pytest.mark.discovery

# No regular attempt can explain a change.
WEB = {"name": "web", "port": 80, "checks": [{"name": "up", "tcp": "127.0.0.1:80", "every": "1h"}]}


def form(cluster, count, prepare=lambda machines: None, **settings):
    cluster.settings |= {"services": [WEB], "consul_addr": "127.0.0.1:8500", **settings}
    machines = [cluster.add() for _ in range(count)]
    prepare(machines)
    cluster.start(machines[:1])
    cluster.start(machines[1:])
    await_members(machines)
    expect(machines, Machine.dns, addresses(machines))
    return machines


def consul(machine, path):
    with machine.host.inside(), urllib.request.urlopen(f"http://127.0.0.1:8500/v1/{path}") as response:
        return json.load(response)


def in_consul(machine, query=""):
    return {it["Node"]["Address"] for it in consul(machine, f"health/service/web?passing{query}")}


def in_http(machine):
    return machine.instances("web")


def critical(machine):
    return {(it["Node"], it["CheckID"]) for it in consul(machine, "health/state/critical")}


def expect_everywhere(machine, servers):
    for reader in Machine.dns, Machine.rendered, in_http, in_consul:
        expect([machine], reader, addresses(servers))


def listen(machine, port):
    with machine.host.inside():
        return socket.create_server(("0.0.0.0", port))


def test_only_primary_leaves_the_service_but_not_its_tag(cluster):
    def tag_first(machines):
        machines[0].settings["services"] = [WEB | {"tags": ["primary"]}]

    primary, replica = form(cluster, 2, tag_first)
    primary.set_healthy(False)
    expect_everywhere(replica, [replica])
    assert replica.dns("primary.web.service.serf") == in_consul(replica, "&tag=primary") == {primary.ip}
    assert critical(replica) == {(primary.name, "service:web")}
    assert "it stays available, because too few others would remain" in replica.attempt("services web -tag=primary").stdout
    assert "service-failing" in replica.attempt("status").stdout

    primary.set_healthy(True)
    expect_everywhere(replica, [primary, replica])


def test_consuls_local_routes_agree_with_the_rotation(cluster):
    def statuses(machine):
        machine.settings["http_addr"] = machine.settings["consul_addr"]
        codes = {machine.http("GET", f"/v1/agent/health/service/{key}/web").status for key in ("id", "name")}
        return codes, consul(machine, "agent/checks")["service:web"]["Status"]

    first, last = form(cluster, 2)
    first.set_healthy(False)
    expect([first], statuses, ({503}, "critical"))

    last.set_healthy(False)
    expect([first, last], statuses, ({200}, "passing"))

    # After its third crash, the first one waits outside, but a supervisor must not restart it.
    last.set_healthy(True)
    expect([first], Machine.dns, {last.ip})
    for _ in range(2):
        first.set_healthy(True)
        expect([first], Machine.dns, addresses([first, last]))
        first.set_healthy(False)
        expect([first], statuses, ({503}, "critical"))
    first.set_healthy(True)
    expect([first], statuses, ({503}, "passing"))


def test_alias_leaves_and_returns_with_its_suspect(cluster):
    def proxies(machine):
        return {it["Node"]["Address"] for it in consul(machine, "health/service/proxy?passing")}

    first, last = machines = form(cluster, 2)
    for machine in machines:
        machine.settings["http_addr"] = machine.settings["consul_addr"]
        proxy = {"Name": "proxy", "Port": 81, "Check": {"AliasService": "web"}}
        assert machine.http("PUT", "/v1/agent/service/register", json.dumps(proxy)).status == 200
    expect([last], proxies, addresses(machines))

    for is_healthy, wanted in (False, [last]), (True, machines):
        first.set_healthy(is_healthy)
        expect([last], proxies, addresses(wanted))


def test_deploy_keeps_the_last_server_although_it_is_suspect(cluster):
    drained, last = form(cluster, 2, services=[WEB | {"deploy": {"run": "touch deployed", "drain_time": "0s"}}])
    drained.command("drain on")
    last.set_healthy(False)
    until("the suspicion", lambda: '"suspect": true' in drained.command("services -format=json web"))

    for command in "deploy", "deploy -rollback":
        result = drained.attempt(f"{command} -health-timeout=1s web v2")
        assert result.returncode == 1 and f"{last} is the last healthy member" in result.stdout + result.stderr
    assert not Path(last.name, "deployed").exists()


def test_rolling_query_keeps_the_last_member_although_it_is_suspect(cluster):
    cluster.settings |= {"services": [], "checks": WEB["checks"], "tags": {"role": "web"}, "event_handlers": ["query:restart=touch restarted"]}
    drained, last = machines = [cluster.add() for _ in range(2)]
    cluster.start([drained])
    cluster.start([last])
    await_members(machines)
    drained.command("drain on")
    last.set_healthy(False)
    until("the suspicion", lambda: "check-failing" in drained.attempt("status").stdout)

    result = drained.attempt("query -at-a-time=1 -tag role=web -health-timeout=1s restart")
    assert f"{last} is the last healthy member of the selection" in result.stdout + result.stderr
    assert not Path(last.name, "restarted").exists()


@pytest.mark.parametrize("scope", ["services", "checks"])
@pytest.mark.parametrize(("order", "is_noticed"), [(1, True), (-1, True), (1, False)])
def test_rolling_query_takes_the_dead_member_and_keeps_the_suspect_that_works(cluster, scope, order, is_noticed):
    def is_suspect(machine):
        problems = json.loads(working.http("GET", "/v1/problems").body)["problems"]
        return any(it["code"] in ("check-failing", "service-failing") and machine.name in str(it) for it in problems)

    cluster.settings |= {"services": [], scope: {"services": [WEB], "checks": WEB["checks"]}[scope]}
    cluster.settings |= {"tags": {"role": "web"}, "event_handlers": ["query:restart=touch restarted"]}
    machines = [cluster.add() for _ in range(2)]
    working, dead = machines[::order]
    if not is_noticed:
        # With `falls`, the member stays listed as healthy.
        checks = [WEB["checks"][0] | {"falls": 3}]
        dead.settings[scope] = {"services": [WEB | {"checks": checks}], "checks": checks}[scope]
    cluster.start(machines[:1])
    cluster.start(machines[1:])
    await_members(machines)
    # After its third crash, it stays suspect although it works.
    for crashes in 1, 2, 3:
        until("the recovery", lambda: is_suspect(working), False)
        working.set_healthy(False)
        until("the suspicion", lambda: working.log().count("is suspect"), crashes)
        working.set_healthy(True)
    until("the open port", lambda: '"refused": true' in working.attempt("services -format=json web").stdout, False)
    dead.set_healthy(False)
    until("the suspects", lambda: (is_suspect(working), is_suspect(dead)), (True, is_noticed))

    result = working.attempt("query -at-a-time=1 -tag role=web -health-timeout=1s restart")
    assert Path(dead.name, "restarted").exists(), result.stdout + result.stderr
    assert not Path(working.name, "restarted").exists()


def test_rolling_query_keeps_the_last_suspect_of_a_selection_although_the_service_has_others(cluster):
    def serve(machines):
        write("ok", "")
        machines[0].settings["tags"] = {}
        machines[2].set_healthy(False)
        machines[2].settings["services"] = [WEB | {"checks": [{"http": "http://127.0.0.1/ok", "every": "10s"}]}]
        with machines[2].host.inside():
            start("application", f"{sys.executable} -m http.server 80")

    other, drained, last = form(cluster, 3, serve, tags={"shard": "a"}, event_handlers=["query:restart=touch restarted"])
    drained.command("drain on")
    os.remove("ok")
    expect([other], Machine.dns, {other.ip})

    result = other.attempt("query -at-a-time=1 -tag shard=a -health-timeout=1s restart")
    assert f"{last} is the last healthy member of the selection" in result.stdout + result.stderr
    assert not Path(last.name, "restarted").exists()


def test_crashed_servers_all_leave_until_none_is_left(cluster):
    *crashed, last = machines = form(cluster, 3)
    for machine in crashed:
        machine.set_healthy(False)
    expect_everywhere(last, [last])

    last.set_healthy(False)
    expect_everywhere(last, machines)
    assert critical(last) == set()


def test_helper_that_restarts_everywhere_takes_out_half_and_sets_no_tag(cluster):
    helpers = []
    check = {"name": "helper", "tcp": "127.0.0.1:9100", "every": "1h"}
    machines = form(cluster, 4, lambda all: helpers.extend(listen(it, 9100) for it in all), checks=[check], tags={"role": "web"})
    reader = machines[0]

    for helper in helpers:
        helper.close()
    expect_everywhere(reader, machines[2:])
    expect_to_stay(reader, Machine.dns, addresses(machines[2:]))
    assert reader.dns("web.role.serf") == addresses(machines[2:])
    assert critical(reader) == {(it.name, "helper") for it in machines[:2]}
    assert not any("failing" in member["tags"] for member in reader.members())


def test_service_whose_port_closes_with_its_health_port_is_not_limited_to_half(cluster):
    ports = []
    service = WEB | {"checks": [{"tcp": "127.0.0.1:9000", "every": "1h"}]}
    *crashed, last = form(cluster, 3, lambda all: ports.extend(listen(it, 9000) for it in all), services=[service])

    for machine, port in zip(crashed, ports):
        machine.set_healthy(False)
        port.close()
    expect([last], Machine.dns, {last.ip})


@pytest.mark.parametrize("is_sidecar", [False, True])
def test_refusal_behind_an_open_port_is_a_crash_unless_another_check_passes(cluster, is_sidecar):
    ports = []
    checks = [{"tcp": "127.0.0.1:9000", "every": "1h"}, *WEB["checks"] * is_sidecar]
    machines = form(cluster, 4, lambda all: ports.extend(listen(it, 9000) for it in all), services=[WEB | {"checks": checks}])

    for port in ports[:3]:
        port.close()
    wanted = addresses(machines[2:] if is_sidecar else machines[3:])
    expect(machines[3:], Machine.dns, wanted)
    expect_to_stay(machines[3], Machine.dns, wanted)


@pytest.mark.parametrize("fault", ["hang", "errors"])
def test_server_that_hangs_or_gives_errors_leaves_before_its_check_fails(cluster, fault):
    applications = []

    def serve(machines):
        write("ok", "")
        machines[1].set_healthy(False)
        check = {"http": "http://127.0.0.1/ok", "every": "3s", "timeout": "1s"}
        machines[1].settings["services"] = [WEB | {"checks": [check]}]
        with machines[1].host.inside():
            applications.append(start("application", f"{sys.executable} -m http.server 80"))

    reader, server = form(cluster, 2, serve)
    if fault == "hang":
        applications[0].send_signal(signal.SIGSTOP)
    else:
        os.remove("ok")
    expect([reader], Machine.dns, {reader.ip})
    until("the log line", lambda: "is suspect" in server.log())

    applications[0].send_signal(signal.SIGCONT)
    write("ok", "")
    expect([reader], Machine.dns, {reader.ip, server.ip})


@pytest.mark.parametrize("renderer", ["agent", "serf render"])
def test_failure_during_a_files_command_is_excused_if_its_last_run_had_one_too(cluster, renderer):
    # The test stops the application while the command waits.
    command = "if rm armed; then touch running; while [ -e running ]; do sleep 0.05; done; fi"
    templates = [{"from": "out.j2", "to": "out.json", "then": command}] if renderer == "agent" else []
    reader, server = form(cluster, 2, templates=templates)
    if renderer == "serf render":
        with server.host.inside():
            start("render", f"env -C {server} {server.program} render -to=out.json -then='{command}' out.j2")
    expect([server], Machine.rendered, addresses([reader, server]))
    expect_to_stay(server, Machine.rendered, addresses([reader, server]))

    def fail_during_command(value):
        write(f"{server}/armed", "")
        reader.command(f"kv put k {value}")
        until("the command", Path(server.name, "running").exists)
        server.set_healthy(False)

    def recover():
        os.remove(f"{server}/running")
        server.set_healthy(True)
        expect_to_stay(reader, Machine.dns, addresses([reader, server]))

    # Runs within two seconds count as one, and a command may end late on a busy machine.
    expect_to_stay(reader, Machine.dns, addresses([reader, server]))
    fail_during_command(1)
    expect([reader], Machine.dns, {reader.ip})
    server.set_healthy(True)
    expect([reader], Machine.dns, addresses([reader, server]))
    recover()

    fail_during_command(2)
    expect_to_stay(reader, Machine.dns, addresses([reader, server]))
    recover()
    expect_to_stay(reader, Machine.dns, addresses([reader, server]))

    server.set_healthy(False)
    expect([reader], Machine.dns, {reader.ip})


@pytest.mark.upgrades
def test_agent_of_the_last_release_leaves_out_a_suspect(cluster, released):
    def downgrade(machines):
        machines[0].program = released

    old, reader, server = form(cluster, 3, downgrade)
    server.set_healthy(False)
    expect([old, reader], Machine.dns, addresses([old, reader]))
