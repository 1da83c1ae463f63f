"""An agent with a data directory and no seeds finds its cluster again after a signal, and not after `serf leave`."""

import signal

import pytest
from harness import TIMEOUT, until
from testbed.agents import await_members
from testbed.cases import expect, expect_to_stay, names
from testbed.defaults import boot_with_key
from testbed.machine import Machine

pytestmark = pytest.mark.membership


def form(cluster, *settings):
    """Starts an agent for each set of settings. None has seeds, so they are joined by hand."""
    first, *others = machines = [boot_with_key(cluster, data_dir="data", **own) for own in settings]
    for machine in others:
        machine.command(f"join {first.ip}")
    await_members(machines)
    return machines


def live(machine):
    return {name for name, status in machine.statuses().items() if status == "alive"}


def left(machine):
    return {name for name, status in machine.statuses().items() if status == "left"}


def start(machines):
    for machine in machines:
        machine.launch()
    for machine in machines:
        until(f"the start of {machine}", machine.has_started)


def test_signal_is_followed_by_a_rejoin_unless_the_settings_say_otherwise(cluster):
    staying, interrupted, terminated, leaving_on_term, never, retired, always = form(
        cluster, {}, {}, {}, {"leave_on_terminate": True}, {"rejoin_after_leave": False}, {}, {"rejoin_after_leave": True})
    staying.command("kv put k v")

    # These two go first, because a member that had missed their leave would call them when it returns.
    members = [staying, interrupted, terminated, leaving_on_term, always]
    never.send(signal.SIGINT)
    retired.command("leave")
    expect(members, left, names([never, retired]))

    interrupted.send(signal.SIGINT)
    for machine in terminated, leaving_on_term:
        machine.send(signal.SIGTERM)
    always.command("leave")
    stopped = cluster.machines[1:]
    for machine in stopped:
        machine.process.wait(TIMEOUT)
    until("the leave", lambda: staying.statuses()[interrupted.name], "left")

    start(stopped)
    expect(members, live, names(members))
    expect(members, Machine.values, {"k=v"})
    expect_to_stay(staying, live, names(members))

    # The signal of an earlier run doesn't undo a later leave, and a signal after a leave doesn't bring the cluster back.
    retired.send(signal.SIGINT)
    interrupted.command("leave")
    for machine in retired, interrupted:
        machine.process.wait(TIMEOUT)
    until("the leave", lambda: staying.statuses()[interrupted.name], "left")
    start([retired, interrupted])
    expect_to_stay(staying, live, names(members) - {interrupted.name})


def test_machine_that_moves_to_other_seeds_joins_no_two_clusters(cluster):
    former, without_seeds = form(cluster, {}, {})
    with_seeds = boot_with_key(cluster, former, data_dir="data")
    target = boot_with_key(cluster, data_dir="data")
    movers = [without_seeds, with_seeds]
    await_members([former, *movers])

    cluster.stop(movers, signal.SIGINT)
    expect([former], left, names(movers))
    for machine in movers:
        machine.settings["retry_join"] = [target.ip]
    start(movers)
    expect([target], live, names([target, *movers]))
    expect_to_stay(former, live, {former.name})


@pytest.mark.parametrize("is_at_once", [True, False], ids=["at-once", "in-turn"])
def test_cluster_returns_after_all_its_machines_were_interrupted(cluster, is_at_once):
    machines = form(cluster, {}, {}, {})
    machines[0].command("kv put k v")

    for group in [machines] if is_at_once else [[machine] for machine in machines]:
        cluster.stop(group, signal.SIGINT)
    start(machines)
    await_members(machines)
    expect(machines, Machine.values, {"k=v"})
    machines[2].command("kv put k w")
