//! Writes that wait until further members have them.
//!
//! The writer sends its entry to as many members as it needs, and each replies with the stamp that it now has
//! for the key. Usually that's the stamp of the write. A higher one means that the write has lost against
//! another version, and there are two ways for that to happen.
//!
//! The other version may have been written later, perhaps in reaction to this write. Then it should win, and
//! the reply counts as a copy. Or it was written earlier, by a node whose clock is ahead. Confirming the
//! write would then report success for a value that nobody will read, so the writer *repeats* it with a stamp
//! above that version.
//!
//! Stamps can't tell these cases apart, but durations can, because they don't depend on what a clock shows.
//! The member also reports how long it has had its version. If that is longer than the write has been
//! waiting, the version was there first.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::extension::Kind;
use crate::serf::members::table::Table;
use crate::serf::replication::accepted::Accepted;
use crate::serf::replication::messages::{Copied, WireEntry, encode_for_path};
use crate::serf::replication::store::Store;
use crate::serf::replication::values::demand::Demand;
use crate::serf::replication::values::kinship::Kinship;
use crate::serf::state::entry::{Entry, is_plausible};
use crate::serf::state::write::{Durability, Operation, Repetition, Write};
use crate::swim::{CommandId, Instant, Name, TimeMap};

/// The shortest time between two attempts, whatever the probe timeout is.
const ATTEMPT_PAUSE_MIN: Duration = Duration::from_millis(10);
/// From this attempt on, every second one uses a stream: datagrams may be blocked.
const FIRST_STREAM_ATTEMPT: u32 = 3;
/// Most repetitions of a write. Two nodes with wrong clocks could otherwise outbid each other until their timeouts.
const REPETITIONS_MAX: u32 = 3;

/// The writes that wait for copies, by the ID of their messages.
#[derive(Debug, Default)]
pub(super) struct Copies {
    waiting: BTreeMap<u64, Waiting>,
    keys: BTreeMap<Name, WaitingKey>,
    /// When each write asks further members.
    attempts: TimeMap<u64>,
    /// The writes that must be stamped again.
    repeated: Vec<(CommandId, Write)>,
}

#[derive(Debug)]
struct WaitingKey {
    writes: usize,
    /// This node's last write to the key. A repetition uses this value, so that it doesn't undo a later write.
    latest: Entry,
}

#[derive(Debug)]
struct Waiting {
    command: CommandId,
    key: Name,
    durability: Durability,
    /// As of the last attempt.
    demand: Option<Demand>,
    /// The other members that have the entry.
    holders: BTreeSet<Name>,
    /// When the first attempt took effect on this node.
    began: Instant,
    end: Instant,
    attempts: u32,
    repetitions: u32,
}

impl Copies {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Completes a write that is in effect, at once or when it has its copies.
    pub(super) fn complete(&mut self, cx: &mut Context, write: Accepted) {
        let Accepted { id: command, entry, durability, timeout, repetition, .. } = write;
        let Some(entry) = entry.filter(|_| !matches!(durability, Durability::Copies(..=1))) else {
            return cx.complete(command, Outcome::Ok);
        };

        let id = cx.rng.next_u64();
        let key = entry.key.clone();
        self.keys.entry(key.clone()).or_insert(WaitingKey { writes: 0, latest: entry }).writes += 1;

        let end = cx.now() + timeout;
        let began = repetition.began.unwrap_or_else(|| cx.now());
        let (holders, repetitions) = (BTreeSet::new(), repetition.count);
        let waiting =
            Waiting { command, key, durability, demand: None, holders, began, end, attempts: 0, repetitions };
        self.waiting.insert(id, waiting);
        self.attempts.set(id, cx.now());
    }

    /// Records a write of this node that has taken effect.
    pub(super) fn record_own_write(&mut self, entry: &Entry) {
        if let Some(key) = self.keys.get_mut(&entry.key) {
            key.latest = entry.clone();
        }
    }

    fn remove(&mut self, id: u64) -> Option<Waiting> {
        let waiting = self.waiting.remove(&id)?;
        self.attempts.cancel(id);

        match self.keys.get_mut(&waiting.key) {
            Some(key) if key.writes > 1 => key.writes -= 1,
            _ => drop(self.keys.remove(&waiting.key)),
        }
        Some(waiting)
    }

    /// Records the version that a member has stored. `is_storing` is true for the keys of writes that wait for the disk.
    pub(super) fn record_copy(
        &mut self,
        cx: &mut Context,
        values: &Store,
        id: u64,
        holder: Name,
        version: Copied,
        is_storing: impl Fn(&Name) -> bool,
    ) {
        let Some(waiting) = self.waiting.get_mut(&id) else { return };
        let latest = &self.keys[&waiting.key].latest;

        let is_earlier = Duration::from_micros(version.age) >= cx.now().since(waiting.began);
        // If yet another version has replaced the write here, that may be a reaction to it, and must stay.
        let is_replaced = values
            .get(waiting.key.as_bytes())
            .is_some_and(|current| current.stamp != latest.stamp && current.stamp != version.stamp);
        if version.stamp > latest.stamp && is_earlier && !is_replaced {
            // A stamp above an implausible one would be refused by all members.
            let is_possible = waiting.repetitions < REPETITIONS_MAX && is_plausible(cx.now(), version.stamp);
            // Repeating now would miss a newer write that is still being stored, so wait for the next attempt.
            if is_possible && !is_storing(&waiting.key) {
                let latest = latest.clone();
                self.repeat(cx, id, latest, version.stamp);
            }
            return;
        }

        waiting.holders.insert(holder);
        if waiting.demand.is_some_and(|demand| waiting.confirmed(demand) >= demand.wanted) {
            cx.complete(waiting.command, Outcome::Ok);
            self.remove(id);
        }
    }

    fn repeat(&mut self, cx: &Context, id: u64, latest: Entry, above: u64) {
        let Some(waiting) = self.remove(id) else { return };

        let client = latest
            .writer
            .as_bytes()
            .get(cx.name().as_bytes().len() + 1..)
            .filter(|_| latest.is_written_by(cx.name()));
        let client = client.map(|client| String::from_utf8_lossy(client).into_owned());
        let Entry { key, stamp, flags, value, .. } = latest;
        let mut write = Write::new(Operation::Value { key: key.to_string(), value })
            .with_flags(flags)
            .with_durability(waiting.durability)
            .with_timeout(waiting.end.since(cx.now()))
            .restoring();
        write.client = client;
        write.repetition =
            Repetition { count: waiting.repetitions + 1, began: Some(waiting.began), stamp, above };
        self.repeated.push((waiting.command, write));
    }

    /// Takes the writes that must be stamped again.
    pub(super) fn take_repeated(&mut self) -> Vec<(CommandId, Write)> {
        mem::take(&mut self.repeated)
    }

    pub(super) fn next_attempt(&self) -> Option<Instant> {
        self.attempts.first().map(|(due, _)| due)
    }

    /// Sends the entry of each due write to as many members as it lacks copies, or fails the write.
    pub(super) fn run_due_attempts(
        &mut self,
        cx: &mut Context,
        table: &Table,
        kinship: &Kinship,
        values: &Store,
    ) {
        let now = cx.now();
        while let Some((_, id, ())) = self.attempts.pop_if(|due| due <= now) {
            let Some(waiting) = self.waiting.get_mut(&id) else { continue };
            let demand = *waiting.demand.insert(waiting.durability.demand(cx, table, kinship));
            if let Some(outcome) = demand.outcome(waiting.confirmed(demand), now >= waiting.end) {
                cx.complete(waiting.command, outcome);
                self.remove(id);
                continue;
            }

            waiting.attempts += 1;
            waiting.send(cx, table, kinship, values, id, demand.wanted - waiting.confirmed(demand));
            let pause = cx.config().gossip.probe_timeout.max(ATTEMPT_PAUSE_MIN);
            self.attempts.set(id, waiting.end.min(now + pause));
        }
    }

    pub(super) fn cancel(&mut self, cx: &mut Context) {
        let Self { waiting, repeated, .. } = mem::take(self);
        let waiting = waiting.into_values().map(|waiting| waiting.command);
        for command in waiting.chain(repeated.into_iter().map(|(command, _)| command)) {
            cx.fail(command, Failure::Shutdown);
        }
    }
}

impl Waiting {
    fn confirmed(&self, demand: Demand) -> usize {
        demand.own + self.holders.len()
    }

    /// Sends the key's current entry, which may be newer than the write. Each reply shows if it counts as a copy.
    fn send(
        &self,
        cx: &mut Context,
        table: &Table,
        kinship: &Kinship,
        values: &Store,
        id: u64,
        count: usize,
    ) {
        let Some(entry) = values.get(self.key.as_bytes()) else { return };
        let wants_stream = self.attempts >= FIRST_STREAM_ATTEMPT && self.attempts % 2 == 1;
        let message = encode_for_path(cx, Kind::Copy, id, wants_stream, &WireEntry::of(entry));

        let candidates = kinship.peers(cx, table).filter(|record| {
            self.durability.counts(record)
                && !record.is_unreachable()
                && !self.holders.contains(record.name())
        });
        for record in candidates.take(count) {
            cx.send_any_size(record.to_peer(), message.clone(), wants_stream);
        }
    }
}
