"""A write of a value is acknowledged once two disks have it, or as many as the cluster can offer."""

import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import HASHICORP, TIMEOUT, until, write
from testbed.agents import await_members
from testbed.cases import expect, failed_members, names
from testbed.defaults import Client, PlainMachine, boot_with_key, has_on_disk
from testbed.machine import Machine

pytestmark = pytest.mark.membership

DISK = {"data_dir": "data"}
WEB = {"name": "web", "port": 80, "checks": [{"run": "true"}], "deploy": {"run": "true", "drain_time": "0s"}}


def write_everywhere(machine, value):
    """Writes through the command, the HTTP API and Consul's API. Returns the errors."""
    client = Client(machine.host)
    result = machine.attempt(f"kv put cli {value}")
    answers = [client.http("PUT", "/v1/kv/http", value), client.consul("PUT", "/v1/kv/consul", value)]
    return [result.stdout + result.stderr] * bool(result.returncode) + [answer.body for answer in answers if answer.status != 200]


def written(value):
    return {f"{key}={value}" for key in ("cli", "http", "consul")}


def assert_refused(machine, *words):
    before = machine.values()
    errors = write_everywhere(machine, "refused")
    assert len(errors) == 3 and all(word in error for error in errors for word in ["nothing was written", *words]), errors
    assert machine.values() == before


def set_write_disks(machine, count):
    machine.settings["write_disks"] = count
    result = machine.reload()
    assert result.returncode == 0 and "restart" not in result.stdout, result


def test_cluster_without_a_disk_refuses_writes_until_it_has_one_or_needs_none(cluster):
    first = boot_with_key(cluster)
    second = boot_with_key(cluster, first)
    assert_refused(first, "Set 'data_dir'", "write_disks")
    assert first.problems() == set()

    set_write_disks(first, 0)
    assert write_everywhere(first, "in-memory") == []
    expect([second], Machine.values, written("in-memory"))
    assert_refused(second, "Set 'data_dir'")
    second.command("kv put -copies=2 cli in-memory")

    set_write_disks(first, 2)
    assert_refused(first, "Set 'data_dir'")
    expect([first], PlainMachine.problems, {"values-in-memory"})
    first.settings["write_disks"] = 3
    assert "set 2, 1 or 0" in first.check_config().stdout

    # The first agent is then a sidecar, whose writes must reach the disk of the other.
    second.restart(**DISK)
    until("the disk", lambda: write_everywhere(first, "probe"), [])
    assert write_everywhere(first, "durable") == []
    assert has_on_disk(second, "durable")
    expect([first], PlainMachine.problems, set())


def test_lone_survivor_of_three_refuses_writes_and_each_step_works(cluster):
    survivor = boot_with_key(cluster, **DISK, services=[WEB])
    others = [boot_with_key(cluster, survivor, **DISK) for _ in range(2)]
    await_members(cluster.machines)
    cluster.stop(others[1:])
    assert write_everywhere(survivor, "two-disks") == []
    assert has_on_disk(survivor, "two-disks") and has_on_disk(others[0], "two-disks")

    cluster.stop(others)
    expect([survivor], failed_members, names(others))
    assert_refused(survivor, "-copies=1", "?copies=1", "write_disks", "serf force-leave NAME")
    write("values.json", '{"values": [{"key": "imported", "value": "yes"}]}')
    changes = ["kv import {} values.json", "kv revert {} imported", "kv delete {} cli", "kv delete {} -prefix http", "kv revert {} -prefix http"]
    survivor.command("kv put -copies=1 imported first")
    survivor.command("kv put -copies=1 imported second")
    for change in changes:
        before = survivor.values()
        assert "-copies=1" in survivor.refuse(change.format("")), change
        assert survivor.values() == before, change
        survivor.command(change.format("-copies=1"))
        assert survivor.values() != before, change

    client = Client(survivor.host)
    assert client.http("DELETE", "/v1/kv/http").status == 503
    assert client.consul("DELETE", "/v1/kv/?recurse").status >= 500
    assert client.http("PUT", "/v1/kv/http?copies=1", "alone").status == 200
    revert = '{"key": "imported", "version": 1}'
    assert [client.http("POST", f"/v1/kv-revert{query}", revert).status for query in ("", "?copies=1")] == [503, 200]
    survivor.command("deploy -healthy-time=0s web v1")
    survivor.command("services minimum web 1")

    set_write_disks(survivor, 1)
    assert write_everywhere(survivor, "one-disk") == []
    set_write_disks(survivor, 2)

    # Absent members still count after a restart.
    survivor.restart(stale_after="1s")
    until("the values", lambda: "cli=one-disk" in survivor.values())
    assert_refused(survivor, "serf force-leave NAME")
    survivor.command(f"force-leave {others[1]}")
    until("the write", lambda: write_everywhere(survivor, "pair"), [])


@pytest.mark.parametrize("has_power", [True, False], ids=["reboot", "power-loss"])
def test_pair_loses_no_write_while_one_machine_is_down(cluster, has_power):
    writer = boot_with_key(cluster, **DISK)
    other = boot_with_key(cluster, writer, **DISK)
    assert write_everywhere(writer, "both") == []
    assert has_on_disk(other, "both")

    statuses = []
    is_over = False

    def keep_writing():
        while not is_over:
            statuses.append(writer.http("PUT", f"/v1/kv/k{len(statuses)}", "v"))

    def await_more_writes():
        count = len(statuses)
        until("more writes", lambda: len(statuses) > count + 1)

    with ThreadPoolExecutor() as pool:
        writes = pool.submit(keep_writing)
        try:
            await_more_writes()
            if has_power:
                cluster.stop([other], signal.SIGTERM)
            else:
                cluster.power_off([other])
            await_more_writes()
            assert write_everywhere(writer, "one") == []

            cluster.network.set_power([other.host], is_on=True)
            other.start()
            await_more_writes()
        finally:
            is_over = True
        writes.result()

    lost = [answer for answer in statuses if answer.status != 200]
    assert not lost, f"{len(lost)} of {len(statuses)} writes have failed: {lost[0]}"
    expect([other], Machine.values, written("one") | {f"k{number}=v" for number in range(len(statuses))})


def test_sidecar_waits_for_two_disks_of_other_members(cluster):
    first = boot_with_key(cluster, **DISK)
    second, third = (boot_with_key(cluster, first, **DISK) for _ in range(2))
    sidecar = boot_with_key(cluster, first)
    await_members(cluster.machines)
    assert write_everywhere(sidecar, "durable") == []
    assert sum(has_on_disk(machine, "durable") for machine in (first, second, third)) >= 2

    # The two are silent but still count as alive, so the write is either refused or not confirmed.
    cluster.power_off([second, third])
    assert Client(sidecar.host).http("PUT", "/v1/kv/k", "v").status in (503, 504)


def test_agents_of_hashicorp_and_members_that_left_are_no_disks(cluster):
    ours = boot_with_key(cluster)
    theirs = [boot_with_key(cluster, ours, HASHICORP) for _ in range(2)]
    assert_refused(ours, "Set 'data_dir'")

    ours.restart(**DISK, retry_join=[theirs[0].ip])
    until("the write", lambda: write_everywhere(ours, "one-disk"), [])

    leavers = [boot_with_key(cluster, ours, **DISK) for _ in range(2)]
    for machine in leavers:
        machine.command("leave")
        machine.process.wait(TIMEOUT)
        machine.process = None
    cluster.stop(theirs)
    assert write_everywhere(ours, "still-one") == []


def test_only_disk_writes_after_a_restart_of_all_although_its_clients_stay_away(cluster):
    server = boot_with_key(cluster, **DISK)
    clients = [boot_with_key(cluster, server), boot_with_key(cluster, server), boot_with_key(cluster, server, HASHICORP)]
    await_members(cluster.machines)
    assert write_everywhere(server, "before") == []

    cluster.stop([server], signal.SIGTERM)
    cluster.stop(clients)
    server.start()
    server.command("kv put cli after")
    assert has_on_disk(server, "after")


@pytest.mark.upgrades
def test_agent_of_the_last_release_counts_as_a_disk(cluster, released):
    new = boot_with_key(cluster, **DISK)
    old = [boot_with_key(cluster, new, released, **DISK) for _ in range(2)]
    await_members(cluster.machines)
    assert write_everywhere(new, "mixed") == []
    assert any(has_on_disk(machine, "mixed") for machine in old)
    new.command("kv put cli mixed", released)
    old[0].command("kv put cli mixed", new.program)

    cluster.stop(old)
    expect([new], failed_members, names(old))
    assert_refused(new, "-copies=1")
    # The step also works with the command of the last release.
    new.command("kv put -copies=1 cli alone", released)
