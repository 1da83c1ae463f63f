//! The broadcast queues of the Serf layer, and how they share a datagram. This node's own messages have
//! separate queues, so that a flood of forwarded messages does not displace them.

use alloc::vec::Vec;

use derive_more::Display;

use crate::swim::{
    Backlog, CommandId, FairScheduler, Instant, Name, Order, Origin, Recipient, TransmitQueue,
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

impl QueueKind {
    const ALL: [Self; 6] =
        [Self::OwnIntent, Self::Intent, Self::OwnQuery, Self::Query, Self::OwnEvent, Self::Event];

    /// Events and queries get no late retransmissions, because a late copy could run their handlers again.
    fn new_queue(self) -> TransmitQueue {
        match self {
            Self::OwnIntent | Self::Intent => TransmitQueue::new(Order::NewestFirst),
            Self::OwnQuery | Self::Query | Self::OwnEvent | Self::Event => {
                TransmitQueue::without_repairs(Order::OldestFirst)
            }
        }
    }
}

#[derive(Debug)]
pub(crate) struct Queues {
    /// Indexed by [`QueueKind`].
    queues: [TransmitQueue; 6],
    /// Divides a datagram among all queues but the first.
    fair_share: FairScheduler<5>,
    room: usize,
    next_check: Option<Instant>,
}

impl Default for Queues {
    fn default() -> Self {
        Self {
            queues: QueueKind::ALL.map(QueueKind::new_queue),
            fair_share: FairScheduler::default(),
            room: 0,
            next_check: None,
        }
    }
}

impl Queues {
    /// Size of the longest message that fits in a datagram.
    pub(crate) fn room(&self) -> usize {
        self.room
    }

    pub(crate) fn set_room(&mut self, room: usize) {
        self.room = room;
    }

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
        let kept_max = if is_full { queue.len() / 8 * 7 } else { BURST_MAX };
        queue.prune(kept_max)
    }

    /// Shortens a queue to `max` messages, and returns how many were dropped.
    pub(crate) fn prune(&mut self, queue: QueueKind, max: usize) -> usize {
        self.queues[queue as usize].prune(max)
    }

    /// Fills a datagram for `to`. This node's own intents go first. The other queues share the remaining
    /// space. Each message uses its length and `overhead` bytes of `limit`. It is sent at most
    /// `transmissions` times.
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
            let [intents, ..] = others;
            intents.take(to, overhead, limit, transmissions, |message| put(message));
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

    /// The next check of the queue lengths. None while the queues are empty.
    pub(crate) fn next_check(&self) -> Option<Instant> {
        self.next_check
    }

    /// Schedules a check, unless one is scheduled. Cancels it if the queues are empty.
    pub(crate) fn schedule_check(&mut self, at: Instant) {
        if self.is_empty() {
            self.next_check = None;
        } else {
            self.next_check.get_or_insert(at);
        }
    }

    /// Removes the scheduled check if it is due. Returns whether it was.
    pub(crate) fn begin_check(&mut self, now: Instant) -> bool {
        self.next_check.take_if(|at| *at <= now).is_some()
    }
}

/// Maximum queue length in a cluster of `members`. `max` and `min` are the configured limits.
pub(crate) fn depth_max(members: usize, max: usize, min: usize) -> usize {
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
        assert_eq!(q.prune(QueueKind::OwnIntent, 2), 1);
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
    fn check_is_scheduled_only_while_messages_are_queued() {
        let mut q = queues(100);
        let first = Instant::from_nanos(5);
        q.schedule_check(first);
        assert_eq!(q.next_check(), None);

        push(&mut q, QueueKind::Event, b"e", None);
        q.schedule_check(first);
        q.schedule_check(Instant::from_nanos(9));
        assert!(!q.begin_check(Instant::ZERO));
        assert!(q.begin_check(first));
        assert_eq!(q.next_check(), None);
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
