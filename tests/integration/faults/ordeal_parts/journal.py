"""What has happened in a run. It is printed, and saved beside the logs of the agents."""

import time
from collections import Counter


class Journal:
    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.counts: Counter[str] = Counter()

    def record(self, text: str) -> str:
        """Saves a line without printing it."""
        line = f"{time.strftime('%T')} seed {self.seed}: {' '.join(text.split())}"
        with open("journal.txt", "a") as file:
            print(line, file=file)
        return line

    def note(self, text: str) -> None:
        print(self.record(text)[:400])

    def warn(self, text: str) -> None:
        self.counts["warnings"] += 1
        self.note(f"warning: {text}")
