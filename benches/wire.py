"""The gossip format of the conformance suite, and the additions of crates/proto/src/serf/replication/README.md."""

import struct
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests/conformance"))
from lib import gossip  # type: ignore[import-not-found]

__all__ = ["gossip"]

# The magic, and the bits for reachability and replicated state.
MARK = b"\xc1S\x03"
DIGESTS, ENTRY, STEP, NOTICE, SUMS_REQUEST, SUMS, PULL, PAGE = range(0x80, 0x88)
MEMBER_STATES = 1
BUCKETS = 256
PAGE_ENTRIES = 1024
PAGE_BYTES = 256 << 10
WORD = (1 << 64) - 1


def state_message(kind: int, sender: str, body: object, request: int = 0) -> bytes:
    """A message about the states of members."""
    return b"".join([bytes([kind]), gossip.pack({"F": sender, "I": request, "S": MEMBER_STATES}), gossip.pack(body)])


def position(key: bytes) -> int:
    """The place of a key in the order of repairs: its SipHash-2-4 with a zero key."""
    state = list(struct.unpack(">4Q", b"somepseudorandomlygeneratedbytes"))

    def mix(rounds: int) -> None:
        for target, source, bits, swaps in [(0, 1, 13, True), (2, 3, 16, False), (0, 3, 21, False), (2, 1, 17, True)] * rounds:
            state[target] = (state[target] + state[source]) & WORD
            state[source] = rotate(state[source], bits) ^ state[target]
            if swaps:
                state[target] = rotate(state[target], 32)

    padded = key + bytes(7 - len(key) % 8) + bytes([len(key) % 256])
    for (word,) in struct.iter_unpack("<Q", padded):
        state[3] ^= word
        mix(2)
        state[0] ^= word

    state[2] ^= 0xFF
    mix(4)
    return int(state[0] ^ state[1] ^ state[2] ^ state[3])


def rotate(word: int, bits: int) -> int:
    return (word << bits | word >> (64 - bits)) & WORD
