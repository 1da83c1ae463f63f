//! Join and leave intents. The functions return whether an intent is new and should be gossiped on.
//!
//! The wire format identifies a member only by its name, so an intent of an impostor applies to the real member too.
//!
//! Later intents replace earlier ones. Peers choose the Lamport times, so all times from [`TRUSTED_MAX`] on count as
//! one last time. Otherwise a peer could send a leave that its subject cannot refute with a later join. At
//! the last time the order of intents is unknown, and the gossip layer decides. A live member is then not
//! leaving, and a failed one may be declared to have left.

use crate::prelude::*;
use crate::serf::{MemberEventKind, NodeState, QueueKind, Serf, Status, TRUSTED_MAX, encode};
use crate::swim::{Instant, Name, Origin, Severity, Topic};
use crate::time_map::TimeMap;
use crate::wire::MessageKind;
use crate::wire::serf::{Join, Leave};

/// Memory limit of [`IntentBuffer`] in bytes. About 40,000 intents fit, several times the size of the largest clusters.
const BYTES_MAX: usize = 6 << 20;
/// Approximate cost of an intent in bytes, without its name.
const ENTRY_BYTES: usize = 120;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IntentKind {
    Join,
    Leave,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Intent {
    pub(crate) kind: IntentKind,
    pub(crate) ltime: u64,
    /// Derived from a push/pull, so it may really be an intent of the other kind.
    pub(crate) from_push_pull: bool,
}

impl Intent {
    /// Whether this intent replaces the known one, which has the time `known`.
    ///
    /// It must be later, with one exception. A push/pull has the time of a member's latest intent but not its kind, so
    /// the receiver assumes a join. A leave with the same time then replaces it, once. Otherwise the member would be
    /// shown as failed.
    pub(crate) fn supersedes(&self, known: u64, known_from_push_pull: bool) -> bool {
        let reveals_leave = self.kind == IntentKind::Leave && known_from_push_pull && !self.from_push_pull;
        self.ltime > known || (self.ltime == known && reveals_leave)
    }
}

/// The latest intents about unknown members. An intent often arrives before the gossip layer reports its member.
#[derive(Debug, Default)]
pub(crate) struct IntentBuffer {
    intents: TimeMap<Name, Intent>,
    bytes: usize,
}

impl IntentBuffer {
    pub(crate) fn get(&self, name: &[u8]) -> Option<&Intent> {
        self.intents.get(name).map(|(_, intent)| intent)
    }

    /// Stores an intent if it supersedes the stored one of the same name. Returns whether it did.
    fn upsert(&mut self, now: Instant, name: &[u8], intent: Intent) -> bool {
        let is_new = self.get(name).is_none_or(|known| match (known.ltime, intent.ltime) {
            // At the last time the order is unknown, and a join wins.
            (TRUSTED_MAX, TRUSTED_MAX) => known.kind == IntentKind::Leave && intent.kind == IntentKind::Join,
            _ => intent.supersedes(known.ltime, known.from_push_pull),
        });
        if is_new && self.intents.insert(name.into(), now, intent).is_none() {
            self.bytes += name.len() + ENTRY_BYTES;
        }
        is_new
    }

    /// Drops the oldest intents while they exceed the memory limit, or while their arrival `is_expired`.
    pub(crate) fn purge(&mut self, is_expired: impl Fn(Instant) -> bool) {
        while let Some((_, name, _)) = self.intents.pop_if(|at| self.bytes > BYTES_MAX || is_expired(at)) {
            self.bytes -= name.as_bytes().len() + ENTRY_BYTES;
        }
    }

    /// When the oldest intent was received.
    pub(crate) fn oldest(&self) -> Option<Instant> {
        self.intents.first().map(|(at, _)| at)
    }
}

impl Serf {
    /// Applies a leave intent, which the member or an operator sent.
    pub(crate) fn leave_intent(&mut self, leave: &Leave<'_>, from_push_pull: bool) -> bool {
        let (ltime, node, prune) = (leave.ltime.min(TRUSTED_MAX), leave.node, leave.prune);
        self.member_clock.witness(ltime);
        let intent = Intent { kind: IntentKind::Leave, ltime, from_push_pull };
        let Some(at) = self.table.find(node) else {
            self.missing.remove(node);
            self.give_up(node);
            return self.buffer_intent(node, intent);
        };
        let is_me = self.is_me(node);
        let record = &mut self.table[at];
        if is_me && self.state == NodeState::Alive {
            // A leave with the time of this node's own join must be refuted too. A peer that receives the
            // leave first treats the join as old, and would show this node as leaving permanently.
            if ltime >= record.status_ltime {
                self.refute_leave();
            }
            return false;
        }
        let is_new = if ltime == TRUSTED_MAX && record.status_ltime == TRUSTED_MAX {
            record.status() == Status::Failed || (prune && !is_me && record.status() == Status::Left)
        } else {
            intent.supersedes(record.status_ltime, record.from_push_pull)
        };
        if !is_new {
            return false;
        }
        // Update the time even if the status stays. Otherwise two nodes could exchange the same leave without end.
        record.status_ltime = ltime;
        record.from_push_pull = from_push_pull;
        match record.status() {
            Status::None => return false,
            Status::Alive => self.table.set_status(at, Status::Leaving, self.now),
            Status::Failed => self.declare_left(at),
            Status::Leaving | Status::Left => {}
        }
        // The local node must stay in its own list.
        if prune && !is_me {
            match self.table[at].status() {
                Status::Left => self.erase(at, true),
                // The gossip layer still lists the member, and would never report it again if it were removed now.
                _ => self.table[at].prune = true,
            }
        }
        true
    }

    /// Changes a failed member to left.
    pub(crate) fn declare_left(&mut self, at: usize) {
        // The tombstone starts now. Counted from the failure, it could expire at once.
        self.mark_gone(at, Status::Left);
        self.report_member(MemberEventKind::Leave, at, true);
        self.give_up(self.table[at].name.clone().as_bytes());
    }

    /// Stops waiting for the return of a member that has left.
    fn give_up(&mut self, name: &[u8]) {
        self.recall.remove(name);
        self.end_silence_of(name);
    }

    pub(crate) fn join_intent(&mut self, join: &Join<'_>, from_push_pull: bool) -> bool {
        let (ltime, node) = (join.ltime.min(TRUSTED_MAX), join.node);
        self.member_clock.witness(ltime);
        let intent = Intent { kind: IntentKind::Join, ltime, from_push_pull };
        let Some(at) = self.table.find(node) else { return self.buffer_intent(node, intent) };
        let record = &mut self.table[at];
        // A leave known only from a push/pull may really have been this join. If it was a leave, the member
        // will soon be gone, and the leave is reported again.
        let may_be_same = ltime == record.status_ltime
            && (record.from_push_pull || ltime == TRUSTED_MAX)
            && record.status() == Status::Leaving;
        if !may_be_same && !intent.supersedes(record.status_ltime, record.from_push_pull) {
            return false;
        }
        record.status_ltime = ltime;
        record.from_push_pull = from_push_pull;
        // The member may have joined again before the gossip layer noticed that it had left.
        if record.status() == Status::Leaving {
            record.prune = false;
            self.table.set_status(at, Status::Alive, self.now);
        }
        true
    }

    pub(crate) fn refute_leave(&mut self) {
        self.stats.refuted += 1;
        let time = self.announce_join();
        let text = format_args!("refuting an older leave intent at time {time}");
        self.notice(Severity::Debug, Topic::Refute, text);
    }

    /// Broadcasts a join intent of this node, later than all known intents. Returns its Lamport time.
    pub(crate) fn announce_join(&mut self) -> u64 {
        let ltime = self.member_clock.tick();
        let me = self.name().clone();
        let join = Join { ltime, node: me.as_bytes() };
        self.join_intent(&join, false);
        let message = encode(MessageKind::Join, &join);
        // With its name as the subject, it replaces an older one that is still queued. Otherwise a peer that
        // repeats false leave intents would fill the queues of the whole cluster with refutations.
        self.broadcast(QueueKind::OwnIntent, &message, Some(me), Origin::UNKNOWN);
        ltime
    }

    /// Applies a new leave intent on this node. Returns the message for the other members.
    pub(crate) fn declare_leave(&mut self, node: &[u8], prune: bool) -> Vec<u8> {
        let leave = Leave { ltime: self.member_clock.tick(), node, prune };
        self.leave_intent(&leave, false);
        encode(MessageKind::Leave, &leave)
    }

    fn buffer_intent(&mut self, node: &[u8], intent: Intent) -> bool {
        let is_new = self.intents.upsert(self.now, node, intent);
        if self.intents.bytes <= BYTES_MAX {
            return is_new;
        }
        self.intents.purge(|_| false);
        self.stats.dropped_intents += 1;
        let text = format_args!("too many intents about unknown members, dropped the oldest");
        self.notice(Severity::Warn, Topic::Limit, text);
        // The intent must not be gossiped on. Under such a load each intent would be dropped before its last
        // copy arrives, and would count as new again without end.
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    fn intent(kind: IntentKind, ltime: u64) -> Intent {
        Intent { kind, ltime, from_push_pull: false }
    }

    #[test]
    fn empty_buffer_has_no_intents() {
        let buffer = IntentBuffer::default();
        assert!(buffer.get(b"foo").is_none() && buffer.oldest().is_none());
    }

    #[test]
    fn later_intent_of_either_kind_replaces_the_earlier_one() {
        let mut buffer = IntentBuffer::default();
        assert!(buffer.upsert(Instant::ZERO, b"foo", intent(IntentKind::Join, 1)));
        assert!(buffer.upsert(Instant::ZERO, b"bar", intent(IntentKind::Leave, 2)));
        assert!(buffer.upsert(Instant::ZERO, b"baz", intent(IntentKind::Join, 3)));
        assert!(buffer.upsert(Instant::ZERO, b"bar", intent(IntentKind::Join, 4)));
        assert!(!buffer.upsert(Instant::ZERO, b"bar", intent(IntentKind::Join, 0)));
        assert!(!buffer.upsert(Instant::ZERO, b"bar", intent(IntentKind::Leave, 4)));
        assert_eq!(buffer.get(b"foo"), Some(&intent(IntentKind::Join, 1)));
        assert_eq!(buffer.get(b"bar"), Some(&intent(IntentKind::Join, 4)));
        assert_eq!(buffer.get(b"nope"), None);
    }

    #[test]
    fn leave_replaces_join_from_push_pull_of_the_same_time_once() {
        let mut buffer = IntentBuffer::default();
        buffer.upsert(Instant::ZERO, b"foo", Intent { from_push_pull: true, ..intent(IntentKind::Join, 7) });
        assert!(!buffer.upsert(Instant::ZERO, b"foo", intent(IntentKind::Join, 7)));
        assert!(buffer.upsert(Instant::ZERO, b"foo", intent(IntentKind::Leave, 7)));
        assert!(!buffer.upsert(Instant::ZERO, b"foo", intent(IntentKind::Leave, 7)));
    }

    #[test]
    fn only_intents_older_than_the_age_are_purged() {
        let mut buffer = IntentBuffer::default();
        let second = |s| Instant::ZERO + Duration::from_secs(s);
        for (name, at) in [("old", 0), ("edge", 4), ("new", 9)] {
            buffer.upsert(second(at), name.as_bytes(), intent(IntentKind::Join, 1));
        }
        buffer.purge(|at| at <= second(3));
        assert!(buffer.get(b"old").is_none());
        assert!(buffer.get(b"edge").is_some() && buffer.get(b"new").is_some());
        assert_eq!(buffer.oldest(), Some(second(4)));
    }

    #[test]
    fn full_buffer_drops_the_oldest_intent() {
        let mut buffer = IntentBuffer::default();
        let (at, leave) = (Instant::from_nanos, intent(IntentKind::Leave, 1));
        let mut kept = 0;
        while buffer.upsert(at(kept), format!("invented-{kept:08}").as_bytes(), leave)
            && buffer.bytes <= BYTES_MAX
        {
            kept += 1;
        }
        buffer.purge(|_| false);
        assert!(kept > 40_000 && buffer.bytes <= BYTES_MAX, "{kept}");
        assert!(buffer.get(format!("invented-{kept:08}").as_bytes()).is_some());
        assert!(buffer.get(b"invented-00000000").is_none() && buffer.get(b"invented-00000001").is_some());
        // An update makes an entry the newest one.
        assert!(buffer.upsert(at(kept + 1), b"invented-00000001", intent(IntentKind::Join, 2)));
        assert!(buffer.upsert(at(kept + 2), b"new-000000000000", leave) && buffer.bytes > BYTES_MAX);
        buffer.purge(|_| false);
        assert!(buffer.get(b"invented-00000001").is_some() && buffer.get(b"invented-00000002").is_none());
        buffer.purge(|_| true);
        assert_eq!((buffer.bytes, buffer.intents.len()), (0, 0));
    }

    #[test]
    fn join_replaces_leave_at_the_last_time_but_not_the_reverse() {
        let mut buffer = IntentBuffer::default();
        for (kind, want) in [
            (IntentKind::Leave, true),
            (IntentKind::Leave, false),
            (IntentKind::Join, true),
            (IntentKind::Leave, false),
            (IntentKind::Join, false),
        ] {
            assert_eq!(buffer.upsert(Instant::ZERO, b"foo", intent(kind, TRUSTED_MAX)), want);
        }
    }
}
