"""For tests of the defaults: agents that have only the settings that a test names, and clients on any host and of any user."""

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path

from harness import HASHICORP, TIMEOUT, run, until

from testbed.agents import Agent
from testbed.cluster import Cluster
from testbed.machine import Machine, Response
from testbed.network import Host

PROGRAM_DIRECTORY = "/usr/local/sbin"
USERS = {"root": 0, "daemon": 1, "nobody": 65534}


class PlainMachine(Machine):
    """It has no key, no data directory and no seeds unless its settings say so. Its gossip listens beyond loopback."""

    def __init__(self, program: str, name: str, host: Host, settings: dict[str, object]) -> None:
        super().__init__(program, name, host, {})
        self.settings = {"node_name": name, "bind": host.ip, "rpc_addr": "127.0.0.1:7373"}
        if program != HASHICORP:
            self.settings |= {"http_addr": "127.0.0.1:7374", "dns_addr": "127.0.0.1:8600", "consul_addr": "127.0.0.1:8500"}
        self.settings |= settings

    def statuses(self) -> dict[str, str]:
        if self.process:
            self.assert_no_exit()
        with self.host.inside():
            return Agent.statuses(self) if self.program == HASHICORP else super().statuses()

    def http(self, method: str, path: str, body: str | None = None) -> Response:
        # The listener may be on a wildcard address.
        listener = self.settings["http_addr"]
        self.settings["http_addr"] = "127.0.0.1:7374"
        try:
            return super().http(method, path, body)
        finally:
            self.settings["http_addr"] = listener

    def restart(self, **settings: object) -> None:
        """Kills the agent, and starts it with these further settings."""
        self.stop()
        self.settings |= settings
        self.start()

    def refuse(self, arguments: str) -> str:
        """Returns the output of a command that must fail."""
        result = self.attempt(arguments)
        assert result.returncode == 1, f"{self}: serf {arguments}: exit code {result.returncode}: {result.stdout}{result.stderr}"
        return result.stdout + result.stderr

    def check_config(self) -> subprocess.CompletedProcess[str]:
        self.write_config()
        return Client(self.host).attempt(f"cd {self.name} && {self.program} agent -config-file=agent.json -check-config")

    def problems(self) -> set[str]:
        """The codes of the whole cluster, without those that a busy machine causes."""
        return self.query("/v1/problems", lambda found: {it["code"] for it in found["problems"]}) - {"flapping", "overloaded", "clock-jump"}

    def value_status(self) -> dict[str, object]:
        return json.loads(self.attempt("kv status -format=json").stdout)

    def is_confirmed(self) -> bool:
        return bool(self.value_status()["confirmed"])


def add(cluster: Cluster, seed: Machine | None = None, program: str | None = None, **settings: object) -> PlainMachine:
    """Adds a machine without starting it."""
    seeds = {"retry_join": [seed.ip], "retry_interval": "1s"} if seed else {}
    machine = PlainMachine(program or cluster.program, f"n{len(cluster.machines) + 1}", cluster.network.add_host(), seeds | settings)
    cluster.machines.append(machine)
    return machine


def boot(cluster: Cluster, seed: Machine | None = None, program: str | None = None, **settings: object) -> PlainMachine:
    """Returns when the agent has joined its seed."""
    machine = add(cluster, seed, program, **settings)
    machine.start()
    return machine


def boot_with_key(cluster: Cluster, seed: Machine | None = None, program: str | None = None, **settings: object) -> PlainMachine:
    """Also waits until an agent of ours has caught up."""
    machine = boot(cluster, seed, program, encrypt_key=cluster.key, **settings)
    if program != HASHICORP:
        until(f"the values of {machine}", machine.is_confirmed)
    return machine


def install(program: str) -> None:
    """Puts the program where every `Client` finds it as `serf`. Other users may be unable to reach the directory of the build."""
    run(f"mount -t tmpfs -o mode=755 none {PROGRAM_DIRECTORY}")
    Path(PROGRAM_DIRECTORY, "serf").touch()
    run(f"mount --bind {program} {PROGRAM_DIRECTORY}/serf")


@dataclass(frozen=True)
class Client:
    """A user on a host, who talks to the agent at `address`."""

    host: Host
    user: str = "root"
    address: str = "127.0.0.1"
    token: str = ""

    def launch(self, command: str, output: int = subprocess.PIPE) -> subprocess.Popen[str]:
        variables = {"PATH": f"{PROGRAM_DIRECTORY}:/usr/bin", "SERF_RPC_ADDR": f"{self.address}:7373", "SERF_RPC_AUTH": self.token}
        user = USERS[self.user]
        with self.host.inside():
            return subprocess.Popen(command, shell=True, text=True, env=variables, user=user, group=user, extra_groups=[],
                                    stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT)

    def follow(self, name: str, command: str) -> Path:
        """Starts a command that keeps running, and returns the file with its output."""
        with open(f"{name}.log", "w") as log:
            self.launch(command, log.fileno())
        return Path(f"{name}.log")

    def attempt(self, command: str) -> subprocess.CompletedProcess[str]:
        """Runs a line of the shell. Errors are part of `stdout`."""
        process = self.launch(command)
        output, _ = process.communicate(timeout=TIMEOUT)
        return subprocess.CompletedProcess(command, process.returncode, output)

    def run(self, command: str) -> str:
        result = self.attempt(command)
        assert result.returncode == 0, f"{self.user}: {command}: {result.stdout}"
        return result.stdout

    def refuse(self, command: str) -> str:
        result = self.attempt(command)
        assert result.returncode == 1, f"{self.user}: {command}: exit code {result.returncode}: {result.stdout}"
        return result.stdout

    def http(self, method: str, path: str, body: str | None = None, port: int = 7374) -> Response:
        options = f"-H 'Authorization: Bearer {self.token}'" if self.token else ""
        if body is not None:
            options += f" -H 'Content-Type: application/json' --data-binary '{body}'"
        output = self.attempt(f"curl -sg -m 30 -w '%{{http_code}}' -X {method} {options} 'http://{self.address}:{port}{path}'").stdout
        return Response(int(output[-3:]), output[:-3])

    def consul(self, method: str, path: str, body: str | None = None) -> Response:
        return self.http(method, path, body, port=8500)


def has_on_disk(machine: Machine, value: str) -> bool:
    files = Path(machine.name, "data").rglob("*")
    # A temporary file may vanish before it is read.
    lasting = [file for file in files if file.is_file() and not file.match("*.tmp*") and file.suffix != ".compact"]
    return any(value.encode() in file.read_bytes() for file in lasting)
