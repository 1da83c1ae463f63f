//! The first full state of a node. Gossip carries only changes, so a member list is complete only after a push/pull.
//!
//! A node that has restarted without a join address receives pings and gossip from its former peers. It then
//! fetches the state from one of them.

use crate::prelude::*;
use crate::serf::{Node, NodeState, Serf, Status, Task};
use crate::swim::{Instant, Peer};

/// Pause after the first fetch. It doubles with each further one, [`DOUBLINGS_MAX`] times. Datagrams are easily
/// forged, so the pause also limits the connections that they can cause.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const DOUBLINGS_MAX: u32 = 7;
/// A join usually merges its state within this time, so a fetch waits for it.
const JOIN_TIME: Duration = Duration::from_millis(100);
/// The first state may come from a peer that has just restarted, too. For this many probe intervals after it, the
/// ping of an unknown peer still causes a fetch.
const DOUBT_INTERVALS: u32 = 10;

/// Whether this node has merged a state, and the attempts to fetch one.
#[derive(Debug, Default)]
pub(crate) struct FirstState {
    merged_at: Option<Instant>,
    /// Whether the first state listed this node.
    has_rejoined: bool,
    /// The number of members after the first merge.
    members: usize,
    /// Whether a state was merged after the cluster had grown beyond them.
    has_second_state: bool,
    /// An unknown peer that lists this node.
    caller: Option<Peer>,
    next_fetch: Option<Instant>,
    not_before: Instant,
    /// Fetches since the last merge.
    fetches: u32,
}

impl FirstState {
    pub(crate) fn is_merged(&self) -> bool {
        self.merged_at.is_some()
    }

    pub(crate) fn has_rejoined(&self) -> bool {
        self.has_rejoined
    }

    pub(crate) fn fetch_at(&self) -> Option<Instant> {
        self.next_fetch
    }
}

impl Serf {
    /// Records that the state of a peer was merged. A state without any other member does not count.
    pub(crate) fn state_merged(&mut self, lists_me: bool) {
        if self.table.len() <= 1 {
            return;
        }

        let first = &mut self.first_state;
        first.fetches = 0;
        first.has_second_state |= first.is_merged() && self.table.len() > first.members;
        if first.merged_at.is_none() {
            first.merged_at = Some(self.now);
            first.has_rejoined = lists_me;
            first.members = self.table.len();
            // Watchers of the member list need to learn that it is complete.
            self.table.version += 1;
        }
    }

    /// Handles the ping of a peer that lists this node, but is not listed here.
    pub(crate) fn unknown_peer(&mut self, peer: &Peer) {
        if self.doubts_first_state() || !self.has_alive_peers() {
            self.first_state.caller = Some(peer.clone());
        }
    }

    /// Whether the first state may have been that of a restarted peer: it had no events, it did not list this node, and
    /// further members have appeared soon after it.
    pub(crate) fn has_outgrown_first_state(&self) -> bool {
        let first = &self.first_state;
        let has_no_events =
            self.seen_events.start == 1 && self.replay_start <= 1 && self.former_peers.is_empty();
        let has_grown = first.is_merged() && self.table.len() > first.members;
        has_grown && has_no_events && !first.has_rejoined && self.doubts_first_state()
    }

    fn doubts_first_state(&self) -> bool {
        let doubt = self.config.gossip.probe_interval.saturating_mul(DOUBT_INTERVALS);
        self.first_state.merged_at.is_none_or(|at| self.now.since(at) < doubt)
    }
}

impl Node {
    /// Whether this node has or expects a cluster, but no full state of it.
    pub(crate) fn awaits_state(&self) -> bool {
        let serf = &self.serf;
        let has_cluster = serf.config.awaits_join || self.rejoin.is_some() || serf.has_alive_peers();
        has_cluster && !serf.first_state.is_merged()
    }

    /// Sets or cancels the time of the next fetch.
    pub(crate) fn schedule_fetch(&mut self) {
        let serf = &mut self.serf;
        let is_merged = serf.first_state.is_merged();
        if is_merged && serf.first_state.caller.as_ref().is_some_and(|caller| serf.is_present(caller.name()))
        {
            serf.first_state.caller = None;
        }
        let needs_state =
            !is_merged || (!serf.first_state.has_second_state && serf.has_outgrown_first_state());
        let has_source = serf.first_state.caller.is_some() || (needs_state && serf.has_alive_peers());
        let is_enabled = serf.state == NodeState::Alive && !serf.config.gossip.probe_interval.is_zero();
        if !has_source || !is_enabled {
            serf.first_state.next_fetch = None;
            return;
        }

        let is_joining = serf.join_ignores_old.is_some() || self.rejoin.is_some();
        let earliest = if is_joining || is_merged { serf.now + JOIN_TIME } else { serf.now };
        let first = &mut serf.first_state;
        first.next_fetch.get_or_insert_with(|| earliest.max(first.not_before));
    }

    /// Starts a push/pull with the last unknown peer, or else with a random member.
    pub(crate) fn fetch_state(&mut self) {
        let Serf { first_state: first, table, rng, config, now, .. } = &mut self.serf;
        first.next_fetch = None;
        first.not_before = *now + PAUSE_MIN * (1 << first.fetches.min(DOUBLINGS_MAX));
        first.fetches = first.fetches.saturating_add(1);

        let peer = first.caller.take().or_else(|| {
            let mut others = table.with(Status::Alive).filter(|record| record.name != config.gossip.name);
            let record = others.nth(rng.below(table.count(Status::Alive).saturating_sub(1)))?;
            Some(Peer::new(record.addr.clone(), record.name.clone()))
        });
        if let Some(peer) = peer {
            self.gossip_join(Task::Fetch, vec![peer]);
        }
    }
}
