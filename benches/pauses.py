"""Measures the pauses of a node's thread from outside, as the latency of gossip pings."""

import multiprocessing
import socket
import statistics
import struct
import time
from multiprocessing.connection import Connection

from local_agent import TIMEOUT
from wire import gossip

# A pause shows as a latency that is at most this much shorter, in seconds.
INTERVAL = 0.001
# Linux adds the time of arrival to each datagram. So a late reader does not count as a pause.
SO_TIMESTAMPNS = 35
TIMESPEC = struct.Struct("ll")
# A ping without an ack after this many seconds is lost.
LAST_ACK_TIMEOUT = 5.0


class Pings:
    """Pings a node from a process of its own, whether earlier pings are answered or not."""

    def __init__(self, node: tuple[str, int], name: str, socket_type: type[socket.socket] = socket.socket) -> None:
        """Returns when the node has answered its first ping. `socket_type` can add encryption."""
        self.name = name
        self.connection, other_end = multiprocessing.Pipe()
        self.process = multiprocessing.get_context("spawn").Process(target=ping, args=(node, name, socket_type, other_end), daemon=True)
        self.process.start()
        if not self.connection.poll(TIMEOUT):
            raise SystemExit(f"{name} answers no ping")
        self.connection.recv()

    def finish(self) -> tuple[list[float], int]:
        """Returns the sorted latencies in milliseconds, and the number of lost pings."""
        self.connection.send(None)
        latencies, lost = self.connection.recv()
        self.process.join()
        return sorted(latencies), lost

    def stop(self) -> str:
        """Returns a summary of the latencies."""
        latencies, lost = self.finish()
        median, rare, longest = statistics.median(latencies), latencies[len(latencies) * 999 // 1000], latencies[-1]
        summary = f"median {median:.2f} ms, 99.9 % {rare:.2f} ms, longest {longest:.2f} ms of {len(latencies)} pings"
        return f"{summary}; {lost} more were LOST" if lost else summary


class Pinger:
    def __init__(self, node: tuple[str, int], name: str, socket_type: type[socket.socket]) -> None:
        self.node = node
        self.name = name
        self.socket = socket_type(type=socket.SOCK_DGRAM)
        self.socket.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        self.socket.setblocking(False)
        self.number = 0
        # The time of each unanswered ping in nanoseconds, by its number.
        self.sent: dict[int, int] = {}
        # In milliseconds.
        self.latencies: list[float] = []

    def send(self) -> None:
        self.number += 1
        message = gossip.ping(self.number, self.name)
        self.sent[self.number] = time.time_ns()
        self.socket.sendto(message, self.node)

    def receive_after(self, pause: float) -> None:
        time.sleep(pause)
        while True:
            try:
                datagram, [(_, _, timestamp)], _, _ = self.socket.recvmsg(4096, 64)
            except BlockingIOError:
                return
            seconds, nanoseconds = TIMESPEC.unpack(timestamp)
            acks = [gossip.unpack(body) for kind, body in gossip.parts(datagram) if kind == gossip.ACK]
            for ack in acks:
                if sent := self.sent.pop(ack["SeqNo"], None):
                    self.latencies.append((seconds * 10**9 + nanoseconds - sent) / 1e6)


def ping(node: tuple[str, int], name: str, socket_type: type[socket.socket], parent: Connection) -> None:
    pinger = Pinger(node, name, socket_type)
    while not pinger.latencies:
        pinger.send()
        pinger.receive_after(0.05)
    pinger.sent.clear()
    pinger.latencies.clear()
    parent.send(None)

    while not parent.poll():
        pinger.send()
        pinger.receive_after(INTERVAL)

    deadline = time.monotonic() + LAST_ACK_TIMEOUT
    while pinger.sent and time.monotonic() < deadline:
        pinger.receive_after(INTERVAL)
    parent.send((pinger.latencies, len(pinger.sent)))
