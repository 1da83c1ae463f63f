//! Writes the full state of this node, and merges those of peers.

use alloc::vec::Vec;

use super::Layer;
use crate::serf::delivery::cutoff::{Listing, PeerHistory};
use crate::serf::members::left_members;
use crate::serf::message::{Exchange, decode, encode};
use crate::serf::snapshot::record::Clock;
use crate::wire::serf::PushPull;
use crate::wire::{List, MessageKind};

impl Layer {
    pub(super) fn write_state(&self, out: &mut Vec<u8>) {
        let mut state = self.state_without_roster();
        self.roster.append_to(&self.cx, self.replica.authority(&self.cx), &mut state);
        out.append(&mut state);
    }

    fn state_without_roster(&self) -> Vec<u8> {
        let members = self.members.local_state();
        let events = self.events.local_state();
        let slots = events.slots();

        let state = PushPull {
            ltime: self.members.time(),
            status_ltimes: List::of(&members.status_ltimes),
            left_members: List::of(&members.left),
            event_ltime: self.events.time(),
            events: List::of(&slots),
            query_ltime: self.queries.time(),
        };
        let mut encoded = encode(MessageKind::PushPull, &state);
        self.events.append_signed(&self.cx, &mut encoded);
        encoded
    }

    /// Whether this node has exchanged states with itself. A list of join addresses may include its own.
    fn is_own_state(&self, state: &[u8]) -> bool {
        // Skip the roster, whose ages have changed meanwhile, and the second byte, which counts the keys.
        state.get(2..).is_some_and(|keys| keys.starts_with(&self.state_without_roster()[2..]))
    }

    /// Merges the state of a peer, after the gossip layer has merged its list.
    pub(crate) fn merge_state(&mut self, bytes: &[u8], exchange: Exchange) {
        let state: PushPull<'_> = match decode(MessageKind::PushPull, bytes) {
            Ok(state) => state,
            Err(err) => return self.cx.reject_malformed(format_args!("remote state"), &err),
        };
        if !self.recovery.first_state().is_merged() && self.is_own_state(bytes) {
            return;
        }

        let listing = self.cutoff.listing(self.cx.name(), &state);
        if !self.recovery.first_state().is_merged() {
            self.first_state_arrives(listing, exchange);
        }
        self.recovery.state_merged(self.cx.now(), self.members.table(), listing);
        let clocks = self.clocks();
        self.recovery.early_joiners().record_state(&self.cx, self.members.table(), &state, exchange, clocks);

        self.members.merge_clock(&state, exchange);
        self.events.merge_clock(&state, exchange);
        self.queries.merge_clock(&state, exchange);

        self.merge_members(&state);
        self.merge_roster(bytes);
        self.update_cutoff(&state, listing, exchange);

        let mut record = |admission| self.persistence.record_message(Clock::Event, admission);
        if self.cx.verifier.is_some() {
            self.events.merge_signed(&mut self.cx, &self.cutoff, bytes, &mut record);
        }
        if !self.cx.enforces_roles() {
            self.events.merge_events(&mut self.cx, &self.cutoff, &state, record);
        }
        self.release_early_messages();
    }

    fn first_state_arrives(&mut self, listing: Listing, exchange: Exchange) {
        // A node that has expected no cluster, and is joined by a single new node, has missed nothing.
        let expects_cluster =
            self.cx.config().awaits_join || self.recovery.is_rejoining() || exchange.is_initiated;
        if !expects_cluster && listing == Listing::Neither && self.members.table().len() == 2 {
            self.replica.found_cluster();
        }
        self.replica.joined(&mut self.cx);
    }

    fn merge_members(&mut self, state: &PushPull<'_>) {
        let left = left_members(state);
        for (name, ltime) in &left {
            let outcome = self.members.merge_left(&mut self.cx, name, *ltime);
            self.report_leave(name, outcome);
        }

        self.members.merge_others(&mut self.cx, state, &left);
    }

    /// The local clocks must have witnessed those of the state before.
    fn update_cutoff(&mut self, state: &PushPull<'_>, listing: Listing, exchange: Exchange) {
        let peer = PeerHistory::new(state, listing, self.clocks());
        if self.cutoff.decide(&peer, exchange, self.joins.old_events(self.cx.now())) {
            self.persistence.record_cutoff(&self.cutoff);
        }

        let first_state = self.recovery.first_state();
        if listing == Listing::ThisNode
            && first_state.is_outgrown(&self.cx, self.members.table(), &self.cutoff)
        {
            self.cutoff.correct(&peer);
            self.persistence.record_replay_start(&self.cutoff);
        }
    }

    /// Handles the join of a peer without Serf state.
    pub(super) fn merge_empty_state(&mut self) {
        self.recovery.state_merged(self.cx.now(), self.members.table(), Listing::Neither);
        self.cutoff.decide_without_state();
        self.release_early_messages();
    }
}
