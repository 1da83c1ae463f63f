"""Does on the machines what the steps of a page say."""

import re
import shlex
import time
from concurrent.futures import ThreadPoolExecutor

from guide_steps import Action
from testbed.debian_machines import run

BOOTED_AT = "systemctl show -P UserspaceTimestampMonotonic"
# In seconds. A block installs packages, or reboots machines. Output can wait for cron, or for an alert.
BLOCK_TIMEOUT = 600
OUTPUT_TIMEOUT = 240
# A reader stays in one shell until a reboot, so a block inherits the umask, the variables and the directory of the one before.
SAME_SHELL = """[ ! -e /run/shell ] || . /run/shell
trap '{ umask -p; export -p; echo "cd $PWD"; } > /run/shell' EXIT
"""


def comparable(output):
    """The words of each line, without what differs between runs: times, the member that was first to report, and a deploy's steps."""
    output = re.sub(r"(?m)^(web-\d: (taking it out|waiting|running the deploy|checking that it stays)|waiting up to ).*\n", "", output)
    output = re.sub(r"[\d-]+T[\d:.]+Z|\d\d:\d\d:\d\d|(?<= in )[\dm.]+s\b", "TIME", output)
    output = re.sub(r"reported by web-\d", "reported by MEMBER", output)
    return [line.split() for line in output.strip().splitlines()]


def enter(node, commands):
    """Runs commands as root on a terminal, and returns their output."""
    shell = f"bash -e -o pipefail -l -c {shlex.quote(SAME_SHELL + commands)}"
    return run(f"docker exec -t -e NO_COLOR=1 -e PAGER=cat -w /root {node.name} {shell}", timeout=BLOCK_TIMEOUT)


def await_output(node, command, printed):
    deadline = time.monotonic() + OUTPUT_TIMEOUT
    while True:
        try:
            output = enter(node, command)
        except AssertionError as error:
            output = str(error)
        if comparable(output) == comparable(printed):
            return
        assert time.monotonic() < deadline, f"{node.name}: {command}\nThe page has:\n{printed}\nThe output is:\n{output}"
        time.sleep(0.5)


def reboot(node):
    before = node.run(BOOTED_AT)
    # The shutdown can end the shell before the command returns.
    run(f"docker exec {node.name} reboot || true")
    node.expect(f"test $({BOOTED_AT}) != {before}")
    node.await_boot()


def follow_block(node, block):
    if block.path:
        redirect = ">>" if block.appends else ">"
        enter(node, f"mkdir -p $(dirname {block.path}); printf %s {shlex.quote(block.text)} {redirect} {block.path}")
    elif block.language == "console":
        for command, printed in re.findall(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", block.text, re.MULTILINE):
            await_output(node, command, printed)
    elif block.text == "reboot\n":
        reboot(node)
    else:
        enter(node, block.text)


def follow_action(nodes, name, action):
    match action.verb:
        case "Cut the power":
            run(f"docker kill {nodes[name].name}")
        case "Switch on":
            run(f"docker start {nodes[name].name}")
            nodes[name].await_boot()


def follow(nodes, steps):
    for step in steps:
        print(f"   {step.place} on {', '.join(step.machines)}: {step.text.splitlines()[0]}", flush=True)
        if isinstance(step, Action):
            for name in step.machines:
                follow_action(nodes, name, step)
        else:
            with ThreadPoolExecutor() as pool:
                for future in [pool.submit(follow_block, nodes[name], step) for name in step.machines]:
                    future.result()
