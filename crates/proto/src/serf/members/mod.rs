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
//! A member that is gone has left if a leave intent or the member itself announced it. Otherwise it has failed.

pub(crate) mod intents;
pub(crate) mod name_conflict;
pub(crate) mod table;

use crate::prelude::*;
use crate::serf::{Config, Event, IntentKind, MemberEventKind, Record, Serf, Status};
use crate::swim::{self, Address, Instant, LoggedName, Name, Notice, Severity, State, Topic};

/// Log lines about member changes in 10 seconds. A large cluster may start at once, but peers can invent members.
const LINES_MAX: u32 = 10_000;

impl Serf {
    /// The gossip layer reports a member that was unknown or gone. The first one is the local node.
    pub(crate) fn member_joined(&mut self, member: &swim::Member) {
        let name = member.name.as_bytes();
        self.recall.remove(name);
        self.recall.remove_address(&member.addr);
        self.end_silence_of(name);
        let at = match self.table.find(name) {
            None => {
                self.make_room();
                self.missing.remove(name);
                let intent = self.intents.get(name);
                let leaves = intent.is_some_and(|intent| intent.kind == IntentKind::Leave);
                let status = if leaves { Status::Leaving } else { Status::Alive };
                let mut record = Record::new(member.identity.clone(), status);
                if let Some(intent) = intent {
                    record.status_ltime = intent.ltime;
                    record.from_push_pull = intent.from_push_pull && !leaves;
                }
                self.table.insert(record)
            }
            Some(at) => {
                let record = &self.table[at];
                let is_recent = |since| self.now.since(since) < self.config.flap_timeout;
                let is_flap = record.status() == Status::Failed && record.gone_since().is_some_and(is_recent);
                self.stats.flaps += u64::from(is_flap);
                self.table.set_status(at, Status::Alive, self.now);
                self.table.refresh(at, member);
                at
            }
        };
        self.stats.joins += 1;
        self.check_tags(at);
        self.report_member(MemberEventKind::Join, at, false);
    }

    /// The gossip layer reports that a member is gone. Decides whether it left or failed.
    pub(crate) fn member_gone(&mut self, member: &swim::Member) {
        let Some(at) = self.table.find(member.name.as_bytes()) else { return };
        match self.table[at].status() {
            // The member's own leave message in the gossip layer, `State::Left`, can arrive before its leave intent.
            Status::Alive if member.state != State::Left => {
                self.mark_gone(at, Status::Failed);
                self.stats.failed += 1;
                self.recall.insert(self.now, &member.name, &member.addr);
                self.report_member(MemberEventKind::Failed, at, false);
            }
            Status::Alive | Status::Leaving => {
                self.mark_gone(at, Status::Left);
                self.stats.left += 1;
                self.report_member(MemberEventKind::Leave, at, false);
                if self.table[at].prune {
                    self.erase(at, true);
                }
            }
            status => {
                let name = LoggedName(member.name.as_bytes());
                let text = format_args!("ignoring the departure of '{name}': its status is already {status}");
                self.notice(Severity::Warn, Topic::Membership, text);
            }
        }
    }

    /// The gossip layer reports a member with a new address, new meta data or new versions.
    pub(crate) fn member_updated(&mut self, member: &swim::Member) {
        let Some(at) = self.table.find(member.name.as_bytes()) else { return };
        self.table.refresh(at, member);
        self.stats.updates += 1;
        self.check_tags(at);
        self.report_member(MemberEventKind::Update, at, false);
    }

    /// Two nodes with different addresses claim one name. The gossip layer keeps the known one.
    pub(crate) fn conflict(&mut self, existing: &swim::Member, other: &Address) {
        self.stats.conflicts += 1;
        let (name, addr) = (&existing.name, &existing.addr);
        let resolves = self.resolves_conflict(existing, other);
        if self.is_me(name.as_bytes()) {
            let text = format_args!(
                "Node name conflicts with another node at {other}. Names must be unique! \
                 (Resolution enabled: {resolves})"
            );
            self.notice(Severity::Error, Topic::Conflict, text);
            if resolves {
                self.start_conflict_query();
            }
        } else {
            let name = LoggedName(name.as_bytes());
            let text = format_args!("Name conflict for '{name}' both {addr} and {other} are claiming");
            self.notice(Severity::Warn, Topic::Conflict, text);
        }
    }

    pub(crate) fn mark_gone(&mut self, at: usize, status: Status) {
        self.table.set_status(at, status, self.now);
        self.stop_waiting_for(&self.table[at].name.clone());
    }

    /// The next time to call [`Serf::reap`]. None while no member is failed or left, and no intent is buffered.
    pub(crate) fn reap_at(&self) -> Option<Instant> {
        let config = &self.config;
        // A policy can return any time, and another one at each call.
        let configured = config.reconnect_timeout.min(config.tombstone_timeout);
        let shortest = if config.policies.reap.is_some() { Duration::ZERO } else { configured };
        let member = self.table.first_gone().map(|since| since + shortest.max(config.reap_interval));
        let intent = self.intents.oldest().map(|at| at + config.recent_intent_timeout);
        let first = member.into_iter().chain(intent).min()?;
        Some(first.max(self.last_reap + config.reap_interval))
    }

    /// Removes members and intents whose timeout has expired.
    pub(crate) fn reap(&mut self) {
        self.last_reap = self.now;
        let expired = self.table.gone().map(|at| &self.table[at]).filter(|record| self.is_expired(record));
        let expired: Vec<Name> = expired.map(|record| record.name.clone()).collect();
        for name in expired {
            if let Some(at) = self.table.find(name.as_bytes()) {
                self.erase(at, false);
            }
        }
        self.intents.purge(|at| self.now.since(at) >= self.config.recent_intent_timeout);
    }

    /// Whether a failed or left member has been kept long enough.
    fn is_expired(&self, record: &Record) -> bool {
        let Config { tombstone_timeout, reconnect_timeout, ref policies, .. } = self.config;
        let default = if record.status() == Status::Left { tombstone_timeout } else { reconnect_timeout };
        let timeout = policies.reap.as_ref().map_or(default, |policy| policy(&record.to_member(), default));
        record.gone_since().is_some_and(|since| self.now.since(since) >= timeout)
    }

    /// Removes a member from the list. A failed one may be in another part of a split cluster, so it is still called.
    pub(crate) fn erase(&mut self, at: usize, forced: bool) {
        self.report_member(MemberEventKind::Reap, at, forced);
        let record = self.table.remove(at);
        if record.status() == Status::Failed {
            self.missing.insert(&record.name, &record.addr);
        }
    }

    pub(crate) fn has_alive_peers(&self) -> bool {
        let me = self.table.get(self.name().as_bytes()).is_some_and(|me| me.status() == Status::Alive);
        self.table.count(Status::Alive) > usize::from(me)
    }

    /// Whether there is a member of this name that has neither left nor failed.
    pub(crate) fn is_present(&self, name: &[u8]) -> bool {
        self.table.get(name).is_some_and(|record| record.status().is_present())
    }

    /// Reports a member event, and logs it within the limit of [`LINES_MAX`].
    pub(crate) fn report_member(&mut self, kind: MemberEventKind, at: usize, forced: bool) {
        if let Some(suppressed) = self.member_lines.admit(self.now, LINES_MAX) {
            let record = &self.table[at];
            let (name, host) = (LoggedName(record.name.as_bytes()), &record.addr.host);
            let forced = if forced { " (forced)" } else { "" };
            let text = match kind {
                MemberEventKind::Join => format!("EventMemberJoin: {name} {host}"),
                MemberEventKind::Leave => format!("EventMemberLeave{forced}: {name} {host}"),
                MemberEventKind::Failed => format!("EventMemberFailed: {name} {host}"),
                MemberEventKind::Update => format!("EventMemberUpdate: {name}"),
                MemberEventKind::Reap if forced.is_empty() => format!("EventMemberReap: {name}"),
                MemberEventKind::Reap => format!("EventMemberReap (forced): {name} {host}"),
            };
            self.outbox.push(Event::Notice(Notice::new(Severity::Info, Topic::Serf, text, suppressed)));
        }
        self.record_member(kind, at);
        self.outbox.member_event(self.now, kind, &self.table[at]);
    }

    /// Removes the member that has been gone longest if the table is full. The table keeps gone members longer than the
    /// gossip layer, so a peer could otherwise fill the memory with invented members that fail.
    fn make_room(&mut self) {
        let oldest = self.table.gone().next();
        if let Some(at) = oldest.filter(|_| self.table.len() >= self.config.gossip.limits.max_members) {
            self.erase(at, false);
        }
    }

    fn check_tags(&mut self, at: usize) {
        let identity = self.table[at].identity.clone();
        if let Err(err) = crate::wire::tags::for_each(&identity.meta, |_, _| {}) {
            self.stats.bad_tags += 1;
            let name = LoggedName(identity.name.as_bytes());
            let text = format_args!("tags of '{name}' are partly unreadable: {err}");
            self.notice(Severity::Warn, Topic::RefusedClaim, text);
        }
    }
}
