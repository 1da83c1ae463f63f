//! Sends the digests of all sets, and compares those of peers.

use alloc::vec::Vec;

use super::Replica;
use crate::serf::context::Context;
use crate::serf::extension::{self, Header, Kind};
use crate::serf::mark;
use crate::serf::members::table::Table;
use crate::serf::replication::messages::{Digests, encode_for_path};
use crate::serf::replication::set::{Set, check_mark};
use crate::serf::replication::sync::repair::Source;
use crate::swim::{Identity, Name, Peer};

// Sending
impl Replica {
    /// Returns the digests for the ping of a probe, unless there is no state. If the target cannot read them, another
    /// member gets them.
    pub(crate) fn digests_for_probe(
        &mut self,
        cx: &mut Context,
        table: &Table,
        target: &Identity,
    ) -> Option<Vec<u8>> {
        check_mark(cx, table).ok()?;
        self.review(cx, table);

        if !self.sets.values.has_values()
            && self.digest(Set::MemberStates) == 0
            && self.digest(Set::Parts) == 0
        {
            return None;
        }
        if mark::has_state(&target.meta) {
            return Some(encode_for_path(cx, Kind::Digests, 0, false, &self.digests(cx)));
        }

        self.inform_peers(cx, table, 1);
        None
    }

    /// Does the periodic work that has no deadline of its own. It runs before each probe.
    fn review(&mut self, cx: &mut Context, table: &Table) {
        self.sets.values.follow_size(cx, table);
        if let Some((peer, id)) = self.sets.values.review_clocks(cx, table) {
            self.send_digests(cx, peer, id);
        }
        self.sync.log_lag(cx);
        self.announce_flags(cx, true, true);
    }

    /// Sends the digests on a stream to a member that answers no datagrams.
    pub(crate) fn probed_by_stream(&self, cx: &mut Context, table: &Table, name: &Name) {
        if let Some(peer) = extension::reader(cx, table, name.as_bytes())
            && check_mark(cx, table).is_ok()
        {
            let message = encode_for_path(cx, Kind::Digests, 0, true, &self.digests(cx));
            cx.send_reliably(peer, message, 0);
        }
    }

    pub(super) fn inform_peers(&self, cx: &mut Context, table: &Table, count: usize) {
        for record in extension::readers(cx, table).take(count) {
            self.send_digests(cx, record.to_peer(), 0);
        }
    }

    /// If `id` is not 0, the peer replies even when its digests are the same.
    pub(super) fn send_digests(&self, cx: &mut Context, to: Peer, id: u64) {
        let message = encode_for_path(cx, Kind::Digests, id, false, &self.digests(cx));
        cx.send(to, message);
    }

    fn digests(&self, cx: &Context) -> Digests {
        Digests {
            values: if cx.config().exchanges_values { self.digest(Set::Values) } else { 0 },
            member_states: self.digest(Set::MemberStates),
            parts: self.digest(Set::Parts),
            records: self.digest(Set::Records),
            behind: self.sync.catch_up().behind(),
            date: self.sets.values.own_date(cx.now()),
            is_partial: self.sets.values.kinship().floor() > 0
                && !self.sync.catch_up().is_readable(Set::Values),
            has_copy: self.sync.catch_up().has_unconfirmed_copy(),
            is_volatile: self.sets.values.handover().has_begun() || self.writer.is_storing(),
            size: self.sync.catch_up().size(),
            ..Digests::default()
        }
    }
}

// Comparing
impl Replica {
    pub(super) fn receive_digests(
        &mut self,
        cx: &mut Context,
        table: &Table,
        header: &Header<'_>,
        peer: Peer,
        digests: Digests,
    ) {
        let name: Name = peer.name.clone().unwrap_or_default();
        if let Some((peer, id)) = self.sets.values.record_date(cx, table, &name, header.id, &digests) {
            self.send_digests(cx, peer, id);
        }

        let (has_values, has_records) = (cx.config().exchanges_values, cx.verifier.is_some());
        let is_kept = |set: &Set| {
            let is_own = match set {
                Set::Values => has_values,
                Set::Records => has_records,
                Set::MemberStates | Set::Parts => true,
            };
            is_own && table.get(header.from).is_some_and(|record| set.is_kept_by(record))
        };
        let is_kin = is_kept(&Set::Values) && self.meet_member(cx, table, &name, header, &digests);
        if !is_kept(&Set::Values) && self.sets.values.kinship().would_take_cluster(header) {
            self.record_withheld();
        }
        let keeps_values = table.get(header.from).is_some_and(|record| record.keeps_values());
        if !keeps_values {
            self.sync.record_closed(&name, header.cluster != 0);
        }

        let own = self.digests(cx);
        let is_source = self.compare_records(cx, table, &peer, &digests);
        if !is_kin {
            self.sync.record_refusal(&name);
        } else if is_source {
            self.sets.values.record_digests(&digests);
            let source =
                Source::of_values(peer.clone(), header, &digests, self.sets.values.kinship().floor());
            self.sync.compare(cx, &self.sets, Set::Values, digests.values, source);
        }

        for set in [Set::MemberStates, Set::Parts].into_iter().filter(|set| is_source && is_kept(set)) {
            let source =
                Source { is_behind: digests.is_behind(set), size: Some(0), ..Source::unproven(peer.clone()) };
            self.sync.compare(cx, &self.sets, set, digests.of(set), source);
        }

        let lineage = self.sets.values.kinship().lineage();
        let has_other_lineage = digests.date != 0
            && is_kept(&Set::Values)
            && (header.cluster, header.is_settled, header.floor)
                != (lineage.cluster, lineage.is_settled, lineage.floor);
        let differs = has_other_lineage
            || Set::ALL.into_iter().filter(is_kept).any(|set| digests.of(set) != own.of(set));
        // A peer that waits for values must hear even from a node that sends none.
        let is_awaited = |set: &Set| is_kept(set) || (*set == Set::Values && keeps_values);
        let is_behind = Set::ALL.into_iter().filter(is_awaited).any(|set| digests.is_behind(set));
        if digests.is_reply || !(differs || is_behind || header.id != 0) {
            return;
        }

        let mut reply = Digests { is_reply: true, ..self.digests(cx) };
        if digests.is_behind(Set::Values) && self.sync.catch_up().is_caught_up(Set::Values) {
            reply.size = lineage.size;
        }
        if header.cluster == lineage.former {
            (reply.former, reply.former_floor) = (lineage.former, lineage.former_floor);
        }
        let message = encode_for_path(cx, Kind::Digests, header.id, false, &reply);
        cx.send_any_size(peer, message, header.wants_stream);
    }

    /// Returns whether this node exchanges values with a member that keeps them.
    fn meet_member(
        &mut self,
        cx: &mut Context,
        table: &Table,
        name: &Name,
        header: &Header<'_>,
        digests: &Digests,
    ) -> bool {
        if self.sets.values.kinship().must_follow(header, digests) {
            self.move_to_cluster(cx, header.cluster, digests.former_floor);
        }

        let is_kin = self.sets.values.meet_member(cx, table, name, header);
        self.give_way(cx);
        is_kin
    }

    /// Begins a repair of the records if they differ. Returns whether this node compares the other sets with the peer.
    fn compare_records(&mut self, cx: &mut Context, table: &Table, peer: &Peer, digests: &Digests) -> bool {
        if cx.verifier.is_none() {
            return true;
        }

        let has_records = table.get(peer.name()).is_some_and(|record| Set::Records.is_kept_by(record));
        let source = Source { size: Some(0), ..Source::unproven(peer.clone()) };
        if has_records {
            self.sync.compare(cx, &self.sets, Set::Records, digests.records, source.clone());
        }
        if digests.records == self.digest(Set::Records) {
            self.sets.records.forget_foreign_admin(peer.name());
        }

        if cx.enforces_roles() && (!has_records || self.sets.records.has_foreign_admin(peer.name())) {
            // This node would refuse the peer's entries, so the peer counts as consulted without a repair.
            for set in Set::ALL {
                self.sync.record_source(set, &source);
            }
            return false;
        }

        // While the records differ, this node could refuse valid entries and still believe that it has caught up.
        let can_catch_up = !cx.enforces_roles() || digests.records == self.digest(Set::Records);
        if !can_catch_up {
            self.sync.record_refusal(&peer.name().into());
        }
        can_catch_up || !self.sync.catch_up().is_waiting()
    }
}
