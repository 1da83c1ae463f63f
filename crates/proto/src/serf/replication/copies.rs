//! Writes that wait until further members have them.

use alloc::collections::{BTreeMap, BTreeSet};
use core::mem;
use core::time::Duration;

use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::extension::{self, Kind};
use crate::serf::members::table::Table;
use crate::serf::replication::batch::Accepted;
use crate::serf::replication::messages::{WireEntry, encode};
use crate::serf::replication::sets::Set;
use crate::serf::replication::store::Store;
use crate::serf::state::error::StateError;
use crate::swim::{CommandId, Instant, Name, TimeMap};

/// The shortest time between two attempts, whatever the probe timeout is.
const ATTEMPT_PAUSE_MIN: Duration = Duration::from_millis(10);

/// The writes that wait for copies, by the ID of their messages.
#[derive(Debug, Default)]
pub(super) struct Copies {
    waiting: BTreeMap<u64, Waiting>,
    /// When each of them asks further members.
    attempts: TimeMap<u64>,
}

#[derive(Debug)]
struct Waiting {
    command: CommandId,
    key: Name,
    wanted: usize,
    /// The other members that have the entry.
    holders: BTreeSet<Name>,
    end: Instant,
}

impl Copies {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Completes a write that is in effect, at once or when it has its copies.
    pub(super) fn complete(&mut self, cx: &mut Context, write: Accepted) {
        let (Some(key), 2..) = (write.key, write.copies) else { return cx.complete(write.id, Outcome::Ok) };

        let id = cx.rng.next_u64();
        let end = cx.now() + write.timeout;
        self.waiting.insert(
            id,
            Waiting { command: write.id, key, wanted: write.copies, holders: BTreeSet::new(), end },
        );
        self.attempts.set(id, cx.now());
    }

    /// Records that a member has the entry of a write.
    pub(super) fn record_copy(&mut self, cx: &mut Context, id: u64, holder: Name) {
        let Some(waiting) = self.waiting.get_mut(&id) else { return };
        waiting.holders.insert(holder);
        if waiting.missing() == 0 {
            cx.complete(waiting.command, Outcome::Ok);
            self.waiting.remove(&id);
            self.attempts.cancel(id);
        }
    }

    pub(super) fn next_attempt(&self) -> Option<Instant> {
        self.attempts.first().map(|(due, _)| due)
    }

    /// Sends the entry of each due write to as many members as it lacks copies, or fails the write.
    pub(super) fn run_due_attempts(&mut self, cx: &mut Context, table: &Table, values: &Store) {
        let now = cx.now();
        while let Some((_, id, ())) = self.attempts.pop_if(|due| due <= now) {
            let waiting = &self.waiting[&id];
            if now >= waiting.end {
                let error =
                    StateError::TooFewCopies { wanted: waiting.wanted, confirmed: waiting.holders.len() + 1 };
                cx.fail(waiting.command, Failure::State(error));
                self.waiting.remove(&id);
                continue;
            }

            waiting.send(cx, table, values, id);
            let pause = cx.config().gossip.probe_timeout.max(ATTEMPT_PAUSE_MIN);
            self.attempts.set(id, waiting.end.min(now + pause));
        }
    }

    pub(super) fn cancel(&mut self, cx: &mut Context) {
        for waiting in mem::take(self).waiting.into_values() {
            cx.fail(waiting.command, Failure::Shutdown);
        }
    }
}

impl Waiting {
    fn missing(&self) -> usize {
        self.wanted.saturating_sub(self.holders.len() + 1)
    }

    /// The key may have a newer entry by now, which is as good.
    fn send(&self, cx: &mut Context, table: &Table, values: &Store, id: u64) {
        let Some(entry) = values.get(self.key.as_bytes()) else { return };
        let message = encode(cx, Kind::Copy, id, Set::Values, &WireEntry::of(entry));

        let candidates = extension::readers(cx, table)
            .filter(|record| !record.is_unreachable() && !self.holders.contains(record.name()));
        for record in candidates.take(self.missing()) {
            cx.send_any_size(record.to_peer(), message.clone());
        }
    }
}
