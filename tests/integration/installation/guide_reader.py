"""Does on the machines what the steps of a page say."""

import os
import pty
import re
import select
import shlex
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import groupby

from guide_steps import NAMES, Action
from testbed.debian_machines import run

BOOTED_AT = "systemctl show -P UserspaceTimestampMonotonic"
# The numbers of the addresses that DNS has for `web`.
IN_ROTATION = "dig @127.0.0.1 -p 8600 +short web.service.serf | cut -d. -f4 | sort -n | xargs"
# In seconds. A block installs packages, or reboots machines. Output can wait for cron, or for an alert.
BLOCK_TIMEOUT = 600
OUTPUT_TIMEOUT = 240
# Where a reader finds the value of each placeholder in the output of an earlier command.
PLACEHOLDERS = {"SECRET": r"(?m)^(serf_\S+)$", "HASH": r"serf setup -metrics=([0-9a-f]{64})"}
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


def in_shell(node, commands):
    """The arguments of `docker exec` that run commands as root on a terminal."""
    return f"-t -e NO_COLOR=1 -e PAGER=cat -w /root {node.name} bash -e -o pipefail -l -c {shlex.quote(SAME_SHELL + commands)}"


def enter(node, commands):
    """Runs commands, and returns their output."""
    return run(f"docker exec {in_shell(node, commands)}", timeout=BLOCK_TIMEOUT)


def enter_with_answers(node, commands, answers):
    """Runs commands, and types each answer once its prompt has appeared. Returns all that the screen has shown."""
    terminal, other_end = pty.openpty()
    process = subprocess.Popen(f"exec docker exec -i {in_shell(node, commands)}", shell=True, stdin=other_end, stdout=other_end,
                               stderr=other_end)
    os.close(other_end)

    screen, unanswered = b"", dict(answers)
    deadline = time.monotonic() + OUTPUT_TIMEOUT
    try:
        # Reading fails once the command has closed the terminal.
        with suppress(OSError):
            while select.select([terminal], [], [], max(0, deadline - time.monotonic()))[0]:
                screen += os.read(terminal, 4096)
                for prompt in [prompt for prompt in unanswered if prompt.encode() in screen]:
                    # A terminal sends a carriage return for Enter, and for each line break of a paste.
                    os.write(terminal, f"{unanswered.pop(prompt)}\n".replace("\n", "\r").encode())
        with suppress(subprocess.TimeoutExpired):
            process.wait(max(0, deadline - time.monotonic()))
    finally:
        process.kill()
        os.close(terminal)

    output = screen.decode().replace("\r", "")
    assert process.wait() == 0, f"{node.name}: {commands}: exit code {process.returncode}\n{output}"
    assert not unanswered, f"{node.name}: {commands} has not asked {list(unanswered)}\n{output}"
    return output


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


@contextmanager
def rotation_stays(nodes, numbers):
    """Each machine of the first cluster keeps asking its agent, and must always get these addresses."""
    for name in NAMES:
        nodes[name].write("/run/watch.sh", f"while sleep 0.2; do {IN_ROTATION}; done > /run/answers 2>&1")
        nodes[name].run("rm -f /run/answers; systemd-run --unit=watch sh /run/watch.sh")
        nodes[name].expect("test -s /run/answers")
    yield
    for name in NAMES:
        nodes[name].run("systemctl stop watch")
        answers = [answer for answer, _ in groupby(nodes[name].run("cat /run/answers").splitlines())]
        assert answers == [numbers], f"{name} has answered {answers}"


def reboot(node):
    before = node.run(BOOTED_AT)
    # The shutdown can end the shell before the command returns.
    run(f"docker exec {node.name} reboot || true")
    node.expect(f"test $({BOOTED_AT}) != {before}")
    node.await_boot()


def shut_down(node):
    # Docker would start the container again, as after a reboot.
    run(f"docker update --restart no {node.name}")
    run(f"docker exec {node.name} poweroff || true")
    run(f"docker wait {node.name}")
    run(f"docker update --restart unless-stopped {node.name}")


def copy_values(nodes, output):
    for placeholder, pattern in PLACEHOLDERS.items():
        if found := re.search(pattern, output):
            nodes.copied[placeholder] = found[1]


def paste_values(nodes, commands):
    return re.sub(rf"(?<==)({'|'.join(PLACEHOLDERS)})\b", lambda found: nodes.copied[found[0]], commands)


def follow_block(node, block):
    """Returns the output of an `sh` block."""
    if block.path:
        redirect = ">>" if block.appends else ">"
        # Like an editor, this creates no directory. A missing one often means that the page installs a package too late.
        enter(node, f"printf %s {shlex.quote(block.text)} {redirect} {block.path}")
    elif block.language == "console":
        for command, printed in re.findall(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", block.text, re.MULTILINE):
            await_output(node, command, printed)
    elif block.text == "reboot\n":
        reboot(node)
    else:
        return enter(node, block.text)
    return ""


def follow_action(nodes, action):
    match action.verb, action.machines:
        case "Cut the power", names:
            for name in names:
                run(f"docker kill {nodes[name].name}")
        case "Shut down", names:
            for name in names:
                shut_down(nodes[name])
        case "Switch on", names:
            for name in names:
                run(f"docker start {nodes[name].name}")
                nodes[name].await_boot()
        case "Change the address", [name]:
            nodes.change_address(name)
        case "Create", [name] if action.text.endswith("from the image"):
            assert nodes.image, f"{action.place}: the page has saved no image"
            nodes.install(name, nodes.image)
        case "Create", [name]:
            nodes.install(name)
        case "Save an image", [name]:
            nodes.image = nodes.copy_disk(name)
        case "Clone", [original, clone]:
            nodes.install(clone, nodes.copy_disk(original))
        case _:
            raise AssertionError(f"{action.place}: wrong number of machines: {action.text}")


def follow(nodes, steps):
    for step in steps:
        print(f"   {step.place} on {', '.join(step.machines)}: {step.text.splitlines()[0]}", flush=True)
        if isinstance(step, Action):
            follow_action(nodes, step)
        else:
            block = replace(step, text=paste_values(nodes, step.text))
            with ThreadPoolExecutor() as pool:
                for future in [pool.submit(follow_block, nodes[name], block) for name in step.machines]:
                    copy_values(nodes, future.result())
