//! Finds out whether a silent member is unreachable for other nodes too, or only for this one.
//!
//! Silence alone doesn't show which end of a link is broken. So in an *inquiry*, this node pings and dials
//! the member, and asks the member's *observers* to do the same. Those are the next few members after it in
//! the ring. An observer that can't reach the member says so with a *nack*.
//!
//! Any ack or connection ends the inquiry, and the member only counts as unreachable once half of the
//! observers have sent a nack. A node that is cut off receives no nacks, so it accuses nobody. Neither do a
//! few nodes behind one bad link.
//!
//! The observers of a member are in its site, and may have lost power with it. So an inquiry in this node's
//! own site also asks *substitutes* in other sites. They only relay a ping, so any observer that reaches the
//! member answers first.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::cx::Cx;
use crate::swim::detector::ping::{Pings, answers_streams};
use crate::swim::env::Env;
use crate::swim::finding::Evidence;
use crate::swim::identity::{Address, Peer};
use crate::swim::member::Slot;
use crate::swim::members::table::{Members, RingDirection};
use crate::swim::members::view::View;
use crate::swim::message::{Outgoing, Piggyback};
use crate::swim::quota::Quota;
use crate::swim::reachability::messages::encode_request;
use crate::swim::reachability::timing::{is_late, step};
use crate::swim::reachability::verdicts::Verdicts;
use crate::swim::time::Instant;
use crate::swim::timer::Timer;

/// Rounds with a dial and requests. The later ones replace lost packets, and observers that are down.
const ROUNDS: usize = 4;
/// Observers that each round asks.
const ASKED_PER_ROUND: usize = 3;
/// An inquiry lasts this many probe timeouts, or ack waits if those are longer. An observer waits for at most three.
const TIMEOUTS: u32 = 4;
/// Most inquiries per second that messages of peers cause. Each one may keep a few dials open.
const FOR_PEERS_PER_SECOND: u32 = 16;
/// Nodes that inquire into a suspicion of a peer.
const INQUIRERS: usize = 2;
/// Members that this node pings in a sweep.
const SWEPT: usize = 3;
/// Members in a sweep if most members seem to be down. Few nodes are left to share the work then.
pub(crate) const SWEPT_BY_SURVIVOR: usize = 32;

/// The running inquiries.
#[derive(Debug)]
pub(crate) struct Inquiries {
    running: BTreeMap<Slot, Inquiry>,
    for_peers: Quota,
    /// The earliest time of the next sweep.
    next_sweep: Instant,
}

/// Why an inquiry begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// The member has not answered a probe of this node.
    Probe,
    /// A peer suspects the member, or has requested an indirect ping.
    Peer,
    /// Another member is unreachable, or another site cannot test this one. Most members answer, so the inquiry begins with a ping alone.
    Sweep,
}

/// The member of a new inquiry.
#[derive(Debug)]
pub(crate) struct Subject {
    pub(crate) slot: Slot,
    pub(crate) trigger: Trigger,
    /// The time after which an ack of the member is late.
    pub(crate) ack_wait: Duration,
    pub(crate) substitutes: Vec<Peer>,
}

#[derive(Debug)]
struct Inquiry {
    /// The sequence number of all pings and requests.
    seq: u32,
    /// The observers, in the order in which they are asked.
    observers: Vec<Observer>,
    substitutes: Vec<Peer>,
    rounds: usize,
    /// The time between two rounds.
    interval: Duration,
    began: Instant,
    /// The deadline of the timer.
    due: Instant,
    end: Instant,
    /// The senders of the nacks.
    nacks: Vec<Address>,
    evidence: Evidence,
}

#[derive(Debug)]
struct Observer {
    slot: Slot,
    peer: Peer,
}

/// A member that this node and its observers cannot reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Confirmed {
    pub(crate) slot: Slot,
    pub(crate) evidence: Evidence,
    /// Whether the nacks of the observers alone were too few.
    pub(crate) has_needed_substitute: bool,
}

/// What an inquiry does at its deadline.
#[derive(Debug)]
pub(crate) enum Progress {
    Pings(Pings),
    Confirmed(Confirmed),
    /// The member has been silent since this time, and so have most of its observers.
    Inconclusive(Instant),
}

impl Inquiries {
    pub(crate) fn new() -> Self {
        Self {
            running: BTreeMap::new(),
            for_peers: Quota::new(FOR_PEERS_PER_SECOND),
            next_sweep: Instant::ZERO,
        }
    }

    /// Begins an inquiry, if this node can dial the member and the member has another observer.
    pub(crate) fn begin(&mut self, env: &mut Env, cx: &Cx<'_>, view: &View, subject: Subject) -> Pings {
        let Subject { slot, trigger, ack_wait, substitutes } = subject;
        let config = env.config();
        let member = &view.members()[slot];
        let is_possible = slot != view.me() && !member.state.is_gone() && answers_streams(config, member);
        if !is_possible || self.running.contains_key(&slot) {
            return Pings::default();
        }

        let observers = choose_observers(env, cx, view, slot);
        let exceeds_quota = trigger == Trigger::Peer && !self.for_peers.take(env.now());
        if observers.is_empty() || exceeds_quota {
            return Pings::default();
        }

        let interval = ack_wait.max(step(config)).saturating_mul(2);
        let timeout = env.wait(config.probe_timeout.max(ack_wait));
        let end = env.now() + timeout.saturating_mul(TIMEOUTS) + config.pause_tolerance;
        let mut inquiry = Inquiry {
            seq: env.next_seq(),
            observers,
            substitutes,
            rounds: 0,
            interval,
            began: env.now(),
            due: env.now(),
            end,
            nacks: Vec::new(),
            evidence: Evidence::Silence,
        };

        let pings = match trigger {
            Trigger::Probe | Trigger::Peer => inquiry.run_round(env, view.members(), slot),
            Trigger::Sweep => inquiry.ping(env, view.members(), slot),
        };
        self.running.insert(slot, inquiry);
        pings
    }

    /// Returns the members for a sweep, at most once in each probe interval. Hosts often lose power together, and the
    /// nodes that should probe them are then down or busy too. So each node tests the members before it in the ring.
    pub(crate) fn begin_sweep(&mut self, env: &Env, view: &View, verdicts: &Verdicts) -> Vec<Slot> {
        if env.now() < self.next_sweep {
            return Vec::new();
        }
        self.next_sweep = env.now() + env.config().probe_interval.max(env.config().probe_timeout);

        previous_members(view, verdicts, SWEPT)
    }

    /// The member of the inquiry with this sequence number.
    pub(crate) fn member_of(&self, seq: u32) -> Option<Slot> {
        self.running.iter().find(|(_, inquiry)| inquiry.seq == seq).map(|(slot, _)| *slot)
    }

    /// Ends the inquiry into a member, if there is one.
    pub(crate) fn end(&mut self, env: &mut Env, slot: Slot) {
        if self.running.remove(&slot).is_some() {
            env.timers.cancel(Timer::Inquiry(slot));
        }
    }

    /// Records that the host of a member has refused the stream of its inquiry.
    pub(crate) fn record_refusal(&mut self, slot: Slot) {
        if let Some(inquiry) = self.running.get_mut(&slot) {
            inquiry.evidence = Evidence::Refusal;
        }
    }

    /// Records that an observer cannot reach a member.
    pub(crate) fn record_nack(
        &mut self,
        env: &mut Env,
        verdicts: &Verdicts,
        slot: Slot,
        from: &Address,
    ) -> Option<Confirmed> {
        let inquiry = self.running.get_mut(&slot)?;

        // An observer that only relays the request does not wait for a paused member.
        let is_early = env.now().since(inquiry.began) < env.config().pause_tolerance;
        if is_early || is_late(env, inquiry.due) || inquiry.nacks.contains(from) {
            return None;
        }

        inquiry.nacks.push(from.clone());
        let confirmed = inquiry.confirm(verdicts, slot)?;
        self.end(env, slot);
        Some(confirmed)
    }

    /// Handles the deadline of an inquiry.
    pub(crate) fn time_out(
        &mut self,
        env: &mut Env,
        members: &Members,
        verdicts: &Verdicts,
        slot: Slot,
    ) -> Option<Progress> {
        let mut inquiry = self.running.remove(&slot)?;
        if is_late(env, inquiry.due) {
            inquiry.restart(env);
        }
        if env.now() >= inquiry.end {
            return Some(Progress::Inconclusive(inquiry.began));
        }
        if let Some(confirmed) = inquiry.confirm(verdicts, slot) {
            return Some(Progress::Confirmed(confirmed));
        }

        let pings = if inquiry.rounds < ROUNDS {
            inquiry.run_round(env, members, slot)
        } else {
            inquiry.ping(env, members, slot)
        };
        self.running.insert(slot, inquiry);
        Some(Progress::Pings(pings))
    }
}

impl Inquiry {
    /// The member may have answered while this node was stalled, so earlier nacks no longer count.
    fn restart(&mut self, env: &mut Env) {
        self.end = env.now() + self.end.since(self.began);
        self.began = env.now();
        self.seq = env.next_seq();
        self.rounds = 0;
        self.nacks.clear();
    }

    /// Sets the next deadline, and returns a ping.
    fn ping(&mut self, env: &mut Env, members: &Members, slot: Slot) -> Pings {
        self.due = env.now() + self.interval;
        env.timers.set(Timer::Inquiry(slot), self.due);
        Pings::to(env.config(), &members[slot], self.seq)
    }

    /// Like [`Inquiry::ping`], with a dial and with requests to the next observers.
    fn run_round(&mut self, env: &mut Env, members: &Members, slot: Slot) -> Pings {
        let member = &members[slot];
        let mut pings = self.ping(env, members, slot);
        pings.dial(member, self.seq, self.end);

        let observers = in_turn(&self.observers, self.rounds).map(|observer| &observer.peer);
        // Substitutes are not asked at the start: most inquiries end with their first ping, without crossing sites.
        let substitutes = in_turn(&self.substitutes, self.rounds).filter(|_| env.now() > self.began);
        for peer in observers.chain(substitutes) {
            let message = encode_request(env.config(), member, self.seq);
            pings.datagrams.push(Outgoing { to: peer.clone(), message, piggyback: Piggyback::Nothing });
        }

        self.rounds += 1;
        pings
    }

    /// Observers that are unreachable themselves do not count.
    fn confirm(&self, verdicts: &Verdicts, slot: Slot) -> Option<Confirmed> {
        let observers = self.observers.iter().filter(|observer| !verdicts.contains(observer.slot)).count();
        let wanted = observers.div_ceil(2).max(1);
        let has_needed_substitute = self.substitutes.iter().any(|peer| self.nacks.contains(&peer.addr));
        (self.nacks.len() >= wanted).then_some(Confirmed {
            slot,
            evidence: self.evidence,
            has_needed_substitute,
        })
    }
}

/// The peers that this round asks.
fn in_turn<T>(peers: &[T], round: usize) -> impl Iterator<Item = &T> {
    peers.iter().cycle().skip(round * ASKED_PER_ROUND).take(ASKED_PER_ROUND.min(peers.len()))
}

/// Up to `count` members of the own site that precede this node in the ring, and have no verdict.
pub(crate) fn previous_members(view: &View, verdicts: &Verdicts, count: usize) -> Vec<Slot> {
    let previous = view.members().site_neighbours(view.me(), RingDirection::Backwards);
    previous.filter(|slot| !verdicts.contains(*slot)).take(count).collect()
}

/// The observers of a member, other than this node. HashiCorp's nodes come last, as they are slower and don't dial.
fn choose_observers(env: &Env, cx: &Cx<'_>, view: &View, slot: Slot) -> Vec<Observer> {
    let members = view.members();
    let observers = members.observers(slot).take(env.config().observers);

    let mut others: Vec<Slot> = observers.filter(|observer| *observer != view.me()).collect();
    others.sort_by_cached_key(|observer| !cx.detects_unreachable(&members[*observer]));
    others.into_iter().map(|slot| Observer { slot, peer: members[slot].peer() }).collect()
}

/// Whether this node inquires into a member that a peer suspects. That peer may run HashiCorp's Serf, and has
/// then made no inquiry.
pub(crate) fn is_inquirer(cx: &Cx<'_>, view: &View, slot: Slot) -> bool {
    let members = view.members();
    let next = members.observers(slot);
    next.filter(|other| cx.detects_unreachable(&members[*other]))
        .take(INQUIRERS)
        .any(|other| other == view.me())
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;
    use crate::swim::fixtures::{address, cx, env, peer, slot, view};
    use crate::swim::message::Verdict;

    const WAIT: Duration = Duration::from_millis(50);

    /// A node in a cluster of seven, with inquiries into `n1`. That member has five other observers.
    struct Inquirer {
        env: Env,
        view: View,
        verdicts: Verdicts,
        inquiries: Inquiries,
    }

    impl Inquirer {
        fn new() -> Self {
            let mut env = env();
            let view = view(&mut env, 7);
            Self { env, view, verdicts: Verdicts::default(), inquiries: Inquiries::new() }
        }

        fn begin(&mut self, trigger: Trigger) -> Pings {
            let subject =
                Subject { slot: slot(&self.view, 1), trigger, ack_wait: WAIT, substitutes: Vec::new() };
            self.inquiries.begin(&mut self.env, &cx(&mut ()), &self.view, subject)
        }

        fn time_out(&mut self) -> Option<Progress> {
            self.env.set_time(self.env.now() + 2 * WAIT);
            self.inquiries.time_out(&mut self.env, self.view.members(), &self.verdicts, slot(&self.view, 1))
        }

        /// Returns whether the nack confirms the inquiry.
        fn nack(&mut self, from: u8) -> bool {
            self.inquiries
                .record_nack(&mut self.env, &self.verdicts, slot(&self.view, 1), &address(from))
                .is_some()
        }
    }

    #[test]
    fn two_rounds_ask_all_observers() {
        let mut node = Inquirer::new();

        let first = node.begin(Trigger::Probe);
        let Some(Progress::Pings(second)) = node.time_out() else { panic!("no second round") };

        assert!(first.stream.is_some() && first.datagrams.len() == 1 + ASKED_PER_ROUND);
        let recipients: BTreeSet<_> =
            first.datagrams.iter().chain(&second.datagrams).map(|ping| ping.to.addr.clone()).collect();
        assert_eq!(recipients, (1..7).map(address).collect());
    }

    #[test]
    fn sweep_begins_with_a_ping_alone() {
        let pings = Inquirer::new().begin(Trigger::Sweep);

        assert!(pings.stream.is_none());
        assert_eq!(pings.datagrams.into_iter().map(|ping| ping.to).collect::<Vec<_>>(), [peer(1)]);
    }

    #[test]
    fn nacks_of_half_of_the_observers_confirm() {
        let mut node = Inquirer::new();
        let _ = node.begin(Trigger::Probe);

        assert_eq!([2, 2, 3, 4].map(|from| node.nack(from)), [false, false, false, true]);
    }

    #[test]
    fn unreachable_observers_do_not_count() {
        let mut node = Inquirer::new();
        let _ = node.begin(Trigger::Probe);
        assert_eq!([2, 3].map(|from| node.nack(from)), [false, false]);

        let verdict = Verdict { incarnation: 1, node: b"n6", from: b"n2", evidence: 1 };
        node.verdicts.apply(&mut node.env, &mut cx(&mut ()), &node.view, &verdict);

        assert!(matches!(node.time_out(), Some(Progress::Confirmed(_))));
    }

    #[test]
    fn inquiry_without_nacks_ends_unconfirmed() {
        let mut node = Inquirer::new();
        let _ = node.begin(Trigger::Probe);

        let end = core::iter::from_fn(|| node.time_out()).find(|it| !matches!(it, Progress::Pings(_)));

        assert!(matches!(end, Some(Progress::Inconclusive(Instant::ZERO))));
        assert_eq!(node.env.now(), Instant::ZERO + Duration::from_secs(2));
    }

    #[test]
    fn late_node_ignores_the_nacks_and_asks_again() {
        let mut node = Inquirer::new();
        let _ = node.begin(Trigger::Probe);
        node.env.set_time(node.env.now() + 4 * WAIT);

        assert_eq!([2, 3, 4].map(|from| node.nack(from)), [false; 3]);

        let (members, slot) = (node.view.members(), slot(&node.view, 1));
        let progress = node.inquiries.time_out(&mut node.env, members, &node.verdicts, slot);
        assert!(matches!(progress, Some(Progress::Pings(_))));
        assert_eq!([2, 3, 4].map(|from| node.nack(from)), [false, false, true]);
    }

    #[test]
    fn peers_cause_a_limited_number_of_inquiries() {
        let mut node = Inquirer::new();

        let mut dials = 0;
        for _ in 0..100 {
            dials += node.begin(Trigger::Peer).stream.iter().count();
            node.inquiries.end(&mut node.env, slot(&node.view, 1));
        }

        assert_eq!(dials, FOR_PEERS_PER_SECOND as usize);
        assert!(node.begin(Trigger::Probe).stream.is_some());
    }
}
