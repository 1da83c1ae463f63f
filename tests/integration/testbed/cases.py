"""What the suites with named cases share: their command line, and polling several machines."""

import argparse
import re
import time

from harness import until

from testbed.runner import Job, parse_arguments, run_jobs

CASES = []


def case(test):
    CASES.append(test)
    return test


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


def run_cases(description):
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("-k", action="append", metavar="WORD", help="run the cases with this word in their name; repeatable")
    arguments = parse_arguments(parser)

    jobs = [Job(test.__name__, test, ["-k", test.__name__]) for test in CASES]
    selected = [job for job in jobs if any(word in job.name for word in arguments.k or [""])]
    if not selected:
        parser.error("-k matches none of these cases:\n" + "\n".join(job.name for job in jobs))
    return run_jobs(selected, arguments)
