//! The deadlines of a gossip machine.

use crate::prelude::*;
use crate::swim::{CommandId, Instant, Reason, Slot, StreamId};

/// The purpose of a deadline. There is at most one deadline for each purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The next probe starts.
    ProbeTick,
    /// The probed member has not answered at once: ping it over a stream as well.
    ProbeUnanswered,
    /// The time for a direct ack is over.
    ProbeTimeout,
    ProbeDeadline,
    /// The timeout of an indirect ping on behalf of another node.
    Relay(u32),
    /// One of the two timeouts of a check (`crash.rs`).
    Check(u32),
    /// The timeout of a ping that a command requested.
    Ping(u32),
    Suspicion(Slot),
    GossipTick,
    /// The next urgent round, which does not wait for the gossip tick.
    UrgentGossip,
    PushPull,
    /// The next call to verify a claim is due.
    Verification,
    Stream(StreamId),
    Command(CommandId),
    /// The second state exchange of a join is due.
    JoinAgain(CommandId),
}

impl Timer {
    fn reason(self) -> Reason {
        match self {
            Self::ProbeTick | Self::Verification => Reason::Probe,
            Self::ProbeUnanswered | Self::ProbeTimeout | Self::ProbeDeadline => Reason::Ack,
            Self::Relay(_) | Self::Check(_) | Self::Ping(_) => Reason::Ack,
            Self::Suspicion(_) => Reason::Suspicion,
            Self::GossipTick | Self::UrgentGossip => Reason::Gossip,
            Self::PushPull => Reason::PushPull,
            Self::Stream(_) => Reason::Stream,
            Self::Command(_) | Self::JoinAgain(_) => Reason::Command,
        }
    }
}

/// All deadlines, ordered by time. Equal deadlines keep the order in which they were set.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    by_time: BTreeMap<(Instant, u64), Timer>,
    by_purpose: BTreeMap<Timer, (Instant, u64)>,
    next: u64,
}

impl Timers {
    /// Sets a deadline, in place of the existing one.
    pub(crate) fn set(&mut self, timer: Timer, due: Instant) {
        self.cancel(timer);
        self.by_time.insert((due, self.next), timer);
        self.by_purpose.insert(timer, (due, self.next));
        self.next += 1;
    }

    /// Removes a deadline, if it is set.
    pub(crate) fn cancel(&mut self, timer: Timer) {
        if let Some(key) = self.by_purpose.remove(&timer) {
            self.by_time.remove(&key);
        }
    }

    /// Returns a deadline, if it is set.
    pub(crate) fn due(&self, timer: Timer) -> Option<Instant> {
        self.by_purpose.get(&timer).map(|(due, _)| *due)
    }

    pub(crate) fn is_set(&self, timer: Timer) -> bool {
        self.by_purpose.contains_key(&timer)
    }

    /// Returns the earliest deadline and why the machine has to be called then.
    pub(crate) fn first(&self) -> (Option<Instant>, Reason) {
        let first = self.by_time.first_key_value();
        first.map_or((None, Reason::Idle), |((due, _), timer)| (Some(*due), timer.reason()))
    }

    /// Removes and returns the earliest deadline if it is due at `now`.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<(Instant, Timer)> {
        let (&(due, _), &timer) = self.by_time.first_key_value()?;
        if due > now {
            return None;
        }
        self.cancel(timer);
        Some((due, timer))
    }
}
