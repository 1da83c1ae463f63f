//! The messages about replicated state.

use alloc::vec::Vec;

use super::{INFORMED_PEERS, Replica};
use crate::serf::context::Context;
use crate::serf::extension::{self, Header, Kind};
use crate::serf::members::table::Table;
use crate::serf::replication::comparison::Answer;
use crate::serf::replication::fetch::Wanted;
use crate::serf::replication::index::{BUCKETS, SETTLING, Span};
use crate::serf::replication::messages::{
    Copied, Digests, Notice, Page, Pull, Question, Step, Sums, WireEntry, encode, encode_for_path, pack,
    unpack,
};
use crate::serf::replication::news;
use crate::serf::replication::parts::owner_of;
use crate::serf::replication::repair::{Completed, Source};
use crate::serf::replication::sets::{Merged, Set, refuse};
use crate::serf::replication::store::{COMPARED_MAX, PAGE_ENTRIES, SIGNED_MAX};
use crate::serf::replication::writer::Confirmation;
use crate::serf::state::entry::{CLOCK_STAMP_MAX, Entry, position};
use crate::swim::{Host, LoggedName, Name, Peer};
use crate::wire::{List, Malformed, Reader};

/// A received message whose header is read.
#[derive(Clone, Copy)]
struct Message<'a> {
    source: &'a Host,
    kind: Kind,
    set: Set,
    header: Header<'a>,
}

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
        // Gossip brings records to all members that keep parts.
        if set == Set::Records && cx.verifier.is_none() {
            return Ok(());
        }
        let header = if cx.enforces_roles() { self.without_lineage(cx, table, header) } else { header };
        let message = Message { source, kind, set, header };
        let peer = extension::reader(cx, table, header.from);

        // Gossip may arrive before the join of its sender.
        let is_gossip = matches!(kind, Kind::Entry | Kind::Step | Kind::Notice);
        let is_about_values =
            kind == Kind::Copy || (set == Set::Values && !matches!(kind, Kind::Digests | Kind::Step));
        if (!is_gossip && peer.is_none()) || (is_about_values && !self.meet(cx, table, &header)) {
            return Ok(());
        }

        match (kind, peer) {
            (Kind::Entry, _) => self.receive_entry(cx, table, &message, WireEntry::read(body)?),
            (Kind::Step, _) => self.receive_step(cx, table, &message, &Step::read(body)?),
            (Kind::Notice, _) => {
                let Notice { key, stamp } = Notice::read(body)?;
                self.want(cx, table, &message, key, stamp);
            }
            (Kind::Digests, Some(peer)) => {
                self.receive_digests(cx, table, &header, peer, Digests::read(body)?)
            }
            (Kind::SumsRequest, Some(peer)) => {
                self.receive_question(cx, table, &message, peer, Question::read(body).ok())
            }
            (Kind::Sums, Some(peer)) => self.receive_sums(cx, table, &message, peer, Sums::read(body)?)?,
            (Kind::Pull, Some(peer)) => self.receive_pull(cx, &message, peer, Pull::read(body)?)?,
            (Kind::Page, _) => self.receive_page(cx, table, &message, Page::read(body)?)?,
            (Kind::Copy, Some(peer)) => self.receive_copy(cx, table, &message, peer, WireEntry::read(body)?),
            (Kind::Copied, _) => {
                let version = Copied::read(body).unwrap_or_default();
                self.copies.record_copy(
                    cx,
                    self.sets.store(Set::Values),
                    header.id,
                    header.from.into(),
                    version,
                    |key| self.writer.is_storing_value(key),
                );
            }
            (other, _) => return Err(Malformed::UnknownSerfKind(other as u8)),
        }
        Ok(())
    }

    /// Returns whether to exchange values with the sender of a message.
    fn meet(&mut self, cx: &mut Context, table: &Table, header: &Header<'_>) -> bool {
        let cluster = self.kinship.lineage().cluster;
        if !self.kinship.meet(cx, table, header) {
            return false;
        }

        if self.kinship.lineage().cluster != cluster {
            self.rounds.abort(cx, 0);
        }
        // A cluster with this node's own ID may have deleted its keys: the disk is a copy from before the first join.
        let is_exchange = header.cluster != 0 || self.has_values();
        if is_exchange && self.kinship.record_exchange() && header.cluster != cluster {
            self.bring_all_keys(cx);
        }
        true
    }

    /// Merges the entry of a peer, and passes the result to the other parts.
    fn merge(&mut self, cx: &mut Context, table: &Table, message: &Message<'_>, entry: &Entry) -> Merged {
        let old = self.sets.store(message.set).get(entry.key.as_bytes());
        let is_superseding = old.is_none_or(|old| entry.supersedes(old));
        let is_outdated = match old {
            Some(old) => !is_superseding && self.sets.rival(message.set, old.key.as_bytes()).is_some(),
            None => self.is_forgotten(message, entry.stamp),
        };
        if is_outdated {
            cx.stats.state_outdated += 1;
            return Merged::Known;
        }
        let old = old.cloned();

        let merged = self.sets.merge(cx, table, message.source, message.set, entry.clone(), old.as_ref());
        match merged {
            Merged::New if message.set == Set::Values => {
                self.writer.mark_dirty(cx.now(), entry.key.clone(), old);
                self.kinship.record_exchange();
                self.value_added(cx, entry);
                self.handover.set_news(true);
                // An addition would leave the invalid entry with its higher stamp on the disk.
                if !is_superseding {
                    self.writer.record_removal(cx.now(), Vec::new());
                }
            }
            Merged::New if message.set == Set::Records => self.record_added(cx),
            Merged::Refuted => self.spread_stored(cx, message.set, &entry.key, None),
            _ => {}
        }
        merged
    }

    /// Whether an unknown key with this stamp may have been deleted, by a deletion that this node has forgotten. The
    /// sender has dropped all such keys if it has the same floor.
    fn is_forgotten(&self, message: &Message<'_>, stamp: u64) -> bool {
        let floor = self.effective_floor();
        message.set == Set::Values && stamp <= floor && message.header.floor < floor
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

        let is_withheld = self.is_withheld(cx, table, message.set, entry.key);
        let entry = entry.to_entry(table);
        match self.merge(cx, table, message, &entry) {
            Merged::New if !is_withheld => self.spread_stored(cx, message.set, &entry.key, None),
            Merged::UnknownOwner => self.want(cx, table, message, entry.key.as_bytes(), entry.stamp),
            _ => {}
        }
    }

    fn receive_step(&mut self, cx: &mut Context, table: &Table, message: &Message<'_>, step: &Step<'_>) {
        let set = if message.set == Set::Parts { Set::Parts } else { Set::MemberStates };
        let message = &Message { set, ..*message };
        let stored = self.sets.store(set).get(step.key);
        let Some(previous) = stored.filter(|stored| stored.stamp == step.previous).cloned() else {
            return self.want(cx, table, message, step.key, step.stamp);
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
            self.spread_stored(cx, set, &entry.key, Some(&previous));
        }
    }

    /// Plans to fetch an entry from the sender of a message, unless this node has that version.
    fn want(&mut self, cx: &Context, table: &Table, message: &Message<'_>, key: &[u8], stamp: u64) {
        let is_known = self.sets.rival(message.set, key).is_some_and(|stored| stored.stamp >= stamp);
        if is_known
            || self.is_withheld(cx, table, message.set, key)
            || key.len() + message.header.from.len() > cx.queues.room()
        {
            return;
        }

        // The join of the sender or of the owner is probably on its way.
        let is_early = !table.is_present(message.header.from)
            || owner_of(message.set, key).is_some_and(|(owner, _)| !table.is_present(owner));
        let due = if is_early { cx.now() + cx.config().gossip.gossip_interval } else { cx.now() };
        self.fetches.want(message.set, key.into(), Wanted { stamp, holder: message.header.from.into(), due });
    }

    fn receive_digests(
        &mut self,
        cx: &mut Context,
        table: &Table,
        header: &Header<'_>,
        peer: Peer,
        digests: Digests,
    ) {
        let name: Name = peer.name.clone().unwrap_or_default();
        let reply_id = if digests.is_reply { header.id } else { 0 };
        if digests.date != 0 && self.clocks.record_date(cx, &name, reply_id, digests.date) {
            self.ask_for_date(cx, table, &name);
        }

        if self.kinship.must_follow(header, &digests) {
            self.move_to_cluster(cx, header.cluster, digests.former_floor);
        }
        let is_kin = self.meet(cx, table, header);
        self.kinship.record_member(cx, &name, header, is_kin);

        let own = self.digests(cx);
        let is_source = self.compare_records(cx, table, &peer, &digests);
        if !is_kin {
            self.catch_up.record_refusal(&name);
        } else if is_source {
            self.compare_values(cx, header, &peer, &digests);
        }

        if is_source && digests.follows_push_pull && ![0, own.member_states].contains(&digests.member_states)
        {
            self.pull_new_states(cx, table, peer.clone());
        }

        let has_records = cx.verifier.is_some();
        let is_kept = |set: &Set| {
            table.get(header.from).is_some_and(|record| set.is_kept_by(record))
                && (has_records || *set != Set::Records)
        };
        for set in [Set::MemberStates, Set::Parts].into_iter().filter(|set| is_source && is_kept(set)) {
            let source =
                Source { is_behind: digests.is_behind(set), size: Some(0), ..Source::unproven(peer.clone()) };
            self.compare(cx, set, digests.of(set), source);
        }

        let lineage = self.kinship.lineage();
        let has_other_lineage = digests.date != 0
            && (header.cluster, header.is_settled, header.floor)
                != (lineage.cluster, lineage.is_settled, lineage.floor);
        let differs = has_other_lineage
            || Set::ALL.into_iter().filter(is_kept).any(|set| digests.of(set) != own.of(set));
        if digests.is_reply || !(differs || digests.behind != 0 || header.id != 0) {
            return;
        }

        let mut reply =
            Digests { is_reply: true, follows_push_pull: digests.follows_push_pull, ..self.digests(cx) };
        if digests.is_behind(Set::Values) && self.catch_up.is_caught_up(Set::Values) {
            reply.size = lineage.size;
        }
        if header.cluster == lineage.former {
            (reply.former, reply.former_floor) = (lineage.former, lineage.former_floor);
        }
        let message = encode_for_path(cx, Kind::Digests, header.id, false, &reply);
        cx.send_any_size(peer, message, header.wants_stream);
    }

    fn compare_values(&mut self, cx: &mut Context, header: &Header<'_>, peer: &Peer, digests: &Digests) {
        let floor = self.kinship.floor();
        let is_equal = digests.values == self.digest(Set::Values);
        // A peer that lacks values below its floor would make this node drop them.
        let new_floor = if header.floor > floor && !digests.is_partial { header.floor } else { 0 };
        // A peer with a lower floor has missed what this node has forgotten, and this node refuses its old keys.
        let is_behind = digests.is_behind(Set::Values) || header.floor < floor;
        let is_counting = digests.is_behind(Set::Values) && digests.date != 0 && digests.size == 0;

        if is_equal && !digests.is_volatile {
            self.handover.set_news(false);
        }
        let size = (!is_counting).then_some(digests.size as usize);
        self.compare(
            cx,
            Set::Values,
            digests.values,
            Source {
                peer: peer.clone(),
                is_behind,
                size,
                new_floor,
                has_copy: digests.has_copy && header.floor >= floor,
            },
        );
    }

    /// Begins a repair if the digest of a peer differs.
    pub(super) fn compare(&mut self, cx: &mut Context, set: Set, digest: u64, source: Source) {
        let is_equal = digest == self.digest(set);
        let repairs = &mut self.repairs[set as usize];
        if is_equal {
            repairs.record_agreement();
        }

        if (is_equal || digest == 0) && source.new_floor == 0 {
            return self.catch_up.record_source(set, &source);
        }

        // In a surge, nearly each peer differs, and one that is behind does not end the wait.
        let is_one_of_many = cx.strain.is_surge && source.is_behind && set != Set::Values;
        let is_urgent = (!self.catch_up.is_caught_up(set) && !is_one_of_many) || source.new_floor > 0;
        let must_yield = cx.enforces_roles() && !is_urgent && repairs.must_yield(cx, &source.peer);
        if must_yield || !repairs.may_begin(cx, is_urgent) {
            return;
        }
        if cx.strain.is_surge && set == Set::MemberStates {
            repairs.begin_without_sums(cx, self.sets.store(set).index(), source);
        } else {
            repairs.begin(cx, source);
        }
    }

    /// Begins a repair of the values at once, because a comparison waits for it.
    fn hurry_repair(&mut self, cx: &mut Context, header: &Header<'_>, peer: Peer) {
        let repairs = &mut self.repairs[Set::Values as usize];
        // Only digests show whether a higher floor can be taken over.
        if header.floor <= self.kinship.floor() && repairs.may_begin(cx, true) {
            repairs.begin(cx, Source::unproven(peer));
        }
    }

    /// Answers a request for sums. That of a repair has no question.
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
        if is_proposal {
            let is_alike =
                header.cluster == self.kinship.lineage().cluster && header.floor == self.effective_floor();
            if !is_alike || !self.rounds.promise(until, self.clocks.date(cx.now())) {
                return self.send_digests(cx, peer, 0);
            }
            self.follow_size(cx, table);
        }

        let store = self.sets.store(message.set);
        let sums = pack(store.index().sums_until(until).into_iter());
        let unstored =
            if wants_stored { self.writer.hurry_unstored(cx.now(), store, until) } else { Vec::new() };

        let (size, is_ending) = (self.kinship.lineage().size, self.handover.has_begun());
        let witnesses = if is_proposal && until != SETTLING { self.kinship.witnesses() as u32 } else { 0 };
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
        if !self.awaits(cx, message) {
            return self.receive_answer(cx, message, peer, reply, sums.as_deref());
        }

        let repairs = &mut self.repairs[message.set as usize];
        let Some(sums) = sums else {
            repairs.abort(cx);
            return Err(Malformed::Truncated);
        };
        let completed = repairs.receive_sums(cx, self.sets.store(message.set).index(), &sums);
        self.end_repair(cx, table, message.set, completed);
        Ok(())
    }

    /// Whether a repair waits for this reply. It ends one whose source has raised its floor again.
    fn awaits(&mut self, cx: &mut Context, message: &Message<'_>) -> bool {
        let repairs = &mut self.repairs[message.set as usize];
        if !repairs.awaits(message.kind, message.header.id) {
            return false;
        }
        if ![0, message.header.floor].contains(&repairs.new_floor()) {
            repairs.abort(cx);
            return false;
        }
        true
    }

    /// Passes sums to the comparison that has asked for them.
    fn receive_answer(
        &mut self,
        cx: &mut Context,
        message: &Message<'_>,
        peer: Peer,
        reply: Sums<'_>,
        sums: Option<&[u64]>,
    ) -> Result<(), Malformed> {
        let Header { id, from, .. } = message.header;
        let index = self.sets.store(Set::Values).index();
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
        } else {
            cx.stats.state_outdated += 1;
            false
        };

        if differs {
            self.hurry_repair(cx, &message.header, peer);
        }
        Ok(())
    }

    fn receive_pull(
        &self,
        cx: &mut Context,
        message: &Message<'_>,
        peer: Peer,
        pull: Pull<'_>,
    ) -> Result<(), Malformed> {
        let bounds = unpack(pull.spans, 2 * BUCKETS).ok_or(Malformed::TooLong(pull.spans.len()))?;
        let mut known = unpack(pull.known, COMPARED_MAX).ok_or(Malformed::TooLong(pull.known.len()))?;
        known.sort_unstable();
        let spans: Vec<Span> =
            bounds.as_chunks().0.iter().map(|&[first, last]| Span { first, last }).collect();

        let entries_max = if cx.verifier.is_some() { SIGNED_MAX } else { PAGE_ENTRIES };
        let page = self.sets.store(message.set).page(&spans, &known, entries_max);
        let entries: Vec<_> = page.entries.into_iter().map(WireEntry::of).collect();
        let page = Page { entries: List::of(&entries), next: page.next.unwrap_or_default() };
        let reply = encode(cx, Kind::Page, message.header.id, message.set, &page);
        cx.send_reliably(peer, reply, 0);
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
        // A peer without a credential sends more signed entries than this node verifies at once.
        let mut signed = page.entries.iter().enumerate().filter(|(_, entry)| !entry.proof.is_empty());
        let surplus = if cx.verifier.is_some() { signed.nth(SIGNED_MAX) } else { None };
        let (count, next) = match surplus {
            Some((index, entry)) => (index, Some(position(entry.key))),
            None => (PAGE_ENTRIES, (page.next != 0).then_some(page.next)),
        };
        let is_fetched = self.fetches.end(set, message.header.id, next);
        if !is_fetched && !self.awaits(cx, message) {
            cx.stats.state_outdated += 1;
            return Ok(());
        }

        let mut has_news = false;
        for entry in page.entries.iter().take(count).map(|entry| entry.to_entry(table)) {
            let merged = self.merge(cx, table, message, &entry);
            if merged == Merged::Foreign && !is_fetched {
                self.record_foreign_admin(table, message.header.from);
            }
            // The repair would count as complete without this entry.
            if merged == Merged::Unchecked && !is_fetched {
                self.repairs[set as usize].abort(cx);
                return Ok(());
            }

            let is_new = merged == Merged::New;
            has_news |= is_new;
            // A repair finds old entries, which most peers have.
            if !is_fetched {
                self.repairs[set as usize].record_key(entry.key.as_bytes());
            } else if is_new {
                self.spread_stored(cx, message.set, &entry.key, None);
            }
        }

        if !is_fetched {
            // A member can renew its own state for ever.
            if has_news && set == Set::Values {
                self.catch_up.record_progress(set);
            }
            let completed =
                self.repairs[set as usize].receive_page(cx, self.sets.store(set).index(), next, has_news);
            self.end_repair(cx, table, set, completed);
        }
        Ok(())
    }

    fn end_repair(&mut self, cx: &mut Context, table: &Table, set: Set, completed: Option<Completed>) {
        let Some(Completed { source, has_news, unknown }) = completed else { return };
        if source.new_floor > self.kinship.floor() {
            self.take_floor(cx, source.new_floor, unknown);
        }

        self.catch_up.record_source(set, &source);
        let is_in_flux = cx.strain.is_surge && set == Set::MemberStates;
        if (has_news && !is_in_flux) || source.new_floor > 0 {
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
            Merged::New => self.spread_stored(cx, message.set, &entry.key, None),
            Merged::Known => {}
            _ => return,
        }

        let floor = self.effective_floor();
        // Version 0.1 would take the reply about a refused key for a copy.
        let Header { id, cluster, wants_stream, .. } = message.header;
        if cluster != 0 || self.sets.store(Set::Values).get(entry.key.as_bytes()).is_some() {
            self.writer.confirm(cx, &self.sets, Confirmation { to, id, key: entry.key, wants_stream, floor });
        }
    }

    /// Handles a request of this node that was not delivered.
    pub(crate) fn request_failed(&mut self, cx: &mut Context, id: u64) {
        self.fetches.request_failed(id);
        for repairs in &mut self.repairs {
            repairs.request_failed(cx, id);
        }
    }
}
