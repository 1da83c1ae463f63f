"""Polls several machines of a cluster."""

import re
import time

from harness import until


def expect(machines, probe, wanted):
    for machine in machines:
        until(f"{probe.__name__} of {machine}", lambda machine=machine: probe(machine), wanted)


def expect_to_stay(machine, probe, wanted):
    """No event shows that a change will not come, so this watches for three seconds."""
    deadline = time.monotonic() + 3

    def has_stayed():
        found = probe(machine)
        assert found == wanted, f"{probe.__name__} of {machine}: changed from {wanted} to {found}"
        return time.monotonic() > deadline

    until("the end of the watch", has_stayed)


def names(machines):
    return {machine.name for machine in machines}


def addresses(machines):
    return {machine.ip for machine in machines}


def failed_members(machine):
    return {name for name, status in machine.statuses().items() if status == "failed"}


def expect_words(result, words):
    text = result.stdout + result.stderr
    missing = [word for word in words if not re.search(rf"\b{word}\b", text)]
    assert not missing, f"the output lacks {missing}, and the exit code is {result.returncode}: {text}"


def kill(cluster, machines):
    cluster.stop(machines)
    expect(cluster.running, failed_members, names(machines))
