"""A machine whose link stalls for 1.5 s in every ten, and the advice that it gets."""

import time

import pytest
from harness import until
from testbed.cases import addresses, expect
from testbed.machine import Machine

STALL, PERIOD = 1.5, 10

pytestmark = [pytest.mark.membership, pytest.mark.slow]


def stall(cluster, poor):
    """Runs one period. Returns how many DNS answers of the other machines have lacked `poor`."""
    others = [machine for machine in cluster.running if machine is not poor]
    answers = []

    def ask_for(seconds):
        end = time.monotonic() + seconds

        def ask():
            answers.extend(machine.dns() for machine in others)
            return time.monotonic() > end

        until("the end of the questions", ask)

    cluster.cut_off([poor])
    ask_for(STALL)
    cluster.network.heal()
    ask_for(PERIOD - STALL)
    return sum(poor.ip not in answer for answer in answers)


def test_advice_for_a_flapping_member_keeps_it_in_dns(cluster):
    cluster.create(4)
    poor = cluster.machines[-1]
    expect(cluster.running, Machine.dns, addresses(cluster.running))

    for _ in range(12):
        stall(cluster, poor)
        if "flapping" in (status := cluster.admin.attempt("status").stdout):
            break
    assert "all members need the 'profile' wan" in status

    for machine in cluster.machines:
        machine.settings["profile"] = "wan"
    cluster.reboot(cluster.machines)
    expect(cluster.running, Machine.dns, addresses(cluster.running))

    assert [stall(cluster, poor) for _ in range(4)] == [0] * 4
