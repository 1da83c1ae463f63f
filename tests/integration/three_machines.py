#!/usr/bin/env python3
"""Follows docs/three-machines.md word for word, in three containers with systemd and a closed firewall.

Usage, as root: three_machines.py PACKAGE.deb

The bold text of the page selects the machines for the code blocks that follow it, copies invitations, or switches a machine off
or on. An `sh` block runs once. A command in a `console` block is repeated until it prints what the page shows.
"""

import json
import re
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from debian_machines import image_and_network, machine, run
from harness import until
from run import as_printed, block

PAGE = Path(__file__).resolve().parents[2] / "docs/three-machines.md"
ADDRESSES = {"web-1": "10.0.0.1", "web-2": "10.0.0.2", "web-3": "10.0.0.3"}
# The host gets no address in this network, so its own routes to 10.0.0.0/24 stay in force.
NETWORK = "--subnet 10.0.0.0/24 --gateway 10.0.0.254 -o com.docker.network.bridge.inhibit_ipv4=true"
# ufw needs NET_ADMIN. A reboot ends the container, and Docker starts it again.
OPTIONS = "--cap-add NET_ADMIN --restart unless-stopped"
STEP = re.compile(r"^```(?P<language>\w*)\n(?P<code>.*?)^```|\*\*(?P<bold>.+?)\*\*", re.DOTALL | re.MULTILINE)
BOOTED_AT = "systemctl show -P UserspaceTimestampMonotonic"


def comparable(output):
    """The words of each line, without what differs between runs: times, and the member that was first to report."""
    output = re.sub(r"[\d-]+T[\d:.]+Z|\d\d:\d\d:\d\d", "TIME", output)
    output = re.sub(r"reported by web-\d", "reported by MEMBER", output)
    return [line.split() for line in output.strip().splitlines()]


def enter(node, commands):
    """Runs commands in a new login shell on a terminal, and returns their output."""
    shell = f"bash -e -o pipefail -l -c {shlex.quote(commands)}"
    return run(f"docker exec -t -e NO_COLOR=1 -w /mnt {node.name} {shell}")


def reboot(node):
    before = node.run(BOOTED_AT)
    # The shutdown can end the shell before the command returns.
    run(f"docker exec {node.name} reboot || true")
    node.expect(f"test $({BOOTED_AT}) != {before}")
    node.await_boot()


class Reader:
    """Does what the page says."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.selected = []

    def follow(self, page):
        for step in STEP.finditer(page):
            if step["bold"]:
                self.follow_bold(" ".join(step["bold"].split()))
                continue

            assert self.selected, f"the page names no machine for:\n{step['code']}"
            follow_block = {"sh": self.run_script, "console": self.compare_session}[step["language"]]
            with ThreadPoolExecutor() as pool:
                list(pool.map(follow_block, self.selected, [step["code"]] * len(self.selected)))
            self.selected = []
            print(f"ok {step['code'].splitlines()[0]}", flush=True)

    def follow_bold(self, text):
        named = [self.nodes[name] for name in re.findall(r"`(web-\d)`", text)]
        if text.startswith("Cut the power of"):
            run(f"docker kill {named[0].name}")
        elif text.startswith("Switch on"):
            run(f"docker start {named[0].name}")
            named[0].await_boot()
        elif text.startswith("Copy"):
            for name in re.findall(r"`(web-\d)\.json`", text):
                self.nodes[name].write(f"{name}.json", self.nodes["web-1"].run(f"cat {name}.json"))
        elif text.lower() == "on all machines:":
            self.selected = list(self.nodes.values())
        elif text.lower().startswith("on `"):
            self.selected = named

    @staticmethod
    def run_script(node, script):
        if script == "reboot\n":
            reboot(node)
        else:
            enter(node, script)

    def compare_session(self, node, session):
        for command, printed in re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", session, re.MULTILINE):
            self.await_output(node, command, printed)

    @staticmethod
    def await_output(node, command, printed):
        def output():
            try:
                return comparable(enter(node, command))
            except AssertionError as error:
                return error

        until(command, output, comparable(printed))


def deploy_as_the_guide_says(nodes):
    """Follows docs/guides/deploys.md on this cluster. The application is nginx, on port 80."""
    export = as_printed("export SERF_RPC_ADDR=unix:/run/serf/rpc.sock")
    for node in nodes:
        for path in "/etc/serf/deploy.json", "/etc/serf/deploy.sh", "/etc/polkit-1/rules.d/serf.rules":
            text = block(path).replace("my-app", "nginx").replace(":8080", ":80")
            node.write(path, f"{export}\n{text}" if path.endswith(".sh") else text, "644")
        node.run("systemctl reload serf")
        until("the handler", lambda node=node: "deploy.sh" in enter(node, "serf info"))

    started = "systemctl show -P ExecMainStartTimestampMonotonic nginx"
    before = [node.run(started) for node in nodes]
    output = enter(nodes[0], as_printed("serf query -service=web -at-a-time=1 -stop-on-failure deploy v17"))
    assert output.endswith(f"{len(nodes)} ok, 0 failed, 0 skipped"), output
    assert all(node.run(started) != old for node, old in zip(nodes, before)), "nginx has not restarted"
    nodes[0].run("if runuser -u serf -- systemctl --no-ask-password stop nginx; then exit 1; fi")


def main():
    with image_and_network(__doc__, NETWORK) as package, ExitStack() as running:
        started = time.monotonic()
        nodes = {}
        for name, address in ADDRESSES.items():
            nodes[name] = running.enter_context(machine(name, {"serfdom-amd64.deb": package}, f"{OPTIONS} --ip {address}"))
            nodes[name].run("ufw --force enable")

        Reader(nodes).follow(PAGE.read_text())

        # What the page promises without showing it.
        admin, web, revoked = nodes.values()
        first_key = json.loads(revoked.run("cat /etc/serf/invitation.json"))["encrypt_key"]
        assert first_key not in enter(admin, "serf keys -list")
        assert "lacks the right 'event'" in enter(web, "! serf event deploy")
        for node in admin, web:
            node.expect("ufw status | head -n 1", "Status: active")
            assert "encrypted = true" in enter(node, "serf info")
            assert first_key not in node.run("cat /var/lib/serf/keyring")
            assert "web-3" not in enter(node, "serf members")
            assert "permission denied" in enter(node, "! runuser -u daemon -- serf members")
            node.run("runuser -u daemon -- test ! -r /etc/serf/invitation.json")
        print(f"ok {PAGE.name} ({time.monotonic() - started:.0f} s)")

        deploy_as_the_guide_says([admin, web])
        print("ok deploys.md")


if __name__ == "__main__":
    main()
