//! Whether this node has caught up with its cluster.
//!
//! A node has caught up with a set when it has all entries of a peer that has caught up. If no peer has, it needs
//! the entries of all live peers. For shared values, these must outnumber the failed ones. Until then it asks more and
//! more peers for their digests.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::extension;
use crate::serf::mark;
use crate::serf::member::Status;
use crate::serf::members::table::Table;
use crate::serf::replication::sets::Set;
use crate::swim::{Backoff, Instant, Name, Peer};

/// The first pause between two rounds of questions. It doubles with each round, as does the number of peers.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const DOUBLINGS_MAX: u32 = 5;

/// What the member list shows about the cluster of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cluster {
    /// The node neither has nor expects peers.
    None,
    /// The member list is incomplete, a join may still extend it, or the node is cut off.
    Incomplete,
    Complete,
}

/// The progress of this node's catching up.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    is_caught_up: [bool; 2],
    /// For each set, the peers that had not caught up either, and whose entries this node has.
    consulted: [BTreeSet<Name>; 2],
    rounds: u32,
    next_round: Option<Instant>,
}

impl CatchUp {
    /// Whether this node has caught up with a cluster. That lasts until it stops.
    pub(super) fn is_caught_up(&self, set: Set) -> bool {
        self.is_caught_up[set as usize]
    }

    /// One bit for each set with which this node has not caught up.
    pub(super) fn behind(&self) -> u8 {
        Set::ALL.into_iter().filter(|set| !self.is_caught_up(*set)).map(|set| 1 << set as u8).sum()
    }

    pub(super) fn complete(&mut self, set: Set) {
        self.is_caught_up[set as usize] = true;
        self.consulted[set as usize].clear();
        if self.behind() == 0 {
            self.next_round = None;
        }
    }

    /// Records that this node has all entries that a peer had.
    pub(super) fn record_source(&mut self, set: Set, peer: &Peer, is_behind: bool) {
        if !is_behind {
            self.complete(set);
        } else if !self.is_caught_up(set) {
            self.consulted[set as usize].insert(peer.name().into());
        }
    }

    /// Begins the rounds of questions as soon as the member list is complete.
    pub(super) fn schedule(&mut self, now: Instant, cluster: Cluster) {
        if cluster != Cluster::Complete || self.behind() == 0 {
            self.next_round = None;
        } else {
            self.next_round.get_or_insert(now);
        }
    }

    pub(super) fn next_round(&self) -> Option<Instant> {
        self.next_round
    }

    /// Returns the peers to ask, if a round is due. A running repair makes further questions needless.
    pub(super) fn begin_due_round(
        &mut self,
        cx: &mut Context,
        table: &Table,
        is_repairing: bool,
    ) -> Vec<Peer> {
        if !cx.is_due(self.next_round) {
            return Vec::new();
        }

        let peers_max = 1 << self.rounds.min(DOUBLINGS_MAX);
        self.next_round = Some(cx.now() + Backoff::doubling(PAUSE_MIN, DOUBLINGS_MAX).after(self.rounds));
        if is_repairing {
            return Vec::new();
        }
        self.rounds = self.rounds.saturating_add(1);

        let mut peers = Vec::new();
        for set in Set::ALL.into_iter().filter(|set| !self.is_caught_up(*set)).collect::<Vec<_>>() {
            let consulted = &self.consulted[set as usize];
            let unconsulted =
                extension::readers(cx, table).filter(|record| !consulted.contains(record.name()));
            let chosen: Vec<Peer> = unconsulted.take(peers_max).map(|record| record.to_peer()).collect();

            // The state of a failed member is hidden, so it cannot be missing.
            if chosen.is_empty() && (set == Set::MemberStates || is_majority(table, consulted)) {
                self.complete(set);
            } else if peers.is_empty() {
                // One reply has the digests of both sets.
                peers = chosen;
            }
        }
        peers
    }
}

/// Whether this node and the consulted peers outnumber the failed members that may have further entries. Otherwise
/// they are probably cut off from their cluster.
fn is_majority(table: &Table, consulted: &BTreeSet<Name>) -> bool {
    let missed = table
        .with_status(Status::Failed)
        .filter(|record| mark::has_state(&record.identity().meta) && !consulted.contains(record.name()));
    1 + consulted.len() > missed.count()
}
