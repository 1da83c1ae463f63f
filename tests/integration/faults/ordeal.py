#!/usr/bin/env python3
"""Puts real agents through seeded random faults. They must recover without an operator. See ../README.md."""

import argparse
import random
import sys
from functools import partial

from ordeal_parts.faults import FAULTS
from ordeal_parts.rounds import Rounds
from testbed.cluster import SEED_COUNT, Cluster
from testbed.runner import Job, parse_arguments, positive, run_jobs


def play(arguments: argparse.Namespace, seed: int, cluster: Cluster) -> None:
    cluster.has_roles = "roles" not in arguments.without
    cluster.has_sites = "sites" not in arguments.without
    # With a short retention, `trust collect` has deletions to collect. Lost machines hold up admin commands until they expire.
    cluster.settings = {"deletion_retention": "1s", "reconnect_timeout": "45s", "bind": "0.0.0.0"}
    cluster.settings |= dict(setting.split("=", 1) for setting in arguments.set)
    cluster.disk_size = "8m"

    needs = {"collect": cluster.has_roles, "site": cluster.has_sites}
    faults = arguments.fault or [fault for fault in FAULTS if needs.get(fault, True)]

    cluster.create(arguments.agents)
    Rounds(cluster, seed, arguments.deadline).play(arguments.rounds, faults)


def job(arguments: argparse.Namespace, seed: int) -> Job:
    given = vars(arguments)
    options = [f"--{name}={given[name]}" for name in ("agents", "rounds", "deadline")]
    options += [f"--{name}={value}" for name in ("without", "fault", "set") for value in given[name]]
    return Job(f"seed-{seed}", partial(play, arguments, seed), [f"--seed={seed}", *options])


def main() -> int | str | None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(10**9), help="the first seed (default: random)")
    parser.add_argument("--runs", type=positive, default=1, help="clusters, with consecutive seeds (default: 1)")
    parser.add_argument("--agents", type=int, default=5, help="agents in each cluster (default: 5)")
    parser.add_argument("--rounds", type=positive, default=10, help="rounds in each cluster (default: 10)")
    parser.add_argument("--deadline", type=positive, default=75, help="seconds for a recovery (default: 75)")
    repeatable = partial(parser.add_argument_group("repeatable options").add_argument, action="append", default=[])
    repeatable("--without", choices=["roles", "sites"], help="turn a feature off")
    repeatable("--fault", choices=FAULTS, metavar="NAME", help=f"use only these faults: {', '.join(FAULTS)}")
    repeatable("--set", metavar="KEY=TEXT", help="a setting of all agents, such as stale_after=3s")

    arguments = parse_arguments(parser)
    if arguments.agents < SEED_COUNT:
        parser.error(f"--agents must be at least {SEED_COUNT}")
    if not all("=" in setting for setting in arguments.set):
        parser.error("--set needs the form KEY=TEXT")
    return run_jobs([job(arguments, arguments.seed + run) for run in range(arguments.runs)], arguments)


if __name__ == "__main__":
    sys.exit(main())
