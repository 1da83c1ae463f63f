//! [`Replica`]: the coordinator of the replicated state of one node.

use alloc::string::String;
use alloc::vec::Vec;

use crate::serf::command::Failure;
use crate::serf::context::Context;
use crate::serf::extension::{self, Header, Kind};
use crate::serf::mark;
use crate::serf::member::NodeState;
use crate::serf::members::table::Table;
use crate::serf::replication::batch::Batch;
use crate::serf::replication::catch_up::CatchUp;
pub(crate) use crate::serf::replication::catch_up::Cluster;
use crate::serf::replication::copies::Copies;
use crate::serf::replication::fetch::{Fetches, Wanted};
use crate::serf::replication::index::{BUCKETS, Span};
use crate::serf::replication::messages::{
    Digests, Notice, Page, Pull, Step, Sums, WireEntry, encode, pack, unpack,
};
use crate::serf::replication::news;
use crate::serf::replication::repair::{Completed, Repairs, Source};
pub(crate) use crate::serf::replication::sets::Set;
use crate::serf::replication::sets::{Merged, Sets, is_valid, refuse};
use crate::serf::replication::storage::Storage;
use crate::serf::replication::store::{COMPARED_MAX, PAGE_ENTRIES};
use crate::serf::replication::writer::{Confirmation, Currency, Writer};
use crate::serf::state::Stored;
use crate::serf::state::Write;
use crate::serf::state::entry::Entry;
use crate::serf::state::error::StateError;
use crate::serf::state::member_state::MemberState;
use crate::serf::stats::Gauges;
use crate::swim::{CommandId, Identity, Instant, LoggedName, Name, Peer};
use crate::wire::{List, Malformed, Reader};

/// Most writes that wait for the disk or for their copies.
const PENDING_WRITES_MAX: usize = 16_384;
/// Peers that receive the digests at once after a repair has found news. They probably lack it too.
const INFORMED_PEERS: usize = 2;

/// The shared values and the member states of one node, and all that keeps them equal to those of its peers.
#[derive(Debug)]
pub(crate) struct Replica {
    sets: Sets,
    catch_up: CatchUp,
    repairs: [Repairs; 2],
    fetches: Fetches,
    writer: Writer,
    copies: Copies,
}

/// A received message whose header is read.
struct Message<'a> {
    kind: Kind,
    id: u64,
    set: Set,
    from: &'a [u8],
}

// Reading
impl Replica {
    /// Continues from the content of the disk, if the node has one.
    pub(crate) fn new(cx: &Context, stored: Option<Stored>) -> Self {
        let mut replica = Self {
            sets: Sets::default(),
            catch_up: CatchUp::default(),
            repairs: Set::ALL.map(Repairs::new),
            fetches: Fetches::default(),
            writer: Writer::new(stored.as_ref().map(|stored| Storage::new(stored.is_complete))),
            copies: Copies::default(),
        };
        let Some(stored) = stored else { return replica };

        for entry in stored.values.into_iter().filter(|entry| is_valid(Set::Values, entry)) {
            replica.sets.restore_value(entry);
        }
        if stored.is_complete && replica.sets.store(Set::Values).len() > 0 {
            replica.catch_up.complete(Set::Values);
        }
        if let Some(state) = stored.member_state
            && !state.is_empty()
            && cx.config().store_member_state
        {
            replica.sets.restore_own_state(cx, &state);
        }
        replica
    }

    /// Whether the entries of a set may be taken for those of the cluster.
    pub(crate) fn check_caught_up(
        &self,
        cx: &Context,
        table: &Table,
        cluster: Cluster,
        set: Set,
    ) -> Result<(), StateError> {
        check_mark(cx, table)?;
        if cluster == Cluster::None || self.catch_up.is_caught_up(set) {
            Ok(())
        } else {
            Err(StateError::NotCaughtUp)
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

    pub(crate) fn digest(&self, set: Set) -> u64 {
        self.sets.store(set).index().digest()
    }

    /// Adds the sizes of the sets.
    pub(crate) fn add_gauges(&self, gauges: Gauges) -> Gauges {
        let values = self.sets.store(Set::Values);
        let member_states = self.sets.store(Set::MemberStates).index().len();
        Gauges { shared_keys: values.len(), shared_bytes: values.bytes(), member_states, ..gauges }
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
        if cx.config().store_member_state || !write.is_member_state() {
            return self.writer.push(id, write);
        }

        let mut batch = Batch::new(&self.sets, false);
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
        if cx.state() == NodeState::Left {
            return Err(StateError::Left);
        }
        if write.reads_values() {
            self.check_caught_up(cx, table, cluster, Set::Values)?;
        }
        if self.writer.waiting() + self.copies.len() >= PENDING_WRITES_MAX {
            return Err(StateError::TooManyWrites);
        }

        let wanted = write.copies();
        if wanted > 1 {
            let members = 1 + extension::readers(cx, table).take(wanted - 1).count();
            if members < wanted {
                return Err(StateError::TooFewMembers { wanted, members });
            }
        }
        Ok(())
    }

    /// Handles [`Command::StateStored`](crate::serf::Command::StateStored).
    pub(crate) fn stored(&mut self, cx: &mut Context, result: Result<(), String>) {
        if let Some(batch) = self.writer.end_write(cx, result) {
            self.apply(cx, batch);
        }
    }

    /// Puts writes into effect, and gossips them.
    fn apply(&mut self, cx: &mut Context, batch: Batch) {
        for entry in batch.values.into_values() {
            let is_new = self.sets.write_value(cx, entry.clone());
            if is_new {
                news::spread(cx, Set::Values, &entry, None);
            }
        }
        if let Some(state) = batch.member_state {
            let previous = self.sets.write_own_state(cx, &state);
            self.spread_own_state(cx, previous.as_ref());
        }

        for write in batch.writes {
            cx.stats.state_writes += 1;
            self.copies.complete(cx, write);
        }
    }

    fn spread_own_state(&self, cx: &mut Context, previous: Option<&Entry>) {
        if let Some(own) = self.sets.store(Set::MemberStates).get(cx.name().as_bytes()) {
            news::spread(cx, Set::MemberStates, own, previous);
        }
    }

    fn currency(&self, cluster: Cluster) -> Currency {
        if cluster == Cluster::None {
            Currency::Current
        } else if !self.catch_up.is_caught_up(Set::Values) {
            Currency::Behind
        } else if self.catch_up.behind() != 0 || self.repairs[Set::Values as usize].is_running() {
            // The disk has no member states, so those show whether a peer has answered.
            Currency::Outdated
        } else {
            Currency::Current
        }
    }

    /// Passes the entries that the disk still lacks to the driver, because the node ends.
    pub(crate) fn request_last_write(&mut self, cx: &mut Context, cluster: Cluster) {
        let currency = self.currency(cluster);
        self.writer.request_last_write(cx, &self.sets, currency);
    }

    /// Fails all writes that wait.
    pub(crate) fn cancel(&mut self, cx: &mut Context) {
        self.writer.cancel(cx);
        self.copies.cancel(cx);
    }
}

// Changes of the cluster
impl Replica {
    pub(crate) fn member_changed(&mut self, cx: &mut Context, table: &Table, name: &Name) {
        self.sets.follow_member(cx, table, name);

        if table
            .get(name.as_bytes())
            .is_none_or(|record| !extension::is_reader(record) || record.is_unreachable())
        {
            for repairs in &mut self.repairs {
                repairs.stop_waiting_for(cx, name);
            }
        }
    }

    /// Declares that this node has all state of its cluster, because the cluster begins with it.
    pub(crate) fn found_cluster(&mut self) {
        for set in Set::ALL {
            self.catch_up.complete(set);
        }
    }

    /// Announces the state that this node has had before its first peer.
    pub(crate) fn joined(&self, cx: &mut Context) {
        self.spread_own_state(cx, None);
    }

    /// Returns the digests for the ping of a probe, unless there is no state. If the target cannot read them, another
    /// member gets them.
    pub(crate) fn digests_for_probe(
        &self,
        cx: &mut Context,
        table: &Table,
        target: &Identity,
    ) -> Option<Vec<u8>> {
        if Set::ALL.iter().all(|set| self.digest(*set) == 0) || check_mark(cx, table).is_err() {
            return None;
        }
        if mark::has_state(&target.meta) {
            return Some(self.encode_digests(cx, false));
        }

        self.inform_peers(cx, table, 1);
        None
    }

    fn inform_peers(&self, cx: &mut Context, table: &Table, count: usize) {
        for record in extension::readers(cx, table).take(count) {
            self.send_digests(cx, record.to_peer(), false);
        }
    }

    fn send_digests(&self, cx: &mut Context, to: Peer, is_reply: bool) {
        let message = self.encode_digests(cx, is_reply);
        cx.send(to, message);
    }

    fn encode_digests(&self, cx: &Context, is_reply: bool) -> Vec<u8> {
        let digests = Digests {
            values: self.digest(Set::Values),
            member_states: self.digest(Set::MemberStates),
            behind: self.catch_up.behind(),
            is_reply,
        };
        encode(cx, Kind::Digests, 0, Set::Values, &digests)
    }
}

// Messages
impl Replica {
    /// Handles a message about state. `body` is at its body.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        table: &Table,
        kind: Kind,
        header: Header<'_>,
        body: &mut Reader<'_>,
    ) -> Result<(), Malformed> {
        let Some(set) = Set::ALL.into_iter().find(|set| *set as u8 == header.set) else {
            return Err(Malformed::OutOfRange(header.set.into()));
        };
        let message = Message { kind, id: header.id, set, from: header.from };

        // Gossip may arrive before the join of its sender.
        match kind {
            Kind::Entry => self.receive_entry(cx, table, &message, WireEntry::read(body)?),
            Kind::Step => self.receive_step(cx, table, &message, &Step::read(body)?),
            Kind::Notice => {
                let Notice { key, stamp } = Notice::read(body)?;
                self.want(cx, table, &message, key, stamp);
            }
            _ => {
                if let Some(peer) = extension::reader(cx, table, header.from) {
                    self.receive_from_member(cx, table, &message, peer, body)?;
                }
            }
        }
        Ok(())
    }

    fn receive_from_member(
        &mut self,
        cx: &mut Context,
        table: &Table,
        message: &Message<'_>,
        peer: Peer,
        body: &mut Reader<'_>,
    ) -> Result<(), Malformed> {
        match message.kind {
            Kind::Digests => self.receive_digests(cx, peer, Digests::read(body)?),
            Kind::SumsRequest => {
                let sums = pack(self.sets.store(message.set).index().sums());
                let reply = encode(cx, Kind::Sums, message.id, message.set, &Sums { sums: &sums });
                cx.send_reliably(peer, reply, 0);
            }
            Kind::Sums => self.receive_sums(cx, table, message, Sums::read(body)?)?,
            Kind::Pull => self.receive_pull(cx, message, peer, Pull::read(body)?)?,
            Kind::Page => self.receive_page(cx, table, message, Page::read(body)?)?,
            Kind::Copy => self.receive_copy(cx, table, message.id, peer, WireEntry::read(body)?),
            Kind::Copied => self.copies.record_copy(cx, message.id, message.from.into()),
            other => return Err(Malformed::UnknownSerfKind(other as u8)),
        }
        Ok(())
    }

    /// Merges the entry of a peer, and passes the result to the other parts.
    fn merge(&mut self, cx: &mut Context, table: &Table, set: Set, entry: &Entry) -> Merged {
        let merged = self.sets.merge(cx, table, set, entry.clone());
        match merged {
            Merged::New if set == Set::Values => self.writer.mark_dirty(cx.now(), entry.key.clone()),
            Merged::Refuted => self.spread_own_state(cx, None),
            _ => {}
        }
        merged
    }

    fn receive_entry(
        &mut self,
        cx: &mut Context,
        table: &Table,
        message: &Message<'_>,
        entry: WireEntry<'_>,
    ) {
        let entry = entry.to_entry();
        match self.merge(cx, table, message.set, &entry) {
            Merged::New => news::spread(cx, message.set, &entry, None),
            Merged::UnknownOwner => self.want(cx, table, message, entry.key.as_bytes(), entry.stamp),
            _ => {}
        }
    }

    fn receive_step(&mut self, cx: &mut Context, table: &Table, message: &Message<'_>, step: &Step<'_>) {
        let stored = self.sets.store(Set::MemberStates).get(step.owner);
        let Some(previous) = stored.filter(|stored| stored.stamp == step.previous).cloned() else {
            return self.want(
                cx,
                table,
                &Message { set: Set::MemberStates, ..*message },
                step.owner,
                step.stamp,
            );
        };
        let Some(entry) = news::apply_step(&previous, step) else {
            return refuse(
                cx,
                format_args!(
                    "change of the state of '{}' refused: it is invalid or too large",
                    LoggedName(step.owner)
                ),
            );
        };

        if self.merge(cx, table, Set::MemberStates, &entry) == Merged::New {
            news::spread(cx, Set::MemberStates, &entry, Some(&previous));
        }
    }

    /// Plans to fetch an entry from the sender of a message, unless this node has that version.
    fn want(&mut self, cx: &Context, table: &Table, message: &Message<'_>, key: &[u8], stamp: u64) {
        let is_known = self.sets.store(message.set).get(key).is_some_and(|stored| stored.stamp >= stamp);
        if is_known || key.len() + message.from.len() > cx.queues.room() {
            return;
        }

        // The join of the sender or of the owner is probably on its way.
        let is_early =
            !table.is_present(message.from) || (message.set == Set::MemberStates && !table.is_present(key));
        let due = if is_early { cx.now() + cx.config().gossip.gossip_interval } else { cx.now() };
        self.fetches.want(message.set, key.into(), Wanted { stamp, holder: message.from.into(), due });
    }

    fn receive_digests(&mut self, cx: &mut Context, peer: Peer, digests: Digests) {
        let mut differs = false;
        for set in Set::ALL {
            let is_behind = digests.is_behind(set);
            let is_equal = digests.of(set) == self.digest(set);
            let repairs = &mut self.repairs[set as usize];

            if is_equal {
                repairs.record_agreement();
            }
            if is_equal || digests.of(set) == 0 {
                self.catch_up.record_source(set, &peer, is_behind);
            } else if repairs.may_begin(cx, !self.catch_up.is_caught_up(set)) {
                repairs.begin(cx, Source { peer: peer.clone(), is_behind });
            }
            differs |= !is_equal;
        }

        if !digests.is_reply && (differs || digests.behind != 0) {
            self.send_digests(cx, peer, true);
        }
    }

    fn receive_sums(
        &mut self,
        cx: &mut Context,
        table: &Table,
        message: &Message<'_>,
        sums: Sums<'_>,
    ) -> Result<(), Malformed> {
        let repairs = &mut self.repairs[message.set as usize];
        if !repairs.awaits(Kind::Sums, message.id) {
            cx.stats.state_outdated += 1;
            return Ok(());
        }
        let Some(sums) = unpack(sums.sums, BUCKETS).filter(|sums| sums.len() == BUCKETS) else {
            repairs.abort(cx);
            return Err(Malformed::Truncated);
        };

        let completed = repairs.receive_sums(cx, self.sets.store(message.set).index(), &sums);
        self.end_repair(cx, table, message.set, completed);
        Ok(())
    }

    fn receive_pull(
        &self,
        cx: &mut Context,
        message: &Message<'_>,
        peer: Peer,
        pull: Pull<'_>,
    ) -> Result<(), Malformed> {
        let bounds = unpack(pull.spans, 2 * BUCKETS).ok_or(Malformed::TooLong(pull.spans.len()))?;
        let mut known = unpack(pull.known, COMPARED_MAX).ok_or(Malformed::TooLong(pull.known.len()))?;
        known.sort_unstable();
        let spans: Vec<Span> =
            bounds.as_chunks().0.iter().map(|&[first, last]| Span { first, last }).collect();

        let page = self.sets.store(message.set).page(&spans, &known);
        let entries: Vec<_> = page.entries.into_iter().map(WireEntry::of).collect();
        let page = Page { entries: List::of(&entries), next: page.next.unwrap_or_default() };
        let reply = encode(cx, Kind::Page, message.id, message.set, &page);
        cx.send_reliably(peer, reply, 0);
        Ok(())
    }

    fn receive_page(
        &mut self,
        cx: &mut Context,
        table: &Table,
        message: &Message<'_>,
        page: Page<'_>,
    ) -> Result<(), Malformed> {
        let set = message.set;
        if page.entries.len() > PAGE_ENTRIES {
            return Err(Malformed::TooLong(page.entries.len()));
        }
        let next = if page.next == 0 { None } else { Some(page.next) };
        let is_fetched = self.fetches.end(set, message.id, next);
        if !is_fetched && !self.repairs[set as usize].awaits(Kind::Page, message.id) {
            cx.stats.state_outdated += 1;
            return Ok(());
        }

        let mut has_news = false;
        for entry in page.entries.iter().map(WireEntry::to_entry) {
            let is_new = self.merge(cx, table, set, &entry) == Merged::New;
            has_news |= is_new;
            // A repair finds old entries, which most peers have.
            if is_new && is_fetched {
                news::spread(cx, set, &entry, None);
            }
        }

        if !is_fetched {
            let completed =
                self.repairs[set as usize].receive_page(cx, self.sets.store(set).index(), next, has_news);
            self.end_repair(cx, table, set, completed);
        }
        Ok(())
    }

    fn end_repair(&mut self, cx: &mut Context, table: &Table, set: Set, completed: Option<Completed>) {
        let Some(Completed { source, has_news }) = completed else { return };
        self.catch_up.record_source(set, &source.peer, source.is_behind);
        if has_news {
            self.inform_peers(cx, table, INFORMED_PEERS);
        }
    }

    fn receive_copy(&mut self, cx: &mut Context, table: &Table, id: u64, peer: Peer, entry: WireEntry<'_>) {
        let entry = entry.to_entry();
        match self.merge(cx, table, Set::Values, &entry) {
            Merged::New => news::spread(cx, Set::Values, &entry, None),
            Merged::Known => {}
            _ => return,
        }
        self.writer.confirm(cx, Confirmation { to: peer, id, key: entry.key });
    }

    /// Handles a request of this node that was not delivered.
    pub(crate) fn request_failed(&mut self, cx: &mut Context, id: u64) {
        self.fetches.request_failed(id);
        for repairs in &mut self.repairs {
            repairs.request_failed(cx, id);
        }
    }
}

// Deadlines
impl Replica {
    /// Does all work that is due. It runs after each input.
    pub(crate) fn advance(&mut self, cx: &mut Context, table: &Table, cluster: Cluster) {
        for repairs in &mut self.repairs {
            if cx.is_due(repairs.due()) {
                repairs.abort(cx);
            }
        }
        self.fetches.remove_expired(cx.now());
        self.fetches.begin_due(cx, table, &self.sets);

        if self.catch_up.behind() != 0 {
            self.catch_up(cx, table, cluster);
        }

        let currency = self.currency(cluster);
        if let Some(batch) = self.writer.advance(cx, &self.sets, currency) {
            self.apply(cx, batch);
        }
        self.copies.run_due_attempts(cx, table, self.sets.store(Set::Values));
    }

    fn catch_up(&mut self, cx: &mut Context, table: &Table, cluster: Cluster) {
        // No peer would answer a node without the mark.
        let cluster = if check_mark(cx, table).is_ok() { cluster } else { Cluster::Incomplete };
        self.catch_up.schedule(cx.now(), cluster);

        let is_repairing = self.repairs.iter().any(Repairs::is_running);
        for peer in self.catch_up.begin_due_round(cx, table, is_repairing) {
            self.send_digests(cx, peer, false);
        }
    }

    pub(crate) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let [values, member_states] = &self.repairs;
        let deadlines = [
            values.due(),
            member_states.due(),
            self.fetches.next_deadline(now),
            self.catch_up.next_round(),
            self.writer.due(),
            self.copies.next_attempt(),
        ];
        deadlines.into_iter().flatten().min()
    }
}

fn check_mark(cx: &Context, table: &Table) -> Result<(), StateError> {
    let is_marked = table.get(cx.name().as_bytes()).is_some_and(|me| mark::has_state(&me.identity().meta));
    if is_marked { Ok(()) } else { Err(StateError::Unmarked) }
}
