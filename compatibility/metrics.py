"""States the metrics for Prometheus and statsd as facts."""

import re
import socket
from collections.abc import Iterator

from program import HOST

# The values of these labels are fixed by the agent, not by its users or its clients.
FIXED_LABELS = {"status", "claim", "queue", "reason", "clock", "state", "operation", "code", "method", "handler"}
# These need a fault or a certain timing. The only fact is that the program contains their names.
RARE_STATSD_NAMES = [
    "memberlist.degraded.probe",
    "memberlist.degraded.timeout",
    "memberlist.msg.suspect",
    "serf.coordinate.rejected",
    "serf.coordinate.zero-rtt",
    "serf.query_duplicate_acks",
    "serf.query_duplicate_responses",
    "serf.snapshot.compact",
]


def prometheus(page: str) -> Iterator[str]:
    for name, type_ in re.findall(r"(?m)^# TYPE (\S+) (\S+)$", page):
        yield f"metric {name}: is a {type_}"
    for name, text in re.findall(r"(?m)^(\w+)(?:\{(.*)\})? ", page):
        labels = dict(re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', text))
        yield f"metric {name}: has exactly the labels [{', '.join(sorted(labels))}]"
        fixed = [f"{label}={labels[label]}" for label in sorted(labels) if label in FIXED_LABELS]
        if "le" in labels:
            yield f"metric {name}: has the bucket {labels['le']}"
        elif fixed:
            yield f"metric {name}: has a series with {', '.join(fixed)}"


def prometheus_of(page: str, prefix: str) -> Iterator[str]:
    """The types and the labels of some metrics, for a page whose series differ between runs."""
    return (fact for fact in prometheus(page) if fact.startswith(f"metric {prefix}") and "has a series" not in fact)


def series(page: str, name: str, label: str = "") -> Iterator[str]:
    """The value of each series of a metric. `label` selects some of them, as in `code="member-down"`."""
    for text, value in re.findall(rf"(?m)^{name}(?:\{{(.*)\}})? (\S+)$", page):
        if label in text:
            yield f"metric {name}: is {value} for [{', '.join(sorted(text.split(',')))}]"


def statsd(lines: str) -> Iterator[str]:
    for name, type_ in re.findall(r"(?m)^(.+):[\d.]+\|(\w+)$", lines):
        if name.removeprefix("serf-agent.") not in RARE_STATSD_NAMES:
            without_host = name.replace(f".{socket.gethostname()}.", ".HOST.", 1) if type_ == "g" else name
            yield f"statsd {without_host}: has the type {type_}"


def rare_statsd(program: bytes) -> Iterator[str]:
    return (f"statsd {name}: is in the program" for name in RARE_STATSD_NAMES if name.encode() in program)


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

    def close(self) -> None:
        for connection in self.connections:
            connection.close()
        super().close()
