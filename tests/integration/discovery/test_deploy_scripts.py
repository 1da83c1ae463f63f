"""The `deploy` command in the real world: its output, its locks, what it leaves running, and what other programs see."""

import json
import signal
import subprocess
from pathlib import Path

import pytest
from harness import until
from testbed.cases import expect
from testbed.deploys import Fleet, finish, in_rotation, launch, refusal

pytestmark = pytest.mark.discovery

# The lock belongs to a child of the script, which takes a moment to release it.
LOCKING = """sh -c 'mkdir lock || exit 128; trap "sleep 0.5; rmdir lock; exit 1" TERM; touch locked
[ "$SERF_DEPLOY_VERSION" != slow ] || { sleep 600 & wait; }; sleep 0.3; rmdir lock'; exit"""


@pytest.fixture
def fleet(cluster):
    with Fleet(cluster) as fleet:
        yield fleet


def test_whole_output_is_in_the_data_directory_and_its_end_explains_a_failing_check(fleet):
    fleet.deploy |= {"run": "echo the cause; seq 500; : > installed", "health_timeout": "1s"}
    [n1] = fleet.create(1, version=None)
    log = Path(n1.name, "data/deploy-logs/web.log").resolve()

    output = refusal(n1, "deploy web v1")
    assert "| 500" in output and "the cause" not in output and str(log) in output
    assert f"{n1}: running the deploy command" in output or f"{n1}: waiting for its checks" in output
    assert "deploying v1\nthe cause\n1\n" in log.read_text() and log.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize(
    "script",
    [
        "echo first; echo second > /dev/stderr; echo third | tee /dev/stderr > /dev/null",
        "bash -c 'exec > >(sleep 0.1; tee copy); echo first; echo second; echo third'",
    ],
)
def test_error_has_each_message_of_its_script_and_none_of_an_earlier_program(fleet, script):
    chatter = "nohup sh -c 'while echo GET /; do sleep 0.01; done' &"
    fleet.deploy["run"] = f'[ "$SERF_DEPLOY_VERSION" != v1 ] || {{ {chatter} exit; }}; {script}; exit 3'
    [n1] = fleet.create(1)

    output = refusal(n1, "deploy web v2")
    assert "exit status 3\n    | first\n    | second\n    | third\n" in output and "GET" not in output
    assert "deploying v1" in n1.read("data/deploy-logs/web.log")


def test_program_that_the_script_has_started_cannot_fill_the_disk_even_without_the_agent(cluster, fleet):
    fleet.deploy["run"] = "nohup sh -c 'until [ -e go ]; do sleep 0.1; done; yes | head -c 50000000; echo the end; touch done' &"
    [n1] = fleet.create(1)
    cluster.stop([n1], signal.SIGKILL)
    Path(n1.name, "go").touch()

    until("the program", Path(n1.name, "done").exists)
    until("its last line", lambda: n1.read("data/deploy-logs/web.log").endswith("the end\n"))
    sizes = [path.stat().st_size for path in Path(n1.name, "data/deploy-logs").iterdir()]
    assert len(sizes) == 2 and max(sizes) <= 10 << 20


def test_full_disk_does_not_block_a_rollback(cluster, fleet):
    n1 = fleet.add_server()
    data = Path(n1.name, "data")
    data.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "none", data], check=True)
    fleet.callback(subprocess.run, ["umount", "-l", data], check=True)
    cluster.start([n1])
    expect([n1], in_rotation, {n1.name: None})
    for version in "v1", "v2":
        n1.command(f"deploy -healthy-time=0 web {version}")

    subprocess.run(f"rm -r {data}/deploy-logs; cat /dev/zero > {data}/filler", shell=True, check=False)
    until("a write that fails", lambda: n1.attempt("kv put key value").returncode, 1, interval=0)
    finish(launch(n1, "deploy -healthy-time=0 -rollback web v1"), 0)
    assert in_rotation(n1) == {n1.name: "v1"} and '"v1"' in n1.read("data/deploys.json")


def test_program_that_the_script_has_started_survives_a_restart_of_the_agent(cluster, fleet):
    fleet.deploy["run"] = "nohup sh -c 'while echo a line; do echo >> beats; sleep 0.1; done' &"
    [n1] = fleet.create(1)

    for restart in lambda: n1.command("restart"), lambda: cluster.reboot([n1]):
        restart()
        count = len(n1.read("beats"))
        until("more lines", lambda count=count: len(n1.read("beats")) > count + 5)


@pytest.mark.parametrize("how", ["timeout", "stop"])
def test_script_can_clean_up_when_it_is_ended(cluster, fleet, how):
    fleet.deploy |= {"run": LOCKING, "timeout": "3s" if how == "timeout" else "1h"}
    [n1] = fleet.create(1, version=None)

    process = launch(n1, "deploy -health-timeout=1s web slow")
    if how == "stop":
        until("the lock", Path(n1.name, "locked").exists)
        cluster.reboot([n1], signal.SIGTERM)
    finish(process, 1)
    assert not Path(n1.name, "lock").exists()


def test_script_that_ignores_the_signal_is_killed(fleet):
    fleet.deploy |= {"run": "trap '' TERM; echo $$ > pid; sleep 600", "timeout": "1s"}
    [n1] = fleet.create(1, version=None)

    assert "timed out after 1s" in refusal(n1, "deploy web v1")
    until("the end of the script", Path("/proc", n1.read("pid").strip(), "fd/0").exists, False)


def test_instances_of_one_machine_run_their_scripts_in_turn(fleet):
    fleet.deploy["run"] = LOCKING
    [n1] = fleet.create(1, version=None)
    [service] = n1.settings["services"]
    n1.settings["services"] = [service | {"id": f"web-{number}"} for number in range(3)]
    assert n1.reload().returncode == 0

    finish(launch(n1, "deploy -healthy-time=0 web v1"), 0)


def test_other_programs_see_the_state_and_the_version_but_nothing_that_changes_at_a_start(cluster, fleet):
    cluster.settings["consul_addr"] = "127.0.0.1:8500"
    [n1] = fleet.create(1)
    expect([n1], in_rotation, {n1.name: "v1"})

    [target] = json.loads(n1.http("GET", "/v1/sd/prometheus?service=web").body)
    labels = {key.partition("_service_meta_")[2]: value for key, value in target["labels"].items() if "_service_meta_" in key}
    assert labels == {"deployed_version": "v1", "serfdom_deploy": "running v1"}
    n1.settings["http_addr"] = n1.settings["consul_addr"]
    for path in "health/service/web", "catalog/service/web", "agent/services":
        assert '{"deployed_version":"v1","serfdom_deploy":"running v1"}' in n1.http("GET", f"/v1/{path}").body
