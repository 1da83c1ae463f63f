//! The broadcast queues of the Serf layer, and how they share a datagram. This node's own messages have
//! separate queues, so that a flood of forwarded messages does not displace them.

use crate::prelude::*;
use crate::serf::{Config, Serf};
use crate::swim::{
    Backlog, CommandId, FairScheduler, Name, Order, Origin, Recipient, Severity, Topic, TransmitQueue,
};

/// A queue with more messages is pruned at once, without waiting for the next periodic check. The limit is
/// far above that of the periodic check, because HashiCorp's Serf allows bursts between two checks.
const BURST_MAX: usize = 1 << 16;
/// A queue with more bytes than this drops an eighth of its messages. The limit has room for as many
/// full-size messages as the periodic check allows by default.
const BURST_BYTES_MAX: usize = 6 << 20;

/// Selects a queue, the most important one first. `Own` queues hold the messages of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display)]
pub(crate) enum QueueKind {
    #[display("Intent")]
    OwnIntent,
    Intent,
    #[display("Query")]
    OwnQuery,
    Query,
    #[display("Event")]
    OwnEvent,
    Event,
}

#[derive(Debug)]
pub(crate) struct Queues {
    queues: [TransmitQueue; 6],
    fair_share: FairScheduler<5>,
    /// Size of the longest message that fits in a datagram.
    pub(crate) room: usize,
}

impl Default for Queues {
    fn default() -> Self {
        use Order::{NewestFirst, OldestFirst};
        let orders = [NewestFirst, NewestFirst, OldestFirst, OldestFirst, OldestFirst, OldestFirst];
        Self { queues: orders.map(TransmitQueue::new), fair_share: FairScheduler::default(), room: 0 }
    }
}

impl Queues {
    pub(crate) fn len(&self, queue: QueueKind) -> usize {
        self.queues[queue as usize].len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.iter().all(TransmitQueue::is_empty)
    }

    /// Calls [`TransmitQueue::push`], and returns how many messages were dropped to make room.
    pub(crate) fn push(
        &mut self,
        queue: QueueKind,
        message: &[u8],
        subject: Option<Name>,
        origin: Origin,
        waiter: Option<CommandId>,
    ) -> usize {
        let queue = &mut self.queues[queue as usize];
        queue.push(message, subject, origin, waiter);
        let is_full = queue.backlog(0).bytes > BURST_BYTES_MAX;
        queue.prune(if is_full { queue.len() / 8 * 7 } else { BURST_MAX })
    }

    /// Fills a datagram for `to`. This node's own intents go first. The other queues share the remaining space. Each
    /// message uses its length and `overhead` bytes of `limit`. It is sent at most `transmissions` times.
    pub(crate) fn take(
        &mut self,
        to: Recipient,
        overhead: usize,
        mut limit: usize,
        transmissions: u32,
        put: &mut dyn FnMut(&[u8]),
    ) {
        let [own, others @ ..] = &mut self.queues;
        limit -= own.take(to, overhead, limit, transmissions, |message| put(message));
        if !to.counts {
            // A member that is considered dead only gets intents, which it needs to refute. If it was
            // restarted, the queued events and queries are older than its start.
            others[0].take(to, overhead, limit, transmissions, |message| put(message));
            return;
        }
        let waiting = others.each_ref().map(|queue| queue.backlog(overhead).in_phase(to.phase));
        self.fair_share.divide(limit, waiting, |index, room| {
            others[index].take(to, overhead, room, transmissions, |message| put(message))
        });
    }

    /// Size of all queued messages, with `overhead` bytes added to each.
    pub(crate) fn backlog(&self, overhead: usize) -> Backlog {
        self.queues.iter().fold(Backlog::default(), |all, queue| all.and(queue.backlog(overhead)))
    }

    /// Returns the waiters whose messages were sent often enough, or dropped, since the last call.
    pub(crate) fn finished(&mut self) -> Vec<CommandId> {
        // Commands only wait for messages of this queue.
        self.queues[QueueKind::OwnIntent as usize].finished().collect()
    }
}

impl Serf {
    /// Queues a message for gossip. One that does not fit in a datagram is dropped: it would stay queued forever.
    pub(crate) fn broadcast(&mut self, queue: QueueKind, bytes: &[u8], subject: Option<Name>, from: Origin) {
        if bytes.len() <= self.queues.room {
            let dropped = self.queues.push(queue, bytes, subject, from, None);
            return self.count_dropped(queue, dropped);
        }
        self.stats.dropped_broadcasts += 1;
        let len = bytes.len();
        let text = format_args!("{queue} of {len} bytes does not fit in a datagram and is not forwarded");
        self.notice(Severity::Warn, Topic::Limit, text);
    }

    pub(crate) fn count_dropped(&mut self, queue: QueueKind, dropped: usize) {
        if dropped > 0 {
            self.stats.dropped_broadcasts += dropped as u64;
            let text = format_args!("{queue} queue is full, dropped messages: {dropped}");
            self.notice(Severity::Warn, Topic::Limit, text);
        }
    }

    /// Logs a warning for long queues, and prunes those above the limit.
    pub(crate) fn check_queues(&mut self) {
        use QueueKind::{Event, Intent, OwnEvent, OwnQuery, Query};
        let Config { queue_depth_warning, max_queue_depth, min_queue_depth, .. } = self.config;
        let max = depth_max(self.table.len(), max_queue_depth, min_queue_depth);
        for queue in [Intent, OwnQuery, Query, OwnEvent, Event] {
            let depth = self.queues.len(queue);
            if depth >= queue_depth_warning {
                self.log(Severity::Warn, format_args!("{queue} queue depth: {depth}"));
            }
            let dropped = self.queues.queues[queue as usize].prune(max);
            self.count_dropped(queue, dropped);
        }
    }
}

/// Maximum queue length in a cluster of `members`. `max` and `min` are the configured limits.
fn depth_max(members: usize, max: usize, min: usize) -> usize {
    if min == 0 { max } else { min.max(members.saturating_mul(2)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn queues(room: usize) -> Queues {
        Queues { room, ..Queues::default() }
    }

    fn push(q: &mut Queues, queue: QueueKind, message: &[u8], waiter: Option<CommandId>) -> usize {
        q.push(queue, message, None, Origin::UNKNOWN, waiter)
    }

    fn take(q: &mut Queues, overhead: usize, limit: usize, transmissions: u32) -> Vec<Vec<u8>> {
        let mut got = vec![];
        q.take(Recipient::ANY, overhead, limit, transmissions, &mut |m| got.push(m.to_vec()));
        got
    }

    #[test]
    fn intents_precede_queries_and_queries_precede_events() {
        let mut q = queues(100);
        for (topic, message) in
            [(QueueKind::Event, b"eee"), (QueueKind::Query, b"qqq"), (QueueKind::Intent, b"iii")]
        {
            assert_eq!(push(&mut q, topic, message, None), 0);
        }
        push(&mut q, QueueKind::OwnIntent, b"o", None);
        assert_eq!(take(&mut q, 3, 4, 2), [b"o".to_vec()]);
        assert_eq!(take(&mut q, 3, 22, 1), ["o", "iii", "qqq", "eee"].map(|m| m.as_bytes().to_vec()));
        assert!(q.is_empty());
    }

    #[test]
    fn own_intents_go_first_and_other_queues_share_a_full_datagram() {
        let mut q = queues(100);
        push(&mut q, QueueKind::OwnIntent, &[0; 7], None);
        for _ in 0..100 {
            for (topic, byte) in [(QueueKind::Intent, 1), (QueueKind::Query, 2), (QueueKind::Event, 3)] {
                push(&mut q, topic, &[byte; 7], None);
            }
        }
        for _ in 0..10 {
            let mut got: Vec<u8> = take(&mut q, 3, 100, 99).iter().map(|m| m[0]).collect();
            got.sort_unstable();
            assert_eq!(got, [0, 1, 1, 1, 2, 2, 2, 3, 3, 3]);
        }
        assert_eq!(q.backlog(3), Backlog { bytes: 3010, urgent: 3010, next: 10 });
    }

    #[test]
    fn member_taken_for_dead_gets_intents_only() {
        let mut q = queues(100);
        for (topic, message) in
            [(QueueKind::Event, b"eee"), (QueueKind::Query, b"qqq"), (QueueKind::Intent, b"iii")]
        {
            push(&mut q, topic, message, None);
        }
        let dead = Recipient { counts: false, ..Recipient::ANY };
        let mut got = Vec::new();
        q.take(dead, 0, 99, 9, &mut |message| got.push(message.to_vec()));
        assert_eq!(got, [b"iii"]);
    }

    #[test]
    fn waiter_is_returned_once_when_its_message_is_sent_or_dropped() {
        let mut q = queues(100);
        push(&mut q, QueueKind::OwnIntent, b"a", Some(CommandId(1)));
        push(&mut q, QueueKind::OwnIntent, b"b", Some(CommandId(2)));
        push(&mut q, QueueKind::OwnIntent, b"c", None);
        assert_eq!(q.queues[QueueKind::OwnIntent as usize].prune(2), 1);
        assert_eq!(q.finished(), [CommandId(1)]);
        take(&mut q, 3, 100, 2);
        assert_eq!(q.finished(), []);
        take(&mut q, 3, 100, 2);
        assert_eq!(q.finished(), [CommandId(2)]);
        assert_eq!(q.finished(), []);
    }

    #[test]
    fn queue_limit_is_fixed_or_grows_with_the_cluster() {
        for (members, max, min, want) in [(1, 4096, 0, 4096), (100, 4096, 1024, 1024), (100, 4096, 16, 200)] {
            assert_eq!(depth_max(members, max, min), want);
        }
        assert_eq!(depth_max(101, 4096, 16), 202);
    }

    #[test]
    fn queue_of_long_messages_is_pruned_by_bytes() {
        let mut q = queues(2000);
        for _ in 0..20_000 {
            push(&mut q, QueueKind::Event, &[0; 1000], None);
            assert!(q.backlog(0).bytes <= BURST_BYTES_MAX);
        }
        assert!(q.len(QueueKind::Event) > 3000);
    }

    #[test]
    fn own_messages_are_sent_during_a_flood_of_others() {
        let mut q = queues(100);
        push(&mut q, QueueKind::OwnEvent, b"ours", None);
        for _ in 0..1000 {
            push(&mut q, QueueKind::Event, &[7; 90], None);
        }
        assert!(take(&mut q, 3, 1000, 1).contains(&b"ours".to_vec()));
    }

    #[test]
    fn burst_is_pruned_at_once() {
        let mut q = queues(100);
        for _ in 0..BURST_MAX {
            assert_eq!(push(&mut q, QueueKind::Query, b"x", None), 0);
        }
        assert_eq!(push(&mut q, QueueKind::Query, b"x", None), 1);
        assert_eq!(q.len(QueueKind::Query), BURST_MAX);
    }
}
