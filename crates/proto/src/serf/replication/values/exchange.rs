//! Applies the messages of peers to the shared values.
//!
//! The header of each message about values carries the sender's *lineage*: its cluster ID, and the floor up
//! to which it has forgotten deletions. The lineage decides how far the rest of the message counts. Another
//! cluster's message is ignored (`kinship.rs`), and a sender with a lower floor may offer keys that have
//! since been deleted (`floor.rs`). This file makes those checks, and passes entries, sums and dates on to
//! the part that waits for them.

use alloc::vec::Vec;

use super::Values;
use crate::serf::context::Context;
use crate::serf::extension::{self, Header};
use crate::serf::mark;
use crate::serf::members::table::{Record, Table};
use crate::serf::replication::index::BUCKETS;
use crate::serf::replication::merge::Merged;
use crate::serf::replication::messages::{Copied, Digests, Message, Sums};
use crate::serf::replication::values::clocks::SURVEYED;
use crate::serf::replication::values::comparison::Answer;
use crate::serf::state::entry::Entry;
use crate::swim::{Host, Instant, Name, Peer};
use crate::wire::Malformed;

impl Values {
    /// Returns whether to exchange values with the sender of a message.
    pub(crate) fn meet(&mut self, cx: &mut Context, table: &Table, header: &Header<'_>) -> bool {
        let cluster = self.kinship.lineage().cluster;
        if !self.kinship.meet(cx, table, header) {
            return false;
        }

        if self.kinship.lineage().cluster != cluster {
            self.rounds.abort(cx, 0);
        }
        // The keys that this node wrote before its first exchange are new to the cluster, so an older floor
        // must not remove them. That doesn't hold if the cluster already has this node's ID: the disk is then
        // a copy from before the first join, and the cluster may have deleted those keys since.
        let is_exchange = header.cluster != 0 || self.has_values();
        let is_first = is_exchange && self.kinship.record_exchange();
        if is_first && header.cluster != cluster {
            self.bring_all_keys(cx);
        }

        self.newcomer.record_exchange(header, ![0, cluster].contains(&header.cluster), is_first);
        true
    }

    /// Like [`Values::meet`], for the digests of a member. The result is remembered.
    pub(crate) fn meet_member(
        &mut self,
        cx: &mut Context,
        table: &Table,
        name: &Name,
        header: &Header<'_>,
    ) -> bool {
        let is_kin = self.meet(cx, table, header);
        self.kinship.record_member(cx, name, header, is_kin);
        self.reunion.record_digests(cx, name, header.floor > self.kinship.floor());
        is_kin
    }

    /// Replaces the lineage in a peer's header with this node's own, for a node that enforces roles.
    ///
    /// Headers are unsigned, so any member could forge a high floor to erase values, or another cluster ID to
    /// split the cluster. Such a node doesn't need the ID to keep foreign values out, because they lack a
    /// valid signature.
    pub(crate) fn without_lineage<'a>(
        &mut self,
        cx: &mut Context,
        table: &Table,
        header: Header<'a>,
    ) -> Header<'a> {
        // This node still takes the peer's ID if that one wins. But it ignores the result of `meet`, because
        // here a different ID must not stop the exchange.
        let label = Header {
            cluster: header.cluster,
            is_settled: header.is_settled,
            is_shared: true,
            ..Header::default()
        };
        if header.cluster != 0 {
            self.kinship.meet(cx, table, &label);
        }

        let own = self.kinship.lineage();
        let Header { from, id, set, wants_stream, .. } = header;
        Header {
            from,
            id,
            set,
            wants_stream,
            cluster: own.cluster,
            is_settled: own.is_settled,
            floor: own.floor,
            ..Header::default()
        }
    }

    /// Whether an unknown key with this stamp may have been deleted, by a deletion that this node has forgotten. The
    /// sender has dropped all such keys if it has the same floor.
    pub(crate) fn is_forgotten(&self, header: &Header<'_>, stamp: u64, new_floor: u64) -> bool {
        let floor = self.effective_floor(new_floor);
        stamp <= floor && header.floor < floor
    }

    pub(crate) fn merge(
        &mut self,
        cx: &mut Context,
        source: &Host,
        entry: &Entry,
        stored: Option<&Entry>,
    ) -> Result<(), Merged> {
        self.entries.merge(cx, source, entry, stored)?;
        self.kinship.record_exchange();
        self.value_added(cx, entry);
        Ok(())
    }

    /// Notes that there is nothing to hand over if a peer that isn't stopping has stored the same values.
    pub(crate) fn record_digests(&mut self, digests: &Digests) {
        if digests.values == self.entries.store().index().digest() && !digests.is_volatile {
            self.handover.set_news(false);
        }
    }

    pub(crate) fn record_copy(
        &mut self,
        cx: &mut Context,
        header: &Header<'_>,
        version: Copied,
        is_storing: impl Fn(&Name) -> bool,
    ) {
        self.copies.record_copy(cx, self.entries.store(), header.id, header.from.into(), version, is_storing);
    }

    /// Returns whether this node takes part in the round that a peer proposes.
    pub(crate) fn promise(
        &mut self,
        cx: &Context,
        table: &Table,
        header: &Header<'_>,
        until: u64,
        new_floor: u64,
    ) -> bool {
        let is_alike = header.cluster == self.kinship.lineage().cluster
            && header.floor == self.effective_floor(new_floor);
        let is_promised = is_alike && self.rounds.promise(until, self.clocks.date(cx.now()));
        if is_promised {
            self.follow_size(cx, table);
        }
        is_promised
    }

    /// Passes sums to the comparison that has asked for them. Returns whether they differ.
    pub(crate) fn receive_answer(
        &mut self,
        cx: &mut Context,
        message: &Message<'_>,

        reply: Sums<'_>,
        sums: Option<&[u64]>,
    ) -> Result<bool, Malformed> {
        let Header { id, from, .. } = message.header;
        let index = self.entries.store().index();
        let answer = || match sums {
            Some(sums) if reply.unstored.len() <= BUCKETS => {
                Ok(Answer { from, sums, unstored: reply.unstored })
            }
            _ => Err(Malformed::Truncated),
        };

        let differs = if self.rounds.comparison().is_some_and(|comparison| comparison.id == id) {
            self.rounds.record(cx, index, answer()?, &reply)
        } else if let Some(comparison) = self.handover.comparisons().find(|comparison| comparison.id == id) {
            if reply.is_ending {
                comparison.give_up(from);
            }
            comparison.record(cx, answer()?, &index.sums_until(reply.until))
        } else if let Some(preparation) = self.preparations.iter_mut().find(|it| it.comparison.id == id) {
            preparation.comparison.record(cx, answer()?, &index.sums_until(reply.until))
        } else {
            cx.stats.state_outdated += 1;
            false
        };

        Ok(differs)
    }
}

// Dates. To ask a peer for its date, these methods return the peer and the ID of the digests to send to it.
impl Values {
    pub(crate) fn own_date(&self, now: Instant) -> u64 {
        self.clocks.own_date(now)
    }

    /// Follows a step of the system's clock.
    pub(crate) fn set_clock_step(&mut self, nanos: i64) {
        self.clocks.set_step(nanos);
    }

    pub(crate) fn record_date(
        &mut self,
        cx: &mut Context,
        table: &Table,
        name: &Name,
        id: u64,
        digests: &Digests,
    ) -> Option<(Peer, u64)> {
        let reply_id = if digests.is_reply { id } else { 0 };
        let must_ask = digests.date != 0 && self.clocks.record_date(cx, name, reply_id, digests.date);
        if must_ask { self.ask_for_date(cx, table, name) } else { None }
    }

    pub(crate) fn review_clocks(&mut self, cx: &mut Context, table: &Table) -> Option<(Peer, u64)> {
        let name = self.clocks.review(cx)?;
        self.ask_for_date(cx, table, &name)
    }

    /// The members to ask for their dates, if a survey is due.
    pub(crate) fn take_survey<'t>(&mut self, cx: &mut Context, table: &'t Table) -> Vec<&'t Record> {
        if self.clocks.take_survey(cx) {
            extension::readers(cx, table).take(SURVEYED).collect()
        } else {
            Vec::new()
        }
    }

    pub(crate) fn ask_for_date(
        &mut self,
        cx: &mut Context,
        table: &Table,
        name: &Name,
    ) -> Option<(Peer, u64)> {
        let peer = extension::reader(cx, table, name.as_bytes());
        let knows_dates =
            table.get(name.as_bytes()).is_some_and(|record| mark::has_lineage(&record.identity().meta));
        Some((peer.filter(|_| knows_dates)?, self.clocks.begin_question(cx, name)?))
    }
}
