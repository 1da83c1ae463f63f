//! Periodic push/pulls with members that this node has lost.
//!
//! - The whole cluster contacts each failed member about once per `reconnect_interval`.
//! - A missing member failed and was reaped, or was in the snapshot but not in the cluster after the restart.
//!   The whole cluster makes [`MISSING_ATTEMPTS`] attempts to contact missing members per interval, without a
//!   time limit. So two parts of a split cluster find each other after any time.

use alloc::collections::VecDeque;

use crate::serf::context::Context;
use crate::serf::member::Status;
use crate::serf::members::table::Table;
use crate::swim::{Address, Instant, LoggedName, Name, Peer, Rng, Severity};

/// Attempts to contact missing members per `reconnect_interval` by the whole cluster: by default one per 10
/// seconds.
const MISSING_ATTEMPTS: usize = 3;
/// Most missing members that are stored. The oldest entry is dropped first.
const MISSING_MAX: usize = 256;
/// Most bytes of the name and the host of a missing member together.
const MISSING_LEN_MAX: usize = 512;

/// A member that is no longer listed and is not known to have left.
#[derive(Debug)]
struct MissingMember {
    name: Name,
    addr: Address,
}

#[derive(Debug, Default)]
pub(super) struct Reconnect {
    /// The newest entry is the last.
    missing: VecDeque<MissingMember>,
    next_attempt: Option<Instant>,
}

impl Reconnect {
    pub(super) fn add_missing(&mut self, name: &Name, addr: &Address) {
        let len = name.as_bytes().len();
        // Without a name, any node at the address would answer.
        if len == 0 || len + addr.host.as_bytes().len() > MISSING_LEN_MAX {
            return;
        }

        self.remove_missing(name.as_bytes());
        if self.missing.len() >= MISSING_MAX {
            self.missing.pop_front();
        }
        self.missing.push_back(MissingMember { name: name.clone(), addr: addr.clone() });
    }

    pub(super) fn remove_missing(&mut self, name: &[u8]) {
        self.missing.retain(|member| member.name.as_bytes() != name);
    }

    /// The time of the next attempt. None while no member is lost.
    pub(super) fn next_attempt(&self) -> Option<Instant> {
        self.next_attempt
    }

    /// Sets or cancels the time of the next attempt.
    pub(super) fn schedule(&mut self, cx: &Context, table: &Table) {
        let has_lost_members = table.count(Status::Failed) > 0 || !self.missing.is_empty();
        if has_lost_members && cx.is_alive() {
            self.next_attempt.get_or_insert_with(|| cx.now() + cx.config().reconnect_interval);
        } else {
            self.next_attempt = None;
        }
    }

    /// Chooses a failed or missing member to contact. The chance falls with the cluster size, as each member
    /// does this.
    pub(super) fn begin_attempt(&mut self, cx: &mut Context, table: &Table) -> Option<Peer> {
        self.next_attempt = None;

        let failed = table.count(Status::Failed);
        let attempts = failed + self.missing.len().min(MISSING_ATTEMPTS);
        if cx.rng.unit() > attempts as f64 / table.present().max(1) as f64 {
            return None;
        }

        let chosen = cx.rng.below(attempts);
        if chosen < failed {
            let peer = table.with_status(Status::Failed).nth(chosen)?.to_peer();
            log_attempt(cx, Severity::Info, &peer);
            return Some(peer);
        }

        let at = self.draw_missing(&mut cx.rng);
        let member = self.missing.get(at)?;
        if table.iter().any(|record| record.status().is_present() && *record.addr() == member.addr) {
            // Another member has taken over the address.
            self.missing.remove(at);
            return None;
        }

        let peer = Peer::new(member.addr.clone(), member.name.clone());
        log_attempt(cx, Severity::Debug, &peer);
        Some(peer)
    }

    /// Returns a random index. New entries are more likely: members of another part of the cluster disappear
    /// together, and older entries are often machines that no longer exist.
    fn draw_missing(&self, rng: &mut Rng) -> usize {
        let among_newest = 1 + rng.below(self.missing.len());
        self.missing.len() - 1 - rng.below(among_newest)
    }
}

/// Counts and logs an attempt to contact a lost member.
pub(super) fn log_attempt(cx: &mut Context, severity: Severity, peer: &Peer) {
    cx.stats.reconnects += 1;
    cx.log(severity, format_args!("attempting reconnect to {} {}", LoggedName(peer.name()), peer.addr));
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    fn with_missing(n: usize) -> Reconnect {
        let mut reconnect = Reconnect::default();
        for i in 0..n {
            reconnect.add_missing(&format!("n{i}").as_str().into(), &Address::new(&[10, 0, 0, 1], i as u16));
        }
        reconnect
    }

    #[test]
    fn oldest_missing_member_is_dropped_at_the_limit() {
        let mut reconnect = with_missing(MISSING_MAX + 1);
        assert_eq!((reconnect.missing.len(), reconnect.missing[0].name == "n1"), (MISSING_MAX, true));
        // A known member takes no further entry.
        reconnect.add_missing(&"n1".into(), &Address::new(&[10, 0, 0, 2], 1));
        assert_eq!((reconnect.missing.len(), reconnect.missing[0].name == "n2"), (MISSING_MAX, true));
    }

    #[test]
    fn oversized_and_empty_names_are_not_remembered() {
        let mut reconnect = Reconnect::default();
        for name in [&[b'n'; MISSING_LEN_MAX][..], b""] {
            reconnect.add_missing(&name.into(), &Address::new(&[10, 0, 0, 1], 1));
        }
        assert!(reconnect.missing.is_empty());
    }

    #[test]
    fn every_missing_member_is_drawn_and_the_newest_most_often() {
        let (reconnect, mut rng) = (with_missing(10), Rng::from_seed([1; 32]));
        let mut drawn = [0; 10];
        (0..10_000).for_each(|_| drawn[reconnect.draw_missing(&mut rng)] += 1);
        assert!(drawn[0] > 50 && drawn[9] > 2000, "{drawn:?}");
    }
}
