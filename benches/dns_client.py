"""DNS over UDP, cheap enough to leave the processor to the agents."""

import contextlib
import re
import socket
import struct

A = 1
SRV = 33
NOERROR = 0
NXDOMAIN = 3
# The type, class, time to live and length of an A record, and its address.
A_RECORD = re.compile(b"\x00\x01\x00\x01....\x00\x04(....)", re.DOTALL)


def question(name: str, kind: int = A) -> bytes:
    """A query that accepts 1232 bytes, as those of common resolvers do."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    edns = struct.pack(">BHHIH", 0, 41, 1232, 0, 0)
    return struct.pack(">6H", 1, 0, 1, 0, 0, 1) + labels + struct.pack(">BHH", 0, kind, 1) + edns


def has_records(response: bytes) -> bool:
    return response[3] & 15 == NOERROR and response[6:8] != b"\0\0"


def addresses(response: bytes) -> set[str] | None:
    """The addresses in the response to a query of type A. None if the response is an error."""
    if response[3] & 15 not in (NOERROR, NXDOMAIN):
        return None
    question_end = response.index(0, 12) + 5
    return {socket.inet_ntoa(address) for address in A_RECORD.findall(response, question_end)}


def resolve(server: tuple[str, int], name: str) -> set[str] | None:
    """The addresses of a name. None if the server sends no response, or an error."""
    return resolve_at_all([server], name).get(server)


def resolve_at_all(servers: list[tuple[str, int]], name: str) -> dict[tuple[str, int], set[str] | None]:
    """Asks several servers at once. The result lacks those that send no response."""
    query = question(name)
    results: dict[tuple[str, int], set[str] | None] = {}
    with socket.socket(type=socket.SOCK_DGRAM) as client, contextlib.suppress(TimeoutError):
        client.settimeout(2)
        for server in servers:
            client.sendto(query, server)
        for _ in servers:
            response, server = client.recvfrom(4096)
            results[server] = addresses(response)
    return results
