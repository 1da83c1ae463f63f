//! The repair of one set: this node pulls the entries that a peer has and it lacks.
//!
//! Different digests show that two nodes disagree, but not where. So this node asks the peer, called the
//! *source*, for the sums of its buckets. For the buckets that differ, it then sends the hashes of its own
//! entries, and the source replies with the entries that aren't among them:
//!
//! ```text
//!   digests differ ─► request the sums ─► pull the buckets that differ, page by page ─► done
//! ```
//!
//! A node with fewer entries than buckets pulls all buckets at once, because its hashes are shorter than the sums.
//!
//! Each request is complete in itself, so the source keeps no state. A repair only pulls: if the source lacks
//! something too, it runs its own. A node runs one repair at a time for each set, and pauses longer while
//! repairs find nothing, because some differences can't be repaired.
//!
//! A source with a higher floor has forgotten deletions that this node may have missed (`values/floor.rs`).
//! The only trace of such a deletion is that the source lacks the key. So the repair also lists this node's
//! keys up to that floor which the source doesn't have, and the caller decides which of them to drop.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::extension::{Header, Kind};
use crate::serf::replication::index::{BUCKETS, Index, Span, bucket_of};
use crate::serf::replication::messages::{Digests, encode, encode_pull};
use crate::serf::replication::set::Set;
use crate::serf::replication::store::COMPARED_MAX;
use crate::swim::{Backoff, Instant, Name, Peer};

/// The pause after a repair, as a fraction of the probe timeout. Under constant writes, digests differ often.
const PAUSE_PART: u32 = 4;
/// Most times that the pause doubles while repairs find nothing. Digests can differ for good if two nodes
/// have different member lists or limits.
const DOUBLINGS_MAX: u32 = 8;
/// Most times that failed repairs double the pause. Low, so that a node catches up soon after a firewall opens.
const FAILED_DOUBLINGS_MAX: u32 = 4;
/// A repair ends after this many stream timeouts, so that a slow or faulty peer cannot keep it for ever. The next
/// one continues with what is still missing.
const TIMEOUTS_MAX: u32 = 6;
/// After a repair has found nothing, other peers go before its source for the pause plus this many probe intervals.
const YIELDED_PROBES: u32 = 5;

/// For this fraction of the probe timeout after a change, gossip may still be carrying it.
const IN_FLIGHT_PART: u32 = 10;
/// Most differences in a row that are blamed on gossip in flight, so that constant changes can't hide a lost change.
const EXCUSED_MAX: u32 = 4;

#[derive(Debug)]
pub(super) struct Repairs {
    set: Set,
    running: Option<Repair>,
    last_end: Option<Instant>,
    /// The number of repairs in a row that have found nothing.
    fruitless: u32,
    /// Since when no request has had a reply, although digests differ.
    unanswered_since: Option<Instant>,
    /// The source of the running repair, or of the last one if that has found nothing.
    last_source: Option<Name>,
    /// Whether the digest of another peer has differed since that repair began.
    has_waiting_peer: bool,
    /// The number of joins when the last repair began.
    joins: u64,
    /// The digest of the set, and since when it has been the same.
    digest: (u64, Instant),
    /// The differences that were put down to changes in flight, since the last agreement or repair.
    excused: u32,
}

#[derive(Debug)]
struct Repair {
    /// The ID of the request that awaits its reply.
    id: u64,
    source: Source,
    /// The positions that are left to compare. `None` until the sums have arrived.
    remaining: Option<VecDeque<Span>>,
    /// The last position of the running pull.
    pulled_until: u64,
    has_news: bool,
    /// This node's keys up to the source's floor that the source has not sent yet, and so may have deleted.
    doubtful: BTreeSet<Name>,
    /// When the request times out.
    due: Instant,
    end: Instant,
}

/// The peer of a repair.
#[derive(Debug, Clone)]
pub(crate) struct Source {
    pub(crate) peer: Peer,
    /// Whether it had not caught up itself when the repair began.
    pub(crate) is_behind: bool,
    /// If it is behind: the size of the cluster that it knows of. `None` if it has not said so yet.
    pub(crate) size: Option<usize>,
    /// The peer's floor if this node is going to adopt it, or else 0.
    pub(crate) new_floor: u64,
    /// If it is behind: whether it has all values that its cluster had at some time.
    pub(crate) has_copy: bool,
}

impl Source {
    /// A peer whose entries are merged, but don't count towards catching up.
    pub(crate) fn unproven(peer: Peer) -> Self {
        Self { peer, is_behind: true, size: None, new_floor: 0, has_copy: false }
    }

    /// What the digests of a peer prove about the values, to a node with this floor.
    pub(crate) fn of_values(peer: Peer, header: &Header<'_>, digests: &Digests, floor: u64) -> Self {
        // Don't adopt the floor of a peer that may lack values below it, or this node would drop those values.
        let new_floor = if header.floor > floor && !digests.is_partial { header.floor } else { 0 };
        // A peer with a lower floor counts as behind: it may have missed deletions, so this node refuses its old keys.
        let is_behind = digests.is_behind(Set::Values) || header.floor < floor;
        let is_counting = digests.is_behind(Set::Values) && digests.date != 0 && digests.size == 0;
        let size = (!is_counting).then_some(digests.size as usize);
        Self { peer, is_behind, size, new_floor, has_copy: digests.has_copy && header.floor >= floor }
    }
}

/// A repair that has compared all buckets.
#[derive(Debug)]
pub(crate) struct Completed {
    pub(crate) source: Source,
    pub(crate) has_news: bool,
    /// The keys that were below the new floor, and that the source lacks.
    pub(crate) unknown: BTreeSet<Name>,
}

impl Repairs {
    pub(super) fn new(set: Set) -> Self {
        Self {
            set,
            running: None,
            last_end: None,
            fruitless: 0,
            unanswered_since: None,
            last_source: None,
            has_waiting_peer: false,
            joins: 0,
            digest: (0, Instant::ZERO),
            excused: 0,
        }
    }

    /// Whether a repair may begin. One that `is_urgent`, as while the node catches up, skips the pause.
    pub(super) fn may_begin(&self, cx: &Context, is_urgent: bool) -> bool {
        let is_pausing = self.last_end.is_some_and(|end| cx.now().since(end) < self.pause(cx));
        self.running.is_none() && (is_urgent || !is_pausing)
    }

    pub(super) fn follow_digest(&mut self, now: Instant, digest: u64) {
        if self.digest.0 != digest {
            self.digest = (digest, now);
        }
    }

    /// Records a difference, and returns whether gossip is probably about to end it. A repair would fetch the whole state
    /// of a member, which can be a hundred times as large as its change.
    pub(super) fn excuses_difference(&mut self, cx: &Context) -> bool {
        let is_in_flight = cx.now().since(self.digest.1) < cx.config().gossip.probe_timeout / IN_FLIGHT_PART;
        let is_excused =
            is_in_flight && self.excused < EXCUSED_MAX && matches!(self.set, Set::MemberStates | Set::Parts);
        self.excused += u32::from(is_excused);
        is_excused
    }

    /// Records a peer whose digest differs, and returns whether it must let another peer go first. A stolen member
    /// could keep its digest different, be the source of every repair, and so keep a revocation from this node.
    pub(super) fn must_yield(&mut self, cx: &Context, peer: &Peer) -> bool {
        if self.last_source.as_ref().is_none_or(|last| last.as_bytes() != peer.name()) {
            self.has_waiting_peer = true;
            return false;
        }

        let turn = cx.config().gossip.probe_interval.saturating_mul(YIELDED_PROBES);
        let wait = self.pause(cx).saturating_add(turn);
        self.has_waiting_peer && self.last_end.is_some_and(|end| cx.now().since(end) < wait)
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// The floor that the running repair takes over, or 0.
    pub(super) fn new_floor(&self) -> u64 {
        self.running.as_ref().map_or(0, |repair| repair.source.new_floor)
    }

    /// For how long this node has known of a difference, and has had no reply about it.
    pub(super) fn lag(&self, now: Instant) -> Duration {
        self.unanswered_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Records that the source of the running repair has an entry of this key.
    pub(super) fn record_key(&mut self, key: &[u8]) {
        if let Some(repair) = &mut self.running {
            repair.doubtful.remove(key);
        }
    }

    /// Lets the running repair go on, but without counting towards catching up or raising the floor.
    pub(super) fn doubt_source(&mut self) {
        if let Some(repair) = &mut self.running {
            repair.source = Source::unproven(repair.source.peer.clone());
        }
    }

    fn pause(&self, cx: &Context) -> Duration {
        let gossip = &cx.config().gossip;
        // Shorten the pause after a join, as earlier repairs couldn't bring the state of a member that wasn't listed.
        let fruitless =
            if self.has_new_members(cx) { self.fruitless.min(FAILED_DOUBLINGS_MAX) } else { self.fruitless };
        let usual = Backoff::doubling(gossip.probe_timeout / PAUSE_PART, DOUBLINGS_MAX).after(fruitless);
        usual.saturating_add(cx.workload.rest)
    }

    /// Records that a peer has the same digest, so no lasting cause makes digests differ.
    pub(super) fn record_agreement(&mut self) {
        self.fruitless = 0;
        self.excused = 0;
        self.unanswered_since = None;
    }

    /// Whether a member has joined since the last repair began.
    fn has_new_members(&self, cx: &Context) -> bool {
        self.joins != cx.stats.joins
    }

    pub(super) fn begin(&mut self, cx: &mut Context, index: &Index, source: Source) {
        // With a higher floor, only the sums show which of this node's old keys the source may have deleted.
        let needs_sums = index.len() > BUCKETS || source.new_floor > 0;
        let id = cx.rng.next_u64();
        if needs_sums {
            let request = encode(cx, Kind::SumsRequest, id, self.set, &true);
            cx.send_reliably(source.peer.clone(), request, id);
        }

        cx.stats.state_repairs += 1;
        self.last_source.clone_from(&source.peer.name);
        self.has_waiting_peer = false;
        self.excused = 0;
        self.unanswered_since.get_or_insert_with(|| cx.now());
        self.joins = cx.stats.joins;

        let timeout = cx.config().gossip.stream_timeout;
        self.running = Some(Repair {
            id,
            source,
            remaining: (!needs_sums).then(|| VecDeque::from([Span::ALL])),
            pulled_until: 0,
            has_news: false,
            doubtful: BTreeSet::new(),
            due: cx.now() + timeout,
            end: cx.now() + timeout.saturating_mul(TIMEOUTS_MAX),
        });
        // This does nothing while the sums are missing.
        self.pull(cx, index);
    }

    /// Whether the running repair waits for a reply of this kind with this ID.
    pub(super) fn awaits(&self, kind: Kind, id: u64) -> bool {
        let Some(repair) = &self.running else { return false };
        let awaited = if repair.remaining.is_some() { Kind::Page } else { Kind::Sums };
        repair.id == id && kind == awaited
    }

    /// Handles the sums of the peer. Buckets that are empty on the peer are not pulled.
    pub(super) fn receive_sums(
        &mut self,
        cx: &mut Context,
        index: &Index,
        sums: &[u64],
    ) -> Option<Completed> {
        let repair = self.running.as_mut()?;
        let floor = repair.source.new_floor;
        let own: Vec<u64> = match floor {
            0 => index.sums().collect(),
            _ => index.sums_where(|entry| entry.stamp > floor || !entry.is_deleted),
        };
        let differs = |bucket: usize| sums.get(bucket) != own.get(bucket);

        if floor > 0 {
            let below = index.iter().filter(|entry| entry.stamp <= floor);
            let doubtful = below.filter(|entry| entry.is_deleted || differs(bucket_of(entry.position)));
            repair.doubtful = doubtful.map(|entry| entry.key.clone()).collect();
        }
        let pulled = (0..BUCKETS).filter(|bucket| differs(*bucket) && sums.get(*bucket) != Some(&0));
        repair.remaining = Some(pulled.map(Span::of_bucket).collect());
        self.unanswered_since = Some(cx.now());
        self.pull(cx, index)
    }

    /// Continues after a page has been merged. `next` is the position at which the peer has cut it.
    pub(super) fn receive_page(
        &mut self,
        cx: &mut Context,
        index: &Index,
        next: Option<u64>,
        has_news: bool,
    ) -> Option<Completed> {
        let repair = self.running.as_mut()?;
        repair.has_news |= has_news;
        let remaining = repair.remaining.as_mut()?;

        let compared_until =
            next.map_or(repair.pulled_until, |next| next.saturating_sub(1).min(repair.pulled_until));
        if remaining.front().is_some_and(|span| compared_until < span.first) {
            // The peer makes no progress.
            self.abort(cx);
            return None;
        }

        while remaining.pop_front_if(|span| span.last <= compared_until).is_some() {}
        if let Some(span) = remaining.front_mut() {
            span.first = span.first.max(compared_until + 1);
        }
        self.unanswered_since = Some(cx.now());
        self.pull(cx, index)
    }

    /// Requests the next page, or completes the repair.
    fn pull(&mut self, cx: &mut Context, index: &Index) -> Option<Completed> {
        let repair = self.running.as_mut()?;
        let (spans, known) = next_spans(index, repair.remaining.as_ref()?, repair.source.new_floor);
        let Some(last) = spans.last() else {
            self.unanswered_since = None;
            let Repair { source, has_news, doubtful, .. } = self.end(cx)?;
            return Some(Completed { source, has_news, unknown: doubtful });
        };

        repair.id = cx.rng.next_u64();
        repair.pulled_until = last.last;
        repair.due = cx.now() + cx.config().gossip.stream_timeout;
        // A repair that adopts a floor can't be resumed by the next one, so it may run as long as pages arrive.
        if repair.source.new_floor == 0 {
            repair.due = repair.due.min(repair.end);
        }
        let request = encode_pull(cx, repair.id, self.set, &spans, &known);
        cx.send_reliably(repair.source.peer.clone(), request, repair.id);
        None
    }

    fn end(&mut self, cx: &Context) -> Option<Repair> {
        let repair = self.running.take()?;
        self.last_end = Some(cx.now());
        let has_found_something =
            repair.has_news || (repair.source.new_floor > 0 && self.unanswered_since.is_none());
        self.fruitless = if has_found_something { 0 } else { self.fruitless.saturating_add(1) };
        if has_found_something {
            self.last_source = None;
        }
        Some(repair)
    }

    pub(super) fn abort(&mut self, cx: &mut Context) {
        let fruitless_max = self.fruitless.max(FAILED_DOUBLINGS_MAX);
        if self.end(cx).is_some() {
            self.fruitless = self.fruitless.min(fruitless_max);
            cx.stats.state_repairs_failed += 1;
        }
    }

    /// Ends the repair whose request has this ID, because the request was not delivered.
    pub(super) fn request_failed(&mut self, cx: &mut Context, id: u64) {
        if self.running.as_ref().is_some_and(|repair| repair.id == id) {
            self.abort(cx);
        }
    }

    /// Ends a repair from a member that is gone or unreachable.
    pub(super) fn stop_waiting_for(&mut self, cx: &mut Context, name: &Name) {
        if self.running.as_ref().is_some_and(|repair| repair.source.peer.name() == name.as_bytes()) {
            self.abort(cx);
        }
        // The difference may have been with this member alone.
        if self.running.is_none() {
            self.unanswered_since = None;
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.running.as_ref().map(|repair| repair.due)
    }
}

/// The spans of the next pull, and this node's hashes in them. Entries up to a new floor are left out, so
/// that the source sends all of its own, which shows the keys that it still has.
fn next_spans(index: &Index, remaining: &VecDeque<Span>, new_floor: u64) -> (Vec<Span>, Vec<u64>) {
    let mut spans = Vec::new();
    let mut known = Vec::new();
    for span in remaining {
        for entry in index.within(*span).filter(|entry| entry.stamp > new_floor) {
            known.push(entry.hash);
            if known.len() == COMPARED_MAX {
                spans.push(Span { first: span.first, last: entry.position });
                return (spans, known);
            }
        }
        spans.push(*span);
    }
    (spans, known)
}
