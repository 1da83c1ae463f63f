//! [`Replica`]: the coordinator of the replicated state of one node.
//!
//! This file has its reads, writes and deadlines. `receive` handles messages, `upkeep` the decisions about the whole
//! store, `trust` the records, `surges` the joins of very many members, and
//! `restarts` what a node passes to its successor.

mod receive;
mod restarts;
mod surges;
mod trust;
mod upkeep;

use alloc::string::String;
use alloc::vec::Vec;

use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::extension::{self, Kind};
use crate::serf::mark;
use crate::serf::member::{Member, NodeState, Status};
use crate::serf::members::table::Table;
use crate::serf::replication::batch::{Accepted, Batch, Sequel, Stamping};
use crate::serf::replication::catch_up::CatchUp;
pub(crate) use crate::serf::replication::catch_up::{Cluster, Seeds};
use crate::serf::replication::clocks::{Clocks, SURVEYED};
use crate::serf::replication::copies::Copies;
use crate::serf::replication::fetch::Fetches;
use crate::serf::replication::handover::Handover;
use crate::serf::replication::kinship::Kinship;
use crate::serf::replication::messages::{Digests, encode_for_path};
use crate::serf::replication::news;
use crate::serf::replication::parts::place_of;
use crate::serf::replication::repair::Repairs;
use crate::serf::replication::rounds::Rounds;
pub(crate) use crate::serf::replication::sets::Set;
use crate::serf::replication::sets::Sets;
use crate::serf::replication::storage::{Standing, Storage};
use crate::serf::replication::writer::Writer;
use crate::serf::roster::{Authority, Roster};
use crate::serf::state::entry::Entry;
use crate::serf::state::error::StateError;
use crate::serf::state::member_state::MemberState;
use crate::serf::state::write::Operation;
use crate::serf::state::{Lineage, Stored, Write};
use crate::swim::{Address, CommandId, Identity, Instant, Name, Peer, SMALL_CLUSTER};

/// Most writes that wait for the disk or for their copies.
const PENDING_WRITES_MAX: usize = 16_384;
/// Most flushes at a time. Each asks its own peers.
const FLUSHES_MAX: usize = 64;
/// Peers that receive the digests at once after a repair has found news. They probably lack it too.
const INFORMED_PEERS: usize = 2;

/// The shared values and the member states of one node, and all that keeps them equal to those of its peers.
#[derive(Debug)]
pub(crate) struct Replica {
    sets: Sets,
    catch_up: CatchUp,
    repairs: [Repairs; 4],
    fetches: Fetches,
    writer: Writer,
    copies: Copies,
    clocks: Clocks,
    kinship: Kinship,
    handover: Handover,
    rounds: Rounds,
    brought: upkeep::Brought,
    reviews: upkeep::Reviews,
    /// Whether the disk is known to lack values. Even a node without a cluster then needs a peer or an operator.
    has_gaps: bool,
    /// Whether the disk shows that this node has caught up with a cluster before, and how large that was.
    is_established: bool,
    trust: trust::TrustState,
}

// Reading
impl Replica {
    /// Continues from the content of the disk, if the node has one.
    pub(crate) fn new(cx: &mut Context, stored: Option<Stored>) -> Self {
        let writer = Writer::new(stored.as_ref().map(Storage::new));
        let mut stored = stored.unwrap_or_default();
        // A disk of version 0.1 has no lineage, and may have values of any age.
        let lineage = stored
            .lineage
            .unwrap_or_else(|| Lineage { has_met: !stored.values.is_empty(), ..Lineage::default() });

        let mut replica = Self {
            sets: Sets::default(),
            catch_up: CatchUp::default(),
            repairs: Set::ALL.map(Repairs::new),
            fetches: Fetches::default(),
            writer,
            copies: Copies::default(),
            clocks: Clocks::default(),
            kinship: Kinship::new(cx, lineage),
            handover: Handover::default(),
            rounds: Rounds::default(),
            brought: upkeep::Brought::default(),
            reviews: upkeep::Reviews::default(),
            has_gaps: stored.is_damaged || !(stored.is_complete || stored.values.is_empty()),
            is_established: stored.is_complete && lineage.is_settled,
            trust: trust::TrustState::default(),
        };

        replica.restore_records(cx, stored.records, &mut stored.values);
        replica.sets.restore_values(stored.history, stored.values);
        replica.review_values(cx);
        replica.kinship.name_cluster(cx, replica.sets.store(Set::Values));
        if stored.has_moved {
            replica.kinship.settle(cx);
        }
        // The last run may have ended before a peer had its writes.
        replica.handover.set_news(replica.has_values());
        replica.catch_up.doubt_values(stored.is_complete && replica.has_values());
        if stored.is_complete {
            replica.catch_up.record_copy();
        }

        if let Some(state) = stored.member_state
            && !state.is_empty()
            && cx.config().store_member_state
        {
            replica.sets.restore_own_state(cx, &state);
        }
        replica
    }

    /// Whether this node has entries of shared values, or has forgotten some.
    fn has_values(&self) -> bool {
        self.sets.store(Set::Values).len() > 0 || self.kinship.floor() > 0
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
        if cluster == Cluster::None || self.catch_up.is_readable(set) {
            Ok(())
        } else {
            Err(StateError::NotCaughtUp)
        }
    }

    /// Whether the shared values are those of the cluster, and not only those of a disk.
    pub(crate) fn is_confirmed(&self, cluster: Cluster) -> bool {
        (cluster == Cluster::None && !self.has_gaps) || self.catch_up.is_caught_up(Set::Values)
    }

    pub(crate) fn is_possibly_stale(&self) -> bool {
        self.catch_up.is_possibly_stale()
    }

    /// Ends the wait for absent members, unless newer values are arriving right now.
    pub(crate) fn serve_stale(&mut self) {
        if !self.repairs[Set::Values as usize].is_running() {
            self.catch_up.serve_stale();
        }
    }

    pub(crate) fn has_settled_disk(&self) -> bool {
        self.is_established
    }

    /// The live and the absent members that exchange values. At the start, it is the size on the disk.
    pub(crate) fn cluster_size(&self) -> usize {
        self.kinship.size()
    }

    pub(crate) fn authority(&self) -> Authority {
        Authority {
            cluster: self.kinship.lineage().cluster,
            is_caught_up: self.catch_up.is_caught_up(Set::Values),
        }
    }

    /// The entry of a key that is not deleted.
    pub(crate) fn value(&self, key: &str) -> Option<&Entry> {
        self.sets.store(Set::Values).get(key.as_bytes()).filter(|entry| entry.value.is_some())
    }

    /// The entries with a prefix that are not deleted, sorted by key.
    pub(crate) fn values<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Entry> {
        self.sets.store(Set::Values).with_prefix(prefix.as_bytes()).filter(|entry| entry.value.is_some())
    }

    /// The state of a member, also if the member is gone.
    pub(crate) fn member_state(&self, name: &[u8]) -> MemberState {
        self.sets.member_state(name)
    }

    /// Adds the state to each of these members, which are sorted by name.
    pub(crate) fn with_states(&self, members: Vec<Member>) -> Vec<(Member, MemberState)> {
        self.sets.with_states(members)
    }

    pub(crate) fn digest(&self, set: Set) -> u64 {
        self.sets.store(set).index().digest()
    }

    /// The current entry of a key and its former versions, newest first.
    pub(crate) fn versions(&self, key: &Name) -> impl Iterator<Item = &Entry> + use<'_> {
        let current = self.sets.store(Set::Values).get(key.as_bytes());
        // A disk also keeps the version that an equal one has replaced.
        let former = self
            .sets
            .history()
            .of(key)
            .skip_while(move |entry| current.is_some_and(|it| it.has_content_of(entry)));
        current.into_iter().chain(former)
    }

    /// The deleted keys with a prefix whose last value is known: each deletion with that value.
    pub(crate) fn deleted<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Entry, &'a Entry)> {
        self.sets.history().keys(prefix.as_bytes()).filter_map(|key| {
            let mut versions = self.versions(key);
            let deletion = versions.next().filter(|entry| entry.value.is_none())?;
            Some((deletion, versions.find(|entry| entry.value.is_some())?))
        })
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
        if let Err(error) = self.check_write(cx, table, cluster, &write) {
            return cx.fail(id, Failure::State(error));
        }
        if let Err(error) = self.authorize_write(cx, &write) {
            return cx.fail(id, Failure::Trust(error));
        }
        if matches!(write.operation, Operation::Flush) {
            return self.handover.begin_flush(
                cx,
                self.sets.store(Set::Values).index(),
                id,
                write.copies(),
                write.timeout,
            );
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

    fn check_write(
        &self,
        cx: &mut Context,
        table: &Table,
        cluster: Cluster,
        write: &Write,
    ) -> Result<(), StateError> {
        check_mark(cx, table)?;
        if cx.state() == NodeState::Left || (self.handover.has_begun() && !write.is_member_state()) {
            return Err(StateError::Left);
        }
        if write.reads_values() {
            self.check_caught_up(cx, table, cluster, Set::Values)?;
            // The values of a disk may be old, and a record would drop the newer ones.
            if matches!(write.operation, Operation::Record(_)) && !self.is_confirmed(cluster) {
                return Err(StateError::NotCaughtUp);
            }
        }
        let has_many_flushes =
            matches!(write.operation, Operation::Flush) && self.handover.flushes() >= FLUSHES_MAX;
        if has_many_flushes || self.writer.waiting() + self.copies.len() >= PENDING_WRITES_MAX {
            return Err(StateError::TooManyWrites);
        }

        let wanted = write.copies();
        if wanted > 1 {
            let members = 1 + self.kinship.peers(cx, table).take(wanted - 1).count();
            if members < wanted {
                return Err(StateError::TooFewMembers { wanted, members });
            }
        }
        Ok(())
    }

    /// The stamp up to which this node takes no unknown key from a peer with a lower floor.
    fn effective_floor(&self) -> u64 {
        self.kinship.floor().max(self.repairs[Set::Values as usize].new_floor())
    }

    fn stamping(&self, cx: &Context) -> Stamping {
        let collected = cx.verifier.as_ref().map_or(0, |verifier| verifier.records.floor);
        Stamping { date: self.clocks.date(cx.now()), floor: self.effective_floor().max(collected) }
    }

    fn standing(&self, cluster: Cluster) -> Standing {
        let is_complete = self.is_confirmed(cluster) || self.catch_up.is_readable(Set::Values);
        Standing {
            is_complete,
            is_caught_up: self.catch_up.is_caught_up(Set::Values),
            lineage: self.kinship.lineage(),
        }
    }

    /// Follows a step of the system's clock.
    pub(crate) fn set_clock_step(&mut self, nanos: i64) {
        self.clocks.set_step(nanos);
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
            let is_new = self.sets.write_value(cx, entry.clone());
            if is_new {
                self.value_added(cx, entry);
                self.handover.set_news(true);
                news::spread(cx, Set::Values, entry, None);
            }
        }
        for (number, part) in batch.parts {
            let previous = self.sets.write_own_part(cx, number, &part);
            let (set, key) = place_of(cx.name(), number);
            self.spread_stored(cx, set, &key, previous.as_ref());
        }

        for record in batch.records {
            self.add_own_record(cx, record);
        }
        for write in batch.writes {
            match write {
                Accepted { id, sequel: Sequel::Rest(rest), .. } => self.writer.push(id, Write::new(rest)),
                Accepted { id, sequel: Sequel::Rewritten(keys), .. } => {
                    cx.complete(id, Outcome::Rewritten(keys))
                }
                write => {
                    cx.stats.state_writes += u64::from(write.repetition.count == 0);
                    self.copies.complete(cx, write);
                }
            }
        }
        for entry in batch.values.values() {
            self.copies.record_own_write(entry);
        }
    }

    /// Passes a new entry of this node or of a peer to the parts that watch the whole store.
    fn value_added(&mut self, cx: &mut Context, entry: &Entry) {
        self.kinship.name_cluster(cx, self.sets.store(Set::Values));
        self.rounds.record_entry(cx, &self.kinship, entry.stamp);
    }

    fn spread_stored(&self, cx: &mut Context, set: Set, key: &Name, previous: Option<&Entry>) {
        if let Some(entry) = self.sets.store(set).get(key.as_bytes()) {
            news::spread(cx, set, entry, previous);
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
        self.handover.begin(cx, command);
        self.advance_handover(cx, table, cluster);
    }

    pub(crate) fn is_handing_over(&self) -> bool {
        self.handover.is_running()
    }

    /// Passes the entries that the disk still lacks to the driver, because the node ends.
    pub(crate) fn request_last_write(&mut self, cx: &mut Context, cluster: Cluster) {
        let standing = self.standing(cluster);
        self.writer.request_last_write(cx, &self.sets, standing);
    }

    /// Fails all commands that wait.
    pub(crate) fn cancel(&mut self, cx: &mut Context) {
        self.writer.cancel(cx);
        self.copies.cancel(cx);
        self.handover.cancel(cx);
        self.rounds.cancel(cx);
    }
}

// Changes of the cluster
impl Replica {
    pub(crate) fn member_changed(&mut self, cx: &mut Context, table: &Table, name: &Name) {
        self.sets.follow_member(cx, table, name);

        let reader = table.get(name.as_bytes()).filter(|record| extension::is_reader(record));
        if reader.is_none_or(|record| record.is_unreachable()) {
            for repairs in &mut self.repairs {
                repairs.stop_waiting_for(cx, name);
            }
        }
        if reader.is_none() {
            self.clocks.remove_member(name);
            self.trust.foreign.remove(name);
            self.kinship.remove_member(cx, name, table.status(name.as_bytes()) == Status::Failed);
            for comparison in self.handover.comparisons().chain(self.rounds.comparison()) {
                comparison.give_up(name.as_bytes());
            }
        }
    }

    /// Handles a member that has left, or that an operator has removed. It precedes [`Replica::member_changed`].
    pub(crate) fn member_left(&mut self, cx: &Context, member: &Identity) {
        if mark::has_state(&member.meta) && member.name != *cx.name() {
            // It may have been the only other holder of some values.
            self.handover.set_news(true);
        }
    }

    pub(crate) fn follow_roster(&mut self, cx: &Context, table: &Table, roster: &Roster) {
        self.kinship.follow_roster(roster);
        self.reviews.table_version = None;
        self.follow_size(cx, table);
    }

    /// Declares that this node has all state of its cluster, because the cluster begins with it. That is not so for
    /// the values of a disk that has been part of a larger cluster.
    pub(crate) fn found_cluster(&mut self) {
        self.catch_up.complete(Set::MemberStates);
        self.catch_up.complete(Set::Parts);
        if self.kinship.size() <= 2 && !self.has_gaps {
            self.catch_up.complete(Set::Values);
        }
    }

    /// Records the members that this node has joined by itself.
    pub(crate) fn record_seeds(&mut self, seeds: &[Address]) {
        self.kinship.record_seeds(seeds);
    }

    /// Announces the state that this node has had before its first peer.
    pub(crate) fn joined(&self, cx: &mut Context) {
        let name = cx.name().clone();
        self.spread_stored(cx, Set::MemberStates, &name, None);
        for key in self.sets.part_keys(&name) {
            self.spread_stored(cx, Set::Parts, &key, None);
        }
    }

    /// Returns the digests for the ping of a probe, unless there is no state. If the target cannot read them, another
    /// member gets them.
    pub(crate) fn digests_for_probe(
        &mut self,
        cx: &mut Context,
        table: &Table,
        target: &Identity,
    ) -> Option<Vec<u8>> {
        check_mark(cx, table).ok()?;
        self.review(cx, table);

        if !self.has_values() && self.digest(Set::MemberStates) == 0 && self.digest(Set::Parts) == 0 {
            return None;
        }
        if mark::has_state(&target.meta) {
            return Some(encode_for_path(cx, Kind::Digests, 0, false, &self.digests(cx)));
        }

        self.inform_peers(cx, table, 1);
        None
    }

    /// Sends the digests on a stream to a member that answers no datagrams.
    pub(crate) fn probed_by_stream(&self, cx: &mut Context, table: &Table, name: &Name) {
        if let Some(peer) = extension::reader(cx, table, name.as_bytes())
            && check_mark(cx, table).is_ok()
        {
            let message = encode_for_path(cx, Kind::Digests, 0, true, &self.digests(cx));
            cx.send_reliably(peer, message, 0);
        }
    }

    fn inform_peers(&self, cx: &mut Context, table: &Table, count: usize) {
        for record in extension::readers(cx, table).take(count) {
            self.send_digests(cx, record.to_peer(), 0);
        }
    }

    /// With an ID, the peer replies in any case.
    fn send_digests(&self, cx: &mut Context, to: Peer, id: u64) {
        let message = encode_for_path(cx, Kind::Digests, id, false, &self.digests(cx));
        cx.send(to, message);
    }

    fn digests(&self, cx: &Context) -> Digests {
        Digests {
            values: self.digest(Set::Values),
            member_states: self.digest(Set::MemberStates),
            parts: self.digest(Set::Parts),
            records: self.digest(Set::Records),
            behind: self.catch_up.behind(),
            date: self.clocks.own_date(cx.now()),
            is_partial: self.kinship.floor() > 0 && !self.catch_up.is_readable(Set::Values),
            has_copy: self.catch_up.has_unconfirmed_copy(),
            is_volatile: self.handover.has_begun() || self.writer.is_storing(),
            size: self.catch_up.size(),
            ..Digests::default()
        }
    }

    fn ask_for_date(&mut self, cx: &mut Context, table: &Table, name: &Name) {
        let peer = extension::reader(cx, table, name.as_bytes());
        let knows_dates =
            table.get(name.as_bytes()).is_some_and(|record| mark::has_lineage(&record.identity().meta));
        if let Some(peer) = peer.filter(|_| knows_dates)
            && let Some(id) = self.clocks.begin_question(cx, name)
        {
            self.send_digests(cx, peer, id);
        }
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
        for repairs in &mut self.repairs {
            if cx.is_due(repairs.due()) {
                repairs.abort(cx);
            }
        }
        self.fetches.remove_expired(cx.now());
        self.fetches.begin_due(cx, table, &self.sets);

        if self.catch_up.behind() != 0 {
            self.catch_up(cx, table, cluster, seeds);
        }
        self.kinship.set_caught_up(cx, self.catch_up.is_caught_up(Set::Values));
        if self.catch_up.take_news() && table.present() > SMALL_CLUSTER {
            self.inform_peers(cx, table, INFORMED_PEERS);
        }
        self.drop_invalid_values(cx);
        if self.clocks.take_survey() {
            for record in extension::readers(cx, table).take(SURVEYED) {
                self.ask_for_date(cx, table, record.name());
            }
        }
        self.advance_rounds(cx, table, cluster);

        for (id, write) in self.copies.take_repeated() {
            // No peer would wait for a write after the handover, and it could undo later ones.
            if self.handover.has_begun() {
                cx.fail(id, Failure::State(StateError::Left));
            } else {
                self.writer.push(id, write);
            }
        }
        if let Some(batch) = self.writer.advance(cx, &self.sets, self.standing(cluster), self.stamping(cx)) {
            self.apply(cx, batch);
            self.advance_rounds(cx, table, cluster);
        }
        self.copies.run_due_attempts(cx, table, &self.kinship, self.sets.store(Set::Values));

        if self.handover.has_begun() || self.handover.flushes() > 0 {
            self.advance_handover(cx, table, cluster);
        }
    }

    fn catch_up(
        &mut self,
        cx: &mut Context,
        table: &Table,
        cluster: Cluster,
        seeds: impl Fn(&Context) -> Option<Seeds>,
    ) {
        // No peer would answer a node without the mark.
        let cluster = if check_mark(cx, table).is_ok() { cluster } else { Cluster::Incomplete };
        self.catch_up.schedule(cx.now(), cluster);
        if !cx.is_due(self.catch_up.next_round()) {
            return;
        }

        let is_repairing = self.repairs.iter().any(Repairs::is_running);
        // The roster of an established node knows the cluster better than a join list does.
        let seeds = if self.is_established { Some(Seeds::default()) } else { seeds(cx) };
        for peer in self.catch_up.begin_due_round(cx, table, &self.kinship, seeds, is_repairing) {
            self.send_digests(cx, peer, 0);
        }
    }

    fn advance_handover(&mut self, cx: &mut Context, table: &Table, cluster: Cluster) {
        if self.writer.is_idle() {
            let has_values = self.sets.store(Set::Values).len() > 0 && check_mark(cx, table).is_ok();
            self.handover.record_idle_writer(cx, self.sets.store(Set::Values).index(), has_values);
        }

        let digest = self.digest(Set::Values);
        let mut asked = Vec::new();
        for comparison in self.handover.comparisons() {
            asked.extend(comparison.ask(cx, table, &self.kinship, digest));
        }
        self.handover.advance(cx, table, &self.kinship, self.is_confirmed(cluster));

        // Version 0.1 begins a repair only after digests.
        for peer in asked {
            self.send_digests(cx, peer, 0);
        }
    }

    pub(crate) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let [values, member_states, parts, records] = &self.repairs;
        let deadlines = [
            values.due(),
            member_states.due(),
            parts.due(),
            records.due(),
            self.sets.next_drop(),
            self.writer.next_batch(now),
            self.fetches.next_deadline(now),
            self.catch_up.next_round(),
            self.writer.due(),
            self.copies.next_attempt(),
            self.handover.next_deadline(),
            self.rounds.next_deadline(),
            self.reviews.next(),
        ];
        deadlines.into_iter().flatten().min()
    }
}

fn check_mark(cx: &Context, table: &Table) -> Result<(), StateError> {
    let is_marked = table.get(cx.name().as_bytes()).is_some_and(|me| mark::has_state(&me.identity().meta));
    if is_marked { Ok(()) } else { Err(StateError::Unmarked) }
}
