//! Member status, derived from notifications of the gossip layer and from intents.
//!
//! ```text
//!             leave intent          gone (or leave intent, of one that failed)
//!    Alive ─────────────────► Leaving ─────────────────► Left
//!      │ ▲                      │                         │ ▲
//!      │ ├──────────────────────┘ join intent, or back    │ │ leave intent: declared to have left
//!      │ └────────────────────────────────────────────────┘ │
//!      └──────────────────────────► Failed ─────────────────┘        Failed ──back──► Alive
//!            gone without a leave
//! ```
//!
//! A member that is gone has left if a leave intent or the member itself announced it. Otherwise it has
//! failed.
//!
//! A full state has the Lamport time of the latest intent of each member. Only for members that left does it
//! also have the kind of intent. Nothing in it is gossiped on.

pub(super) mod admission;
mod disputes;
mod doubts;
pub(super) mod intents;
mod log;
pub(super) mod name_conflict;
pub(super) mod table;

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use self::doubts::{DOUBT_TIME, Doubts};
use self::intents::{Intent, IntentBuffer, IntentKind, IntentSource};
use self::log::MemberLog;
use self::table::{Record, Table};
use crate::serf::condition::{Cause, Condition};
use crate::serf::config::Config;
use crate::serf::context::Context;
use crate::serf::event::{MemberChange, MemberEventKind};
use crate::serf::lamport::{LamportClock, TRUSTED_MAX};
use crate::serf::member::Status;
use crate::serf::message::{Exchange, encode};
use crate::serf::output::broadcast::QueueKind;
use crate::serf::resumption::SavedMember;
use crate::serf::snapshot::Snapshot;
use crate::swim::{self, Address, Identity, Instant, LoggedName, Name, Origin, Peer, Severity, Topic};
use crate::wire::serf::{Join, Leave, PushPull};
use crate::wire::{MessageKind, tags};

/// What a leave intent has done.
#[derive(Debug)]
#[must_use]
pub(crate) enum LeaveOutcome {
    /// The intent is old, or this node has refuted it.
    Ignored,
    /// The member is not in the table. [`Members::buffer_intent`] stores the intent.
    UnknownMember(Intent),
    /// The intent is new.
    Applied {
        /// Set if a failed member was declared to have left.
        change: Option<MemberChange>,
        /// Whether [`Members::prune`] must follow, after the change has been reported.
        must_prune: bool,
    },
}

/// The members' part of a full state of this node.
#[derive(Debug)]
pub(crate) struct MemberState<'a> {
    /// Each member, with the Lamport time of its latest intent.
    pub(crate) status_ltimes: Vec<(&'a [u8], u64)>,
    pub(crate) left: Vec<&'a [u8]>,
}

/// The member table, the member clock, and the intents that change them.
#[derive(Debug)]
pub(crate) struct Members {
    table: Table,
    intents: IntentBuffer,
    doubts: Doubts,
    clock: LamportClock,
    last_reap: Instant,
    log: MemberLog,
}

impl Members {
    pub(crate) fn new(hash_seed: u64) -> Self {
        Self {
            table: Table::new(hash_seed),
            intents: IntentBuffer::default(),
            doubts: Doubts::default(),
            clock: LamportClock::START,
            last_reap: Instant::ZERO,
            log: MemberLog::default(),
        }
    }

    pub(crate) fn restore(&mut self, snapshot: &Snapshot) {
        self.clock.restore(snapshot.member_clock);
    }

    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    pub(crate) fn take_changed(&mut self) -> Vec<Name> {
        self.table.take_changed()
    }

    /// The time of the member clock.
    pub(crate) fn time(&self) -> u64 {
        self.clock.time()
    }

    /// The latest intent that arrived while this name was not in the table.
    #[cfg(test)]
    pub(crate) fn buffered_intent(&self, name: &[u8]) -> Option<&Intent> {
        self.intents.get(name)
    }

    pub(crate) fn log_change(&mut self, cx: &mut Context, change: &MemberChange) {
        self.log.write(cx, change);
        if change.kind == MemberEventKind::Failed
            && let Some(record) = self.table.get(change.identity.name.as_bytes())
        {
            self.log.write_cause(cx, record);
        }
    }

    fn change(&self, kind: MemberEventKind, at: usize) -> MemberChange {
        let record = &self.table[at];
        MemberChange { kind, identity: record.identity().clone(), status: record.status(), is_forced: false }
    }

    // Notifications of the gossip layer

    /// Adds live members without reporting a change. Known members stay unchanged.
    pub(crate) fn add_silently(&mut self, now: Instant, members: &[swim::Member]) {
        self.table.reserve(members.len());
        for member in members {
            if self.table.find(member.name.as_bytes()).is_none() {
                self.table.insert(Record::new(member.identity.clone(), now));
            }
        }
    }

    /// Gives a listed member the status that it had before a restart of this node.
    pub(crate) fn resume(&mut self, now: Instant, saved: &SavedMember<'_>) {
        let Some(at) = self.table.find(saved.name) else { return };
        let condition = saved.condition(now);
        self.table.record_mut(at).set_status_ltime(saved.ltime, IntentSource::Message);
        self.table.set_status(at, saved.status(), condition.cause.clone(), condition.since);
        self.table.set_condition(at, condition);
    }

    /// Applies the join of a member that was unknown or gone. The first one is the local node.
    pub(crate) fn mark_joined(&mut self, cx: &mut Context, identity: &Arc<Identity>) -> MemberChange {
        let at = match self.table.find(identity.name.as_bytes()) {
            None => self.insert(cx.now(), identity),
            Some(at) => {
                if is_flap(cx, &self.table[at]) {
                    cx.stats.flaps += 1;
                }
                self.table.set_status(at, Status::Alive, Cause::Joined, cx.now());
                self.table.set_identity(at, identity.clone());
                at
            }
        };

        cx.stats.joins += 1;
        warn_of_bad_tags(cx, identity);
        self.change(MemberEventKind::Join, at)
    }

    /// Adds a new member, with the intent that has arrived before it. Returns its index.
    fn insert(&mut self, now: Instant, identity: &Arc<Identity>) -> usize {
        let at = self.table.insert(Record::new(identity.clone(), now));
        let Some(intent) = self.intents.get(identity.name.as_bytes()) else { return at };

        match intent.kind {
            IntentKind::Join => self.table.record_mut(at).set_status_ltime(intent.ltime, intent.source),
            IntentKind::Leave => {
                self.table.record_mut(at).set_status_ltime(intent.ltime, IntentSource::Message);
                self.table.set_status(at, Status::Leaving, Cause::Left, now);
                self.doubts.insert(now, &identity.name);
            }
        }
        at
    }

    /// Decides whether a member that is gone has left or failed. `cause` is that of the gossip layer:
    /// [`Cause::Left`], or the reason for its death.
    pub(crate) fn mark_gone(&mut self, cx: &mut Context, name: &[u8], cause: Cause) -> Option<MemberChange> {
        let at = self.table.find(name)?;
        match self.table[at].status() {
            // The member's own leave message in the gossip layer can arrive before its leave intent.
            Status::Alive if cause != Cause::Left => {
                self.table.set_status(at, Status::Failed, cause, cx.now());
                cx.stats.failed += 1;
                Some(self.change(MemberEventKind::Failed, at))
            }
            Status::Alive | Status::Leaving => {
                let cause = if cause == Cause::Left { cause } else { self.table[at].cause().clone() };
                self.table.set_status(at, Status::Left, cause, cx.now());
                cx.stats.left += 1;
                Some(self.change(MemberEventKind::Leave, at))
            }
            status => {
                let name = LoggedName(name);
                let text = format_args!("ignoring the departure of '{name}': its status is already {status}");
                cx.notice(Severity::Warn, Topic::Membership, text);
                None
            }
        }
    }

    /// Applies a new address, new meta data or new versions of a member.
    pub(crate) fn update(&mut self, cx: &mut Context, identity: &Arc<Identity>) -> Option<MemberChange> {
        let at = self.table.find(identity.name.as_bytes())?;
        self.table.set_identity(at, identity.clone());

        cx.stats.updates += 1;
        warn_of_bad_tags(cx, identity);
        Some(self.change(MemberEventKind::Update, at))
    }

    /// Takes a member out of service, or back into it. Returns false if that changes nothing.
    pub(crate) fn set_reachability(&mut self, cx: &mut Context, name: &[u8], cause: Cause) -> bool {
        let Some(at) = self.table.find(name) else { return false };
        let record = &self.table[at];
        let is_unreachable = cause != Cause::Answered;
        if !record.status().is_present() || !(is_unreachable || record.is_unreachable()) {
            return false;
        }

        if is_unreachable && !record.is_unreachable() {
            cx.stats.unreachable += 1;
        }
        // The cause of a leave stays: it becomes that of the status `left`.
        let is_leaving = record.status() == Status::Leaving;
        // The log has one line for a whole site.
        let is_of_site = matches!(
            (&cause, record.cause()),
            (Cause::Site { .. }, _) | (Cause::Answered, Cause::Site { .. })
        );
        let cause = if is_leaving { record.cause().clone() } else { cause };
        self.table.set_condition(at, Condition { is_unreachable, since: cx.now(), cause });

        if !is_leaving && !is_of_site {
            self.log.write_cause(cx, &self.table[at]);
        }
        true
    }

    // Intents

    /// Applies a join intent. Returns whether it is new and should be gossiped on.
    pub(crate) fn apply_join(&mut self, cx: &mut Context, join: &Join<'_>, source: IntentSource) -> bool {
        let intent = Intent::new(IntentKind::Join, join.ltime, source);
        self.clock.witness(intent.ltime);
        let Some(at) = self.table.find(join.node) else { return self.buffer_intent(cx, join.node, intent) };

        // A leave known only from a push/pull may really have been this join. If it was a leave, the member
        // will soon be gone, and the leave is reported again.
        let record = self.table.record_mut(at);
        let may_be_same = intent.ltime == record.status_ltime()
            && (record.status_source() == IntentSource::FullState || intent.ltime == TRUSTED_MAX)
            && record.status() == Status::Leaving;
        if !may_be_same && !record.is_superseded_by(&intent) {
            return false;
        }

        record.set_status_ltime(intent.ltime, source);
        // The member may have joined again before the gossip layer noticed that it had left.
        if record.status() == Status::Leaving {
            record.cancel_prune();
            self.table.set_status(at, Status::Alive, Cause::Joined, cx.now());
        }
        true
    }

    /// Applies a leave intent, which the member or an operator sent.
    pub(crate) fn apply_leave(
        &mut self,
        cx: &mut Context,
        leave: &Leave<'_>,
        source: IntentSource,
    ) -> LeaveOutcome {
        let intent = Intent::new(IntentKind::Leave, leave.ltime, source);
        self.clock.witness(intent.ltime);
        let Some(at) = self.table.find(leave.node) else { return LeaveOutcome::UnknownMember(intent) };

        let is_me = cx.is_me(leave.node);
        let record = self.table.record_mut(at);
        if is_me && cx.is_alive() {
            // A leave with the time of this node's own join must be refuted too. A peer that receives the
            // leave first treats the join as old, and would show this node as leaving permanently.
            if intent.ltime >= record.status_ltime() {
                self.refute_leave(cx);
            }
            return LeaveOutcome::Ignored;
        }

        // The local node must stay in its own list.
        let must_prune = leave.prune && !is_me;
        let status = record.status();
        let is_new = if intent.ltime == TRUSTED_MAX && record.status_ltime() == TRUSTED_MAX {
            status == Status::Failed || (must_prune && status == Status::Left)
        } else {
            record.is_superseded_by(&intent)
        };
        if !is_new {
            return LeaveOutcome::Ignored;
        }

        // Update the time even if the status stays. Otherwise two nodes could exchange the same leave without
        // end.
        record.set_status_ltime(intent.ltime, source);
        let change = match status {
            Status::None => return LeaveOutcome::Ignored,
            Status::Alive => {
                if cx.now().since(record.condition().since) < DOUBT_TIME {
                    self.doubts.insert(cx.now(), record.name());
                }
                // An intent doesn't name its author. If the member is unreachable, someone else has forced the leave.
                let cause = if record.is_unreachable() { Cause::Forced } else { Cause::Left };
                self.table.set_status(at, Status::Leaving, cause, cx.now());
                None
            }
            Status::Failed => Some(self.declare_left(cx.now(), at, Cause::Forced)),
            Status::Leaving | Status::Left => None,
        };
        LeaveOutcome::Applied { change, must_prune }
    }

    /// Changes a failed member to left.
    fn declare_left(&mut self, now: Instant, at: usize, cause: Cause) -> MemberChange {
        // The tombstone starts with this change. Counted from the failure, it could expire at once.
        self.table.set_status(at, Status::Left, cause, now);
        MemberChange { is_forced: true, ..self.change(MemberEventKind::Leave, at) }
    }

    /// Stores an intent about an unknown member. Returns whether it is new and should be gossiped on.
    pub(crate) fn buffer_intent(&mut self, cx: &mut Context, name: &[u8], intent: Intent) -> bool {
        let is_new = self.intents.upsert(cx.now(), name, intent);
        if !self.intents.exceeds_limit() {
            return is_new;
        }

        self.intents.purge(|_| false);
        cx.stats.dropped_intents += 1;
        let text = format_args!("too many intents about unknown members, dropped the oldest");
        cx.notice(Severity::Warn, Topic::Limit, text);

        // The intent must not be gossiped on. Under such a load each intent would be dropped before its last
        // copy arrives, and would count as new again without end.
        false
    }

    /// Returns the Lamport time for a new intent of this node, later than all known intents.
    pub(crate) fn next_intent_time(&mut self) -> u64 {
        self.clock.tick()
    }

    /// Broadcasts a join intent of this node. Returns its Lamport time.
    pub(crate) fn announce_join(&mut self, cx: &mut Context) -> u64 {
        let me = cx.name().clone();
        let ltime = self.next_intent_time();
        let join = Join { ltime, node: me.as_bytes() };
        self.apply_join(cx, &join, IntentSource::Message);

        // The subject is this node's name, so the intent replaces an older queued one. Otherwise a peer that
        // repeats false leave intents would fill the queues of the whole cluster with refutations.
        let message = encode(MessageKind::Join, &join);
        cx.broadcast(QueueKind::OwnIntent, &message, Some(me), Origin::UNKNOWN);
        ltime
    }

    fn refute_leave(&mut self, cx: &mut Context) {
        cx.stats.refuted += 1;
        let time = self.announce_join(cx);

        let text = format_args!("refuting an older leave intent at time {time}");
        cx.notice(Severity::Debug, Topic::Refute, text);
    }

    /// Sends the latest join intent of this node to a peer that has reported it as leaving. Gossip may miss that peer.
    pub(crate) fn answer_leave(&self, cx: &mut Context, node: &[u8], from: &Address) {
        if cx.is_me(node)
            && cx.is_alive()
            && let Some(record) = self.table.get(node)
        {
            let join = Join { ltime: record.status_ltime(), node };
            cx.send(Peer { addr: from.clone(), name: None }, encode(MessageKind::Join, &join));
        }
    }

    /// The next time to call [`Members::send_doubted_leaves`].
    pub(crate) fn next_doubt(&self) -> Option<Instant> {
        self.doubts.next_attempt()
    }

    pub(crate) fn send_doubted_leaves(&mut self, cx: &mut Context) {
        self.doubts.send_due(cx, &self.table);
    }

    // Full states

    pub(crate) fn local_state(&self) -> MemberState<'_> {
        let times = self.table.iter().map(|record| (record.name().as_bytes(), record.status_ltime()));
        let left = self.table.with_status(Status::Left).map(|record| record.name().as_bytes());
        MemberState { status_ltimes: times.collect(), left: left.collect() }
    }

    pub(crate) fn merge_clock(&mut self, state: &PushPull<'_>, exchange: Exchange) {
        self.clock.witness_clock(state.ltime, exchange.is_initiated);
    }

    /// Merges the report of a peer that a member has left. `ltime` is the time of the latest intent that the
    /// peer received. That is the leave, or a later join if the peer has not yet seen the member return.
    ///
    /// HashiCorp's Serf adds one to the time, because a leave is later than the join that it ends. This node
    /// does so only for itself: for another member, a time that is too late would hide that it has returned.
    pub(crate) fn merge_left(&mut self, cx: &mut Context, node: &[u8], ltime: u64) -> LeaveOutcome {
        let ltime = ltime.min(TRUSTED_MAX);
        let mut leave = Leave { ltime, node, prune: false };

        if cx.is_me(node) {
            // A live node refutes the leave, and its new join must be later for all peers that accepted the
            // leave. If this node did leave, the time stays as it is.
            if cx.is_alive() {
                leave.ltime = ltime.saturating_add(1);
            }
            return self.apply_leave(cx, &leave, IntentSource::FullState);
        }
        let Some(at) = self.table.find(node) else {
            return self.apply_leave(cx, &leave, IntentSource::FullState);
        };

        self.clock.witness(ltime);
        let record = self.table.record_mut(at);
        match record.status() {
            // Both sides agree, so keep the later time. If both added one, this time and the member clocks of
            // the cluster would rise with each exchange until the tombstone expires.
            Status::Left => {
                record.set_status_ltime(record.status_ltime().max(ltime), record.status_source());
                LeaveOutcome::Ignored
            }
            // The member is already down, so it is safe to adopt the peer's leave. Keep its time as received:
            // incremented at every hop, it could overtake the join of a member that has returned.
            Status::Failed if ltime >= record.status_ltime() => {
                record.set_status_ltime(ltime, IntentSource::Message);
                let change = self.declare_left(cx.now(), at, Cause::Reported { reporter: None });
                LeaveOutcome::Applied { change: Some(change), must_prune: false }
            }
            // The gossip layer has merged the peer's list and still considers the member alive. So the leave
            // counts only if the peer received a later intent than this node. Adding one to the time could
            // show a returned member as leaving permanently, because it would not receive the leave and
            // could not refute it. If the member is really gone, a later exchange reports it again.
            Status::Alive | Status::Leaving if ltime > record.status_ltime() && ltime < TRUSTED_MAX => {
                self.apply_leave(cx, &leave, IntentSource::FullState)
            }
            Status::None | Status::Alive | Status::Leaving | Status::Failed => LeaveOutcome::Ignored,
        }
    }

    /// Merges the times of the latest intents of the members that are not in `left`.
    ///
    /// A later time for this node itself is from a join before a restart, or from a leave that it did not
    /// receive. Peers that received such a leave show this node as leaving until it refutes.
    pub(crate) fn merge_others(&mut self, cx: &mut Context, state: &PushPull<'_>, left: &LeftMembers<'_>) {
        for (node, ltime) in state.status_ltimes.iter() {
            if left.contains_key(node) {
                continue;
            }

            let ltime = ltime.min(TRUSTED_MAX);
            let has_missed_own_intent = cx.is_me(node)
                && cx.is_alive()
                && self.table.get(node).is_some_and(|record| ltime > record.status_ltime());
            if has_missed_own_intent {
                self.clock.witness(ltime);
                self.refute_leave(cx);
            } else {
                self.apply_join(cx, &Join { ltime, node }, IntentSource::FullState);
            }
        }
    }

    // Removal

    /// The next time to call [`Members::reap`]. None while no member is failed or left, and no intent is
    /// buffered.
    pub(crate) fn next_reap(&self, config: &Config) -> Option<Instant> {
        let shortest_timeout = match config.policies.reap {
            // A policy can return any time, and another one at each call.
            Some(_) => Duration::ZERO,
            None => config.reconnect_timeout.min(config.tombstone_timeout),
        };
        let member = self.table.first_gone().map(|since| since + shortest_timeout.max(config.reap_interval));
        let intent = self.intents.oldest().map(|at| at + config.recent_intent_timeout);

        let first = member.into_iter().chain(intent).min()?;
        Some(first.max(self.last_reap + config.reap_interval))
    }

    /// Removes members and intents whose timeout has expired.
    pub(crate) fn reap(&mut self, cx: &Context) -> Vec<MemberChange> {
        self.last_reap = cx.now();
        self.intents.purge(|at| cx.now().since(at) >= cx.config().recent_intent_timeout);

        // A removal changes indices, so the names are collected first.
        let gone = self.table.gone().map(|at| &self.table[at]);
        let expired: Vec<Name> =
            gone.filter(|record| is_expired(cx, record)).map(|record| record.name().clone()).collect();

        let mut changes = Vec::new();
        for name in expired {
            if let Some(at) = self.table.find(name.as_bytes()) {
                changes.push(self.remove(at));
            }
        }
        changes
    }

    /// Removes the member that has been gone longest if the table is full. The table keeps gone members
    /// longer than the gossip layer, so a peer could otherwise fill the memory with invented members that
    /// fail.
    pub(crate) fn make_room(&mut self, config: &Config) -> Option<MemberChange> {
        if self.table.len() < config.gossip.limits.max_members {
            return None;
        }

        let oldest = self.table.gone().next()?;
        Some(self.remove(oldest))
    }

    /// Removes a member that has left. Any other member is marked for [`Members::complete_prune`]: the gossip
    /// layer still lists it, and would never report it again if it were removed at once.
    pub(crate) fn prune(&mut self, name: &[u8]) -> Option<MemberChange> {
        let at = self.table.find(name)?;
        self.table.record_mut(at).request_prune();
        self.complete_prune(name)
    }

    /// Removes a member if it has left and is marked to be pruned.
    pub(crate) fn complete_prune(&mut self, name: &[u8]) -> Option<MemberChange> {
        let at = self.table.find(name)?;
        let record = &self.table[at];
        if record.status() != Status::Left || !record.awaits_prune() {
            return None;
        }

        Some(MemberChange { is_forced: true, ..self.remove(at) })
    }

    fn remove(&mut self, at: usize) -> MemberChange {
        let change = self.change(MemberEventKind::Reap, at);
        self.table.remove(at);
        change
    }
}

/// The members that have left according to a full state, each with the time of its latest intent.
pub(crate) type LeftMembers<'a> = BTreeMap<&'a [u8], u64>;

pub(crate) fn left_members<'a>(state: &PushPull<'a>) -> LeftMembers<'a> {
    let mut left: LeftMembers<'a> = state.left_members.iter().map(|node| (node, 0)).collect();
    for (node, ltime) in state.status_ltimes.iter() {
        if let Some(time) = left.get_mut(node) {
            *time = ltime;
        }
    }
    left
}

/// Whether this node doesn't gossip about a member's join, because very many have just joined. Peers learn of it from
/// full states and repairs instead.
pub(crate) fn is_join_withheld(cx: &Context, table: &Table, name: &[u8]) -> bool {
    // Two joins can't wait: a member without the mark depends on gossip, and a leaving one is refuting its leave.
    let can_wait = |record: &Record| record.reads_state() && record.status() != Status::Leaving;
    cx.workload.withholds_joins && table.get(name).is_none_or(can_wait)
}

/// Whether the return of this member counts as a flap.
fn is_flap(cx: &Context, record: &Record) -> bool {
    let is_recent = |since| cx.now().since(since) < cx.config().flap_timeout;
    record.status() == Status::Failed && record.gone_since().is_some_and(is_recent)
}

/// Whether a failed or left member has been kept long enough.
fn is_expired(cx: &Context, record: &Record) -> bool {
    let config = cx.config();
    let configured =
        if record.status() == Status::Left { config.tombstone_timeout } else { config.reconnect_timeout };
    let timeout = match &config.policies.reap {
        Some(policy) => policy(&record.to_member(), configured),
        None => configured,
    };

    record.gone_since().is_some_and(|since| cx.now().since(since) >= timeout)
}

fn warn_of_bad_tags(cx: &mut Context, identity: &Identity) {
    if let Err(err) = tags::for_each(&identity.meta, |_, _| {}) {
        cx.stats.bad_tags += 1;
        let name = LoggedName(identity.name.as_bytes());
        let text = format_args!("tags of '{name}' are partly unreadable: {err}");
        cx.notice(Severity::Warn, Topic::RefusedClaim, text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::{context, members};

    fn leave(members: &mut Members, cx: &mut Context, node: &str) -> LeaveOutcome {
        let leave = Leave { ltime: 5, node: node.as_bytes(), prune: true };
        members.apply_leave(cx, &leave, IntentSource::Message)
    }

    #[test]
    fn leave_of_a_failed_member_returns_a_forced_change_once() {
        let cx = &mut context();
        let mut members = members(&["a"]);
        assert_eq!(
            members.mark_gone(cx, b"a", Cause::Reported { reporter: None }).unwrap().kind,
            MemberEventKind::Failed
        );

        let LeaveOutcome::Applied { change: Some(change), must_prune: true } = leave(&mut members, cx, "a")
        else {
            panic!("the leave was not applied");
        };
        assert!(change.is_forced && change.status == Status::Left);
        assert!(matches!(leave(&mut members, cx, "a"), LeaveOutcome::Ignored));
    }

    #[test]
    fn live_member_is_pruned_only_after_it_has_left() {
        let cx = &mut context();
        let mut members = members(&["a"]);
        assert!(matches!(leave(&mut members, cx, "a"), LeaveOutcome::Applied { change: None, .. }));
        assert!(members.prune(b"a").is_none());

        assert_eq!(
            members.mark_gone(cx, b"a", Cause::Reported { reporter: None }).unwrap().kind,
            MemberEventKind::Leave
        );
        assert_eq!(members.complete_prune(b"a").unwrap().kind, MemberEventKind::Reap);
        assert!(members.table().get(b"a").is_none());
    }

    #[test]
    fn leave_about_this_node_is_refuted_with_a_later_join() {
        let cx = &mut context();
        let mut members = members(&[]);
        assert!(matches!(leave(&mut members, cx, "me"), LeaveOutcome::Ignored));
        assert_eq!(members.table().get(b"me").unwrap().status_ltime(), 6);
        assert_eq!(cx.queues.len(QueueKind::OwnIntent), 1);
    }
}
