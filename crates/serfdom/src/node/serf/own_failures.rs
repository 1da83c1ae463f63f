//! Finds out when the cluster has taken this node for failed.
//!
//! A peer that has forgotten a failed node only sends it a suspicion. But so does a member that returns from a partition,
//! to all healthy ones. So while members are lost, an accusation counts only if this node has been out of touch itself.

use std::mem;

use serfdom_proto::serf::Node;
use serfdom_proto::swim::Instant;

/// Accusations arrive within this many probe intervals after a node is back in touch.
const ACCUSATION_DELAY: u32 = 10;

#[derive(Default)]
pub(super) struct OwnFailures {
    refuted: u64,
    /// When a peer last answered, as of the previous turn, so that the first answer after a stall does not hide the stall.
    /// `None` without peers.
    answered_at: Option<Instant>,
    out_of_touch_at: Option<Instant>,
    /// When this node last had a lost member, or no peers. Accusations that follow may be baseless.
    expected_at: Option<Instant>,
    /// Whether the node lacked half of its cluster in the previous turn.
    lacked_majority: bool,
}

impl OwnFailures {
    /// Call it after each turn.
    pub(super) fn has_new(&mut self, node: &Node, now: Instant) -> bool {
        let interval = node.config().gossip.probe_interval;
        if self.lacked_majority || self.answered_at.is_some_and(|at| now.since(at) > interval * 5 / 2) {
            self.out_of_touch_at = Some(now);
        }

        let gauges = node.gauges();
        let (members, lost) = (gauges.members - gauges.left, gauges.failed + gauges.unreachable);
        // A restarted node hears of the failure of its last run when it joins.
        if lost > 0 || self.answered_at.is_none() {
            self.expected_at = Some(now);
        }
        self.lacked_majority = lost > 0 && 2 * lost >= members;
        self.answered_at =
            (members > 1).then(|| self.answered_at.unwrap_or(now).max(node.gossip().last_answer()));

        let is_recent =
            |at: Option<Instant>| at.is_some_and(|at| now.since(at) <= interval * ACCUSATION_DELAY);
        let refuted = node.gossip().refuted_accusations();
        mem::replace(&mut self.refuted, refuted) != refuted
            && (is_recent(self.out_of_touch_at) || !is_recent(self.expected_at))
    }
}
