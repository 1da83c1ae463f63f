"""What an operator sees of the rule that stops a deploy, and each way past it."""

import json
import re
import signal
import socket

import pytest
from harness import until, write
from testbed.cases import expect, expect_to_stay, failed_members, kill
from testbed.deploys import (
    Fleet,
    advice,
    arrange,
    await_script,
    deploy,
    expect_status,
    finish,
    in_rotation,
    launch,
    outcomes,
    running,
    runs,
    version_of_service,
)

pytestmark = pytest.mark.discovery


@pytest.fixture
def fleet(cluster):
    with Fleet(cluster) as fleet:
        yield fleet


def fail_briefly(machine, observer):
    version = machine.read("installed")
    write(f"{machine}/installed", "")
    until("the failure", lambda: machine.name in in_rotation(observer), False)
    write(f"{machine}/installed", version)
    until("the return", lambda: machine.name in in_rotation(observer))


def set_drain_time(machine, time):
    machine.settings["services"][0]["deploy"]["drain_time"] = time
    assert machine.reload().returncode == 0


def test_first_line_says_which_way_a_run_goes(fleet):
    [n1] = fleet.create(1)
    for arguments, first_line in [
        ("web v2", "Going forward to v2."),
        ("web v2", "Catching up with v2."),
        ("-force web v2", "Going forward, and installing v2 again."),
        ("-rollback web v1", "Going back to v1."),
        ("-rollback web v1", "Going back to v1."),
    ]:
        assert deploy(n1, arguments).splitlines()[0] == first_line
    assert runs(n1) == ["v1", "v2", "v2", "v1"]
    assert "Going" not in n1.attempt("deploy -dry-run web v3").stdout
    assert n1.attempt("deploy -dry-run -rollback web v1").stdout.startswith("Going back to v1.")
    assert "unfinished" not in deploy(n1, f"-rollback -force -node={n1} web v1")


def test_short_failures_of_an_updated_server_only_delay_the_deploy(fleet):
    n1, n2, n3 = servers = fleet.create(3)
    hold = arrange("hold", n2, "v2")
    process = launch(n3, "deploy -healthy-time=2s web v2")
    await_script(n2, "v2")
    for _ in range(2):
        fail_briefly(n1, n3)
    hold.unlink()

    finish(process, 0, timeout=120)
    expect(servers, in_rotation, running(servers, "v2"))


@pytest.mark.parametrize("who_fails", ["updated", "spare"])
def test_draining_server_returns_to_rotation_and_takes_its_turn_later(fleet, who_fails):
    n1, n2 = servers = fleet.create(2)
    failing, draining = (n1, n2) if who_fails == "updated" else (n2, n1)
    set_drain_time(draining, "1h")
    process = launch(n1, "deploy -healthy-time=0 web v2")
    next(line for line in process.stdout if line.startswith(f"{draining}: waiting 1h"))

    version = failing.read("installed")
    write(f"{failing}/installed", "")
    expect(servers, in_rotation, {draining.name: "v1"})
    assert runs(draining) == ["v1"]
    until("the history", lambda: "put off the deploy of v2" in n1.command(f"history {draining}"))

    set_drain_time(draining, "100ms")
    write(f"{failing}/installed", version)
    finish(process, 0)
    expect(servers, in_rotation, running(servers, "v2"))


def test_dead_machine_holds_up_every_run_until_it_is_skipped(cluster, fleet):
    n1, n2, n3 = fleet.create(3)
    deploy(n3, f"-node={n1} web v2")
    kill(cluster, [n1])
    expect([n2, n3], failed_members, {n1.name})

    for machine in n2, n3:
        output = deploy(machine, "-health-timeout=1s web v2", 1)
        assert f"{n1} (it is down)" in output and f"add -skip={n1}." in output and runs(n2) == ["v1"]

    # A new agent has never seen that machine's services, so only the servers can object.
    newcomer = cluster.add()
    cluster.start([newcomer])
    expect([newcomer], in_rotation, running([n2, n3], "v1"))
    assert f"{n1} (it is down)" in deploy(newcomer, "-health-timeout=1s web v2", 1) and runs(n2) == ["v1"]
    assert outcomes(deploy(n3, f"-format=json -skip={n1} web v2")) == running([n2, n3], "ok")


@pytest.mark.security
def test_token_for_deploys_may_run_the_command_that_goes_on(fleet):
    n1, n2, n3 = servers = fleet.create(3)
    token = json.loads(n1.command("token -format=json ci -deploy=web"))
    n1.settings |= {"rpc_auth": "the-secret-of-the-owner", "tokens": [token["entry"]]}
    fleet.cluster.reboot([n1])
    expect([n3], in_rotation, running(servers, "v1"))
    arrange("break", n2, "v2")

    flag = f"-rpc-auth={token['secret']}"
    advice = re.search(r"go on with `serf deploy (.*?)`", deploy(n1, f"{flag} web v2", 1))[1]
    assert f"{n2} skipped" in deploy(n1, f"{flag} {advice}")
    expect([n3], in_rotation, running([n1, n3], "v2"))


@pytest.mark.parametrize("how", ["failure", "reboot"])
def test_target_that_has_only_failed_does_not_spread_by_itself(cluster, fleet, how):
    servers = fleet.create(4)
    deploy(servers[0], "-at-a-time=3 web v2")
    broken = [arrange("break", server, "v1") for server in servers]
    deploy(servers[0], "-rollback web v1", 1)

    for server in servers[2:]:
        if how == "failure":
            fail_briefly(server, servers[0])
        else:
            cluster.reboot([server])
        expect(servers, in_rotation, running(servers[2:], "v2"))
    expect_to_stay(servers[-1], runs, ["v1", "v2"])

    for path in broken:
        path.unlink()
    deploy(servers[0], "-rollback web v1")
    expect(servers, in_rotation, running(servers, "v1"))


def test_failed_hotfix_after_a_failed_rollback_neither_advises_nor_spreads_its_target(cluster, fleet):
    servers = fleet.create(4)
    deploy(servers[0], "-at-a-time=3 web v2")
    for server in servers:
        arrange("break", server, "v1")
        arrange("break", server, "v3")
    deploy(servers[0], "-rollback web v1", 1)

    assert "`serf deploy -rollback web v2` to go back" in deploy(servers[0], "web v3", 1)
    assert "-rollback web v1" not in finish(launch(servers[0], "status"), 2)
    cluster.reboot([servers[-1]])
    expect(servers, in_rotation, running(servers[2:], "v2"))


def test_crashed_server_needs_no_drain_time_even_before_its_check_has_failed(fleet):
    n1, n2 = fleet.create(2)
    with n1.host.inside(), socket.create_server(("", 81)):
        n1.settings["services"][0]["checks"] = [{"tcp": "127.0.0.1:81", "every": "1h"}]
        set_drain_time(n1, "1h")
        until("the check", lambda: "check 'tcp' of service 'web' is passing" in n1.log())
        expect([n2], in_rotation, running([n1, n2], "v1"))
        expect_to_stay(n2, in_rotation, running([n1, n2], "v1"))

    until("the suspicion", lambda: n1.name in in_rotation(n2), False)
    process = launch(n2, "deploy web v2")
    await_script(n1, "v2")
    process.kill()
    finish(process, -signal.SIGKILL)


def test_refused_dependency_cuts_no_drain_short(fleet):
    n1, n2 = fleet.create(2)
    with n1.host.inside(), socket.create_server(("", 6379)):
        n1.settings["services"][0]["checks"].append({"tcp": "127.0.0.1:6379", "every": "1h"})
        set_drain_time(n1, "1h")
        until("the check", lambda: "check 'tcp' of service 'web' is passing" in n1.log())
        process = launch(n2, f"deploy -node={n1} web v2")
        next(line for line in process.stdout if line.startswith(f"{n1}: waiting 1h"))

    until("the suspicion", lambda: "check 'tcp' of service 'web' is suspect" in n1.log())
    expect_to_stay(n1, runs, ["v1"])
    process.kill()
    finish(process, -signal.SIGKILL)


def test_failing_check_of_an_updated_machine_is_named(fleet):
    n1, n2 = fleet.create(2)
    n1.settings["checks"] = [{"name": "disk", "run": "test ! -e full", "every": "200ms", "falls": 1}]
    assert n1.reload().returncode == 0
    expect([n2], in_rotation, running([n1, n2], "v1"))
    deploy(n2, f"-node={n1} web v2")
    write(f"{n1}/full", "")

    until("the failure", lambda: f"{n1} (check 'disk' fails" in n2.attempt("deploy -dry-run web v2").stdout)


def test_bare_rollback_keeps_its_target_for_a_server_that_missed_it_and_is_then_refused(cluster, fleet):
    n1, _, n3 = servers = fleet.create(3)
    deploy(n1, "web v2")
    cluster.cut_off([n3])
    expect([n1], failed_members, {n3.name})
    deploy(n1, "-rollback web")
    cluster.network.heal()
    assert "`serf deploy -rollback web v1`" in expect_status(n1, {("version-outdated", n3.name)}, 2)

    assert outcomes(deploy(n1, "-format=json -rollback web")) == {n3.name: "ok"}
    expect([n1], in_rotation, running(servers, "v1"))
    output = deploy(n1, "-rollback web", 1)
    assert "has already finished" in output and [runs(it) for it in servers] == [["v1", "v2", "v1"]] * 3

    finish(launch(n1, advice(output)), 0)
    expect(servers, in_rotation, running(servers, "v2"))


def test_rollback_to_an_unknown_version_is_refused_until_it_is_confirmed(fleet):
    n1, _ = servers = fleet.create(2)
    output = deploy(n1, "-rollback web v7", 1)
    assert "v7 is not the previous version" in output and version_of_service(n1) == "v1"

    finish(launch(n1, advice(output)), 0)
    deploy(n1, "-rollback web v7")
    assert [runs(it) for it in servers] == [["v1", "v7"]] * 2


def test_rollback_that_reaches_no_server_fails(cluster, fleet):
    admin, servers = cluster.add(), fleet.create(2)
    deploy(admin, "web v2")
    cluster.cut_off([admin])
    expect([admin], failed_members, {it.name for it in servers})

    assert "no instance could be reached" in deploy(admin, "-rollback web v1", 1)


def test_status_repairs_one_server_without_finishing_a_trial(fleet):
    n1, n2, n3 = fleet.create(3)
    deploy(n1, f"-node={n1} web v2")
    deploy(n1, f"-node={n2} web v3")

    status = expect_status(n3, {("version-outdated", n1.name), ("deploy-unfinished", "")}, 2)
    assert f"`serf deploy -node={n1} web v3`" in status
    assert "replaces the unfinished deploy of v3" in deploy(n1, f"-force -node={n3} web v1")
