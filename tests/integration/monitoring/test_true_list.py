"""The list of problems has what is wrong and nothing else, and every view tells the same story."""

import json
import re
import signal

import pytest
from harness import start, until, write
from testbed.cases import addresses, expect, expect_to_stay, kill
from testbed.machine import Machine
from testbed.network import nft

pytestmark = pytest.mark.monitoring

# A busy machine causes these warnings.
AFTERMATH = {"overloaded", "clock-jump"}


def form(cluster, count, **settings):
    cluster.settings |= {"templates": [], **settings}
    cluster.create(count)
    expect(cluster.machines, Machine.dns, addresses(cluster.machines))
    return list(cluster.machines)


def listed(machine):
    return [it for it in json.loads(machine.http("GET", "/v1/problems").body)["problems"] if it["code"] not in AFTERMATH]


def codes(machine):
    return {it["code"] for it in listed(machine)}


def expect_everywhere(machine, wanted, exit_code):
    expect([machine], codes, wanted)
    assert set(re.findall(r'(?m)^serf_problem\{code="(.*?)"', machine.http("GET", "/metrics").body)) - AFTERMATH == wanted
    status = machine.attempt("status")
    assert status.returncode == exit_code and all(f"{code}: " in status.stdout for code in wanted), status


def test_blocked_udp_is_listed_on_every_member_until_it_passes_again(cluster):
    n1, _, n3 = form(cluster, 3)
    nft(f"add rule ip faults cuts ip daddr {n3.ip} udp dport 7946 drop")
    expect_everywhere(n1, {"udp-blocked"}, 2)
    assert [it["node"] for it in listed(n1)] == [n3.name]

    cluster.network.heal()
    expect_everywhere(n1, set(), 0)


def test_crash_loop_is_a_warning_between_crashes_but_restarts_during_a_drain_are_not(cluster):
    # With a lower `falls`, the check would stay suspect between the crashes, which is an error.
    check = {"name": "up", "tcp": "127.0.0.1:80", "every": "200ms", "falls": 2, "rises": 1}
    n1, n2 = form(cluster, 2, services=[{"name": "web", "port": 80, "checks": [check]}])

    def crash_three_times():
        for _ in range(3):
            for is_healthy, wanted in (False, {"service-failing"}), (True, set()):
                n2.set_healthy(is_healthy)
                expect([n1], lambda it: codes(it) - {"check-flapping"}, wanted)

    n2.command("drain -service=web on")
    until("the drain", n1.dns, {n1.ip})
    crash_three_times()
    n2.command("drain -service=web off")
    expect_to_stay(n1, codes, set())

    crash_three_times()
    expect_everywhere(n1, {"check-flapping"}, 0)
    assert [(it["node"], it["service"], it["check"]) for it in listed(n1)] == [(n2.name, "web", "up")]


def start_renderer(machine, file, flags="", variables=""):
    write("plain.j2", "text")
    with machine.host.inside():
        process = start(file, f"env -u INVOCATION_ID -u SYSTEMD_EXEC_PID {variables} {machine.program} render plain.j2 -to={file} {flags}")
    until("the report", lambda: file in machine.read("data/renderers.json"))
    return process


def stopped_files(machine):
    return {re.search(r"/(\w+\.cfg)", it["problem"])[1] for it in listed(machine) if it["code"] == "renderer-stopped"}


def test_file_without_its_renderer_is_an_error_until_it_is_retired(cluster):
    n1, n2 = form(cluster, 2)
    for file, how, variables in [
        ("killed.cfg", signal.SIGKILL, ""),
        ("stopped.cfg", signal.SIGTERM, "INVOCATION_ID=1 SYSTEMD_EXEC_PID=$$"),
        ("wrapped.cfg", signal.SIGTERM, "INVOCATION_ID=1 SYSTEMD_EXEC_PID=$PPID"),
        ("of_script.cfg", signal.SIGTERM, ""),
        ("of_ci_job.cfg", signal.SIGTERM, "INVOCATION_ID=1 SYSTEMD_EXEC_PID=1"),
        ("tried.cfg", signal.SIGINT, ""),
        ("running.cfg", None, ""),
    ]:
        process = start_renderer(n2, file, variables=variables)
        if how:
            process.send_signal(how)

    expect([n1], stopped_files, {"killed.cfg", "stopped.cfg", "wrapped.cfg"})
    for file in "wrapped.cfg", "of_script.cfg":
        n2.command(f"render -forget -to={file}")
    expect_everywhere(n1, {"renderer-stopped"}, 2)
    n2.command("reload")
    cluster.stop([n2], signal.SIGKILL)
    cluster.start([n2])
    expect([n1, n2], stopped_files, {"killed.cfg", "stopped.cfg"})
    expect_to_stay(n1, stopped_files, {"killed.cfg", "stopped.cfg"})

    start_renderer(n2, "killed.cfg")
    expect([n1], stopped_files, {"stopped.cfg"})
    assert "knows no renderer" in n2.attempt("render -forget -to=/misspelt.cfg").stderr
    [problem] = listed(n1)
    assert problem["since"] and problem["title"] == "File is no longer updated"
    n2.command(re.search(r"`serf (render -forget .*?)`", problem["remedy"])[1])
    expect_everywhere(n1, set(), 0)
    assert "stopped.cfg" not in n2.read("data/renderers.json")


def test_history_of_a_service_has_its_machines_and_no_others(cluster):
    n1, drained, dead, former, other = form(cluster, 5)
    for machine in drained, dead, former:
        machine.command("services register -name=shop -port=81")
    expect([n1], lambda it: it.instances("shop"), addresses([drained, dead, former]))
    former.command("services deregister shop")
    expect([n1], lambda it: it.instances("shop"), addresses([drained, dead]))

    for machine in drained, former, other:
        machine.command("drain on")
    drained.command("event unrelated")
    kill(cluster, [dead])
    until("the failure", lambda: n1.statuses()[dead.name], "failed")
    n1.command(f"force-leave -prune {dead}")
    until("the removal", lambda: dead.name not in n1.statuses())
    until("the drains", lambda: n1.command("history").count("drained"), 3)

    document = json.loads(n1.command("history -service=shop -format=json"))
    assert document == json.loads(n1.http("GET", "/v1/history?service=shop").body)
    of_machines = {(it["node"], it["change"]) for it in document["entries"] if "service" not in it}
    assert {(drained.name, "drained"), (dead.name, "failed")} <= of_machines
    assert {node for node, _ in of_machines} == {drained.name, dead.name}
    assert not {"event", "joined"} & {change for _, change in of_machines}

    of_one = json.loads(n1.command(f"history -service=shop -format=json {drained}"))
    assert of_one == json.loads(n1.http("GET", f"/v1/history?service=shop&node={drained}").body)
    assert [it["change"] for it in of_one["entries"]] == ["service-registered", "drained"]


def test_service_that_is_down_comes_first_and_has_its_time(cluster):
    n1, n2, n3 = form(cluster, 3)
    n3.command("services register -name=shop -port=81")
    expect([n1], lambda it: it.instances("shop"), {n3.ip})
    n2.set_healthy(False)
    kill(cluster, [n3])

    expect([n1], codes, {"service-unavailable", "member-down", "service-failing"})
    worst, *others = listed(n1)
    [down] = [it for it in others if it["code"] == "member-down"]
    assert worst["title"] == "Service is down" and down["since"] - 60 < worst["since"] <= down["since"]


def test_service_that_has_lost_half_of_its_servers_is_a_warning_until_it_is_forgotten(cluster):
    n1, n2, n3 = form(cluster, 3)
    cluster.stop([n3], signal.SIGINT)
    until("the leave", lambda: n1.statuses()[n3.name], "left")
    assert codes(n1) == set()

    cluster.stop([n2], signal.SIGINT)
    expect_everywhere(n1, {"service-shrunk"}, 0)
    assert f"{n3} and {n2}" in listed(n1)[0]["problem"]
    n1.command("services forget web")
    expect_everywhere(n1, set(), 0)


def test_dead_machine_has_one_code_and_a_time(cluster):
    n1, _, n3 = form(cluster, 3)
    kill(cluster, [n3])
    expect_everywhere(n1, {"member-down"}, 2)
    assert "unreachable:" not in n1.attempt("status").stdout and listed(n1)[0]["since"] > 0
    assert [it["code"] for it in json.loads(n1.attempt("status -format=json").stdout)["doctor"]["findings"]] == ["unreachable"]


def test_instance_on_standby_is_not_short(cluster):
    n1, n2 = form(cluster, 2)
    n1.command(f"services weight -node={n2} web 0")
    until("the standby", lambda: "all instances available or on standby" in n1.command("status"))


def test_expiry_is_noticed_after_many_deregistrations(cluster):
    n1, n2 = form(cluster, 2)
    for name in (f"job-{number}" for number in range(150)):
        assert n1.http("PUT", f"/v1/local/services/{name}", json.dumps({"name": name, "port": 9})).status // 100 == 2
        assert n1.http("DELETE", f"/v1/local/services/{name}").status // 100 == 2

    n1.command("services register -name=db -port=1 -ttl=2s -remove-after=1s")
    expect([n2], lambda it: [(problem["code"], problem["service"]) for problem in listed(it)], [("service-gone", "db")])


@pytest.mark.parametrize(("command", "limit"), [("event", 512), ("query -timeout=1ms", 1024), ("query -results", 1024)])
def test_dry_run_fails_where_the_command_does(cluster, command, limit):
    [n1] = form(cluster, 1, event_handlers=["query:job=true"])
    results = set()
    for size in range(limit - 200, limit + 1, 25):
        dry, real = (n1.attempt(f"{command} {flag} job {'x' * size}").returncode for flag in ("-dry-run", ""))
        assert dry == real, size
        results.add(real)
    assert results == {0, 1}


def test_reload_of_the_cluster_goes_on_after_a_rejection_and_keeps_its_text_there(cluster):
    n1, n2, n3 = form(cluster, 3)
    n2.settings["hunter2"] = True
    n3.settings["tags"] = {"rack": "7"}
    n2.write_config()
    n3.write_config()

    result = n1.attempt("reload -cluster -format=json")
    reports = {it["node"]: it for it in map(json.loads, result.stdout.splitlines())}
    assert result.returncode == 1 and "hunter2" not in result.stdout, result
    assert [bool(reports[it.name]["errors"]) for it in (n1, n2, n3)] == [False, True, False] and reports[n3.name]["changed"]

    n3.settings["disable_remote_maintenance"] = True
    n3.write_config()
    n1.command(f"reload -node={n3}")
    assert n1.attempt(f"reload -node={n3}").returncode == 1


@pytest.mark.upgrades
def test_scripts_get_what_they_got_from_the_last_release(cluster, released):
    def outcome(machine):
        status, doctor, health, values = (
            machine.attempt(f"{line} -format=json") for line in ("status", "doctor", "doctor -health", "kv status")
        )
        document = json.loads(status.stdout)
        findings = [sorted({it["code"] for it in json.loads(result.stdout)["findings"]} - AFTERMATH) for result in (doctor, health)]
        sections = [document["problems"], document["members"], document["services"], document["values"]["state"]]
        return [status.returncode, values.returncode], sections, findings

    cluster.settings |= {"templates": []}
    new, old, third = cluster.add(), cluster.add(), cluster.add()
    old.program = released
    cluster.start([new, old, third])

    def expect_the_same(exit_code):
        until("the release", lambda: outcome(old)[0][0], exit_code)
        until("the same outcome", lambda: outcome(new) == outcome(old))

    expect([new, old], Machine.dns, addresses(cluster.machines))
    expect_the_same(0)
    third.command("drain on")
    expect_the_same(0)
    third.set_healthy(False)
    expect_the_same(2)
    kill(cluster, [third])
    expect_the_same(2)
