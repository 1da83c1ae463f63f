#!/usr/bin/env python3
"""Fails if the product has lost or changed a part of a released interface. See docs/compatibility.md."""

import argparse
import hashlib
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import facts
import rust_api
from facts import Sections

HERE = Path(__file__).resolve().parent
WORKSPACE = HERE.parent
RELEASE = "48e933f"
BASELINE = HERE / RELEASE
# A released baseline never changes. An edit would hide a break, so it must be as visible as a change of this line.
BASELINE_DIGEST = "c3c305ad1b9b45479346b9c11a3caf72bfe716bff90245a6704e959fba177faa"


def digest(directory: Path) -> str:
    files = {path.relative_to(directory).as_posix(): path for path in directory.rglob("*") if path.is_file()}
    lines = [f"{hashlib.sha256(files[name].read_bytes()).hexdigest()} {name}\n" for name in sorted(files)]
    return hashlib.sha256("".join(lines).encode()).hexdigest()


def observe_program(path: Path, baseline: Sections | None) -> Sections:
    # The check of the crates works without the package msgpack.
    import cluster
    import flags
    import settings
    from program import Program

    with tempfile.TemporaryDirectory() as first, tempfile.TemporaryDirectory() as second:
        program = Program(path.resolve(), Path(first))
        sections = {"flags": set(flags.observe(program))}
        sections["settings"] = set(settings.observe(program, BASELINE / "files"))
        try:
            return sections | cluster.observe(Program(program.path, Path(second)), baseline)
        except Exception:
            for log in sorted(Path(second).glob("*.log")):
                print(f"---- {log.name}", *log.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
            raise


def equivalents() -> dict[str, str]:
    entries = tomllib.loads((HERE / "equivalents.toml").read_text()).get("equivalent", [])
    if not all(entry.get("reason") for entry in entries):
        sys.exit("each entry of equivalents.toml needs a reason")
    return {entry["released"]: entry["current"] for entry in entries}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--print", action="store_true", help="print the current facts, and compare nothing")
    parts = parser.add_subparsers(dest="part", required=True)
    parts.add_parser("crates", help="the public API of the published crates")
    program = parts.add_parser("program", help="flags, variables, keys, routes, responses and metrics")
    program.add_argument("path", type=Path, help="the program serf")
    arguments = parser.parse_args()

    baseline = None
    if not arguments.print:
        if digest(BASELINE) != BASELINE_DIGEST:
            sys.exit(f"{BASELINE} has changed: restore it from git; additions to the product need no entry there")
        baseline = facts.read(BASELINE / f"{arguments.part}.txt")

    try:
        if arguments.part == "crates":
            current = rust_api.observe(WORKSPACE, baseline)
        else:
            current = observe_program(arguments.path, baseline)
    except subprocess.CalledProcessError as error:
        sys.exit(str(error))
    if baseline is None:
        print(facts.text(current), end="")
        return 0

    breaks = facts.breaks(baseline, current, equivalents())
    total = sum(map(len, baseline.values()))
    print(*breaks, f"{arguments.part}: {total - len(breaks)} of {total} facts of release {RELEASE} hold", sep="\n")
    if breaks:
        print("Restore the lines with '-', and deprecate what is replaced. See docs/compatibility.md.")
    return 1 if breaks else 0


if __name__ == "__main__":
    sys.exit(main())
