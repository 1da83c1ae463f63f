//! The disk on which a node keeps its replicated state.

use std::collections::BTreeMap;
use std::time::Duration;

use serfdom_proto::serf::state::{Entry, MemberState, Stored};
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
    member_state: Option<MemberState>,
    is_complete: bool,
    pending: Option<Stored>,
}

impl StateDisk {
    pub(crate) fn new(content: Stored) -> Self {
        let mut disk = Self {
            is_full: false,
            write_time: WRITE_TIME,
            values: BTreeMap::new(),
            member_state: None,
            is_complete: false,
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

    pub(crate) fn start_write(&mut self, addition: Stored) {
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

        let mut content = Stored::default();
        content.values = self.values.values().cloned().collect();
        content.member_state = self.member_state.clone();
        content.is_complete = self.is_complete;
        content
    }

    fn add(&mut self, addition: Stored) {
        for entry in addition.values {
            if self.values.get(&entry.key).is_none_or(|stored| entry.supersedes(stored)) {
                self.values.insert(entry.key.clone(), entry);
            }
        }
        if addition.member_state.is_some() {
            self.member_state = addition.member_state;
        }
        self.is_complete |= addition.is_complete;
    }
}

/// A random first part of an addition. The values are written first.
fn cut_off(mut addition: Stored, rng: &mut Rng) -> Stored {
    let written = rng.below(addition.values.len() + 2);
    if written <= addition.values.len() {
        addition.values.truncate(written);
        addition.member_state = None;
        addition.is_complete = false;
    }
    addition
}
