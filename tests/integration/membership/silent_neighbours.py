#!/usr/bin/env python3
"""A busy agent must send acks while some members do not answer ARP. See ../README.md."""

import json
import socket
import sys
import threading
import time

from harness import isolate, run, start, statuses, until, write

SILENT = 4
PINGS = 100
# The time that peers wait for an ack.
PROBE_TIMEOUT = 0.5


def text(value: str) -> bytes:
    """A MessagePack string."""
    return b"\xda" + len(value).to_bytes(2, "big") + value.encode()


def record(**fields: bytes) -> bytes:
    """A MessagePack map of encoded values."""
    return bytes([0x80 + len(fields)]) + b"".join(text(key) + value for key, value in fields.items())


def number(value: int) -> bytes:
    return b"\xcd" + value.to_bytes(2, "big")


def form_cluster(serf: str) -> None:
    """Starts the busy agent here, and the others on one host with several addresses."""
    run("mount -t tmpfs none /run && ip netns add far && ip -n far link set lo up")
    run("ip link add near type veth peer name far netns far")
    run("ip address add 10.0.0.1/24 dev near && ip link set near up && ip -n far link set far up")
    # The silent members stay recipients of gossip for the whole test.
    write("config.json", json.dumps({"enable_compression": False, "gossip": {"suspicion_mult": 100}}))
    start("busy", f"{serf} agent -node=busy -bind=10.0.0.1 -config-file=config.json")
    for n in range(SILENT):
        address = f"10.0.0.{n + 2}"
        run(f"ip -n far address add {address}/24 dev far")
        flags = f"-node=silent{n} -bind={address} -rpc-addr={address}:7373 -retry-join=10.0.0.1 -retry-interval=1s"
        start(f"silent{n}", f"ip netns exec far {serf} agent {flags} -config-file=config.json")
    until("members", lambda: len(statuses(serf)), SILENT + 1)


def send_events(stop: threading.Event) -> None:
    """Sends 200 events per second through the RPC port."""
    with socket.create_connection(("127.0.0.1", 7373)) as rpc:
        rpc.sendall(record(Command=text("handshake"), Seq=number(0)) + record(Version=number(1)))
        rpc.recv(4096)
        while not stop.wait(0.005):
            event = record(Name=text("load"), Payload=text("x" * 400))
            rpc.sendall(record(Command=text("event"), Seq=number(1)) + event)
            rpc.recv(4096)


def is_acknowledged(peer: socket.socket, sequence: int) -> bool:
    """Pings the busy agent, and waits for the ack as long as a peer does."""
    peer.sendto(b"\0" + record(SeqNo=number(sequence), Node=text("busy")), ("10.0.0.1", 7946))
    try:
        while b"SeqNo" + number(sequence) not in peer.recv(65536):
            pass
    except TimeoutError:
        return False
    return True


def main(serf: str) -> None:
    form_cluster(serf)
    run("ip -n far address flush dev far && ip neighbour flush dev near")

    stop = threading.Event()
    threading.Thread(target=send_events, args=[stop], daemon=True).start()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as peer:
        peer.settimeout(PROBE_TIMEOUT)
        missing = 0
        for sequence in range(1000, 1000 + PINGS):
            missing += not is_acknowledged(peer, sequence)
            time.sleep(0.05)
    stop.set()

    events = int(json.loads(run(f"{serf} info -format=json"))["serf"]["event_time"])
    print(f"{missing} of {PINGS} pings had no ack in time, during {events} events")
    assert events > PINGS and missing == 0


if __name__ == "__main__":
    sys.exit(isolate(main, "PATH/TO/serf", ["ip"]))
