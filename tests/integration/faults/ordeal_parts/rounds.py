"""A round overlaps faults with work, ends the faults, and waits for the cluster to recover by itself."""

import signal
import time
from collections import Counter
from collections.abc import Callable
from random import Random

from testbed.cluster import Cluster
from testbed.machine import Machine

from ordeal_parts.faults import Faults
from ordeal_parts.journal import Journal
from ordeal_parts.ledger import Ledger
from ordeal_parts.polling import lasting_problems
from ordeal_parts.views import compare_status, compare_views
from ordeal_parts.workload import Workload

# In seconds. Some faults end before anyone notices, some during the suspicion, and some after the verdict.
FAULT_DURATIONS = (0, 0, 2, 9)
# An agent that logs more errors in one round causes a warning.
ERRORS_MAX = 20
PROBLEMS_SHOWN = 12
# In this many rounds, each kind of fault must take effect.
LONG_RUN = 25


class Rounds:
    def __init__(self, cluster: Cluster, seed: int, deadline: float) -> None:
        self.cluster = cluster
        self.deadline = deadline
        self.random = Random(seed)
        self.ledger = Ledger()
        self.journal = Journal(seed)
        self.workload = Workload(cluster, self.random, self.ledger, self.journal)
        self.faults = Faults(self.workload)
        self.log_lengths: Counter[Machine] = Counter()
        self.number = 0

    def play(self, count: int, faults: list[str]) -> None:
        try:
            self.expect("agreement", self.try_to_settle)
            for _ in range(count):
                self.play_round(faults)
                self.journal.counts["rounds passed"] += 1
            idle = [fault for fault in faults if not self.effects(fault)]
            assert count < LONG_RUN or not idle, f"these faults have never taken effect: {idle}"
        finally:
            self.journal.note(f"total: {dict(sorted(self.journal.counts.items()))}")

    def effects(self, fault: str) -> int:
        return self.journal.counts[f"effect of {fault}"]

    def play_round(self, faults: list[str]) -> None:
        self.number += 1
        self.journal.note(f"== round {self.number}")
        self.workload.run(3)

        # Some faults need a whole cluster, so each round begins with one that has taken effect least often.
        least = min(self.effects(fault) for fault in faults)
        first = self.random.choice([fault for fault in faults if self.effects(fault) == least])

        for fault in [first, *self.random.choices(faults, k=self.random.randint(0, 2))]:
            self.journal.counts["faults"] += 1
            self.faults.current = fault
            getattr(self.faults, fault)()
            self.workload.run(3)
            time.sleep(self.random.choice(FAULT_DURATIONS))
            self.workload.run(2)

        self.end_faults()
        self.expect("agreement", self.try_to_settle)
        self.check_logs()

        if self.random.random() < 0.6:
            self.workload.restore_services()
        machine = self.random.choice(self.cluster.machines)
        has_unfinished_revocation = self.faults.has_unfinished_revocation or self.faults.has_exposed_key
        self.expect("correct status", lambda: compare_status(self.cluster, machine, has_unfinished_revocation))

    def end_faults(self) -> None:
        self.cluster.network.heal()
        for machine in self.cluster.machines:
            machine.free_disk()
            machine.send(signal.SIGCONT)
        self.cluster.start([machine for machine in self.cluster.machines if not machine.process])

    def try_to_settle(self) -> list[str]:
        """Settles the ledger if all agents agree on values that it allows. Otherwise returns the problems."""
        values = self.cluster.admin.values()
        problems = compare_views(self.cluster, values) or list(self.ledger.violations(values))
        if not problems:
            self.ledger.settle(values)
        return problems

    def expect(self, what: str, find_problems: Callable[[], list[str]]) -> None:
        began = time.monotonic()
        problems = lasting_problems(find_problems, self.deadline)
        heading = f"round {self.number}: no {what} within {self.deadline} s"
        assert not problems, "\n    ".join([heading, *problems[:PROBLEMS_SHOWN]])
        self.journal.note(f"{what} after {time.monotonic() - began:.1f} s")

    def check_logs(self) -> None:
        for machine in self.cluster.machines + self.cluster.gone:
            text = machine.log()[self.log_lengths[machine] :]
            self.log_lengths[machine] += len(text)
            assert "panicked" not in text, f"round {self.number}: {machine} has panicked"

            errors = [line for line in text.splitlines() if "[ERR" in line]
            if len(errors) > ERRORS_MAX:
                self.journal.warn(f"{machine} has logged {len(errors)} errors, such as {errors[-1]}")
