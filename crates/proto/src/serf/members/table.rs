//! All members, failed and left ones included: a dense vector with a hash index by name, and counts by status.

use core::hash::BuildHasher;

use hashbrown::HashTable;

use crate::prelude::*;
use crate::serf::{CachedCoordinate, Member, Status};
use crate::swim::{Identity, Instant, Name};

#[derive(Debug, Clone, Deref)]
pub(crate) struct Record {
    /// Name, address, tags and versions of the member. Shared with the gossip layer.
    #[deref(forward)]
    pub(crate) identity: Arc<Identity>,
    status: Status,
    /// Lamport time of the latest intent about the member.
    pub(crate) status_ltime: u64,
    /// Whether that time is from a full state. Full states do not distinguish join times from leave times.
    pub(crate) from_push_pull: bool,
    /// Whether to remove the member once it has left.
    pub(crate) prune: bool,
    gone_since: Option<Instant>,
    /// The latest coordinate. Boxed to save memory: in a large cluster it is unknown for most members.
    pub(crate) cached_coordinate: Option<Box<CachedCoordinate>>,
}

impl Record {
    pub(crate) fn new(identity: Arc<Identity>, status: Status) -> Self {
        let (status_ltime, from_push_pull, prune, gone_since, cached_coordinate) = Default::default();
        Self { identity, status, status_ltime, from_push_pull, prune, gone_since, cached_coordinate }
    }

    pub(crate) fn status(&self) -> Status {
        self.status
    }

    /// When the member failed or left. None if it is present.
    pub(crate) fn gone_since(&self) -> Option<Instant> {
        self.gone_since
    }

    pub(crate) fn to_member(&self) -> Member {
        Member::new(&self.identity, self.status)
    }
}

/// The member table. It dereferences to its records. The index of a record is valid until the next removal.
#[derive(Debug, Default, Deref, derive_more::DerefMut)]
pub(crate) struct Table {
    #[deref(forward)]
    #[deref_mut(forward)]
    records: Vec<Record>,
    by_name: HashTable<u32>,
    hasher: foldhash::fast::FixedState,
    counts: [usize; 5],
    /// Failed and left members, by the time of that change.
    gone: BTreeSet<(Instant, Name)>,
    /// Incremented whenever the public data of a member changes.
    pub(crate) version: u64,
}

impl Table {
    pub(crate) fn new(seed: u64) -> Self {
        // Peers choose the names. With a known seed they could create hash collisions.
        Self { hasher: foldhash::fast::FixedState::with_seed(seed), version: 1, ..Self::default() }
    }

    pub(crate) fn count(&self, status: Status) -> usize {
        self.counts[status as usize]
    }

    /// Number of members that are alive or leaving.
    pub(crate) fn present(&self) -> usize {
        self.count(Status::Alive) + self.count(Status::Leaving)
    }

    pub(crate) fn find(&self, name: &[u8]) -> Option<usize> {
        let same = |at: &u32| self.records[*at as usize].name.as_bytes() == name;
        self.by_name.find(self.hasher.hash_one(name), same).map(|at| *at as usize)
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&Record> {
        self.find(name).map(|at| &self.records[at])
    }

    pub(crate) fn with(&self, status: Status) -> impl Iterator<Item = &Record> {
        self.records.iter().filter(move |r| r.status == status)
    }

    pub(crate) fn reserve(&mut self, more: usize) {
        self.records.reserve_exact(more);
        self.by_name.reserve(more, |at| self.hasher.hash_one(self.records[*at as usize].name.as_bytes()));
    }

    /// Adds a record. Its name must not be in the table yet.
    pub(crate) fn insert(&mut self, record: Record) -> usize {
        let at = self.records.len();
        self.counts[record.status as usize] += 1;
        self.version += 1;
        self.records.push(record);
        let hash = |at: &u32| self.hasher.hash_one(self.records[*at as usize].name.as_bytes());
        self.by_name.insert_unique(hash(&(at as u32)), at as u32, hash);
        at
    }

    /// Changes the status of a member. `now` becomes the time at which it failed or left.
    pub(crate) fn set_status(&mut self, at: usize, status: Status, now: Instant) {
        let record = &mut self.records[at];
        if let Some(since) = record.gone_since.take() {
            self.gone.remove(&(since, record.name.clone()));
        }
        if !status.is_present() {
            record.gone_since = Some(now);
            self.gone.insert((now, record.name.clone()));
        }
        self.counts[record.status as usize] -= 1;
        self.counts[status as usize] += 1;
        record.status = status;
        self.version += 1;
    }

    /// When the first of the failed and left members failed or left.
    pub(crate) fn first_gone(&self) -> Option<Instant> {
        self.gone.first().map(|(since, _)| *since)
    }

    /// Failed and left members, in the order in which they failed or left.
    pub(crate) fn gone(&self) -> impl Iterator<Item = usize> {
        self.gone.iter().filter_map(|(_, name)| self.find(name.as_bytes()))
    }

    /// Takes over the current identity of a member from the gossip layer.
    pub(crate) fn refresh(&mut self, at: usize, member: &crate::swim::Member) {
        self.records[at].identity = member.identity.clone();
        self.version += 1;
    }

    /// Removes a record. The last record takes its index.
    pub(crate) fn remove(&mut self, at: usize) -> Record {
        let last = self.records.len() - 1;
        let hash = |at: usize| self.hasher.hash_one(self.records[at].name.as_bytes());
        let (removed, moved) = (hash(at), hash(last));
        if let Ok(entry) = self.by_name.find_entry(removed, |index| *index as usize == at) {
            entry.remove();
        }
        if let Some(index) = self.by_name.find_mut(moved, |index| *index as usize == last) {
            *index = at as u32;
        }
        let record = self.records.swap_remove(at);
        if let Some(since) = record.gone_since {
            self.gone.remove(&(since, record.name.clone()));
        }
        self.counts[record.status as usize] -= 1;
        self.version += 1;
        record
    }
}
