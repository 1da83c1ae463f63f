"""Asks DNS servers for the addresses of a name every 10 ms, and records each answer that is missing or short."""

import socket
import struct
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

INTERVAL = 0.01
# A resolver gives up after this time, in seconds.
PATIENCE = 5


def count_addresses(client: socket.socket, server: str, name: str, number: int) -> int:
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    client.connect((server, 8600))
    client.send(struct.pack("!6H", number, 0, 1, 0, 0, 0) + labels + b"\0\0\1\0\1")
    while (answer := struct.unpack("!4H", client.recv(4096)[:8]))[0] != number:
        pass
    return int(answer[3])


def addresses(server: str, name: str) -> int:
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(PATIENCE)
        return count_addresses(client, server, name, 1)


@contextmanager
def no_answer_short(servers: list[str], name: str, wanted: int) -> Iterator[None]:
    """Fails unless each server answers each query with this many addresses."""
    is_over = threading.Event()
    faults: list[str] = []
    answers = dict.fromkeys(servers, 0)

    def watch(server: str) -> None:
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(PATIENCE)
            while not is_over.wait(INTERVAL):
                try:
                    found: object = count_addresses(client, server, name, answers[server] % 65536)
                except OSError as error:
                    found = error
                answers[server] += 1
                if found != wanted:
                    faults.append(f"{server}: {found}")

    with ThreadPoolExecutor(len(servers)) as pool:
        watches = [pool.submit(watch, server) for server in servers]
        try:
            yield
        finally:
            is_over.set()
        for finished in watches:
            finished.result()
    assert not faults and all(answers.values()), f"{len(faults)} answers were not {wanted} addresses: {faults[:10]}"
    print(f"{sum(answers.values())} answers of DNS were complete", file=sys.stderr)
