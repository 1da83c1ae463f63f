"""States the metrics for Prometheus and statsd as facts."""

import re
import socket
import time
from collections.abc import Iterator

from program import HOST

# In seconds. The agent sends some metrics only once in this time.
STATSD_PERIOD = 11
# Whether the agent sends these depends on its timing, or on the queries that it uses internally.
OCCASIONAL = re.compile(r"degraded|msg\.(suspect|dead)|rejected|zero-rtt|duplicate|compact|flap|failed|pushPull|connect|_serf")


def prometheus(page: str) -> Iterator[str]:
    for name, type_ in re.findall(r"(?m)^# TYPE (\S+) (\S+)$", page):
        yield f"metric {name}: is a {type_}"
    for name, text in re.findall(r"(?m)^(\w+)\{(.*)\} ", page):
        labels = sorted(re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', text))
        yield f"metric {name}: has the labels {labels}"


def statsd(lines: str) -> Iterator[str]:
    for name, type_ in re.findall(r"(?m)^(.+):[\d.]+\|(\w+)$", lines):
        without_host = name.replace(f".{socket.gethostname()}.", ".HOST.", 1) if type_ == "g" else name
        if not OCCASIONAL.search(without_host):
            yield f"statsd {without_host}: has the type {type_}"


class Collector(socket.socket):
    """A statsite server. Unlike datagrams, its lines are not lost while it does not read."""

    def __init__(self) -> None:
        super().__init__()
        self.bind((HOST, 0))
        self.listen()
        self.setblocking(False)
        self.address = f"{HOST}:{self.getsockname()[1]}"
        self.connections: list[socket.socket] = []
        self.received = b""

    def lines(self) -> str:
        try:
            self.connections.append(self.accept()[0])
        except BlockingIOError:
            pass
        for connection in self.connections:
            try:
                self.received += connection.recv(1 << 24, socket.MSG_DONTWAIT)
            except BlockingIOError:
                pass
        return self.received.decode().rpartition("\n")[0]

    def facts(self, recorded: set[str] | None) -> set[str]:
        """Waits until the recorded metrics have arrived, or for two periods."""
        deadline = time.monotonic() + 2 * STATSD_PERIOD
        while True:
            found = set(statsd(self.lines()))
            is_complete = recorded and all(fact in found for fact in recorded if fact.startswith("statsd "))
            if is_complete or time.monotonic() > deadline:
                return found
            time.sleep(0.1)

    def close(self) -> None:
        for connection in self.connections:
            connection.close()
        super().close()
