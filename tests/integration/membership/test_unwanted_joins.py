"""A seed's name that moves merges no clusters, and a join that its sender has given up adds no member."""

import json
import signal

import pytest
from harness import TIMEOUT, until, write
from testbed.agents import await_members
from testbed.cases import expect, expect_to_stay, names

pytestmark = pytest.mark.membership


def listed(machine):
    return set(machine.statuses())


def reports_a_moved_seed(machine):
    return any(it["code"] == "seed-moved" for it in json.loads(machine.http("GET", "/v1/problems").body)["problems"])


def start_two_groups(cluster):
    """Returns a seed, a member that has joined it by the name seed.test, and a machine that is alone."""
    cluster.settings["retry_interval"] = "1s"
    seed, member, alone = (cluster.add() for _ in range(3))
    cluster.network.set_host_names({"seed.test": [seed.ip]})
    cluster.join_lists = {seed: [], member: ["seed.test"], alone: []}
    cluster.start(cluster.machines)
    await_members([seed, member])
    return seed, member, alone


def test_name_is_only_followed_once_its_former_seed_is_gone(cluster):
    seed, member, stranger = start_two_groups(cluster)

    write("hosts", f"{stranger.ip} seed.test\n")
    expect([member, seed], reports_a_moved_seed, True)
    member.settings["retry_join"] = ["seed.test", seed.ip]
    member.reload()
    expect_to_stay(member, listed, names([seed, member]))
    assert member.log().count("not joining the seed seed.test") == 1

    cluster.power_off([seed])
    expect([stranger], lambda it: member.name in listed(it), True)
    expect([member], reports_a_moved_seed, False)


def test_name_that_keeps_a_former_address_joins_two_groups(cluster):
    seed, _, late = start_two_groups(cluster)

    write("hosts", f"{seed.ip} seed.test\n{late.ip} seed.test\n")
    await_members(cluster.machines)


def test_stalled_seed_drops_the_joins_that_were_abandoned_meanwhile(cluster):
    cluster.settings |= {"services": [], "templates": []}
    cluster.create(3)
    seed, peer, _ = members = list(cluster.machines)
    seed.send(signal.SIGSTOP)

    cluster.settings |= {"start_join": [seed.ip], "encrypt_key": cluster.key, "gossip": {"tcp_timeout": "2s"}}
    impatient = [cluster.add() for _ in range(5)]
    for machine in impatient:
        machine.launch()
    for machine in impatient:
        assert machine.process.wait(TIMEOUT) == 1 and "i/o timeout" in machine.log(), machine.log()
        machine.process = None

    # The seed then has to refute that while it reads the joins.
    until("the seed's failure", lambda: peer.statuses()[seed.name], "failed")
    seed.send(signal.SIGCONT)
    until("the seed's return", lambda: peer.statuses()[seed.name], "alive")
    expect_to_stay(seed, listed, names(members))
