//! Keeps what a node has written as a cluster of its own from replacing the values of the cluster that it joins.
//!
//! Those writes were usually a trial, and they are newer than the cluster's. So before its first exchange, the node *gives
//! way*: it stamps its values again, below any date. The ordinary rule then does the rest. Where the cluster has the key,
//! the cluster's entry wins on every node, and all other keys spread. Once the node has caught up, it hands the values
//! that have lost to the driver. The versions of services go there at once, because other machines would install them.
//! Until then its disk is incomplete, so after a restart the node looks for these values again.
//!
//! Of two nodes that have both been alone, the one that has asked for the join gives way. It first gives itself a younger cluster
//! ID, so that the other node keeps its own. If two newcomers meet each other first, both still give way to the real cluster.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

use super::Values;
use crate::serf::context::Context;
use crate::serf::extension::Header;
use crate::serf::replication::values::floor::Removal;
use crate::serf::state::entry::{CLOCK_STAMP_MAX, Entry};
use crate::serf::trust::PLAN_PREFIX;
use crate::swim::Name;

/// Makes any date a stamp in the first seconds of 1970, with steps of about a second.
const DATE_SHIFT: u32 = 30;

#[derive(Debug, Default)]
pub(super) struct Newcomer {
    /// Whether this node has written while it expected no cluster, and has not been part of a settled one since.
    has_lone_writes: bool,
    /// Whether it has seeds, or has been told to join.
    is_joining: bool,
    must_give_way: bool,
    /// The values that have given way, until this node has caught up.
    offered: BTreeMap<Name, Entry>,
}

impl Newcomer {
    /// `is_other_cluster` is whether the peer had an ID that this node lacked, and `is_first` whether it had met none before.
    pub(super) fn record_exchange(&mut self, peer: &Header<'_>, is_other_cluster: bool, is_first: bool) {
        let is_newcomer = peer.is_settled || (is_first && (peer.is_shared || self.is_joining));
        self.must_give_way |= self.has_lone_writes && is_other_cluster && is_newcomer;
        self.has_lone_writes &= !peer.is_settled;
    }

    /// A later write of this node is no conflict with the cluster.
    pub(super) fn record_own_write(&mut self, key: &Name) {
        self.offered.remove(key);
    }
}

impl Values {
    /// Records a write without a cluster. The values of a disk that has never met a peer count as such.
    pub(crate) fn record_lone_write(&mut self, cx: &Context) {
        // An invitation is for one cluster, so the writes of its node are too.
        self.newcomer.has_lone_writes |=
            cx.config().gives_way_at_join && cx.verifier.is_none() && !self.kinship.lineage().has_met;
    }

    /// Whether no peer may hear of this node's values yet, because it may have to give way first.
    pub(super) fn holds_back_news(&self) -> bool {
        self.newcomer.has_lone_writes && !self.kinship.lineage().has_met
    }

    pub(crate) fn record_join_request(&mut self, cx: &mut Context) {
        self.newcomer.is_joining = true;
        if self.holds_back_news() {
            self.kinship.renew_cluster(cx, self.date(cx.now()));
        }
    }

    /// Gives way if the last meeting calls for it. That must precede any answer to the peer.
    pub(crate) fn give_way(&mut self, cx: &mut Context) -> Option<Removal> {
        if !mem::take(&mut self.newcomer.must_give_way) {
            return None;
        }

        // A later newcomer gets a lower stamp, so it gives way to this one too.
        let stamp = CLOCK_STAMP_MAX.saturating_sub(self.date(cx.now())) >> DATE_SHIFT;
        let mut removed = Vec::new();
        for entry in Vec::from_iter(self.store().with_prefix(b"").cloned()) {
            if entry.value.is_none() || entry.key.as_bytes().starts_with(PLAN_PREFIX.as_bytes()) {
                removed.push(entry.key);
            } else {
                self.entries.set_stamp(&entry.key, stamp);
                self.newcomer.offered.entry(entry.key.clone()).or_insert(entry);
            }
        }
        Some(self.remove_values(cx, &removed, "it has deployed them before it joined its cluster"))
    }

    /// Whether values have given way, and this node has yet to learn which of them lose.
    pub(crate) fn has_offers(&self) -> bool {
        !self.newcomer.offered.is_empty()
    }

    /// Finds the values that had given way on an incomplete disk. Those that have lost already are in the history.
    pub(super) fn restore_offers(&mut self) {
        let versions = self.entries.history().iter().chain(self.entries.store().with_prefix(b""));
        for entry in versions.filter(|entry| entry.stamp <= CLOCK_STAMP_MAX >> DATE_SHIFT) {
            self.newcomer.offered.entry(entry.key.clone()).or_insert_with(|| entry.clone());
        }
    }

    /// Takes the values that have lost against those of the cluster.
    pub(crate) fn take_overruled(&mut self, cx: &mut Context) -> Option<Removal> {
        let has_lost = |own: &Entry| {
            let current = self.entries.store().get(own.key.as_bytes());
            current.is_some_and(|current| !current.has_content_of(own))
        };
        let dropped: Vec<Entry> =
            mem::take(&mut self.newcomer.offered).into_values().filter(has_lost).collect();

        cx.stats.values_dropped += dropped.len() as u64;
        (!dropped.is_empty())
            .then(|| Removal::of(dropped, "the cluster that it has joined has these keys too"))
    }
}
