//! The peers that have joined this node before it had the Lamport clocks of its cluster.
//!
//! Their clocks begin at 1, so older members drop their user events and queries. Gossip does not correct the clocks
//! of a quiet cluster. So once a state has advanced this node's clocks, it repeats the push/pull with these peers.

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::delivery::cutoff::Times;
use crate::serf::lamport::{LamportClock, TRUSTED_MAX};
use crate::serf::members::table::Table;
use crate::serf::message::Exchange;
use crate::swim::{Instant, Peer};
use crate::wire::serf::PushPull;

/// Most peers that are remembered. Further ones get the clocks with their periodic push/pulls.
const PEERS_MAX: usize = 32;
/// How many members are asked for a clock beyond [`TRUSTED_MAX`]. A node asks only once for each clock.
const SOURCES: usize = 3;
/// A peer counts as running this long after its join, because the cluster may still list it as having left.
const RECENT: Duration = Duration::from_secs(60);
/// The clocks of a node that has received no user event and no query.
const UNUSED: Times = Times { event: LamportClock::START.time(), query: LamportClock::START.time() };

#[derive(Debug, Default)]
pub(crate) struct EarlyJoiners {
    /// Each with the time of its join.
    peers: Vec<(Peer, Instant)>,
    due: Option<Instant>,
}

impl EarlyJoiners {
    /// Handles the state of a peer. `local` has the clocks of this node before the merge.
    pub(crate) fn record_state(
        &mut self,
        cx: &Context,
        table: &Table,
        state: &PushPull<'_>,
        exchange: Exchange,
        local: Times,
    ) {
        if state.event_ltime > local.event || state.query_ltime > local.query {
            // A state that a peer pushes moves a clock only up to `TRUSTED_MAX`, so this node fetches the rest.
            let stops = |shown, own| own < TRUSTED_MAX && shown >= TRUSTED_MAX;
            if !exchange.is_initiated
                && (stops(state.event_ltime, local.event) || stops(state.query_ltime, local.query))
            {
                self.add_peers(cx, table, state, SOURCES);
            }
            self.due = (!self.peers.is_empty()).then(|| cx.now());
        } else if local == UNUSED && exchange.is_join && !exchange.is_initiated {
            // A state doesn't name its sender, so remember all its members. A new node lists only a few.
            self.add_peers(cx, table, state, PEERS_MAX);
        } else if local != UNUSED && self.due.is_none() {
            // Gossip has advanced the clocks, and has reached these peers too.
            self.peers = Vec::new();
        }
    }

    /// Remembers the first `count` members of a state.
    fn add_peers(&mut self, cx: &Context, table: &Table, state: &PushPull<'_>, count: usize) {
        let names = state.status_ltimes.iter().take(count).map(|(name, _)| name);
        for record in names.filter_map(|name| table.get(name)) {
            let peer = record.to_peer();
            self.peers.retain(|(other, _)| other.name != peer.name);
            if record.name() != cx.name() && self.peers.len() < PEERS_MAX {
                self.peers.push((peer, cx.now()));
            }
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Returns the peers for a push/pull, if it is due.
    pub(super) fn take_due(&mut self, cx: &Context, table: &Table) -> Vec<Peer> {
        if !cx.is_due(self.due) {
            return Vec::new();
        }

        let mut peers = mem::take(self).peers;
        peers.retain(|(peer, joined)| {
            cx.is_alive() && (table.is_present(peer.name()) || cx.now().since(*joined) < RECENT)
        });
        peers.into_iter().map(|(peer, _)| peer).collect()
    }
}
