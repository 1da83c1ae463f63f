"""The agent that the suites build on: on the loopback interface, or each in a network namespace."""

import json
import signal
import subprocess
from pathlib import Path

from harness import TIMEOUT, run, start, statuses, until, write

# In seconds. `serf restart -cluster` takes minutes in a large cluster.
COMMAND_TIMEOUT = 300
# Beyond loopback, values and deploys need a key.
KEY = "cg8StVXbQJ0gPvMd9o7yrg=="
# The agents that have started, by address.
STARTED: dict[str, "Agent"] = {}


class Agent:
    """The node nNUMBER at 127.0.0.NUMBER."""

    NETWORK = "127.0.0"
    # Whether the agent works in the directory of its name, or in that of the test.
    HAS_OWN_DIRECTORY = True

    def __init__(self, program: str, number: int, settings: dict[str, object]) -> None:
        self.program = program
        self.name = f"n{number}"
        self.ip = f"{self.NETWORK}.{number}"
        self.settings = {"node_name": self.name, "bind": self.ip, "rpc_addr": f"{self.ip}:7373", **settings}
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def label(self) -> str:
        """The name of the agent's log, without its suffix."""
        return self.name

    @property
    def config_file(self) -> Path:
        """It is in the agent's working directory."""
        return Path(self.name, "agent.json") if self.HAS_OWN_DIRECTORY else Path(f"{self.label}.json")

    @property
    def rpc_address(self) -> str:
        return str(self.settings["rpc_addr"]).replace("0.0.0.0:", f"{self.ip}:")

    def write_config(self) -> None:
        write(self.config_file, json.dumps(self.settings))

    def launcher(self) -> str:
        return f"env -C {self.config_file.parent}"

    def launch(self, flags: str = "") -> None:
        """Starts the agent with its current settings, and does not wait for it."""
        self.write_config()
        self.process = start(self.label, f"{self.launcher()} {self.program} agent -config-file={self.config_file.name} {flags}")

    def start(self, can_join: bool = True) -> None:
        """Returns when the agent answers, and has joined one of its seeds if any is running.

        An agent answers before it has joined. Pass `can_join=False` if the test keeps it from its seeds.
        """
        self.launch()
        until(f"the start of {self.name}", lambda: self.statuses().get(self.name), "alive")
        STARTED[self.ip] = self

        if can_join and (seeds := self.running_seeds()):
            until(f"the join of {self.name}", lambda: any(self.has_joined(seed) for seed in seeds))

    def running_seeds(self) -> list["Agent"]:
        addresses = [*self.settings.get("retry_join", []), *self.settings.get("start_join", [])]
        seeds = [STARTED[address] for address in addresses if address in STARTED and address != self.ip]
        return [seed for seed in seeds if seed.process and seed.process.poll() is None]

    def has_joined(self, other: "Agent") -> bool:
        return self.statuses().get(other.name) == other.statuses().get(self.name) == "alive"

    def reload(self) -> subprocess.CompletedProcess[str]:
        """Unlike SIGHUP, this returns only when the agent has applied or rejected its current settings."""
        self.write_config()
        return self.attempt("reload")

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        if self.process:
            self.process.send_signal(how)
            self.process.wait(TIMEOUT)

    def command(self, arguments: str, program: str | None = None) -> str:
        """Returns the output of a command that must succeed. By default, the agent's own program runs it."""
        return run(f"SERF_RPC_ADDR={self.rpc_address} {program or self.program} {arguments}")

    def attempt(self, arguments: str, program: str | None = None) -> subprocess.CompletedProcess[str]:
        """Runs a command that may fail, without a shell."""
        command = ["env", f"SERF_RPC_ADDR={self.rpc_address}", program or self.program, *arguments.split()]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_TIMEOUT, check=False)

    def statuses(self) -> dict[str, str]:
        return statuses(self.program, f"-rpc-addr={self.rpc_address}")

    def read(self, file: str) -> str:
        return (self.config_file.parent / file).read_text()

    def log(self) -> str:
        return Path(f"{self.label}.log").read_text(errors="replace")


class BridgedAgent(Agent):
    """An agent at 10.0.0.NUMBER, in a network namespace on the bridge `switch`."""

    NETWORK = "10.0.0"

    def __init__(self, program: str, number: int, settings: dict[str, object]) -> None:
        super().__init__(program, number, {"rpc_addr": "0.0.0.0:7373", "dns_addr": "0.0.0.0:8600", **settings})
        name = self.name
        run(f"mkdir {name} && ip netns add {name} && ip link add {name} type veth peer name eth0 netns {name}")
        run(f"ip link set {name} master switch up && ip -n {name} address add {self.ip}/24 dev eth0")
        run(f"ip -n {name} link set eth0 up && ip -n {name} link set lo up")

    def launcher(self) -> str:
        return f"ip netns exec {self.name} {super().launcher()}"

    @property
    def inside(self) -> str:
        """Runs the command that follows on the agent's machine. From another host, most need a token."""
        return f"nsenter --net=/run/netns/{self.name}"

    def command(self, arguments: str, program: str | None = None) -> str:
        return super().command(arguments, f"{self.inside} {program or self.program}")

    def attempt(self, arguments: str, program: str | None = None) -> subprocess.CompletedProcess[str]:
        return super().attempt(f"{self.inside} {program or self.program} {arguments}", "env")


def await_members(agents: list[Agent]) -> None:
    for agent in agents:
        until(f"the members of {agent.name}", agent.statuses, {other.name: "alive" for other in agents})
