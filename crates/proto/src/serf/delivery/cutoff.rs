//! The first Lamport times of user events and queries that this node accepts.
//!
//! An attacker can replay recorded messages, so the first push/pull of a node decides which ones are new.
//! Until then, a node holds them all if it is about to join, or has just started. It may have run them before a restart.
//!
//! ```text
//!              a peer's push/pull                 first join of this node
//!   Undecided ───────────────────► Provisional ───────────────────────────► Final
//!       └─────────────────────────────────────────────────────────────────────▲
//!          first join of this node, a snapshot with history, or added members
//! ```
//!
//! With `replay_events`, the cutoff is final from the start.

use alloc::vec::Vec;

use crate::serf::config::Config;
use crate::serf::message::Exchange;
use crate::serf::snapshot::Snapshot;
use crate::swim::Name;
use crate::wire::serf::PushPull;

/// Most members of the snapshot by which a node recognizes its cluster.
const FORMER_PEERS_MAX: usize = 16;

/// What a join does with the user events and queries from before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldEvents {
    Ignore,
    Replay,
}

/// Which known names the full state of a peer lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listing {
    /// The state lists this node.
    ThisNode,
    /// The state lists a member of the snapshot, but not this node.
    FormerPeer,
    /// The state is not from a cluster that this node was in.
    Neither,
}

/// A Lamport time of the event clock, and one of the query clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Times {
    pub(crate) event: u64,
    pub(crate) query: u64,
}

/// What the full state of a peer shows about its cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerHistory {
    listing: Listing,
    /// The event clock as the peer sent it.
    event_clock: u64,
    /// The clocks of the peer, as far as the local clocks have followed them.
    witnessed: Times,
}

impl PeerHistory {
    /// `local` has the local clocks after they have witnessed those in `state`.
    pub(crate) fn new(state: &PushPull<'_>, listing: Listing, local: Times) -> Self {
        let witnessed =
            Times { event: state.event_ltime.min(local.event), query: state.query_ltime.min(local.query) };
        Self { listing, event_clock: state.event_ltime, witnessed }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The first push/pull decides.
    Undecided,
    /// Decided by a push/pull that a peer began. The first join of this node may replace it.
    Provisional,
    Final,
}

#[derive(Debug)]
pub(crate) struct Cutoff {
    stage: Stage,
    start: Times,
    replay_start: u64,
    /// Some members of the snapshot. A state with one of them is from the cluster that this node was in.
    former_peers: Vec<Name>,
}

impl Cutoff {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            stage: if config.replay_events { Stage::Final } else { Stage::Undecided },
            start: Times { event: 0, query: 0 },
            replay_start: 0,
            former_peers: Vec::new(),
        }
    }

    /// User events and queries before these times are rejected.
    pub(crate) fn start(&self) -> Times {
        self.start
    }

    /// Events of full states before this time are ignored.
    pub(crate) fn replay_start(&self) -> u64 {
        self.replay_start
    }

    /// Whether the cutoff comes from a full state without any event, and not from a snapshot with former peers.
    pub(crate) fn is_without_history(&self) -> bool {
        self.start.event == 1 && self.replay_start <= 1 && self.former_peers.is_empty()
    }

    /// Rejects the messages from before a restart. `restored` has the clocks that continue from the snapshot.
    pub(crate) fn restore(&mut self, me: &Name, snapshot: &Snapshot, restored: Times) {
        self.start = restored;

        // A file without other members and without messages belongs to a node that is new, or that has left.
        if snapshot.has_zero_event_clock || snapshot.event_clock > 0 {
            let others = snapshot.known.iter().map(|(name, _)| name).filter(|name| *name != me);
            self.former_peers = others.take(FORMER_PEERS_MAX).cloned().collect();
        }
        if !self.former_peers.is_empty() || snapshot.event_clock > 0 {
            self.stage = Stage::Final;
        }
    }

    pub(crate) fn is_decided(&self) -> bool {
        self.stage != Stage::Undecided
    }

    /// Continues with the decision of the node that this one replaces.
    pub(crate) fn resume(&mut self, start: Times) {
        self.start = start;
        self.stage = Stage::Final;
    }

    /// Keeps the current times. No push/pull decides on them any more.
    pub(crate) fn make_final(&mut self) {
        self.stage = Stage::Final;
    }

    /// Handles the join of a peer without Serf state. Messages that arrive afterwards are new.
    pub(crate) fn decide_without_state(&mut self) {
        if self.stage == Stage::Undecided {
            self.stage = Stage::Provisional;
        }
    }

    pub(crate) fn listing(&self, me: &Name, state: &PushPull<'_>) -> Listing {
        let mut listing = Listing::Neither;
        for (node, _) in state.status_ltimes.iter() {
            if node == me.as_bytes() {
                return Listing::ThisNode;
            }
            if self.former_peers.iter().any(|name| name.as_bytes() == node) {
                listing = Listing::FormerPeer;
            }
        }
        listing
    }

    /// Decides from which times on user events and queries are accepted, unless that is final. Returns
    /// whether it made a decision. `running_join` is None unless a join command of this node is running.
    ///
    /// A new node accepts nothing from before, whichever side begins the first exchange. An unknown node can
    /// begin one with an invented state, so the first join of this node replaces that decision.
    ///
    /// A later join ignores the old events of another cluster. It accepts old events of the node's own
    /// cluster, because the node has missed them.
    pub(crate) fn decide(
        &mut self,
        peer: &PeerHistory,
        exchange: Exchange,
        running_join: Option<OldEvents>,
    ) -> bool {
        // A reconnect to a failed member is a join too, but then this node was in the cluster before.
        let is_own_join = exchange.is_join && exchange.is_initiated && running_join.is_some();
        let is_own_cluster = peer.listing != Listing::Neither;
        // A running join that asks for old events gets them even if another node began this exchange.
        let old_events = running_join.unwrap_or(OldEvents::Ignore);

        match self.stage {
            Stage::Final if is_own_join && !is_own_cluster && old_events == OldEvents::Ignore => {
                self.start.event = self.start.event.max(peer.witnessed.event);
                return true;
            }
            Stage::Final => return false,
            Stage::Provisional if !is_own_join => return false,
            // A peer without any event may have just restarted. It cannot show that an earlier decision is
            // wrong.
            Stage::Provisional if old_events == OldEvents::Ignore && peer.event_clock <= 1 => return false,
            Stage::Provisional | Stage::Undecided => {}
        }

        match old_events {
            OldEvents::Ignore => {
                let mut start = peer.witnessed;
                let has_missed_events = self.stage == Stage::Provisional && is_own_cluster;
                if has_missed_events {
                    start.event = start.event.min(self.start.event);
                }
                self.start = start;
                self.replay_start = self.replay_start.min(peer.event_clock);
            }
            OldEvents::Replay => {
                self.start = Times { event: 0, query: 0 };
                self.replay_start = 0;
            }
        }
        self.stage = if is_own_join { Stage::Final } else { Stage::Provisional };
        true
    }

    /// Decides again, because the first state came from a peer that had just restarted, too, and had no
    /// events. The decision holds only for full states: an event that is still being gossiped is new.
    pub(crate) fn correct(&mut self, peer: &PeerHistory) {
        self.replay_start = peer.witnessed.event;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::config;

    const OWN_JOIN: Exchange = Exchange { is_join: true, is_initiated: true };
    const JOIN_OF_PEER: Exchange = Exchange { is_join: true, is_initiated: false };

    fn undecided() -> Cutoff {
        Cutoff::new(&Config { replay_events: false, ..config() })
    }

    fn peer(time: u64, listing: Listing) -> PeerHistory {
        PeerHistory { listing, event_clock: time, witnessed: Times { event: time, query: time } }
    }

    #[test]
    fn only_the_first_own_join_replaces_the_decision_of_a_peer() {
        let mut cutoff = undecided();
        assert!(cutoff.decide(&peer(1000, Listing::Neither), JOIN_OF_PEER, None));
        assert!(!cutoff.decide(&peer(5, Listing::Neither), JOIN_OF_PEER, None));
        assert_eq!(cutoff.start().event, 1000);

        assert!(cutoff.decide(&peer(10, Listing::Neither), OWN_JOIN, Some(OldEvents::Ignore)));
        assert!(!cutoff.decide(&peer(20, Listing::Neither), OWN_JOIN, Some(OldEvents::Replay)));
        assert_eq!(cutoff.start(), Times { event: 10, query: 10 });
    }

    #[test]
    fn later_join_skips_old_events_of_another_cluster_only() {
        for (listing, want) in [(Listing::ThisNode, 0), (Listing::FormerPeer, 0), (Listing::Neither, 10)] {
            let mut cutoff = undecided();
            cutoff.make_final();
            cutoff.decide(&peer(10, listing), OWN_JOIN, Some(OldEvents::Ignore));
            assert_eq!(cutoff.start(), Times { event: want, query: 0 }, "{listing:?}");
        }
    }
}
