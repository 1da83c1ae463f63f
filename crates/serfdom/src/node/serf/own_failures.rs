//! Finds out when members have taken this node for failed.
//!
//! A node must refute every such accusation to stay a member, so a refutation is the proof. The node can't tell whether
//! the accuser was right, or has taken over any work: after a partition, each side has done that for the other.

use std::mem;

use serfdom_proto::serf::Node;

#[derive(Default)]
pub(super) struct OwnFailures {
    refuted: u64,
    /// An accusation that comes with the first peers is about the node's last run.
    has_had_peers: bool,
}

impl OwnFailures {
    /// Call it after each turn.
    pub(super) fn has_new(&mut self, node: &Node) -> bool {
        let refuted = node.gossip().refuted_accusations();
        let has_new = mem::replace(&mut self.refuted, refuted) != refuted && self.has_had_peers;

        self.has_had_peers = self.has_had_peers || node.gauges().members > 1;
        has_new
    }
}
