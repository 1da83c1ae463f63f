//! Observations. Each member has a few observers, which ping and dial it as soon as a peer suspects it or can't reach it.
//!
//! ```text
//!   ping, and dial the stream port ──ack, or connected──► alive: the requesters get an ack
//!               │ refused, no ack                 │ silence for several round trips
//!               ▼                                 ▼
//!   suspect, with evidence                   confirm the suspicion, if there is one
//! ```
//!
//! The requesters are the nodes whose inquiries wait for the result. They get a nack after a refusal or a silence. An observer
//! with evidence declares the member dead as soon as enough peers have confirmed. If its timer is late, it restarts the wait.
//!
//! A node that has just started also observes a member before it believes a [`ReportedDeath`].

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::cx::Cx;
use crate::swim::detector::ping::{Pings, answers_streams, first_wait, ping_of};
use crate::swim::detector::stream_ports::observes;
use crate::swim::env::Env;
use crate::swim::identity::{Address, Name, Peer};
use crate::swim::member::{Slot, State};
use crate::swim::members::table::Members;
use crate::swim::members::update::Symptom;
use crate::swim::members::view::View;
use crate::swim::message::{Outgoing, Piggyback, encode};
use crate::swim::quota::Quota;
use crate::swim::reachability::timing::{is_late, step};
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::wire::swim::{Ack, IndirectPing, Kind, Nack};

/// Pings before the nack. Every second one is sent with a dial.
const PINGS: u32 = 4;
/// Round trips of silence before the nack.
const ROUND_TRIPS: u32 = 3;
/// An observation accepts answers for this many probe timeouts: about as long as a probe does.
const TIMEOUTS: u32 = 2;
/// Most requesters of one observation. A member has one prober, and a few nodes that sweep it.
const REQUESTERS_MAX: usize = 8;
/// Most requests per second. With half of all packets lost, a node receives about three.
const REQUESTS_PER_SECOND: u32 = 128;

/// The running observations, by member. Apart from those for a reported death, there are at most [`Config::observers`].
#[derive(Debug)]
pub(crate) struct Observations {
    running: BTreeMap<Slot, Observation>,
    requests: Quota,
}

#[derive(Debug)]
struct Observation {
    requesters: Vec<Requester>,
    /// When each ping was sent, by its sequence number.
    pings: BTreeMap<u32, Instant>,
    /// The time between two pings.
    interval: Duration,
    began: Instant,
    /// Until this time an answer counts, even after the nack. Such a late answer corrects the known round-trip time.
    end: Instant,
    has_sent_nacks: bool,
    /// Whether a stream port that used to accept connections has refused one.
    is_refused: bool,
    death: Option<ReportedDeath>,
}

/// A peer's news that the process of a member has ended. It holds unless the member answers the observation.
#[derive(Debug, Clone)]
pub(crate) struct ReportedDeath {
    pub(crate) incarnation: u32,
    pub(crate) reporter: Name,
}

/// The node that has requested an observation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Requester {
    peer: Peer,
    seq: u32,
}

/// A valid request for an observation.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) target: Slot,
    requester: Requester,
}

impl Request {
    /// Returns `None` unless a member asks for a member that this node observes and can dial. Other requests
    /// are relayed as indirect pings.
    pub(crate) fn new(config: &Config, cx: &Cx<'_>, view: &View, request: &IndirectPing<'_>) -> Option<Self> {
        let members = view.members();
        let source = cx.trusted_source(&request.source);
        let requester = members.get(source.node)?;
        let target = members.find(request.node)?;

        let is_valid = requester.addr == Address::new(&source.addr, source.port)
            && members[target].addr == Address::new(&request.target, request.port)
            && observes(config, view, target)
            && answers_streams(config, &members[target]);
        if !is_valid {
            return None;
        }
        Some(Self { target, requester: Requester { peer: requester.peer(), seq: request.seq } })
    }
}

impl Observations {
    pub(crate) fn new() -> Self {
        Self { running: BTreeMap::new(), requests: Quota::new(REQUESTS_PER_SECOND) }
    }

    /// Begins an observation, or adds the requester to the running one. `round_trip` is the measured time to
    /// the member.
    pub(crate) fn request(
        &mut self,
        env: &mut Env,
        members: &Members,
        request: Request,
        round_trip: Option<Duration>,
    ) -> Pings {
        if !self.requests.take(env.now()) {
            env.stats.dropped_answers += 1;
            return Pings::default();
        }

        let Request { target, requester } = request;
        if let Some(running) = self.running.get_mut(&target) {
            let is_repetition = running.requesters.contains(&requester);
            if !running.has_sent_nacks {
                if !is_repetition && running.requesters.len() < REQUESTERS_MAX {
                    running.requesters.push(requester);
                }
                return Pings::default();
            }
            if is_repetition {
                return Pings::of(requester.nack());
            }
        }

        self.begin(env, members, target, [requester].into(), round_trip)
    }

    /// Whether an observation of this member is waiting for its answer.
    pub(crate) fn is_running(&self, slot: Slot) -> bool {
        self.running.get(&slot).is_some_and(|observation| !observation.has_sent_nacks)
    }

    pub(crate) fn begin(
        &mut self,
        env: &mut Env,
        members: &Members,
        target: Slot,
        requesters: Vec<Requester>,
        round_trip: Option<Duration>,
    ) -> Pings {
        let silence = env.wait(silence(env.config(), round_trip));
        let mut observation = Observation {
            requesters,
            is_refused: false,
            death: None,
            pings: BTreeMap::new(),
            interval: silence / PINGS,
            began: env.now(),
            end: env.now() + silence.max(env.config().probe_timeout.saturating_mul(TIMEOUTS)),
            has_sent_nacks: false,
        };
        let pings = observation.ping(env, members, target);
        self.running.insert(target, observation);
        pings
    }

    /// Begins an observation for the news of a death, or adds the news to the running one.
    pub(crate) fn test_death(
        &mut self,
        env: &mut Env,
        members: &Members,
        slot: Slot,
        death: ReportedDeath,
    ) -> Pings {
        let pings = if self.is_running(slot) {
            Pings::default()
        } else {
            self.begin(env, members, slot, Vec::new(), None)
        };
        if let Some(observation) = self.running.get_mut(&slot) {
            observation.death = Some(death);
        }
        pings
    }

    pub(crate) fn reported_death(&self, slot: Slot) -> Option<&ReportedDeath> {
        self.running.get(&slot)?.death.as_ref()
    }

    /// The member that has received the ping with this sequence number, and when the ping was sent.
    pub(crate) fn ping_of(&self, seq: u32) -> Option<(Slot, Instant)> {
        self.running.iter().find_map(|(slot, observation)| Some((*slot, *observation.pings.get(&seq)?)))
    }

    /// Records a refusal, which ends the observation unless an ack comes in time.
    pub(crate) fn record_refusal(&mut self, env: &mut Env, slot: Slot) {
        if let Some(observation) = self.running.get_mut(&slot) {
            observation.is_refused = true;
            let due = observation.began + first_wait(env.config());
            env.timers.set(Timer::Observation(slot), due.max(env.now()));
        }
    }

    pub(crate) fn is_refused(&self, slot: Slot) -> bool {
        self.running.get(&slot).is_some_and(|observation| observation.is_refused)
    }

    /// Ends the observation of a member that has answered. Returns the acks for the requesters.
    pub(crate) fn end_with_answer(&mut self, env: &mut Env, slot: Slot) -> Vec<Outgoing> {
        let Some(observation) = self.running.remove(&slot) else { return Vec::new() };
        env.timers.cancel(Timer::Observation(slot));
        observation.requesters.iter().map(Requester::ack).collect()
    }

    /// Ends the observation of a member without a result.
    pub(crate) fn cancel(&mut self, env: &mut Env, slot: Slot) {
        if self.running.remove(&slot).is_some() {
            env.timers.cancel(Timer::Observation(slot));
        }
    }

    /// Handles the deadline `due` of an observation. Returns what to send, and the finding once there is one.
    pub(crate) fn time_out(
        &mut self,
        env: &mut Env,
        members: &Members,
        slot: Slot,
        due: Instant,
    ) -> (Pings, Option<Symptom>) {
        let Some(mut observation) = self.running.remove(&slot) else { return (Pings::default(), None) };
        if observation.is_refused {
            return (observation.nacks(), Some(Symptom::Refusal));
        }
        if observation.has_sent_nacks {
            return (Pings::default(), None);
        }
        if is_late(env, due) {
            observation.pings.clear();
            observation.end = env.now() + observation.end.since(observation.began);
            observation.began = env.now();
        }

        let step = if observation.pings.len() < PINGS as usize {
            (observation.ping(env, members, slot), None)
        } else {
            observation.has_sent_nacks = true;
            env.timers.set(Timer::Observation(slot), observation.end.max(env.now()));
            (observation.nacks(), Some(Symptom::Silence))
        };
        self.running.insert(slot, observation);
        step
    }
}

impl Observation {
    fn nacks(&self) -> Pings {
        Pings { datagrams: self.requesters.iter().map(Requester::nack).collect(), stream: None }
    }

    fn ping(&mut self, env: &mut Env, members: &Members, slot: Slot) -> Pings {
        let member = &members[slot];
        let seq = env.next_seq();
        // The ping of a suspected member carries the accusation, so that the member can refute it.
        let mut pings = match member.state {
            State::Alive => Pings::to(env.config(), member, seq),
            _ => Pings::of(ping_of(env.config(), member, seq)),
        };

        // TCP repeats a lost first packet only after a second, so a further dial takes its place.
        if self.pings.len().is_multiple_of(2) && answers_streams(env.config(), member) {
            pings.dial(member, seq, self.end);
        }

        self.pings.insert(seq, env.now());
        env.set_timer(Timer::Observation(slot), self.interval);
        pings
    }
}

impl Requester {
    fn ack(&self) -> Outgoing {
        self.response(encode(Kind::Ack, &Ack { seq: self.seq, ..Ack::default() }))
    }

    fn nack(&self) -> Outgoing {
        self.response(encode(Kind::Nack, &Nack { seq: self.seq }))
    }

    fn response(&self, message: Vec<u8>) -> Outgoing {
        Outgoing { to: self.peer.clone(), message, piggyback: Piggyback::Nothing }
    }
}

/// How long a member must be silent before the nack. Without a measured round trip, the probe timeout is used.
fn silence(config: &Config, round_trip: Option<Duration>) -> Duration {
    let expected = round_trip.map_or(config.probe_timeout, |time| time.saturating_mul(ROUND_TRIPS));
    expected.max(step(config).saturating_mul(PINGS)).saturating_add(config.pause_tolerance)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{config, env, peer, slot, view};

    const MS: Duration = Duration::from_millis(1);

    fn request(observations: &mut Observations, env: &mut Env, view: &View, seq: u32) -> Pings {
        let request = Request { target: slot(view, 1), requester: Requester { peer: peer(2), seq } };
        observations.request(env, view.members(), request, Some(MS))
    }

    /// Handles the next deadline with this delay. Returns the kinds of the datagrams.
    fn time_out(observations: &mut Observations, env: &mut Env, view: &View, delay: Duration) -> Vec<u8> {
        let (due, _, ()) = env.timers.pop_if(|_| true).unwrap();
        env.set_time(due + delay);
        kinds(observations.time_out(env, view.members(), slot(view, 1), due).0)
    }

    fn kinds(pings: Pings) -> Vec<u8> {
        pings.datagrams.iter().map(|datagram| datagram.message[0]).collect()
    }

    #[test]
    fn nack_follows_four_pings_and_is_repeated_only_for_the_same_inquiry() {
        let mut env = env();
        let view = view(&mut env, 3);
        let mut observations = Observations::new();
        let [ping, nack] = [[Kind::Ping as u8], [Kind::Nack as u8]];

        assert_eq!(kinds(request(&mut observations, &mut env, &view, 7)), ping);
        let sent = [(); 4].map(|()| time_out(&mut observations, &mut env, &view, Duration::ZERO));

        assert_eq!(sent, [ping, ping, ping, nack]);
        assert_eq!(env.now(), Instant::ZERO + 200 * MS);
        assert_eq!(kinds(request(&mut observations, &mut env, &view, 7)), nack);
        assert_eq!(kinds(request(&mut observations, &mut env, &view, 8)), ping);
    }

    #[test]
    fn late_observer_sends_four_more_pings_before_its_nack() {
        let mut env = env();
        let view = view(&mut env, 3);
        let mut observations = Observations::new();
        let [ping, nack] = [[Kind::Ping as u8], [Kind::Nack as u8]];
        let _ = request(&mut observations, &mut env, &view, 7);

        let sent = [50, 51, 0, 0, 0, 0].map(|late| time_out(&mut observations, &mut env, &view, late * MS));

        assert_eq!(sent, [ping, ping, ping, ping, ping, nack]);
    }

    #[test]
    fn each_requester_receives_one_ack() {
        let mut env = env();
        let view = view(&mut env, 3);
        let mut observations = Observations::new();
        for seq in [7, 7, 8] {
            let _ = request(&mut observations, &mut env, &view, seq);
        }

        assert_eq!(observations.end_with_answer(&mut env, slot(&view, 1)).len(), 2);
        assert!(env.timers.first().is_none());
    }

    #[test]
    fn silence_follows_the_round_trip_and_the_pause_tolerance() {
        let tolerant = Config { pause_tolerance: 2000 * MS, ..config() };

        assert_eq!(silence(&config(), Some(MS)), 200 * MS);
        assert_eq!(silence(&config(), Some(300 * MS)), 900 * MS);
        assert_eq!(silence(&config(), None), 500 * MS);
        assert_eq!(silence(&tolerant, Some(MS)), 2200 * MS);
    }
}
