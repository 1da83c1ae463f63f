"""Two network namespaces, and a slow link between them. It needs root and iproute2, but no netem in the kernel."""

import fcntl
import os
import random
import select
import struct
import subprocess
import threading
import time
from collections import deque
from typing import NamedTuple

# The time of a packet from one site to the other, in seconds.
DELAY = 0.075
# The longest packet that passes, in bytes. The senders get no ICMP message about a longer one.
MTU = 1280
# The headers of IPv4 and TCP, in bytes.
TCP_HEADERS = 40
# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000


def run(command: str) -> None:
    subprocess.run(command, shell=True, check=True)


class Site:
    """A network namespace with the addresses 10.NUMBER.0.0/24. The caller reaches them directly, not over the link."""

    def __init__(self, name: str, number: int) -> None:
        self.name = name
        self.network = f"10.{number}.0"
        self.namespace = namespace = f"{name}{number}"
        self.launcher = ["ip", "netns", "exec", namespace]
        run(f"ip netns add {namespace} && ip link add {namespace} up type veth peer name eth0 netns {namespace}")
        run(f"ip address add {self.network}.254/24 dev {namespace}")
        run(f"ip -n {namespace} link set eth0 up && ip -n {namespace} link set lo up")

    def add_address(self, number: int) -> str:
        ip = f"{self.network}.{number}"
        run(f"ip -n {self.namespace} address add {ip}/24 dev eth0")
        return ip

    def open_tunnel(self, other: "Site") -> int:
        """Routes the other site's addresses to a new TUN device. Returns its file descriptor."""
        device = f"to-{other.namespace}"
        descriptor = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", device.encode(), IFF_TUN | IFF_NO_PI))
        run(f"ip link set {device} netns {self.namespace} && ip -n {self.namespace} link set {device} up")

        # The route limits the segments of TCP, as the router of a tunnel does. Nothing limits datagrams.
        run(f"ip -n {self.namespace} route add {other.network}.0/24 dev {device} advmss {MTU - TCP_HEADERS}")
        return descriptor


class Packet(NamedTuple):
    arrival: float
    destination: int
    data: bytes


class Link:
    """Relays the packets between two sites, in a thread."""

    def __init__(self, first: Site, second: Site) -> None:
        # The share of the packets that are lost, from 0 to 1. The caller may change it at any time.
        self.loss = 0.0
        # The number of packets that were dropped because they exceeded the MTU.
        self.oversized = 0
        one, other = first.open_tunnel(second), second.open_tunnel(first)
        self.opposite = {one: other, other: one}
        threading.Thread(target=self.relay, daemon=True).start()

    def cut(self) -> None:
        self.loss = 1.0

    def heal(self) -> None:
        self.loss = 0.0

    def relay(self) -> None:
        packets: deque[Packet] = deque()
        while True:
            timeout = max(0.0, packets[0].arrival - time.monotonic()) if packets else None
            readable, _, _ = select.select(list(self.opposite), [], [], timeout)

            for source in readable:
                data = os.read(source, 65536)
                if len(data) > MTU:
                    self.oversized += 1
                elif random.random() >= self.loss:
                    packets.append(Packet(time.monotonic() + DELAY, self.opposite[source], data))

            while packets and packets[0].arrival <= time.monotonic():
                packet = packets.popleft()
                os.write(packet.destination, packet.data)
