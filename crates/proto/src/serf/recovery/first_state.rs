//! The first full state of a node. Gossip carries only changes, so a member list is complete only after a
//! push/pull.
//!
//! A node that has restarted without a join address receives pings and gossip from its former peers. It then
//! fetches the state from one of them.

use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::delivery::cutoff::{Cutoff, Listing};
use crate::serf::member::Status;
use crate::serf::members::table::{Record, Table};
use crate::serf::readiness::Readiness;
use crate::serf::resumption::Progress;
use crate::swim::{Backoff, Instant, Peer};

/// Pause after the first fetch. It doubles with each further one, [`DOUBLINGS_MAX`] times. Datagrams are
/// easily forged, so the pause also limits the connections that they can cause.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const DOUBLINGS_MAX: u32 = 7;
/// A join usually merges its state within this time, so a fetch waits for it.
pub(super) const JOIN_TIME: Duration = Duration::from_millis(100);
/// The first state may come from a peer that has just restarted, too. For this many probe intervals after it,
/// the ping of an unknown peer still causes a fetch.
const DOUBT_INTERVALS: u32 = 10;
/// How long former peers need to reveal themselves, in probe intervals. A member that still counts as alive is probed
/// within 1.2 intervals.
const SETTLING_INTERVALS: f64 = 1.5;
/// Peers ping a failed member twice a second, whatever their probe interval is.
const SETTLING_MIN: Duration = Duration::from_millis(1500);
/// Clients wait for this time, so it must stay below their timeouts.
const SETTLING_MAX: Duration = Duration::from_secs(8);
/// How long it is worth waiting for a peer's answer, which usually takes milliseconds.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// Whether this node has merged a state, and the attempts to fetch one.
#[derive(Debug, Default)]
pub(crate) struct FirstState {
    started: Instant,
    merged_at: Option<Instant>,
    /// When the wait for former peers ends. The wait begins at the start, or with the first state if one is expected.
    settles_at: Option<Instant>,
    /// Whether the first state listed this node.
    has_rejoined: bool,
    /// The number of members after the first merge.
    members: usize,
    /// Whether a further state was merged after the cluster had grown beyond `members`.
    has_second_state: bool,
    /// Whether the last state was merged before a restart. Gossip has gone on meanwhile.
    is_stale: bool,
    /// An unknown peer that lists this node.
    unknown_peer: Option<Peer>,
    next_fetch: Option<Instant>,
    not_before: Instant,
    /// Fetches since the last merge.
    fetches: u32,
}

impl FirstState {
    pub(super) fn new(now: Instant) -> Self {
        Self { started: now, ..Self::default() }
    }

    pub(super) fn resume(&mut self, now: Instant, table: &Table, progress: Progress) {
        if progress.is_merged {
            self.merged_at = Some(now);
            self.members = table.len();
            self.has_rejoined = progress.is_settled;
            self.is_stale = true;
        }
        if progress.is_settled {
            self.settles_at = Some(now);
        }
    }

    pub(crate) fn has_begun_settling(&self) -> bool {
        self.settles_at.is_some()
    }

    pub(super) fn begin_settling(&mut self, cx: &Context) {
        self.settles_at = Some(cx.now() + settling_time(cx));
    }

    /// Whether former peers may not have revealed themselves yet.
    pub(crate) fn has_just_started(&self, cx: &Context) -> bool {
        cx.now() < self.started + settling_time(cx)
    }

    /// The end of the wait for former peers. There is no wait if the first state listed this node.
    fn settling_end(&self) -> Instant {
        if self.has_rejoined { self.started } else { self.settles_at.unwrap_or(self.started) }
    }

    pub(crate) fn is_settling(&self, now: Instant) -> bool {
        now < self.settling_end()
    }

    /// The time by which this phase will probably have ended.
    pub(crate) fn expected_end(&self, phase: Readiness) -> Instant {
        match phase {
            Readiness::Joining => self.started + ANSWER_TIME,
            Readiness::Settling => self.settling_end(),
            _ => self.settling_end().max(self.merged_at.unwrap_or(self.started)) + ANSWER_TIME,
        }
    }

    pub(crate) fn is_merged(&self) -> bool {
        self.merged_at.is_some()
    }

    pub(crate) fn merged_at(&self) -> Option<Instant> {
        self.merged_at
    }

    pub(crate) fn has_rejoined(&self) -> bool {
        self.has_rejoined
    }

    /// Whether the first state may have been that of a restarted peer: it had no events, it did not list this
    /// node, and further members have appeared soon after it.
    pub(crate) fn is_outgrown(&self, cx: &Context, table: &Table, cutoff: &Cutoff) -> bool {
        let has_grown = self.is_merged() && table.len() > self.members;
        has_grown && cutoff.is_without_history() && !self.has_rejoined && self.is_in_doubt(cx)
    }

    fn is_in_doubt(&self, cx: &Context) -> bool {
        let doubt = cx.config().gossip.probe_interval.saturating_mul(DOUBT_INTERVALS);
        self.merged_at.is_none_or(|at| cx.now().since(at) < doubt)
    }

    /// Records that the state of a peer was merged. A state without any other member does not count.
    pub(super) fn record_merge(&mut self, now: Instant, table: &Table, listing: Listing) {
        if table.len() <= 1 {
            return;
        }

        self.fetches = 0;
        self.is_stale = false;
        if !self.is_merged() {
            self.merged_at = Some(now);
            self.has_rejoined = listing == Listing::ThisNode;
            self.members = table.len();
        } else if table.len() > self.members {
            self.has_second_state = true;
        }
    }

    /// Handles the ping of a peer that lists this node, but is not listed here.
    pub(super) fn record_unknown_peer(&mut self, cx: &Context, table: &Table, peer: &Peer) {
        if self.is_in_doubt(cx) || !table.has_alive_peers(cx.name()) {
            self.unknown_peer = Some(peer.clone());
        }
    }

    pub(super) fn next_fetch(&self) -> Option<Instant> {
        self.next_fetch
    }

    /// Sets or cancels the time of the next fetch. A new one is at least `delay` away.
    pub(super) fn schedule_fetch(&mut self, cx: &Context, table: &Table, cutoff: &Cutoff, delay: Duration) {
        if self.is_merged() {
            self.unknown_peer.take_if(|peer| table.is_present(peer.name()));
        }

        let needs_state = !self.is_merged()
            || self.is_stale
            || (!self.has_second_state && self.is_outgrown(cx, table, cutoff));
        let has_source = self.unknown_peer.is_some() || (needs_state && table.has_alive_peers(cx.name()));
        if !has_source || cx.workload.has_large_state || !cx.is_probing() {
            self.next_fetch = None;
            return;
        }

        let earliest = self.not_before.max(cx.now() + delay);
        self.next_fetch.get_or_insert(earliest);
    }

    /// Returns the peer for a push/pull: the last unknown one, or else a random member.
    pub(super) fn begin_fetch(&mut self, cx: &mut Context, table: &Table) -> Option<Peer> {
        self.next_fetch = None;
        self.not_before = cx.now() + Backoff::doubling(PAUSE_MIN, DOUBLINGS_MAX).after(self.fetches);
        self.fetches = self.fetches.saturating_add(1);

        if let Some(peer) = self.unknown_peer.take() {
            return Some(peer);
        }

        let chosen = cx.rng.below(table.count(Status::Alive).saturating_sub(1));
        let mut others = table.with_status(Status::Alive).filter(|record| record.name() != cx.name());
        others.nth(chosen).map(Record::to_peer)
    }
}

fn settling_time(cx: &Context) -> Duration {
    let intervals = cx.config().gossip.probe_interval.min(SETTLING_MAX).mul_f64(SETTLING_INTERVALS);
    intervals.clamp(SETTLING_MIN, SETTLING_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::{config, context_with, members};

    #[test]
    fn pause_between_fetches_doubles_until_a_state_is_merged() {
        let mut config = config();
        config.gossip.probe_interval = Duration::from_secs(1);
        let cutoff = Cutoff::new(&config);
        let cx = &mut context_with(config);
        let members = members(&["a"]);
        let mut first = FirstState::default();

        for pause in [Duration::ZERO, PAUSE_MIN, 2 * PAUSE_MIN] {
            first.schedule_fetch(cx, members.table(), &cutoff, Duration::ZERO);
            assert_eq!(first.next_fetch(), Some(cx.now() + pause));
            cx.set_now(cx.now() + pause);
            assert_eq!(first.begin_fetch(cx, members.table()).unwrap().name(), b"a");
        }

        first.record_merge(cx.now(), members.table(), Listing::ThisNode);
        first.schedule_fetch(cx, members.table(), &cutoff, Duration::ZERO);
        assert!(first.has_rejoined() && first.next_fetch().is_none());
    }
}
