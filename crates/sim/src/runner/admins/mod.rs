//! Two admins revoke, change roles and collect while members write. An admin may lag, be reinstalled, race the other one,
//! or die at any step of its command.
//!
//! Its rules: no confirmed write is lost, a member that lacks one says so, and a member that has a revocation accepts no
//! new write from that sender. Adopting the retained values must then leave all members equal.

mod ledger;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::state::{Stored, Write};
use serfdom_proto::serf::trust::{AdminKey, Credential, Right, Role, Room};
use serfdom_proto::serf::{Command, Config, Event, Node, Status};
use serfdom_proto::swim::{CommandId, Notice, Rng, Severity, Suppressed, Topic};

use self::ledger::Ledger;
use super::{Completed, SECOND, TraceEvent, Tracer, catch_panic};
use crate::check::{Verdict, Violation, ensure};
use crate::{ModelSignatures, NodeIndex, Sim, Stall, random};

/// The first nodes have the role `admin`.
const ADMINS: usize = 2;
/// One admin, and one member with the role `app`.
const REVOCABLE: [NodeIndex; 2] = [1, 2];
/// Time in which a rule for a cluster at rest must hold. It covers the longest pause between repairs.
const RECOVERY: Duration = Duration::from_secs(120);

struct Admins<'a> {
    sim: Sim,
    rng: Rng,
    key: AdminKey,
    ledger: Ledger,
    /// The nodes whose revocation has begun.
    revoked: BTreeSet<NodeIndex>,
    /// Those of them that a new gossip key has shut out by now.
    shut_out: BTreeSet<NodeIndex>,
    tracer: Tracer<'a>,
}

/// Runs the scenario with admin commands that belongs to a seed.
///
/// # Errors
///
/// The first broken rule. A panic during the run breaks a rule as well.
pub fn run_admins(seed: u64, tracer: Option<Tracer<'_>>) -> Result<Completed, Violation> {
    let mut admins = Admins {
        sim: Sim::new(seed),
        rng: random(seed, 0x6164_6d69, 0),
        key: AdminKey::new(&ModelSignatures, &[0; 32]),
        ledger: Ledger::default(),
        revoked: BTreeSet::new(),
        shut_out: BTreeSet::new(),
        tracer: if let Some(tracer) = tracer { tracer } else { &mut |_, _| {} },
    };

    catch_panic(|| admins.run())?;
    let sim = admins.sim;
    Ok(Completed::of(&sim))
}

impl Admins<'_> {
    fn run(&mut self) -> Verdict {
        for _ in 0..4 + self.rng.below(2) {
            self.add_member();
        }
        self.wait(SECOND)?;
        self.define_role(0, true);
        self.await_rest(|_, _| Ok(()))?;
        // As in a roll-out, this lets a member leave the audit mode.
        self.collect(0);
        self.wait(SECOND)?;

        for round in 0..2 {
            // All members have all values now, so the lost disk has no last copy.
            if round > 0 && self.rng.below(2) == 0 {
                self.reinstall_admin()?;
            }
            for _ in 0..6 + self.rng.below(12) {
                self.take_turn()?;
            }
            self.recover()?;
        }
        Ok(())
    }

    fn credential(&self, at: NodeIndex) -> Credential {
        let role = if at < ADMINS { Role::ADMIN } else { "app" };
        let name = Sim::lan(at).gossip.name.to_string();
        self.key.invite(&name, role, &[at as u8 + 1; 32]).expect("the names are valid")
    }

    fn add_member(&mut self) {
        let at = self.sim.node_count();
        let config = Config {
            credential: Some(self.credential(at)),
            // A job on this member can write beyond its role, until its next start.
            trust_audit: at == 3 && self.rng.below(3) == 0,
            stored_state: Some(Stored::default()),
            snapshot: Some(Replay::new(false).finish()),
            awaits_join: at > 0,
            ..Sim::lan(at)
        };
        self.sim.add(config).expect("the invitation fits");
        self.sim.join(at, 0);
    }

    /// The nodes that stay in the cluster.
    fn members(&self) -> Vec<NodeIndex> {
        (0..self.sim.node_count()).filter(|at| !self.revoked.contains(at)).collect()
    }

    fn note(&mut self, at: NodeIndex, text: fmt::Arguments<'_>) {
        let notice = Notice::new(Severity::Info, Topic::Membership, text, Suppressed::default());
        (self.tracer)(self.sim.now(), TraceEvent::Event(at, &Event::Notice(notice)));
    }

    fn wait(&mut self, time: Duration) -> Verdict {
        let until = self.sim.now() + time;
        while let Some((at, event)) = self.sim.advance(until) {
            (self.tracer)(self.sim.now(), TraceEvent::Event(at, &event));
            self.ledger.record_event(&self.sim, at, &event)?;
        }
        Ok(())
    }

    /// The short pauses end within a command, whose steps take a few milliseconds each.
    fn pause(&mut self) -> Verdict {
        let longest = [SECOND / 100, SECOND / 30, SECOND / 3, 6 * SECOND][self.rng.below(4)];
        let pause = self.rng.duration(longest);
        self.wait(pause)
    }

    fn send(&mut self, at: NodeIndex, write: Write) -> CommandId {
        self.sim.command(at, |id| Command::Write { id, write })
    }

    fn take_turn(&mut self) -> Verdict {
        self.disturb();
        self.write_some()?;

        let admin = self.rng.below(ADMINS);
        self.run_command(admin);
        if self.rng.below(3) == 0 {
            self.run_command(1 - admin);
        }

        self.pause()?;
        if self.rng.below(5) == 0 {
            self.note(admin, format_args!("is killed"));
            self.sim.kill(admin);
        }
        self.write_some()?;
        self.pause()
    }

    fn write_some(&mut self) -> Verdict {
        for _ in 0..self.rng.below(4) {
            let at = self.rng.below(self.sim.node_count());
            let key = format!("{}/{}", ["app", "extra"][self.rng.below(2)], self.rng.below(8));
            let is_deletion = self.rng.below(4) == 0;
            self.write(at, key, is_deletion)?;
        }
        Ok(())
    }

    fn write(&mut self, at: NodeIndex, key: String, is_deletion: bool) -> Verdict {
        if !self.sim.is_responsive(at) {
            return Ok(());
        }
        let serial = self.ledger.next_serial();
        self.note(
            at,
            format_args!("write {serial} {} '{key}'", if is_deletion { "deletes" } else { "sets" }),
        );

        let write = if is_deletion { Write::delete(&key) } else { Write::put(&key, serial.to_string()) };
        let copies = 1 + self.rng.below(2);
        let command = self.send(at, write.with_copies(copies));
        self.ledger.begin_write(&self.sim, command, self.credential(at).invitation().id, key, is_deletion);

        // A write gets its stamp when the disk is free. After this time, the stamps have the order of the serials.
        self.wait(2 * crate::disk::WRITE_TIME)
    }

    fn disturb(&mut self) {
        let (at, admin) = (self.rng.below(self.sim.node_count()), self.rng.below(ADMINS));
        match self.rng.below(10) {
            0 => {
                let bits = self.rng.next_u32();
                self.note(at, format_args!("the cluster splits: {:06b}", bits % 64));
                self.sim.network.partitions =
                    (0..self.sim.node_count()).map(|at| (at, bits >> at & 1)).collect();
            }
            1 => {
                self.note(admin, format_args!("is cut off"));
                self.sim.network.partitions = [(admin, 1)].into();
            }
            2..5 => {
                self.note(at, format_args!("the network heals"));
                self.sim.network.heal();
            }
            5 => self.start(at),
            6 if self.sim.is_responsive(admin) => {
                self.note(admin, format_args!("is frozen"));
                self.sim.stall_for(admin, Stall::Frozen, self.rng.duration(SECOND));
            }
            _ if !self.sim.is_up(admin) => self.start(admin),
            _ => {}
        }
    }

    fn start(&mut self, at: NodeIndex) {
        if self.shut_out.contains(&at) {
            return;
        }
        self.note(at, format_args!("starts"));
        let result =
            self.sim.start_with(at, |config| (config.awaits_join, config.trust_audit) = (true, false));
        assert!(result.is_ok() || self.revoked.contains(&at), "{result:?}");
        self.join(at);
    }

    fn join(&mut self, at: NodeIndex) {
        let peers =
            self.members().into_iter().filter(|peer| *peer != at).map(|peer| self.sim.peer(peer)).collect();
        self.sim.command(at, |id| Command::Join { id, peers, ignore_old: false });
    }

    /// The file of the first admin has no seeds, so the empty node takes itself for the whole cluster.
    fn reinstall_admin(&mut self) -> Verdict {
        self.note(0, format_args!("is reinstalled"));
        self.sim.kill(0);
        self.sim.wipe(0);
        self.sim.network.partitions = [(0, 1)].into();
        self.sim.start_with(0, |config| config.awaits_join = false).expect("the invitation fits");

        self.write(0, "test".into(), true)?;
        self.collect(0);
        self.pause()
    }

    fn run_command(&mut self, admin: NodeIndex) {
        match self.rng.below(8) {
            0 => {
                let target = REVOCABLE[self.rng.below(REVOCABLE.len())];
                self.revoke(admin, target);
            }
            1 | 2 => self.define_role(admin, false),
            3 | 4 => self.define_role(admin, true),
            5 => {
                let member = self.rng.below(self.sim.node_count());
                self.adopt(admin, member);
            }
            _ => self.collect(admin),
        }
    }

    fn revoke(&mut self, admin: NodeIndex, target: NodeIndex) {
        self.note(admin, format_args!("revokes {target}"));
        self.revoked.insert(target);
        self.send(admin, Write::record(self.key.revoke(self.credential(target).invitation().id)));
    }

    fn define_role(&mut self, admin: NodeIndex, is_wide: bool) {
        self.note(admin, format_args!("defines the role, wide: {is_wide}"));
        let role = Role::new("app").with(Right::Value, if is_wide { "*" } else { "app/*" });
        let stamp = self.sim.now().as_nanos() + admin as u64;
        self.send(admin, Write::record(self.key.define_role(&role, stamp).expect("the role is valid")));
    }

    fn collect(&mut self, admin: NodeIndex) {
        // The retention only has to outlast a write to a disk.
        let until = (self.sim.now() - SECOND / 10).as_nanos();
        let Some(node) = self.sim.node(admin) else { return };

        let mut writes = Vec::new();
        if self.rng.below(4) == 0 {
            // The command of version 0.3.
            let floor = node.plan_collection(until).map(|(stamp, keys)| self.key.collect(stamp, &keys));
            writes.extend(floor.map(|floor| Write::record_with(floor, None, false)));
        } else {
            let floor = node.current_floor().map(|(stamp, keys)| self.key.collect(stamp, &keys));
            writes.extend(floor.map(|floor| Write::record_with(floor, None, true)));
            let next = node.plan_forgetting(until, Room::default()).expect("all are upgraded");
            writes.extend(next.map(|(number, deletions)| Write::record(self.key.forget(number, &deletions))));
        }

        self.note(admin, format_args!("collects"));
        for write in writes {
            self.send(admin, write);
        }
    }

    fn adopt(&mut self, admin: NodeIndex, member: NodeIndex) {
        let entries: Vec<_> =
            self.sim.node(member).into_iter().flat_map(|node| node.retained_values("")).collect();
        if !entries.is_empty() && !self.revoked.contains(&member) {
            self.note(admin, format_args!("adopts {} values of {member}", entries.len()));
            self.send(admin, Write::adopt(entries));
        }
    }

    /// Ends all faults, adds a new member, and checks the rules before and after the admin has finished its work.
    fn recover(&mut self) -> Verdict {
        (self.tracer)(self.sim.now(), TraceEvent::Rest);
        self.sim.network.heal();
        self.wait(SECOND)?;
        self.revoked.iter().for_each(|at| self.sim.kill(*at));
        self.shut_out.clone_from(&self.revoked);
        for at in self.members() {
            if self.sim.node(at).is_none_or(|node| node.config().trust_audit) {
                self.start(at);
            }
        }
        for at in self.revoked.clone() {
            let name = self.sim.name(at);
            self.sim.command(0, |id| Command::ForceLeave { id, name, prune: true });
        }
        self.add_member();
        self.await_rest(|admins, members| admins.ledger.check_kept(&admins.sim, members))?;

        for target in self.revoked.clone() {
            self.revoke(0, target);
        }
        self.wait(10 * SECOND)?;
        self.await_rest(|admins, _| admins.check_revocations())?;

        for member in self.members() {
            self.adopt(0, member);
        }
        self.await_rest(|admins, members| admins.ledger.check_equal(&admins.sim, members))?;
        self.wait(SECOND)
    }

    fn check_revocations(&self) -> Verdict {
        for &at in &self.revoked {
            let id = self.credential(at).invitation().id;
            ensure!(
                self.sim.nodes().all(|node| node.is_revoked(id)),
                [0],
                "repeating the command has not revoked {at}"
            );
        }
        Ok(())
    }

    /// Waits until the members agree, and a rule holds.
    fn await_rest(&mut self, rule: impl Fn(&Self, &[NodeIndex]) -> Verdict) -> Verdict {
        let (members, end) = (self.members(), self.sim.now() + RECOVERY);
        loop {
            self.wait(SECOND)?;
            let verdict = self.check_agreement(&members).and_then(|()| rule(self, &members));
            if verdict.is_ok() || self.sim.now() >= end {
                return verdict;
            }

            // As `retry_join` does.
            for &at in &members {
                if members.iter().any(|peer| self.sim.status(at, *peer) != Status::Alive) {
                    self.join(at);
                }
            }
        }
    }

    fn check_agreement(&self, members: &[NodeIndex]) -> Verdict {
        let view =
            |node: &Node| (node.values_status().is_confirmed, node.records_digest(), node.state_digests());
        let first = self.sim.node(0).map(view).filter(|(is_confirmed, ..)| *is_confirmed);
        for &at in members {
            ensure!(self.sim.node(at).map(view) == first, [0, at], "{at} does not agree with its cluster");
        }
        Ok(())
    }
}
