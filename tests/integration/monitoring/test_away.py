"""A member that leaves politely and stays away is a warning, unless it was meant to go."""

import json
import re
import signal

import pytest
from testbed.agents import await_members
from testbed.cases import expect, expect_to_stay, kill, names
from testbed.trust import invitation_id

pytestmark = pytest.mark.monitoring


def form(cluster, count, **settings):
    cluster.has_roles = True
    cluster.settings |= {"templates": [], "services": [], **settings}
    cluster.create(count)
    return list(cluster.machines)


def away(machine):
    return {it["node"] for it in json.loads(machine.http("GET", "/v1/problems").body)["problems"] if it["code"] == "member-away"}


def left(machine):
    return {name for name, status in machine.statuses().items() if status == "left"}


def test_warning_lasts_until_the_member_returns_and_changes_no_exit_code(cluster):
    n1, n2, n3 = form(cluster, 3)
    cluster.stop([n3], signal.SIGINT)
    expect([n1, n2], away, names([n3]))
    assert re.search(r'(?m)^serf_problem\{code="member-away",level="warning",member="n3"', n1.http("GET", "/metrics").body)
    assert "member-away: n3" in n1.command("status")
    assert "member-away: n3" in n1.attempt("doctor -health").stderr and n1.attempt("doctor -health").returncode == 0

    cluster.start([n3])
    expect([n1, n2, n3], away, set())


def test_observers_remember_it_after_a_reboot_and_each_advice_ends_it(cluster):
    n1, n2, n3, pruned, revoked = form(cluster, 5)
    cluster.stop([pruned, revoked], signal.SIGINT)
    expect([n1, n2, n3], away, names([pruned, revoked]))

    cluster.reboot([n1, n2], signal.SIGINT)
    expect([n1, n2, n3], away, names([pruned, revoked]))

    n1.command(f"force-leave -prune {pruned}")
    expect([n1, n2, n3], away, names([revoked]))
    n1.command(f"revoke {revoked}")
    expect([n1, n2, n3], away, set())

    cluster.reboot([n2])
    expect_to_stay(n2, away, set())


def test_revocation_ends_it_although_a_replacement_is_invited(cluster):
    n1, n2, n3 = form(cluster, 3)
    former = invitation_id(n1, n3.name)
    cluster.stop([n3], signal.SIGINT)
    cluster.invite(n3.name)
    expect([n1, n2], away, names([n3]))

    n1.command(f"revoke {former}")
    expect([n1, n2], away, set())


def test_warning_ends_with_the_tombstone(cluster):
    n1, n2 = form(cluster, 2, tombstone_timeout="5s")
    cluster.stop([n2], signal.SIGINT)
    expect([n1], away, names([n2]))
    expect([n1], away, set())


def test_drained_forced_out_and_group_members_stay_quiet(cluster):
    n1, n2, drained, forced = form(cluster, 4)
    of_group = cluster.add("spot")
    cluster.start([of_group])
    await_members(cluster.machines)

    kill(cluster, [forced])
    n1.command(f"force-leave {forced}")
    drained.command("drain on")
    cluster.stop([drained, of_group], signal.SIGINT)
    expect([n1, n2], left, names([drained, forced, of_group]))
    expect_to_stay(n1, away, set())

    cluster.reboot([n2])
    expect_to_stay(n2, away, set())


def test_cluster_without_invitations_stays_quiet(cluster):
    cluster.create(2)
    n1, n2 = cluster.machines
    cluster.stop([n2], signal.SIGINT)
    expect([n1], left, names([n2]))
    assert away(n1) == set()
