"""The faults of a round. The admin never loses its disk, and the seeds keep their addresses."""

import json
import shutil
import signal
import time
from pathlib import Path

from testbed.cluster import SEED_COUNT, SITES
from testbed.machine import Machine

from ordeal_parts.polling import lasting_problems
from ordeal_parts.workload import Workload


class Faults:
    """Each public method is a fault. A change of their order changes the meaning of all seeds."""

    def __init__(self, workload: Workload) -> None:
        self.cluster = workload.cluster
        self.random = workload.random
        self.ledger = workload.ledger
        self.note = workload.journal.note
        self.command = workload.command
        self.has_unfinished_revocation = False
        self.has_exposed_key = False
        self.counts = workload.journal.counts
        # The fault that is being played.
        self.current = ""

    def _took_effect(self) -> None:
        self.counts[f"effect of {self.current}"] += 1

    def _run(self, machine: Machine, name: str, arguments: str = "") -> str:
        """Like `command`, and counts a success as the effect of the current fault."""
        refusal = self.command(machine, name, arguments)
        if machine in self.cluster.running and not refusal:
            self._took_effect()
        return refusal

    def kill(self) -> None:
        self.cluster.stop(self._pick("kill -9"))

    def term(self) -> None:
        self.cluster.stop(self._pick("SIGTERM"), signal.SIGTERM)

    def leave(self) -> None:
        self.cluster.stop(self._pick("leave"), signal.SIGINT)

    def freeze(self) -> None:
        for machine in self._pick("SIGSTOP"):
            machine.send(signal.SIGSTOP)

    def reboot(self) -> None:
        how = self.random.choice((signal.SIGINT, signal.SIGKILL))
        self.cluster.reboot(self._pick(f"reboot with {how.name}"), how)

    def restart(self) -> None:
        for machine in self._choose("restart up to three of")[:3]:
            self._run(machine, "restart", "-timeout=15s")

    def restart_cluster(self) -> None:
        batch = 1 + len(self.cluster.machines) // 10
        self._run(self.cluster.admin, "restart -cluster", f"-timeout=15s -at-a-time={batch}")

    def churn(self) -> None:
        self._replace(self._pick("replace", spare=SEED_COUNT))

    def reuse(self) -> None:
        self._replace(self._pick("replace at the same address", spare=SEED_COUNT), same_address=True)

    def burst(self) -> None:
        count = self.random.randint(2, min(20, len(self.cluster.machines)))
        extra = [self.cluster.add("spot") for _ in range(count)]
        self.note(f"scale out by {extra}, and in again without a leave")
        self.cluster.start(extra)
        time.sleep(self.random.choice((0, 5)))
        self.cluster.destroy(extra)
        self._took_effect()

    def move(self) -> None:
        for machine in self._pick("new address for", spare=SEED_COUNT):
            self.cluster.move(machine)

    def wipe(self) -> None:
        for machine in self._pick("wipe", spare=1):
            self.cluster.power_off([machine])
            shutil.rmtree(f"{machine.name}/data")
            machine.is_drained = machine.has_job = False
            machine.was_wiped = True
            self.ledger.lose_disks([machine])
            self.cluster.start([machine])

    def partition(self) -> None:
        self.cluster.cut_off(self._pick("cut off"))

    def one_way(self) -> None:
        self.cluster.cut_off(self._pick("drop all packets from"), one_way=True)

    def site(self) -> None:
        site = self.random.choice(SITES)
        machines = [machine for machine in self.cluster.machines if machine.settings.get("site") == site]
        self.note(f"cut off the site {site}: {machines}")
        self.cluster.cut_off(machines)
        if machines:
            self._took_effect()

    def blackout(self) -> None:
        lost = self._pick("power off all machines, and replace", spare=SEED_COUNT)
        self.cluster.power_off(self.cluster.machines)
        self._replace(lost)

    def rotate(self) -> None:
        if self.cluster.has_roles:
            self._run(self.cluster.admin, "keys -rotate")
        else:
            self._change_key("keys -rotate")

    def revoke(self) -> None:
        # The spot machines share an invitation, so the victim is a new machine with one of its own.
        cluster = self.cluster
        if not self._is_whole("revoke"):
            return
        victim = cluster.add()
        if cluster.has_roles:
            invitation = cluster.admin.attempt(f"invite {victim} -role=web")
            if invitation.returncode:
                self.note(f"no revocation, because `serf invite` has failed: {invitation.stderr}")
                cluster.destroy([victim])
                return
            victim.settings["identity"] = json.loads(invitation.stdout)["identity"]
        cluster.start([victim])

        command = ("revoke", victim.name) if cluster.has_roles else ("keys -rotate", f"-exclude={victim}")
        # A command that succeeds forces it to leave, and a member that was away then lists it as left.
        victim.has_left = self._change_key(*command)
        cluster.destroy([victim])

    def collect(self) -> None:
        admin = self.cluster.admin
        if self.cluster.has_roles and admin in self.cluster.running:
            before = self._deletions(admin)
            self.command(admin, "trust collect")
            if self._deletions(admin) < before:
                self._took_effect()

    def _deletions(self, machine: Machine) -> int:
        return int(json.loads(machine.attempt("kv status -format=json").stdout or "{}").get("deletions", 0))

    def lease(self) -> None:
        for machine in self._pick("new address under the running agents of", spare=SEED_COUNT):
            self.cluster.renew_lease(machine)

    def clone(self) -> None:
        """The machines have no IDs, so a clone looks like a renamed machine unless it can reach its original."""
        for original in self._choose("clone the first of", spare=1)[:1]:
            if self.cluster.network.is_cut or not Path(original.name, "data/owner").exists():
                return
            clone = self.cluster.clone(original)
            clone.is_drained = Path(clone.name, "data/snapshot.drained").exists()
            self.cluster.start([clone])
            # With the key of an old image, they meet only after the join. The next fault might destroy the original.
            if not lasting_problems(lambda clone=clone: [] if "is a clone" in clone.log() else [clone.name], 15):
                self._took_effect()

    def fill(self) -> None:
        for machine in self._pick("fill the disks of"):
            machine.fill_disk()

    def _pick(self, action: str, spare: int = 0) -> list[Machine]:
        """Like `_choose`, for a fault that always hits the chosen machines."""
        chosen = self._choose(action, spare)
        if chosen:
            self._took_effect()
        return chosen

    def _choose(self, action: str, spare: int = 0) -> list[Machine]:
        """Chooses up to half of the running machines, but none of the first `spare`."""
        pool = [machine for machine in self.cluster.running if machine not in self.cluster.machines[:spare]]
        count = self.random.randint(1, max(1, len(pool) // 2))
        chosen = self.random.sample(pool, min(len(pool), count))
        self.note(f"{action} {chosen}")
        return chosen

    def _replace(self, machines: list[Machine], same_address: bool = False) -> None:
        self.cluster.destroy(machines)
        self.ledger.lose_disks(machines)
        self.cluster.start([self.cluster.add("spot", old.host if same_address else None) for old in machines])

    def _is_whole(self, command: str) -> bool:
        """Whether all machines are there. One that is away could miss the key or retain a value, and so need an operator."""
        cluster = self.cluster

        def unlisted() -> list[str]:
            statuses = cluster.admin.statuses()
            return [machine.name for machine in cluster.machines if statuses.get(machine.name) != "alive"]

        if any(machine.has_full_disk for machine in cluster.machines):
            self.note(f"no `serf {command}`, because a disk is full")
            return False
        if cluster.network.is_cut or cluster.running != cluster.machines or lasting_problems(unlisted, 15):
            self.note(f"no `serf {command}`, because a machine is away")
            return False
        return True

    def _change_key(self, command: str, arguments: str = "") -> bool:
        """Returns whether the command has succeeded."""
        cluster = self.cluster
        if not self._is_whole(command):
            return False

        refusal = self._run(cluster.admin, command, arguments)
        # An admin with possibly stale values can only begin a revocation, because it must sign the victim's values again.
        self.has_unfinished_revocation |= command == "revoke" and "serf kv accept" in refusal
        # A member that is still joining or catching up can stop the change of the key. The next new key finishes that revocation.
        self.has_exposed_key |= "can still read all gossip" in refusal
        self.has_exposed_key &= bool(refusal)
        # With invitations, new machines keep starting with the first key, as from an old image.
        if not cluster.has_roles:
            cluster.key = json.loads(cluster.admin.read("keyring"))[0]
        return not refusal


FAULTS = [name for name in vars(Faults) if not name.startswith("_")]
