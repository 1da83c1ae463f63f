//! Forgets old deletions, without letting the deleted keys come back.
//!
//! A deletion is stored as an entry, a tombstone, so that it can win against the old value on a node that was
//! away. Tombstones can't pile up for ever, but a node that simply dropped one would take the old value for
//! news. So the cluster agrees on a stamp, the *floor* (`rounds.rs`), and forgets all deletions up to it.
//! From then on, a missing key speaks for itself: if a value is older than the floor, and a node with that
//! floor doesn't have the key, the key was deleted.
//!
//! Say that a node goes offline with a key of stamp 10. The others delete the key at 20, and later raise the
//! floor to 30. When the node returns, they refuse its key. The node takes their floor in a repair, finds
//! that they lack the key, and drops it too.
//!
//! That reasoning is wrong for a key that the cluster has never seen. So a node keeps the keys that it has
//! brought into the cluster after the floor's date (`KeysBeforeJoin`), and a majority keeps its values
//! against the floor of a few returning members (`reunion.rs`). Any value that is dropped goes to the driver,
//! so that an operator can restore it.
//!
//! This file also removes entries for two other reasons: a move to another cluster, and a *collection*, in
//! which the admin key names the deletions that a cluster with roles forgets (`trust/collected.rs`).

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use super::{Progress, Values};
use crate::serf::context::Context;
use crate::serf::members::table::Table;
use crate::serf::replication::index::SETTLING;
use crate::serf::replication::set::check_exchange;
use crate::serf::replication::values::kinship::DISCARDED;
use crate::serf::replication::values::rounds::{
    find_obstacle, has_many_deletions, is_worthwhile, other_initiator,
};
use crate::serf::state::entry::Entry;
use crate::serf::state::error::StateError;
use crate::serf::state::{Decision, Obstacle};
use crate::swim::{CommandId, Instant, LoggedName, Name, Severity, Topic};

/// How often this node checks whether a round is due.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// Most names in a log line.
const NAMES_MAX: usize = 16;

const COLLECTED: &str = "the cluster had deleted them before its last collection, or did not have them then";

/// When this node next checks whether old deletions can be forgotten.
#[derive(Debug, Default)]
pub(super) struct UpkeepTimers {
    /// When to check next whether a round is due. `None` while no round is needed.
    next: Option<Instant>,
    /// When this node first had a peer.
    joined_at: Option<Instant>,
    was_caught_up: bool,
}

impl UpkeepTimers {
    pub(super) fn next(&self) -> Option<Instant> {
        self.next
    }
}

/// The keys that this node has brought into its cluster, and when. An earlier floor says nothing about them.
#[derive(Debug, Default)]
pub(super) struct KeysBeforeJoin {
    keys: BTreeSet<Name>,
    at: Instant,
    date: u64,
}

/// Entries have been removed, so the disk must be written anew.
#[must_use]
pub(crate) struct Removal {
    /// The values among them that are not known to be deleted.
    pub(crate) dropped: Vec<Entry>,
    /// Whether all were deletions that a node would drop again at its start, so the disk may keep them for a moment.
    pub(crate) is_only_deletions: bool,
    reason: &'static str,
}

impl Removal {
    pub(super) fn of_history() -> Self {
        Self::of(Vec::new(), "they are old")
    }

    pub(super) fn of(dropped: Vec<Entry>, reason: &'static str) -> Self {
        Self { dropped, is_only_deletions: false, reason }
    }

    pub(crate) fn log(&self, cx: &mut Context, is_saved: bool) {
        let Self { dropped, reason, .. } = self;
        let count = dropped.len();
        let names: Vec<String> = dropped
            .iter()
            .take(NAMES_MAX)
            .map(|entry| LoggedName(entry.key.as_bytes()).to_string())
            .collect();

        if count > 0 {
            let place = if is_saved { "its data directory" } else { "its history, until it stops" };
            let names = names.join("', '");
            let text = format_args!(
                "this node has dropped {count} values, such as '{names}': {reason}. They are kept in {place}"
            );
            cx.notice(Severity::Warn, Topic::Values, text);
        }
    }
}

// Rounds
impl Values {
    /// Returns the stamp of a round that the members have agreed to.
    pub(crate) fn advance_rounds(
        &mut self,
        cx: &mut Context,
        table: &Table,
        progress: Progress,
    ) -> Option<u64> {
        if table.present() > 1 {
            self.reviews.joined_at.get_or_insert_with(|| cx.now());
        }

        self.warn_of_room(cx, table, progress);
        self.begin_due_round(cx, table, progress);

        self.rounds.comparison()?.ask(cx, table, &self.kinship, self.entries.store().index().digest());
        self.rounds.advance(cx, table, &self.kinship)
    }

    fn begin_due_round(&mut self, cx: &mut Context, table: &Table, progress: Progress) {
        let lineage = self.kinship.lineage();
        let values = self.entries.store();
        let must_settle = lineage.cluster != 0 && !lineage.is_settled && table.present() > 1;
        let must_forget = has_many_deletions(cx, values) && cx.verifier.is_none();
        if !(must_settle || must_forget) || !cx.is_alive() {
            self.reviews.next = None;
            return;
        }

        // Wait a moment after the first join, so that nodes that join together list each other before a round.
        let now = cx.now();
        let joined = self.reviews.joined_at.map_or(now, |at| at + cx.config().gossip.probe_timeout);
        let due = *self.reviews.next.get_or_insert_with(|| joined.max(now));
        if now < due {
            return;
        }
        self.reviews.next = Some(cx.now() + REVIEW_INTERVAL);

        if !self.may_begin_round(cx, table, progress) {
            return;
        }
        if must_settle {
            self.rounds.begin(cx, &self.kinship, SETTLING, None);
        } else if let Some(until) = self.next_floor(cx, progress)
            && is_worthwhile(self.entries.store(), until)
        {
            self.rounds.begin(cx, &self.kinship, until, None);
        }
    }

    pub(super) fn may_begin_round(&mut self, cx: &Context, table: &Table, progress: Progress) -> bool {
        self.follow_size(cx, table);
        self.rounds.may_begin(cx.now()) && self.find_own_obstacle(cx, table, progress).is_none()
    }

    /// The stamp up to which deletions may be forgotten now, if that is above the floor.
    pub(super) fn next_floor(&self, cx: &Context, progress: Progress) -> Option<u64> {
        let until =
            (Instant::from_nanos(self.clocks.date(cx.now())) - cx.config().deletion_retention).as_nanos();
        (until > self.effective_floor(progress.new_floor).max(SETTLING)).then_some(until)
    }

    /// Why this node begins no round.
    pub(super) fn find_own_obstacle(
        &self,
        cx: &Context,
        table: &Table,
        progress: Progress,
    ) -> Option<Obstacle> {
        let is_taking_floor = self.effective_floor(progress.new_floor) != self.kinship.floor();
        if !self.is_confirmed(progress) || is_taking_floor || check_exchange(cx, table).is_err() {
            return Some(Obstacle::NotCaughtUp);
        }
        find_obstacle(cx, table, &self.kinship, self.kinship.size())
            .or_else(|| other_initiator(cx, table, &self.kinship).map(Obstacle::Delegated))
    }

    /// Applies the result of a round. It clears the kinship's news, because the caller informs the peers itself.
    pub(crate) fn apply_agreement(&mut self, cx: &mut Context, until: u64) -> Option<Removal> {
        // A floor is only valid within its cluster, so raising it settles the cluster ID too.
        self.kinship.settle(cx);
        self.kinship.take_news();

        (until > self.kinship.floor().max(SETTLING)).then(|| {
            let index = self.entries.store().index();
            let old = index.iter().filter(|entry| entry.is_deleted && entry.stamp <= until);
            let keys = old.map(|entry| entry.key.clone()).collect();
            self.take_floor(cx, until, keys)
        })
    }

    pub(crate) fn expired_member_returned(&mut self, now: Instant, name: &Name, table: &Table) {
        self.reunion.member_returned(now, name, table);
    }

    /// Takes the floor of a peer that lacks these keys. A few machines that have gone on alone must not erase what the
    /// rest has written meanwhile, so the larger side keeps its values. The price is that the deletions of the few are lost.
    pub(crate) fn take_peer_floor(
        &mut self,
        cx: &mut Context,
        table: &Table,
        floor: u64,
        mut unknown: BTreeSet<Name>,
    ) -> Removal {
        if self.reunion.outnumbers_returned(cx.now(), table, &self.kinship) {
            unknown
                .retain(|key| self.entries.store().get(key.as_bytes()).is_some_and(|it| it.value.is_none()));
        }
        self.take_floor(cx, floor, unknown)
    }

    /// Raises the floor, and removes those of these keys that are below it.
    fn take_floor(&mut self, cx: &mut Context, floor: u64, unknown: BTreeSet<Name>) -> Removal {
        // The clock may have been wrong at the join, or may be now, so use the earlier of both dates for the join.
        let date = Instant::from_nanos(self.clocks.date(cx.now())) - cx.now().since(self.brought.at);
        if floor > date.as_nanos().min(self.brought.date) {
            self.brought = KeysBeforeJoin::default();
        }
        let brought = &self.brought.keys;

        let store = self.entries.store();
        let is_obsolete = |key: &Name| {
            let entry = store.get(key.as_bytes()).filter(|entry| entry.stamp <= floor);
            entry.is_some_and(|entry| entry.value.is_none() || !brought.contains(key))
        };
        let keys: Vec<Name> = unknown.into_iter().filter(is_obsolete).collect();

        self.kinship.raise_floor(cx, floor, !brought.is_empty());
        self.rounds.abort(cx, floor);
        self.remove_values(cx, &keys, "the cluster has deleted them, or has never had them")
    }

    /// Drops the collected entries whose time has come. A node that has just caught up has received all replacements.
    pub(crate) fn drop_collected(&mut self, cx: &mut Context, is_caught_up: bool) -> Option<Removal> {
        let has_just_caught_up = is_caught_up && !mem::replace(&mut self.reviews.was_caught_up, is_caught_up);
        let keys = self.entries.take_collected((!has_just_caught_up).then(|| cx.now()));
        (!keys.is_empty()).then(|| self.remove_values(cx, &keys, COLLECTED))
    }

    pub(super) fn remove_values(&mut self, cx: &mut Context, keys: &[Name], reason: &'static str) -> Removal {
        let mut entries = keys.iter().filter_map(|key| self.entries.store().get(key.as_bytes()));
        let records = cx.verifier.as_ref().map(|verifier| &verifier.records);
        let is_only_deletions =
            records.is_some_and(|records| entries.all(|entry| entry.is_collected_deletion(records)));
        let dropped = self.entries.remove_values(cx, keys, self.clocks.date(cx.now()));
        Removal { dropped, is_only_deletions, reason }
    }
}

// Decisions
impl Values {
    /// Returns false if there is nothing to forget.
    pub(crate) fn begin_forced_round(
        &mut self,
        cx: &mut Context,
        table: &Table,
        progress: Progress,
        id: CommandId,
    ) -> Result<bool, StateError> {
        if cx.verifier.is_some() {
            return Err(StateError::NotForgotten(Obstacle::NeedsAdminKey));
        }
        if !self.is_confirmed(progress) || self.effective_floor(progress.new_floor) != self.kinship.floor() {
            return Err(StateError::NotForgotten(Obstacle::NotCaughtUp));
        }
        if let Some(obstacle) = find_obstacle(cx, table, &self.kinship, 0) {
            return Err(StateError::NotForgotten(obstacle));
        }

        let values = self.entries.store();
        if values.usage().deletions == 0 {
            return Ok(false);
        }
        let has_old =
            |until: &u64| values.index().iter().any(|entry| entry.is_deleted && entry.stamp <= *until);
        let too_recent = StateError::NotForgotten(Obstacle::TooRecent(cx.config().deletion_retention));
        let until = self.next_floor(cx, progress).filter(has_old).ok_or(too_recent)?;

        self.rounds.begin(cx, &self.kinship, until, Some(id));
        Ok(true)
    }

    /// The cluster that a merge or a discard moves this node to, and the floor that it leaves behind.
    pub(crate) fn plan_move(&self, decision: Decision) -> Result<(u64, u64), StateError> {
        let cluster = self.kinship.foreign_cluster().ok_or(StateError::NoForeignCluster)?;
        if decision == Decision::Discard && !self.kinship.is_apart() {
            return Err(StateError::NotApart);
        }

        let former_floor = if decision == Decision::Merge { self.kinship.floor() } else { DISCARDED };
        Ok((cluster, former_floor))
    }

    /// Whether this node keeps its values when it moves to another cluster. Its floor must be at least that
    /// of the node where the operator decided, or it may have keys that its former cluster has deleted.
    pub(crate) fn is_merge(&self, former_floor: u64) -> bool {
        former_floor <= self.kinship.floor()
    }

    /// Joins the values of another cluster.
    pub(crate) fn move_to_cluster(&mut self, cx: &mut Context, cluster: u64, former_floor: u64) -> Removal {
        let is_merge = self.is_merge(former_floor);
        let former = self.kinship.lineage().cluster;
        let verb = if is_merge { "merges its key-value store into" } else { "takes the key-value store of" };
        cx.log(
            Severity::Info,
            format_args!("this node {verb} the cluster {cluster:016x}, and leaves {former:016x}"),
        );

        self.rounds.abort(cx, 0);
        self.kinship.move_to(cx, cluster, former_floor);

        self.bring_all_keys(cx);
        let keys = if is_merge { Vec::new() } else { Vec::from_iter(mem::take(&mut self.brought.keys)) };
        self.remove_values(cx, &keys, "they belong to its former cluster")
    }

    pub(super) fn bring_all_keys(&mut self, cx: &Context) {
        let keys = self.entries.store().with_prefix(b"").map(|entry| entry.key.clone()).collect();
        self.brought = KeysBeforeJoin { keys, at: cx.now(), date: self.clocks.date(cx.now()) };
    }
}
