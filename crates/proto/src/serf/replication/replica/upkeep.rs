//! What concerns the whole store: its cluster ID, its floor, its warnings, and the decisions of operators.

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use super::{INFORMED_PEERS, Replica, check_mark};
use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::members::table::Table;
use crate::serf::replication::catch_up::Cluster;
use crate::serf::replication::index::SETTLING;
use crate::serf::replication::kinship::DISCARDED;
use crate::serf::replication::rounds::{find_obstacle, has_many_deletions, is_worthwhile, other_initiator};
use crate::serf::replication::sets::Set;
use crate::serf::state::{
    DELETION_BYTES_MAX, DELETIONS_MAX, Decision, Obstacle, SHARED_BYTES_MAX, SHARED_KEYS_MAX, StateError,
    Status,
};
use crate::serf::stats::Gauges;
use crate::swim::{CommandId, Instant, LoggedName, Name, Severity};

/// A shorter wait for a repair is no lag.
const LAG_MIN: Duration = Duration::from_secs(5);
/// The log warns above this percentage of a quota of values, or of the room for deletions.
const WARNING_PERCENT: usize = 80;
/// The pause between two warnings about room.
const WARNING_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The pause between two looks for a round that is due.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// Most names in a log line.
const NAMES_MAX: usize = 16;

/// When the store is looked at, and what has been reported.
#[derive(Debug, Default)]
pub(super) struct Reviews {
    /// The next look for a round. `None` while none is needed.
    next: Option<Instant>,
    /// When this node first had a peer.
    joined_at: Option<Instant>,
    /// The version of the member list that the size of the cluster follows.
    pub(super) table_version: Option<u64>,
    next_warning: Instant,
    is_lag_logged: bool,
}

/// The keys that this node has brought into its cluster, and when. An earlier floor says nothing about them.
#[derive(Debug, Default)]
pub(super) struct Brought {
    keys: BTreeSet<Name>,
    at: Instant,
    date: u64,
}

impl Reviews {
    pub(super) fn next(&self) -> Option<Instant> {
        self.next
    }
}

// Rounds
impl Replica {
    pub(super) fn advance_rounds(&mut self, cx: &mut Context, table: &Table, cluster: Cluster) {
        if table.present() > 1 {
            self.reviews.joined_at.get_or_insert_with(|| cx.now());
        }
        if self.kinship.take_news() {
            self.inform_peers(cx, table, INFORMED_PEERS);
        }
        self.warn_of_room(cx, table, cluster);
        self.begin_due_round(cx, table, cluster);

        if self.rounds.comparison().is_none() {
            return;
        }
        let digest = self.digest(Set::Values);
        if let Some(comparison) = self.rounds.comparison() {
            comparison.ask(cx, table, &self.kinship, digest);
        }
        if let Some(until) = self.rounds.advance(cx, table, &self.kinship) {
            self.apply_agreement(cx, table, until);
        }
    }

    fn begin_due_round(&mut self, cx: &mut Context, table: &Table, cluster: Cluster) {
        let lineage = self.kinship.lineage();
        let values = self.sets.store(Set::Values);
        let must_settle = lineage.cluster != 0 && !lineage.is_settled && table.present() > 1;
        let must_forget = has_many_deletions(cx, values) && cx.verifier.is_none();
        if !(must_settle || must_forget) || !cx.is_alive() {
            self.reviews.next = None;
            return;
        }

        // Nodes that join at the same moment list each other first.
        let now = cx.now();
        let joined = self.reviews.joined_at.map_or(now, |at| at + cx.config().gossip.probe_timeout);
        let due = *self.reviews.next.get_or_insert_with(|| joined.max(now));
        if now < due {
            return;
        }
        self.reviews.next = Some(cx.now() + REVIEW_INTERVAL);

        self.follow_size(cx, table);
        if !self.rounds.may_begin(cx.now()) || self.find_own_obstacle(cx, table, cluster).is_some() {
            return;
        }
        if must_settle {
            self.rounds.begin(cx, &self.kinship, SETTLING, None);
        } else if let Some(until) = self.next_floor(cx)
            && is_worthwhile(self.sets.store(Set::Values), until)
        {
            self.rounds.begin(cx, &self.kinship, until, None);
        }
    }

    /// The stamp up to which deletions may be forgotten now, if that is above the floor.
    fn next_floor(&self, cx: &Context) -> Option<u64> {
        let until =
            (Instant::from_nanos(self.clocks.date(cx.now())) - cx.config().deletion_retention).as_nanos();
        (until > self.effective_floor().max(SETTLING)).then_some(until)
    }

    /// Why this node begins no round.
    fn find_own_obstacle(&self, cx: &Context, table: &Table, cluster: Cluster) -> Option<Obstacle> {
        let is_taking_floor = self.effective_floor() != self.kinship.floor();
        if !self.is_confirmed(cluster) || is_taking_floor || check_mark(cx, table).is_err() {
            return Some(Obstacle::NotCaughtUp);
        }
        find_obstacle(cx, table, &self.kinship, self.kinship.size())
            .or_else(|| other_initiator(cx, table, &self.kinship).map(Obstacle::Delegated))
    }

    fn apply_agreement(&mut self, cx: &mut Context, table: &Table, until: u64) {
        // A floor is only valid within its cluster.
        self.kinship.settle(cx);

        if until > self.kinship.floor().max(SETTLING) {
            let index = self.sets.store(Set::Values).index();
            let old = index.iter().filter(|entry| entry.is_deleted && entry.stamp <= until);
            let keys = old.map(|entry| entry.key.clone()).collect();
            self.take_floor(cx, until, keys);
        }
        self.kinship.take_news();
        self.inform_peers(cx, table, INFORMED_PEERS);
    }

    /// Raises the floor, and removes those of these keys that are below it.
    pub(super) fn take_floor(&mut self, cx: &mut Context, floor: u64, unknown: BTreeSet<Name>) {
        // The clock may have been wrong at that time, or may be now.
        let date = Instant::from_nanos(self.clocks.date(cx.now())) - cx.now().since(self.brought.at);
        if floor > date.as_nanos().min(self.brought.date) {
            self.brought = Brought::default();
        }
        let brought = &self.brought.keys;

        let store = self.sets.store(Set::Values);
        let is_obsolete = |key: &Name| {
            let entry = store.get(key.as_bytes()).filter(|entry| entry.stamp <= floor);
            entry.is_some_and(|entry| entry.value.is_none() || !brought.contains(key))
        };
        let keys: Vec<Name> = unknown.into_iter().filter(is_obsolete).collect();

        self.kinship.raise_floor(cx, floor, !brought.is_empty());
        self.rounds.abort(cx, floor);
        self.remove_values(cx, &keys, "the cluster has deleted them, or has never had them");
    }

    pub(super) fn remove_values(&mut self, cx: &mut Context, keys: &[Name], reason: &str) {
        let dropped = self.sets.remove_values(cx, keys, self.clocks.date(cx.now()));
        let count = dropped.len();
        let names: Vec<String> = dropped
            .iter()
            .take(NAMES_MAX)
            .map(|entry| LoggedName(entry.key.as_bytes()).to_string())
            .collect();

        let is_saved = self.writer.record_removal(cx.now(), dropped);
        if count > 0 {
            let place = if is_saved { "its data directory" } else { "its history, until it stops" };
            let names = names.join("', '");
            let text = format_args!(
                "this node has dropped {count} shared values, such as '{names}': {reason}. They are kept in {place}"
            );
            cx.log(Severity::Warn, text);
        }
    }

    pub(super) fn follow_size(&mut self, cx: &Context, table: &Table) {
        // A node that has left, or that has no mark, would not count itself.
        let is_member = cx.is_alive() && check_mark(cx, table).is_ok();
        if is_member
            && self.has_values()
            && self.reviews.table_version.replace(table.version()) != Some(table.version())
        {
            self.kinship.follow_size(table);
        }
    }
}

// Decisions
impl Replica {
    pub(crate) fn decide(
        &mut self,
        cx: &mut Context,
        table: &Table,
        cluster: Cluster,
        id: CommandId,
        decision: Decision,
    ) {
        let result = check_mark(cx, table).and_then(|()| match decision {
            Decision::Accept => {
                self.catch_up.accept(cx.now());
                self.has_gaps = false;
                Ok(true)
            }
            Decision::Merge | Decision::Discard => self.join_foreign(cx, table, decision).map(|()| true),
            Decision::Forget => self.begin_forced_round(cx, table, cluster, id).map(|has_begun| !has_begun),
        });

        match result {
            Ok(true) => cx.complete(id, Outcome::Ok),
            Ok(false) => {}
            Err(error) => cx.fail(id, Failure::State(error)),
        }
    }

    /// Returns false if there is nothing to forget.
    fn begin_forced_round(
        &mut self,
        cx: &mut Context,
        table: &Table,
        cluster: Cluster,
        id: CommandId,
    ) -> Result<bool, StateError> {
        if cx.verifier.is_some() {
            return Err(StateError::NotForgotten(Obstacle::NeedsAdminKey));
        }
        if !self.is_confirmed(cluster) || self.effective_floor() != self.kinship.floor() {
            return Err(StateError::NotForgotten(Obstacle::NotCaughtUp));
        }
        if let Some(obstacle) = find_obstacle(cx, table, &self.kinship, 0) {
            return Err(StateError::NotForgotten(obstacle));
        }

        let values = self.sets.store(Set::Values);
        if values.usage().deletions == 0 {
            return Ok(false);
        }
        let has_old =
            |until: &u64| values.index().iter().any(|entry| entry.is_deleted && entry.stamp <= *until);
        let too_recent = StateError::NotForgotten(Obstacle::TooRecent(cx.config().deletion_retention));
        let until = self.next_floor(cx).filter(has_old).ok_or(too_recent)?;

        self.rounds.begin(cx, &self.kinship, until, Some(id));
        Ok(true)
    }

    fn join_foreign(
        &mut self,
        cx: &mut Context,
        table: &Table,
        decision: Decision,
    ) -> Result<(), StateError> {
        let cluster = self.kinship.foreign_cluster().ok_or(StateError::NoForeignCluster)?;
        if decision == Decision::Discard && !self.kinship.is_apart() {
            return Err(StateError::NotApart);
        }

        let former_floor = if decision == Decision::Merge { self.kinship.floor() } else { DISCARDED };
        self.move_to_cluster(cx, cluster, former_floor);
        self.inform_peers(cx, table, INFORMED_PEERS);
        Ok(())
    }

    /// Joins the values of another cluster. This node keeps its own if it has the floor that the operator has seen:
    /// with a lower one, it may have keys that its former cluster has deleted.
    pub(super) fn move_to_cluster(&mut self, cx: &mut Context, cluster: u64, former_floor: u64) {
        let is_merge = former_floor <= self.kinship.floor();
        let former = self.kinship.lineage().cluster;
        let verb = if is_merge { "merges its shared values into" } else { "takes the shared values of" };
        cx.log(
            Severity::Info,
            format_args!("this node {verb} the cluster {cluster:016x}, and leaves {former:016x}"),
        );

        self.repairs[Set::Values as usize].abort(cx);
        self.rounds.abort(cx, 0);
        self.kinship.move_to(cx, cluster, former_floor);
        self.catch_up.doubt_values(is_merge && self.catch_up.is_readable(Set::Values));

        self.bring_all_keys(cx);
        let keys = if is_merge { Vec::new() } else { Vec::from_iter(mem::take(&mut self.brought.keys)) };
        self.remove_values(cx, &keys, "they belong to its former cluster");
    }

    pub(super) fn bring_all_keys(&mut self, cx: &Context) {
        let keys = self.sets.store(Set::Values).with_prefix(b"").map(|entry| entry.key.clone()).collect();
        self.brought = Brought { keys, at: cx.now(), date: self.clocks.date(cx.now()) };
    }
}

// Reports
impl Replica {
    /// Does what needs no deadline of its own. It runs before each probe.
    pub(super) fn review(&mut self, cx: &mut Context, table: &Table) {
        self.follow_size(cx, table);
        if let Some(name) = self.clocks.review(cx) {
            self.ask_for_date(cx, table, &name);
        }

        let lag = self.lag(cx.now());
        match (lag, mem::replace(&mut self.reviews.is_lag_logged, lag.is_some())) {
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

    fn lag(&self, now: Instant) -> Option<Duration> {
        self.repairs.iter().map(|repairs| repairs.lag(now)).max().filter(|lag| *lag >= LAG_MIN)
    }

    fn warn_of_room(&mut self, cx: &mut Context, table: &Table, cluster: Cluster) {
        let usage = self.sets.store(Set::Values).usage();
        let is_high = |used: usize, max: usize| used > max / 100 * WARNING_PERCENT;
        let has_many_values = is_high(usage.keys, SHARED_KEYS_MAX) || is_high(usage.bytes, SHARED_BYTES_MAX);
        let has_many_deleted =
            is_high(usage.deletions, DELETIONS_MAX) || is_high(usage.deletion_bytes, DELETION_BYTES_MAX);
        if !(has_many_values || has_many_deleted) || cx.now() < self.reviews.next_warning {
            return;
        }
        self.reviews.next_warning = cx.now() + WARNING_INTERVAL;

        if has_many_values {
            let text = format_args!(
                "the shared values take {} of {SHARED_KEYS_MAX} keys and {} of {SHARED_BYTES_MAX} bytes: delete some",
                usage.keys, usage.bytes
            );
            cx.log(Severity::Warn, text);
        }
        if let Some(obstacle) = self.obstacle(cx, table, cluster).filter(|_| has_many_deleted) {
            let text = format_args!(
                "{} of {DELETIONS_MAX} deleted keys, with {} of {DELETION_BYTES_MAX} bytes, are not forgotten, and new \
                 keys must wait at either limit; {obstacle}",
                usage.deletions, usage.deletion_bytes
            );
            cx.log(Severity::Warn, text);
        }
    }

    fn obstacle(&self, cx: &Context, table: &Table, cluster: Cluster) -> Option<Obstacle> {
        let values = self.sets.store(Set::Values);
        if !has_many_deletions(cx, values) {
            return None;
        }

        if cx.verifier.is_some() {
            return Some(Obstacle::NeedsAdminKey);
        }

        let too_recent = Obstacle::TooRecent(cx.config().deletion_retention);
        let is_too_recent = self.next_floor(cx).is_none_or(|until| !is_worthwhile(values, until));
        match self.find_own_obstacle(cx, table, cluster) {
            Some(Obstacle::Delegated(_)) | None if is_too_recent => Some(too_recent),
            None => self.rounds.obstacle().cloned(),
            obstacle => obstacle,
        }
    }

    fn live_foreign<'a>(&'a self, table: &'a Table) -> impl Iterator<Item = &'a Name> {
        self.kinship.foreign().filter(|name| table.is_present(name.as_bytes()))
    }

    pub(crate) fn status(&self, cx: &Context, table: &Table, cluster: Cluster) -> Status {
        let is_marked = check_mark(cx, table).is_ok();
        let is_confirmed = is_marked && self.is_confirmed(cluster);

        let lineage = self.kinship.lineage();
        let usage = self.sets.store(Set::Values).usage();
        let verifier = cx.verifier.as_ref();
        let of_admin =
            verifier.filter(|it| it.is_enforcing()).map(|verifier| verifier.credential().cluster());
        let floor = verifier.map_or(0, |verifier| verifier.records.floor).max(lineage.floor);

        Status {
            is_confirmed,
            is_readable: self.check_caught_up(cx, table, cluster, Set::Values).is_ok(),
            is_possibly_stale: !is_confirmed && is_marked && self.is_possibly_stale(),
            awaited: Vec::new(),
            lag: self.lag(cx.now()),
            cluster: of_admin.or_else(|| lineage.is_settled.then_some(lineage.cluster)),
            foreign: self.live_foreign(table).cloned().collect(),
            is_apart: self.kinship.is_apart() && self.live_foreign(table).next().is_some(),
            keys: usage.keys,
            bytes: usage.bytes,
            deletions: usage.deletions,
            deletion_bytes: usage.deletion_bytes,
            forgotten_until: (floor > 0).then_some(floor),
            obstacle: self.obstacle(cx, table, cluster),
            wrong_clocks: self
                .clocks
                .wrong(cx.name())
                .map(|(name, seconds)| (name.clone(), seconds))
                .collect(),
            dropped: cx.stats.values_dropped,
        }
    }

    /// Adds the sizes of the sets, and their condition.
    pub(crate) fn add_gauges(&self, cx: &Context, table: &Table, cluster: Cluster, gauges: Gauges) -> Gauges {
        let usage = self.sets.store(Set::Values).usage();
        Gauges {
            shared_keys: usage.keys + usage.deletions,
            shared_bytes: usage.bytes + usage.deletion_bytes,
            deleted_keys: usage.deletions,
            deleted_bytes: usage.deletion_bytes,
            member_states: self.sets.store(Set::MemberStates).index().len(),
            foreign_members: self.live_foreign(table).count(),
            wrong_clocks: self.clocks.wrong(cx.name()).count(),
            values_confirmed: self.is_confirmed(cluster) && check_mark(cx, table).is_ok(),
            values_lag: self.lag(cx.now()).unwrap_or_default(),
            ..gauges
        }
    }
}
