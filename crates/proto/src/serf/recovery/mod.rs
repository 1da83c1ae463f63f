//! Finds lost members again, and completes the member list of a node that has restarted.
//!
//! | Module | Job |
//! |---|---|
//! | [`recall`] | pings the members that were lost in the last minutes |
//! | [`reconnect`] | exchanges states with failed and missing members, without a time limit |
//! | [`rejoin`] | contacts the members of the snapshot after a restart |
//! | [`first_state`] | fetches the first full state |
//! | [`cut_off`] | keeps the members that failed while no peer answered |
//!
//! The methods return the peers to contact, and the caller starts the pings and push/pulls. Each contact
//! names its member, so a different node at a reused address does not answer and merge two clusters.

mod cut_off;
mod first_state;
mod recall;
mod reconnect;
mod rejoin;

use alloc::vec::Vec;
use core::time::Duration;

use self::cut_off::SilentMembers;
use self::first_state::{FirstState, JOIN_TIME};
use self::recall::Recall;
use self::reconnect::{Reconnect, log_attempt};
use self::rejoin::{Rejoin, RejoinStep};
use crate::serf::context::Context;
use crate::serf::deadline::Deadline;
use crate::serf::delivery::cutoff::{Cutoff, Listing};
use crate::serf::event::{MemberChange, MemberEventKind};
use crate::serf::joins::Joins;
use crate::serf::member::Status;
use crate::serf::members::Members;
use crate::serf::members::intents::IntentKind;
use crate::serf::members::table::Table;
use crate::serf::snapshot::Snapshot;
use crate::swim::{Address, ExchangeError, Identity, Instant, Peer, Reason, Severity};

#[derive(Debug, Default)]
pub(crate) struct Recovery {
    recall: Recall,
    reconnect: Reconnect,
    /// None unless this node still contacts the members of its snapshot.
    rejoin: Option<Rejoin>,
    first_state: FirstState,
    silent: SilentMembers,
}

impl Recovery {
    pub(crate) fn first_state(&self) -> &FirstState {
        &self.first_state
    }

    pub(crate) fn silent(&self) -> &SilentMembers {
        &self.silent
    }

    pub(crate) fn is_rejoining(&self) -> bool {
        self.rejoin.is_some()
    }

    /// Whether this node has or expects a cluster, but no full state of it.
    pub(crate) fn awaits_state(&self, cx: &Context, table: &Table) -> bool {
        let has_cluster = cx.config().awaits_join || self.is_rejoining() || table.has_alive_peers(cx.name());
        has_cluster && !self.first_state.is_merged()
    }

    /// Increases when silent members are removed, and when the first state is merged. Watchers of the member
    /// list need to learn that it is complete.
    pub(crate) fn version(&self) -> u64 {
        self.silent.version() + u64::from(self.first_state.is_merged())
    }

    // Changes of members

    /// Stops waiting for a member that the gossip layer reports as alive.
    pub(crate) fn member_alive(&mut self, cx: &mut Context, member: &Identity) {
        self.stop_waiting_for(cx, member.name.as_bytes());
        self.recall.remove_address(&member.addr);
    }

    /// Handles a member that is added to the table.
    pub(crate) fn member_added(&mut self, name: &[u8]) {
        self.reconnect.remove_missing(name);
    }

    pub(crate) fn member_failed(&mut self, now: Instant, member: &Identity) {
        self.recall.insert(now, &member.name, &member.addr);
    }

    /// Handles a member that has just failed, while no peer answered.
    pub(crate) fn member_failed_in_silence(&mut self, cx: &mut Context, table: &Table, member: &Identity) {
        self.silent.insert(cx, table, member);
    }

    /// Handles the end of the status `failed` by a leave intent or by a reap. Other changes have no effect.
    pub(crate) fn member_changed(&mut self, cx: &mut Context, change: &MemberChange) {
        let member = &change.identity;
        match change.kind {
            MemberEventKind::Leave if change.is_forced => self.stop_waiting_for(cx, member.name.as_bytes()),
            // The member may be in another part of a split cluster, so it is still contacted.
            MemberEventKind::Reap if change.status == Status::Failed => {
                self.reconnect.add_missing(&member.name, &member.addr);
            }
            _ => {}
        }
    }

    /// Handles a leave intent about a member that is not in the table.
    pub(crate) fn unknown_member_left(&mut self, cx: &mut Context, name: &[u8]) {
        self.reconnect.remove_missing(name);
        self.stop_waiting_for(cx, name);
    }

    fn stop_waiting_for(&mut self, cx: &mut Context, name: &[u8]) {
        self.recall.remove(name);
        self.silent.remove(cx, name);
    }

    /// Handles the ping of a peer that lists this node, but is not listed here.
    pub(crate) fn pinged_by_unknown_peer(&mut self, cx: &Context, table: &Table, peer: &Peer) {
        self.first_state.record_unknown_peer(cx, table, peer);
    }

    pub(crate) fn state_merged(&mut self, now: Instant, table: &Table, listing: Listing) {
        self.first_state.record_merge(now, table, listing);
    }

    // Deadlines

    pub(crate) fn next_deadline(&self, cx: &Context) -> Option<Deadline> {
        Deadline::earliest([
            Deadline::of(self.reconnect.next_attempt(), Reason::Reconnect),
            Deadline::of(self.next_rejoin_round(), Reason::Reconnect),
            Deadline::of(self.next_recall_round(cx), Reason::Reconnect),
            Deadline::of(self.first_state.next_fetch(), Reason::PushPull),
            Deadline::of(self.silent.release_at(), Reason::Reap),
        ])
    }

    pub(crate) fn schedule_fetch(&mut self, cx: &Context, table: &Table, cutoff: &Cutoff, joins: &Joins) {
        let is_joining = joins.running().is_some() || self.is_rejoining();
        let delay = if is_joining || self.first_state.is_merged() { JOIN_TIME } else { Duration::ZERO };
        self.first_state.schedule_fetch(cx, table, cutoff, delay);
    }

    /// Returns the peer to fetch a full state from, if a fetch is due.
    pub(crate) fn begin_due_fetch(&mut self, cx: &mut Context, table: &Table) -> Option<Peer> {
        if cx.is_due(self.first_state.next_fetch()) { self.first_state.begin_fetch(cx, table) } else { None }
    }

    /// `last_answer` is the time at which a peer last answered this node.
    pub(crate) fn schedule_release(&mut self, cx: &Context, last_answer: Instant) {
        self.silent.schedule_release(cx, last_answer);
    }

    pub(crate) fn release_silent_if_due(&mut self, cx: &mut Context) {
        if cx.is_due(self.silent.release_at()) {
            self.silent.release(cx);
        }
    }

    pub(crate) fn schedule_reconnect(&mut self, cx: &Context, table: &Table) {
        self.reconnect.schedule(cx, table);
    }

    /// Returns a lost member to exchange states with, if an attempt is due.
    pub(crate) fn begin_due_reconnect(&mut self, cx: &mut Context, table: &Table) -> Option<Peer> {
        if cx.is_due(self.reconnect.next_attempt()) { self.reconnect.begin_attempt(cx, table) } else { None }
    }

    /// Handles the failures of a push/pull with a lost member.
    pub(crate) fn reconnect_failed(&mut self, failures: &[(Address, ExchangeError)]) {
        for (addr, error) in failures {
            let is_other_node = matches!(
                error,
                ExchangeError::OtherNode(_) | ExchangeError::Remote(_) | ExchangeError::Malformed(_)
            );
            if is_other_node {
                self.recall.remove_address(addr);
            }
        }
    }

    fn next_recall_round(&self, cx: &Context) -> Option<Instant> {
        if cx.is_probing() { self.recall.next_round() } else { None }
    }

    /// Returns the lost members to ping, if a round is due.
    pub(crate) fn begin_due_recall(&mut self, cx: &mut Context, table: &Table) -> Vec<Peer> {
        if !cx.is_due(self.next_recall_round(cx)) {
            return Vec::new();
        }

        self.recall.begin_round(cx.now(), cx.config().reconnect_timeout, table.present(), &mut cx.rng)
    }

    /// Handles the ack of a lost member. Returns whether to exchange states with it.
    pub(crate) fn recall_answered(&mut self, cx: &mut Context, peer: &Peer) -> bool {
        if !self.recall.record_answer(peer.name()) || !cx.is_alive() {
            return false;
        }

        log_attempt(cx, Severity::Info, peer);
        true
    }

    // The members of the snapshot

    /// Remembers the members of the snapshot. [`Recovery::begin_rejoin_round`] returns the first to contact.
    pub(crate) fn restore(&mut self, cx: &Context, snapshot: &Snapshot) {
        let Some(rejoin) = Rejoin::new(cx, snapshot) else { return };

        for member in rejoin.members() {
            self.recall.insert(cx.now(), &member.name, &member.addr);
        }
        self.rejoin = Some(rejoin);
    }

    pub(crate) fn next_rejoin_round(&self) -> Option<Instant> {
        self.rejoin.as_ref()?.next_round()
    }

    /// Returns the first member to contact in a new round.
    pub(crate) fn begin_rejoin_round(&mut self, cx: &mut Context, members: &Members) -> Option<Peer> {
        self.rejoin.as_mut()?.begin_round(&mut cx.rng);
        self.continue_rejoin(cx, members)
    }

    /// Returns the next member to contact. None at the end of a round, and once another member is present.
    pub(crate) fn continue_rejoin(&mut self, cx: &mut Context, members: &Members) -> Option<Peer> {
        if members.table().has_alive_peers(cx.name()) {
            self.end_rejoin(members);
            return None;
        }

        match self.rejoin.as_mut()?.advance(cx) {
            RejoinStep::Contact(peer) => Some(peer),
            RejoinStep::Pause => None,
            RejoinStep::GiveUp => {
                self.rejoin = None;
                None
            }
        }
    }

    /// Ends the rejoin, because the member that was contacted last has answered.
    pub(crate) fn complete_rejoin(&mut self, cx: &mut Context, members: &Members) {
        if let Some(rejoin) = &self.rejoin {
            rejoin.log_success(cx);
        }
        self.end_rejoin(members);
    }

    pub(crate) fn cancel_rejoin(&mut self) {
        self.rejoin = None;
    }

    /// Members of the snapshot that are not present become missing members: after an outage of the whole
    /// cluster, restarted nodes can form separate groups.
    fn end_rejoin(&mut self, members: &Members) {
        let Some(rejoin) = self.rejoin.take() else { return };

        for member in rejoin.members() {
            let name = member.name.as_bytes();
            let has_left =
                members.buffered_intent(name).is_some_and(|intent| intent.kind == IntentKind::Leave);
            if !has_left && members.table().get(name).is_none() {
                self.reconnect.add_missing(&member.name, &member.addr);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::serf::tests::{address, context, members};

    #[test]
    fn absent_member_of_the_snapshot_is_contacted_after_the_rejoin_until_it_has_left() {
        let cx = &mut context();
        let members = members(&["a"]);
        let mut recovery = Recovery::default();
        recovery.restore(cx, &Snapshot { known: vec![("b".into(), address(3))], ..Snapshot::default() });
        assert!(recovery.begin_rejoin_round(cx, &members).is_none(), "another member is present");
        assert!(!recovery.is_rejoining());

        recovery.schedule_reconnect(cx, members.table());
        let at = cx.now() + cx.config().reconnect_interval;
        assert_eq!(recovery.next_deadline(cx), Some(Deadline { at, reason: Reason::Reconnect }));

        recovery.unknown_member_left(cx, b"b");
        recovery.schedule_reconnect(cx, members.table());
        assert_eq!(recovery.next_deadline(cx), None);
    }
}
