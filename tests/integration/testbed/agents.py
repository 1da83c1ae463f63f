"""Agents for the tests that `harness.isolate` runs: on the loopback interface, or each in a network namespace."""

import json
import signal
import subprocess
from pathlib import Path

from harness import TIMEOUT, run, start, statuses, until, write


class Agent:
    """The node nNUMBER at 127.0.0.NUMBER. The directory of its name is its working directory."""

    NETWORK = "127.0.0"

    def __init__(self, program: str, number: int, settings: dict[str, object]) -> None:
        self.program = program
        self.name = f"n{number}"
        self.ip = f"{self.NETWORK}.{number}"
        self.settings = {"node_name": self.name, "bind": self.ip, "rpc_addr": f"{self.ip}:7373", **settings}
        self.process: subprocess.Popen[bytes] | None = None

    def launcher(self) -> str:
        return f"env -C {self.name}"

    def launch(self) -> None:
        """Starts the agent, and does not wait for it."""
        write(f"{self.name}/agent.json", json.dumps(self.settings))
        self.process = start(self.name, f"{self.launcher()} {self.program} agent -config-file=agent.json")

    def start(self) -> None:
        self.launch()
        until(f"the start of {self.name}", lambda: self.statuses().get(self.name), "alive")

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        if self.process:
            self.process.send_signal(how)
            self.process.wait(TIMEOUT)

    def command(self, arguments: str, program: str | None = None) -> str:
        """Returns the output of a command that must succeed. By default, the agent's own program runs it."""
        return run(f"SERF_RPC_ADDR={self.ip}:7373 {program or self.program} {arguments}")

    def statuses(self) -> dict[str, str]:
        return statuses(self.program, f"-rpc-addr={self.ip}:7373")

    def read(self, file: str) -> str:
        return Path(self.name, file).read_text()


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


def await_members(agents: list[Agent]) -> None:
    for agent in agents:
        until(f"the members of {agent.name}", agent.statuses, {other.name: "alive" for other in agents})
