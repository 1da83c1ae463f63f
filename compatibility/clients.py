"""Clients for HTTP and RPC that share no code with the product."""

import json
import socket
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPResponse
from typing import Any

import msgpack
from program import TIMEOUT, Agent, ScenarioError

EVENT_STREAM = "text/event-stream"


@contextmanager
def http(agent: Agent, route: str, body: Any = None, accept: str = "*/*") -> Iterator[HTTPResponse]:
    """Sends a request for a route such as `GET /healthz`. A body that is not bytes goes as JSON."""
    method, path = route.split()
    headers = {"Authorization": f"Bearer {agent.token}", "Content-Type": "application/json", "Accept": accept}
    with closing(HTTPConnection(agent.http, timeout=TIMEOUT)) as connection:
        connection.request(method, path, body if isinstance(body, bytes | None) else json.dumps(body), headers)
        yield connection.getresponse()


def get(agent: Agent, path: str) -> str:
    with http(agent, f"GET {path}") as response:
        return response.read().decode()


def server_sent_events(response: HTTPResponse, last: str) -> Iterator[tuple[str, Any]]:
    """The name and the data of each event, up to the first one with the name `last`."""
    name = ""
    deadline = time.monotonic() + TIMEOUT
    for line in response:
        field, _, value = line.decode().strip().partition(": ")
        if field == "event":
            name = value
        elif field == "data":
            yield name, json.loads(value)
            if name == last:
                return
        elif time.monotonic() > deadline:
            # Comments keep an idle stream open.
            break
    raise ScenarioError(f"the stream has no event {last}")


class Rpc:
    """An authenticated connection, for one request or one subscription at a time."""

    def __init__(self, agent: Agent) -> None:
        host, place = agent.rpc.split(":")
        if host == "unix":
            self.socket = socket.socket(socket.AF_UNIX)
            self.socket.settimeout(TIMEOUT)
            self.socket.connect(str(agent.program.directory / place))
        else:
            self.socket = socket.create_connection((host, int(place)), TIMEOUT)
        self.messages = msgpack.Unpacker(unicode_errors="surrogateescape")
        self.seq = 0
        self.send("handshake", {"Version": 1})
        self.send("auth", {"AuthKey": agent.token})

    def close(self) -> None:
        self.socket.close()

    def send(self, command: str, body: Any = None) -> Any:
        """Returns the header of the response."""
        header = self.attempt(command, body)
        if header["Error"]:
            raise ScenarioError(f"RPC command {command}: {header['Error']}")
        return header

    def attempt(self, command: str, body: Any) -> Any:
        """Returns the header of the response, also if it has an error."""
        self.seq += 1
        request = msgpack.packb({"Command": command, "Seq": self.seq})
        self.socket.sendall(request + (b"" if body is None else msgpack.packb(body)))
        return self.read()

    def read(self) -> Any:
        while (message := next(self.messages, None)) is None:
            data = self.socket.recv(65536)
            if not data:
                raise ScenarioError("the agent has closed the RPC connection")
            self.messages.feed(data)
        return message

    def record(self) -> Any:
        """The next record of a subscription, without its header."""
        self.read()
        return self.read()
