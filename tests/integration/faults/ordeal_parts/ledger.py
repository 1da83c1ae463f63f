"""The writes of a round, and which of them the cluster has promised to keep."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from testbed.machine import Machine

KEYS = [f"k/{number}" for number in range(12)]


@dataclass
class Write:
    # None for a deletion.
    value: str | None
    # None for a value that all machines have agreed on.
    writer: Machine | None
    # 0 if the write was not confirmed. It may still have taken effect.
    copies: int
    lost_disks: set[Machine] = field(default_factory=set)

    @property
    def must_survive(self) -> bool:
        return self.copies > 0 and (self.writer not in self.lost_disks or len(self.lost_disks) < self.copies)


def by_key(values: set[str]) -> dict[str, str]:
    return dict(pair.partition("=")[::2] for pair in values)


class Ledger:
    """Writes are serial and share a clock, so a key holds the last write that must survive, or a later one."""

    def __init__(self) -> None:
        self.settle(set())

    def settle(self, values: set[str]) -> None:
        """Starts again from values that all machines have."""
        found = by_key(values)
        self.writes = {key: [Write(found.get(key), writer=None, copies=1)] for key in KEYS}

    def lose_disks(self, machines: list[Machine]) -> None:
        for writes in self.writes.values():
            for write in writes:
                write.lost_disks.update(machines)

    def violations(self, values: set[str]) -> Iterator[str]:
        found = by_key(values)
        for key, writes in self.writes.items():
            last = max(index for index, write in enumerate(writes) if write.must_survive)
            if found.get(key) not in [write.value for write in writes[last:]]:
                yield f"a confirmed write is lost: {key} is {found.get(key)} after {writes[last:]}"
