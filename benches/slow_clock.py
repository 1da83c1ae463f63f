"""The time of a fleet whose clocks run slowly, and the load of its machine meanwhile."""

import os
import re
import subprocess
import time
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

# Below this much free memory, in GiB, the machine is about to stall. A small machine may use half of what it had.
MEMORY_MIN = 2


class Sample(NamedTuple):
    """The ticks of all cores since the machine's start."""

    time: float
    busy: int
    total: int


def available_memory() -> float:
    """In GiB."""
    [kibibytes] = re.findall(r"MemAvailable:\s+(\d+)", Path("/proc/meminfo").read_text())
    return int(kibibytes) / (1 << 20)


def busy_percent(first: Sample, last: Sample) -> float:
    return 100 * (last.busy - first.busy) / max(last.total - first.total, 1)


class Clock:
    """Each of its seconds takes `factor` real ones. Its sleeps watch the cores and the memory."""

    def __init__(self, factor: int, directory: Path) -> None:
        self.factor = factor
        # A program with these variables runs on this clock.
        self.environment = dict(os.environ)
        if factor > 1:
            self.preload(directory / "slow_clock.so")
        self.samples = [self.sample()]
        self.memory_min = min(MEMORY_MIN, available_memory() / 2)

    def preload(self, library: Path) -> None:
        subprocess.run(["cc", "-O2", "-Wall", "-shared", "-fPIC", "-o", library, Path(__file__).with_suffix(".c"), "-ldl"], check=True)
        self.environment |= {"LD_PRELOAD": str(library), "SLOW_FACTOR": str(self.factor), "SLOW_ORIGIN": str(int(time.monotonic()))}

        # The loader goes on without a library that it can't open, and all times would then be wrong.
        if errors := subprocess.run(["true"], env=self.environment, capture_output=True, text=True, check=True).stderr:
            raise SystemExit(f"{errors}the path of {library} must allow programs, and have no space or colon")

    def now(self) -> float:
        return time.monotonic() / self.factor

    def sleep_until(self, end: float) -> None:
        while True:
            self.check_memory()
            if self.now() >= self.samples[-1].time + 1:
                self.samples.append(self.sample())

            rest = (end - self.now()) * self.factor
            if rest <= 0:
                return
            time.sleep(min(rest, 0.1))

    def sleep(self, seconds: float) -> None:
        self.sleep_until(self.now() + seconds)

    def take_load(self) -> tuple[float, float]:
        """How busy the cores were since the last call, in percent: on average, and in the busiest second."""
        first, last = self.samples[0], self.sample()
        mean = busy_percent(first, last)
        busiest = max((busy_percent(*pair) for pair in pairwise(self.samples)), default=mean)
        self.samples = [last]
        return mean, busiest

    def sample(self) -> Sample:
        # The columns after the eighth repeat parts of the first two.
        ticks = [int(column) for column in Path("/proc/stat").read_text().split()[1:9]]
        idle, waiting_for_disk = ticks[3:5]
        return Sample(self.now(), sum(ticks) - idle - waiting_for_disk, sum(ticks))

    def check_memory(self) -> None:
        if available_memory() < self.memory_min:
            raise SystemExit(f"less than {self.memory_min:.1f} GiB of memory is left: use fewer --agents or --services")


def can_slow_down(program: str) -> bool:
    """Whether a program asks a shared C library for the time. Static binaries and Go's programs don't."""
    symbols = subprocess.run(["nm", "--dynamic", "--undefined-only", program], capture_output=True, text=True, check=False)
    return "clock_gettime" in symbols.stdout
