//! A peer to call, and the table of how often each kind is called.

use core::time::Duration;

use crate::swim::identity::Peer;
use crate::swim::time::Instant;

/// Pings that the whole cluster sends to a new contact in a round, on average. With this many, the chance that
/// nobody pings it for three rounds is 1 in 8,000.
const PINGS_PER_ROUND: f64 = 3.0;
/// The rate of the pings halves after this time. Most machines reboot sooner.
pub(super) const HALF_LIFE: Duration = Duration::from_secs(5 * 60);
/// After this many halvings, pings would be rarer than the periodic push/pulls.
pub(super) const HALVINGS_MAX: u32 = 8;
/// How long a seed is pinged. The pings may have no name, so a node of another cluster at its address would answer.
pub(super) const SEED_PING_TIME: Duration = Duration::from_secs(10 * 60);

/// Why a peer is in the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ContactReason {
    /// The member is listed as failed.
    Failed,
    /// The member has failed while this node was cut off, or without a confirmation. The other members probably still
    /// list it as alive.
    Silent,
    /// The member is not listed, and is not known to have left. It may be in another part of a split cluster.
    Missing,
    /// The member is in the snapshot, and this node has not rejoined yet.
    Remembered,
    /// A join address has never answered. It may be in another part of a split cluster.
    Seed,
    /// Like `Seed`, but a source has returned the address, and may no longer do so.
    ListedSeed,
    /// The member at a join address has left. It often restarts, and has no join address itself.
    LeftSeed,
    /// A join address has answered, or a member has it. It is called only after a leave.
    KnownSeed,
}

/// How often the whole cluster calls the contacts with one reason.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rate {
    /// No ping is sent to an older contact.
    pub(super) ping_time: Duration,
    /// Push/pulls with each contact in an interval: `reconnect_interval` for members, `retry_interval` for seeds.
    pub(super) push_pulls: usize,
    /// Most push/pulls in an interval with all such contacts together.
    pub(super) push_pulls_max: usize,
}

impl ContactReason {
    pub(super) const fn rate(self) -> Rate {
        let (ping_time, push_pulls, push_pulls_max) = match self {
            Self::Failed | Self::Silent => (Duration::MAX, 1, usize::MAX),
            Self::Missing => (Duration::MAX, 1, 3),
            Self::Remembered => (Duration::MAX, 0, 0),
            Self::Seed => (SEED_PING_TIME, 3, 3),
            Self::ListedSeed => (SEED_PING_TIME, 0, 0),
            // A reinstalled seed may lack the key to read a ping, and only a stream makes it fetch the key.
            Self::LeftSeed => (SEED_PING_TIME, 1, 1),
            Self::KnownSeed => (Duration::ZERO, 0, 0),
        };
        Rate { ping_time, push_pulls, push_pulls_max }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Contact {
    /// Another node at a reused address ignores a call that names the peer, so such a call merges no clusters.
    pub(super) peer: Peer,
    pub(super) reason: ContactReason,
    /// When the peer was lost.
    pub(super) since: Instant,
    /// Acks that have not brought the peer back. Each one halves the pings.
    pub(super) setbacks: u32,
    /// False if a node at the address may reject the pings, because it would log each of them.
    pub(super) may_ping: bool,
}

impl Contact {
    pub(super) fn new(peer: Peer, reason: ContactReason, now: Instant) -> Self {
        Self { peer, reason, since: now, setbacks: 0, may_ping: true }
    }

    /// Whether the other members have this contact too, and share its pings.
    pub(super) fn is_shared(&self) -> bool {
        self.reason != ContactReason::Silent
    }

    /// The pings that the whole cluster sends in this round. `None` once they have ended, at `age_max` at the latest.
    pub(super) fn pings(&self, now: Instant, age_max: Duration) -> Option<f64> {
        let age = now.since(self.since);
        let half_lives = u32::try_from(age.as_secs() / HALF_LIFE.as_secs()).unwrap_or(u32::MAX);
        let halvings = self.setbacks.saturating_add(half_lives);

        let has_ended = halvings >= HALVINGS_MAX || age >= self.reason.rate().ping_time.min(age_max);
        if has_ended || !self.may_ping { None } else { Some(PINGS_PER_ROUND / f64::from(1 << halvings)) }
    }
}
