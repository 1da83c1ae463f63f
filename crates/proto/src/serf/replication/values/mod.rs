//! The shared values: their entries, the cluster that they belong to, and the waits for their copies.
//!
//! This file has the start, the writes and the end. `exchange` handles what peers send, `floor` and `expiry` remove
//! entries, and `status` reports.

mod arrivals;
mod clocks;
mod comparison;
mod copies;
mod demand;
pub(super) mod entries;
mod exchange;
mod expiry;
pub(super) mod floor;
mod handover;
pub(super) mod kinship;
mod meeting;
mod newcomer;
mod preparations;
mod retention;
mod reunion;
mod rounds;
mod status;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::mark;
use crate::serf::member::Status;
use crate::serf::members::table::Table;
use crate::serf::replication::accepted::{Accepted, Sequel};
use crate::serf::replication::news;
use crate::serf::replication::records::Effect;
use crate::serf::replication::set::{Set, check_exchange};
use crate::serf::replication::store::Store;
use crate::serf::replication::values::clocks::Clocks;
use crate::serf::replication::values::copies::Copies;
use crate::serf::replication::values::entries::Entries;
use crate::serf::replication::values::handover::ValueHandOver;
use crate::serf::replication::values::kinship::Kinship;
use crate::serf::replication::values::rounds::Rounds;
use crate::serf::roster::Roster;
use crate::serf::state::entry::Entry;
use crate::serf::state::error::StateError;
use crate::serf::state::record_write::RecordWrite;
use crate::serf::state::write::Operation;
use crate::serf::state::{Lineage, Stored, Write};
use crate::swim::Origin;
use crate::swim::{Address, CommandId, Identity, Instant, Name, Peer};

/// Most writes that wait for the disk or for their copies.
const PENDING_WRITES_MAX: usize = 16_384;

/// Most flushes at a time. Each asks its own peers.
const FLUSHES_MAX: usize = 64;

/// Most writes that are remembered as the first of their key. Mistakes are undone soon.
const FIRST_WRITES_MAX: usize = 1024;

/// How far the synchronization of the values has come.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Progress {
    /// Whether the node neither has nor expects peers.
    pub(super) is_alone: bool,
    pub(super) is_caught_up: bool,
    pub(super) is_readable: bool,
    pub(super) is_possibly_stale: bool,
    /// The floor that the running repair takes over, or 0.
    pub(super) new_floor: u64,
}

#[derive(Debug, Default)]
pub(super) struct Values {
    entries: Entries,
    /// The keys and stamps with which this node has created a value, oldest first. Only the writer can know that, because
    /// gossip may skip a version.
    first_writes: VecDeque<(Name, u64)>,
    copies: Copies,
    clocks: Clocks,
    kinship: Kinship,
    handover: ValueHandOver,
    rounds: Rounds,
    preparations: Vec<preparations::Preparation>,
    /// The records whose comparisons have not begun.
    unprepared: Vec<(CommandId, Box<RecordWrite>)>,
    brought: floor::KeysBeforeJoin,
    newcomer: newcomer::Newcomer,
    reunion: reunion::Reunion,
    reviews: floor::UpkeepTimers,
    /// When to check next for old versions and tombstones. `None` while there are few.
    next_expiry: Option<Instant>,
    /// Whether the disk is known to lack values. Even a node without a cluster then needs a peer or an operator.
    has_gaps: bool,
    /// Whether the disk shows that this node has caught up with a cluster before, and how large that was.
    is_established: bool,
    /// The version of the member list that the size of the cluster follows.
    table_version: Option<u64>,
    next_warning: Instant,
}

// The start
impl Values {
    /// Takes the lineage of a disk. The entries follow with [`Values::restore`], once the records are known.
    pub(super) fn new(cx: &mut Context, stored: &Stored) -> Self {
        // A disk of version 0.1 has no lineage, and may have values of any age.
        let lineage = stored
            .lineage
            .unwrap_or_else(|| Lineage { has_met: !stored.values.is_empty(), ..Lineage::default() });
        Self {
            kinship: Kinship::new(cx, lineage),
            has_gaps: stored.is_damaged || !(stored.is_complete || stored.values.is_empty()),
            is_established: stored.is_complete && lineage.is_settled,
            ..Self::default()
        }
    }

    pub(super) fn restore(
        &mut self,
        cx: &mut Context,
        history: Vec<Entry>,
        values: Vec<Entry>,
        has_moved: bool,
    ) {
        self.entries.restore_values(cx, history, values);
        self.kinship.name_cluster(cx, self.entries.store());
        if has_moved {
            self.kinship.settle(cx);
        }
        if self.has_gaps && cx.config().gives_way_at_join {
            self.restore_offers();
        }
        self.continue_last_run(cx);
    }

    /// Continues with the values of a predecessor that had no disk.
    pub(super) fn resume(
        &mut self,
        cx: &mut Context,
        history: Vec<Entry>,
        values: Vec<Entry>,
        lineage: Lineage,
    ) {
        self.entries.restore_values(cx, history, values);
        self.kinship = Kinship::new(cx, lineage);
        self.continue_last_run(cx);
    }

    fn continue_last_run(&mut self, cx: &mut Context) {
        if self.has_values() {
            // It may have ended before a peer had its writes.
            self.handover.set_news(true);
            self.record_lone_write(cx);
        }
        if cx.config().awaits_join {
            self.record_join_request(cx);
        }
    }

    pub(super) fn set_gaps(&mut self, has_gaps: bool) {
        self.has_gaps = has_gaps;
    }
}

// Reading
impl Values {
    pub(super) fn store(&self) -> &Store {
        self.entries.store()
    }

    pub(super) fn entries(&self) -> &Entries {
        &self.entries
    }

    pub(super) fn kinship(&self) -> &Kinship {
        &self.kinship
    }

    pub(super) fn has_gaps(&self) -> bool {
        self.has_gaps
    }

    pub(super) fn is_established(&self) -> bool {
        self.is_established
    }

    /// Whether this node has entries of shared values, or has forgotten some.
    pub(super) fn has_values(&self) -> bool {
        self.entries.store().len() > 0 || self.kinship.floor() > 0
    }

    /// Whether the shared values are those of the cluster, and not only those of a disk.
    pub(super) fn is_confirmed(&self, progress: Progress) -> bool {
        (progress.is_alone && !self.has_gaps) || progress.is_caught_up
    }

    /// The stamp up to which this node takes no unknown key from a peer with a lower floor.
    pub(super) fn effective_floor(&self, new_floor: u64) -> u64 {
        self.kinship.floor().max(new_floor)
    }

    /// The date for new stamps.
    pub(super) fn date(&self, now: Instant) -> u64 {
        self.clocks.date(now)
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.entries.retention().next_drop(),
            self.preparations.iter().map(preparations::Preparation::next_deadline).min(),
            self.copies.next_attempt(),
            self.handover.next_deadline(),
            self.rounds.next_deadline(),
            self.reviews.next(),
            self.next_expiry,
        ];
        deadlines.into_iter().flatten().min()
    }
}

// Writes of this node
impl Values {
    /// Checks that there is room for a write beside those `waiting` for the disk, and members for its copies.
    pub(super) fn check_capacity(
        &self,
        cx: &mut Context,
        table: &Table,
        write: &Write,
        waiting: usize,
    ) -> Result<(), StateError> {
        let has_many_flushes =
            matches!(write.operation, Operation::Flush) && self.handover.flushes() >= FLUSHES_MAX;
        if has_many_flushes || waiting + self.copies.len() >= PENDING_WRITES_MAX {
            return Err(StateError::TooManyWrites);
        }
        if self.kinship.lacks_withheld_values() && !write.is_member_state() {
            return Err(StateError::Withheld);
        }

        write.durability().check(cx, table, &self.kinship)
    }

    /// Stores and gossips an entry of this node, unless a newer one is stored.
    pub(super) fn write(&mut self, cx: &mut Context, entry: &Entry) {
        if self.store().is_news(entry) {
            if entry.value.is_some() && self.store().get(entry.key.as_bytes()).is_none() {
                if self.first_writes.len() == FIRST_WRITES_MAX {
                    self.first_writes.pop_front();
                }
                self.first_writes.push_back((entry.key.clone(), entry.stamp));
            }

            self.entries.insert_value(cx, entry.clone());
            self.value_added(cx, entry);
            self.newcomer.record_own_write(&entry.key);
            // Queued gossip would reach the first peer with a stamp from before this node has given way.
            if !self.holds_back_news() {
                news::spread(cx, Set::Values, entry, None, Origin::UNKNOWN);
            }
        }
    }

    /// Whether the current value of a key is the one with which this node has created it.
    pub(super) fn is_new_key(&self, key: &Name) -> bool {
        let current = self.store().get(key.as_bytes());
        current.is_some_and(|entry| self.first_writes.contains(&(key.clone(), entry.stamp)))
    }

    /// Passes a new entry of this node or of a peer to the parts that watch the whole store.
    fn value_added(&mut self, cx: &mut Context, entry: &Entry) {
        self.kinship.name_cluster(cx, self.entries.store());
        self.rounds.record_entry(cx, &self.kinship, entry.stamp);
        self.handover.set_news(true);
    }

    /// Completes writes that are in effect, or lets them wait for copies. Returns those that need another batch.
    pub(super) fn complete<'a>(
        &mut self,
        cx: &mut Context,
        writes: Vec<Accepted>,
        entries: impl Iterator<Item = &'a Entry>,
    ) -> Vec<(CommandId, Write)> {
        let mut rests = Vec::new();
        for write in writes {
            match write {
                Accepted { id, sequel: Sequel::Rest(rest), .. } => rests.push((id, Write::new(rest))),
                Accepted { id, sequel: Sequel::Comparison(write), .. } => self.unprepared.push((id, write)),
                Accepted { id, sequel: Sequel::Refused(error), .. } => cx.fail(id, Failure::Trust(error)),
                Accepted { id, sequel: Sequel::Rewritten(keys), .. } => {
                    cx.complete(id, Outcome::Rewritten(keys))
                }
                write => {
                    cx.stats.state_writes += u64::from(write.repetition.count == 0);
                    self.copies.complete(cx, write);
                }
            }
        }
        for entry in entries {
            self.copies.record_own_write(entry);
        }
        rests
    }

    pub(super) fn take_unprepared(&mut self) -> Vec<(CommandId, Box<RecordWrite>)> {
        mem::take(&mut self.unprepared)
    }

    /// The writes that must be stamped again.
    pub(super) fn take_repeated(&mut self, cx: &mut Context) -> Vec<(CommandId, Write)> {
        let mut repeated = self.copies.take_repeated();
        // A write repeated after the handover has begun might reach no peer, and could undo later writes.
        if self.handover.has_begun() {
            for (id, _) in repeated.drain(..) {
                cx.fail(id, Failure::State(StateError::Left));
            }
        }
        repeated
    }

    pub(super) fn send_due_copies(&mut self, cx: &mut Context, table: &Table) {
        self.copies.run_due_attempts(cx, table, &self.kinship, self.entries.store());
    }

    pub(super) fn begin_flush(&mut self, cx: &mut Context, id: CommandId, write: &Write) {
        self.handover.begin_flush(cx, self.entries.store().index(), id, write.durability(), write.timeout);
    }

    pub(super) fn begin_handover(&mut self, cx: &Context, command: Option<CommandId>) {
        self.handover.begin(cx, command);
    }

    pub(super) fn handover(&self) -> &ValueHandOver {
        &self.handover
    }

    /// Returns the peers that the handover and the flushes have asked.
    pub(super) fn advance_handover(
        &mut self,
        cx: &mut Context,
        table: &Table,
        progress: Progress,
        is_writer_idle: bool,
    ) -> Vec<Peer> {
        if is_writer_idle {
            let has_values = self.entries.store().len() > 0 && check_exchange(cx, table).is_ok();
            self.handover.record_idle_writer(cx, self.entries.store().index(), has_values);
        }

        let digest = self.entries.store().index().digest();
        let mut asked = Vec::new();
        for comparison in self.handover.comparisons() {
            asked.extend(comparison.ask(cx, table, &self.kinship, digest));
        }
        self.handover.advance(cx, table, &self.kinship, self.is_confirmed(progress));
        asked
    }

    /// Fails all commands that wait.
    pub(super) fn cancel(&mut self, cx: &mut Context) {
        self.copies.cancel(cx);
        self.handover.cancel(cx);
        self.rounds.cancel(cx);

        let unprepared = self.unprepared.drain(..).map(|(id, _)| id);
        for id in self.preparations.drain(..).map(|preparation| preparation.command).chain(unprepared) {
            cx.fail(id, Failure::Shutdown);
        }
    }
}

// Changes of the cluster
impl Values {
    /// Handles a member that no longer exchanges values.
    pub(super) fn remove_member(&mut self, cx: &mut Context, table: &Table, name: &Name) {
        self.clocks.remove_member(name);
        self.kinship.remove_member(cx, name, table.status(name.as_bytes()) == Status::Failed);
        self.handover.comparisons().for_each(|comparison| comparison.remove(name));
        if let Some(comparison) = self.rounds.comparison() {
            comparison.give_up(name.as_bytes());
        }
    }

    pub(super) fn member_left(&mut self, cx: &Context, member: &Identity) {
        if mark::keeping(&member.meta).has_values() && member.name != *cx.name() {
            // It may have been the only other holder of some values.
            self.handover.set_news(true);
        }
    }

    pub(super) fn follow_roster(&mut self, cx: &Context, table: &Table, roster: &Roster) {
        self.kinship.follow_roster(roster);
        self.table_version = None;
        self.follow_size(cx, table);
    }

    pub(super) fn follow_size(&mut self, cx: &Context, table: &Table) {
        // A node that has left, or that has no mark, would not count itself.
        let is_member = cx.is_alive() && check_exchange(cx, table).is_ok();
        if is_member
            && self.has_values()
            && self.table_version.replace(table.version()) != Some(table.version())
        {
            self.kinship.follow_size(table);
        }
    }

    /// Records the members that this node has joined by itself.
    pub(super) fn record_seeds(&mut self, seeds: &[Address]) {
        self.kinship.record_seeds(seeds);
    }

    pub(super) fn set_caught_up(&mut self, cx: &mut Context, is_caught_up: bool) {
        // The cluster may have had the keys that this node has written meanwhile.
        if is_caught_up && !self.kinship.is_caught_up() {
            self.first_writes.clear();
        }
        self.kinship.set_caught_up(cx, is_caught_up);
    }

    /// Even a node that has never had the values knows its cluster if the roster names absent members.
    pub(super) fn set_unjoined(&mut self, is_unjoined: bool) {
        self.kinship.lacks_members = is_unjoined && !self.kinship.misses_members();
    }

    pub(super) fn set_withheld(&mut self, is_withheld: bool) {
        self.kinship.set_withheld(is_withheld);
    }

    pub(super) fn set_unverified(&mut self, name: &Name, is_unverified: bool) {
        self.kinship.set_unverified(name, is_unverified);
    }

    pub(super) fn follow_record(&mut self, cx: &Context, effect: &Effect) {
        self.entries.follow_record(cx, effect);
    }

    /// Returns true once after the cluster ID has been settled.
    pub(super) fn take_news(&mut self) -> bool {
        self.kinship.take_news()
    }
}
