"""What the tests with a released program share."""

import json
import os
import subprocess
import sys

from harness import get, isolate, run, until
from testbed.agents import Agent

# Passes the second argument into the namespaces.
OLD_VARIABLE = "RELEASED_PROGRAM"
# It appends each version to the file `installed`, and fails for the version `broken`.
DEPLOY = {"run": 'echo "$SERF_DEPLOY_VERSION" >>installed; test "$SERF_DEPLOY_VERSION" != broken', "drain_time": "0s"}


def isolate_with_release(test):
    """Like `harness.isolate`, for a test that takes the paths of the new and of the released program."""
    if len(sys.argv) == 3 and os.path.exists(sys.argv[2]):
        os.environ[OLD_VARIABLE] = os.path.abspath(sys.argv.pop())
    if OLD_VARIABLE not in os.environ:
        return f"usage: {sys.argv[0]} NEW OLD"
    return isolate(lambda new: test(new, os.environ[OLD_VARIABLE]), "NEW OLD", ["ip"])


def includes(document, wanted):
    """Whether a document has all of another one. It may have further fields."""
    if isinstance(wanted, dict):
        return isinstance(document, dict) and all(key in document and includes(document[key], wanted[key]) for key in wanted)
    if isinstance(wanted, list):
        return isinstance(document, list) and len(document) == len(wanted) and all(map(includes, document, wanted))
    return document == wanted


def succeeds(agent: Agent, arguments: str) -> bool:
    try:
        agent.command(arguments)
    except subprocess.CalledProcessError:
        return False
    return True


def instances(agent, service):
    return {instance["id"]: instance for instance in json.loads(agent.command(f"services -format=json {service}"))}


def values(agent):
    return {value["key"]: value for value in json.loads(agent.command("kv export"))["values"]}


def deploy_state(agent, service):
    """What `serf deploy SERVICE` shows, with the version, the stage and the status of each member's instance."""
    document = json.loads(agent.command(f"deploy -format=json {service}"))
    members = {it["node"]: (it["version"], it["deploy"], it["status"]) for it in document["instances"]}
    return {key: document[key] for key in ["version", "previous", "unfinished", "minimum"]} | {"members": members}


def install(agent, program):
    """Replaces the file that the agent starts from, and that its commands use."""
    agent.program = os.path.abspath(f"{agent.name}.serf")
    run(f"ln -sf {program} {agent.program}")


def runs_program(agent, program):
    return os.path.samefile(f"/proc/{agent.process.pid}/exe", program)


def await_ready(agent):
    until(f"the readiness of {agent.name}", lambda: bool(get(f"http://{agent.settings['http_addr']}/readyz")))
