"""Runs the program under test: commands, and agents on the loopback interface."""

import json
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

HOST = "127.11.0.1"
# In seconds. Test machines may be heavily loaded.
TIMEOUT = 60

T = TypeVar("T")


class ScenarioError(Exception):
    """The program did not do a step that later observations depend on."""


def until(what: str, probe: Callable[[], T | None]) -> T:
    """Polls until the probe returns a true value."""
    deadline = time.monotonic() + TIMEOUT
    while not (value := probe()):
        if time.monotonic() > deadline:
            raise ScenarioError(f"not within {TIMEOUT} s: {what}")
        time.sleep(0.05)
    return value


@dataclass(frozen=True)
class Program:
    path: Path
    # The working directory of all commands and agents.
    directory: Path

    def environment(self, variables: dict[str, str] | None = None) -> dict[str, str]:
        # A command without an address must not reach an agent of this machine.
        return {"PATH": os.environ["PATH"], "SERF_RPC_ADDR": "unix:no-agent.sock"} | (variables or {})

    def run(self, *arguments: str, variables: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [self.path, *arguments],
            cwd=self.directory,
            env=self.environment(variables),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )

    @contextmanager
    def start(
        self, log: str, *arguments: str, variables: dict[str, str] | None = None
    ) -> Iterator[subprocess.Popen[bytes]]:
        """Runs the program in the background, with its output in the file `log`."""
        with open(self.directory / log, "w") as output:
            process = subprocess.Popen(
                [self.path, *arguments],
                cwd=self.directory,
                env=self.environment(variables),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    @contextmanager
    def agent(
        self, name: str, settings: dict[str, Any], variables: dict[str, str] | None = None, config_dir: str | None = None
    ) -> Iterator["Agent"]:
        """With `config_dir`, the agent reads the files of that directory, and the settings override them."""
        addresses = dict.fromkeys(["bind", "rpc_addr", "http_addr"], f"{HOST}:0")
        file = f"{config_dir}/zz-last.json" if config_dir else f"{name}.json"
        self.write(file, json.dumps({"node_name": name} | addresses | settings))
        source = f"-config-dir={config_dir}" if config_dir else f"-config-file={file}"
        with self.start(f"{name}.log", "agent", source, variables=variables) as process:

            def banner() -> dict[str, str] | None:
                log = self.read(f"{name}.log")
                if process.poll() is not None:
                    raise ScenarioError(f"the agent {name} does not start:\n{log}")
                found = dict(re.findall(r"(Bind|RPC|HTTP) addr: '(.+)'", log))
                return found if len(found) == len(addresses) else None

            found = until(f"{name} prints its addresses", banner)
            agent = Agent(self, name, process, found["Bind"], found["RPC"], found["HTTP"], settings["rpc_auth"])
            until(f"{name} accepts commands", lambda: agent.run("info").returncode == 0)
            yield agent

    def write(self, name: str, text: str) -> None:
        (self.directory / name).write_text(text)

    def read(self, name: str) -> str:
        """The complete lines of a file, which may not exist yet."""
        path = self.directory / name
        text = path.read_text() if path.exists() else ""
        return text[: text.rfind("\n") + 1]


@dataclass(frozen=True)
class Agent:
    program: Program
    name: str
    process: subprocess.Popen[bytes]
    gossip: str
    rpc: str
    http: str
    token: str

    def address(self, listener: str) -> str:
        """The address that the agent has printed for a listener such as `Consul`."""
        log = f"{self.name}.log"
        return until(listener, lambda: re.search(rf"{listener} addr: '(.+)'", self.program.read(log)))[1]

    def flags(self) -> list[str]:
        return [f"-rpc-addr={self.rpc}", f"-rpc-auth={self.token}"]

    def run(self, command: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self.program.run(command, *self.flags(), *arguments)

    def members(self) -> dict[str, Any]:
        result = self.run("members", "-format=json")
        if result.returncode:
            raise ScenarioError(f"serf members: {result.stdout}{result.stderr}")
        return {member["name"]: member for member in json.loads(result.stdout)["members"]}

    def await_status(self, name: str, status: str) -> None:
        until(f"{name} is {status}", lambda: self.members().get(name, {}).get("status") == status)
