//! Fair division of datagrams between several queues. Thousands of membership changes do not block events,
//! and a flood of events does not block membership changes. In HashiCorp's Serf, events wait until no
//! membership change is left.

use crate::swim::broadcast::Backlog;

/// Divides datagrams between `N` queues. If the messages of all queues fit, all are sent. Otherwise each
/// queue gets an equal part, and the space that a queue leaves free goes to the others.
///
/// A message that is longer than its queue's part still gets enough room, but only one such message per
/// datagram. If it is longer than two thirds of the datagram, it gets room only in every second datagram.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FairScheduler<const N: usize> {
    /// For each queue, the number of successive datagrams without room for its next message.
    waited: [u32; N],
}

impl<const N: usize> Default for FairScheduler<N> {
    fn default() -> Self {
        Self { waited: [0; N] }
    }
}

impl<const N: usize> FairScheduler<N> {
    /// Divides `limit` bytes between queues with these backlogs, the most important queue first. Calls `take`
    /// for each queue with its index and the number of bytes it may fill. `take` returns the number of bytes
    /// it filled.
    pub(crate) fn divide(
        &mut self,
        mut limit: usize,
        waiting: [Backlog; N],
        mut take: impl FnMut(usize, usize) -> usize,
    ) {
        let has_messages = |queue: &usize| waiting[*queue].bytes > 0;
        let mut queues_left = (0..N).filter(has_messages).count();
        if queues_left == 0 {
            return;
        }
        let preferred = self.preferred_queue(limit, limit / queues_left, &waiting);

        for queue in (0..N).filter(has_messages) {
            let part = limit / queues_left;
            queues_left -= 1;

            let reserved_for = |later: usize| {
                let Backlog { bytes, next, .. } = waiting[later];
                let share = if preferred == Some(later) { part.max(next) } else { part };
                bytes.min(share)
            };
            let reserved = (queue + 1..N).map(reserved_for).sum();
            let mut room = limit.saturating_sub(reserved);
            let next = waiting[queue].next;
            if preferred == Some(queue) {
                room = room.max(next).min(limit);
            }

            self.waited[queue] = if next > room { self.waited[queue].saturating_add(1) } else { 0 };
            limit = limit.saturating_sub(take(queue, room));
        }
    }

    /// The queue that gets more than its `part` of this datagram, so that its next message fits.
    fn preferred_queue(&self, limit: usize, part: usize, waiting: &[Backlog; N]) -> Option<usize> {
        let needs_more = |queue: &usize| {
            let Backlog { bytes, next, .. } = waiting[*queue];
            let is_its_turn = next <= limit / 3 * 2 || self.waited[*queue] > 0;
            bytes > 0 && next > part && next <= limit && is_its_turn
        };
        (0..N).filter(needs_more).max_by_key(|queue| self.waited[*queue])
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use super::*;
    use crate::swim::broadcast::Phase;

    /// Returns the bytes that each queue fills in one datagram, if all its messages have the same length.
    fn divided<const N: usize>(
        fair_share: &mut FairScheduler<N>,
        limit: usize,
        waiting: [Backlog; N],
    ) -> [usize; N] {
        let mut got = [0; N];
        fair_share.divide(limit, waiting, |queue, room| {
            let Backlog { bytes, next, .. } = waiting[queue];
            got[queue] = bytes.min(room) / next * next;
            got[queue]
        });
        assert!(got.iter().sum::<usize>() <= limit);
        got
    }

    fn backlog(bytes: usize, next: usize) -> Backlog {
        Backlog { bytes, next, urgent: 0 }
    }

    #[test]
    fn queue_without_messages_for_the_phase_gets_no_room() {
        let (changes, events) =
            (Backlog { bytes: 900, urgent: 900, next: 10 }, Backlog { bytes: 900, urgent: 0, next: 10 });
        for (phase, room) in
            [(None, [500, 500]), (Some(Phase::Urgent), [900, 0]), (Some(Phase::Repair), [0, 900])]
        {
            let waiting = [changes, events].map(|backlog| backlog.in_phase(phase));
            assert_eq!(divided(&mut FairScheduler::default(), 1000, waiting), room);
        }
    }

    #[test]
    fn everything_is_sent_in_order_if_it_fits() {
        let mut order = vec![];
        let mut fair_share = FairScheduler::default();
        for _ in 0..3 {
            fair_share.divide(100, [backlog(50, 10), Backlog::default(), backlog(50, 50)], |queue, room| {
                order.push((queue, room));
                50
            });
        }
        assert_eq!(order, [(0, 50), (2, 50)].repeat(3));
    }

    #[test]
    fn full_datagram_is_divided_equally() {
        let (mut two, mut three) = (FairScheduler::default(), FairScheduler::default());
        for _ in 0..6 {
            assert_eq!(divided(&mut two, 1000, [backlog(9000, 10); 2]), [500; 2]);
            assert_eq!(divided(&mut three, 999, [backlog(9000, 1); 3]), [333; 3]);
        }
    }

    #[test]
    fn unused_space_goes_to_other_queues() {
        let mut fair_share = FairScheduler::default();
        for _ in 0..6 {
            assert_eq!(divided(&mut fair_share, 1000, [backlog(9000, 10), backlog(100, 10)]), [900, 100]);
            assert_eq!(divided(&mut fair_share, 1000, [backlog(9000, 10), Backlog::default()]), [1000, 0]);
        }
    }

    #[test]
    fn message_longer_than_its_part_is_sent() {
        let mut fair_share = FairScheduler::default();
        let waiting = [backlog(9000, 10), backlog(900, 900), backlog(9000, 10)];
        let got: Vec<_> = (0..4).map(|_| divided(&mut fair_share, 1000, waiting)).collect();
        assert_eq!(got, [[330, 0, 670], [0, 900, 100], [330, 0, 670], [0, 900, 100]]);
        let waiting = [backlog(9000, 10), backlog(6000, 600), backlog(9000, 10)];
        let got: Vec<_> = (0..4).map(|_| divided(&mut fair_share, 1000, waiting)).collect();
        assert_eq!(got, [[60, 600, 340]; 4]);
        // Queues that all have long messages take turns.
        let mut fair_share = FairScheduler::default();
        let sent: Vec<_> = (0..7)
            .map(|_| divided(&mut fair_share, 1000, [backlog(9000, 900); 3]).iter().position(|got| *got > 0))
            .collect();
        assert_eq!(sent[1..4].iter().flatten().sum::<usize>(), 3, "{sent:?}");
        assert_eq!(sent[1..4], sent[4..], "{sent:?}");
        // A message that fits into no datagram does not block the other queue.
        let mut fair_share = FairScheduler::default();
        for _ in 0..4 {
            assert_eq!(divided(&mut fair_share, 1000, [backlog(9000, 10), backlog(5000, 5000)]), [500, 0]);
        }
    }
}
