//! Passes the writes of this node, and the entries of peers, to the driver's disk.

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::command::Failure;
use crate::serf::context::Context;
use crate::serf::event::Event;
use crate::serf::extension::Kind;
use crate::serf::replication::index::bucket_of;
use crate::serf::replication::messages::{Copied, encode};
use crate::serf::replication::set::Set;
use crate::serf::replication::sets::Sets;
use crate::serf::replication::store::Store;
use crate::serf::replication::writes::batch::{Batch, Stamping};
use crate::serf::replication::writes::storage::{Standing, Storage};
use crate::serf::state::entry::{Entry, position};
use crate::serf::state::error::StateError;
use crate::serf::state::{Stored, Write};
use crate::swim::{CommandId, Instant, Name, Peer};

/// Most confirmations of copies that wait for the disk. A writer asks another member if one is dropped.
const CONFIRMATIONS_MAX: usize = 1024;

const BATCH_PAUSE: Duration = Duration::from_micros(100);

/// The writes that are not in effect yet.
#[derive(Debug)]
pub(crate) struct Writer {
    /// `None` without a disk.
    storage: Option<Storage>,
    waiting: VecDeque<(CommandId, Write)>,
    /// The writes of this node that the driver is storing.
    storing: Option<Batch>,
    confirmations: Vec<Confirmation>,
}

/// The reply to a peer that waits for the copy of an entry.
#[derive(Debug)]
pub(crate) struct Confirmation {
    pub(crate) to: Peer,
    pub(crate) id: u64,
    pub(crate) key: Name,
    pub(crate) wants_stream: bool,
    /// The stamp up to which this node takes no unknown key.
    pub(crate) floor: u64,
}

impl Writer {
    pub(crate) fn new(storage: Option<Storage>) -> Self {
        Self { storage, waiting: VecDeque::new(), storing: None, confirmations: Vec::new() }
    }

    pub(crate) fn has_disk(&self) -> bool {
        self.storage.is_some()
    }

    /// The number of writes that wait for the next batch.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn push(&mut self, id: CommandId, write: Write) {
        self.waiting.push_back((id, write));
    }

    /// Whether all writes of this node are in effect, or have failed.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.storing.as_ref().is_none_or(|batch| batch.writes.is_empty())
    }

    /// Whether the driver is storing a write of this node to a shared value.
    pub(crate) fn is_storing_value(&self, key: &Name) -> bool {
        self.storing.as_ref().is_some_and(|batch| batch.values.contains_key(key))
    }

    pub(crate) fn is_storing_records(&self) -> bool {
        self.storing.as_ref().is_some_and(|batch| !batch.records.is_empty())
    }

    /// Whether the disk may lack entries of peers.
    pub(crate) fn is_storing(&self) -> bool {
        self.storage.as_ref().is_some_and(|storage| storage.lacking().next().is_some())
    }

    /// Records that the entry of a peer has replaced the one of this key.
    pub(crate) fn mark_dirty(&mut self, now: Instant, key: Name, old: Option<Entry>) {
        if let Some(storage) = &mut self.storage {
            storage.mark_dirty(now, key, old);
        }
    }

    pub(crate) fn mark_records(&mut self, now: Instant) {
        if let Some(storage) = &mut self.storage {
            storage.mark_records(now);
        }
    }

    /// Records that the node has removed entries. The disk saves the dropped values.
    pub(crate) fn record_removal(&mut self, now: Instant, dropped: Vec<Entry>) {
        if let Some(storage) = &mut self.storage {
            storage.record_removal(now, dropped);
        }
    }

    /// Records that the node has removed deletions that a collection names.
    pub(crate) fn postpone_removal(&mut self, now: Instant) {
        if let Some(storage) = &mut self.storage {
            storage.postpone_removal(now);
        }
    }

    /// Returns the buckets with entries up to a stamp that the disk lacks, and stores them at once.
    pub(crate) fn hurry_unstored(&mut self, now: Instant, values: &Store, until: u64) -> Vec<u8> {
        let Some(storage) = &mut self.storage else { return Vec::new() };
        let lacking = storage.lacking().filter_map(|key| values.get(key.as_bytes()));
        let buckets: BTreeSet<u8> = (lacking.filter(|entry| entry.stamp <= until))
            .map(|entry| bucket_of(position(entry.key.as_bytes())) as u8)
            .collect();
        if !buckets.is_empty() {
            storage.hurry(now);
        }
        buckets.into_iter().collect()
    }

    /// Confirms a copy, as soon as it is on the disk.
    pub(crate) fn confirm(&mut self, cx: &mut Context, sets: &Sets, confirmation: Confirmation) {
        match &mut self.storage {
            Some(storage) if storage.lacks(&confirmation.key) => {
                if self.confirmations.len() < CONFIRMATIONS_MAX {
                    storage.hurry(cx.now());
                    self.confirmations.push(confirmation);
                }
            }
            _ => confirmation.send(cx, sets),
        }
    }

    pub(crate) fn due(&self) -> Option<Instant> {
        self.storage.as_ref()?.due()
    }

    /// When to continue with the writes that didn't fit into the last batch. Other input is handled first.
    pub(crate) fn next_batch(&self, now: Instant) -> Option<Instant> {
        (!self.waiting.is_empty() && self.storing.is_none()).then(|| now + BATCH_PAUSE)
    }

    /// Checks the waiting writes, and requests a disk write if one is due. Returns a batch that needs no storing.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Context,
        sets: &Sets,
        standing: Standing,
        stamping: Stamping,
    ) -> Option<Batch> {
        if let Some(storage) = &mut self.storage {
            if storage.is_writing() {
                return None;
            }
            storage.schedule(cx.now(), sets, standing);
        }
        if self.waiting.is_empty() && !cx.is_due(self.due()) {
            return None;
        }

        let mut batch = Batch::new(sets, stamping);
        while !batch.is_full(cx)
            && let Some((id, write)) = self.waiting.pop_front()
        {
            if let Err(error) = batch.add(cx, sets, id, write) {
                cx.fail(id, Failure::State(error));
            }
        }
        if self.waiting.is_empty() {
            self.waiting.shrink_to_fit();
        }
        let Some(storage) = &mut self.storage else { return Some(batch) };

        let mut addition = Stored { member_state: batch.parts.get(&0).cloned(), ..Stored::default() };
        addition.values.extend(batch.values.values().cloned());
        addition.records.clone_from(&batch.records);
        if addition == Stored::default() && !cx.is_due(storage.due()) {
            return Some(batch);
        }
        let addition = storage.begin_write(sets, addition, standing);
        cx.outbox.push(Event::StoreState(Box::new(addition)));
        self.storing = Some(batch);
        None
    }

    /// Ends a write to the disk. Returns its batch if that is stored.
    pub(crate) fn end_write(
        &mut self,
        cx: &mut Context,
        sets: &Sets,
        result: Result<(), String>,
    ) -> Option<Batch> {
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
            confirmation.send(cx, sets);
        }
        Some(batch)
    }

    /// Requests a write of the entries of peers that are not stored yet, without waiting for a running one.
    pub(crate) fn request_last_write(&mut self, cx: &mut Context, sets: &Sets, standing: Standing) {
        let Some(storage) = &mut self.storage else { return };
        let own: Vec<Entry> = self.storing.iter().flat_map(|batch| batch.values.values()).cloned().collect();
        if let Some(addition) = storage.last_write(sets, &own, standing) {
            cx.outbox.push(Event::StoreState(Box::new(addition)));
        }
    }

    /// Fails all writes that are not in effect.
    pub(crate) fn cancel(&mut self, cx: &mut Context) {
        let storing = self.storing.take().into_iter().flat_map(|batch| batch.writes).map(|write| write.id);
        for id in storing.chain(self.waiting.drain(..).map(|(id, _)| id)) {
            cx.fail(id, Failure::Shutdown);
        }
    }
}

impl Confirmation {
    /// If the key has no entry, the copy was below the floor. The reply makes the writer use a stamp above it.
    fn send(self, cx: &mut Context, sets: &Sets) {
        let (stamp, age) = match sets.values.store().get(self.key.as_bytes()) {
            Some(entry) => (entry.stamp, sets.values.entries().arrivals().age(cx.now(), entry)),
            None => {
                let floor = self.floor.max(cx.values_header.floor).max(cx.collected_floor(&self.key));
                (floor.saturating_add(1), Duration::MAX)
            }
        };
        let version = Copied { stamp, age: u64::try_from(age.as_micros()).unwrap_or(u64::MAX) };
        let message = encode(cx, Kind::Copied, self.id, Set::Values, &version);
        cx.send_any_size(self.to, message, self.wants_stream);
    }
}
