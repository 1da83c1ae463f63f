//! [`Replica`]: the coordinator of the replicated state of one node.
//!
//! This file has its reads, writes, decisions and deadlines. `receive` routes messages, `digests` sends and compares
//! digests, `trust` passes new records on, `admin` prepares those of this node, and
//! `restarts` has what a node leaves to its successor.

mod admin;
mod digests;
mod receive;
mod restarts;
mod trust;

use alloc::string::String;
use alloc::vec::Vec;

use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::member::{Member, NodeState};
use crate::serf::members::table::Table;
use crate::serf::replication::records::RecordSet;
use crate::serf::replication::set::check_mark;
pub(crate) use crate::serf::replication::set::{Set, check_exchange};
use crate::serf::replication::sets::Sets;
use crate::serf::replication::states::MemberStates;
use crate::serf::replication::sync::Synchronizer;
pub(crate) use crate::serf::replication::sync::catch_up::{Cluster, Seeds};
use crate::serf::replication::values::floor::Removal;
use crate::serf::replication::values::{Progress, Values};
use crate::serf::replication::writes::batch::{Batch, Stamping};
use crate::serf::replication::writes::storage::{Standing, Storage};
use crate::serf::replication::writes::writer::Writer;
use crate::serf::roster::{Authority, Roster};
use crate::serf::state::entry::Entry;
use crate::serf::state::error::StateError;
use crate::serf::state::member_state::MemberState;
use crate::serf::state::write::Operation;
use crate::serf::state::{Decision, Status, Stored, Write};
use crate::serf::stats::Gauges;
use crate::swim::{Address, CommandId, Identity, Instant, Name};

/// How many peers get the digests at once after a repair has found new entries. They probably lack them too.
const INFORMED_PEERS: usize = 2;

/// The shared values and the member states of one node, and all that keeps them equal to those of its peers.
#[derive(Debug)]
pub(crate) struct Replica {
    sets: Sets,
    sync: Synchronizer,
    writer: Writer,
}

// Reading
impl Replica {
    /// Continues from the content of the disk, if the node has one.
    pub(crate) fn new(cx: &mut Context, stored: Option<Stored>) -> Self {
        let writer = Writer::new(stored.as_ref().map(Storage::new));
        let mut stored = stored.unwrap_or_default();
        let values = Values::new(cx, &stored);
        let states = MemberStates::new(writer.has_disk() && cx.config().store_member_state);
        let sets = Sets { values, states, records: RecordSet::default() };
        let mut replica = Self { sets, sync: Synchronizer::new(cx), writer };

        replica.restore_records(cx, stored.records, &mut stored.values);
        replica.sets.values.restore(cx, stored.history, stored.values, stored.has_moved);
        if stored.is_complete {
            replica.sync.record_complete_disk(replica.sets.values.has_values());
        }

        if let Some(state) = stored.member_state
            && !state.is_empty()
            && cx.config().store_member_state
        {
            replica.sets.states.restore_own_state(cx, &state);
        }
        replica
    }

    fn progress(&self, cluster: Cluster) -> Progress {
        let catch_up = self.sync.catch_up();
        if catch_up.skips_values() {
            // Unless it was the cluster's, an empty store would claim that no key exists.
            let has_copy =
                (self.sets.values.has_values() || catch_up.has_copy()) && !self.sets.values.has_gaps();
            return Progress { is_readable: has_copy, is_possibly_stale: has_copy, ..Progress::default() };
        }

        Progress {
            is_alone: cluster == Cluster::None,
            is_caught_up: catch_up.is_caught_up(Set::Values),
            is_readable: catch_up.is_readable(Set::Values),
            is_possibly_stale: catch_up.is_possibly_stale(),
            new_floor: self.sync.new_floor(),
        }
    }

    /// Whether the entries of a set may be read.
    pub(crate) fn check_caught_up(
        &self,
        cx: &Context,
        table: &Table,
        cluster: Cluster,
        set: Set,
    ) -> Result<(), StateError> {
        check_mark(cx, table)?;
        if set == Set::Values && !cx.config().exchanges_values {
            return if self.progress(cluster).is_readable { Ok(()) } else { Err(StateError::ValuesOff) };
        }

        if cluster == Cluster::None || self.sync.catch_up().is_readable(set) {
            Ok(())
        } else {
            Err(StateError::NotCaughtUp)
        }
    }

    /// Whether the shared values are those of the cluster, and not only those of a disk.
    pub(crate) fn is_confirmed(&self, cluster: Cluster) -> bool {
        self.sets.values.is_confirmed(self.progress(cluster))
    }

    pub(crate) fn is_possibly_stale(&self) -> bool {
        self.sync.catch_up().is_possibly_stale()
    }

    pub(crate) fn lacks_withheld_values(&self) -> bool {
        self.sets.values.kinship().lacks_withheld_values()
    }

    pub(crate) fn record_withheld(&mut self) {
        self.sets.values.set_withheld(true);
    }

    pub(crate) fn is_apart(&self, table: &Table) -> bool {
        self.sets.values.is_apart(table)
    }

    /// Ends the wait for absent members, unless newer values are arriving right now.
    pub(crate) fn serve_stale(&mut self) {
        self.sync.serve_stale();
    }

    pub(crate) fn has_disk(&self) -> bool {
        self.writer.has_disk()
    }

    pub(crate) fn has_settled_disk(&self) -> bool {
        self.sets.values.is_established()
    }

    /// The number of live and absent members that exchange values. At the start, it comes from the disk.
    pub(crate) fn cluster_size(&self) -> usize {
        self.sets.values.kinship().size()
    }

    pub(crate) fn authority(&self, cx: &Context) -> Authority {
        let set = if cx.config().exchanges_values { Set::Values } else { Set::MemberStates };
        Authority {
            cluster: self.sets.values.kinship().lineage().cluster,
            is_caught_up: self.sync.catch_up().is_caught_up(set),
        }
    }

    /// The entry of a key that is not deleted.
    pub(crate) fn value(&self, key: &str) -> Option<&Entry> {
        self.sets.values.store().get(key.as_bytes()).filter(|entry| entry.value.is_some())
    }

    /// The entries with a prefix that are not deleted, sorted by key, from the key `first` on.
    pub(crate) fn values<'a>(
        &'a self,
        prefix: &'a str,
        first: &[u8],
    ) -> impl Iterator<Item = &'a Entry> + use<'a> {
        self.sets
            .values
            .store()
            .with_prefix_from(prefix.as_bytes(), first)
            .filter(|entry| entry.value.is_some())
    }

    pub(crate) fn value_keys(&self, prefix: &str, separator: &str) -> Vec<Name> {
        self.sets.values.store().cut_keys(prefix.as_bytes(), separator.as_bytes())
    }

    /// The state of a member, also if the member is gone.
    pub(crate) fn member_state(&self, name: &[u8]) -> MemberState {
        self.sets.states.member_state(name)
    }

    /// Adds the state to each of these members, which are sorted by name.
    pub(crate) fn with_states(&self, members: Vec<Member>) -> Vec<(Member, MemberState)> {
        self.sets.states.with_states(members)
    }

    pub(crate) fn digest(&self, set: Set) -> u64 {
        self.sets.digest(set)
    }

    /// The current entry of a key and its former versions, newest first.
    pub(crate) fn versions(&self, key: &Name) -> impl Iterator<Item = &Entry> + use<'_> {
        self.sets.values.entries().versions(key)
    }

    pub(crate) fn is_new_key(&self, key: &Name) -> bool {
        self.sets.values.is_new_key(key)
    }

    /// The deleted keys with a prefix whose last value is known: each deletion with that value.
    pub(crate) fn deleted<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Entry, &'a Entry)> {
        self.sets.values.entries().deleted(prefix)
    }

    pub(crate) fn status(&self, cx: &Context, table: &Table, cluster: Cluster) -> Status {
        let status = self.sets.values.status(cx, table, self.progress(cluster), self.sync.lag(cx.now()));
        Status { retained_elsewhere: self.retainers(cx, table).cloned().collect(), ..status }
    }

    /// Adds the sizes of the sets, and their condition.
    pub(crate) fn add_gauges(&self, cx: &Context, table: &Table, cluster: Cluster, gauges: Gauges) -> Gauges {
        Gauges {
            member_states: self.sets.store(Set::MemberStates).index().len(),
            values_lag: self.sync.lag(cx.now()).unwrap_or_default(),
            ..self.sets.values.add_gauges(cx, table, self.progress(cluster), gauges)
        }
    }
}

// Writes of this node
impl Replica {
    pub(crate) fn write(
        &mut self,
        cx: &mut Context,
        table: &Table,
        cluster: Cluster,
        id: CommandId,
        write: Write,
    ) {
        self.follow_cluster(cluster);
        if let Err(error) = self.check_write(cx, table, cluster, &write) {
            return cx.fail(id, Failure::State(error));
        }
        if let Err(error) = self.sets.records.authorize_write(cx, &write) {
            return cx.fail(id, Failure::Trust(error));
        }
        if matches!(write.operation, Operation::Flush) {
            return self.sets.values.begin_flush(cx, id, &write);
        }
        if cluster == Cluster::None && matches!(write.operation, Operation::Value { .. }) {
            self.sets.values.record_lone_write(cx);
        }
        if cx.config().store_member_state || !write.is_member_state() {
            return self.writer.push(id, write);
        }

        let mut batch = Batch::new(&self.sets, self.stamping(cx));
        match batch.add(cx, &self.sets, id, write) {
            Ok(()) => self.apply(cx, batch),
            Err(error) => cx.fail(id, Failure::State(error)),
        }
    }

    fn follow_cluster(&mut self, cluster: Cluster) {
        let is_new = !self.sync.catch_up().is_readable(Set::Values);
        self.sets.values.set_unjoined(is_new && cluster == Cluster::Incomplete);
    }

    fn check_write(
        &self,
        cx: &mut Context,
        table: &Table,
        cluster: Cluster,
        write: &Write,
    ) -> Result<(), StateError> {
        if write.is_member_state() { check_mark(cx, table) } else { check_exchange(cx, table) }?;
        if cx.state() == NodeState::Left
            || (self.sets.values.handover().has_begun() && !write.is_member_state())
        {
            return Err(StateError::Left);
        }
        if write.reads_values() {
            self.check_caught_up(cx, table, cluster, Set::Values)?;
            // Values from the disk may be old, so a record would leave newer values without a valid
            // signature. But a revocation can't wait, as the stolen machine may be the missing one. Absent
            // members retain what it leaves unsigned.
            let can_wait = matches!(&write.operation, Operation::Record(write) if !write.is_revocation());
            if can_wait && !self.is_confirmed(cluster) {
                return Err(StateError::NotCaughtUp);
            }
        }
        self.sets.values.check_capacity(cx, table, write, self.writer.waiting())
    }

    fn stamping(&self, cx: &Context) -> Stamping {
        let floor = self.sets.values.effective_floor(self.sync.new_floor());
        Stamping { date: self.sets.values.date(cx.now()), floor }
    }

    fn standing(&self, cluster: Cluster) -> Standing {
        let has_copy = self.is_confirmed(cluster) || self.progress(cluster).is_readable;
        Standing {
            is_complete: has_copy && !self.sets.values.has_offers(),
            is_caught_up: self.sync.catch_up().is_caught_up(Set::Values),
            lineage: self.sets.values.kinship().lineage(),
        }
    }

    /// Follows a step of the system's clock.
    pub(crate) fn set_clock_step(&mut self, nanos: i64) {
        self.sets.values.set_clock_step(nanos);
    }

    /// Handles [`Command::StateStored`](crate::serf::Command::StateStored).
    pub(crate) fn stored(&mut self, cx: &mut Context, result: Result<(), String>) {
        if let Some(batch) = self.writer.end_write(cx, &self.sets, result) {
            self.apply(cx, batch);
        }
    }

    /// Puts writes into effect, and gossips them.
    fn apply(&mut self, cx: &mut Context, batch: Batch) {
        for entry in batch.values.values() {
            self.sets.values.write(cx, entry);
        }
        for (number, part) in batch.parts {
            self.sets.states.write_own_part(cx, number, &part, true);
        }
        for record in batch.records {
            self.add_own_record(cx, record);
        }
        for (id, rest) in self.sets.values.complete(cx, batch.writes, batch.values.values()) {
            self.writer.push(id, rest);
        }
    }

    fn store_removal(&mut self, cx: &mut Context, removal: Removal) {
        removal.log(cx, self.writer.has_disk());
        self.writer.record_removal(cx.now(), removal.dropped);
    }

    /// Lets this node give way, if the peer that it has just met calls for that.
    fn give_way(&mut self, cx: &mut Context) {
        if let Some(removal) = self.sets.values.give_way(cx) {
            self.sync.doubt_values(true);
            self.store_removal(cx, removal);
        }
    }

    /// Begins the handover, unless it has begun. Its end completes the command.
    pub(crate) fn hand_over(
        &mut self,
        cx: &mut Context,
        table: &Table,
        cluster: Cluster,
        command: Option<CommandId>,
    ) {
        self.sets.values.begin_handover(cx, command);
        self.advance_handover(cx, table, cluster);
    }

    pub(crate) fn is_handing_over(&self) -> bool {
        self.sets.values.handover().is_running()
    }

    /// Passes the entries that the disk still lacks to the driver, because the node ends.
    pub(crate) fn request_last_write(&mut self, cx: &mut Context, cluster: Cluster) {
        let standing = self.standing(cluster);
        self.writer.request_last_write(cx, &self.sets, standing);
    }

    /// Fails all commands that wait.
    pub(crate) fn cancel(&mut self, cx: &mut Context) {
        self.writer.cancel(cx);
        self.sets.values.cancel(cx);
    }
}

// Changes of the cluster
impl Replica {
    pub(crate) fn member_changed(&mut self, cx: &mut Context, table: &Table, name: &Name) {
        self.sets.states.follow_member(cx, table, name);

        let reader = table.get(name.as_bytes()).filter(|record| record.reads_state());
        if reader.is_none_or(|record| record.is_unreachable()) {
            self.sync.stop_waiting_for(cx, name);
        }
        if reader.is_none() {
            self.sets.records.forget_foreign_admin(name.as_bytes());
        }
        if reader.is_none_or(|record| !record.keeps_values()) {
            self.sets.values.remove_member(cx, table, name);
        }
    }

    /// Handles a member that has left, or that an operator has removed. It precedes [`Replica::member_changed`].
    pub(crate) fn member_left(&mut self, cx: &Context, member: &Identity) {
        self.sets.values.member_left(cx, member);
    }

    pub(crate) fn expired_member_returned(&mut self, now: Instant, name: &Name, table: &Table) {
        self.sets.values.expired_member_returned(now, name, table);
    }

    pub(crate) fn follow_roster(&mut self, cx: &Context, table: &Table, roster: &Roster) {
        self.sets.values.follow_roster(cx, table, roster);
    }

    /// Declares that this node has all state of its cluster, because the cluster begins with this node. The
    /// values are an exception if its disk has gaps, or has been part of a larger cluster.
    pub(crate) fn found_cluster(&mut self) {
        self.sync.complete(Set::MemberStates);
        self.sync.complete(Set::Parts);
        if self.sets.values.kinship().size() <= 2 && !self.sets.values.has_gaps() {
            self.sync.complete(Set::Values);
        }
    }

    pub(crate) fn record_join_request(&mut self, cx: &mut Context) {
        self.sets.values.record_join_request(cx);
    }

    /// Records the members that this node has joined by itself.
    pub(crate) fn record_seeds(&mut self, seeds: &[Address]) {
        self.sets.values.record_seeds(seeds);
    }

    /// Announces the state that this node has had before its first peer.
    pub(crate) fn joined(&self, cx: &mut Context) {
        self.sets.states.announce(cx);
    }

    pub(crate) fn decide(
        &mut self,
        cx: &mut Context,
        table: &Table,
        cluster: Cluster,
        id: CommandId,
        decision: Decision,
    ) {
        let result = check_exchange(cx, table).and_then(|()| match decision {
            Decision::Accept
                if self.lacks_withheld_values() && self.sync.catch_up().has_withholder(table) =>
            {
                Err(StateError::Withheld)
            }
            Decision::Accept => {
                self.sync.accept(cx.now());
                self.sets.values.set_gaps(false);
                self.sets.values.set_withheld(false);
                Ok(true)
            }
            Decision::Merge | Decision::Discard | Decision::ForceDiscard => {
                let (foreign, former_floor) = self.sets.values.plan_move(decision)?;
                self.move_to_cluster(cx, foreign, former_floor);
                self.inform_peers(cx, table, INFORMED_PEERS);
                Ok(true)
            }
            Decision::Forget => {
                let has_begun = self.sets.values.begin_forced_round(cx, table, self.progress(cluster), id)?;
                Ok(!has_begun)
            }
        });

        match result {
            Ok(true) => cx.complete(id, Outcome::Ok),
            Ok(false) => {}
            Err(error) => cx.fail(id, Failure::State(error)),
        }
    }

    fn move_to_cluster(&mut self, cx: &mut Context, cluster: u64, former_floor: u64) {
        let is_merge = self.sets.values.is_merge(former_floor);
        self.sync.abort(cx, Set::Values);
        self.sync.doubt_values(is_merge && self.sync.catch_up().is_readable(Set::Values));
        let removal = self.sets.values.move_to_cluster(cx, cluster, former_floor);
        self.store_removal(cx, removal);
    }
}

// Deadlines
impl Replica {
    /// Does all work that is due. It runs after each input.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Context,
        table: &Table,
        cluster: Cluster,
        seeds: impl Fn(&Context) -> Option<Seeds>,
    ) {
        self.sync.advance(cx, table, &self.sets);
        // After a restart, these values would count as a complete copy. They count now too, in case peers appear later.
        if self.is_confirmed(cluster) && self.sets.values.has_values() {
            self.sync.record_copy();
        }
        // The roster of an established node knows the cluster better than a join list does.
        let is_established = self.sets.values.is_established();
        let seeds = |cx: &Context| if is_established { Some(Seeds::default()) } else { seeds(cx) };
        for peer in self.sync.begin_due_round(cx, table, self.sets.values.kinship(), cluster, seeds) {
            self.send_digests(cx, peer, 0);
        }

        let is_caught_up = self.sync.catch_up().is_caught_up(Set::Values);
        self.sets.values.set_caught_up(cx, is_caught_up);
        if self.is_confirmed(cluster) {
            self.sets.values.set_withheld(false);
        }
        self.follow_cluster(cluster);
        if is_caught_up && let Some(removal) = self.sets.values.take_overruled(cx) {
            self.store_removal(cx, removal);
        }
        if self.sync.take_news() {
            self.inform_peers(cx, table, INFORMED_PEERS);
        }
        match self.sets.values.drop_collected(cx, is_caught_up) {
            Some(removal) if removal.is_only_deletions => self.writer.postpone_removal(cx.now()),
            Some(removal) => self.store_removal(cx, removal),
            None => {}
        }
        if let Some(removal) = self.sets.values.expire(cx, table, self.progress(cluster)) {
            self.store_removal(cx, removal);
        }
        for record in self.sets.values.take_survey(cx, table) {
            if let Some((peer, id)) = self.sets.values.ask_for_date(cx, table, record.name()) {
                self.send_digests(cx, peer, id);
            }
        }
        self.advance_rounds(cx, table, cluster);

        for (id, write) in self.sets.values.take_repeated(cx) {
            self.writer.push(id, write);
        }
        if let Some(batch) = self.writer.advance(cx, &self.sets, self.standing(cluster), self.stamping(cx)) {
            self.apply(cx, batch);
            self.advance_rounds(cx, table, cluster);
        }
        self.advance_preparations(cx, table);
        self.announce_flags(cx, false, table.present() > 1);
        self.sets.values.send_due_copies(cx, table);

        if self.sets.values.handover().has_begun() || self.sets.values.handover().flushes() > 0 {
            self.advance_handover(cx, table, cluster);
        }
    }

    fn advance_rounds(&mut self, cx: &mut Context, table: &Table, cluster: Cluster) {
        if self.sets.values.take_news() {
            self.inform_peers(cx, table, INFORMED_PEERS);
        }
        if let Some(until) = self.sets.values.advance_rounds(cx, table, self.progress(cluster)) {
            if let Some(removal) = self.sets.values.apply_agreement(cx, until) {
                self.store_removal(cx, removal);
            }
            self.inform_peers(cx, table, INFORMED_PEERS);
        }
    }

    fn advance_handover(&mut self, cx: &mut Context, table: &Table, cluster: Cluster) {
        let asked =
            self.sets.values.advance_handover(cx, table, self.progress(cluster), self.writer.is_idle());

        // Version 0.1 begins a repair only after digests.
        for peer in asked {
            self.send_digests(cx, peer, 0);
        }
    }

    pub(crate) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let deadlines = [
            self.sync.next_deadline(now),
            self.sets.values.next_deadline(),
            self.writer.next_batch(now),
            self.writer.due(),
        ];
        deadlines.into_iter().flatten().min()
    }
}
