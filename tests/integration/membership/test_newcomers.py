"""A newcomer overwrites no value of its cluster, and no store is left behind when the seeds are replaced."""

import json
import re
import signal
from pathlib import Path

import pytest
from harness import TIMEOUT, until, write
from testbed.agents import await_members
from testbed.cases import expect, expect_to_stay
from testbed.defaults import PlainMachine, add, boot_with_key
from testbed.machine import Machine

pytestmark = pytest.mark.membership

DISK = {"data_dir": "data"}
WEB = {"services": [{"name": "web", "port": 80}]}
BY_NAME = {"retry_join": ["seed.test"], "retry_interval": "1s", **DISK}


def dropped(machine):
    files = Path(machine.name, "data").glob("dropped-values-*.json")
    return {f"{entry['key']}={entry['value']}" for file in files for entry in json.loads(file.read_text())["values"]}


@pytest.mark.parametrize("way", ["join", "is-joined", "seeds"])
def test_lone_agent_moves_its_values_aside_and_an_import_brings_them_back(cluster, way):
    first = boot_with_key(cluster, **DISK)
    second = boot_with_key(cluster, first, **DISK)
    for key in "db", "flag", "same", "gone":
        first.command(f"kv put {key} production")
    first.command("kv delete gone")

    lone = boot_with_key(cluster, **DISK, **WEB)
    for key in "db", "flag", "own", "gone":
        lone.command(f"kv put {key} trial")
    for command in "kv put same production", "kv delete flag", "services minimum web 1":
        lone.command(command)
    if way == "join":
        lone.command(f"join {first.ip}")
    elif way == "is-joined":
        second.command(f"join {lone.ip}")
    else:
        lone.stop(signal.SIGINT)
        lone.settings["retry_join"] = [first.ip]
        lone.start()

    kept = {"flag=production", "same=production", "own=trial"}
    expect(cluster.machines, Machine.values, kept | {"db=production"})
    expect([lone], dropped, {"db=trial", "gone=trial", "_serf_service/minimum/web=1"})
    expect([lone], PlainMachine.problems, {"values-dropped", "data-dir"})
    assert "trial" not in first.command("kv history db")

    files = sorted(Path(lone.name, "data").glob("dropped-values-*.json"))
    for file in files:
        lone.command(f"kv import {file}")
    expect(cluster.machines, lambda it: {value for value in it.values() if not value.startswith("_")}, kept | {"db=trial", "gone=trial"})
    for file in files:
        file.unlink()
    expect([lone], PlainMachine.problems, set())


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM], ids=["crash", "reboot"])
def test_lone_agent_still_gives_way_after_a_restart(cluster, how):
    first = boot_with_key(cluster, **DISK)
    boot_with_key(cluster, first, **DISK)
    first.command("kv put db production")

    lone = boot_with_key(cluster, **DISK)
    lone.command("kv put db trial")
    lone.stop(how)
    lone.start()
    lone.command(f"join {first.ip}")
    expect([lone], dropped, {"db=trial"})
    expect(cluster.machines, Machine.values, {"db=production"})


@pytest.mark.upgrades
def test_lone_agent_overwrites_nothing_in_a_cluster_of_the_last_release(cluster, serf, released):
    first = boot_with_key(cluster, program=released, **DISK)
    boot_with_key(cluster, first, released, **DISK)
    first.command("kv put db production")

    # It wrote its value before its own upgrade.
    lone = boot_with_key(cluster, program=released, **DISK)
    lone.command("kv put db trial")
    lone.stop(signal.SIGTERM)
    lone.program = serf
    lone.start()
    lone.command(f"join {first.ip}")
    expect([lone], dropped, {"db=trial"})
    expect(cluster.machines, Machine.values, {"db=production"})


def test_first_machine_keeps_its_values_when_others_join(cluster):
    first = boot_with_key(cluster, **DISK, **WEB)
    first.command("kv put db production")
    first.command("services minimum web 1")
    values = first.values()

    # Whoever asks for the join, an agent that has written nothing has nothing to defend.
    empty = boot_with_key(cluster, **DISK)
    first.command(f"join {empty.ip}")
    boot_with_key(cluster, first, **DISK)
    expect(cluster.machines, Machine.values, values)
    assert dropped(first) == set()


def test_of_two_lone_agents_the_one_that_joins_gives_way(cluster):
    # The first writes earlier, and the second has the older cluster ID.
    second, first = (boot_with_key(cluster, **DISK) for _ in range(2))
    first.command("kv put db production")
    second.command("kv put db trial")

    second.command(f"join {first.ip}")
    expect([second], dropped, {"db=trial"})
    expect(cluster.machines, Machine.values, {"db=production"})


def test_member_that_wrote_while_it_was_cut_off_is_no_newcomer(cluster):
    first = boot_with_key(cluster, **DISK)
    second = boot_with_key(cluster, first, **DISK)
    first.command("kv put db old")

    cluster.stop([second])
    first.restart(stale_after="1s")
    until("the write", lambda: first.attempt("kv put db new").returncode, 0)
    second.start()
    expect(cluster.machines, Machine.values, {"db=new"})
    assert dropped(first) == dropped(second) == set()


def start_old_seeds(cluster):
    old = [add(cluster, encrypt_key=cluster.key, **BY_NAME) for _ in range(2)]
    cluster.network.set_host_names({"seed.test": [machine.ip for machine in old]})
    for machine in old:
        machine.start()
    await_members(old)
    expect(old, PlainMachine.is_confirmed, True)
    old[0].command("kv put flag on")
    return old


def move_name(machines):
    write("hosts", "".join(f"{machine.ip} seed.test\n" for machine in machines))


def leave(machine):
    machine.command("leave")
    assert machine.process.wait(TIMEOUT) == 0


def test_moved_seed_is_followed_if_the_name_is_its_seed_too(cluster):
    old = start_old_seeds(cluster)
    new = [add(cluster, encrypt_key=cluster.key, **BY_NAME) for _ in range(2)]
    move_name(new)
    for machine in new:
        machine.start()

    await_members(cluster.machines)
    expect(new, Machine.values, {"flag=on"})
    for machine in old:
        leave(machine)
    new[0].command("kv put flag off")
    assert new[1].values() == {"flag=off"}


def test_old_seeds_that_leave_right_after_their_name_has_moved_lose_no_value(cluster):
    first, last = start_old_seeds(cluster)
    new = [add(cluster, encrypt_key=cluster.key, **BY_NAME) for _ in range(2)]
    move_name(new)
    for machine in new:
        machine.start()

    leave(first)
    # Whether it has looked up the name by now depends on timing.
    if (result := last.attempt("leave")).returncode:
        last.command(re.search(r"run\s+`serf (join \S+)` first", result.stdout + result.stderr)[1])
        leave(last)
    expect(new, Machine.values, {"flag=on"})


def test_last_holder_of_the_values_does_not_leave_before_it_has_joined_the_moved_seed(cluster):
    first, last = start_old_seeds(cluster)
    # Its own seed has another name, so nothing shows that it belongs to this cluster.
    stranger = add(cluster, encrypt_key=cluster.key, **BY_NAME | {"retry_join": ["other.test"]})
    write("hosts", f"{stranger.ip} seed.test other.test\n")
    stranger.start()
    until("the warning", lambda: all("not joining the seed seed.test" in machine.log() for machine in (first, last)))
    expect_to_stay(stranger, Machine.statuses, {stranger.name: "alive"})

    leave(first)
    refusal = last.refuse("leave")
    assert last.values() == {"flag=on"}

    last.command(re.search(r"run\s+`serf (join \S+)` first", refusal)[1])
    leave(last)
    expect([stranger], Machine.values, {"flag=on"})
