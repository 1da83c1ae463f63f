"""The machines of an encrypted cluster, and what can happen to them."""

import base64
import json
import os
import re
import shutil
import signal
import zlib
from pathlib import Path

from harness import TIMEOUT, run, until

from testbed.agents import await_members
from testbed.machine import Machine
from testbed.network import Host, Network

SITES = ("ams", "fra", "lon")
SEED_COUNT = 3


def hosts(machines: list[Machine]) -> list[Host]:
    return [machine.host for machine in machines]


class Cluster:
    """The first machine is the admin, and the first three are the seeds. Files go into the working directory."""

    def __init__(self, program: str) -> None:
        self.program = program
        self.network = Network()
        self.machines: list[Machine] = []
        self.gone: list[Machine] = []
        self.key = base64.b64encode(os.urandom(32)).decode()
        # The settings of machines that are added from now on.
        self.settings: dict[str, object] = {}
        # The machines whose `retry_join` differs from the usual seeds.
        self.join_lists: dict[Machine, list[str]] = {}
        self.has_roles = False
        self.has_sites = False
        # If set, the directory of each machine is a file system of this size, such as "8m".
        self.disk_size: str | None = None

    @property
    def admin(self) -> Machine:
        return self.machines[0]

    @property
    def running(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.process and not machine.is_frozen]

    def create(self, count: int) -> None:
        """Starts n1 and then the others, and waits until all have joined. With roles, machines named `spotN` share one invitation."""
        admin = self.add()
        if self.has_roles:
            admin.settings["identity"] = json.loads(admin.command(f"trust init -new {admin}"))["identity"]
        self.start([admin])

        others = [self.add() for _ in range(count - 1)]
        if self.has_roles:
            admin.command("trust role web -service=* -value=*")
            self.settings["identity"] = self.invite("spot*")
            for machine in others:
                machine.settings["identity"] = self.invite(machine.name)
        self.start(others)
        await_members(self.machines)

    def invite(self, name: str, role: str = "web") -> str:
        return str(json.loads(self.admin.command(f"invite {name} -role={role}"))["identity"])

    def add(self, prefix: str = "n", host: Host | None = None) -> Machine:
        number = len(self.machines) + len(self.gone) + 1
        if self.disk_size:
            run(f"mkdir {prefix}{number} && mount -t tmpfs -o size={self.disk_size},mode=700 none {prefix}{number}")
        machine = Machine(self.program, f"{prefix}{number}", host or self.network.add_host(), self.settings)
        if self.has_sites:
            machine.settings["site"] = SITES[number % len(SITES)]
        self.machines.append(machine)
        return machine

    def start(self, machines: list[Machine]) -> None:
        """Starts agents with the current key and seeds, as configuration management would.

        It does not wait for their joins, because tests use it while seeds are down or cut off.
        """
        is_first = len(self.machines) + len(self.gone) == 1
        seeds = [] if is_first else [seed.ip for seed in self.machines[:SEED_COUNT]]

        self.network.set_power(hosts(machines), is_on=True)
        for machine in machines:
            machine.settings |= {"encrypt_key": self.key, "retry_join": self.join_lists.get(machine, seeds)}
            machine.has_left = False
            machine.launch()
        for machine in machines:
            until(f"the start of {machine}", machine.has_started)

    def stop(self, machines: list[Machine], how: signal.Signals = signal.SIGKILL) -> None:
        """Stops the agents at the same time. Only SIGINT makes them leave."""
        for machine in machines:
            machine.assert_no_exit()
            machine.has_left |= how == signal.SIGINT and machine.process is not None
            machine.send(how)
        for machine in machines:
            if machine.process:
                # An agent may wait a minute for a peer to take its values.
                machine.process.wait(60 + TIMEOUT)
            machine.process = None

    def reboot(self, machines: list[Machine], how: signal.Signals = signal.SIGTERM) -> None:
        self.stop(machines, how)
        self.start(machines)

    def power_off(self, machines: list[Machine]) -> None:
        self.network.set_power(hosts(machines), is_on=False)
        self.stop(machines)

    def destroy(self, machines: list[Machine]) -> None:
        """The machines vanish for good, without a leave."""
        self.power_off(machines)
        self.machines = [machine for machine in self.machines if machine not in machines]
        self.gone += machines
        for machine in machines:
            machine.set_healthy(False)

    def move(self, machine: Machine) -> None:
        """The machine loses power, and returns with another address."""
        host = self.network.add_host()
        self.power_off([machine])
        machine.move_to(host)
        self.start([machine])

    def renew_lease(self, machine: Machine) -> None:
        """The machine gets another address while its agent runs."""
        machine.host = self.network.renew_lease(machine.host)
        machine.ip = machine.host.ip

    def clone(self, original: Machine) -> Machine:
        """Adds a machine with an image of the original's disk. It is not started."""
        clone = self.add("spot")
        # A temporary file may vanish during the copy.
        shutil.copytree(f"{original.name}/data", f"{clone.name}/data", ignore=shutil.ignore_patterns("*.tmp*", "*.compact"))

        # An image keeps the inode and the birth time, by which an agent knows a plain copy.
        owner, lock = Path(clone.name, "data/owner"), Path(clone.name, "data/lock")
        body = re.sub(r"(?m)^(birth|checksum) .*\n", "", owner.read_text())
        body = re.sub(r"inode \d+", f"inode {lock.stat().st_ino}", body)
        owner.write_text(f"{body}checksum {zlib.crc32(body.encode()):08x}\n")
        return clone

    def cut_off(self, side: list[Machine], one_way: bool = False) -> None:
        rest = [machine for machine in self.machines if machine not in side]
        self.network.drop(hosts(side), hosts(rest))
        if not one_way:
            self.network.drop(hosts(rest), hosts(side))

    def close(self) -> None:
        for machine in self.machines:
            machine.stop()
        self.network.close()
