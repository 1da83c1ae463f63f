#!/usr/bin/env python3
"""Describes the published crates in rustdoc's JSON, once for each set of features.

Cargo runs this file in place of rustdoc. All sets thus share one build of the dependencies, and only rustdoc gets
RUSTC_BOOTSTRAP, which would make cargo rebuild them.
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

FORMAT_VERSION = 61
CARGO = os.environ.get("CARGO", "cargo")

# For each crate, the features of each set, by the name of the set.
Plan = dict[str, dict[str, list[str]]]


def folder(features: list[str]) -> str:
    return "+".join(["features", *features])


def describe(workspace: Path, plan: Plan) -> dict[tuple[str, str], Any]:
    """Returns the description for each crate and set of features."""
    with tempfile.TemporaryDirectory() as directory:
        environment = os.environ | {
            "RUSTDOC": os.path.abspath(__file__),
            # Cargo runs rustdoc again if its flags have changed.
            "CARGO_ENCODED_RUSTDOCFLAGS": f"--out-dir={directory}",
            "RUSTDOC_PLAN": json.dumps(plan),
        }
        command = [CARGO, "doc", "--quiet", "--workspace", "--all-features", "--no-deps"]
        subprocess.run(command, cwd=workspace, env=environment, check=True)

        descriptions = {}
        for crate, sets in plan.items():
            for name, features in sets.items():
                description = json.loads(Path(directory, folder(features), f"{crate}.json").read_text())
                if description["format_version"] != FORMAT_VERSION:
                    sys.exit(
                        f"rustdoc writes format {description['format_version']}, not {FORMAT_VERSION}: "
                        "use Rust 1.100, or adapt rust_types.py and rust_api.py"
                    )
                descriptions[crate, name] = description
        return descriptions


def run_rustdoc(arguments: list[str]) -> None:
    """Runs the command line of cargo with the features of each set."""
    if "--crate-name" not in arguments:
        os.execvp("rustdoc", ["rustdoc", *arguments])
    crate = arguments[arguments.index("--crate-name") + 1]
    plan: Plan = json.loads(os.environ["RUSTDOC_PLAN"])

    kept: list[str] = []
    directory = ""
    for argument in arguments:
        if argument.startswith("--out-dir="):
            directory = argument.removeprefix("--out-dir=")
        elif kept[-1:] == ["-o"] or (kept[-1:] == ["--cfg"] and argument.startswith("feature=")):
            kept.pop()
        else:
            kept.append(argument)

    for name, features in {folder(features): features for features in plan.get(crate, {}).values()}.items():
        command = ["rustdoc", *kept, *(f'--cfg=feature="{feature}"' for feature in features)]
        command += ["-Zunstable-options", "--output-format=json", "--document-hidden-items", "--cap-lints=allow"]
        command.append(f"--out-dir={directory}/{name}")
        # The open files include the job server of cargo.
        if subprocess.run(command, env=os.environ | {"RUSTC_BOOTSTRAP": "1"}, close_fds=False, check=False).returncode:
            sys.exit(f"rustdoc failed for {crate} with {name}")


if __name__ == "__main__":
    run_rustdoc(sys.argv[1:])
