//! The disk on which a node keeps its replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use serfdom_proto::serf::state::{Entry, History, Lineage, MemberState, Stored};
use serfdom_proto::swim::{Name, Rng};

use crate::disk::WRITE_TIME;

/// The disk of a node with [`Config::stored_state`](serfdom_proto::serf::Config::stored_state). It is kept across
/// restarts. If the process ends during a write, the disk keeps a random first part of that write.
#[derive(Debug)]
#[non_exhaustive]
pub struct StateDisk {
    /// Whether each write fails.
    pub is_full: bool,
    /// The time that a write takes. Default: 2 ms.
    pub write_time: Duration,
    values: BTreeMap<Name, Entry>,
    records: BTreeMap<Name, Entry>,
    member_state: Option<MemberState>,
    is_complete: bool,
    history: History,
    lineage: Option<Lineage>,
    dropped: Vec<Entry>,
    forgotten: BTreeSet<Name>,
    /// What the driver finds out at the next start.
    former_name: Option<Name>,
    has_moved: bool,
    is_damaged: bool,
    pending: Option<Stored>,
}

impl StateDisk {
    pub(crate) fn new(content: Stored) -> Self {
        let mut disk = Self {
            is_full: false,
            write_time: WRITE_TIME,
            values: BTreeMap::new(),
            records: BTreeMap::new(),
            member_state: None,
            is_complete: false,
            history: History::default(),
            lineage: None,
            dropped: Vec::new(),
            forgotten: BTreeSet::new(),
            former_name: content.former_name.clone(),
            has_moved: content.has_moved,
            is_damaged: content.is_damaged,
            pending: None,
        };
        disk.add(content);
        disk
    }

    /// The stored value or deletion of a key.
    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.values.get(key.as_bytes())
    }

    /// Whether an addition has had [`Stored::is_complete`].
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Replaces the disk with an empty one. The node must be down.
    pub fn erase(&mut self) {
        *self = Self::new(Stored::default());
    }

    /// The values that the node has [given up](Stored::dropped).
    pub fn dropped(&self) -> &[Entry] {
        &self.dropped
    }

    /// Whether the disk has had a deletion of this key, and has forgotten it.
    pub(crate) fn has_forgotten(&self, key: &str) -> bool {
        self.forgotten.contains(key.as_bytes())
    }

    /// What a start would read now.
    pub fn content(&self) -> Stored {
        let mut content = Stored::default();
        content.values = self.values.values().cloned().collect();
        content.records = self.records.values().cloned().collect();
        content.member_state = self.member_state.clone();
        content.is_complete = self.is_complete;
        content.history = self.history.iter().cloned().collect();
        content.lineage = self.lineage;
        content
    }

    /// Replaces the disk with one that has this content, such as a backup. The node must be down.
    pub fn restore(&mut self, content: Stored) {
        *self = Self::new(content);
    }

    pub(crate) fn start_write(&mut self, addition: Stored) {
        // A node that ends doesn't wait for its running write, but the driver does.
        self.finish_write();
        self.pending = Some(addition);
    }

    /// Returns `None` if no write is in progress.
    pub(crate) fn finish_write(&mut self) -> Option<Result<(), String>> {
        let addition = self.pending.take()?;
        if self.is_full {
            return Some(Err("no space left on device".to_owned()));
        }

        self.add(addition);
        Some(Ok(()))
    }

    /// Reads the disk at the start of a process.
    pub(crate) fn read(&mut self, rng: &mut Rng) -> Stored {
        if let Some(interrupted) = self.pending.take()
            && !self.is_full
        {
            self.add(cut_off(interrupted, rng));
        }

        let mut content = self.content();
        content.former_name = self.former_name.take();
        content.has_moved = mem::take(&mut self.has_moved);
        content.is_damaged = mem::take(&mut self.is_damaged);
        content
    }

    fn add(&mut self, addition: Stored) {
        if addition.is_whole {
            let deletions = mem::take(&mut self.values).into_values().filter(|entry| entry.value.is_none());
            self.forgotten.extend(deletions.map(|entry| entry.key));
            self.records.clear();
            self.history = History::default();
            self.is_complete = false;
        }
        self.dropped.extend(addition.dropped);
        self.lineage = addition.lineage.or(self.lineage);

        for record in addition.records {
            if self.records.get(&record.key).is_none_or(|stored| record.supersedes(stored)) {
                self.records.insert(record.key.clone(), record);
            }
        }
        for entry in addition.history {
            self.history.add(entry);
        }
        for entry in addition.values {
            if self.values.get(&entry.key).is_none_or(|stored| entry.supersedes(stored))
                && let Some(former) = self.values.insert(entry.key.clone(), entry)
            {
                self.history.add(former);
            }
        }
        if addition.member_state.is_some() {
            self.member_state = addition.member_state;
        }
        self.is_complete |= addition.is_complete;
    }
}

/// A random first part of an addition. The records and the values are written first. A replacement is atomic.
fn cut_off(mut addition: Stored, rng: &mut Rng) -> Stored {
    if addition.is_whole {
        return if rng.below(2) == 0 { addition } else { Stored::default() };
    }

    let written = rng.below(addition.values.len() + 2);
    if written <= addition.values.len() {
        addition.values.truncate(written);
        addition.member_state = None;
        addition.lineage = None;
        addition.is_complete = false;
    }
    addition
}
