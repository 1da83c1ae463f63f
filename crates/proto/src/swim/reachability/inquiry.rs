//! Inquiries. This node pings and dials a silent member, and asks the member's observers to do the same.
//!
//! Any ack or connection ends an inquiry. Nacks of two observers confirm it. One nack is enough if no other
//! answer follows for a round, because further observers may be down, too. A node that is cut off receives no
//! nack, and so accuses no member.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::cx::Cx;
use crate::swim::detector::ping::{StreamPing, answers_streams};
use crate::swim::env::Env;
use crate::swim::finding::Evidence;
use crate::swim::identity::{Address, Peer};
use crate::swim::member::Slot;
use crate::swim::members::table::{Members, RingDirection};
use crate::swim::members::view::View;
use crate::swim::message::{Outgoing, Piggyback};
use crate::swim::reachability::messages::encode_request;
use crate::swim::reachability::pings::{Pings, is_late, step};
use crate::swim::time::Instant;
use crate::swim::timer::Timer;

/// Rounds of pings and requests. The later ones replace lost datagrams, and observers that are down.
const ROUNDS: usize = 4;
/// Observers that each round asks.
const ASKED_PER_ROUND: usize = 3;
/// Nacks that confirm an inquiry at once.
const NACKS_WANTED: usize = 2;
/// An inquiry waits this many probe timeouts. An observer waits for at most three.
const TIMEOUTS: u32 = 4;
/// Most inquiries at a time. Probes start about one per second, but peers can cause more.
const INQUIRIES_MAX: usize = 32;
/// Nodes that inquire into a suspicion of a peer.
const INQUIRERS: usize = 2;

/// The running inquiries, by member.
#[derive(Debug, Default)]
pub(crate) struct Inquiries(BTreeMap<Slot, Inquiry>);

#[derive(Debug)]
struct Inquiry {
    /// The sequence number of all pings and requests.
    seq: u32,
    /// The observers, in the order in which they are asked.
    observers: Vec<Peer>,
    rounds: usize,
    /// The time between two rounds.
    interval: Duration,
    /// The deadline of the timer.
    due: Instant,
    end: Instant,
    /// The senders of the nacks.
    nacks: Vec<Address>,
    evidence: Evidence,
}

/// A member that this node and its observers cannot reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Confirmed {
    pub(crate) slot: Slot,
    pub(crate) evidence: Evidence,
}

/// What an inquiry does at its deadline.
#[derive(Debug)]
pub(crate) enum Progress {
    Pings(Pings),
    Confirmed(Confirmed),
}

impl Inquiries {
    /// Begins an inquiry, if this node can dial the member and the member has an observer. `ack_wait` is the
    /// time after which an ack of the member is late.
    pub(crate) fn begin(
        &mut self,
        env: &mut Env,
        members: &Members,
        slot: Slot,
        observers: Vec<Peer>,
        ack_wait: Duration,
    ) -> Pings {
        let config = env.config();
        let member = &members[slot];
        let is_possible = !member.state.is_gone() && answers_streams(config, member) && !observers.is_empty();
        if !is_possible || self.0.contains_key(&slot) || self.0.len() >= INQUIRIES_MAX {
            return Pings::default();
        }

        let interval = ack_wait.max(step(config)).saturating_mul(2);
        let end = env.now() + config.probe_timeout.saturating_mul(TIMEOUTS) + config.pause_tolerance;
        let mut inquiry = Inquiry {
            seq: env.next_seq(),
            observers,
            rounds: 0,
            interval,
            due: env.now(),
            end,
            nacks: Vec::new(),
            evidence: Evidence::Silence,
        };

        let pings = inquiry.run_round(env, members, slot);
        self.0.insert(slot, inquiry);
        pings
    }

    /// The member of the inquiry with this sequence number.
    pub(crate) fn member_of(&self, seq: u32) -> Option<Slot> {
        self.0.iter().find(|(_, inquiry)| inquiry.seq == seq).map(|(slot, _)| *slot)
    }

    /// Ends the inquiry into a member, if there is one.
    pub(crate) fn end(&mut self, env: &mut Env, slot: Slot) {
        if self.0.remove(&slot).is_some() {
            env.timers.cancel(Timer::Inquiry(slot));
        }
    }

    /// Records that the host of a member has refused the stream of its inquiry.
    pub(crate) fn record_refusal(&mut self, slot: Slot) {
        if let Some(inquiry) = self.0.get_mut(&slot) {
            inquiry.evidence = Evidence::Refusal;
        }
    }

    /// Records that an observer cannot reach a member.
    pub(crate) fn record_nack(&mut self, env: &mut Env, slot: Slot, from: &Address) -> Option<Confirmed> {
        let inquiry = self.0.get_mut(&slot)?;
        if is_late(env, inquiry.due) {
            self.end(env, slot);
            return None;
        }
        if inquiry.nacks.contains(from) {
            return None;
        }

        inquiry.nacks.push(from.clone());
        if inquiry.nacks.len() < NACKS_WANTED.min(inquiry.observers.len()) {
            inquiry.set_timer(env, slot, env.now() + inquiry.interval);
            return None;
        }

        let confirmed = Confirmed { slot, evidence: inquiry.evidence };
        self.end(env, slot);
        Some(confirmed)
    }

    /// Handles the deadline of an inquiry.
    pub(crate) fn time_out(&mut self, env: &mut Env, members: &Members, slot: Slot) -> Option<Progress> {
        let mut inquiry = self.0.remove(&slot)?;
        if is_late(env, inquiry.due) {
            return None;
        }
        if !inquiry.nacks.is_empty() {
            return Some(Progress::Confirmed(Confirmed { slot, evidence: inquiry.evidence }));
        }
        if env.now() >= inquiry.end {
            return None;
        }

        let pings = inquiry.run_round(env, members, slot);
        self.0.insert(slot, inquiry);
        Some(Progress::Pings(pings))
    }
}

impl Inquiry {
    /// Sets the next deadline, and returns the pings and requests of a round. After the last round, the
    /// deadlines only show whether this node is late.
    fn run_round(&mut self, env: &mut Env, members: &Members, slot: Slot) -> Pings {
        self.set_timer(env, slot, env.now() + self.interval);
        if self.rounds == ROUNDS {
            return Pings::default();
        }

        let member = &members[slot];
        let mut pings = Pings::to(env.config(), member, self.seq);
        pings.stream = Some(StreamPing { to: member.peer(), seq: self.seq, due: self.end });

        let in_turn = self.observers.iter().cycle().skip(self.rounds * ASKED_PER_ROUND);
        for observer in in_turn.take(ASKED_PER_ROUND.min(self.observers.len())) {
            let message = encode_request(env.config(), member, self.seq);
            pings.datagrams.push(Outgoing { to: observer.clone(), message, piggyback: Piggyback::Nothing });
        }

        self.rounds += 1;
        pings
    }

    fn set_timer(&mut self, env: &mut Env, slot: Slot, due: Instant) {
        self.due = due;
        env.timers.set(Timer::Inquiry(slot), due);
    }
}

/// The observers of a member, other than this node. Those that answer sooner and dial come first.
pub(crate) fn choose_observers(env: &Env, cx: &Cx<'_>, view: &View, slot: Slot) -> Vec<Peer> {
    let members = view.members();
    let observers = members.neighbours(slot, RingDirection::Forwards).take(env.config().observers);

    let mut observers: Vec<_> =
        observers.filter(|other| *other != view.me()).map(|other| &members[other]).collect();
    observers.sort_by_key(|observer| !cx.detects_unreachable(observer));
    observers.into_iter().map(|observer| observer.peer()).collect()
}

/// Whether this node inquires into a member that a peer suspects. That peer may run HashiCorp's Serf, and has
/// then made no inquiry.
pub(crate) fn is_inquirer(cx: &Cx<'_>, view: &View, slot: Slot) -> bool {
    let members = view.members();
    let next = members.neighbours(slot, RingDirection::Forwards);
    next.filter(|other| cx.detects_unreachable(&members[*other]))
        .take(INQUIRERS)
        .any(|other| other == view.me())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{address, env, peer, slot, view};

    const WAIT: Duration = Duration::from_millis(50);

    fn begin(env: &mut Env, view: &View) -> (Inquiries, Pings) {
        let mut inquiries = Inquiries::default();
        let pings = inquiries.begin(env, view.members(), slot(view, 1), (2..8).map(peer).collect(), WAIT);
        (inquiries, pings)
    }

    fn time_out(inquiries: &mut Inquiries, env: &mut Env, view: &View) -> Option<Progress> {
        env.set_time(env.now() + 2 * WAIT);
        inquiries.time_out(env, view.members(), slot(view, 1))
    }

    #[test]
    fn second_round_asks_the_other_observers() {
        let mut env = env();
        let view = view(&mut env, 8);
        let recipients = |pings: Pings| pings.datagrams.into_iter().map(|ping| ping.to).collect::<Vec<_>>();

        let (mut inquiries, first) = begin(&mut env, &view);
        let Some(Progress::Pings(second)) = time_out(&mut inquiries, &mut env, &view) else { panic!() };

        assert_eq!(recipients(first), [1, 2, 3, 4].map(peer));
        assert_eq!(recipients(second), [1, 5, 6, 7].map(peer));
    }

    #[test]
    fn nacks_of_two_different_observers_confirm_at_once() {
        let mut env = env();
        let view = view(&mut env, 8);
        let (mut inquiries, _) = begin(&mut env, &view);

        let results = [2, 2, 3].map(|from| inquiries.record_nack(&mut env, slot(&view, 1), &address(from)));

        assert_eq!(
            results,
            [None, None, Some(Confirmed { slot: slot(&view, 1), evidence: Evidence::Silence })]
        );
    }

    #[test]
    fn single_nack_confirms_after_a_round() {
        let mut env = env();
        let view = view(&mut env, 8);
        let (mut inquiries, _) = begin(&mut env, &view);

        inquiries.record_nack(&mut env, slot(&view, 1), &address(2));

        assert!(matches!(time_out(&mut inquiries, &mut env, &view), Some(Progress::Confirmed(_))));
    }

    #[test]
    fn inquiry_without_nacks_ends_unconfirmed() {
        let mut env = env();
        let view = view(&mut env, 8);
        let (mut inquiries, _) = begin(&mut env, &view);

        while let Some(progress) = time_out(&mut inquiries, &mut env, &view) {
            assert!(matches!(progress, Progress::Pings(_)));
        }

        assert_eq!(env.now(), Instant::ZERO + Duration::from_secs(2));
    }

    #[test]
    fn late_node_ignores_the_nacks() {
        let mut env = env();
        let view = view(&mut env, 8);
        let (mut inquiries, _) = begin(&mut env, &view);
        env.set_time(env.now() + 4 * WAIT);

        let results = [2, 3].map(|from| inquiries.record_nack(&mut env, slot(&view, 1), &address(from)));

        assert_eq!(results, [None, None]);
        assert!(env.timers.first().is_none());
    }
}
