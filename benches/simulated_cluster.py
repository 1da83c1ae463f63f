"""Thousands of members behind one port of the loopback interface. One real agent can join them.

They answer pings, push/pulls and the agent's first repair. They send no probes, and start no repairs.
"""

import bisect
import contextlib
import functools
import socket
import struct
import threading
from collections.abc import Callable, Sequence
from typing import Any, Protocol

import wire
from local_agent import free_port
from wire import gossip

# Only a push/pull is longer when it is compressed. Unpacking it would take a second.
COMPRESSED_PING_MAX = 1000


class Member(Protocol):
    name: str
    ip: str
    # Raised with each change. It serves as the incarnation, and as the stamp of the member state.
    version: int

    def tags(self) -> dict[str, str]: ...

    def state(self) -> dict[str, str]: ...


class SimulatedCluster:
    def __init__(self, members: Sequence[Member]) -> None:
        self.members = members
        self.seed = members[0]
        self.port = free_port()
        self.tcp = self.bind(socket.SOCK_STREAM)
        self.tcp.listen(256)
        self.udp = self.bind(socket.SOCK_DGRAM)
        self.udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        self.agent = ("", 0)

        self.full_state = self.encode_full_state()
        self.by_position = {wire.position(member.name.encode()): member for member in members if member.state()}
        self.positions = sorted(self.by_position)
        self.entries = {position: entry(member) for position, member in self.by_position.items()}

    def bind(self, kind: socket.SocketKind) -> socket.socket:
        """Returns a socket for all addresses of the loopback interface."""
        bound = socket.socket(type=kind)
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        bound.bind(("", self.port))
        return bound

    def serve(self, agent: tuple[str, int]) -> None:
        """Begins to answer. Until then, the join of the agent waits."""
        self.agent = agent
        in_background(self.serve_datagrams)
        in_background(self.serve_streams)

    def close(self) -> None:
        self.tcp.shutdown(socket.SHUT_RDWR)
        self.udp.sendto(b"", (self.seed.ip, self.port))

    def gossip_tags(self, member: Member) -> bytes:
        fields = self.node_state(member)
        fields["Node"] = fields.pop("Name")
        del fields["State"]
        return bytes(gossip.message(gossip.ALIVE, fields))

    def gossip_state(self, member: Member) -> bytes:
        return bytes(gossip.user(wire.state_message(wire.ENTRY, member.name, entry(member))))

    def send(self, datagram: bytes) -> None:
        self.udp.sendto(datagram, self.agent)

    def push_pull(self) -> None:
        """Exchanges the full state with the agent, as each member does every few minutes."""
        with socket.create_connection(self.agent) as stream:
            # Real peers keep their end open. The agent takes a closed one as a sign that the peer may have given up.
            stream.sendall(self.full_state)
            if not gossip.recv_all(stream, 60):
                raise SystemExit("the agent has not answered a push/pull")

    def node_state(self, member: Member) -> dict[str, object]:
        fields = gossip.node_state(member.name, member.ip, self.port, incarnation=member.version, tags=member.tags())
        return {**fields, "Meta": fields["Meta"] + wire.MARK}

    def encode_full_state(self) -> bytes:
        times = {member.name: 1 for member in self.members}
        clocks = {"LTime": 2, "StatusLTimes": times, "LeftMembers": [], "EventLTime": 1, "Events": [], "QueryLTime": 1}
        nodes = [self.node_state(member) for member in self.members]
        return bytes(gossip.compressed(gossip.push_pull_bytes(nodes, gossip.message(gossip.S_PUSH_PULL, clocks), False)))

    def serve_datagrams(self) -> None:
        # The agent sends each datagram of gossip to several members.
        parts = functools.lru_cache(64)(gossip.parts)
        while datagram := self.udp.recv(65536):
            for kind, body in parts(datagram):
                if kind == gossip.PING:
                    self.send(ack(body))
                elif kind == gossip.USER and body[0] == wire.DIGESTS:
                    self.answer_digests(body[1:])

    def answer_digests(self, message: bytes) -> None:
        """Only an agent that has not caught up gets a reply. Any digest but 0 makes it begin a repair."""
        reader = gossip.reader()
        reader.feed(message)
        _, digests = reader
        if digests.get("B"):
            reply = {"M": len(self.entries), "R": True}
            self.send(gossip.user(wire.state_message(wire.DIGESTS, self.seed.name, reply)))

    def serve_streams(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                in_background(functools.partial(self.serve_stream, self.tcp.accept()[0]))

    def serve_stream(self, stream: socket.socket) -> None:
        # An observer resets the connection with which it has tested a port.
        with stream, contextlib.suppress(ConnectionError):
            request = stream.recv(65536)
            if not request:
                return
            if request[0] == gossip.USER:
                self.answer_repair(request + gossip.recv_all(stream, 60))
                return

            kind, body = gossip.parts(request)[0] if len(request) <= COMPRESSED_PING_MAX else (gossip.PUSH_PULL, b"")
            stream.sendall(ack(body) if kind == gossip.PING else self.full_state)
            stream.shutdown(socket.SHUT_WR)
            gossip.recv_all(stream, 60)

    def answer_repair(self, request: bytes) -> None:
        reader = gossip.reader()
        reader.feed(request[1:])
        reader.skip()
        [kind] = reader.read_bytes(1)
        header, body = reader

        if kind == wire.SUMS_REQUEST:
            # No bucket of the agent has this sum, so it pulls them all.
            reply = wire.state_message(wire.SUMS, self.seed.name, {"S": b"\1" * 8 * wire.BUCKETS}, header["I"])
        else:
            reply = wire.state_message(wire.PAGE, self.seed.name, self.page(gossip.raw(body["S"])), header["I"])
        with socket.create_connection(self.agent) as stream:
            stream.sendall(gossip.message(gossip.USER, {"UserMsgLen": len(reply)}) + reply)

    def page(self, spans: bytes) -> dict[str, object]:
        """The first entries in the spans, with the limits of a real page."""
        entries: list[dict[str, Any]] = []
        size = 0
        for first, last in struct.iter_unpack(">QQ", spans):
            for position in self.positions[bisect.bisect_left(self.positions, first) : bisect.bisect(self.positions, last)]:
                if len(entries) >= wire.PAGE_ENTRIES or size >= wire.PAGE_BYTES:
                    return {"E": entries, "N": position}
                entries.append(self.entries[position])
                size += len(entries[-1]["K"]) + len(entries[-1]["V"])
        return {"E": entries}


def entry(member: Member) -> dict[str, Any]:
    pairs = sorted(member.state().items())
    return {"K": member.name, "T": member.version, "V": b"".join(gossip.pack(key) + gossip.pack(value) for key, value in pairs)}


def ack(ping: bytes) -> bytes:
    return bytes(gossip.message(gossip.ACK, {"SeqNo": gossip.unpack(ping)["SeqNo"], "Payload": None}))


def in_background(work: Callable[[], None]) -> None:
    threading.Thread(target=work, daemon=True).start()
