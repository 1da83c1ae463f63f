"""Records the gossip of a network namespace, and decrypts it."""

import base64
import socket
import struct
import sys
import threading
from collections import defaultdict
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

# That folder comes last, because it has another `harness`.
sys.path.append(str(Path(__file__).resolve().parents[2] / "conformance" / "lib"))
import gossip

GOSSIP_PORT = 7946
# The type byte and the length of an encrypted message on a stream.
FRAME_HEADER = 5
ALL_PROTOCOLS = 3
SO_RCVBUFFORCE = 33
SOL_PACKET, PACKET_STATISTICS = 263, 6


def encrypt(key, message):
    """A datagram."""
    nonce = AESGCM.generate_key(128)[:12]
    return b"\x01" + nonce + AESGCM(base64.b64decode(key)).encrypt(nonce, message, b"")


def decrypt(keys, sealed, header=b""):
    """The messages without their compression, joined. None if no key fits."""
    for key in keys:
        try:
            plain = AESGCM(base64.b64decode(key)).decrypt(sealed[1:13], sealed[13:], header)
        except InvalidTag:
            continue
        return b"".join(body for _, body in gossip.parts(plain))
    return None


def contains(data, key):
    """Whether the data has the key in base64, raw, or as a JSON list of bytes."""
    raw = base64.b64decode(key)
    return any(form in data for form in [key.encode(), raw, ",".join(map(str, raw)).encode()])


class Capture:
    """Records the UDP and TCP packets of the gossip port on all interfaces, until `stop`."""

    def __init__(self):
        self.socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ALL_PROTOCOLS))
        self.socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 64 << 20)
        self.socket.settimeout(0.02)
        self.datagrams = set()
        self.segments = defaultdict(dict)
        self.is_stopping = False
        self.is_complete = False
        self.thread = threading.Thread(target=self.record, daemon=True)
        self.thread.start()

    def record(self):
        while True:
            try:
                packet, (_, protocol, *_) = self.socket.recvfrom(1 << 17)
            except TimeoutError:
                if self.is_stopping:
                    self.is_complete = True
                    return
                continue
            if protocol == 0x800 and packet[9] in (socket.IPPROTO_UDP, socket.IPPROTO_TCP):
                self.add(packet)

    def add(self, packet):
        source, target = socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20])
        body = packet[(packet[0] & 15) * 4:]
        *ports, sequence = struct.unpack(">HHI", body[:8])
        if GOSSIP_PORT not in ports:
            return
        if packet[9] == socket.IPPROTO_UDP:
            self.datagrams.add((target, body[8:]))
        elif data := body[(body[12] >> 4) * 4:]:
            self.segments[target, source, *ports][sequence] = data

    def stop(self):
        self.is_stopping = True
        self.thread.join()
        _, dropped = struct.unpack("II", self.socket.getsockopt(SOL_PACKET, PACKET_STATISTICS, 8))
        self.socket.close()
        assert self.is_complete, "the capture has ended early"
        assert dropped == 0, f"the capture has lost {dropped} packets"

    def messages(self, keys, to=None):
        """The content of each datagram and stream message, to one host or to all. None for those that no key opens."""
        found = [decrypt(keys, data) for target, data in self.datagrams if to in (None, target)]
        for (target, *_), segments in self.segments.items():
            # The order of arrival is that of the stream: the bridge loses nothing.
            stream = b"".join(segments.values())
            while stream and to in (None, target):
                end = FRAME_HEADER + int.from_bytes(stream[1:FRAME_HEADER])
                found.append(decrypt(keys, stream[FRAME_HEADER:end], stream[:FRAME_HEADER]))
                stream = stream[end:]
        return found
