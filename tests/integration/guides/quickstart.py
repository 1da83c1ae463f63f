#!/usr/bin/env python3
"""Follows docs/quickstart.md word for word on two terminals, and compares the output. See ../README.md."""

import os
import re
import select
import subprocess
import sys
from pathlib import Path

from harness import TIMEOUT, isolate, run, until

PAGE = Path(__file__).resolve().parents[3] / "docs/quickstart.md"
PORT = re.compile(r"\b\d{5}\b")
TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")
PROMPT = "exit code 0$ "


class Terminal:
    """The shell of a user without privileges."""

    def __init__(self):
        self.keyboard, device = os.openpty()
        self.screen = ""
        variables = {"PATH": f"{Path.cwd()}:/usr/bin:/bin", "PS1": "exit code $?$ ", "TERM": "dumb"}
        subprocess.Popen(["setsid", "--ctty", "sh"], stdin=device, stdout=device, stderr=device, env=variables, user="nobody")
        self.read_until(PROMPT)

    def press(self, keys):
        os.write(self.keyboard, keys.encode())

    def enter(self, line):
        self.press(line + "\n")
        self.read_until(line + "\n")

    def read_until(self, text):
        """Returns what precedes the text."""
        while text not in self.screen:
            assert select.select([self.keyboard], [], [], TIMEOUT)[0], f"no {text!r} in:\n{self.screen}"
            self.screen += os.read(self.keyboard, 4096).decode().replace("\r", "")
        before, _, self.screen = self.screen.partition(text)
        return before


def steps():
    """The prompt, the command and the output of each step."""
    for language, block in re.findall(r"^```(\w*)\n(.*?)^```", PAGE.read_text(), re.DOTALL | re.MULTILINE):
        assert language == "console" and block.startswith(("$ ", "> ")), f"cannot follow this block:\n{block}"
        yield from re.findall(r"^([$>]) (.*)\n((?:(?![$>] ).*\n)*)", block, re.MULTILINE)


def with_ports(text, ports):
    return PORT.sub(lambda port: ports.get(port[0], port[0]), text)


def compare(shown, printed, ports):
    """Learns the actual port where the page first shows one. DNS records and responses arrive in any order."""
    for example, actual in zip(PORT.findall(shown), PORT.findall(printed), strict=False):
        ports.setdefault(example, actual)

    wanted, found = (sorted(TIME.sub("TIME", text).splitlines()) for text in [with_ports(shown, ports), printed])
    assert wanted == found, f"the page shows:\n{shown}\nbut the command printed:\n{printed}"


def wait_for_end(demo):
    demo.read_until(PROMPT)
    until("the end of all agents", lambda: "serf" in run("ps -e -o comm=").split(), False)


def page_can_be_followed(demo, shell):
    ports = {}
    for prompt, command, shown in steps():
        if command == "serf demo":
            demo.enter(command)
            last_line = shown.splitlines()[-1]
            compare(shown, demo.read_until(last_line) + last_line, ports)
        elif prompt == ">":
            demo.enter(command)
            if shown:
                demo.read_until(shown)
        else:
            shell.enter(with_ports(command, ports))
            compare(shown, shell.read_until(PROMPT), ports)
        print(prompt, command)
    wait_for_end(demo)


def suggested_commands_work_and_key_ends_demo(demo, shell, key):
    demo.enter("serf demo")
    demo.read_until("another terminal:\n")
    for command in demo.read_until("\n\n").splitlines():
        shell.enter(command)
        shell.read_until(PROMPT)

    demo.press(key)
    wait_for_end(demo)
    print(f"the suggested commands work, and {key!r} ends the demo")


def machine_is_revived_after_a_rebuild(demo, program):
    """The README's test command replaces the program, perhaps while the demo runs."""
    demo.enter("serf demo")
    demo.read_until("Ctrl-C)\n")
    run(f"rm serf && install {program} serf")

    demo.enter("kill web-1")
    demo.read_until("web-1: failed")
    demo.enter("revive web-1")
    demo.read_until("web-1: passing")
    demo.enter("quit")
    wait_for_end(demo)
    print("a machine is revived after the program was replaced")


def main(program):
    run(f"install {program} serf")
    demo, shell = Terminal(), Terminal()
    page_can_be_followed(demo, shell)
    machine_is_revived_after_a_rebuild(demo, program)
    for key in ["\x03", "\x04"]:  # Ctrl-C and Ctrl-D
        suggested_commands_work_and_key_ends_demo(demo, shell, key)


if __name__ == "__main__":
    sys.exit(isolate(main, "target/release/serf", ["curl", "dig", "ip", "ps"]))
