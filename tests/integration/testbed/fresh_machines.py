"""Machines with nothing but the program: each has its own network, host name, /etc, /run and /var/lib, and no systemd."""

import json
import re
import subprocess
from pathlib import Path

from harness import TIMEOUT, start, until, write

from testbed.network import Network

PATH = "/usr/local/bin:/usr/sbin:/usr/bin"
BOOT = """set -e
hostname {name}
mkdir {name}/upper {name}/work
mount -t overlay -o lowerdir=/etc,upperdir={name}/upper,workdir={name}/work none /etc
rm -rf /etc/serf
sed -i /^serf:/d /etc/passwd /etc/group /etc/shadow /etc/gshadow
for folder in /run /var/lib /usr/local/bin; do mount -t tmpfs -o mode=755 none $folder; done
touch /usr/local/bin/serf
mount --bind {program} /usr/local/bin/serf
install ssh /usr/local/bin/
echo $$ > {name}.pid
exec sleep infinity
"""
SSH = """#!/bin/sh
machine={directory}/$1
shift
exec nsenter --target "$(cat "$machine.pid")" --mount --uts --net --wd="$machine" env -i PATH={path} sh -c "$*"
"""


class FreshMachine:
    """Commands run as root in the directory of the machine's name, and `ssh NAME` leads to the other machines."""

    def __init__(self, program: str, network: Network, name: str, has_user: bool = True) -> None:
        self.name, self.host = name, network.add_host()
        self.ip = self.host.ip
        self.agent: subprocess.Popen[bytes] | None = None

        Path(name).mkdir()
        write("ssh", SSH.format(directory=Path.cwd(), path=PATH))
        write(f"{name}.sh", BOOT.format(name=name, program=program))
        with self.host.inside():
            start(f"{name}-boot", f"unshare --mount --uts sh {name}.sh")
        until(f"the boot of {name}", lambda: bool(Path(f"{name}.pid").read_text()))
        self.first_process = int(Path(f"{name}.pid").read_text())
        if has_user:
            self.run("useradd --system --user-group serf")

    def attempt(self, command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(["./ssh", self.name, command], input=stdin, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              timeout=2 * TIMEOUT, check=False)

    def run(self, command: str, stdin: str = "") -> str:
        result = self.attempt(command, stdin)
        assert result.returncode == 0, f"{self.name}: {command}: {result.stdout}"
        return result.stdout

    def refuse(self, command: str, stdin: str = "") -> str:
        result = self.attempt(command, stdin)
        assert result.returncode == 1, f"{self.name}: {command}: exit code {result.returncode}: {result.stdout}"
        return result.stdout

    def start(self, command: str, log: str) -> subprocess.Popen[bytes]:
        with open(f"{self.name}-{log}.log", "a") as file:
            return subprocess.Popen(["./ssh", self.name, command], stdin=subprocess.DEVNULL, stdout=file, stderr=file,
                                    start_new_session=True)

    def start_agent(self, command: str = "serf agent -config-dir=/etc/serf") -> None:
        self.agent = self.start(command, "agent")
        until(f"the agent of {self.name}", lambda: self.attempt("serf info").returncode, 0)

    def stop_agent(self) -> None:
        self.run("serf leave")
        assert self.agent
        self.agent.wait(TIMEOUT)

    def follow(self, instructions: str) -> str:
        """Does what `serf setup` has asked for, and returns what it says in the end."""
        found = re.search(r"at every boot:\n    (.*)\nThen run `(.*)` again", instructions)
        assert found, instructions
        self.start_agent(found[1])
        return self.run(found[2])

    def files(self) -> dict[str, str]:
        """The owner, the mode, the time and the hash of each file of the configuration."""
        listing = self.run("for file in /etc/serf/*; do [ ! -e $file ] || echo $(stat -c '%n %U:%G %a %y' $file) $(md5sum <$file); done")
        return dict(line.removeprefix("/etc/serf/").split(" ", 1) for line in listing.splitlines())

    def live_members(self) -> set[str]:
        members = json.loads(self.run("serf members -status=alive -format=json"))["members"]
        return {f"{member['name']}@{member['addr']}" for member in members}
