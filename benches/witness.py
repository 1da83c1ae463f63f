"""Counts false verdicts, because a benchmark that only times the true ones would reward a hasty detector."""

import threading
from collections.abc import Callable
from typing import Self

# The seconds between two looks. A shorter absence can go unseen.
PAUSE = 0.05


class Witness(threading.Thread):
    """Watches one list of servers while it is entered, and counts each time that a server leaves it."""

    def __init__(self, listed: Callable[[], set[str] | None]) -> None:
        """`listed` returns None if it has no answer."""
        super().__init__(daemon=True)
        self.listed = listed
        # The servers that have a fault, or are not yet back from one.
        self.broken: set[str] = set()
        self.verdicts = 0
        self.false_verdicts = 0
        self.stopped = threading.Event()
        self.error: Exception | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopped.set()
        self.join()
        if self.error:
            raise self.error

    def __str__(self) -> str:
        return f"{self.false_verdicts} of {self.verdicts}"

    def run(self) -> None:
        try:
            self.watch()
        except Exception as error:  # noqa: BLE001
            # A witness that has died would report no false verdict.
            self.error = error

    def watch(self) -> None:
        before: set[str] = set()
        while not self.stopped.wait(PAUSE):
            if (now := self.listed()) is not None:
                self.verdicts += len(before - now)
                self.false_verdicts += len(before - now - self.broken)
                before = now
