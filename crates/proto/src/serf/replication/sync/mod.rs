//! Gets the entries that gossip has not brought, and knows when this node has caught up.
//!
//! A node can lack an entry for three reasons, and each has its own file. Gossip may have announced an entry
//! that was too large for a datagram, so the node *fetches* it from the sender (`fetch.rs`). Gossip may have
//! lost the entry altogether, which only shows when a peer's digest differs, so the node runs a *repair* to
//! find and pull what it lacks (`repair.rs`). Or the node has just started, and has to *catch up* before it
//! can trust what it has (`catch_up.rs`).
//!
//! This file connects the three, and decides when a different digest is worth a repair. Digests also differ
//! while an ordinary change is still spreading, so a node pauses between repairs. It skips that pause when it
//! needs the entries to catch up, or when the peer has forgotten deletions that this node may have missed
//! (`values/floor.rs`).
//!
//! Nothing here changes an entry. The caller merges each page of entries that arrives.

pub(super) mod catch_up;
mod fetch;
pub(super) mod repair;

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::extension::Kind;
use crate::serf::members::table::Table;
use crate::serf::replication::index::{BUCKETS, Span};
use crate::serf::replication::messages::{Message, Page, Pull, WireEntry, encode, unpack};
use crate::serf::replication::set::{Set, check_mark};
use crate::serf::replication::sets::Sets;
use crate::serf::replication::states::lacks_owner;
use crate::serf::replication::store::{COMPARED_MAX, PAGE_ENTRIES, SIGNED_MAX};
use crate::serf::replication::sync::catch_up::{CatchUp, Cluster, Seeds};
use crate::serf::replication::sync::fetch::{Fetches, Wanted};
use crate::serf::replication::sync::repair::{Completed, Repairs, Source};
use crate::serf::replication::values::kinship::Kinship;
use crate::serf::state::entry::position;
use crate::swim::{Instant, Name, Peer, Severity};
use crate::wire::{List, Malformed};

/// A repair must go unanswered for this long before it is reported as lag.
const LAG_MIN: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Synchronizer {
    catch_up: CatchUp,
    repairs: [Repairs; 4],
    fetches: Fetches,
    is_lag_logged: bool,
}

/// How to read a page that this node has asked for.
pub(super) struct Delivery {
    /// Whether the page answers a fetch rather than a repair.
    pub(super) is_fetched: bool,
    /// Most entries to merge.
    pub(super) count: usize,
    /// The position at which the rest begins.
    pub(super) next: Option<u64>,
}

impl Synchronizer {
    pub(super) fn new(cx: &Context) -> Self {
        Self {
            catch_up: CatchUp::new(cx),
            repairs: Set::ALL.map(Repairs::new),
            fetches: Fetches::default(),
            is_lag_logged: false,
        }
    }

    /// Ends the requests that have timed out, and begins the fetches that are due.
    pub(super) fn advance(&mut self, cx: &mut Context, table: &Table, sets: &Sets) {
        for (set, repairs) in Set::ALL.into_iter().zip(&mut self.repairs) {
            repairs.follow_digest(cx.now(), sets.digest(set));
            if cx.is_due(repairs.due()) {
                repairs.abort(cx);
            }
        }
        self.fetches.remove_expired(cx.now());
        self.fetches.begin_due(cx, table, sets);
    }

    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let others = [self.fetches.next_deadline(now), self.catch_up.next_round()];
        self.repairs.iter().map(Repairs::due).chain(others).flatten().min()
    }

    /// Handles a request of this node that was not delivered.
    pub(super) fn request_failed(&mut self, cx: &mut Context, id: u64) {
        self.fetches.request_failed(id);
        for repairs in &mut self.repairs {
            repairs.request_failed(cx, id);
        }
    }

    pub(super) fn stop_waiting_for(&mut self, cx: &mut Context, name: &Name) {
        for repairs in &mut self.repairs {
            repairs.stop_waiting_for(cx, name);
        }
    }

    pub(super) fn lag(&self, now: Instant) -> Option<Duration> {
        self.repairs.iter().map(|repairs| repairs.lag(now)).max().filter(|lag| *lag >= LAG_MIN)
    }

    pub(super) fn log_lag(&mut self, cx: &mut Context) {
        let lag = self.lag(cx.now());
        match (lag, mem::replace(&mut self.is_lag_logged, lag.is_some())) {
            (Some(lag), false) => {
                let text = format_args!(
                    "this node is behind its cluster: for {lag:.0?} it could not fetch changes of values or services; \
                     check TCP between the gossip ports, in both directions"
                );
                cx.log(Severity::Warn, text);
            }
            (None, true) => cx.log(Severity::Info, format_args!("this node is no longer behind its cluster")),
            _ => {}
        }
    }
}

// Catching up
impl Synchronizer {
    pub(super) fn catch_up(&self) -> &CatchUp {
        &self.catch_up
    }

    /// Returns the peers to ask for their digests now.
    pub(super) fn begin_due_round(
        &mut self,
        cx: &mut Context,
        table: &Table,
        kinship: &Kinship,
        cluster: Cluster,
        seeds: impl Fn(&Context) -> Option<Seeds>,
    ) -> Vec<Peer> {
        if !self.catch_up.is_waiting() {
            return Vec::new();
        }
        // No peer would answer a node without the mark.
        let cluster = if check_mark(cx, table).is_ok() { cluster } else { Cluster::Incomplete };
        self.catch_up.schedule(cx.now(), cluster);
        if !cx.is_due(self.catch_up.next_round()) {
            return Vec::new();
        }

        let is_repairing = self.repairs.iter().any(Repairs::is_running);
        self.catch_up.begin_due_round(cx, table, kinship, seeds(cx), is_repairing)
    }

    /// Returns true once after this node has caught up late.
    pub(super) fn take_news(&mut self) -> bool {
        self.catch_up.take_news()
    }

    pub(super) fn complete(&mut self, set: Set) {
        self.catch_up.complete(set);
    }

    pub(super) fn record_source(&mut self, set: Set, source: &Source) {
        self.catch_up.record_source(set, source);
    }

    pub(super) fn record_refusal(&mut self, name: &Name) {
        self.catch_up.record_refusal(name);
    }

    pub(super) fn record_closed(&mut self, name: &Name, has_values: bool) {
        self.catch_up.record_closed(name, has_values);
    }

    pub(super) fn accept(&mut self, now: Instant) {
        self.catch_up.accept(now);
    }

    pub(super) fn record_complete_disk(&mut self, has_values: bool) {
        self.catch_up.doubt_values(has_values);
        self.catch_up.record_copy();
    }

    pub(super) fn record_copy(&mut self) {
        self.catch_up.record_copy();
    }

    pub(super) fn doubt_values(&mut self, is_complete: bool) {
        self.catch_up.doubt_values(is_complete);
    }

    /// Ends the wait for absent members, unless newer values are arriving right now.
    pub(super) fn serve_stale(&mut self) {
        if !self.repairs[Set::Values as usize].is_running() {
            self.catch_up.serve_stale();
        }
    }
}

// Fetches and repairs
impl Synchronizer {
    /// Plans to fetch an entry from the sender of a message, unless this node has that version.
    pub(super) fn want(
        &mut self,
        cx: &Context,
        table: &Table,
        sets: &Sets,
        message: &Message<'_>,
        key: &[u8],
        stamp: u64,
    ) {
        let is_known = sets.rival(message.set, key).is_some_and(|stored| stored.stamp >= stamp);
        let is_withheld = sets.states.is_withheld(cx, table, message.set, key);
        if is_known || is_withheld || key.len() + message.header.from.len() > cx.queues.room() {
            return;
        }

        // The join of the sender or of the owner is probably on its way.
        let is_early = !table.is_present(message.header.from) || lacks_owner(table, message.set, key);
        let due = if is_early { cx.now() + cx.config().gossip.gossip_interval } else { cx.now() };
        self.fetches.want(message.set, key.into(), Wanted { stamp, holder: message.header.from.into(), due });
    }

    /// Begins a repair if the digest of a peer differs.
    pub(super) fn compare(&mut self, cx: &mut Context, sets: &Sets, set: Set, digest: u64, source: Source) {
        let is_equal = digest == sets.digest(set);
        let repairs = &mut self.repairs[set as usize];
        if is_equal {
            repairs.record_agreement();
        }

        if (is_equal || digest == 0) && source.new_floor == 0 {
            return self.catch_up.record_source(set, &source);
        }

        if !source.is_behind {
            self.catch_up.expect_repair(set);
        }

        // The states of nodes that start together differ until gossip arrives, and one such peer can't end the wait.
        let is_starting_too = source.is_behind && set != Set::Values;
        let is_urgent = (!self.catch_up.is_caught_up(set) && !is_starting_too) || source.new_floor > 0;
        let must_yield = cx.enforces_roles() && !is_urgent && repairs.must_yield(cx, &source.peer);
        if must_yield || !repairs.may_begin(cx, is_urgent) || (!is_urgent && repairs.excuses_difference(cx)) {
            return;
        }
        repairs.begin(cx, sets.store(set).index(), source);
    }

    /// Begins a repair without its pause.
    pub(super) fn hurry(&mut self, cx: &mut Context, sets: &Sets, set: Set, peer: Peer) {
        let repairs = &mut self.repairs[set as usize];
        if repairs.may_begin(cx, true) {
            repairs.begin(cx, sets.store(set).index(), Source::unproven(peer));
        }
    }

    pub(super) fn abort(&mut self, cx: &mut Context, set: Set) {
        self.repairs[set as usize].abort(cx);
    }

    /// The floor that the running repair takes over, or 0. Only values have one.
    pub(super) fn new_floor(&self) -> u64 {
        self.repairs[Set::Values as usize].new_floor()
    }

    /// Whether a repair waits for this reply. If the source has raised its floor again, the repair is aborted.
    pub(super) fn awaits(&mut self, cx: &mut Context, message: &Message<'_>) -> bool {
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

    pub(super) fn receive_sums(
        &mut self,
        cx: &mut Context,
        sets: &Sets,
        set: Set,
        sums: &[u64],
    ) -> Option<Completed> {
        self.repairs[set as usize].receive_sums(cx, sets.store(set).index(), sums)
    }

    /// `None` if nothing waits for this page.
    pub(super) fn begin_page(
        &mut self,
        cx: &mut Context,
        message: &Message<'_>,
        page: &Page<'_>,
    ) -> Option<Delivery> {
        // A peer without a credential sends more signed entries than this node verifies at once.
        let mut signed = page.entries.iter().enumerate().filter(|(_, entry)| !entry.proof.is_empty());
        let surplus = if cx.verifier.is_some() { signed.nth(SIGNED_MAX) } else { None };
        let (count, next) = match surplus {
            Some((index, entry)) => (index, Some(position(entry.key))),
            None => (PAGE_ENTRIES, (page.next != 0).then_some(page.next)),
        };
        let is_fetched = self.fetches.end(message.set, message.header.id, next);
        (is_fetched || self.awaits(cx, message)).then_some(Delivery { is_fetched, count, next })
    }

    /// Records that the source of the running repair has an entry of this key.
    pub(super) fn record_key(&mut self, set: Set, key: &[u8]) {
        self.repairs[set as usize].record_key(key);
    }

    /// Records that the running repair has shown the state of a member that this node does not list. While the member list
    /// is still arriving, that member is probably in it, and its state would be missing.
    pub(super) fn record_unknown_owner(&mut self, set: Set) {
        if self.catch_up.awaits_member_list() {
            self.repairs[set as usize].doubt_source();
        }
    }

    /// Continues a repair whose page is merged.
    pub(super) fn end_page(
        &mut self,
        cx: &mut Context,
        sets: &Sets,
        set: Set,
        next: Option<u64>,
        has_news: bool,
    ) -> Option<Completed> {
        // Only values count as progress, or a member could prolong the wait for ever by renewing its state.
        if has_news && set == Set::Values {
            self.catch_up.record_progress(set);
        }

        self.repairs[set as usize].receive_page(cx, sets.store(set).index(), next, has_news)
    }
}

/// Sends a peer the entries that it lacks.
pub(super) fn answer_pull(
    cx: &mut Context,
    sets: &Sets,
    message: &Message<'_>,
    peer: Peer,
    pull: Pull<'_>,
) -> Result<(), Malformed> {
    let bounds = unpack(pull.spans, 2 * BUCKETS).ok_or(Malformed::TooLong(pull.spans.len()))?;
    let mut known = unpack(pull.known, COMPARED_MAX).ok_or(Malformed::TooLong(pull.known.len()))?;
    known.sort_unstable();
    let spans: Vec<Span> = bounds.as_chunks().0.iter().map(|&[first, last]| Span { first, last }).collect();

    let entries_max = if cx.verifier.is_some() { SIGNED_MAX } else { PAGE_ENTRIES };
    let page = sets.store(message.set).page(&spans, &known, entries_max);
    let entries: Vec<_> = page.entries.into_iter().map(WireEntry::of).collect();
    let page = Page { entries: List::of(&entries), next: page.next.unwrap_or_default() };
    let reply = encode(cx, Kind::Page, message.header.id, message.set, &page);
    cx.send_reliably(peer, reply, 0);
    Ok(())
}
