//! Pacing of urgent gossip rounds, which send new messages between the ordinary gossip ticks.
//!
//! After an idle period the first round starts at once. The next ones follow at intervals of
//! [`crate::swim::Config::gossip_pause`]. Under sustained load, a credit limits the datagrams per second. A
//! round without credit waits until its datagrams are full.

use core::time::Duration;

use crate::swim::time::Instant;

/// Datagrams per second that urgent rounds may send before they are full. HashiCorp's agent uses 60 to 130
/// µs of CPU time for each datagram, whatever it contains.
const PARTIAL_PER_SECOND: u32 = 120;
/// The most credit that accumulates while idle, as time at [`PARTIAL_PER_SECOND`]: 60 datagrams.
const CREDIT: Duration = Duration::from_millis(500);
/// The pause after a round without credit, for each of its datagrams. So a node sends at most 500 per second.
const DATAGRAM_PAUSE: Duration = Duration::from_millis(2);

/// Decides when urgent gossip rounds start.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    last_round: Option<Instant>,
    last_datagrams: u32,
    /// When the credit will be full again. It grows at [`PARTIAL_PER_SECOND`].
    paid_at: Instant,
}

impl Pacer {
    /// Returns when the next round may start if it must wait for credit.
    pub(super) fn next_round_with_credit(&self, pause: Duration) -> Instant {
        let Some(last) = self.last_round else { return Instant::ZERO };
        (self.paid_at - CREDIT).max(last + pause)
    }

    /// Returns when the next round may start if it may also run without credit.
    pub(super) fn next_round(&self, pause: Duration) -> Instant {
        let Some(last) = self.last_round else { return Instant::ZERO };
        let without_credit = last + DATAGRAM_PAUSE.saturating_mul(self.last_datagrams).max(pause);
        self.next_round_with_credit(pause).min(without_credit)
    }

    /// Records that no member can receive the urgent messages now. The next round waits for `tick`.
    pub(super) fn postpone(&mut self, now: Instant, tick: Duration) {
        self.last_round = Some(now);
        self.paid_at = now + CREDIT + tick;
    }

    pub(super) fn record_round(&mut self, now: Instant, datagrams: u64) {
        let datagrams = u32::try_from(datagrams).unwrap_or(u32::MAX);
        (self.last_round, self.last_datagrams) = (Some(now), datagrams);

        let cost = Duration::from_secs(1).saturating_mul(datagrams) / PARTIAL_PER_SECOND;
        // Rounds without credit add no further debt, which would delay the last messages of a burst.
        self.paid_at = (self.paid_at.max(now) + cost).min(now + CREDIT + cost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_waits_longer_when_the_credit_is_used_up() {
        let now = Instant::ZERO + Duration::from_secs(10);
        let pause = Duration::from_millis(3);
        let mut pacer = Pacer::default();

        pacer.record_round(now, 60);
        assert_eq!(pacer.next_round_with_credit(pause), now + pause);

        pacer.record_round(now, 3);
        assert_eq!(pacer.next_round_with_credit(pause), now + Duration::from_millis(25));
        assert_eq!(pacer.next_round(pause), now + 3 * DATAGRAM_PAUSE);
    }
}
