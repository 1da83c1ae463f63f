//! All members, failed and left ones included: a dense vector with a hash index by name, and counts by
//! status.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::BuildHasher;
use core::ops::Index;
use core::slice;

use foldhash::fast::FixedState;
use hashbrown::HashTable;

use crate::serf::condition::{Cause, Condition};
use crate::serf::keeping::Keeping;
use crate::serf::mark;
use crate::serf::member::{Member, Status};
use crate::serf::members::intents::{Intent, IntentSource};
use crate::swim::{Address, Identity, Instant, MemberList, Name, Occupant, Others, Peer, RECOUNT_MAX};

#[derive(Debug, Clone)]
pub(crate) struct Record {
    /// Name, address, tags and versions of the member. Shared with the gossip layer.
    identity: Arc<Identity>,
    status: Status,
    status_ltime: u64,
    status_source: IntentSource,
    awaits_prune: bool,
    is_unreachable: bool,
    /// When the status or the reachability last changed.
    since: Instant,
    /// `None` for [`Cause::Joined`], so that most records need no memory for it.
    cause: Option<Box<Cause>>,
}

impl Record {
    /// The record of a member that has just joined.
    pub(super) fn new(identity: Arc<Identity>, now: Instant) -> Self {
        Self {
            identity,
            status: Status::Alive,
            status_ltime: 0,
            status_source: IntentSource::Message,
            awaits_prune: false,
            is_unreachable: false,
            since: now,
            cause: None,
        }
    }

    pub(crate) fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    pub(crate) fn name(&self) -> &Name {
        &self.identity.name
    }

    pub(crate) fn addr(&self) -> &Address {
        &self.identity.addr
    }

    pub(crate) fn status(&self) -> Status {
        self.status
    }

    /// Lamport time of the latest intent about the member.
    pub(crate) fn status_ltime(&self) -> u64 {
        self.status_ltime
    }

    /// Where [`Record::status_ltime`] is from.
    pub(super) fn status_source(&self) -> IntentSource {
        self.status_source
    }

    /// Whether the member is removed once it has left.
    pub(crate) fn awaits_prune(&self) -> bool {
        self.awaits_prune
    }

    /// When the member failed or left. None if it is present.
    pub(crate) fn gone_since(&self) -> Option<Instant> {
        if self.status.is_present() { None } else { Some(self.since) }
    }

    /// Whether the member has joined after this time, and nothing has happened to it since.
    pub(crate) fn has_joined_after(&self, time: Instant) -> bool {
        self.since > time && *self.cause() == Cause::Joined
    }

    pub(crate) fn is_unreachable(&self) -> bool {
        self.is_unreachable
    }

    /// Whether the member is present, and exchanges replicated state.
    pub(crate) fn reads_state(&self) -> bool {
        self.status.is_present() && mark::has_state(&self.identity.meta)
    }

    /// Where the member keeps the shared values, if it is present.
    pub(crate) fn keeping(&self) -> Keeping {
        if self.status.is_present() { mark::keeping(&self.identity.meta) } else { Keeping::Nowhere }
    }

    /// Whether the member is present, and exchanges shared values.
    pub(crate) fn keeps_values(&self) -> bool {
        self.keeping().has_values()
    }

    pub(crate) fn cause(&self) -> &Cause {
        self.cause.as_deref().unwrap_or(&Cause::Joined)
    }

    pub(crate) fn condition(&self) -> Condition {
        Condition { is_unreachable: self.is_unreachable, since: self.since, cause: self.cause().clone() }
    }

    pub(crate) fn to_member(&self) -> Member {
        Member::new(&self.identity, self.status)
    }

    pub(crate) fn to_peer(&self) -> Peer {
        Peer::new(self.addr().clone(), self.name().clone())
    }

    /// Whether an intent replaces the latest one about the member.
    pub(super) fn is_superseded_by(&self, intent: &Intent) -> bool {
        intent.supersedes(self.status_ltime, self.status_source)
    }

    pub(super) fn set_status_ltime(&mut self, ltime: u64, source: IntentSource) {
        self.status_ltime = ltime;
        self.status_source = source;
    }

    pub(super) fn request_prune(&mut self) {
        self.awaits_prune = true;
    }

    pub(super) fn cancel_prune(&mut self) {
        self.awaits_prune = false;
    }
}

/// The member table. The index of a record is valid until the next removal.
#[derive(Debug)]
pub(crate) struct Table {
    records: Vec<Record>,
    /// Indices into `records`.
    by_name: HashTable<u32>,
    hasher: FixedState,
    /// Number of records, indexed by [`Status`].
    counts: [usize; 5],
    unreachable: usize,
    /// Number of members for which [`Record::keeps_values`] holds.
    value_keepers: usize,
    /// Failed and left members, by the time of that change.
    gone: BTreeSet<(Instant, Name)>,
    version: u64,
    /// The members that have changed since they were last taken. `None` if the driver does not take them.
    changed: Option<Vec<Name>>,
}

impl Table {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            records: Vec::new(),
            by_name: HashTable::new(),
            // Peers choose the names. With a known seed they could create hash collisions.
            hasher: FixedState::with_seed(seed),
            counts: [0; 5],
            unreachable: 0,
            value_keepers: 0,
            gone: BTreeSet::new(),
            version: 1,
            changed: None,
        }
    }

    /// Returns the members that have changed since the last call. The first call begins the recording.
    pub(super) fn take_changed(&mut self) -> Vec<Name> {
        self.changed.replace(Vec::new()).unwrap_or_default()
    }

    fn record_change(&mut self, at: usize) {
        self.version += 1;
        if let Some(changed) = &mut self.changed {
            changed.push(self.records[at].name().clone());
        }
    }

    /// Increases whenever the public data of a member changes.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn count(&self, status: Status) -> usize {
        self.counts[status as usize]
    }

    pub(crate) fn unreachable(&self) -> usize {
        self.unreachable
    }

    /// Number of present members that exchange shared values.
    pub(crate) fn value_keepers(&self) -> usize {
        self.value_keepers
    }

    /// Number of members that are alive or leaving.
    pub(crate) fn present(&self) -> usize {
        self.count(Status::Alive) + self.count(Status::Leaving)
    }

    /// Whether there is a member of this name that has neither left nor failed.
    pub(crate) fn is_present(&self, name: &[u8]) -> bool {
        self.status(name).is_present()
    }

    /// Whether a member other than the local node `me` is alive.
    pub(crate) fn has_alive_peers(&self, me: &Name) -> bool {
        let is_local_alive = self.status(me.as_bytes()) == Status::Alive;
        self.count(Status::Alive) > usize::from(is_local_alive)
    }

    /// Whether a member of this name is on the host of `addr`. The port may differ.
    pub(crate) fn is_member_at(&self, addr: &Address, name: &[u8]) -> bool {
        self.get(name).is_some_and(|member| member.addr().same_host(addr))
    }

    /// The status of a member. [`Status::None`] if the name is unknown.
    pub(crate) fn status(&self, name: &[u8]) -> Status {
        self.get(name).map_or(Status::None, Record::status)
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&Record> {
        self.find(name).map(|at| &self.records[at])
    }

    pub(crate) fn iter(&self) -> slice::Iter<'_, Record> {
        self.records.iter()
    }

    pub(crate) fn with_status(&self, status: Status) -> impl Iterator<Item = &Record> {
        self.records.iter().filter(move |record| record.status == status)
    }

    pub(super) fn find(&self, name: &[u8]) -> Option<usize> {
        let has_name = |at: &u32| self.records[*at as usize].name().as_bytes() == name;
        self.by_name.find(self.hasher.hash_one(name), has_name).map(|at| *at as usize)
    }

    pub(super) fn record_mut(&mut self, at: usize) -> &mut Record {
        &mut self.records[at]
    }

    /// The time since which the earliest of the failed and left members is gone.
    pub(super) fn first_gone(&self) -> Option<Instant> {
        self.gone.first().map(|(since, _)| *since)
    }

    /// Indices of the failed and left members, in the order in which they failed or left.
    pub(super) fn gone(&self) -> impl Iterator<Item = usize> {
        self.gone.iter().filter_map(|(_, name)| self.find(name.as_bytes()))
    }

    pub(super) fn reserve(&mut self, more: usize) {
        self.records.reserve_exact(more);
        self.by_name.reserve(more, |at| hash(&self.hasher, &self.records[*at as usize]));
    }

    /// Adds a record, and returns its index. Its name must not be in the table yet.
    pub(super) fn insert(&mut self, record: Record) -> usize {
        let at = self.records.len();
        let name_hash = hash(&self.hasher, &record);
        self.counts[record.status as usize] += 1;
        self.value_keepers += usize::from(record.keeps_values());

        self.records.push(record);
        self.record_change(at);
        let rehash = |at: &u32| hash(&self.hasher, &self.records[*at as usize]);
        self.by_name.insert_unique(name_hash, at as u32, rehash);
        self.assert_consistent();
        at
    }

    /// Changes the status of a member. A member that has failed or left is no longer unreachable.
    pub(super) fn set_status(&mut self, at: usize, status: Status, cause: Cause, now: Instant) {
        let record = &mut self.records[at];
        if let Some(since) = record.gone_since() {
            self.gone.remove(&(since, record.name().clone()));
        }
        if !status.is_present() {
            self.gone.insert((now, record.name().clone()));
        }

        self.counts[record.status as usize] -= 1;
        self.counts[status as usize] += 1;
        self.value_keepers -= usize::from(record.keeps_values());
        record.status = status;
        self.value_keepers += usize::from(record.keeps_values());

        let is_unreachable = record.is_unreachable && status.is_present();
        self.set_condition(at, Condition { is_unreachable, since: now, cause });
        self.assert_consistent();
    }

    /// Changes the condition of a member that is present, or has just changed its status.
    pub(super) fn set_condition(&mut self, at: usize, condition: Condition) {
        let record = &mut self.records[at];
        self.unreachable -= usize::from(record.is_unreachable);
        self.unreachable += usize::from(condition.is_unreachable);

        record.is_unreachable = condition.is_unreachable;
        record.since = condition.since;
        record.cause = if condition.cause == Cause::Joined { None } else { Some(Box::new(condition.cause)) };
        self.record_change(at);
    }

    /// Replaces the identity of a member by one with the same name.
    pub(super) fn set_identity(&mut self, at: usize, identity: Arc<Identity>) {
        let record = &mut self.records[at];
        debug_assert_eq!(identity.name, *record.name(), "a member must keep its name");
        self.value_keepers -= usize::from(record.keeps_values());
        record.identity = identity;
        self.value_keepers += usize::from(record.keeps_values());
        self.record_change(at);
    }

    /// Removes the record of a member that has failed or left. The last record takes its index.
    pub(super) fn remove(&mut self, at: usize) {
        self.record_change(at);

        let removed_hash = hash(&self.hasher, &self.records[at]);
        if let Ok(entry) = self.by_name.find_entry(removed_hash, |index| *index as usize == at) {
            entry.remove();
        }

        let last = self.records.len() - 1;
        let last_hash = hash(&self.hasher, &self.records[last]);
        if let Some(index) = self.by_name.find_mut(last_hash, |index| *index as usize == last) {
            *index = at as u32;
        }

        let record = self.records.swap_remove(at);
        if let Some(since) = record.gone_since() {
            self.gone.remove(&(since, record.name().clone()));
        }
        self.counts[record.status as usize] -= 1;
        self.value_keepers -= usize::from(record.keeps_values());
        self.assert_consistent();
    }

    /// In a debug build, checks that the counters and the indexes match the records.
    fn assert_consistent(&self) {
        let len = self.len();
        debug_assert_eq!(self.by_name.len(), len, "each member must be indexed by name once");
        debug_assert_eq!(self.counts.iter().sum::<usize>(), len, "each member must be counted once");
        debug_assert_eq!(self.present() + self.gone.len(), len, "each member must be present or gone");
        if !cfg!(debug_assertions) || len > RECOUNT_MAX {
            return;
        }

        let mut counts = [0; 5];
        let (mut unreachable, mut value_keepers) = (0, 0);
        for record in &self.records {
            debug_assert!(
                record.status.is_present() || !record.is_unreachable,
                "only a present member can be unreachable"
            );
            counts[record.status as usize] += 1;
            unreachable += usize::from(record.is_unreachable);
            value_keepers += usize::from(record.keeps_values());
        }
        debug_assert_eq!(self.counts, counts, "the counts must match the statuses of the members");
        debug_assert_eq!(self.unreachable, unreachable, "the unreachable count must match the members");
        debug_assert_eq!(self.value_keepers, value_keepers, "the value keepers must match the members");
    }
}

impl Index<usize> for Table {
    type Output = Record;

    fn index(&self, at: usize) -> &Record {
        &self.records[at]
    }
}

fn hash(hasher: &FixedState, record: &Record) -> u64 {
    hasher.hash_one(record.name().as_bytes())
}

impl MemberList for Table {
    fn present(&self) -> usize {
        Self::present(self)
    }

    fn others(&self) -> Others {
        Others::of(Self::present(self), self.count(Status::Failed), self.count(Status::Left))
    }

    fn occupant(&self, addr: &Address) -> Occupant {
        let occupant =
            |record: &Record| if record.status().is_present() { Occupant::Present } else { Occupant::Gone };
        self.iter()
            .filter(|record| record.addr().same_socket(addr))
            .map(occupant)
            .min()
            .unwrap_or(Occupant::None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::identity;

    fn table(names: &[&str]) -> Table {
        let mut table = Table::new(1);
        for name in names {
            table.insert(Record::new(identity(name, 2), Instant::ZERO));
        }
        table
    }

    #[test]
    fn last_record_is_found_after_it_took_the_index_of_a_removed_one() {
        let mut table = table(&["a", "b", "c"]);
        table.remove(0);
        assert_eq!([b"a", b"b", b"c"].map(|name| table.find(name)), [None, Some(1), Some(0)]);
        assert_eq!(table.present(), 2);
    }

    #[test]
    fn count_of_value_keepers_follows_status_and_mark() {
        let mut table = table(&["a", "b"]);
        let meta = Arc::from(&b"\xff\x80\xc1\x53\x02"[..]);
        let marked = |name| Arc::new(Identity { meta: Arc::clone(&meta), ..(*identity(name, 2)).clone() });
        assert_eq!(table.value_keepers(), 0);

        table.insert(Record::new(marked("c"), Instant::ZERO));
        table.set_identity(0, marked("a"));
        assert_eq!(table.value_keepers(), 2);

        table.set_status(0, Status::Failed, Cause::Joined, Instant::ZERO);
        assert_eq!(table.value_keepers(), 1);
        table.set_status(0, Status::Alive, Cause::Joined, Instant::ZERO);
        table.set_identity(2, identity("c", 2));
        assert_eq!(table.value_keepers(), 1);
    }

    #[test]
    fn gone_members_are_ordered_by_their_latest_change() {
        let mut table = table(&["a", "b", "c"]);
        table.set_status(0, Status::Failed, Cause::Joined, Instant::from_nanos(1));
        table.set_status(1, Status::Failed, Cause::Joined, Instant::from_nanos(2));
        table.set_status(0, Status::Left, Cause::Joined, Instant::from_nanos(3));
        assert_eq!(table.gone().collect::<Vec<_>>(), [1, 0]);

        table.set_status(1, Status::Alive, Cause::Joined, Instant::from_nanos(4));
        assert_eq!(table.first_gone(), Some(Instant::from_nanos(3)));
        assert_eq!(table.count(Status::Failed), 0);
    }
}
