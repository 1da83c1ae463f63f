//! Decides when a node that has just started knows enough to serve reads.
//!
//! An empty store looks the same whether the cluster has no values or this node hasn't received them yet, and
//! a template that mixed up the two would render its defaults. So reads wait until the node has *caught up*.
//! In a running cluster that's simple: the node needs all entries of one peer that has caught up itself.
//!
//! When a whole cluster starts at once, there is no such peer. The node then *consults* every live peer,
//! which means that it gets all of that peer's entries. For shared values, the node and these peers must also
//! be more than half of the cluster, counting absent members and seeds that haven't answered. Otherwise they
//! may be a small group that is cut off from the newest values. The node asks more peers in each round. In a
//! large cluster, only the first few nodes by name ask many at once, and the others catch up with those.
//! Members can keep joining such a cluster for minutes, so a node doesn't wait for the latest ones ([`CatchUp::awaits`]).
//!
//! Two exceptions keep a node useful while it waits. If its own disk was complete at some time, the values
//! are readable at once. And after `stale_after`, it serves the values of any complete disk that it can
//! reach, marked as possibly stale. Neither counts as having caught up, because a disk may be old, and peers
//! must not take it for the current state. That state ends after `reconnect_timeout`, when all members that
//! were absent at the start have expired.
//!
//! A node whose own role hasn't arrived has proof that it lacks something. So it is part of no majority, however
//! many such nodes find each other.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::mem;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::extension;
use crate::serf::members::table::{Record, Table};
use crate::serf::replication::quorum::{compare_with_half, is_majority};
use crate::serf::replication::set::Set;
use crate::serf::replication::sync::repair::Source;
use crate::serf::replication::values::kinship::Kinship;
use crate::swim::{Backoff, Instant, Name, Peer, Severity};

/// The first pause between two rounds of questions. It doubles with each round, as does the number of peers.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const DOUBLINGS_MAX: u32 = 5;
/// In a large cluster, one more node begins to ask many peers each time this many rounds have passed.
const ROUNDS_PER_QUESTIONER: usize = 8;
/// How many peers such a node asks in each round.
const QUESTIONS_MAX: usize = 96;
/// Up to this many members, each node asks ever more peers.
const SMALL_CLUSTER: usize = 32;
/// In a running cluster, a node normally finds a peer that has caught up within this many rounds.
const FIRST_ROUNDS: u32 = 2;
/// A member that has just joined needs up to this many probe intervals until it can be consulted.
const NEWCOMER_INTERVALS: u32 = 2;
/// For this many probe intervals a node waits for all members. New ones may belong to a cluster that has kept running.
const PATIENCE_INTERVALS: u32 = 5;
/// After this many stream timeouts without progress, the live peers that are left count as silent.
const STALLED_TIMEOUTS: u32 = 6;

/// The entries of the join lists.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Seeds {
    /// The seeds that have never answered, and aren't known members.
    pub(crate) silent: usize,
    pub(crate) answered: usize,
}

/// What the member list shows about the cluster of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cluster {
    /// The node neither has nor expects peers.
    None,
    /// The member list is incomplete, a join may still extend it, or the node is cut off.
    Incomplete,
    Complete,
}

#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    is_caught_up: [bool; 4],
    /// Whether the node exchanges no values. It then never catches up with them, and doesn't wait for that.
    skips_values: bool,
    /// Whether the node has had all values of its cluster at an earlier time.
    was_complete: bool,
    /// Whether the values are good enough to serve once the wait is over. Unlike `was_complete`, that includes an empty
    /// disk, and the disk of a peer.
    has_copy: bool,
    /// Whether the node serves possibly stale values, because the wait is over.
    is_stale: bool,
    /// Whether an operator has given up the silent members and seeds.
    is_accepted: bool,
    /// When an operator has accepted the current wait for values. Later progress does not prolong it.
    accepted_at: Option<Instant>,
    /// The peers that have exchanged no values since an operator's acceptance. This node no longer waits for them.
    given_up: BTreeSet<Name>,
    /// The peers that exchange no values and have answered this node while it waited, and whether each has some.
    closed: BTreeMap<Name, bool>,
    /// For each set, the peers whose entries this node has, although they had not caught up either. Each
    /// comes with the size of the cluster that it reported, because a new node doesn't know that size itself.
    consulted: [BTreeMap<Name, usize>; 4],
    /// The members and seeds that this node knew of in its last round.
    size: Option<usize>,
    /// For each set, the first round in which this node has waited for a live peer without progress.
    stalled_since: [Option<Instant>; 4],
    first_round: Option<Instant>,
    /// For each set, since when this node has only been waiting for live members. It has its majority then.
    has_enough_since: [Option<Instant>; 4],
    /// For each set, whether a peer has caught up. A repair from such a peer will end the wait.
    has_source: [bool; 4],
    rounds: u32,
    next_round: Option<Instant>,
}

impl CatchUp {
    pub(super) fn new(cx: &Context) -> Self {
        Self { skips_values: !cx.config().exchanges_values, ..Self::default() }
    }

    pub(crate) fn skips_values(&self) -> bool {
        self.skips_values
    }

    fn awaits_set(&self, set: Set) -> bool {
        !self.is_caught_up(set) && !(set == Set::Values && self.skips_values)
    }

    pub(crate) fn is_waiting(&self) -> bool {
        Set::ALL.into_iter().any(|set| self.awaits_set(set))
    }

    /// Whether this node has caught up with a cluster. That lasts until it stops.
    pub(crate) fn is_caught_up(&self, set: Set) -> bool {
        // Records need no wait of their own, as a node only catches up with peers that have the same records.
        set == Set::Records || self.is_caught_up[set as usize]
    }

    /// Whether the entries of a set may be read.
    pub(crate) fn is_readable(&self, set: Set) -> bool {
        match set {
            Set::Values | Set::Records => self.is_caught_up(set) || self.was_complete,
            Set::MemberStates | Set::Parts => {
                self.is_caught_up(Set::MemberStates) && self.is_caught_up(Set::Parts)
            }
        }
    }

    /// Declares that the values must be compared with the cluster again. They stay readable if they are complete.
    pub(super) fn doubt_values(&mut self, is_complete: bool) {
        self.is_caught_up[Set::Values as usize] = false;
        self.consulted[Set::Values as usize].clear();
        self.given_up.clear();
        self.accepted_at = None;
        self.was_complete = is_complete;
        self.has_copy = is_complete;
        self.is_stale = false;
        self.first_round = None;
        self.has_enough_since = [None; 4];
        self.rounds = 0;
        self.stalled_since = [None; 4];
    }

    /// Records that this node has all values that its cluster had at some time, which may be none.
    pub(super) fn record_copy(&mut self) {
        self.has_copy = true;
    }

    pub(crate) fn has_copy(&self) -> bool {
        self.has_copy
    }

    pub(crate) fn has_unconfirmed_copy(&self) -> bool {
        self.has_copy && self.awaits_set(Set::Values)
    }

    /// Begins to serve the values, if this node has a copy.
    pub(super) fn serve_stale(&mut self) {
        self.is_stale = self.has_copy;
        self.was_complete |= self.has_copy;
    }

    pub(crate) fn is_possibly_stale(&self) -> bool {
        self.is_stale && !self.is_caught_up(Set::Values)
    }

    /// Ends the wait for silent members and seeds. The live members are still asked.
    pub(super) fn accept(&mut self, now: Instant) {
        self.is_accepted = true;
        self.accepted_at.get_or_insert(now);
        self.next_round = self.next_round.map(|_| now);
    }

    /// Records that this node exchanges no values with a peer.
    pub(super) fn record_refusal(&mut self, name: &Name) {
        if self.is_accepted && !self.is_caught_up(Set::Values) {
            self.given_up.insert(name.clone());
        }
    }

    /// Records the answer of a peer that exchanges no values.
    pub(super) fn record_closed(&mut self, name: &Name, has_values: bool) {
        if self.awaits_set(Set::Values) {
            self.closed.insert(name.clone(), has_values);
        }
    }

    /// Whether a live member has values that it doesn't send.
    pub(crate) fn has_withholder(&self, table: &Table) -> bool {
        let mut holders = self.closed.iter().filter(|(_, has_values)| **has_values);
        holders.any(|(name, _)| {
            table.get(name.as_bytes()).is_some_and(|it| it.reads_state() && !it.keeps_values())
        })
    }

    /// One bit for each set with which this node has not caught up.
    pub(crate) fn behind(&self) -> u8 {
        Set::ALL.into_iter().filter(|set| !self.is_caught_up(*set)).map(|set| 1 << set as u8).sum()
    }

    pub(super) fn complete(&mut self, set: Set) {
        self.is_caught_up[set as usize] |= self.awaits_set(set);
        self.consulted[set as usize].clear();
        if !self.is_waiting() {
            self.next_round = None;
        }
    }

    /// Records that this node has all entries that a peer had.
    pub(super) fn record_source(&mut self, set: Set, source: &Source) {
        self.has_copy |= source.has_copy;
        if !source.is_behind {
            self.complete(set);
        } else if let Some(size) = source.size.filter(|_| !self.is_caught_up(set)) {
            let is_new = self.consulted[set as usize].insert(source.peer.name().into(), size).is_none();
            if is_new {
                self.record_progress(set);
            }
        }
    }

    /// Records that a peer has caught up, and has entries that this node lacks.
    pub(super) fn expect_repair(&mut self, set: Set) {
        self.has_source[set as usize] = true;
    }

    pub(super) fn record_progress(&mut self, set: Set) {
        self.stalled_since[set as usize] = None;
    }

    /// The cluster size to tell peers that are catching up too: the known members and seeds, or 0 if unknown.
    pub(crate) fn size(&self) -> u32 {
        let size = self.size.filter(|_| self.awaits_set(Set::Values));
        u32::try_from(size.unwrap_or_default()).unwrap_or(u32::MAX)
    }

    /// Begins the rounds of questions as soon as the member list is complete.
    pub(super) fn schedule(&mut self, now: Instant, cluster: Cluster) {
        if cluster != Cluster::Complete || !self.is_waiting() {
            self.next_round = None;
            self.has_enough_since = [None; 4];
            self.stalled_since = [None; 4];
        } else {
            self.next_round.get_or_insert(now);
        }
    }

    /// Whether the rounds have not begun, or are suspended.
    pub(super) fn awaits_member_list(&self) -> bool {
        self.is_waiting() && self.next_round.is_none()
    }

    pub(super) fn next_round(&self) -> Option<Instant> {
        self.next_round
    }

    /// Returns the peers to ask, if a round is due. A running repair makes further questions needless.
    pub(super) fn begin_due_round(
        &mut self,
        cx: &mut Context,
        table: &Table,
        kinship: &Kinship,
        seeds: Option<Seeds>,
        is_repairing: bool,
    ) -> Vec<Peer> {
        if !cx.is_due(self.next_round) {
            return Vec::new();
        }

        // Drop peers that are gone, because the size that they reported wouldn't shrink when absent members expire.
        self.consulted[Set::Values as usize].retain(|name, _| table.is_present(name.as_bytes()));
        self.size =
            seeds.map(|seeds| kinship.count_members(table) + kinship.foreign().count() + seeds.silent);
        let (peers_max, pause) = self.pace(cx, table);
        self.next_round = Some(cx.now() + pause + cx.workload.rest);
        self.end_stalled_waits(cx, table, kinship);
        if is_repairing {
            return Vec::new();
        }
        self.rounds = self.rounds.saturating_add(1);

        // Members that fail after the start would otherwise prolong the wait for ever.
        let waited = cx.now().since(*self.first_round.get_or_insert_with(|| cx.now()));
        let has_outlasted_absent =
            self.is_stale && waited >= cx.config().reconnect_timeout && !kinship.is_undecided();
        let has_role = !cx.lacks_own_role();

        let mut peers = Vec::new();
        for set in [Set::Values, Set::MemberStates] {
            if !self.awaits_set(set) {
                continue;
            }

            let consulted = &self.consulted[set as usize];
            let unconsulted = extension::readers(cx, table).filter(|record| {
                let is_refused = kinship.is_foreign(record.name()) || self.given_up.contains(record.name());
                // A member that exchanges no values may have the cluster's. Only it can tell a new node.
                let may_withhold = !kinship.lineage().is_settled && !self.closed.contains_key(record.name());
                let is_value_source = if record.keeps_values() { !is_refused } else { may_withhold };
                (set == Set::MemberStates || is_value_source) && !consulted.contains_key(record.name())
            });
            let unconsulted: Vec<&Record> = unconsulted.collect();
            let chosen: Vec<Peer> =
                unconsulted.iter().take(peers_max).map(|record| record.to_peer()).collect();

            if chosen.is_empty() {
                self.record_progress(set);
            }
            if chosen.is_empty() && set == Set::Values && has_role {
                // If exactly half of a new cluster answers, the rest is probably retired, so the values may be served.
                let has_seeds = seeds.is_some_and(|seeds| (1..=seeds.answered).contains(&seeds.silent));
                self.has_copy |= has_seeds && self.compare_with_rest(kinship).is_eq();
            }

            // Member states need no majority, because the states of absent members are hidden anyway.
            let has_enough = set == Set::MemberStates || has_outlasted_absent || self.has_majority(kinship);
            let has_enough = has_enough && (set == Set::MemberStates || !kinship.lacks_withheld_values());
            let has_enough = self.is_accepted || (has_role && has_enough);
            let since = &mut self.has_enough_since[set as usize];
            *since = has_enough.then(|| since.unwrap_or_else(|| cx.now()));

            if has_enough && !unconsulted.iter().any(|record| self.awaits(cx, table, set, record)) {
                self.complete(set);
            } else if peers.is_empty() {
                // One reply has the digests of all sets.
                peers = chosen;
                if peers.is_empty() {
                    // A consulted peer may have caught up meanwhile.
                    peers.extend(kinship.peers(cx, table).next().map(|record| record.to_peer()));
                }
            }
        }

        self.ask_for_parts(cx, table, &mut peers, peers_max);
        peers
    }

    /// Whether this node must consult a member before it has caught up with a set.
    ///
    /// While hundreds of machines start, some member is always new, so a wait for all would only end with the
    /// last one. A late member's state can arrive afterwards, as in a running cluster. But that member may
    /// have the newest values, so for values only the members that have only just joined are skipped.
    fn awaits(&self, cx: &Context, table: &Table, set: Set, member: &Record) -> bool {
        let Some(since) = self.has_enough_since[set as usize] else { return true };
        if table.present() <= SMALL_CLUSTER || self.has_source[set as usize] {
            return true;
        }

        let interval = cx.config().gossip.probe_interval;
        let recently = cx.now() - interval.saturating_mul(NEWCOMER_INTERVALS);
        let cutoff = if set == Set::Values { recently } else { since };
        cx.now() < since + interval.saturating_mul(PATIENCE_INTERVALS) || !member.has_joined_after(cutoff)
    }

    /// The number of peers of this round, and the pause after it.
    fn pace(&self, cx: &Context, table: &Table) -> (usize, Duration) {
        let pauses = Backoff::doubling(PAUSE_MIN, DOUBLINGS_MAX);
        if table.present() <= SMALL_CLUSTER || self.rounds < FIRST_ROUNDS {
            return (1 << self.rounds.min(DOUBLINGS_MAX), pauses.after(self.rounds));
        }

        // Only the first nodes by name ask many peers. More join in over time, in case the first are stuck.
        let mut earlier = table.iter().filter(|record| record.reads_state() && record.name() < cx.name());
        let asks_many =
            self.is_accepted || earlier.nth(self.rounds as usize / ROUNDS_PER_QUESTIONER).is_none();
        let longest = pauses.after(DOUBLINGS_MAX);
        if asks_many { (QUESTIONS_MAX, longest / 2) } else { (1, longest) }
    }

    /// Returns true once after this node has caught up late. Its peers probably still wait then.
    pub(super) fn take_news(&mut self) -> bool {
        !self.is_waiting() && mem::take(&mut self.rounds) > FIRST_ROUNDS
    }

    /// Stops waiting for live peers that withhold their entries. That takes an operator's acceptance. With
    /// roles, a majority is enough too, or one stolen member could keep a cluster from starting.
    fn end_stalled_waits(&mut self, cx: &mut Context, table: &Table, kinship: &Kinship) {
        let now = cx.now();
        let patience = cx.config().gossip.stream_timeout.saturating_mul(STALLED_TIMEOUTS);
        for set in Set::ALL {
            let mut since = *self.stalled_since[set as usize].get_or_insert(now);
            if set == Set::Values {
                since = since.min(self.accepted_at.unwrap_or(now));
            }
            if !self.awaits_set(set) || now.since(since) < patience {
                continue;
            }

            let has_majority = match set {
                Set::Values => self.has_majority(kinship),
                _ => is_majority(1 + self.consulted[set as usize].len(), kinship.count_present(table)),
            };
            if (set == Set::Values && self.is_accepted)
                || (cx.enforces_roles() && !cx.lacks_own_role() && has_majority)
            {
                self.complete(set);
                let what = if set == Set::Values { "values" } else { "states" };
                let text = format_args!(
                    "this node no longer waits for the {what} of live members, after {patience:.0?}"
                );
                cx.log(Severity::Warn, text);
            }
        }
    }

    /// Not every member keeps further parts. If none of this round's `peers` does, this adds some that do.
    fn ask_for_parts(&mut self, cx: &mut Context, table: &Table, peers: &mut Vec<Peer>, peers_max: usize) {
        if self.is_caught_up(Set::Parts) {
            return;
        }
        self.has_enough_since[Set::Parts as usize].get_or_insert_with(|| cx.now());

        let consulted = &self.consulted[Set::Parts as usize];
        let is_source = |record: &Record| {
            record.reads_state()
                && Set::Parts.is_kept_by(record)
                && !record.is_unreachable()
                && !consulted.contains_key(record.name())
        };

        let mut sources = table.iter().filter(|record| is_source(record) && record.name() != cx.name());
        if !sources.any(|record| self.awaits(cx, table, Set::Parts, record)) {
            self.complete(Set::Parts);
        } else if !peers.iter().filter_map(|peer| table.get(peer.name())).any(is_source) {
            let sources = extension::readers(cx, table).filter(|record| is_source(record));
            peers.extend(sources.take(peers_max).map(Record::to_peer));
        }
    }

    /// Whether this node and the consulted peers outnumber those that may have further values. Otherwise they are
    /// probably cut off from their cluster, or have started before it.
    fn has_majority(&self, kinship: &Kinship) -> bool {
        self.compare_with_rest(kinship).is_gt()
    }

    fn compare_with_rest(&self, kinship: &Kinship) -> Ordering {
        let Some(own) = self.size.filter(|_| !kinship.is_undecided()) else { return Ordering::Less };

        let consulted = &self.consulted[Set::Values as usize];
        let size = consulted.values().copied().fold(own, usize::max);
        compare_with_half(1 + consulted.len(), size)
    }
}
