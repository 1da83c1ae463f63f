//! Decides how long a suspected member has to show that it is alive.
//!
//! A missed probe may be the fault of the member, or of the node that probed it. A short timeout would let
//! one slow node declare healthy members dead, and a long one would delay every real failure. So the timeout
//! starts long, at `max`, and shrinks whenever another node *confirms* the suspicion with an accusation of
//! its own. It is down to `min` after `k` confirmations, or after one from each member that isn't suspected
//! itself. A dead member soon has several accusers, while a slow node stays alone with its accusation. The
//! Lifeguard paper calls this local health aware suspicion.
//!
//! Two rules come on top of that. If this node has *evidence* that the process is gone, because its host
//! refuses connections, the suspicion ends as soon as enough peers have confirmed it, without waiting for
//! `min`. Without evidence, gossip may just have lost the member's refutation, so this node sends the member
//! a few *last calls* before the timeout. Each is an accusation that goes straight to the member.

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::identity::Name;
use crate::swim::time::Instant;

/// Gossip may lose a refutation, so a node accuses the member directly this often, shortly before the timeout.
const LAST_CALLS: u32 = 3;

/// The suspicion of one member.
///
/// ```
/// use std::time::Duration;
///
/// use serfdom_proto::swim::Instant;
/// use serfdom_proto::swim::suspicion::Suspicion;
///
/// let min = Duration::from_secs(4);
/// let max = Duration::from_secs(24);
/// let mut suspicion = Suspicion::new(Instant::ZERO, "web-1".into(), 1, min, max);
/// assert_eq!(suspicion.deadline(), Instant::ZERO + max);
///
/// suspicion.confirm(b"web-2");
/// assert_eq!(suspicion.deadline(), Instant::ZERO + min);
/// ```
#[derive(Debug, Clone)]
pub struct Suspicion {
    began: Instant,
    min: Duration,
    max: Duration,
    /// The number of confirmations that shorten the timeout to `min`.
    k: u32,
    /// The names of the accusers: the first one, then the confirming ones. At most k + 1.
    accusers: Vec<Name>,
    /// If set, the timeout is `max`, whatever the number of confirmations.
    is_prolonged: bool,
    /// This node has evidence that the process is gone. The suspicion ends as soon as it has `k` confirmations, or
    /// one from each witness.
    has_evidence: bool,
    /// The number of other members that are not suspected themselves, up to `k`.
    witnesses: u32,
    /// How often this node has called the member, and until when it waits for the last answer.
    calls: u32,
    answer_due: Instant,
}

impl Suspicion {
    /// Starts a suspicion with `from` as the first accuser.
    pub fn new(now: Instant, from: Name, k: u32, min: Duration, max: Duration) -> Self {
        let accusers = vec![from];
        Self {
            began: now,
            min,
            max,
            k,
            accusers,
            is_prolonged: false,
            has_evidence: false,
            witnesses: k,
            calls: 0,
            answer_due: now,
        }
    }

    /// Sets the number of members that can confirm the suspicion.
    pub(crate) fn set_witnesses(&mut self, witnesses: usize) {
        self.witnesses = witnesses.min(self.k as usize) as u32;
    }

    /// Makes the suspicion take the longest time, whatever the number of confirmations.
    pub(crate) fn prolong(&mut self) {
        self.is_prolonged = true;
    }

    /// Makes the suspicion take the shortest time, unless it is prolonged.
    pub(crate) fn shorten(&mut self) {
        if !self.is_prolonged {
            self.max = self.min;
        }
    }

    /// Records that this node has evidence that the process is gone.
    pub(crate) fn add_evidence(&mut self) {
        self.has_evidence = true;
    }

    /// Whether this node has evidence that the process is gone.
    pub(crate) fn has_evidence(&self) -> bool {
        self.has_evidence
    }

    /// Whether this node calls the member again before it declares it dead.
    pub(crate) fn has_calls_left(&self) -> bool {
        !self.has_evidence && self.calls < LAST_CALLS
    }

    pub(crate) fn record_call(&mut self, answer_due: Instant) {
        self.calls += 1;
        self.answer_due = answer_due;
    }

    /// When the next call is due, or else the death. The last calls are `pause` apart, just before the deadline.
    pub(crate) fn next_step(&self, pause: Duration) -> Instant {
        if self.has_evidence {
            return self.deadline();
        }
        self.answer_due.max(self.deadline() - pause.saturating_mul(LAST_CALLS - self.calls))
    }

    /// Starts the timeout anew. The confirmations stay.
    pub(crate) fn restart(&mut self, now: Instant) {
        self.began = now;
    }

    /// Whether this node has no evidence, and no peer has answered it since the suspicion began.
    pub(crate) fn is_unwitnessed(&self, last_answer: Instant) -> bool {
        !self.has_evidence && last_answer < self.began
    }

    /// Returns when the suspicion times out, given the confirmations so far.
    pub fn deadline(&self) -> Instant {
        match self.confirmations() {
            _ if self.is_prolonged => self.began + self.max.max(self.min),
            // If all peers refuse connections, the cause may be the firewall of this node.
            0 if self.has_evidence && self.witnesses == 0 && self.k > 0 => self.began + self.min,
            c if self.has_evidence && c >= self.witnesses => self.began,
            // No further member could confirm. Without any witness, this node may be cut off itself.
            c if c >= self.witnesses && self.witnesses > 0 => self.began + self.min,
            // Use `max` exactly, since `timeout` rounds down to whole milliseconds.
            0 if self.k > 0 => self.began + self.max.max(self.min),
            c => self.began + timeout(c, self.k, self.min, self.max),
        }
    }

    /// Adds a confirmation by `from`. Returns true if it counts: then it changes the deadline and should be broadcast.
    pub fn confirm(&mut self, from: &[u8]) -> bool {
        let counts = self.would_count(from);
        if counts {
            self.accusers.push(from.into());
        }
        counts
    }

    pub(crate) fn would_count(&self, accuser: &[u8]) -> bool {
        self.lacks_confirmations() && self.accusers.iter().all(|other| other.as_bytes() != accuser)
    }

    /// Returns the number of confirmations so far.
    pub fn confirmations(&self) -> u32 {
        self.accusers.len() as u32 - 1
    }

    /// Whether fewer than `k` confirmations have arrived.
    pub fn lacks_confirmations(&self) -> bool {
        self.confirmations() < self.k
    }
}

/// Returns the timeout of a suspicion with `c` of `k` confirmations: max − (max − min) · ln(c+1) / ln(k+1),
/// rounded down to whole milliseconds, and at least `min`.
pub fn timeout(c: u32, k: u32, min: Duration, max: Duration) -> Duration {
    if k == 0 {
        return min;
    }
    let frac = libm::log(f64::from(c) + 1.0) / libm::log(f64::from(k) + 1.0);
    let raw = max.as_secs_f64() - frac * (max.as_secs_f64() - min.as_secs_f64());
    let millis = libm::floor(1000.0 * raw);
    if millis <= 0.0 { min } else { min.max(Duration::from_millis(millis as u64)) }
}

/// Returns the shortest suspicion timeout in a cluster of `n` nodes: mult × max(1, log₁₀ n) × interval. The
/// logarithm is truncated to three decimals.
pub fn shortest(mult: u32, n: usize, interval: Duration) -> Duration {
    let scale = libm::log10(n.max(1) as f64).max(1.0);
    let thousandths = (scale * 1000.0) as u64;
    let nanos = (u128::from(mult) * u128::from(thousandths)).saturating_mul(interval.as_nanos()) / 1000;
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// The confirmations that a suspicion waits for among `n` nodes: mult − 2, or 0 if fewer peers could confirm it.
pub fn confirmations_wanted(mult: u32, n: usize) -> u32 {
    let k = mult.saturating_sub(2);
    if n < k as usize + 2 { 0 } else { k }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secs(s: f64) -> Duration {
        Duration::from_secs_f64(s)
    }

    #[test]
    fn timeout_shrinks_with_confirmations() {
        let (min, max) = (secs(2.0), secs(30.0));
        // Confirmations, elapsed seconds and remaining seconds.
        for (c, elapsed, left) in
            [(0, 0, 30.0), (1, 2, 14.0), (2, 3, 4.81), (3, 4, -2.0), (4, 5, -3.0), (5, 10, -8.0)]
        {
            let got = timeout(c, 3, min, max).as_secs_f64() - f64::from(elapsed);
            assert!((got - left).abs() < 0.001, "{c} confirmations: {got}");
        }
        for (c, ms) in [(0, 2000), (1, 1250), (2, 811), (3, 500)] {
            assert_eq!(timeout(c, 3, secs(0.5), secs(2.0)), Duration::from_millis(ms));
        }
    }

    #[test]
    fn each_accuser_counts_once_and_at_most_k_count() {
        let mut s = Suspicion::new(Instant::ZERO, "me".into(), 3, secs(0.5), secs(2.0));
        assert!(!s.confirm(b"me"));
        assert!(s.confirm(b"a"));
        assert!(!s.confirm(b"a"));
        assert!(s.lacks_confirmations());
        assert!(s.confirm(b"b") && s.confirm(b"c"));
        assert!(!s.lacks_confirmations());
        assert!(!s.confirm(b"d"));
        assert_eq!(s.deadline(), Instant::ZERO + secs(0.5));
    }

    #[test]
    fn suspicion_with_k_of_zero_has_min_timeout_and_rejects_confirmations() {
        let mut s = Suspicion::new(Instant::ZERO, "me".into(), 0, secs(0.5), secs(2.0));
        assert_eq!(s.deadline(), Instant::ZERO + secs(0.5));
        assert!(!s.confirm(b"a"));
        assert!(!s.lacks_confirmations());
    }

    #[test]
    fn shortest_timeout_grows_with_logarithm_of_cluster_size() {
        for (n, s) in [(5, 1.0), (10, 1.0), (50, 1.698), (100, 2.0), (500, 2.698), (1000, 3.0)] {
            assert_eq!(shortest(3, n, secs(1.0)) / 3, secs(s), "{n} nodes");
        }
    }
}
