"""A bad release takes out at most one server going forward, and two going back."""

import json
import re
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from harness import until, write
from testbed.agents import await_members
from testbed.cases import expect, expect_to_stay, failed_members, kill, names
from testbed.deploys import (
    Fleet,
    Traffic,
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
    state,
    version_of_service,
)

pytestmark = pytest.mark.discovery

UNFINISHED = ("deploy-unfinished", "")
# Each is a service and the version that breaks it, with what the deploy says about that.
BAD_RELEASES = {
    "fails-to-install": "exit status 3",
    "exits-at-once": "not healthy after 2m",
    "exits-later": "did not stay healthy for 10s",
    "hangs": "not healthy after 2m",
    "crashes-every-3": "did not stay healthy for 10s",
    "crashes-every-15": "just failed a check|crash loop",
}
# The same for the target of a rollback.
BAD_TARGETS = {"cannot-be-fetched": "exit status 3", "dies-after-15": "check 'http' fails"}
APPLICATION = """
import os, socket, sys, threading
name, version, port = os.path.basename(os.getcwd()), *sys.argv[1:]
server = socket.create_server(("", int(port)))
open(f"{port}.ready", "w").close()
if version == "exits-at-once":
    sys.exit(1)
if lifetime := {"exits-later": 5, "crashes-every-3": 3, "crashes-every-15": 15, "dies-after-15": 15}.get(version):
    threading.Timer(lifetime, os._exit, [1]).start()
if version == "hangs":
    threading.Event().wait()
while True:
    with server.accept()[0] as client:
        try:
            client.recv(4096)
            body = f"{name} {version}"
            client.sendall(f"HTTP/1.0 200 OK\\r\\nContent-Length: {len(body)}\\r\\n\\r\\n{body}".encode())
        except OSError as error:
            print(error)
"""
# Like systemd, the supervisor restarts a crashed application after 100 ms.
SUPERVISOR = f"""
echo $$ > $2.pid
while {sys.executable} -S ../application.py "$@"; [ "${{1#crashes-}}" != "$1" ]; do sleep 0.1; done
"""
INSTALL = """
port=$SERF_SERVICE_PORT
echo "$SERF_DEPLOY_VERSION" >> runs
[ "$SERF_DEPLOY_VERSION" != cannot-be-fetched ] || exit 3
[ ! -e $port.pid ] || { kill -s KILL -- "-$(cat $port.pid)" 2>/dev/null; while ss -Hltn "sport = $port" | grep -q .; do sleep 0.1; done; }
rm -f $port.pid $port.ready
[ "$SERF_DEPLOY_VERSION" != fails-to-install ] || exit 3
setsid sh ../supervisor.sh "$SERF_DEPLOY_VERSION" $port &
until [ -e $port.ready ]; do sleep 0.1; done
"""


@pytest.fixture
def fleet(cluster):
    with Fleet(cluster) as fleet:
        yield fleet


def make_sick(machine):
    write(f"{machine}/installed", "")


@pytest.mark.slow
def test_bad_release_takes_out_one_server_and_a_bad_rollback_two_with_default_settings(cluster, fleet):
    write("application.py", APPLICATION)
    write("supervisor.sh", SUPERVISOR)
    ports = dict(zip(BAD_RELEASES | BAD_TARGETS, range(9000, 9100), strict=False))
    services = [
        {"name": name, "port": port, "checks": [{"http": f"http://127.0.0.1:{port}/"}], "deploy": {"run": INSTALL}}
        for name, port in ports.items()
    ]
    balancer, *servers = machines = [cluster.add() for _ in range(6)]
    for server in servers:
        server.settings["services"] = services
    cluster.start([balancer])
    cluster.start(servers)
    await_members(machines)

    def prepare(name):
        until("the instances", lambda: balancer.attempt(f"deploy {name}").stdout.count(" running "), 5)
        deploy(balancer, f"-at-a-time=5 -allow-outage {name} v1")

    def reached(name):
        return [server for server in servers if name in runs(server)]

    def play(name):
        (go_forward if name in BAD_RELEASES else go_back)(name)
        traffic[name].expect_only(servers, "v1", since=traffic[name].mark())

    def go_back(name):
        command = f"deploy -rollback {name} {name}"
        for seconds in 5, 12, 20, 3, 25, 8:
            # Only the first run has a target that the service doesn't know.
            process = launch(balancer, f"{command} -force" if seconds == 5 else command)
            with suppress(subprocess.TimeoutExpired):
                process.wait(seconds)
            process.send_signal(signal.SIGINT)
            finish(process, 1)

        output = finish(launch(servers[-1], command), 1, timeout=300)
        assert BAD_TARGETS[name] in output and f"To give it up, run `serf deploy -rollback {name} v1`." in output
        assert reached(name) == servers[:2]
        until("three servers", lambda: in_rotation(balancer, name), running(servers[2:], "v1"))
        finish(launch(balancer, f"deploy -rollback {name} v1"), 0, timeout=120)

    def go_forward(name):
        for _ in range(3):
            output = finish(launch(balancer, f"deploy {name} {name}"), 1, timeout=300)
            assert re.search(BAD_RELEASES[name], output) and f"`serf deploy -rollback {name} v1`" in output
            assert "`serf deploy -skip" not in output and reached(name) == servers[:1]
            until("four servers", lambda: in_rotation(balancer, name).items() >= running(servers[1:], "v1").items())

        killed = launch(balancer, f"deploy -rollback {name}")
        next(line for line in killed.stdout if line.startswith(f"{servers[0]}: "))
        killed.kill()
        finish(killed, -signal.SIGKILL)
        assert "Going back to v1." in finish(launch(servers[-1], f"deploy -rollback {name}"), 0, timeout=120)

    # The default timeouts take minutes, so the releases run side by side.
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(len(ports)))
        list(pool.map(prepare, ports))
        traffic = {name: stack.enter_context(closing(Traffic(balancer, name, port, 0.2))) for name, port in ports.items()}
        list(pool.map(play, ports))

    # Only these releases ever pass their checks, and so get requests.
    print({name: len(traffic[name].errors) for name in ports})
    assert {name for name in ports if traffic[name].errors} <= {"exits-later", "crashes-every-3", "crashes-every-15", "dies-after-15"}
    expect_status(balancer, set(), 0)


def test_retry_and_dry_run_refuse_while_an_updated_server_fails(fleet):
    n1, n2, n3 = servers = fleet.create(3)
    # Only the extra attempt of the deploy can notice the failure.
    n1.settings["services"][0]["checks"][0]["every"] = "1h"
    assert n1.reload().returncode == 0
    hold = arrange("hold", n2, "v2")
    first = launch(n3, "deploy -healthy-time=0 -health-timeout=3s web v2")
    await_script(n2, "v2")
    make_sick(n1)
    hold.unlink()

    assert f"v2 is not healthy on {n1} (" in finish(first, 1)
    output = deploy(n3, "-health-timeout=3s web v2", 1)
    assert runs(n3) == ["v1"] and version_of_service(n3) == "v1"

    make_sick(n2)
    until("the listing", lambda: n2.name in in_rotation(n3), False)
    assert "is not healthy" in deploy(n3, "-dry-run web v2", 1)
    write(f"{n2}/installed", "v2")
    until("the listing", lambda: n2.name in in_rotation(n3))

    assert "v2 itself may be broken" in output and "-force" not in output
    assert "Run `serf deploy web v2` to finish it" in deploy(n3, f"-force -node={n1} web v2")
    deploy(n3, "web v2")
    assert [runs(it) for it in servers] == [["v1", "v2", "v2"], ["v1", "v2"], ["v1", "v2"]]


@pytest.mark.parametrize("is_standby", [False, True])
def test_server_that_fails_within_the_healthy_time_stops_the_deploy_and_is_left_to_its_checks(fleet, is_standby):
    n1, n2, _ = fleet.create(3)
    n1.settings["services"][0]["checks"][0]["every"] = "1h"
    assert n1.reload().returncode == 0
    if is_standby:
        n1.command("services weight web 0")

    process = launch(n2, "deploy -at-a-time=3 -healthy-time=1h web v2")
    next(line for line in process.stdout if "stays healthy" in line)
    make_sick(n1)
    output = finish(process, 1)
    assert "did not stay healthy for 1h" in output and "`serf deploy -skip" not in output and runs(n2) == ["v1"]

    assert "may still get traffic" in output

    write(f"{n1}/installed", "v2")
    expect_status(n2, {UNFINISHED}, 0)
    assert (n1.name in in_rotation(n2)) != is_standby

    deploy(n2, "web v2")
    assert runs(n1) == ["v1", "v2", "v2"]


def test_only_server_returns_when_its_checks_pass_too_late(fleet):
    [n1] = fleet.create(1)
    n1.settings["services"][0]["deploy"]["health_timeout"] = "1s"
    assert n1.reload().returncode == 0
    arrange("spoil", n1, "v2")
    assert "not healthy after 1s" in deploy(n1, "web v2", 1)
    assert in_rotation(n1) == {}

    write(f"{n1}/installed", "v2")
    expect([n1], in_rotation, running([n1], "v2"))
    deploy(n1, "web v2")
    assert runs(n1) == ["v1", "v2"]


def test_single_failed_attempt_within_the_healthy_time_is_no_failure(fleet):
    [n1] = fleet.create(1)
    n1.settings["services"][0]["checks"] = [{"run": "! rm blip", "every": "1h"}]
    assert n1.reload().returncode == 0

    process = launch(n1, "deploy -healthy-time=5s web v2")
    next(line for line in process.stdout if "stays healthy" in line)
    write(f"{n1}/blip", "")
    finish(process, 0)
    assert not Path(n1.name, "blip").exists()


def test_ttl_check_needs_a_report_after_the_script(fleet):
    fleet.deploy["health_timeout"] = "3s"
    [n1] = fleet.create(1)
    n1.settings["services"][0]["checks"] = [{"ttl": "1h"}]
    assert n1.reload().returncode == 0
    n1.command("services pass web")
    assert "not healthy after 3s" in deploy(n1, "web v2", 1)

    process = launch(n1, "deploy -healthy-time=0 web v2")
    until("the deploy", lambda: n1.command("services pass web") is None or process.poll() is not None)
    finish(process, 0)


def test_deploy_waits_for_the_verdict_on_a_silent_server(cluster, fleet):
    cluster.settings["gossip"] = {"suspicion_mult": 100}
    n1, n2, n3 = fleet.create(3)
    cluster.cut_off([n3])
    until("the silence", lambda: "unreachable" in n1.command("services web"))

    assert f"{n3} is unreachable" in deploy(n1, "-health-timeout=2s web v2", 1)
    assert version_of_service(n1) == "v1" and runs(n2) == ["v1", "v2"]

    process = launch(n1, "deploy -healthy-time=0 web v2")
    next(line for line in process.stdout if "is unreachable" in line)
    cluster.network.heal()
    finish(process, 0)
    assert runs(n3) == ["v1", "v2"]


def test_killed_rollback_keeps_its_target_and_status_names_what_it_has_left(fleet):
    n1, n2, n3, n4 = servers = fleet.create(4)
    deploy(n1, "-at-a-time=3 web v2")
    hold = arrange("hold", n2, "v1")
    killed = launch(n1, "deploy -healthy-time=0 -rollback web")
    await_script(n2, "v1")
    killed.kill()
    finish(killed, -signal.SIGKILL)
    hold.unlink()

    expect([n4], in_rotation, running([n1, n2], "v1") | running([n3, n4], "v2"))
    status = expect_status(n4, {("version-outdated", n3.name), ("version-outdated", n4.name), UNFINISHED}, 2)
    assert "rollback to v1" in status and "`serf deploy -rollback web v1`" in status and "web v2`" not in status and version_of_service(n4) == "v1"

    assert "Warning" not in deploy(n4, "-rollback web")
    assert [runs(it) for it in servers] == [["v1", "v2", "v1"]] * 4
    expect_status(n4, set(), 0)
    assert "has already finished, and this one would replace it with v2" in deploy(n4, "-rollback -dry-run web", 1)


def test_rollback_of_a_second_try_goes_back(fleet):
    n1, n2 = servers = fleet.create(2)
    deploy(n1, "web v2")
    deploy(n1, "-rollback web")
    arrange("break", n2, "v2")
    assert f"`serf deploy -skip={n2} -healthy-time=0 web v2`" in deploy(n1, "web v2", 1)

    assert outcomes(deploy(n1, "-format=json -rollback web")) == running(servers, "ok")
    expect(servers, in_rotation, running(servers, "v1"))


@pytest.mark.parametrize("fault", ["break", "hold"])
@pytest.mark.parametrize("is_serving", [False, True])
def test_broken_or_hung_machine_does_not_hold_up_the_rollback_of_the_others(fleet, fault, is_serving):
    n1, *others = servers = fleet.create(4)
    deploy(n1, "-at-a-time=3 web v2")
    cause = arrange(fault, n1, "v1")
    if not is_serving:
        make_sick(n1)
        expect([n1], in_rotation, running(others, "v2"))

    process = launch(n1, f"deploy -healthy-time=0 -health-timeout={'5s' if is_serving else '1h'} -rollback web")
    expect([n1], in_rotation, running(others, "v1"))
    if fault == "break":
        assert f"the rollback failed on {n1}" in finish(process, 1)
        cause.unlink()
        deploy(n1, "-rollback web")
    else:
        cause.unlink()
        finish(process, 0)
    expect(servers, in_rotation, running(servers, "v1"))


def test_rollback_to_a_version_that_fails_too_gives_up(fleet):
    servers = fleet.create(4)
    deploy(servers[0], "-at-a-time=3 web v2")
    for server in servers:
        arrange("break", server, "v1")

    for _ in range(2):
        output = deploy(servers[0], "-at-a-time=3 -rollback web", 1)
        assert "v1 itself may be broken" in output and "Run the command again" not in output
        expect(servers, in_rotation, running(servers[2:], "v2"))

    assert "To give it up, run `serf deploy -rollback web v2`." in output
    deploy(servers[0], "-rollback web v2")
    expect(servers, in_rotation, running(servers, "v2"))


def test_rollback_stops_at_once_if_only_a_person_can_bring_a_spare_back(fleet):
    n1, *others = servers = fleet.create(3)
    deploy(n1, "-at-a-time=2 web v2")
    expect(servers, in_rotation, running(servers, "v2"))
    n1.command("services minimum web 2")
    arrange("break", n1, "v1")

    output = deploy(n1, "-health-timeout=1h -rollback web v1", 1)
    assert f"the rollback can't go on after the failure on {n1}" in output and "minimum of 2" in output
    assert "To go ahead anyway" not in output and f"not with v1, add -skip={n1} -allow-outage." in output
    expect(servers, in_rotation, running(others, "v2"))

    deploy(n1, f"-skip={n1} -allow-outage -rollback web v1")
    expect(servers, in_rotation, running(others, "v1"))


def test_rollback_that_fails_on_every_server_names_the_way_back(fleet):
    servers = fleet.create(2)
    deploy(servers[0], "web v2")
    for server in servers:
        arrange("break", server, "v1")

    output = deploy(servers[0], "-at-a-time=2 -allow-outage -rollback web", 1)
    expect(servers, in_rotation, running([], "v2"))
    assert "To give it up, run `serf deploy -rollback web v2`." in output


def test_history_has_the_start_of_each_deploy_however_many_there_are(fleet):
    [n1] = fleet.create(1)
    for number in range(2, 13):
        deploy(n1, f"web v{number}")

    history = n1.command("history -service=web")
    assert all(f"started a deploy of v{number}" in history for number in range(1, 13))


def test_rollback_ends_the_hung_script_of_the_bad_version_and_does_not_wait_for_the_drain_time_again(fleet):
    n1, n2 = fleet.create(2)
    arrange("hold", n1, "v2")
    hung = launch(n2, "deploy web v2")
    await_script(n1, "v2")
    n1.settings["services"][0]["deploy"]["drain_time"] = "1h"
    assert n1.reload().returncode == 0

    deploy(n2, "-rollback web")
    assert "a deploy of v1 has begun" in finish(hung, 1)
    assert [runs(n1), runs(n2)] == [["v1", "v2", "v1"], ["v1"]]


def test_selection_tries_a_version_and_leaves_the_deploy_unfinished(fleet):
    first, *others = servers = fleet.create(4)
    others[0].command("tags -set ring=2")
    for flags in "-node=nobody", "-where=ring=9", f"-node={first} -node=nobody":
        assert "selects no instance" in deploy(first, f"{flags} web v2", 1)
    assert state(first)["unfinished"] is None
    preview = json.loads(deploy(first, "-dry-run -format=json -at-a-time=2 web v2"))
    assert [len(batch) for batch in preview["batches"]] == [1, 2, 1]

    assert "Run `serf deploy web v2` to finish it, or `serf deploy -rollback web v1` to go back." in deploy(first, f"-node={first} web v2")
    until("the tag", lambda: "ring=2" in first.command("members"))
    output = deploy(first, "-format=json -where=ring=2 web v2")
    assert outcomes(output) == {others[0].name: "ok"} and json.loads(output.splitlines()[-1]) == {"service": "web", "unfinished": "v2"}
    assert "2 of 4" in expect_status(first, {UNFINISHED}, 0) and version_of_service(first) == "v1"

    deploy(first, "-rollback web")
    assert [runs(it) for it in servers] == [["v1", "v2", "v1"]] * 2 + [["v1"]] * 2
    expect_status(first, set(), 0)


def test_force_installs_the_same_version_again_and_is_as_cautious_as_any_deploy(fleet):
    n1, _, _ = servers = fleet.create(3)
    assert "add -force" in deploy(n1, "web v1")
    deploy(n1, "-force web v1")
    assert [runs(it) for it in servers] == [["v1", "v1"]] * 3 and state(n1)["previous"] is None

    deploy(n1, f"-force -node={n1} web v1")
    assert [len(runs(it)) for it in servers] == [3, 2, 2] and state(n1)["unfinished"] is None

    for server in servers:
        arrange("break", server, "v1")
    for _ in range(2):
        deploy(n1, "-force web v1", 1)
    assert set(in_rotation(n1)) == names(servers[1:])


def test_force_reaches_machines_that_were_off_or_drained_unless_it_selects_others(cluster, fleet):
    n1, n2, off, drained = servers = fleet.create(4)
    drained.command("drain on")
    kill(cluster, [off])
    expect([n1], failed_members, {off.name})
    expect([n1], in_rotation, running([n1, n2], "v1"))

    assert deploy(n1, "-force web v1").count("catches up") == 2
    deploy(n1, f"-force -node={n1} web v1")
    drained.command("drain off")
    cluster.start([off])
    cluster.reboot([n2])

    expect(servers, in_rotation, running(servers, "v1"))
    assert [len(runs(it)) for it in servers] == [3, 2, 2, 2]


def test_service_that_is_scaled_to_zero_takes_a_version_but_a_typo_does_not(cluster, fleet):
    admin = cluster.add()
    [old] = fleet.create(1)
    cluster.stop([old], signal.SIGINT)
    until("the leave", lambda: state(admin)["instances"], [])

    assert "has no instances" in deploy(admin, "web v2")
    assert "no member has" in deploy(admin, "wbe v2", 1)
    new = fleet.add_server()
    cluster.start([new])
    expect([admin], in_rotation, {new.name: "v2"})


def test_instance_without_a_deploy_command_stops_a_new_version_while_it_serves_unless_it_is_skipped(cluster, fleet):
    [n1] = fleet.create(1)
    n2 = fleet.add_server()
    del n2.settings["services"][0]["deploy"]
    cluster.start([n2])
    expect_status(n1, {("deploy-missing", n2.name)}, 0)
    output = deploy(n1, "web v2", 1)
    assert f"'web' has no deploy command on {n2}" in output

    # As in `serf deploy web v2 || serf deploy -rollback web`.
    deploy(n1, "-rollback web")
    assert runs(n1) == ["v1"] and version_of_service(n1) == "v1"

    finish(launch(n1, advice(output)), 0)
    deploy(n1, f"-node={n1} web v3")
    deploy(n1, "-rollback web")
    assert runs(n1) == ["v1", "v2", "v3", "v2"]

    n2.command("drain -service=web on")
    expect_status(n1, set(), 0)
    deploy(n1, "-dry-run -allow-outage web v4")


def test_refused_deploy_does_not_stop_a_rollback(cluster, fleet):
    n1, n2 = fleet.create(2)
    deploy(n1, "web v2")
    n3 = fleet.add_server()
    del n3.settings["services"][0]["deploy"]
    cluster.start([n3])
    for server in n1, n2:
        expect_status(server, {("deploy-missing", n3.name)}, 0)

    hold = arrange("hold", n1, "v1")
    rollback = launch(n1, "deploy -healthy-time=0 -rollback web")
    until("the script", lambda: runs(n1), ["v1", "v2", "v1"])
    until("the intent", lambda: state(n2)["unfinished"], "v1")
    assert "has no deploy command" in deploy(n2, "web v3", 1)
    hold.unlink()

    finish(rollback, 0)
    assert [runs(n1), runs(n2)] == [["v1", "v2", "v1"]] * 2


def test_second_instance_without_a_deploy_command_on_one_member_is_named(fleet):
    [n1] = fleet.create(1)
    n1.command("services register -name=web -id=web-b -port=9000")

    assert f"also has an instance without a deploy command on {n1}" in deploy(n1, "web v2")
    assert runs(n1) == ["v1", "v2"]


@pytest.mark.upgrades
def test_released_agents_take_part_in_a_deploy_that_fails_and_in_its_rollback(cluster, fleet, released):
    [new] = fleet.create(1)
    old = fleet.add_server()
    old.program = released
    cluster.start([old])
    expect([new], in_rotation, running([new, old], "v1"))

    process = launch(new, f"deploy -node={old} -healthy-time=1h web v2")
    next(line for line in process.stdout if "stays healthy" in line)
    make_sick(old)
    assert "did not stay healthy" in finish(process, 1)
    # The next deploy installs the version there again, which would cure the server.
    write(f"{old}/break-v2", "")
    deploy(new, "-health-timeout=5s web v2", 1)
    expect_to_stay(new, runs, ["v1"])

    deploy(new, "-rollback web")
    expect([new, old], in_rotation, running([new, old], "v1"))
    old.command("deploy -healthy-time=0 web v3")
    expect([new, old], version_of_service, "v3")
