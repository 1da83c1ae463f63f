"""Runs the program under test: commands, and agents on the loopback interface."""

import json
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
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
    def agent(self, name: str, settings: dict[str, Any]) -> Iterator["Agent"]:
        addresses = dict.fromkeys(["bind", "rpc_addr", "http_addr"], f"{HOST}:0")
        self.write(f"{name}.json", json.dumps({"node_name": name} | addresses | settings))
        with open(self.directory / f"{name}.log", "w") as log:
            command = [str(self.path), "agent", f"-config-file={name}.json"]
            process = subprocess.Popen(command, cwd=self.directory, env=self.environment(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

        def banner() -> dict[str, str] | None:
            if process.poll() is not None:
                raise ScenarioError(f"the agent {name} does not start")
            found = dict(re.findall(r"(Bind|RPC|HTTP) addr: '(.+)'", self.read(f"{name}.log")))
            return found if len(found) == len(addresses) else None

        try:
            found = until(f"{name} prints its addresses", banner)
            agent = Agent(self, found["Bind"], found["RPC"], found["HTTP"], settings["rpc_auth"])
            until(f"{name} accepts commands", lambda: agent.run("info").returncode == 0)
            yield agent
        finally:
            process.kill()
            process.wait()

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
    gossip: str
    rpc: str
    http: str
    token: str

    def run(self, command: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self.program.run(command, *arguments, variables={"SERF_RPC_ADDR": self.rpc, "SERF_RPC_AUTH": self.token})

    def get(self, path: str) -> str:
        with closing(HTTPConnection(self.http, timeout=TIMEOUT)) as connection:
            connection.request("GET", path, headers={"Authorization": f"Bearer {self.token}"})
            return connection.getresponse().read().decode()
