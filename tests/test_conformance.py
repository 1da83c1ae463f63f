"""Each case of the conformance suite as a test. See conformance/README.md."""

import importlib
import json
import os
import sys

import pytest
from harness import HASHICORP, run
from scripts import ROOT, check_exit, execute

SUITE = ROOT / "tests/conformance"
# The timeouts of the cases are meant for an idle machine.
TIME_SCALE = 2
# These have limits of about a second, which that scale does not widen enough or at all.
TIMED = {"agent_handlers.background_process", "agent_handlers.large_member_batch", "cli_events.query_timeout", "interop_events.coalescing_delay"}

pytestmark = pytest.mark.conformance


def load_cases():
    sys.path.append(str(SUITE))
    for path in sorted(SUITE.glob("cases/[a-z]*.py")):
        importlib.import_module(f"cases.{path.stem}")
    cases = importlib.import_module("lib.harness").CASES
    assert TIMED <= cases.keys()
    return [pytest.param(case, id=name, marks=[pytest.mark.alone] if name in TIMED else []) for name, case in cases.items()]


@pytest.mark.parametrize("case", load_cases())
def test_case(serf, workdir, case):
    if not os.path.exists(HASHICORP):
        pytest.skip(f"{HASHICORP} is not installed")
    # An agent that binds to all addresses needs a private one to advertise. This interface leads nowhere.
    run("ip link add eth0 up type veth peer name end && ip link set end up && ip address add 10.0.0.1/24 dev eth0")
    run("ip route add default dev eth0")
    # Otherwise the agent warns that other users can read its keys.
    workdir.chmod(0o700)

    options = {"one": case.id, "subject": serf, "peer": HASHICORP, "dir": workdir, "net": "127.16.1", "port-base": 10000}
    flags = [f"--{name}={value}" for name, value in options.items()]
    # The agents have the short timeouts of the profile `local`. They need little time, so they get it before browsers and proxies.
    command = ["nice", "-n", "-10", sys.executable, SUITE / "run.py", f"--time-scale={TIME_SCALE}", *flags]
    check_exit(execute(command, limit=case.timeout * TIME_SCALE))

    outcome = json.loads((workdir / "outcome.json").read_text())
    if outcome["status"] == "SKIP":
        pytest.skip(outcome["reason"])
    if outcome["status"] != "PASS":
        print(case.doc, outcome["trace"], *(f"---- {log['title']}\n{log['tail']}" for log in outcome["logs"]), sep="\n")
        pytest.fail(outcome["reason"], pytrace=False)
