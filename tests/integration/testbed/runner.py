"""Runs jobs side by side, each with a process, a directory and a cluster of its own."""

import argparse
import multiprocessing
import os
import shlex
import shutil
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from harness import KEPT_FILES_VARIABLE, isolate, run

from testbed.cluster import Cluster

# `isolate` runs the script again with only the program's path, so the command line travels in this variable.
COMMAND_VARIABLE = "TESTBED_COMMAND"
LAUNCHER = Path(__file__).resolve().parents[1] / "suite"


@dataclass
class Job:
    name: str
    test: Callable[[Cluster], None]
    # The options that run only this job.
    options: list[str]


def command_line() -> list[str]:
    return shlex.split(os.environ.setdefault(COMMAND_VARIABLE, shlex.join(sys.argv)))


def parse_arguments(parser: argparse.ArgumentParser) -> argparse.Namespace:
    parser.add_argument("program", help="the path of serf")
    parser.add_argument("-j", "--jobs", type=positive, help="how many clusters run at a time (default: all)")
    return parser.parse_args(command_line()[1:])


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text} is less than 1")
    return int(text)


def run_job(program: str, job: Job) -> str | None:
    """Returns the report of a failure."""
    began = time.monotonic()
    os.umask(0o077)
    os.mkdir(job.name)
    os.chdir(job.name)

    report = None
    try:
        with closing(Cluster(program)) as cluster:
            job.test(cluster)
    except Exception as error:  # noqa: BLE001 - The other jobs go on, and the report has the error.
        Path("traceback.txt").write_text(traceback.format_exc())
        kept = tempfile.mkdtemp(prefix=f"serf-{job.name}-", dir=os.environ.get(KEPT_FILES_VARIABLE))
        shutil.copytree(".", kept, dirs_exist_ok=True)
        repeat = shlex.join([str(LAUNCHER), command_line()[0], program, *job.options])
        report = f"FAILED {job.name}: {type(error).__name__}: {error}\n  repeat: {repeat}\n  logs and data: {kept}"

    outcome = report or f"ok {job.name} ({time.monotonic() - began:.0f} s)"
    # A single write keeps the lines of a report together.
    sys.stdout.write(f"{outcome}\n")
    for disk in filter(Path.is_mount, Path().iterdir()):
        run(f"umount --lazy {disk}")
    shutil.rmtree(Path.cwd())
    return report


def run_jobs(jobs: list[Job], arguments: argparse.Namespace) -> int | str | None:
    """Returns the argument for `sys.exit`."""

    def test(program: str) -> None:
        # Whole lines keep the output of the jobs apart.
        sys.stdout.reconfigure(line_buffering=True, write_through=False)
        with multiprocessing.get_context("fork").Pool(arguments.jobs or len(jobs), maxtasksperchild=1) as pool:
            reports = pool.map(partial(run_job, program), jobs, chunksize=1)

        failed = [job.name for job, report in zip(jobs, reports, strict=True) if report]
        print(f"{len(jobs) - len(failed)} of {len(jobs)} passed")
        if failed:
            sys.exit(f"failed: {' '.join(failed)}")

    if sys.argv[1] != "--isolated":
        sys.argv[1:] = [arguments.program]
    return isolate(test, "PROGRAM [OPTIONS]", ["ip", "nft"])
