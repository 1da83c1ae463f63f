"""Polling that leaves the CPU to the agents."""

import time
from collections.abc import Callable


def lasting_problems(find: Callable[[], list[str]], seconds: float) -> list[str]:
    """Polls until there is no problem, or returns those of the first poll that begins after the deadline."""
    deadline = time.monotonic() + seconds
    while True:
        began = time.monotonic()
        problems = find()
        if not problems or began > deadline:
            return problems
        # A poll of many agents is expensive, so the pause grows with it.
        time.sleep(min(0.3 + time.monotonic() - began, 3))
