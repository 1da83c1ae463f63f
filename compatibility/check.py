#!/usr/bin/env python3
"""Fails if the program has lost or changed something that the manual of the last release shows. See README.md.

A fact is a line `SUBJECT: STATEMENT`. An addition to the product adds facts, and a break removes one.
"""

import argparse
import sys
import tempfile
import tomllib
from pathlib import Path

import cluster
import flags
import settings
from program import Program

HERE = Path(__file__).resolve().parent
RECORDED = HERE / "0.6.0/interfaces.txt"


def observe(path: Path, recorded: set[str] | None) -> set[str]:
    with tempfile.TemporaryDirectory() as directory:
        program = Program(path.resolve(), Path(directory))
        try:
            return {*flags.observe(program), *settings.observe(program), *cluster.observe(program, recorded)}
        except Exception:
            for log in sorted(program.directory.glob("*.log")):
                print(f"---- {log.name}", *log.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
            raise


def deliberate_breaks(text: str) -> set[str]:
    entries = tomllib.loads(text).get("break", [])
    if not all(entry.get("reason") for entry in entries):
        sys.exit("each entry of breaks.toml needs a reason")
    return {fact for entry in entries for fact in entry["facts"]}


def faults(recorded: set[str], current: set[str], deliberate: set[str]) -> list[str]:
    """Describes each lost fact with the new ones about its subject, and each deliberate break that is none."""
    lost, added = recorded - current, sorted(current - recorded)

    found = []
    for fact in sorted(lost - deliberate):
        subject = fact.partition(": ")[0] + ": "
        found.append("\n".join([f"- {fact}", *(f"+ {other}" for other in added if other.startswith(subject))]))
    return found + [f"breaks.toml lists a fact that isn't broken: {fact}" for fact in sorted(deliberate - lost)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--print", action="store_true", help="print the facts of a new release, and compare nothing")
    parser.add_argument("path", type=Path, help="the program serf")
    arguments = parser.parse_args()

    if arguments.print:
        print(*sorted(observe(arguments.path, None)), sep="\n")
        return 0

    recorded = set(RECORDED.read_text().splitlines())
    deliberate = deliberate_breaks((HERE / "breaks.toml").read_text())
    if found := faults(recorded, observe(arguments.path, recorded), deliberate):
        print(*found, "Restore what each line with '-' states, or enter it in compatibility/breaks.toml.", sep="\n")
        return 1

    print(f"{len(recorded - deliberate)} facts of {RECORDED.parent.name} hold, and {len(deliberate)} are broken on purpose")
    return 0


if __name__ == "__main__":
    sys.exit(main())
