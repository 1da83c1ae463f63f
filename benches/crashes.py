#!/usr/bin/env python3
"""Measures how soon a broken application goes out of rotation, and how many requests everyday faults cost.

    benches/crashes.py PROGRAM [CONSUL] [--old OLD] [--cases NAME...]

It needs root, iproute2, HAProxy and nginx. Each host has a network namespace, and checks have their default settings, except in `slow`.

The case `detection` times crashes, hangs and errors, beside Consul and HAProxy's own checks. The other cases count the
requests that clients lose through DNS, and through HAProxy and nginx with the templates of the guide. With `--old`, an
older program runs each case at the same time. README.md in this folder describes the method.
"""

import argparse
import os
import tempfile

import detection
import everyday
from outages import enter_namespaces, run

DESCRIPTIONS = {
    "detection": "the time until one of 10 is out of rotation after a crash, a hang and errors",
    **{name: case.description for name, case in everyday.CASES.items()},
}


def parse_arguments() -> argparse.Namespace:
    cases = "cases:\n" + "\n".join(f"  {name:14}{description}" for name, description in DESCRIPTIONS.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=cases, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", metavar="PROGRAM", type=os.path.abspath)
    parser.add_argument("consul", metavar="CONSUL", type=os.path.abspath, nargs="?")
    parser.add_argument("--old", type=os.path.abspath, help="an older program to compare with")
    parser.add_argument("--cases", metavar="NAME", nargs="+", choices=[*DESCRIPTIONS, "everyday"], default=["detection", "everyday"],
                        help="what to run; `everyday` stands for all but `detection`, and a repeated one of them runs again (default: all)")
    parser.add_argument("--runs", type=int, default=20, help="crashes in `detection` (default: 20)")

    arguments = parser.parse_args()
    if arguments.runs < 1:
        parser.error(f"--runs is {arguments.runs}: use 1 or more")
    for path in arguments.program, arguments.consul, arguments.old:
        if path and not (os.path.isfile(path) and os.access(path, os.X_OK)):
            parser.error(f"{path} is not an executable file")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    programs = {"PROGRAM": arguments.program} | ({"OLD": arguments.old} if arguments.old else {})
    names = list(everyday.CASES) if "everyday" in arguments.cases else []
    names += [name for name in arguments.cases if name in everyday.CASES]

    enter_namespaces()
    # nginx writes to these directories, even if it only checks a file.
    run("mount -t tmpfs none /var/lib/nginx && mount -t tmpfs none /var/log/nginx")

    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        if "detection" in arguments.cases:
            detection.report(programs, arguments.consul, arguments.runs)
        if names:
            everyday.report(programs, names)


if __name__ == "__main__":
    main()
