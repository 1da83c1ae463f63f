//! The member table of the Serf layer: a dense vector of records with a hash index by name. It also counts
//! the members of each status.
//!
//! Failed and left members are in the same table. Only their status differs.

use core::hash::BuildHasher;
use core::ops::Deref;

use hashbrown::HashTable;

use crate::prelude::*;
use crate::serf::{CachedCoordinate, Member, Status};
use crate::swim::{Identity, Instant, Name};

#[derive(Debug, Clone)]
pub(crate) struct Record {
    /// Name, address, tags and versions of the member. Shared with the gossip layer.
    pub(crate) identity: Arc<Identity>,
    status: Status,
    /// Lamport time of the latest intent about the member. Intents with the same or an earlier time are
    /// ignored.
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
        Self {
            identity,
            status,
            status_ltime: 0,
            from_push_pull: false,
            prune: false,
            gone_since: None,
            cached_coordinate: None,
        }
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

impl Deref for Record {
    type Target = Identity;
    fn deref(&self) -> &Identity {
        &self.identity
    }
}

/// The member table. The index of a record is valid until the next removal.
#[derive(Debug)]
pub(crate) struct Table {
    records: Vec<Record>,
    by_name: HashTable<u32>,
    hasher: foldhash::fast::FixedState,
    counts: [usize; 5],
    /// Failed and left members, by the time of that change.
    gone: BTreeSet<(Instant, Name)>,
    /// Incremented whenever the public data of a member changes.
    version: u64,
}

impl Table {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            records: Vec::new(),
            by_name: HashTable::new(),
            // Peers choose the names. With a known seed they could create hash collisions.
            hasher: foldhash::fast::FixedState::with_seed(seed),
            counts: [0; 5],
            gone: BTreeSet::new(),
            version: 1,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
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

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Record> {
        self.records.iter()
    }

    /// The members with this status.
    pub(crate) fn with(&self, status: Status) -> impl Iterator<Item = &Record> {
        self.records.iter().filter(move |r| r.status == status)
    }

    /// Reserves memory for this many more records.
    pub(crate) fn reserve(&mut self, more: usize) {
        self.records.reserve_exact(more);
        let Self { records, by_name, hasher, .. } = self;
        by_name.reserve(more, |at| hasher.hash_one(records[*at as usize].name.as_bytes()));
    }

    /// Adds a record. Its name must not be in the table yet.
    pub(crate) fn insert(&mut self, record: Record) -> usize {
        let at = self.records.len();
        self.counts[record.status as usize] += 1;
        self.version += 1;
        let Self { records, by_name, hasher, .. } = self;
        by_name.insert_unique(hasher.hash_one(record.name.as_bytes()), at as u32, |at| {
            hasher.hash_one(records[*at as usize].name.as_bytes())
        });
        self.records.push(record);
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
    pub(crate) fn gone(&self) -> impl Iterator<Item = (usize, Instant)> {
        self.gone.iter().filter_map(|(since, name)| Some((self.find(name.as_bytes())?, *since)))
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

    pub(crate) fn version(&self) -> u64 {
        self.version
    }
}

impl core::ops::Index<usize> for Table {
    type Output = Record;
    fn index(&self, at: usize) -> &Record {
        &self.records[at]
    }
}

impl core::ops::IndexMut<usize> for Table {
    fn index_mut(&mut self, at: usize) -> &mut Record {
        &mut self.records[at]
    }
}
