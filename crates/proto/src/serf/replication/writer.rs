//! Passes the writes of this node, and the entries of peers, to the driver's disk.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::mem;

use crate::serf::command::Failure;
use crate::serf::context::Context;
use crate::serf::event::Event;
use crate::serf::extension::Kind;
use crate::serf::replication::batch::Batch;
use crate::serf::replication::messages::encode;
use crate::serf::replication::sets::{Set, Sets};
use crate::serf::replication::storage::Storage;
use crate::serf::state::Stored;
use crate::serf::state::Write;
use crate::serf::state::error::StateError;
use crate::swim::{CommandId, Instant, Name, Peer};

/// Most confirmations of copies that wait for the disk. A writer asks another member if one is dropped.
const CONFIRMATIONS_MAX: usize = 1024;

/// The writes that are not in effect yet.
#[derive(Debug)]
pub(super) struct Writer {
    /// `None` without a disk.
    storage: Option<Storage>,
    waiting: Vec<(CommandId, Write)>,
    /// The writes of this node that the driver is storing.
    storing: Option<Batch>,
    confirmations: Vec<Confirmation>,
}

/// How the values of this node relate to those of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Currency {
    /// The node has not caught up.
    Behind,
    /// The node has caught up, but its values are those of its disk, or a repair is running.
    Outdated,
    Current,
}

/// The reply to a peer that waits for the copy of an entry.
#[derive(Debug)]
pub(super) struct Confirmation {
    pub(super) to: Peer,
    pub(super) id: u64,
    pub(super) key: Name,
}

impl Writer {
    pub(super) fn new(storage: Option<Storage>) -> Self {
        Self { storage, waiting: Vec::new(), storing: None, confirmations: Vec::new() }
    }

    /// The number of writes that wait for the next batch.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn push(&mut self, id: CommandId, write: Write) {
        self.waiting.push((id, write));
    }

    /// Records that the entry of a peer has replaced the one of this key.
    pub(super) fn mark_dirty(&mut self, now: Instant, key: Name) {
        if let Some(storage) = &mut self.storage {
            storage.mark_dirty(now, key);
        }
    }

    /// Confirms a copy, as soon as it is on the disk.
    pub(super) fn confirm(&mut self, cx: &mut Context, confirmation: Confirmation) {
        match &mut self.storage {
            Some(storage) if storage.lacks(&confirmation.key) => {
                if self.confirmations.len() < CONFIRMATIONS_MAX {
                    storage.hurry(cx.now());
                    self.confirmations.push(confirmation);
                }
            }
            _ => confirmation.send(cx),
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.storage.as_ref()?.due()
    }

    /// Checks the waiting writes, and requests a write to the disk if one is due. Returns the batch if it needs none.
    pub(super) fn advance(&mut self, cx: &mut Context, sets: &Sets, currency: Currency) -> Option<Batch> {
        let is_caught_up = currency != Currency::Behind;
        let values = sets.store(Set::Values);
        if let Some(storage) = &mut self.storage {
            if storage.is_writing() {
                return None;
            }
            if is_caught_up && values.len() > 0 {
                storage.record_completion(cx.now());
            }
        }
        if self.waiting.is_empty() && !cx.is_due(self.due()) {
            return None;
        }

        let mut batch = Batch::new(sets, currency == Currency::Current);
        for (id, write) in mem::take(&mut self.waiting) {
            if let Err(error) = batch.add(cx, sets, id, write) {
                cx.fail(id, Failure::State(error));
            }
        }
        let Some(storage) = &mut self.storage else { return Some(batch) };

        let mut addition = Stored { member_state: batch.member_state.clone(), ..Stored::default() };
        addition.values.extend(batch.values.values().cloned());
        // A write that changes nothing confirms the entry of a peer, so that one must be on the disk, too.
        let unchanged = batch.unchanged.iter().filter(|key| storage.lacks(key));
        addition.values.extend(unchanged.filter_map(|key| values.get(key.as_bytes())).cloned());

        if addition == Stored::default() && !cx.is_due(storage.due()) {
            return Some(batch);
        }
        let addition = storage.begin_write(values, addition, is_caught_up);
        cx.outbox.push(Event::StoreState(Box::new(addition)));
        self.storing = Some(batch);
        None
    }

    /// Ends a write to the disk. Returns its batch if that is stored.
    pub(super) fn end_write(&mut self, cx: &mut Context, result: Result<(), String>) -> Option<Batch> {
        let storage = self.storage.as_mut()?;
        let batch = self.storing.take()?;
        storage.end_write(cx.now(), result.is_ok());

        if let Err(reason) = result {
            cx.stats.state_store_failures += 1;
            self.confirmations.clear();
            for write in batch.writes {
                cx.fail(write.id, Failure::State(StateError::Storage(reason.clone())));
            }
            return None;
        }

        for confirmation in
            self.confirmations.extract_if(.., |confirmation| !storage.lacks(&confirmation.key))
        {
            confirmation.send(cx);
        }
        Some(batch)
    }

    /// Requests a write of the entries of peers that are not stored yet, without waiting for a running one.
    pub(super) fn request_last_write(&mut self, cx: &mut Context, sets: &Sets, currency: Currency) {
        let Some(storage) = &mut self.storage else { return };
        if let Some(addition) = storage.last_write(sets.store(Set::Values), currency != Currency::Behind) {
            cx.outbox.push(Event::StoreState(Box::new(addition)));
        }
    }

    /// Fails all writes that are not in effect.
    pub(super) fn cancel(&mut self, cx: &mut Context) {
        let storing = self.storing.take().into_iter().flat_map(|batch| batch.writes).map(|write| write.id);
        for id in storing.chain(self.waiting.drain(..).map(|(id, _)| id)) {
            cx.fail(id, Failure::Shutdown);
        }
    }
}

impl Confirmation {
    fn send(self, cx: &mut Context) {
        let message = encode(cx, Kind::Copied, self.id, Set::Values, &true);
        cx.send(self.to, message);
    }
}
