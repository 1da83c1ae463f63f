//! Leave intents that may be from before the restart of their member.
//!
//! A node that has just learned of a member can't tell an intent's age: the member may have rejoined through a peer
//! whose clock had restarted too. Only the member can refute the intent, so it receives the intent directly.

use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::member::Status;
use crate::serf::members::table::Table;
use crate::serf::message::encode;
use crate::swim::{Instant, Name, TimeMap};
use crate::wire::MessageKind;
use crate::wire::serf::Leave;

/// An intent is in doubt for this time after the join of its member. Gossip about a leave ends much sooner.
pub(super) const DOUBT_TIME: Duration = Duration::from_secs(10);
/// The time before each attempt. A member that really leaves is usually gone by then.
const PAUSE: Duration = Duration::from_millis(300);
const ATTEMPTS: u8 = 4;

/// The members that are listed as leaving, each with the time of the next attempt and the number of attempts left.
#[derive(Debug, Default)]
pub(super) struct Doubts(TimeMap<Name, u8>);

impl Doubts {
    pub(super) fn insert(&mut self, now: Instant, name: &Name) {
        self.0.insert(name.clone(), now + PAUSE, ATTEMPTS);
    }

    pub(super) fn next_attempt(&self) -> Option<Instant> {
        self.0.first().map(|(at, _)| at)
    }

    pub(super) fn send_due(&mut self, cx: &mut Context, table: &Table) {
        let now = cx.now();
        let due: Vec<_> = core::iter::from_fn(|| self.0.pop_if(|at| at <= now)).collect();

        for (_, name, attempts) in due {
            let record = table.get(name.as_bytes()).filter(|record| record.status() == Status::Leaving);
            let Some(record) = record.filter(|_| name != *cx.name()) else { continue };

            let leave = Leave { ltime: record.status_ltime(), node: name.as_bytes(), prune: false };
            cx.send(record.to_peer(), encode(MessageKind::Leave, &leave));
            if attempts > 1 {
                self.0.insert(name, now + PAUSE, attempts - 1);
            }
        }
    }
}
