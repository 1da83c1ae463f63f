"""The options and fixtures of all black-box tests. See README.md."""

import fcntl
import os
import re
import shutil
import subprocess
import zlib
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from unittest.mock import patch

import pytest
from sandbox import power_off, sandbox
from scripts import RELEASE, ROOT, check_exit
from testbed.cluster import Cluster
from testbed.fresh_machines import FreshMachine
from testbed.network import Network

LOGS = ROOT / "target/test-logs"
LOG_LINES_SHOWN = 10


def pytest_addoption(parser):
    parser.addoption("--serf", metavar="PATH", default=ROOT / "target/release/serf", help="the program to test (target/release/serf)")
    parser.addoption("--release", action="store_true", help="include the tests that .ci/release runs")


def pytest_collection_modifyitems(config, items):
    if not config.option.release:
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("release")])
        items[:] = [item for item in items if not item.get_closest_marker("release")]

    # The checksum mixes the subjects, so that the tests that keep a core busy don't all run at once.
    def position(item):
        return bool(item.get_closest_marker("alone")), not item.get_closest_marker("slow"), zlib.crc32(item.nodeid.encode())

    if hasattr(config, "workerinput"):
        items.sort(key=position)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    """Keeps the directory of a failed test, and shows the end of each log in it."""
    report = yield
    if call.when == "call" and report.failed:
        kept = LOGS / re.sub(r"[^\w.-]+", "-", item.nodeid.removeprefix("tests/")).strip("-")
        shutil.rmtree(kept, ignore_errors=True)
        # Sockets can't be copied, and a running agent may remove a file.
        with suppress(shutil.Error):
            shutil.copytree(item.funcargs["workdir"], kept, symlinks=True)

        for log in sorted(kept.glob("*.log")):
            report.sections.append((log.name, "\n".join(log.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:])))
        report.sections.append(("logs and data", str(kept)))
    return report


def pytest_terminal_summary(terminalreporter):
    """Lists skipped tests and skipped parts of tests, in the form that .ci/skips looks for."""
    for report in terminalreporter.stats.get("skipped", []):
        _, _, reason = report.longrepr
        terminalreporter.line(f"skipped: {reason.removeprefix('Skipped: ')} ({report.nodeid})")
    for report in terminalreporter.stats.get("passed", []):
        for line in re.findall(r"(?m)^skipped: .*", report.capstdout):
            terminalreporter.line(f"{line} ({report.nodeid})")


def build(command):
    with open(ROOT / "pytest.ini") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        result = subprocess.run(command, shell=True, cwd=ROOT, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
    print(result.stdout, end="")
    check_exit(result)


@pytest.fixture(autouse=True)
def workdir(request):
    """Each test runs in an empty directory, with mounts and a network of its own. Its processes end with it."""
    marker = request.node.get_closest_marker
    with open(__file__) as lock, patch.dict(os.environ), ExitStack() as stack:
        fcntl.flock(lock, fcntl.LOCK_EX if marker("alone") else fcntl.LOCK_SH)
        if marker("builds"):
            build(*marker("builds").args)

        # No test may reach the developer's own agent.
        for name in [name for name in os.environ if name.startswith("SERF_")]:
            del os.environ[name]
        try:
            directory = stack.enter_context(sandbox(is_isolated=not marker("on_host")))
        except PermissionError:
            pytest.skip("the test needs root, to create namespaces")
        yield directory


@pytest.fixture(scope="session")
def serf(pytestconfig):
    """The absolute path of the program under test."""
    path = Path(pytestconfig.invocation_params.dir, pytestconfig.option.serf)
    if not path.is_file():
        pytest.fail(f"{path} does not exist: run `cargo build --release`, or name a program with --serf=PATH", pytrace=False)
    return os.path.abspath(path)


@pytest.fixture(scope="session")
def released():
    """The absolute path of the last release's program. Like all fixtures of the session, it comes before the test's sandbox."""
    build(f".ci/released-program {RELEASE}")
    return str(ROOT / "target/releases" / RELEASE / "serf")


@pytest.fixture
def fresh(serf, workdir):
    """Boots a machine that has nothing but the program."""
    with closing(Network()) as network, ExitStack() as stack:
        def boot(name, **options):
            machine = FreshMachine(serf, network, name, **options)
            stack.callback(power_off, machine.first_process)
            return machine

        yield boot


@pytest.fixture
def cluster(serf, workdir):
    """An encrypted cluster without machines. `create` starts some."""
    # Agents warn about keys that other users can read.
    former = os.umask(0o077)
    with closing(Cluster(serf)) as cluster:
        yield cluster
    os.umask(former)
