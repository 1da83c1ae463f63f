"""A real agent on the loopback interface, for benchmarks that need no root."""

import json
import os
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

HOST = "127.0.0.1"
# Longest wait for a result, in seconds.
TIMEOUT = 120.0
# Each run begins at another port, so that runs at the same time do not collide.
CANDIDATE_PORTS = iter(range(20_000 + os.getpid() % 50 * 200, 32_768))


def free_port() -> int:
    """A port for both UDP and TCP. It is below the ports that the system gives to clients."""
    while True:
        port = next(CANDIDATE_PORTS)
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            try:
                tcp.bind(("", port))
                udp.bind(("", port))
            except OSError:
                continue
        return port


def until(what: str, probe: Callable[[], object], wanted: object = True, pause: float = 0.05) -> float:
    """Polls until the probe returns the wanted value, and returns the time. Ends the benchmark after TIMEOUT."""
    deadline = time.monotonic() + TIMEOUT
    while (found := probe()) != wanted:
        if time.monotonic() > deadline:
            raise SystemExit(f"{what}: wanted {wanted!s:.500}, found {found!s:.500}")
        time.sleep(pause)
    return time.monotonic()


class LocalAgent:
    """An agent with DNS. Its directory has its configuration and its log."""

    def __init__(self, program: str, directory: Path, settings: dict[str, object]) -> None:
        self.program = program
        self.directory = directory
        self.name = directory.name
        self.gossip = (HOST, free_port())
        self.dns = (HOST, free_port())
        self.rpc_addr = f"{HOST}:{free_port()}"
        self.settings = settings
        self.process: subprocess.Popen[bytes] | None = None
        directory.mkdir()

    @property
    def pid(self) -> int:
        assert self.process
        return self.process.pid

    def start(self) -> None:
        addresses = {"bind": f"{HOST}:{self.gossip[1]}", "dns_addr": f"{HOST}:{self.dns[1]}", "rpc_addr": self.rpc_addr}
        (self.directory / "agent.json").write_text(json.dumps({"node_name": self.name, **addresses, **self.settings}))
        with (self.directory / "log").open("a") as log:
            command = [self.program, "agent", "-config-file=agent.json"]
            self.process = subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def command(self, *arguments: str) -> str:
        """Runs a command of the program against this agent. Returns its output."""
        environment = {**os.environ, "SERF_RPC_ADDR": self.rpc_addr}
        return subprocess.check_output([self.program, *arguments], env=environment, text=True)

    def read(self, name: str) -> str:
        """The content of a file in the directory. Empty if the file is missing. Ends the benchmark if the agent has ended."""
        if self.process and self.process.poll() is not None:
            raise SystemExit(f"{self.name} has ended:\n{(self.directory / 'log').read_text()[-2000:]}")
        path = self.directory / name
        return path.read_text() if path.exists() else ""

    def warnings(self) -> list[str]:
        return [line for line in self.read("log").splitlines() if "[WARN]" in line or "[ERR" in line]
