"""What the integration tests share: commands, polling, and namespaces of their own."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

HASHICORP = "/usr/bin/serf"
TIMEOUT = 60
UNAVAILABLE = 77
# pytest sets it to the folder that it keeps if the test fails.
KEPT_FILES_VARIABLE = "TEST_KEPT_FILES"
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def run(command):
    return subprocess.run(command, shell=True, check=True, text=True, timeout=TIMEOUT, stdin=subprocess.DEVNULL,
                          capture_output=True).stdout


def start(name, command):
    with open(f"{name}.log", "a") as log:
        return subprocess.Popen(f"exec {command}", shell=True, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def write(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)
    Path(path).chmod(0o755 if text.startswith("#!") else 0o644)


def until(what, probe, wanted=True, interval=0.1):
    """Polls until the probe returns the wanted value. Returns the time at which it did."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            found = probe()
        except (OSError, subprocess.CalledProcessError) as error:
            found = error
        if found == wanted:
            return time.monotonic()
        assert time.monotonic() < deadline, f"{what}: wanted {wanted}, found {found}"
        time.sleep(interval)


def get(url):
    with HTTP.open(url, timeout=3) as response:
        return response.read().decode()


def statuses(serf, flags=""):
    """The status of each member by name."""
    members = json.loads(run(f"{serf} members -format=json {flags}"))["members"]
    return {member["name"]: member["status"] for member in members or []}


def isolate(test, usage, required, optional=()):
    """Runs the test in new namespaces and an empty directory, with the path from the command line.

    Returns the exit code. It is UNAVAILABLE without root, or without an optional program.
    """
    if len(sys.argv) == 4 and sys.argv[1] == "--isolated" and os.getpid() == 2:
        return run_isolated(test, *sys.argv[2:])
    if len(sys.argv) != 2 or not os.path.exists(sys.argv[1]):
        return f"usage: {sys.argv[0]} {usage}"
    if missing := [program for program in required if not shutil.which(program)]:
        return f"not installed: {' '.join(missing)}; see tests/integration/README.md"
    if missing := [program for program in optional if not shutil.which(program)]:
        print(f"skipped: not installed: {' '.join(missing)}; see tests/integration/README.md")
        return UNAVAILABLE
    # The shell is process 1, and reaps daemons. Its end kills all processes of the test.
    unshare = "unshare --net --mount --pid --mount-proc --kill-child sh -c".split() + ['"$@"; exit', "sh"]
    if subprocess.run([*unshare, "true"]).returncode:
        print("skipped: the test needs root, to create namespaces")
        return UNAVAILABLE
    with tempfile.TemporaryDirectory() as directory:
        script, path = map(os.path.abspath, sys.argv)
        return subprocess.run([*unshare, sys.executable, "-u", script, "--isolated", path, directory]).returncode


def run_isolated(test, path, directory):
    run(f"mount -t tmpfs -o mode=755 none {directory} && ip link set lo up")
    os.chdir(directory)
    try:
        test(path)
    except Exception as error:
        for log in sorted(Path().glob("*.log")):
            lines = [line for line in log.read_text().splitlines() if "DEBUG" not in line and "agent.ipc" not in line]
            print(f"---- {log}", *lines[-10:], sep="\n")
            if KEPT_FILES_VARIABLE in os.environ:
                shutil.copy(log, os.environ[KEPT_FILES_VARIABLE])
        print(getattr(error, "stdout", ""), getattr(error, "stderr", ""))
        raise
