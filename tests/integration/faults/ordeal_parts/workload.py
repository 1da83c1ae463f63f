"""The ordinary work that goes on during faults: writes, failing checks, drains, registrations and commands."""

from dataclasses import dataclass
from random import Random

from testbed.cluster import Cluster
from testbed.machine import Machine, Response

from ordeal_parts.journal import Journal
from ordeal_parts.ledger import KEYS, Ledger, Write


@dataclass
class Workload:
    cluster: Cluster
    random: Random
    ledger: Ledger
    journal: Journal

    def run(self, steps: int) -> None:
        actions = [self.write, self.toggle_health, self.toggle_drain, self.toggle_job]
        for action in self.random.choices(actions, weights=[9, 1, 1, 1], k=steps):
            # On a full disk, a drain or a deregistration lasts only until the agent stops.
            is_stored = action in (self.toggle_drain, self.toggle_job)
            if machines := [it for it in self.cluster.running if not (is_stored and it.has_full_disk)]:
                action(self.random.choice(machines))

    def write(self, machine: Machine) -> None:
        self.journal.counts["writes"] += 1
        key = self.random.choice(KEYS)
        copies = self.random.choice((1, 1, 1, 2))
        value = None if self.random.random() < 0.3 else f"v{self.journal.counts['writes']}"

        is_confirmed = self.change(machine, f"/v1/kv/{key}?copies={copies}", value, needs_peer=copies > 1)
        self.journal.counts["confirmed writes"] += is_confirmed
        self.ledger.writes[key].append(Write(value, machine, copies if is_confirmed else 0))

    def toggle_health(self, machine: Machine) -> None:
        machine.set_healthy(not machine.is_healthy)
        self.journal.record(f"{machine}: healthy={machine.is_healthy}")

    def toggle_drain(self, machine: Machine) -> None:
        machine.is_drained ^= self.change(machine, "/v1/local/drain", None if machine.is_drained else "")

    def toggle_job(self, machine: Machine) -> None:
        body = None if machine.has_job else '{"name": "job", "port": 9}'
        machine.has_job ^= self.change(machine, "/v1/local/services/job", body)

    def restore_services(self) -> None:
        for machine in self.cluster.machines:
            machine.set_healthy(True)
            if machine.is_drained:
                self.toggle_drain(machine)

    def change(self, machine: Machine, path: str, body: str | None, needs_peer: bool = False) -> bool:
        """Puts the body, or deletes if there is none. Returns whether the agent has confirmed the change."""
        method = "DELETE" if body is None else "PUT"
        response = machine.http(method, path, body)
        line = self.journal.record(f"{machine}: {method} {path} {body or ''}: {response.status} {response.body}")

        is_confirmed = response.status // 100 == 2
        may_fail = needs_peer or machine.has_full_disk or awaits_role(response)
        assert is_confirmed or may_fail, f"a local change was refused: {line}"
        return is_confirmed

    def command(self, machine: Machine, name: str, arguments: str = "") -> str:
        """Runs a command that may refuse, because a member is absent or a fault is under way. Returns the text of a refusal."""
        if machine not in self.cluster.running:
            return ""

        result = machine.attempt(f"{name} {arguments}")
        output = result.stdout + result.stderr
        assert result.returncode >= 0 and "panicked" not in output, f"serf {name} has crashed: {output}"
        self.journal.counts[f"{name} {'refused' if result.returncode else 'done'}"] += 1
        self.journal.note(f"{machine}: serf {name} {arguments}: {output[-300:] if result.returncode else 'ok'}")
        return output if result.returncode else ""


def awaits_role(response: Response) -> bool:
    """A new machine cannot write until it has received its role from a peer."""
    return response.status == 503 and "has not arrived yet" in response.body
