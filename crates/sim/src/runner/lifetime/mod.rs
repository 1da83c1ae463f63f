//! The life of a cluster's values in minutes: leaves under writes, restored disks, foreign clusters, clocks that jump,
//! and deletions that are forgotten during partitions.
//!
//! It follows each scenario with replicated state, in a cluster of its own. Its rules: no confirmed write is lost
//! silently, no deleted key returns, and no foreign value gets in by itself. `disks.rs` gives a cluster another life.

pub(crate) mod audit;
pub(crate) mod disks;
mod ledger;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serfdom_proto::serf::state::{Decision, Stored, Write};
use serfdom_proto::serf::{self, Command, Config, Event, Node, Outcome, Status};
use serfdom_proto::swim::{CommandId, Instant, Notice, Rng, Severity, Suppressed, Topic};

use self::audit::Audit;
use self::ledger::Ledger;
use super::{TraceEvent, Tracer};
use crate::check::{Verdict, Violation, ensure};
use crate::{NodeIndex, Scenario, Sim, random};

const SECOND: Duration = Duration::from_secs(1);
/// The date at which the clocks begin, so that they can be set back.
const EPOCH: Instant = Instant::from_nanos(1_800_000_000_000_000_000);
/// Most partitions outlast it.
const RETENTION: Duration = Duration::from_secs(4);
/// The `reconnect_timeout` of a forgetful scenario.
const SHORT_EXPIRY: Duration = Duration::from_secs(20);
/// The steps of a clock, in seconds.
const CLOCK_STEPS: [i64; 7] = [0, 0, 5, -5, 3600, -3600, 365 * 86_400];
/// Time in which all nodes must agree after the faults have ended.
const AGREEMENT: Duration = Duration::from_secs(90);
const FOREIGN_KEY: &str = "foreign";

struct Life<'a> {
    sim: Sim,
    rng: Rng,
    /// The nodes of the cluster. Two further ones are a foreign cluster, if the simulation has them.
    nodes: usize,
    ledger: Ledger,
    /// The disks that each write asks for. With 0, the audit is unused.
    write_disks: usize,
    audit: Audit,
    backups: BTreeMap<NodeIndex, Stored>,
    /// The number of deletions that the process of each node has forgotten.
    forgotten: BTreeMap<NodeIndex, u64>,
    /// The command that is being waited for, and its outcome.
    awaited: Option<(CommandId, Option<Outcome>)>,
    tracer: Tracer<'a>,
}

/// Runs the life that belongs to the seed of a scenario.
pub(super) fn run(scenario: &Scenario, tracer: Tracer<'_>) -> Verdict {
    let mut rng = random(scenario.seed, 0x6c69_6665, 0);
    let nodes = 3 + rng.below(3);
    let has_foreign = rng.below(3) == 0 && !scenario.forgetful;

    let mut sim = Sim::new(scenario.seed);
    sim.network.link = scenario.link;
    for at in 0..nodes + if has_foreign { 2 } else { 0 } {
        let config = Config {
            stored_state: Some(Stored::default()),
            snapshot: scenario.files.then(|| serf::snapshot::Replay::new(false).finish()),
            reconnect_timeout: if scenario.forgetful { SHORT_EXPIRY } else { 86_400 * SECOND },
            awaits_join: true,
            deletion_retention: RETENTION,
            deletions_kept: 0,
            ..Sim::lan(at)
        };
        sim.add_with_clock(config, EPOCH).expect("the LAN profile is valid");
    }

    Life::new(sim, rng, nodes, tracer).run()
}

impl<'a> Life<'a> {
    fn new(sim: Sim, rng: Rng, nodes: usize, tracer: Tracer<'a>) -> Self {
        Self {
            sim,
            rng,
            nodes,
            ledger: Ledger::default(),
            write_disks: 0,
            audit: Audit::default(),
            backups: BTreeMap::new(),
            forgotten: BTreeMap::new(),
            awaited: None,
            tracer,
        }
    }

    fn run(&mut self) -> Verdict {
        self.note(0, format_args!("a new cluster begins"));
        // Nodes write before their first join.
        self.write(self.nodes)?;
        self.put(0)?;
        self.agree()?;
        self.add_foreign_cluster()?;

        for _ in 0..2 {
            for _ in 0..4 + self.rng.below(8) {
                self.write(6)?;
                self.disturb()?;
                let longest = [SECOND / 10, SECOND, 8 * SECOND, 25 * SECOND][self.rng.below(4)];
                let pause = self.rng.duration(longest);
                self.wait(pause)?;
            }
            self.agree()?;
        }
        self.end_foreign_cluster()
    }

    fn note(&mut self, at: NodeIndex, text: fmt::Arguments<'_>) {
        let notice = Notice::new(Severity::Info, Topic::Membership, text, Suppressed::default());
        (self.tracer)(self.sim.now(), TraceEvent::Event(at, &Event::Notice(notice)));
    }

    fn wait(&mut self, time: Duration) -> Verdict {
        let until = self.sim.now() + time;
        while let Some((at, event)) = self.advance(until) {
            (self.tracer)(self.sim.now(), TraceEvent::Event(at, &event));
            match event {
                Event::Done { id, outcome } => {
                    if self.write_disks > 0 {
                        self.audit.end_write(&self.sim, &mut self.ledger, at, id, &outcome)?;
                    }
                    self.ledger.end_write(id, outcome == Outcome::Ok);
                    if let Some((_, result)) = self.awaited.as_mut().filter(|(awaited, _)| *awaited == id) {
                        *result = Some(outcome);
                    }
                }
                Event::ValueChanged(key) if self.has_foreign_cluster() => {
                    let is_own = (key == *FOREIGN_KEY) == (at >= self.nodes);
                    ensure!(is_own, [at], "{at} has taken '{key}' from another cluster");
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Like [`Sim::advance`], but it also watches the nodes forget deletions, which no event reports.
    fn advance(&mut self, until: Instant) -> Option<(NodeIndex, Event)> {
        loop {
            if let Some(event) = self.sim.take_event() {
                return Some(event);
            }
            if !self.sim.step(until) {
                return None;
            }

            let at = self.sim.last_recipient();
            let forgotten = self.sim.node(at).map_or(0, |node| node.stats().deletions_forgotten);
            let before = self.forgotten.insert(at, forgotten).unwrap_or_default();
            if forgotten > before && self.has_expired_peers(at) {
                self.ledger.record_forgetting_without_expired();
            }
        }
    }

    /// Whether a node has stopped counting a peer, because that has been away for the short `reconnect_timeout`.
    fn has_expired_peers(&self, at: NodeIndex) -> bool {
        let Some(node) = self.sim.node(at) else { return false };
        let alive = (0..self.nodes).filter(|of| self.sim.status(at, *of) == Status::Alive).count();
        node.config().reconnect_timeout == SHORT_EXPIRY && alive + node.absent_members().len() < self.nodes
    }

    /// Runs a command to its end.
    fn execute(
        &mut self,
        at: NodeIndex,
        command: impl FnOnce(CommandId) -> Command,
    ) -> Result<bool, Violation> {
        self.awaited = Some((self.sim.command(at, command), None));
        let end = self.sim.now() + 60 * SECOND;
        loop {
            self.wait(SECOND / 100)?;
            if let Some((_, outcome)) = self.awaited.take_if(|(_, outcome)| outcome.is_some()) {
                return Ok(outcome == Some(Outcome::Ok));
            }
            ensure!(self.sim.now() < end, [at], "a command of {at} does not end");
        }
    }

    // Writes

    /// Begins up to this many writes at random nodes.
    fn write(&mut self, count_max: usize) -> Verdict {
        for _ in 0..self.rng.below(count_max + 1) {
            let at = self.rng.below(self.nodes);
            let keys = self.ledger.changeable(&self.sim, at);
            match keys.get(self.rng.below(2 * keys.len())) {
                Some(key) => {
                    let is_deletion = self.rng.below(4) != 0;
                    self.begin_write(at, key.clone(), is_deletion);
                }
                None => self.put(at)?,
            }
        }
        self.wait(Duration::ZERO)
    }

    fn put(&mut self, at: NodeIndex) -> Verdict {
        self.begin_write(at, format!("k{}", self.ledger.len()), false);
        self.wait(Duration::ZERO)
    }

    fn begin_write(&mut self, at: NodeIndex, key: String, is_deletion: bool) {
        if !self.sim.is_live(at) || (self.write_disks > 0 && !self.takes_writes(at)) {
            return;
        }

        let version = self.ledger.begin_write(&key, is_deletion);
        let verb = if is_deletion { "deletes" } else { "sets" };
        self.note(at, format_args!("version {version} {verb} '{key}'"));

        // The larger value does not fit into a datagram.
        let value = vec![version as u8; [1, 1, 1, 2000][self.rng.below(4)]];
        let write = if is_deletion { Write::delete(&key) } else { Write::put(&key, value) };
        let write = write.with_disks(self.write_disks);
        let id = self.sim.command(at, |id| Command::Write { id, write });
        self.ledger.await_outcome(id, key, version);
    }

    // Faults, and the work of operators

    fn disturb(&mut self) -> Verdict {
        let at = self.rng.below(self.nodes);
        match self.rng.below(12) {
            0..3 => {
                let bits = self.rng.next_u32();
                self.note(at, format_args!("the cluster splits: {:05b}", bits % 32));
                self.sim.network.partitions = (0..self.nodes).map(|at| (at, bits >> at & 1)).collect();
            }
            3 => {
                self.note(at, format_args!("the network heals"));
                self.sim.network.heal();
            }
            4 => {
                self.note(at, format_args!("is killed"));
                self.sim.kill(at);
            }
            5 | 6 => self.start(at),
            7 if self.has_cluster_disk(at) => _ = self.backups.insert(at, self.sim.state_disk(at).content()),
            8 if self.can_spare_disk(at) => {
                if let Some(backup) = self.backups.get(&at).cloned() {
                    self.note(at, format_args!("gets an old disk"));
                    self.replace_disk(at, backup, false);
                }
            }
            9 if self.sim.is_live(at) && self.can_spare_disk(at) => return self.leave_under_writes(at),
            _ => {
                let step = CLOCK_STEPS[self.rng.below(CLOCK_STEPS.len())];
                self.note(at, format_args!("its clock is {step} s ahead; all others are right"));
                for other in 0..self.nodes {
                    self.sim.step_clock(other, if other == at { step * 1_000_000_000 } else { 0 });
                }
            }
        }
        Ok(())
    }

    fn has_cluster_disk(&self, at: NodeIndex) -> bool {
        self.sim.state_disk(at).is_complete()
    }

    /// Most nodes keep a disk of the cluster. Otherwise the new ones are a majority, and rightly begin another cluster. So
    /// do new nodes that reach only each other: unlike an agent's join list, a single join does not count silent seeds.
    fn can_spare_disk(&self, at: NodeIndex) -> bool {
        let side = |at: &NodeIndex| self.sim.network.partitions.get(at);
        let others = || (0..self.nodes).filter(|other| *other != at);
        let near: Vec<_> = others().filter(|other| side(other) == side(&at)).collect();

        2 * others().filter(|other| self.has_cluster_disk(*other)).count() > self.nodes
            && (near.is_empty()
                || near.iter().any(|other| self.sim.is_up(*other) && self.has_cluster_disk(*other)))
    }

    fn start(&mut self, at: NodeIndex) {
        self.note(at, format_args!("starts"));
        self.sim.start(at).expect("the LAN profile is valid");
        self.join(at);
    }

    fn join(&mut self, at: NodeIndex) {
        let peers = (0..self.nodes).filter(|other| *other != at).map(|other| self.sim.peer(other)).collect();
        self.sim.command(at, |id| Command::Join { id, peers, ignore_old: true });
    }

    /// Restarts a node with another disk. `is_safe` means that peers must have all of the former one.
    fn replace_disk(&mut self, at: NodeIndex, content: Stored, is_safe: bool) {
        self.sim.kill(at);
        self.ledger.collect_dropped(&self.sim, at);
        self.ledger.lose_vote(&self.sim, at, self.nodes);
        if !is_safe {
            self.ledger.lose_disk(&self.sim, at, self.nodes);
        }
        self.sim.state_disk_mut(at).restore(content);
        self.start(at);
    }

    /// A node leaves right after its writes, and a new machine takes its name.
    fn leave_under_writes(&mut self, at: NodeIndex) -> Verdict {
        for _ in 0..3 {
            self.put(at)?;
        }
        self.note(at, format_args!("leaves"));
        let is_handed_over = self.execute(at, |id| Command::HandOver { id })?;

        // A node that lists no live peer is the last of its cluster.
        let has_peer = (0..self.nodes).any(|peer| peer != at && self.sim.status(at, peer) == Status::Alive);
        self.execute(at, |id| Command::Leave { id })?;
        self.replace_disk(at, Stored::default(), is_handed_over && has_peer);
        Ok(())
    }

    /// Ends all faults, and checks the rules when the nodes agree.
    fn agree(&mut self) -> Verdict {
        self.note(0, format_args!("all faults end"));
        self.sim.network.heal();
        for at in 0..self.nodes {
            if self.sim.is_up(at) { self.sim.step_clock(at, 0) } else { self.start(at) }
        }

        self.await_agreement()?;
        self.check_ledger(0)
    }

    fn check_ledger(&mut self, at: NodeIndex) -> Verdict {
        for other in 0..self.nodes {
            self.ledger.collect_dropped(&self.sim, other);
        }
        self.ledger.check(&self.sim, at)
    }

    /// Waits until the nodes have the same values and the same lineage, also on their disks.
    fn await_agreement(&mut self) -> Verdict {
        let end = self.sim.now() + AGREEMENT;
        loop {
            let view = |at: NodeIndex| {
                let node = self.sim.node(at)?;
                let status = node.values_status();
                let is_stored =
                    self.sim.state_disk(at).content().values.len() == status.keys + status.deletions;
                let is_ready = status.is_confirmed && is_stored && node.gauges().failed == 0;
                is_ready.then_some((status.cluster?, status.forgotten_until, node.state_digests()[0]))
            };
            let Some(late) = (0..self.nodes).find(|at| view(*at).is_none() || view(*at) != view(0)) else {
                return Ok(());
            };
            let status = self.sim.node(late).map(Node::values_status);
            ensure!(self.sim.now() < end, [late], "{late} does not agree with its cluster: {status:?}");

            // Without two thirds of the members or a seed on one side, a new node follows neither cluster.
            let is_waiting = |at| self.sim.node(at).is_some_and(Node::awaits_values);
            if self.has_foreign_cluster()
                && self.sim.now() + AGREEMENT / 2 > end
                && (0..self.nodes).any(is_waiting)
            {
                return self.end_foreign_cluster();
            }

            // As `retry_join` does.
            for at in 0..self.nodes {
                if (0..self.nodes).any(|peer| self.sim.status(at, peer) != Status::Alive) {
                    self.join(at);
                }
            }
            self.wait(SECOND)?;
        }
    }

    // A foreign cluster

    fn has_foreign_cluster(&self) -> bool {
        self.sim.node_count() > self.nodes
    }

    fn add_foreign_cluster(&mut self) -> Verdict {
        if !self.has_foreign_cluster() {
            return Ok(());
        }

        let (first, second) = (self.nodes, self.nodes + 1);
        self.execute(first, |id| Command::Write { id, write: Write::put(FOREIGN_KEY, [1]) })?;
        for _ in 0..30 {
            let is_settled =
                |at| self.sim.node(at).is_some_and(|node| node.values_status().cluster.is_some());
            if is_settled(first) && is_settled(second) {
                break;
            }
            self.sim.join(second, first);
            self.wait(SECOND)?;
        }

        self.note(first, format_args!("joins with its foreign cluster"));
        self.sim.join(first, 0);
        self.wait(10 * SECOND)
    }

    /// An operator merges the foreign values, or discards them.
    fn end_foreign_cluster(&mut self) -> Verdict {
        if !self.has_foreign_cluster() {
            return Ok(());
        }

        let first = self.nodes;
        self.nodes += 2;
        (first..self.nodes).for_each(|at| self.join(at));
        self.wait(10 * SECOND)?;

        // The foreign cluster is the larger one if most of the other have lost their disks.
        let is_apart = self.sim.node(first).is_some_and(|node| node.values_status().is_apart);
        let decision = if is_apart && self.rng.below(2) == 0 { Decision::Discard } else { Decision::Merge };
        self.note(first, format_args!("an operator decides: {decision:?}"));
        ensure!(
            self.execute(first, |id| Command::Decide { id, decision })?,
            [first],
            "{first} refuses the decision"
        );
        self.await_agreement()?;

        let is_shown =
            self.sim.node(0).is_some_and(|node| node.value(FOREIGN_KEY).is_ok_and(|value| value.is_some()));
        let is_saved = !self.sim.state_disk(first).dropped().is_empty();
        ensure!(
            is_shown == (decision == Decision::Merge),
            [0],
            "the foreign value is wrong after {decision:?}"
        );
        ensure!(is_shown || is_saved, [first], "{first} has silently lost its value");
        self.check_ledger(first)
    }
}
