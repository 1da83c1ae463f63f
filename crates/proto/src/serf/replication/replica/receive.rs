//! Routes the messages about replicated state.

use alloc::vec::Vec;

use super::{INFORMED_PEERS, Replica};
use crate::serf::context::Context;
use crate::serf::extension::{self, Header, Kind};
use crate::serf::members::table::Table;
use crate::serf::replication::index::{BUCKETS, SETTLING};
use crate::serf::replication::merge::{Merged, refuse};
use crate::serf::replication::messages::{
    Copied, Digests, Message, Notice, Page, Pull, Question, Step, Sums, WireEntry, encode, pack, unpack,
};
use crate::serf::replication::news;
use crate::serf::replication::set::Set;
use crate::serf::replication::store::PAGE_ENTRIES;
use crate::serf::replication::sync::repair::Completed;
use crate::serf::replication::sync::{Delivery, answer_pull};
use crate::serf::replication::writes::writer::Confirmation;
use crate::serf::state::entry::{CLOCK_STAMP_MAX, Entry};
use crate::swim::Origin;
use crate::swim::{Host, LoggedName, Name, Peer};
use crate::wire::{Malformed, Reader};

impl Replica {
    /// Handles a message about state. `body` is at its body.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        table: &Table,
        source: &Host,
        kind: Kind,
        header: Header<'_>,
        body: &mut Reader<'_>,
    ) -> Result<(), Malformed> {
        let Some(set) = Set::ALL.into_iter().find(|set| *set as u8 == header.set) else {
            return Err(Malformed::OutOfRange(header.set.into()));
        };
        if header.floor > CLOCK_STAMP_MAX {
            return Err(Malformed::OutOfRange(header.floor));
        }
        // Gossip also brings records to members without a credential, which have no use for them.
        if set == Set::Records && cx.verifier.is_none() {
            return Ok(());
        }
        let header =
            if cx.enforces_roles() { self.sets.values.without_lineage(cx, table, header) } else { header };
        let message = Message { source, kind, set, header };
        let peer = extension::reader(cx, table, header.from);

        // Gossip may arrive before the join of its sender.
        let is_gossip = matches!(kind, Kind::Entry | Kind::Step | Kind::Notice);
        let is_about_values =
            kind == Kind::Copy || (set == Set::Values && !matches!(kind, Kind::Digests | Kind::Step));
        if !is_gossip && peer.is_none() {
            return Ok(());
        }
        if is_about_values {
            if !cx.config().exchanges_values || !self.sets.values.meet(cx, table, &header) {
                return Ok(());
            }
            self.give_way(cx);
        }

        match (kind, peer) {
            (Kind::Entry, _) => self.receive_entry(cx, table, &message, WireEntry::read(body)?),
            (Kind::Step, _) => self.receive_step(cx, table, &message, &Step::read(body)?),
            (Kind::Notice, _) => {
                let Notice { key, stamp } = Notice::read(body)?;
                self.sync.want(cx, table, &self.sets, &message, key, stamp);
            }
            (Kind::Digests, Some(peer)) => {
                self.receive_digests(cx, table, &header, peer, Digests::read(body)?)
            }
            (Kind::SumsRequest, Some(peer)) => {
                self.receive_question(cx, table, &message, peer, Question::read(body).ok())
            }
            (Kind::Sums, Some(peer)) => self.receive_sums(cx, table, &message, peer, Sums::read(body)?)?,
            (Kind::Pull, Some(peer)) => answer_pull(cx, &self.sets, &message, peer, Pull::read(body)?)?,
            (Kind::Page, _) => self.receive_page(cx, table, &message, Page::read(body)?)?,
            (Kind::Copy, Some(peer)) => self.receive_copy(cx, table, &message, peer, WireEntry::read(body)?),
            (Kind::Copied, _) => {
                let version = Copied::read(body).unwrap_or_default();
                self.sets.values.record_copy(cx, &header, version, |key| self.writer.is_storing_value(key));
            }
            (other, _) => return Err(Malformed::UnknownSerfKind(other as u8)),
        }
        Ok(())
    }

    /// Merges the entry of a peer, and passes the result to the other parts.
    fn merge(&mut self, cx: &mut Context, table: &Table, message: &Message<'_>, entry: &Entry) -> Merged {
        let Message { source, set, ref header, .. } = *message;
        let old = self.sets.store(set).get(entry.key.as_bytes());
        let is_superseding = old.is_none_or(|old| entry.supersedes(old));
        let is_outdated = match old {
            Some(old) => {
                self.sets.rival(set, old.key.as_bytes()).is_some_and(|rival| !entry.supersedes(rival))
            }
            None => {
                set == Set::Values
                    && self.sets.values.is_forgotten(header, entry.stamp, self.sync.new_floor())
            }
        };
        if is_outdated {
            cx.stats.state_outdated += 1;
            return Merged::Known;
        }
        let old = old.cloned();

        let result = match set {
            Set::Values => self.sets.values.merge(cx, source, entry, old.as_ref()),
            Set::MemberStates | Set::Parts => {
                self.sets.states.merge(cx, table, source, set, entry, old.as_ref())
            }
            Set::Records => self.merge_record(cx, source, entry),
        };
        match result {
            // The disk keeps a retained value, and not the older one that stands in for it.
            Ok(())
                if set == Set::Values
                    && self.sets.values.store().stand_in(entry.key.as_bytes()).is_none() =>
            {
                self.writer.mark_dirty(cx.now(), entry.key.clone(), old);
                // Rewrite the disk, as appending would leave the invalid entry there with its higher stamp.
                if !is_superseding {
                    self.writer.record_removal(cx.now(), Vec::new());
                }
            }
            Err(Merged::Refuted) => self.spread_stored(cx, set, &entry.key, None, Origin::UNKNOWN),
            _ => {}
        }
        result.err().unwrap_or(Merged::New)
    }

    fn spread_stored(
        &self,
        cx: &mut Context,
        set: Set,
        key: &Name,
        previous: Option<&Entry>,
        origin: Origin,
    ) {
        if let Some(entry) = self.sets.rival(set, key.as_bytes()) {
            news::spread(cx, set, entry, previous, origin);
        }
    }

    fn receive_entry(
        &mut self,
        cx: &mut Context,
        table: &Table,
        message: &Message<'_>,
        entry: WireEntry<'_>,
    ) {
        if self.sets.rival(message.set, entry.key).is_some_and(|stored| entry.is_repetition(stored)) {
            cx.stats.state_outdated += 1;
            return;
        }

        let is_withheld = self.sets.states.is_withheld(cx, table, message.set, entry.key);
        let entry = entry.to_entry(table);
        match self.merge(cx, table, message, &entry) {
            Merged::New if !is_withheld => {
                self.spread_stored(cx, message.set, &entry.key, None, message.origin(table))
            }
            Merged::UnknownOwner => {
                self.sync.want(cx, table, &self.sets, message, entry.key.as_bytes(), entry.stamp)
            }
            _ => {}
        }
    }

    fn receive_step(&mut self, cx: &mut Context, table: &Table, message: &Message<'_>, step: &Step<'_>) {
        let set = if message.set == Set::Parts { Set::Parts } else { Set::MemberStates };
        let message = &Message { set, ..*message };
        let stored = self.sets.store(set).get(step.key);
        let Some(previous) = stored.filter(|stored| stored.stamp == step.previous).cloned() else {
            return self.sync.want(cx, table, &self.sets, message, step.key, step.stamp);
        };
        let Some(entry) = news::apply_step(&previous, step) else {
            return refuse(
                cx,
                format_args!(
                    "change of the state of '{}' refused: it is invalid or too large",
                    LoggedName(step.key)
                ),
            );
        };

        if self.merge(cx, table, message, &entry) == Merged::New {
            self.spread_stored(cx, set, &entry.key, Some(&previous), message.origin(table));
        }
    }

    /// Begins a repair of the values at once, because a comparison waits for it.
    fn hurry_repair(&mut self, cx: &mut Context, header: &Header<'_>, peer: Peer) {
        // Only digests show whether a higher floor can be taken over.
        if header.floor <= self.sets.values.kinship().floor() {
            self.sync.hurry(cx, &self.sets, Set::Values, peer);
        }
    }

    /// Answers a request for sums. `question` is `None` if the request is for a repair.
    fn receive_question(
        &mut self,
        cx: &mut Context,
        table: &Table,
        message: &Message<'_>,
        peer: Peer,
        question: Option<Question>,
    ) {
        let header = &message.header;
        let question = question.filter(|_| message.set == Set::Values);
        let Question { until, wants_stored, .. } = question.unwrap_or_default();
        let is_proposal = until > 0 && !wants_stored;
        if is_proposal && !self.sets.values.promise(cx, table, header, until, self.sync.new_floor()) {
            return self.send_digests(cx, peer, 0);
        }

        let store = self.sets.store(message.set);
        let sums = pack(store.index().sums_until(until).into_iter());
        let unstored =
            if wants_stored { self.writer.hurry_unstored(cx.now(), store, until) } else { Vec::new() };

        let (size, is_ending) =
            (self.sets.values.kinship().lineage().size, self.sets.values.handover().has_begun());
        let witnesses =
            if is_proposal && until != SETTLING { self.sets.values.kinship().witnesses() as u32 } else { 0 };
        let sums = Sums { sums: &sums, until, unstored: &unstored, is_ending, size, witnesses };
        let reply = encode(cx, Kind::Sums, header.id, message.set, &sums);
        cx.send_reliably(peer.clone(), reply, 0);

        if !is_proposal && question.is_some_and(|question| question.digest != self.digest(Set::Values)) {
            self.hurry_repair(cx, header, peer);
        }
    }

    fn receive_sums(
        &mut self,
        cx: &mut Context,
        table: &Table,
        message: &Message<'_>,
        peer: Peer,
        reply: Sums<'_>,
    ) -> Result<(), Malformed> {
        let sums = unpack(reply.sums, BUCKETS).filter(|sums| sums.len() == BUCKETS);
        if !self.sync.awaits(cx, message) {
            if self.sets.values.receive_answer(cx, message, reply, sums.as_deref())? {
                self.hurry_repair(cx, &message.header, peer);
            }
            return Ok(());
        }

        let Some(sums) = sums else {
            self.sync.abort(cx, message.set);
            return Err(Malformed::Truncated);
        };
        let completed = self.sync.receive_sums(cx, &self.sets, message.set, &sums);
        self.end_repair(cx, table, message.set, completed);
        Ok(())
    }

    fn receive_page(
        &mut self,
        cx: &mut Context,
        table: &Table,
        message: &Message<'_>,
        page: Page<'_>,
    ) -> Result<(), Malformed> {
        let set = message.set;
        if page.entries.len() > PAGE_ENTRIES {
            return Err(Malformed::TooLong(page.entries.len()));
        }
        let Some(Delivery { is_fetched, count, next }) = self.sync.begin_page(cx, message, &page) else {
            cx.stats.state_outdated += 1;
            return Ok(());
        };

        let mut has_news = false;
        for entry in page.entries.iter().take(count).map(|entry| entry.to_entry(table)) {
            let merged = self.merge(cx, table, message, &entry);
            if merged == Merged::Foreign && !is_fetched {
                self.sets.records.record_foreign_admin(table, message.header.from);
            }
            // Abort, or the repair would count as complete although this entry is missing.
            if merged == Merged::Unchecked && !is_fetched {
                self.sync.abort(cx, set);
                return Ok(());
            }
            if merged == Merged::UnknownOwner && !is_fetched {
                self.sync.record_unknown_owner(set);
            }

            let is_new = merged == Merged::New;
            has_news |= is_new;
            // Only fetched entries are gossiped. A repair finds old entries, which most peers already have.
            if !is_fetched {
                self.sync.record_key(set, entry.key.as_bytes());
            } else if is_new {
                self.spread_stored(cx, message.set, &entry.key, None, message.origin(table));
            }
        }

        if !is_fetched {
            let completed = self.sync.end_page(cx, &self.sets, set, next, has_news);
            self.end_repair(cx, table, set, completed);
        }
        Ok(())
    }

    fn end_repair(&mut self, cx: &mut Context, table: &Table, set: Set, completed: Option<Completed>) {
        let Some(Completed { source, has_news, unknown }) = completed else { return };
        if source.new_floor > self.sets.values.kinship().floor() {
            let removal = self.sets.values.take_peer_floor(cx, table, source.new_floor, unknown);
            self.store_removal(cx, removal);
        }

        self.sync.record_source(set, &source);
        if has_news || source.new_floor > 0 {
            self.inform_peers(cx, table, INFORMED_PEERS);
        }
    }

    fn receive_copy(
        &mut self,
        cx: &mut Context,
        table: &Table,
        message: &Message<'_>,
        to: Peer,
        entry: WireEntry<'_>,
    ) {
        let message = &Message { set: Set::Values, ..*message };
        let entry = entry.to_entry(table);
        match self.merge(cx, table, message, &entry) {
            Merged::New => self.spread_stored(cx, message.set, &entry.key, None, message.origin(table)),
            Merged::Known => {}
            _ => return,
        }

        let floor = self.sets.values.effective_floor(self.sync.new_floor());
        // Version 0.1 takes any reply as proof of a copy, so it gets none if this node has no entry for the
        // key.
        let Header { id, cluster, wants_stream, .. } = message.header;
        if cluster != 0 || self.sets.values.store().get(entry.key.as_bytes()).is_some() {
            self.writer.confirm(cx, &self.sets, Confirmation { to, id, key: entry.key, wants_stream, floor });
        }
    }

    /// Handles a request of this node that was not delivered.
    pub(crate) fn request_failed(&mut self, cx: &mut Context, id: u64) {
        self.sync.request_failed(cx, id);
    }
}
