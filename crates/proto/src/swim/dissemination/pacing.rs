//! Pacing of urgent gossip rounds, which send new messages between the ordinary gossip ticks.
//!
//! After an idle period the first round starts at once. The next ones follow at intervals of
//! [`crate::swim::Config::gossip_pause`]. Under sustained load, a credit limits the datagrams per second. A round
//! without credit waits until its datagrams are full, unless it carries a membership change.

use core::time::Duration;

use crate::swim::time::Instant;

/// Datagrams per second that urgent rounds may send before they are full. HashiCorp's agent uses 60 to 130 µs
/// of CPU time for each datagram, whatever it contains.
const PARTIAL_PER_SECOND: u32 = 120;
/// The most credit that accumulates while idle, as time at [`PARTIAL_PER_SECOND`]: 60 datagrams.
const CREDIT: Duration = Duration::from_millis(500);
/// Shortest time between two rounds without credit. Rounds of three datagrams then send at most 500 per second.
const ROUND_PAUSE: Duration = Duration::from_millis(6);

/// Decides when urgent gossip rounds start.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    last_round: Option<Instant>,
    /// When the datagrams sent so far are paid for, at [`PARTIAL_PER_SECOND`].
    paid_at: Instant,
}

impl Pacer {
    /// Returns when the next round may start. `needs_credit` is true if a round without credit must wait.
    pub(crate) fn next_round(&self, pause: Duration, needs_credit: bool) -> Instant {
        let Some(last) = self.last_round else { return Instant::ZERO };
        let with_credit = (self.paid_at - CREDIT).max(last + pause);
        if needs_credit { with_credit } else { with_credit.min(last + ROUND_PAUSE.max(pause)) }
    }

    /// Records a round that sent this many datagrams. If there were none, no member can receive the urgent
    /// messages now. The next round then waits for `tick`, the time between ordinary rounds.
    pub(crate) fn sent(&mut self, now: Instant, datagrams: u64, tick: Duration) {
        self.last_round = Some(now);
        if datagrams == 0 {
            self.paid_at = now + CREDIT + tick;
            return;
        }
        let datagrams = u32::try_from(datagrams).unwrap_or(u32::MAX);
        let cost = Duration::from_secs(1).saturating_mul(datagrams) / PARTIAL_PER_SECOND;
        // Rounds without credit add no further debt, which would delay the last messages of a burst.
        self.paid_at = (self.paid_at.max(now) + cost).min(now + CREDIT + cost);
    }
}
