#!/usr/bin/env python3
"""Fails if the product has lost or changed a part of a released interface. See docs/reference/compatibility.md."""

import argparse
import hashlib
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable
from pathlib import Path

import facts
import rust_api
from facts import Sections

HERE = Path(__file__).resolve().parent
WORKSPACE = HERE.parent
# The folder of each release, with its checksum. An edit there would hide a break, so it must be as visible as one here.
RELEASES = {
    "0.1.0-1": "c3c305ad1b9b45479346b9c11a3caf72bfe716bff90245a6704e959fba177faa",
    "0.1.0-2": "b77b5c079cc4726ae66f447cd11e76000c47ac942a5f160aa489a351b8b7574a",
    "0.2.0": "53b28a6f1b2eb3d73a5961619614f4caa0f70fb81a15450e66f37c187c5c7c07",
    "0.3.0": "20d1fd5ef3f7a5baf2ced6e8673ed2e8b2be81bfe5267405db66d15c6afaf5f4",
    "0.4.0": "6960c1aec48536c8e236b62bcc8de12adb7c6ec7dd1f903ee187930fd95f81b9",
    "0.5.0": "4ec9862f48ccfc6e8476948c69400bdc01aeb46098c6fe796db100e1ee850ab3",
}


def digest(directory: Path) -> str:
    files = {path.relative_to(directory).as_posix(): path for path in directory.rglob("*") if path.is_file()}
    lines = [f"{hashlib.sha256(files[name].read_bytes()).hexdigest()} {name}\n" for name in sorted(files)]
    return hashlib.sha256("".join(lines).encode()).hexdigest()


def observe_program(path: Path, baseline: Sections | None) -> Sections:
    # The check of the crates works without the package msgpack.
    import access
    import cluster
    import deploys
    import discovery
    import flags
    import intents
    import operations
    import problems
    import recovery
    import selection
    import settings
    import stored
    import stored_deploys
    import stored_setup
    from program import Program

    scenarios: list[Callable[[Program], Sections]] = [
        lambda program: {"flags": set(flags.observe(program))},
        lambda program: {"settings": set(settings.observe(program, [HERE / name / "files" for name in RELEASES]))},
        lambda program: cluster.observe(program, baseline),
        discovery.observe,
        lambda program: {"stored files": set(stored.observe(program, HERE / "0.1.0-2/stored"))},
        lambda program: {"stored cluster": set(stored.observe_cluster(program, HERE / "0.2.0/stored"))},
        operations.observe,
        lambda program: access.observe(program, HERE / "0.2.0/issued"),
        selection.observe,
        lambda program: problems.observe(program, HERE / "0.2.0/files"),
        lambda program: {"stored cluster with roles": set(recovery.observe_restart(program, HERE / "0.3.0/stored"))},
        lambda program: {"backup": set(recovery.observe_rebuild(program, HERE / "0.3.0/backup"))},
        deploys.observe,
        lambda program: {"stored deploys": set(stored_deploys.observe_restart(program, HERE / "0.4.0/stored"))},
        lambda program: {"backup with deploys": set(stored_deploys.observe_rebuild(program, HERE / "0.4.0/backup"))},
        intents.observe,
        lambda program: stored_setup.observe(program, HERE / "0.5.0/stored"),
    ]
    sections: Sections = {}
    for scenario in scenarios:
        with tempfile.TemporaryDirectory() as directory:
            try:
                sections = facts.union(sections, scenario(Program(path.resolve(), Path(directory))))
            except Exception:
                for log in sorted(Path(directory).glob("*.log")):
                    print(f"---- {log.name}", *log.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
                raise
    return sections


def equivalents() -> dict[str, str]:
    entries = tomllib.loads((HERE / "equivalents.toml").read_text()).get("equivalent", [])
    if not all(entry.get("reason") for entry in entries):
        sys.exit("each entry of equivalents.toml needs a reason")
    return {entry["released"]: entry["current"] for entry in entries}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--print", action="store_true", help="print the facts that no release has, and compare nothing")
    parts = parser.add_subparsers(dest="part", required=True)
    parts.add_parser("crates", help="the public API of the published crates")
    program = parts.add_parser("program", help="flags, variables, keys, routes, calls, responses, metrics and files")
    program.add_argument("path", type=Path, help="the program serf")
    arguments = parser.parse_args()

    for name, checksum in RELEASES.items():
        if digest(HERE / name) != checksum:
            sys.exit(f"{HERE / name} has changed: restore it from git; additions to the product need no entry there")
    baseline = facts.union(*(facts.read(HERE / name / f"{arguments.part}.txt") for name in RELEASES))

    try:
        if arguments.part == "crates":
            current = rust_api.observe(WORKSPACE, baseline, is_new_release=arguments.print)
        else:
            current = observe_program(arguments.path, None if arguments.print else baseline)
    except subprocess.CalledProcessError as error:
        sys.exit(str(error))
    if arguments.print:
        print(facts.text({name: found - baseline.get(name, set()) for name, found in current.items()}), end="")
        return 0

    breaks = facts.breaks(baseline, current, equivalents())
    total = sum(map(len, baseline.values()))
    summary = f"{arguments.part}: {total - len(breaks)} of {total} facts of the releases {', '.join(RELEASES)} hold"
    print(*breaks, summary, sep="\n")
    if breaks:
        print("Restore the lines with '-', and deprecate what is replaced. See docs/reference/compatibility.md.")
    return 1 if breaks else 0


if __name__ == "__main__":
    sys.exit(main())
