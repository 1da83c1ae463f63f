"""After `serf deploy`, every machine ends up on the right version, whatever happens in between."""

import json
import os
import re
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from harness import TIMEOUT, get, run, until, write
from testbed.cases import addresses, expect, expect_to_stay, failed_members, kill
from testbed.deploys import (
    Fleet,
    Traffic,
    arrange,
    await_script,
    expect_status,
    finish,
    in_rotation,
    launch,
    outcomes,
    problems,
    refusal,
    running,
    runs,
    state,
    version_of_service,
)
from testbed.machine import Machine

pytestmark = pytest.mark.discovery

UNFINISHED = ("deploy-unfinished", "")


@pytest.fixture
def fleet(cluster):
    with Fleet(cluster) as fleet:
        yield fleet


def start_traffic(fleet, balancer, servers):
    """On a busy machine, the gossip, the template and two reloads of HAProxy must fit into the drain time."""
    fleet.deploy["drain_time"] = "3s"
    for server in servers:
        server.settings["services"][0]["deploy"] = fleet.deploy
        assert server.reload().returncode == 0
    return closing(Traffic(balancer))


def deploys_in_history(machine, selection):
    entries = json.loads(machine.command(f"history -format=json {selection}"))["entries"]
    return [(entry["node"], entry["reason"]) for entry in entries if entry["change"] == "deploy" and "started" not in entry["reason"]]


def test_no_request_fails_and_absent_and_new_servers_never_answer_with_an_old_version(cluster, fleet):
    balancer, servers = fleet.cluster.add(), fleet.create(5)
    *present, absent = servers
    kill(cluster, [absent])
    cluster.power_off([absent])

    with start_traffic(fleet, balancer, present) as traffic:
        hold = arrange("hold", present[1], "v2")
        deploy = launch(balancer, "deploy -healthy-time=0 -format=json -at-a-time=2 web v2")
        await_script(present[1], "v2")
        during = fleet.add_server()
        cluster.start([during])
        until("the new server", lambda: in_rotation(balancer).get(during.name), "v1")
        hold.unlink()

        output = finish(deploy, 0)
        end = traffic.mark()
        assert outcomes(output) == {**running([*present, during], "ok"), absent.name: "skipped"}

        after = fleet.add_server()
        cluster.start([absent, after])
        traffic.expect_only([*servers, during, after], "v2", since=end)

    assert not traffic.errors
    assert not [response for response in traffic.responses if "image" in response]
    assert [runs(it) for it in (*servers, during, after)] == [["v1", "v2"]] * 6 + [["v2"]]
    expect_status(balancer, set(), 0)


def test_returning_server_is_not_listed_with_its_old_version_even_for_a_moment(cluster, fleet):
    *present, absent = fleet.create(4)

    def listed_versions(seen):
        versions = {in_rotation(machine).get(absent.name) for machine in present}
        seen |= versions
        return versions

    # The news of its return races with that of its services, so one round may not show a gap.
    for version in "v2", "v3", "v4":
        cluster.stop([absent], signal.SIGINT)
        expect(present, lambda it: absent.name in in_rotation(it), False)
        present[0].command(f"deploy -healthy-time=0 -at-a-time=3 -allow-outage web {version}")

        absent.launch()
        seen = set()
        until("the new version", lambda seen=seen: listed_versions(seen), {version}, interval=0.005)
        assert seen <= {None, version}


def test_failure_on_the_second_server_stops_the_deploy_and_a_rollback_undoes_it(fleet):
    balancer, servers = fleet.cluster.add(), fleet.create(5)
    first, second, *rest = servers
    arrange("break", second, "v2")

    with start_traffic(fleet, balancer, servers) as traffic:
        output = refusal(balancer, "deploy -healthy-time=0 web v2")
        assert f"{second} failed" in output and "no space left" in output
        status = expect_status(rest[0], {("deploy-failed", second.name), UNFINISHED}, 2)
        assert "serf deploy -rollback web v1" in status and "serf drain" not in status and "no space left" not in status
        assert in_rotation(balancer) == {first.name: "v2", **running(rest, "v1")}
        assert [state(balancer)[key] for key in ("version", "unfinished")] == ["v1", "v2"]

        second.attempt("drain -service=web off")
        assert second.name not in in_rotation(second)

        finish(launch(rest[0], "deploy -healthy-time=0 -rollback -at-a-time=2 web"), 0)
        traffic.expect_only(servers, "v1", since=traffic.mark())

    assert not traffic.errors
    assert [runs(it) for it in servers] == [["v1", "v2", "v1"]] * 2 + [["v1"]] * 3
    expect_status(balancer, set(), 0)


def test_killed_command_is_finished_from_another_member(fleet):
    balancer, servers = fleet.cluster.add(), fleet.create(5)
    hold = arrange("hold", servers[1], "v2")

    with start_traffic(fleet, balancer, servers) as traffic:
        deploy = launch(balancer, "deploy -healthy-time=0 web v2")
        await_script(servers[1], "v2")
        deploy.kill()
        finish(deploy, -signal.SIGKILL)
        hold.unlink()

        expect([servers[-1]], in_rotation, running(servers[:2], "v2") | running(servers[2:], "v1"))
        assert "2 of 5" in expect_status(servers[-1], {UNFINISHED}, 0)
        assert "serf deploy web v2" in finish(launch(servers[-1], "deploy web"), 0)

        output = finish(launch(servers[-1], "deploy -healthy-time=0 -format=json -at-a-time=3 web v2"), 0)
        traffic.expect_only(servers, "v2", since=traffic.mark())

    assert not traffic.errors
    assert outcomes(output) == running(servers[2:], "ok")
    assert [runs(it) for it in servers] == [["v1", "v2"]] * 5
    expect_status(balancer, set(), 0)


def test_power_failure_of_all_machines_leaves_the_half_installed_server_out(cluster, fleet):
    balancer, servers = fleet.cluster.add(), fleet.create(5)
    done, halfway, *rest = servers
    hold = arrange("hold", halfway, "v2")
    deploy = launch(balancer, "deploy -healthy-time=0 web v2")
    await_script(halfway, "v2")
    deploy.kill()
    finish(deploy, -signal.SIGKILL)
    cluster.power_off(cluster.machines)
    hold.unlink()

    cluster.start(cluster.machines)
    expect([balancer], in_rotation, {done.name: "v2", **running(rest, "v1")})
    assert "1 of 5" in expect_status(balancer, {("deploy-failed", halfway.name), UNFINISHED}, 2)

    with start_traffic(fleet, balancer, servers) as traffic:
        finish(launch(done, "deploy -healthy-time=0 -at-a-time=4 web v2"), 0)
        traffic.expect_only(servers, "v2", since=traffic.mark())

    assert not traffic.errors
    assert [runs(it) for it in servers] == [["v1", "v2"], ["v1", "v2", "v2"], *[["v1", "v2"]] * 3]
    expect_status(balancer, set(), 0)


def test_version_shows_everywhere_and_a_rollback_returns_to_the_previous_one(fleet):
    n1, n2 = servers = fleet.create(2)
    assert n1.read("variables") == "web web 80\n"
    assert "no earlier version" in refusal(n1, "deploy -healthy-time=0 -rollback web")
    preview = finish(launch(n1, "deploy -dry-run web v2"), 0)
    assert "n1" in preview and "n2" in preview and runs(n1) == ["v1"]

    finish(launch(n1, "deploy -healthy-time=0 web v2"), 0)
    expect([n2], version_of_service, "v2")
    assert state(n2)["previous"] == "v1"
    write("versions.j2", '{{ services("web") | map(attribute="version") | join(",") }}')
    until("the template", lambda: n2.command("render versions.j2").strip(), "v2,v2")
    assert [it["version"] for it in json.loads(n2.http("GET", "/v1/services").body)] == ["v2"]
    assert n2.command("services -format=json web").count('"v2"') == 2

    finish(launch(n2, "deploy -healthy-time=0 -rollback web"), 0)
    expect(servers, in_rotation, running(servers, "v1"))
    assert [state(n2)[key] for key in ("version", "previous")] == ["v1", "v2"]
    assert [runs(it) for it in servers] == [["v1", "v2", "v1"]] * 2


def test_history_has_the_outcome_of_deploys_and_of_rolling_queries(cluster, fleet):
    cluster.settings["event_handlers"] = ["query:update=test ! -e break-update"]
    n1, n2 = fleet.create(2)
    arrange("break", n2, "update")
    arrange("break", n2, "v2")
    refusal(n1, "query -service=web -at-a-time=1 update")
    refusal(n1, "deploy -healthy-time=0 web v2")

    for machine in n1, n2:
        until("the history", lambda machine=machine: len(deploys_in_history(machine, "-service=web")), 6)
        for server, has_failed in (n1, False), (n2, True):
            v1, update, v2 = (reason for _, reason in deploys_in_history(machine, server))
            assert v1 == "deployed v1" and "update" in update and "v2" in v2
            assert ["failed" in update, "failed" in v2] == [has_failed] * 2
    finish(launch(n1, "history"), 0)


def test_hanging_script_and_failing_check_are_problems_until_a_deploy_succeeds(fleet):
    fleet.deploy |= {"timeout": "2s", "health_timeout": "2s"}
    n1, n2 = servers = fleet.create(2)
    arrange("hold", n1, "v2")
    assert "2s" in refusal(n2, "deploy -healthy-time=0 web v2")
    until("the end of the script", Path("/proc", n1.read("script.pid").strip()).exists, False)
    expect_status(n2, {("deploy-failed", n1.name), UNFINISHED}, 2)

    spoilt = arrange("spoil", n1, "v3")
    assert "check 'up'" in refusal(n2, "deploy -healthy-time=0 web v3")
    expect_status(n2, {("deploy-failed", n1.name), UNFINISHED}, 2)
    assert in_rotation(n2) == {n2.name: "v1"}

    spoilt.unlink()
    finish(launch(n2, "deploy -healthy-time=0 web v3"), 0)
    expect_status(n2, set(), 0)
    assert [runs(it) for it in servers] == [["v1", "v2", "v3", "v3"], ["v1", "v3"]]


def test_later_of_two_deploys_wins_and_the_other_stops_with_a_message(fleet):
    n1, n2, n3 = servers = fleet.create(3)
    hold = arrange("hold", n2, "v2")
    earlier = launch(n1, "deploy -healthy-time=0 web v2")
    await_script(n2, "v2")
    later = launch(n3, "deploy -healthy-time=0 web v3")

    assert "a deploy of v3 has begun" in finish(earlier, 1)
    hold.unlink()
    finish(later, 0)
    expect(servers, in_rotation, running(servers, "v3"))
    expect(servers, version_of_service, "v3")
    assert runs(n3) == ["v1", "v3"]
    expect_status(n1, set(), 0)


def test_drained_machine_catches_up_only_when_its_drain_ends(fleet):
    n1, n2, n3 = servers = fleet.create(3)
    n1.command(f"drain -node={n3} on")
    assert outcomes(finish(launch(n1, "deploy -healthy-time=0 -format=json web v2"), 0)) == {**running([n1, n2], "ok"), n3.name: "skipped"}
    expect([n3], version_of_service, "v2")
    expect_to_stay(n3, runs, ["v1"])
    finish(launch(n1, "deploy web"), 0)

    hold = arrange("hold", n3, "v2")
    n3.command("drain off")
    assert n3.name not in in_rotation(n3)
    await_script(n3, "v2")
    assert n3.name not in in_rotation(n1)
    hold.unlink()
    expect(servers, in_rotation, running(servers, "v2"))


def test_new_machine_stays_out_and_tries_again_if_its_script_fails(cluster, fleet):
    [n1] = fleet.create(1)
    new = fleet.add_server()
    broken = arrange("break", new, "v1")
    cluster.start([new])
    assert "go back" not in expect_status(n1, {("deploy-failed", new.name)}, 2)
    assert in_rotation(n1) == {n1.name: "v1"}

    broken.unlink()
    expect([n1], in_rotation, running([n1, new], "v1"))
    expect_status(n1, set(), 0)


def test_machine_without_its_cluster_only_serves_a_version_that_it_has(cluster, fleet):
    cluster.settings["stale_after"] = "1s"
    n1, n2 = fleet.create(2)
    new = fleet.add_server()
    cluster.stop([n1, n2])
    cluster.cut_off([new])
    cluster.start([n2, new])
    expect([n2], in_rotation, {n2.name: "v1"})
    expect([new], in_rotation, {})
    expect_to_stay(new, in_rotation, {})

    cluster.network.heal()
    expect([n2], in_rotation, running([n2, new], "v1"))
    assert runs(n2) == runs(new) == ["v1"]


def test_instance_that_missed_a_deploy_in_a_partition_is_reported_and_does_not_restart(cluster, fleet):
    n1, n2, n3 = servers = fleet.create(3)
    cluster.cut_off([n3])
    expect([n1], failed_members, {n3.name})
    finish(launch(n1, "deploy -healthy-time=0 web v2"), 0)

    cluster.network.heal()
    expect([n3], version_of_service, "v2")
    assert "serf deploy web v2" in expect_status(n1, {("version-outdated", n3.name)}, 2)
    expect_to_stay(n3, lambda it: (runs(it), in_rotation(it).get(it.name)), (["v1"], "v1"))
    assert "behind" in finish(launch(n2, "deploy web"), 0)

    assert outcomes(finish(launch(n1, "deploy -healthy-time=0 -format=json web v2"), 0)) == {n3.name: "ok"}
    assert [runs(it) for it in servers] == [["v1", "v2"]] * 3
    expect_status(n1, set(), 0)


def test_restart_of_the_agent_and_a_new_deploy_command_keep_the_instance_in_rotation(cluster, fleet):
    n1 = fleet.create(1)[0]
    n2 = fleet.add_server()
    [service] = n2.settings["services"]
    deploy = service.pop("deploy")
    cluster.start([n2])
    expect([n1], in_rotation, {n1.name: "v1", n2.name: None})

    service["deploy"] = deploy
    assert n2.reload().returncode == 0
    expect_status(n1, {("version-outdated", n2.name)}, 2)
    for machine in n1, n2:
        finish(launch(machine, "restart"), 0)
    expect_to_stay(n1, in_rotation, {n1.name: "v1", n2.name: None})

    assert [runs(n1), runs(n2)] == [["v1"], []]
    entries = json.loads(n1.command(f"history -format=json {n2}"))["entries"]
    assert "service-drained" not in [entry["change"] for entry in entries]
    assert [machine.log().split("runs v1")[-1].count("out of rotation") for machine in (n1, n2)] == [0, 0]


def test_neither_a_restart_nor_a_reload_puts_a_half_installed_instance_into_rotation(fleet):
    n1, n2 = fleet.create(2)
    hold = arrange("hold", n1, "v2")
    deploy = launch(n2, "deploy -healthy-time=0 web v2")
    await_script(n1, "v2")
    assert "would interrupt a deploy" in refusal(n1, "restart")

    del n1.settings["services"][0]["deploy"]
    assert n1.reload().returncode == 0
    assert "no 'deploy' command" in finish(deploy, 1)
    hold.unlink()
    until("the end of the script", lambda: n1.read("installed"), "v2")
    expect_to_stay(n2, in_rotation, {n2.name: "v1"})

    n1.command("drain -service=web off")
    expect([n2], in_rotation, {n1.name: None, n2.name: "v1"})


@pytest.mark.parametrize("how", ["reboot", "restart"])
def test_failed_instance_that_starts_without_its_deploy_command_stays_out_until_its_drain_ends(cluster, fleet, how):
    def start_again():
        if how == "reboot":
            cluster.reboot([n1])
        else:
            n1.write_config()
            n1.command("restart")

    n1, n2 = fleet.create(2)
    arrange("break", n1, "v2")
    refusal(n2, "deploy -healthy-time=0 web v2")
    write(f"{n1}/installed", "half")

    del n1.settings["services"][0]["deploy"]
    start_again()
    until("the drain", lambda: "'deploy' was removed" in n2.command("history -service=web"))
    expect_to_stay(n2, in_rotation, {n2.name: "v1"})

    n1.command("drain -service=web off")
    start_again()
    expect([n1, n2], in_rotation, {n1.name: None, n2.name: "v1"})


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


def test_script_ends_with_a_killed_agent_but_the_daemon_of_a_finished_script_does_not(cluster, fleet):
    # `timeout` leaves the process group.
    fleet.deploy["run"] = 'trap "" TERM; kill 0; timeout 600 sleep 600 & echo $! > "daemon-$SERF_DEPLOY_VERSION"' + fleet.deploy["run"]
    n1, n2 = fleet.create(2)
    arrange("hold", n1, "v2")
    deploy = launch(n2, "deploy -healthy-time=0 -health-timeout=1s web v2")
    await_script(n1, "v2")

    cluster.stop([n1], signal.SIGKILL)
    until("the end of the script", lambda: [is_running(int(n1.read(name))) for name in ("script.pid", "daemon-v2")], [False, False])
    finish(deploy, 1)
    assert is_running(int(n1.read("daemon-v1")))


def test_cluster_without_deploys_stores_and_announces_nothing_about_them(cluster):
    cluster.create(2)
    n1, n2 = cluster.machines
    expect([n1, n2], Machine.dns, addresses([n1, n2]))
    assert "has a deploy command" in refusal(n1, "deploy -healthy-time=0 web v1")
    assert "has no minimum" in n1.command("services minimum web")

    for machine in n1, n2:
        assert machine.values() == problems(machine) == set()
        assert not re.search("deploy|version|minimum", machine.http("GET", "/v1/services/web").body)
        assert "serf_service_minimum_instances{" not in machine.http("GET", "/metrics").body
    cluster.stop([n1, n2], signal.SIGTERM)
    assert not list(Path().glob("*/data/deploys.json"))


def start_demo(serf):
    """Returns the process, and the address of each web server. Later commands go to the demo."""
    Path("tmp").mkdir()
    with open("demo.log", "w") as log:
        demo = subprocess.Popen([serf, "demo"], stdin=subprocess.PIPE, stdout=log, stderr=log, bufsize=0, env={**os.environ, "TMPDIR": "tmp"})
    await_demo("Ctrl-C")

    welcome = Path("demo.log").read_text()
    os.environ["SERF_RPC_ADDR"] = re.search(r"SERF_RPC_ADDR=(\S+)", welcome)[1]
    assert len(os.listdir("tmp")) == 1
    return demo, dict(re.findall(r"(web-\d) +web server +(\S+)", welcome))


def await_demo(text):
    until(text, lambda: text in Path("demo.log").read_text())


def test_revived_machine_of_the_demo_catches_up_and_quit_removes_the_directory(serf):
    demo, urls = start_demo(serf)
    run(f"{serf} deploy -healthy-time=0 -at-a-time=3 -allow-outage web v2")
    assert get(urls["web-2"]) == "Hello from web-2, running v2\n"

    demo.stdin.write(b"kill web-2\n")
    await_demo("web-2: failed")
    run(f"{serf} deploy -healthy-time=0 web v3")
    demo.stdin.write(b"revive web-2\n")
    await_demo("web-2: passing with v3")
    assert {get(url) for url in urls.values()} == {f"Hello from {name}, running v3\n" for name in urls}
    assert "web-2: passing with v2" not in Path("demo.log").read_text().partition("web-2: failed")[2]

    demo.communicate(b"quit\n", timeout=TIMEOUT)
    print(Path("demo.log").read_text())
    assert demo.returncode == 0 and os.listdir("tmp") == []


def test_killed_demo_removes_its_directory(serf):
    demo, _ = start_demo(serf)
    demo.kill()
    demo.communicate(timeout=TIMEOUT)
    until("the removal", lambda: os.listdir("tmp"), [])
