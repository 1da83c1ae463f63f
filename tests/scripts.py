"""Runs a test that is a script of its own, and provides the program of the last release."""

import os
import re
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest
from harness import KEPT_FILES_VARIABLE, UNAVAILABLE
from sandbox import processes

ROOT = Path(__file__).resolve().parent.parent
# In seconds. Each wait in a script has its own deadline, so this limit only ends one that hangs.
TIME_LIMIT = 600
CLEANUP_TIME = 30
# Programs that `.ci/install` puts below target/, and that replace none of the system's.
EXTRA_TOOLS = ["traefik/bin", "nomad/bin"]
# The commit of the last release. .ci/run builds the same one.
RELEASE = "e1795a8b"


def environment(tools, variables):
    before, after = ([str(ROOT / "target" / folder) for folder in folders] for folders in (tools, EXTRA_TOOLS))
    path = os.pathsep.join([*before, os.environ["PATH"], *after])
    python = {"PYTHONPATH": str(ROOT / "tests/integration"), "PYTHONUNBUFFERED": "1"}
    return os.environ | python | {"PATH": path, KEPT_FILES_VARIABLE: os.getcwd()} | variables


def rescue_logs():
    """Copies the logs that the processes of a script write to. Most are on a mount that ends with the script."""
    for process in processes():
        with suppress(OSError):
            output = Path(f"/proc/{process}/fd/1")
            name = Path(os.readlink(output)).name
            if name.endswith(".log") and output.is_file():
                shutil.copyfile(output, name)


def execute(command, limit=TIME_LIMIT, tools=(), variables=None):
    """Runs a command in the root of the repository, and prints its output. Fails if the command hangs.

    `tools` are folders below target/ whose programs come first in PATH.
    """
    output = Path("output.txt")
    with output.open("wb") as file:
        process = subprocess.Popen(
            command, cwd=ROOT, env=environment(tools, variables or {}), stdin=subprocess.DEVNULL, stdout=file, stderr=file
        )
    try:
        process.wait(limit)
    except subprocess.TimeoutExpired:
        rescue_logs()
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(CLEANUP_TIME)
        raise pytest.fail.Exception(f"timed out after {limit:.0f} s", pytrace=False) from None
    finally:
        text = output.read_text(errors="replace")
        print(text, end="")
    return subprocess.CompletedProcess(command, process.returncode, text)


def check_exit(result):
    last_line = result.stdout.strip().rpartition("\n")[2]
    if result.returncode == UNAVAILABLE:
        pytest.skip(last_line.removeprefix("skipped: "))
    if result.returncode:
        errors = re.findall(r"(?m)^\W*(\w+(?:Error|Exception|Expired)\b.*)", result.stdout)
        pytest.fail(f"exit code {result.returncode}: {errors[-1] if errors else last_line}", pytrace=False)


def run_script(path, *arguments, **options):
    """The path starts in tests/integration, or in the root of the repository. Returns the output of a script that passes."""
    script = ROOT / "tests/integration" / path
    result = execute([script if script.exists() else ROOT / path, *arguments], **options)
    check_exit(result)
    return result.stdout
