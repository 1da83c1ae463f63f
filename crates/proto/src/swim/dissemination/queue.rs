//! The broadcast queue, which decides what goes into the next datagram, and when a message has been sent
//! often enough.
//!
//! Gossip has no acknowledgement from the whole cluster, so each node passes a message on a limited number of
//! times, and then drops it. The gossip layer queues its messages here, and the layer above uses the same
//! type for its own.
//!
//! A message goes through two phases. At first it is *urgent*, and should spread as fast as possible. An
//! urgent round has a few recipients, and the place of each in that round is a [lane](Lane). Datagrams can be
//! full, so a message remembers the lanes on which it has travelled, and the next round sends it on the rest.
//! It stays urgent until it has been on each of its lanes, or until other recipients have got
//! [`urgent_transmissions`] of it. Its remaining transmissions are *repairs*: they make up for lost
//! datagrams, and come after all urgent messages.
//!
//! A transmission is wasted on a peer that already has the message. So a message isn't piggybacked twice in a
//! row to the same peer, and only goes back to the peer that it came from as an *echo*, which shows that it
//! has arrived (`repeats.rs`). Skipped sends don't count as transmissions. If no other peer is left, the
//! message is finished.
//!
//! A message may have a *subject*, such as the member that it is about, and a newer message with that subject
//! replaces it. It may also have a *waiter*, which is a command that completes when the urgent transmissions
//! are done.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;
use core::ops::Bound;

use slab::Slab;
use zeroize::Zeroizing;

use crate::swim::broadcast::{Backlog, Lane, Phase, Recipient};
use crate::swim::command::CommandId;
use crate::swim::identity::Name;
use crate::swim::limits::RECOUNT_MAX;
use crate::swim::origin::Origin;

/// Which message is sent first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Order {
    /// The message with the fewest transmissions, then the newest. Membership changes do not wait for older
    /// ones.
    #[default]
    NewestFirst,
    /// The oldest message until its urgent transmissions are done, then the newest. Receivers reject events
    /// whose Lamport time is far behind the latest one. So a new event must not overtake old ones, and old
    /// ones are repaired last.
    OldestFirst,
}

/// The position of a message in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The number of transmissions; 0 for urgent messages with [`Order::OldestFirst`], and for those that have begun
    /// their lanes. [`REPAIR`] is added after the urgent phase.
    tier: u32,
    age: u64,
    /// The index of the message in [`TransmitQueue::entries`].
    index: u32,
}

/// The tier of the first message without urgent transmissions.
const REPAIR: u32 = 1 << 31;

/// Maximum number of messages skipped per datagram because they came from the recipient. Without a limit, a
/// peer that sent thousands of messages would make each ack to its pings expensive.
const SKIPPED_MAX: usize = 256;
/// Maximum number of messages skipped per datagram because they do not fit.
const MISFITS_MAX: usize = 8;
/// The most entries for which an empty queue keeps its memory.
const ENTRIES_KEPT: usize = 8;

#[derive(Debug, Clone)]
struct Entry {
    /// Later messages have higher ids.
    id: u64,
    /// Zeroed when dropped, because a message may contain encryption keys of the cluster.
    bytes: Zeroizing<Box<[u8]>>,
    /// Number of transmissions so far.
    sent: u32,
    /// Whether urgent transmissions are left.
    is_urgent: bool,
    /// One bit for each lane on which the message has travelled.
    done_lanes: u64,
    /// Whether a newer message has taken its subject. It needs no repairs then.
    is_detached: bool,
    subject: Option<Name>,
    waiter: Option<CommandId>,
    /// The peer that the message came from.
    origin: Origin,
    /// The last recipient, if the message was piggybacked ([`Recipient::piggybacked`]).
    piggybacked_to: Origin,
}

impl Entry {
    fn came_from(&self, to: &Recipient) -> bool {
        to.peer != Origin::UNKNOWN && self.origin == to.peer
    }

    /// Whether the message is skipped for this recipient, because another peer can take it.
    fn is_skipped(&self, to: &Recipient) -> bool {
        if let Some(lane) = to.lane.filter(|_| self.is_urgent) {
            let open = self.open_lanes(lane);
            return lane.index.is_some_and(|index| open != 0 && open & (1 << index) == 0);
        }

        // The origin does not need the message either.
        let others = to.others.saturating_sub(usize::from(self.origin != Origin::UNKNOWN));
        let just_sent = to.peer != Origin::UNKNOWN && self.piggybacked_to == to.peer && others > 0;
        just_sent || (self.came_from(to) && to.others > 0)
    }

    /// One bit for each lane on which it has yet to travel. There may be none if the number of lanes has just fallen.
    fn open_lanes(&self, lane: Lane) -> u64 {
        let count = if self.origin == Origin::UNKNOWN { lane.own } else { lane.forwarded };
        ((1 << count) - 1) & !self.done_lanes
    }
}

/// A message that was selected for a datagram.
#[derive(Debug, Clone, Copy)]
struct Selected {
    index: u32,
    /// False if the message came from the recipient. Its lane still counts as done, and the message is
    /// finished if there is no other peer.
    is_sent: bool,
}

/// A broadcast queue. It sends each message a limited number of times, new messages in quick succession.
///
/// ```
/// use serfdom_proto::swim::{Order, Origin, Recipient, TransmitQueue};
///
/// let mut queue = TransmitQueue::new(Order::NewestFirst);
/// queue.push(b"news", None, Origin::UNKNOWN, None);
///
/// let mut sent = 0;
/// while !queue.is_empty() {
///     queue.take(Recipient::ANY, 2, 1400, 3, |_message| sent += 1);
/// }
/// assert_eq!(sent, 3);
/// ```
#[derive(Debug, Clone, Default)]
pub struct TransmitQueue {
    order: Order,
    /// Whether a message ends with its urgent transmissions.
    skips_repairs: bool,
    /// The messages. `ranks` holds only their indexes, because a rank changes with each transmission.
    entries: Slab<Entry>,
    ranks: BTreeSet<Rank>,
    /// Not a hash table: attackers could choose names that collide.
    by_subject: BTreeMap<Name, u32>,
    next_id: u64,
    /// Total length of all messages.
    bytes: usize,
    /// Number and total length of the messages with urgent transmissions left.
    urgent: usize,
    urgent_bytes: usize,
    finished: Vec<CommandId>,
    /// The messages of one datagram. Kept to reuse its memory.
    selected: Vec<Selected>,
}

/// The number of transmissions of each message in a cluster of `n` nodes: `mult` × ⌈log₁₀(n + 1)⌉.
pub fn retransmit_limit(mult: u32, n: usize) -> u32 {
    mult.saturating_mul(n.checked_ilog10().map_or(0, |log| log + 1))
}

/// How many of a message's transmissions are urgent: three quarters, rounded up.
pub fn urgent_transmissions(transmissions: u32) -> u32 {
    transmissions - transmissions / 4
}

impl TransmitQueue {
    /// Creates an empty queue.
    pub fn new(order: Order) -> Self {
        Self { order, ..Self::default() }
    }

    /// Creates an empty queue whose messages end with their urgent transmissions.
    pub(crate) fn without_repairs(order: Order) -> Self {
        Self { order, skips_repairs: true, ..Self::default() }
    }

    /// The number of queued messages.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The size of the queued messages, with `overhead` bytes for each.
    pub fn backlog(&self, overhead: usize) -> Backlog {
        let next = self.ranks.first().map_or(0, |rank| self.entry(rank.index).bytes.len() + overhead);
        let urgent = self.urgent_bytes + self.urgent * overhead;
        Backlog { bytes: self.bytes + self.len() * overhead, urgent, next }
    }

    /// Queues a message that came `from` a peer. It replaces the message of the same subject, which is then
    /// finished. [`TransmitQueue::finished`] returns `waiter` when the urgent transmissions are done, or when
    /// the message is replaced or dropped.
    pub fn push(&mut self, bytes: &[u8], subject: Option<Name>, from: Origin, waiter: Option<CommandId>) {
        if let Some(subject) = &subject {
            self.withdraw(subject, None);
            self.by_subject.insert(subject.clone(), self.entries.vacant_key() as u32);
        }

        self.bytes += bytes.len();
        self.next_id += 1;
        let index = self.entries.insert(Entry {
            id: self.next_id,
            bytes: Zeroizing::new(bytes.into()),
            sent: 0,
            is_urgent: true,
            done_lanes: 0,
            is_detached: false,
            subject,
            waiter,
            origin: from,
            piggybacked_to: Origin::UNKNOWN,
        });
        self.link(index as u32);
    }

    /// Removes the message of a subject. Its waiter and `waiter` are finished.
    pub fn withdraw(&mut self, subject: &Name, waiter: Option<CommandId>) {
        if let Some(&index) = self.by_subject.get(subject) {
            self.finish(index);
        }
        self.finished.extend(waiter);
    }

    /// Lets the message of a subject complete its lanes, although the next message of that subject would replace it.
    pub(crate) fn detach(&mut self, subject: &Name) {
        if let Some(&index) = self.by_subject.get(subject)
            && let entry @ Entry { is_urgent: true, .. } = &mut self.entries[index as usize]
        {
            (entry.subject, entry.is_detached) = (None, true);
            self.by_subject.remove(subject);
        }
    }

    /// Passes the messages for one datagram to `put`, and returns the number of bytes used. Each message
    /// costs its length and `overhead` bytes of `limit`. `transmissions` is the limit of transmissions of
    /// each message.
    ///
    /// Messages that came from `to` are skipped, or finished if there is no other peer. Transmissions to dead
    /// members count only for messages with a waiter, so that no command waits for dead members
    /// ([`Recipient::counts`]).
    pub fn take(
        &mut self,
        to: Recipient,
        overhead: usize,
        limit: usize,
        transmissions: u32,
        put: impl FnMut(&[u8]),
    ) -> usize {
        let mut selected = mem::take(&mut self.selected);
        let used = self.select(&to, overhead, limit, &mut selected);

        let sent = selected.iter().filter(|message| message.is_sent);
        let sent = sent.map(|message| &self.entry(message.index).bytes[..]);
        // Receivers process the user messages of a datagram last to first, so the oldest one goes to its end.
        if self.order == Order::OldestFirst {
            sent.rev().for_each(put);
        } else {
            sent.for_each(put);
        }

        for message in selected.drain(..) {
            self.count_transmission(message, &to, transmissions);
        }
        self.selected = selected;
        used
    }

    /// Appends the messages for one datagram to `selected`. Returns the number of bytes that they use.
    fn select(&self, to: &Recipient, overhead: usize, limit: usize, selected: &mut Vec<Selected>) -> usize {
        let first_repair = Rank { tier: REPAIR, age: 0, index: 0 };
        let start =
            if to.phase == Some(Phase::Repair) { Bound::Included(&first_repair) } else { Bound::Unbounded };
        let is_in_phase = |rank: &&Rank| to.phase != Some(Phase::Urgent) || **rank < first_repair;

        let mut room = limit;
        let mut skipped = 0;
        let mut misfits = 0;
        for &Rank { index, .. } in self.ranks.range((start, Bound::Unbounded)).take_while(is_in_phase) {
            if room <= overhead || misfits == MISFITS_MAX || skipped == SKIPPED_MAX {
                break;
            }

            let entry = self.entry(index);
            let cost = overhead + entry.bytes.len();
            if cost > room {
                misfits += 1;
            } else if entry.is_skipped(to) {
                skipped += 1;
            } else if entry.came_from(to) && !to.lane.is_some_and(|lane| lane.is_echo && entry.is_urgent) {
                selected.push(Selected { index, is_sent: false });
            } else {
                room -= cost;
                selected.push(Selected { index, is_sent: true });
            }
        }
        limit - room
    }

    /// Counts a transmission of a message, and finishes the message after its last one.
    fn count_transmission(&mut self, message: Selected, to: &Recipient, transmissions: u32) {
        if !message.is_sent && to.others == 0 {
            return self.finish(message.index);
        }
        if let Some(lane) = to.lane.filter(|_| self.entry(message.index).is_urgent) {
            let counts = !self.entry(message.index).came_from(to);
            return self.complete_lane(message.index, lane, counts, transmissions);
        }

        let entry = &mut self.entries[message.index as usize];
        if !to.counts && entry.waiter.is_none() {
            return;
        }

        entry.piggybacked_to = if to.piggybacked { to.peer } else { Origin::UNKNOWN };
        let sent = entry.sent + 1;
        let limit = if self.skips_repairs { urgent_transmissions(transmissions) } else { transmissions };
        if sent < limit {
            self.set_sent(message.index, sent, transmissions);
        } else {
            self.finish(message.index);
        }
    }

    /// Records that an urgent message has travelled on a lane. Its last lane ends the urgent phase. `counts`
    /// is false for the lane to the peer that the message came from, which uses up no transmission. A message
    /// that starts at this node travels on all its lanes, even beyond its limit of transmissions.
    fn complete_lane(&mut self, index: u32, lane: Lane, counts: bool, transmissions: u32) {
        let Some(number) = lane.index else { return };
        self.unlink(index);

        let entry = &mut self.entries[index as usize];
        entry.sent += u32::from(counts);
        entry.done_lanes |= 1 << number;
        if entry.open_lanes(lane) == 0 {
            // No peer has this node's own message yet, so it repeats its lanes until its urgent sends are used up.
            entry.done_lanes = 0;
            entry.is_urgent =
                entry.origin == Origin::UNKNOWN && entry.sent < urgent_transmissions(transmissions);
        }
        if !entry.is_urgent {
            self.finished.extend(entry.waiter.take());
        }

        let has_repairs = !self.skips_repairs && !entry.is_detached;
        let has_own_lanes = entry.is_urgent && entry.origin == Origin::UNKNOWN;
        let is_finished =
            !has_own_lanes && (entry.sent >= transmissions || !(entry.is_urgent || has_repairs));
        self.link(index);
        if is_finished {
            self.finish(index);
        }
    }

    /// Ends the urgent phase of all messages, except for the one about `subject`. Their urgent transmissions,
    /// out of `transmissions`, count as made.
    pub fn end_urgent_phase(&mut self, subject: &Name, transmissions: u32) {
        let urgent = self.indexes().take_while(|index| self.entry(*index).is_urgent);
        let others: Vec<u32> =
            urgent.filter(|index| self.entry(*index).subject.as_ref() != Some(subject)).collect();
        for index in others {
            self.set_sent(index, urgent_transmissions(transmissions), transmissions);
        }
    }

    /// Drops the messages that would be sent last, until at most `max` are left. Returns the number of
    /// dropped messages.
    pub fn prune(&mut self, max: usize) -> usize {
        let excess = self.len().saturating_sub(max);
        let last = self.indexes().rev().take(excess).collect();
        self.finish_all(last)
    }

    /// Drops the messages that are longer than `max` bytes. Returns the number of dropped messages.
    pub fn drop_longer(&mut self, max: usize) -> usize {
        let longer = self.indexes().filter(|index| self.entry(*index).bytes.len() > max).collect();
        self.finish_all(longer)
    }

    /// Removes and returns the waiters whose messages are finished.
    pub fn finished(&mut self) -> impl Iterator<Item = CommandId> {
        self.finished.drain(..)
    }

    fn entry(&self, index: u32) -> &Entry {
        &self.entries[index as usize]
    }

    /// The indexes of the messages, in the order in which they are sent.
    fn indexes(&self) -> impl DoubleEndedIterator<Item = u32> {
        self.ranks.iter().map(|rank| rank.index)
    }

    fn rank(&self, index: u32) -> Rank {
        let &Entry { id, sent, is_urgent, done_lanes, .. } = self.entry(index);
        match self.order {
            Order::OldestFirst if is_urgent => Rank { tier: 0, age: id, index },
            Order::NewestFirst if is_urgent && done_lanes != 0 => Rank { tier: 0, age: !id, index },
            Order::NewestFirst if is_urgent => Rank { tier: sent, age: !id, index },
            _ => Rank { tier: REPAIR.saturating_add(sent), age: !id, index },
        }
    }

    /// Adds a message to the order and to the urgent backlog. [`TransmitQueue::unlink`] reverts that.
    fn link(&mut self, index: u32) {
        self.ranks.insert(self.rank(index));
        if self.entry(index).is_urgent {
            self.urgent += 1;
            self.urgent_bytes += self.entry(index).bytes.len();
        }
    }

    fn unlink(&mut self, index: u32) {
        let was_linked = self.ranks.remove(&self.rank(index));
        debug_assert!(was_linked, "the rank of a linked message must not change");
        if self.entry(index).is_urgent {
            self.urgent -= 1;
            self.urgent_bytes -= self.entry(index).bytes.len();
        }
    }

    /// Records that a message was `sent` this often, out of `transmissions`. The end of the urgent phase
    /// finishes its waiter.
    fn set_sent(&mut self, index: u32, sent: u32, transmissions: u32) {
        self.unlink(index);

        let entry = &mut self.entries[index as usize];
        entry.sent = sent;
        if sent >= urgent_transmissions(transmissions) {
            entry.is_urgent = false;
        }
        if !entry.is_urgent {
            self.finished.extend(entry.waiter.take());
        }

        self.link(index);
    }

    /// Removes a message and finishes its waiter.
    fn finish(&mut self, index: u32) {
        self.unlink(index);
        let entry = self.entries.remove(index as usize);
        self.bytes -= entry.bytes.len();
        self.finished.extend(entry.waiter);
        if let Some(subject) = &entry.subject {
            self.by_subject.remove(subject);
        }

        if self.entries.is_empty() && self.entries.capacity() > ENTRIES_KEPT {
            self.entries = Slab::new();
        }
        self.assert_consistent();
    }

    fn finish_all(&mut self, indexes: Vec<u32>) -> usize {
        for index in &indexes {
            self.finish(*index);
        }
        indexes.len()
    }

    /// In a debug build, checks that the counters and the indexes match the messages.
    fn assert_consistent(&self) {
        debug_assert_eq!(self.ranks.len(), self.len(), "each message must have one rank");
        if !cfg!(debug_assertions) || self.len() > RECOUNT_MAX {
            return;
        }

        // The slab may have many more vacant entries than messages, so this follows the ranks.
        let (mut bytes, mut urgent, mut urgent_bytes, mut subjects) = (0, 0, 0, 0);
        for entry in self.indexes().map(|index| self.entry(index)) {
            bytes += entry.bytes.len();
            subjects += usize::from(entry.subject.is_some());
            if entry.is_urgent {
                urgent += 1;
                urgent_bytes += entry.bytes.len();
            }
        }
        debug_assert_eq!(self.bytes, bytes, "the byte count must match the messages");
        debug_assert_eq!(self.urgent, urgent, "the urgent count must match the messages");
        debug_assert_eq!(self.urgent_bytes, urgent_bytes, "the urgent bytes must match the messages");
        debug_assert_eq!(self.by_subject.len(), subjects, "each subject must have one message");
    }
}

#[cfg(test)]
mod tests {
    use alloc::{format, vec};

    use super::*;
    use crate::swim::rng::Rng;

    fn text(s: &str) -> &[u8] {
        s.as_bytes()
    }

    fn take(q: &mut TransmitQueue, overhead: usize, limit: usize, times: u32) -> Vec<Vec<u8>> {
        let mut got = vec![];
        q.take(Recipient::ANY, overhead, limit, times, |m| got.push(m.to_vec()));
        got
    }

    #[test]
    fn replaced_message_of_a_subject_is_finished() {
        let mut q = TransmitQueue::default();
        q.push(text("a"), Some("n".into()), Origin::UNKNOWN, Some(CommandId(1)));
        q.push(text("b"), Some("other".into()), Origin::UNKNOWN, None);
        q.push(text("c"), Some("n".into()), Origin::UNKNOWN, None);
        assert_eq!(q.len(), 2);
        assert_eq!(q.finished().collect::<Vec<_>>(), [CommandId(1)]);
        assert_eq!(take(&mut q, 2, 100, 9), [b"c".to_vec(), b"b".to_vec()]);
    }

    #[test]
    fn newest_message_with_the_fewest_transmissions_is_taken_first() {
        let mut q = TransmitQueue::default();
        for m in ["oldest", "old", "newest"] {
            q.push(text(m), None, Origin::UNKNOWN, None);
        }
        assert_eq!(take(&mut q, 0, 6, 3), [b"newest".to_vec()]);
        assert_eq!(take(&mut q, 0, 100, 3), [b"old".to_vec(), b"oldest".to_vec(), b"newest".to_vec()]);
    }

    #[test]
    fn oldest_message_is_taken_first_until_its_urgent_transmissions_are_done() {
        let mut q = TransmitQueue::new(Order::OldestFirst);
        for m in ["1", "2", "3"] {
            q.push(text(m), None, Origin::UNKNOWN, None);
        }
        let taken: Vec<u8> = (0..12).map(|_| take(&mut q, 0, 1, 4)[0][0]).collect();
        // Three of four transmissions are urgent.
        assert_eq!(taken, *b"111222333321");
        assert!(q.is_empty());
    }

    #[test]
    fn oldest_message_is_at_the_end_of_the_datagram() {
        let mut q = TransmitQueue::new(Order::OldestFirst);
        for m in ["1", "2", "3", "4"] {
            q.push(text(m), None, Origin::UNKNOWN, None);
        }
        assert_eq!(take(&mut q, 0, 3, 4), [b"3", b"2", b"1"]);
    }

    fn take_on_lane(q: &mut TransmitQueue, index: Option<usize>, peer: Origin, limit: usize) -> Vec<u8> {
        let lane = Some(Lane { index, forwarded: 3, own: 5, is_echo: false });
        let to = Recipient { peer, phase: Some(Phase::Urgent), lane, ..Recipient::ANY };
        let mut got = vec![];
        q.take(to, 0, limit, 6, |m| got.push(m[0]));
        got
    }

    #[test]
    fn each_message_travels_once_on_each_of_its_lanes_although_datagrams_are_full() {
        for order in [Order::NewestFirst, Order::OldestFirst] {
            let mut q = TransmitQueue::new(order);
            for (m, origin) in [("a", Origin(1)), ("b", Origin(1)), ("c", Origin::UNKNOWN), ("d", Origin(1))]
            {
                q.push(text(m), None, origin, None);
            }

            let mut lanes = vec![vec![]; 5];
            while q.backlog(0).urgent > 0 {
                for (index, got) in lanes.iter_mut().enumerate() {
                    got.extend(take_on_lane(&mut q, Some(index), Origin(2), 1 + index % 2));
                }
            }

            lanes.iter_mut().for_each(|got| got.sort_unstable());
            assert_eq!(lanes, [&b"abcd"[..], b"abcd", b"abcd", b"c", b"c"]);
            assert_eq!(q.len(), 4, "the repairs are left");
        }
    }

    #[test]
    fn origin_completes_its_lane_unsent_and_a_copy_completes_none() {
        let mut q = TransmitQueue::default();
        q.push(text("a"), None, Origin(1), None);

        for _ in 0..10 {
            assert_eq!(take_on_lane(&mut q, None, Origin(9), 9), b"a");
        }
        assert_eq!(take_on_lane(&mut q, Some(0), Origin(1), 9), b"");
        assert_eq!(take_on_lane(&mut q, Some(1), Origin(2), 9), b"a");
        assert_eq!(take_on_lane(&mut q, Some(2), Origin(3), 9), b"a");
        assert_eq!(q.backlog(0).urgent, 0);
    }

    #[test]
    fn urgent_round_leaves_the_last_quarter_of_transmissions() {
        for (order, transmissions, urgent) in
            [(Order::NewestFirst, 1, 1), (Order::NewestFirst, 8, 6), (Order::OldestFirst, 12, 9)]
        {
            let mut q = TransmitQueue::new(order);
            q.push(text("x"), None, Origin::UNKNOWN, Some(CommandId(1)));
            let to = Recipient { phase: Some(Phase::Urgent), ..Recipient::ANY };
            let mut sent = 0;
            while q.backlog(1).urgent > 0 {
                assert!(q.finished.is_empty());
                q.take(to, 0, 9, transmissions, |_| sent += 1);
            }
            q.take(to, 0, 9, transmissions, |_| sent += 1);
            assert_eq!((sent, q.finished().collect::<Vec<_>>()), (urgent, vec![CommandId(1)]));
            assert_eq!(q.len(), usize::from(urgent < transmissions));
        }
    }

    #[test]
    fn repair_round_leaves_urgent_messages_alone() {
        for order in [Order::NewestFirst, Order::OldestFirst] {
            let mut q = TransmitQueue::new(order);
            q.push(text("a"), None, Origin::UNKNOWN, None);
            (0..3).for_each(|_| assert_eq!(take(&mut q, 0, 1, 4).len(), 1));
            q.push(text("b"), None, Origin::UNKNOWN, None);
            let mut sent = Vec::new();
            for phase in [Phase::Repair, Phase::Urgent] {
                let to = Recipient { phase: Some(phase), ..Recipient::ANY };
                q.take(to, 0, 9, 4, |m| sent.push(m.to_vec()));
            }
            assert_eq!(sent, [b"a", b"b"]);
        }
    }

    #[test]
    fn any_number_of_transmissions_keeps_the_order() {
        let mut q = TransmitQueue::default();
        q.push(text("a"), Some("a".into()), Origin::UNKNOWN, None);
        q.end_urgent_phase(&"other".into(), u32::MAX);
        q.push(text("b"), Some("b".into()), Origin::UNKNOWN, None);
        assert_eq!(take(&mut q, 0, 1, u32::MAX), [b"b"]);
    }

    #[test]
    fn ended_urgent_phase_leaves_one_subject_urgent() {
        let mut q = TransmitQueue::default();
        for (subject, waiter) in [("a", Some(CommandId(1))), ("b", None), ("c", None)] {
            q.push(text(subject), Some(subject.into()), Origin::UNKNOWN, waiter);
        }
        q.end_urgent_phase(&"b".into(), 4);
        assert_eq!((q.len(), q.backlog(0).urgent), (3, 1));
        assert_eq!(q.finished().collect::<Vec<_>>(), [CommandId(1)]);
        let sent = |q: &mut TransmitQueue| take(q, 0, 1, 4).concat();
        let sent: Vec<u8> = (0..6).flat_map(|_| sent(&mut q)).collect();
        assert_eq!(sent, *b"bbbcba", "each has one transmission left after the urgent ones");
        assert!(q.is_empty() && q.by_subject.is_empty());
    }

    #[test]
    fn messages_that_do_not_fit_are_skipped() {
        let mut q = TransmitQueue::default();
        for m in ["a", "too long", "b"] {
            q.push(text(m), None, Origin::UNKNOWN, None);
        }
        assert_eq!(take(&mut q, 0, 7, 3), [b"b".to_vec(), b"a".to_vec()]);
    }

    #[test]
    fn limit_of_a_datagram_includes_overhead() {
        for (overhead, want) in [(2, 4), (3, 3)] {
            let mut q = TransmitQueue::default();
            for i in 0..4 {
                q.push(text(&format!("message-number-00{i}")), None, Origin::UNKNOWN, None);
            }
            assert_eq!(q.indexes().next().map(|index| q.entry(index).bytes.len()), Some(18));
            assert_eq!(take(&mut q, overhead, 80, 10).len(), want);
        }
    }

    #[test]
    fn message_replaces_only_those_of_its_subject() {
        let mut q = TransmitQueue::default();
        q.push(text("a1"), Some("a".into()), Origin::UNKNOWN, None);
        q.push(text("b1"), Some("b".into()), Origin::UNKNOWN, None);
        q.push(text("a2"), Some("a".into()), Origin::UNKNOWN, None);
        assert_eq!(q.len(), 2);
        assert_eq!(take(&mut q, 0, 2, 9), [b"a2".to_vec()], "the newest first, unchanged");
        q.push(text("b2"), Some("b".into()), Origin::UNKNOWN, None);
        assert_eq!(take(&mut q, 0, 9, 9), [b"b2".to_vec(), b"a2".to_vec()]);
        q.push(text("a3"), Some("a".into()), Origin::UNKNOWN, None);
        assert_eq!(q.len(), 2, "also when it was sent before");
        q.withdraw(&"a".into(), Some(CommandId(5)));
        assert_eq!((q.len(), q.finished().collect::<Vec<_>>()), (1, vec![CommandId(5)]));
        q.withdraw(&"a".into(), None);
        assert_eq!(q.len(), 1);
    }

    #[test]
    fn messages_are_ordered_by_transmissions() {
        let mut q = TransmitQueue::default();
        for (sent, m) in [(0, "x"), (10, "y"), (3, "z"), (4, "w"), (7, "v")] {
            q.push(text(m), None, Origin::UNKNOWN, None);
            let newest = q.indexes().next().unwrap();
            q.set_sent(newest, sent + 100, 1000);
        }
        let got = take(&mut q, 0, 100, 1000);
        assert_eq!(got, [b"x", b"z", b"w", b"v", b"y"].map(|m| m.to_vec()));
    }

    #[test]
    fn each_message_is_sent_as_often_as_allowed() {
        let mut q = TransmitQueue::default();
        let mut rng = Rng::from_seed([3; 32]);
        let all: Vec<Vec<u8>> = (0..100_u8).map(|i| vec![i; 1 + rng.below(60)]).collect();
        all.iter().for_each(|m| q.push(m, Some(Name::from(&m[..1])), Origin::UNKNOWN, None));
        let mut sent = [0; 100];
        while !q.is_empty() {
            let limit = 70 + rng.below(300);
            let got = take(&mut q, 2, limit, 5);
            assert!(got.iter().map(|m| m.len() + 2).sum::<usize>() <= limit);
            let mut seen: Vec<u8> = got.iter().map(|m| m[0]).collect();
            seen.iter().for_each(|i| sent[usize::from(*i)] += 1);
            seen.sort_unstable();
            seen.dedup();
            assert_eq!(seen.len(), got.len());
        }
        assert_eq!(sent, [5; 100]);
        assert_eq!(q.backlog(2), Backlog::default());
        assert!(q.by_subject.is_empty());
    }

    /// `T` is the recipient of the datagrams, `U` is another peer.
    const T: Origin = Origin(7);
    const U: Origin = Origin(8);

    /// The first letter of a message is its origin: O for the local node, T or U for a peer. Among messages
    /// with the same number of transmissions, the newest is first.
    #[test]
    fn message_is_not_sent_back_to_its_origin() {
        let many = Recipient { peer: T, others: 9, ..Recipient::ANY };
        let alone = Recipient { others: 0, ..many };
        let dead = Recipient { counts: false, ..many };
        let unknown = Recipient { others: 0, ..Recipient::ANY };
        // Queued messages, recipient, limit, sent messages, and the remaining messages with their
        // transmissions.
        type Row<'a> = (&'a [&'a str], Recipient, usize, &'a [&'a str], &'a [(&'a str, u32)]);
        let table: &[Row<'_>] = &[
            (&["T1"], many, 9, &[], &[("T1", 0)]),
            (&["O1"], many, 9, &["O1"], &[("O1", 1)]),
            (&["U1"], many, 9, &["U1"], &[("U1", 1)]),
            (
                &["T1", "T22", "U1", "O1"],
                many,
                9,
                &["O1", "U1"],
                &[("T22", 0), ("T1", 0), ("O1", 1), ("U1", 1)],
            ),
            (&["T22", "U1", "O333"], many, 4, &["O333"], &[("U1", 0), ("T22", 0), ("O333", 1)]),
            (&["T22", "O333", "U1"], many, 3, &["U1"], &[("O333", 0), ("T22", 0), ("U1", 1)]),
            // There is no other peer: the message is finished, unless it is too long for this datagram.
            (&["T1", "U1", "T22"], alone, 9, &["U1"], &[("U1", 1)]),
            (&["T1", "T22", "T333"], alone, 9, &[], &[]),
            (&["T1", "O22", "T333"], alone, 3, &["O22"], &[("T333", 0), ("T1", 0), ("O22", 1)]),
            // The local node's messages have an unknown origin. They are sent to a recipient whose address is
            // unknown, too.
            (&["O1", "T1"], unknown, 9, &["T1", "O1"], &[("T1", 1), ("O1", 1)]),
            // Dead members get messages, but these transmissions do not count.
            (&["T1", "U1", "O22"], dead, 9, &["O22", "U1"], &[("O22", 0), ("U1", 0), ("T1", 0)]),
            (&["T1", "U1", "O22"], dead, 3, &["O22"], &[("O22", 0), ("U1", 0), ("T1", 0)]),
        ];
        for row @ (waiting, to, limit, wanted, left) in table {
            let mut q = TransmitQueue::default();
            for message in *waiting {
                let origin = match message.as_bytes()[0] {
                    b'T' => T,
                    b'U' => U,
                    _ => Origin::UNKNOWN,
                };
                q.push(text(message), Some((*message).into()), origin, None);
            }
            let mut got = vec![];
            let used = q.take(*to, 0, *limit, 9, |m| got.push(m.to_vec()));
            assert_eq!(got, wanted.iter().map(|m| m.as_bytes().to_vec()).collect::<Vec<_>>(), "{row:?}");
            assert_eq!(used, got.iter().map(Vec::len).sum::<usize>(), "{row:?}");
            let rest: Vec<_> =
                q.indexes().map(|index| q.entry(index)).map(|e| (e.bytes.to_vec(), e.sent)).collect();
            let left: Vec<_> = left.iter().map(|(m, sent)| (m.as_bytes().to_vec(), *sent)).collect();
            assert_eq!(rest, left, "{row:?}");
            assert_eq!(q.by_subject.len(), left.len(), "{row:?}");
            assert_eq!(q.backlog(0).bytes, left.iter().map(|(m, _)| m.len()).sum::<usize>(), "{row:?}");
        }
    }

    #[test]
    fn piggybacked_message_is_not_repeated_to_the_same_peer() {
        let at = |peer, piggybacked, others| Recipient { peer, others, piggybacked, ..Recipient::ANY };
        let (ping, round) = (true, false);
        // Origin, number of other peers, recipients with the kind of datagram, expected transmissions.
        let table = [
            (Origin::UNKNOWN, 1, [(T, ping), (T, ping), (T, round)], 1),
            (Origin::UNKNOWN, 1, [(T, ping), (U, round), (T, ping)], 3),
            // Rounds choose different recipients anyway, so they do not skip messages.
            (Origin::UNKNOWN, 1, [(T, round), (T, ping), (T, round)], 2),
            (Origin::UNKNOWN, 0, [(T, ping), (T, ping), (T, round)], 3),
            (U, 2, [(T, ping), (T, ping), (T, round)], 1),
            // The only other peer is the origin.
            (U, 1, [(T, ping), (T, ping), (T, round)], 3),
        ];
        for (origin, others, to, times) in table {
            let mut q = TransmitQueue::default();
            q.push(text("x"), None, origin, None);
            let mut sent = 0;
            for (peer, piggybacked) in to {
                q.take(at(peer, piggybacked, others), 0, 9, 9, |_| sent += 1);
            }
            assert_eq!(sent, times, "{origin:?} {others} {to:?}");
        }
    }

    #[test]
    fn commands_do_not_wait_for_dead_members() {
        let mut q = TransmitQueue::default();
        q.push(text("goodbye"), None, Origin::UNKNOWN, Some(CommandId(1)));
        q.push(text("news"), None, Origin::UNKNOWN, None);
        let dead = Recipient { counts: false, ..Recipient::ANY };
        for finished in [vec![], vec![CommandId(1)], vec![]] {
            q.take(dead, 0, 99, 2, |_| ());
            assert_eq!(q.finished().collect::<Vec<_>>(), finished);
        }
        assert_eq!(q.len(), 1);
    }

    /// For any number of peers, any origins and any kind of datagrams: each message is sent exactly as often
    /// as allowed, and never to its origin. In the end the queue is empty.
    #[test]
    fn queue_empties_for_every_mix_of_origins_and_recipients() {
        for seed in 0..60 {
            let mut q = TransmitQueue::default();
            let mut rng = Rng::from_seed([seed; 32]);
            let others = 1 + rng.below(4);
            let origins: Vec<u32> = (0..100).map(|_| rng.below(others + 1) as u32).collect();
            let all: Vec<Vec<u8>> = (0..100).map(|i| vec![i; 1 + rng.below(60)]).collect();
            for (m, origin) in all.iter().zip(&origins) {
                q.push(m, Some(Name::from(&m[..1])), Origin(*origin), None);
            }
            let mut sent = [0; 100];
            while !q.is_empty() {
                let to = Recipient {
                    peer: Origin(1 + rng.below(others) as u32),
                    others: others - 1,
                    counts: rng.below(4) > 0,
                    piggybacked: rng.below(2) > 0,
                    phase: None,
                    lane: None,
                };
                q.take(to, 2, 70 + rng.below(300), 5, |m| {
                    assert_ne!(Origin(origins[usize::from(m[0])]), to.peer);
                    sent[usize::from(m[0])] += usize::from(to.counts);
                });
            }
            for (sent, origin) in sent.iter().zip(&origins) {
                assert_eq!(*sent, if others == 1 && *origin == 1 { 0 } else { 5 });
            }
            assert_eq!((q.backlog(2), q.by_subject.len()), (Backlog::default(), 0));
        }
    }

    #[test]
    fn skipped_messages_per_datagram_are_limited() {
        for (many, found) in [(SKIPPED_MAX - 1, 1), (SKIPPED_MAX, 0), (10_000, 0)] {
            let mut q = TransmitQueue::default();
            q.push(text("short"), None, U, None);
            (0..many).for_each(|_| q.push(text("longer"), None, T, None));
            let to = |peer| Recipient { peer, ..Recipient::ANY };
            let mut got = 0;
            q.take(to(T), 0, 99, 9, |_| got += 1);
            assert_eq!((got, q.len()), (found, many + 1));
            // The message is found once the others have been sent to another peer.
            q.take(to(U), 0, 1 << 20, 9, |m| assert_eq!(m.len(), 6));
            q.take(to(T), 0, 99, 9, |m| {
                assert_eq!(m.len(), 5);
                got += 1;
            });
            assert_eq!(got, 1 + found);
        }
    }

    #[test]
    fn messages_end_after_their_last_transmission() {
        let mut q = TransmitQueue::default();
        for i in 0..4 {
            q.push(text(&format!("message-number-00{i}")), None, Origin::UNKNOWN, None);
        }
        let limit = retransmit_limit(1, 10);
        assert_eq!(limit, 2);
        let counts: Vec<usize> = (0..4).map(|_| take(&mut q, 3, 80, limit).len()).collect();
        assert_eq!(counts, [3, 3, 2, 0]);
    }

    #[test]
    fn prune_keeps_the_newest_and_finishes_the_rest() {
        let mut q = TransmitQueue::default();
        for i in 0..4 {
            q.push(
                text("same"),
                Some(Name::from(&[b'0' + i][..])),
                Origin::UNKNOWN,
                Some(CommandId(u64::from(i))),
            );
        }
        assert_eq!(q.prune(2), 2);
        assert_eq!(q.finished().collect::<Vec<_>>(), [CommandId(0), CommandId(1)]);
        assert_eq!(q.len(), 2);
        q.push(text("again"), Some("0".into()), Origin::UNKNOWN, None);
        assert_eq!(q.len(), 3);
    }

    #[test]
    fn oversized_messages_are_dropped_and_finished() {
        let mut q = TransmitQueue::default();
        q.push(text("long-once-sent"), Some("a".into()), Origin::UNKNOWN, Some(CommandId(1)));
        take(&mut q, 0, 14, 9);
        q.push(text("long-not-sent"), Some("b".into()), Origin::UNKNOWN, Some(CommandId(2)));
        q.push(text("short"), Some("c".into()), Origin::UNKNOWN, Some(CommandId(3)));
        assert_eq!((q.drop_longer(5), q.drop_longer(5)), (2, 0));
        assert_eq!(q.finished().collect::<Vec<_>>(), [CommandId(2), CommandId(1)]);
        assert_eq!((q.len(), q.by_subject.len()), (1, 1));
    }
}
