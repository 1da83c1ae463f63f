//! Probes. In every interval this node pings one member. Without an ack, it repeats the ping, and also pings
//! the member over a stream and through other members. A member that still does not respond becomes suspect.
//!
//! A repetition costs two datagrams, and a wrong suspicion two broadcasts. So the repetitions keep packet loss
//! from causing much more traffic.
//!
//! ```text
//!   tick ─► direct ping ──ack──► done, healthier
//!               │ probe_timeout / 10
//!               ▼
//!           stream ping ──refused──► indirect pings by the observers (`reachability/observation.rs`)
//!           repeated pings; an inquiry begins with the second one (`reachability`)
//!               │ probe_timeout
//!               ▼
//!           indirect pings by random members ──ack──► done, healthier
//!               │ interval × (score + 1)
//!               ▼
//!           stream answered? ──yes──► done (UDP seems blocked)
//!               │ no
//!               ▼
//!           suspect; our own health worsens unless another member has answered
//! ```

use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::cx::Cx;
use crate::swim::delegate::Notification;
use crate::swim::detector::ping::{StreamPing, answers_streams, first_wait, ping_of};
use crate::swim::detector::round_trips::{RoundTrips, Waits};
use crate::swim::detector::timed_ping::encode_timed_ping;
use crate::swim::env::Env;
use crate::swim::exchange_error::{ExchangeError, ExchangeResult};
use crate::swim::identity::LoggedName;
use crate::swim::log::{Severity, Topic};
use crate::swim::machine::StreamId;
use crate::swim::member::{Member, Slot, State};
use crate::swim::members::table::Members;
use crate::swim::members::update::{Symptom, Unreachable};
use crate::swim::members::view::View;
use crate::swim::message::{Outgoing, Piggyback, encode, local_source};
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::wire::swim::{Ack, IndirectPing, Kind};

/// First gossip protocol version whose nodes send nacks.
const NACK_SINCE: u8 = 4;
/// Most repetitions of the direct ping. With 30 % of all packets lost, about one probe in 400 uses them up.
const REPEATS_MAX: u32 = 8;
/// The repetition with which the inquiry begins. The first one makes up for most lost packets.
const INQUIRY_REPEAT: u32 = 2;
/// A probe lasts at least this many round trips: one for the ping, two for the stream. Each also gets the slack.
const TRAVELS: u32 = 3;

/// Runs one probe at a time, and keeps the health score of the local node.
#[derive(Debug, Default)]
pub(crate) struct Prober {
    probe: Option<Probe>,
    /// The local health multiplier of Lifeguard: 0 is healthy. Each point extends a probe by one interval.
    health: u32,
    /// How many of the latest probes in a row were answered only on a stream.
    pub(crate) stream_only: u32,
    /// Number of probes in the current cycle.
    probes_in_cycle: usize,
    /// Whether a probe tick came while a probe was running.
    is_overdue: bool,
    /// The first pings of the last two probes. Their acks show a slow path, also after the end of a probe.
    first_pings: [Option<FirstPing>; 2],
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct FirstPing {
    seq: u32,
    pub(crate) target: Slot,
    pub(crate) sent: Instant,
}

#[derive(Debug)]
struct Probe {
    seq: u32,
    target: Slot,
    incarnation: u32,
    sent: Instant,
    deadline: Instant,
    /// The time between two direct pings.
    ack_wait: Duration,
    /// The time before which no ack is expected.
    travel: Duration,
    repeats: u32,
    /// The sequence number of the repeated pings. Their acks give no round-trip time.
    repeat_seq: Option<u32>,
    /// False once the inquiry has begun, or the target has accepted a connection.
    needs_inquiry: bool,
    has_asked_relays: bool,
    /// Whether another member has answered, which proves that this node's own connection works. One answer is
    /// enough, because the other relays may be down with the target.
    has_any_answer: bool,
    stream: Option<StreamId>,
    stream_answered: bool,
    /// Whether the host of the target has accepted or refused a connection.
    has_host_answered: bool,
    /// An ack for the target came from a peer whose certificate does not carry the target's name.
    has_relayed_ack: bool,
    /// Another node has the address now, and would log each ping.
    has_found_other_node: bool,
}

impl Probe {
    /// A further direct ping, unless the target has left.
    fn repeated_ping(&mut self, env: &mut Env, members: &Members) -> Option<Outgoing> {
        let target = &members[self.target];
        if target.state == State::Left || self.has_found_other_node {
            return None;
        }

        let seq = *self.repeat_seq.get_or_insert_with(|| env.next_seq());
        let mut ping = ping_of(env.config(), target, seq);
        if ping.piggyback == Piggyback::Broadcasts {
            // The target may be down, and the broadcasts would be lost.
            ping.piggyback = Piggyback::Nothing;
        }
        Some(ping)
    }
}

/// The members that are asked for indirect pings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RelayChoice {
    /// The observers of the target, which then check it, too.
    Observers,
    Random,
}

#[derive(Debug)]
pub(crate) struct Repeat {
    pub(crate) ping: Outgoing,
    pub(crate) is_first: bool,
    pub(crate) is_inquiry_due: bool,
}

/// What is left to do after a probe.
#[derive(Debug, Default)]
pub(crate) struct ProbeEnd {
    /// The target, if it did not answer.
    pub(crate) unreachable: Option<Unreachable>,
    /// Whether its host has neither accepted nor refused a connection.
    pub(crate) is_host_silent: bool,
    /// The stream of the probe, if it is still open.
    pub(crate) stream: Option<StreamId>,
    /// The round-trip time, if the first ping was answered.
    pub(crate) round_trip: Option<Duration>,
    /// Whether the next probe begins at once, because its tick has passed.
    pub(crate) is_next_due: bool,
}

impl Prober {
    pub(crate) fn health(&self) -> u32 {
        self.health
    }

    /// Changes the health score. A higher score is worse.
    pub(crate) fn change_health(&mut self, config: &Config, delta: i32) {
        let max = config.awareness_max_multiplier - 1;
        self.health = self.health.saturating_add_signed(delta).min(max);
    }

    /// The target of the running probe.
    pub(crate) fn target(&self) -> Option<Slot> {
        self.probe.as_ref().map(|probe| probe.target)
    }

    /// The target of the running probe, if the probe has this sequence number.
    pub(crate) fn target_of(&self, seq: u32) -> Option<Slot> {
        let probe = self.probe.as_ref()?;
        if probe.seq == seq || probe.repeat_seq == Some(seq) { Some(probe.target) } else { None }
    }

    /// Returns the first ping of a recent probe with this sequence number, only once.
    pub(crate) fn take_first_ping(&mut self, seq: u32) -> Option<FirstPing> {
        self.first_pings.iter_mut().find_map(|ping| ping.take_if(|ping| ping.seq == seq))
    }

    /// Forgets a member that is no longer in the table.
    pub(crate) fn forget(&mut self, slot: Slot) {
        for ping in &mut self.first_pings {
            ping.take_if(|ping| ping.target == slot);
        }
    }

    /// Sets the probe tick while other members are known, and cancels it otherwise.
    pub(crate) fn schedule(&self, env: &mut Env, members: &Members) {
        let interval = env.config().probe_interval;
        if members.known() > 1 && !interval.is_zero() {
            env.set_tick(Timer::ProbeTick, interval);
        } else {
            env.timers.cancel(Timer::ProbeTick);
        }
    }

    /// Records a probe tick. Returns true if the next probe may begin now. Otherwise it follows the running
    /// one.
    pub(crate) fn record_tick(&mut self) -> bool {
        if self.probe.is_some() {
            self.is_overdue = true;
        }
        self.probe.is_none()
    }

    /// The ping for a tick during a running probe. An unhealthy node probes for several intervals, and a target that
    /// restarts without state meanwhile needs a ping to find the cluster. That holds even if the target has just
    /// been declared dead, because once it refutes that, nobody pings it as a lost contact.
    pub(crate) fn ping_again(&mut self, env: &mut Env, members: &Members) -> Option<Outgoing> {
        let probe = self.probe.as_mut()?;
        let is_ending = probe.deadline <= env.now() + probe.ack_wait;
        let is_early = env.now() < probe.sent + probe.travel;
        if env.config().observers == 0 || is_ending || is_early {
            None
        } else {
            probe.repeated_ping(env, members)
        }
    }

    /// Counts a probe that is about to begin. Returns true after a cycle: one probe for each present member.
    pub(crate) fn advance_cycle(&mut self, members: &Members) -> bool {
        self.probes_in_cycle += 1;
        if self.probes_in_cycle < members.present() {
            return false;
        }
        self.probes_in_cycle = 0;
        true
    }

    /// Begins a probe, if another member is present. Returns its direct ping.
    pub(crate) fn begin(
        &mut self,
        env: &mut Env,
        cx: &Cx<'_>,
        view: &View,
        round_trips: &RoundTrips,
    ) -> Option<Outgoing> {
        let target = next_target(env, view)?;
        let member = &view.members()[target];
        let seq = env.next_seq();

        let interval = env.config().probe_interval.saturating_mul(self.health + 1);
        if interval > env.config().probe_interval {
            env.stats.degraded_probes += 1;
        }

        let sent = env.now();
        let Waits { ack, travel } = round_trips.waits(env.config(), view.members(), target);
        let ack_wait = env.wait(ack);
        let dial_at = sent + env.wait(first_wait(env.config()).max(travel));
        let timeout = sent + env.wait(env.config().probe_timeout.max(travel));
        let deadline =
            sent + interval.max(travel.saturating_mul(TRAVELS)) + env.slack().saturating_mul(TRAVELS);
        let is_dial_in_time = (dial_at < timeout || !travel.is_zero()) && dial_at < deadline;
        if is_dial_in_time && answers_streams(env.config(), member) {
            env.timers.set(Timer::ProbeUnanswered, dial_at);
        }
        if env.config().observers > 0 && !ack_wait.is_zero() && sent + ack_wait < deadline {
            env.timers.set(Timer::ProbeRepeat, sent + ack_wait);
        }
        if timeout < deadline {
            env.timers.set(Timer::ProbeTimeout, timeout);
        }
        env.timers.set(Timer::ProbeDeadline, deadline);

        self.first_pings = [self.first_pings[1], Some(FirstPing { seq, target, sent })];
        self.probe = Some(Probe {
            seq,
            target,
            incarnation: member.incarnation,
            sent,
            deadline,
            ack_wait,
            travel,
            repeats: 0,
            repeat_seq: None,
            needs_inquiry: true,
            has_asked_relays: false,
            has_any_answer: false,
            stream: None,
            stream_answered: false,
            has_host_answered: false,
            has_relayed_ack: false,
            has_found_other_node: false,
        });

        let mut ping = ping_of(env.config(), member, seq);
        if cx.detects_unreachable(member) {
            ping.message = encode_timed_ping(env, seq, member.name.as_bytes());
        }
        Some(ping)
    }

    /// Repeats the direct ping, unless the target is gone.
    pub(crate) fn repeat(&mut self, env: &mut Env, members: &Members) -> Option<Repeat> {
        let probe = self.probe.as_mut()?;
        if members[probe.target].state.is_gone() || probe.repeats == REPEATS_MAX {
            return None;
        }
        let ping = probe.repeated_ping(env, members)?;

        probe.repeats += 1;
        if probe.repeats < REPEATS_MAX && env.now() + probe.ack_wait < probe.deadline {
            env.set_timer(Timer::ProbeRepeat, probe.ack_wait);
        }
        Some(Repeat { ping, is_first: probe.repeats == 1, is_inquiry_due: probe.repeats == INQUIRY_REPEAT })
    }

    /// Returns the target if it needs an inquiry, once for each probe.
    pub(crate) fn take_inquiry(&mut self) -> Option<Slot> {
        let probe = self.probe.as_mut()?;
        if mem::take(&mut probe.needs_inquiry) { Some(probe.target) } else { None }
    }

    /// Records that the host of a member has accepted a connection.
    pub(crate) fn record_connection(&mut self, slot: Slot) {
        if let Some(probe) = &mut self.probe
            && probe.target == slot
        {
            probe.needs_inquiry = false;
            probe.has_host_answered = true;
        }
    }

    /// The stream ping for a target that has not sent an ack within [`first_wait`].
    pub(crate) fn stream_ping(&self, members: &Members) -> Option<StreamPing> {
        let probe = self.probe.as_ref()?;
        Some(StreamPing { to: members[probe.target].peer(), seq: probe.seq, due: probe.deadline })
    }

    /// Records the stream that carries the [`Prober::stream_ping`].
    pub(crate) fn attach_stream(&mut self, id: StreamId) {
        if let Some(probe) = &mut self.probe {
            probe.stream = Some(id);
        }
    }

    /// Records the end of a stream ping, if it belongs to the running probe.
    pub(crate) fn record_stream_result(&mut self, id: StreamId, result: &ExchangeResult) {
        if let Some(probe) = &mut self.probe
            && probe.stream == Some(id)
        {
            probe.stream = None;
            probe.stream_answered |= result.is_ok();
            probe.has_host_answered |= matches!(result, Err(ExchangeError::ConnectionRefused(_)));
            probe.has_found_other_node |= *result == Err(ExchangeError::Closed);
        }
    }

    /// Returns the requests to other members to ping the target. A probe makes them only once.
    pub(crate) fn ask_relays(&mut self, env: &mut Env, view: &View, choice: RelayChoice) -> Vec<Outgoing> {
        let Some(probe) = &mut self.probe else { return Vec::new() };
        if probe.has_asked_relays {
            return Vec::new();
        }
        probe.has_asked_relays = true;
        env.timers.cancel(Timer::ProbeTimeout);

        let target = &view.members()[probe.target];
        let mut requests = Vec::new();
        for slot in choose_relays(env, view, probe.target, choice) {
            let relay = &view.members()[slot];
            let request = IndirectPing {
                seq: probe.seq,
                target: target.addr.host.as_bytes().into(),
                port: target.addr.port,
                node: target.name.as_bytes(),
                nack: relay.protocol_max() >= NACK_SINCE,
                source: local_source(env.config()),
            };
            let message = encode(Kind::IndirectPing, &request);
            requests.push(Outgoing { to: relay.peer(), message, piggyback: Piggyback::Broadcasts });
        }
        requests
    }

    /// Records an ack or a nack from a member other than the target.
    pub(crate) fn record_answer(&mut self) {
        if let Some(probe) = &mut self.probe {
            probe.has_any_answer = true;
        }
    }

    /// Records an ack from a peer whose certificate does not carry the target's name.
    pub(crate) fn record_relayed_ack(&mut self) {
        if let Some(probe) = &mut self.probe {
            probe.has_relayed_ack = true;
        }
    }

    /// Ends the probe after an ack. The delegate gets the round-trip time if the ack was a direct one.
    pub(crate) fn end_with_ack(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        members: &Members,
        ack: &Ack<'_>,
    ) -> ProbeEnd {
        let Some(probe) = self.probe.take() else { return ProbeEnd::default() };

        let mut end = self.finish(env, &probe, -1);
        if ack.seq != probe.seq {
            // A repeated ping was answered, so the stream is dialled. The peer would log an abort as an error.
            end.stream = None;
            return end;
        }

        let rtt = env.now().since(probe.sent);
        if !probe.has_asked_relays && rtt <= env.config().probe_timeout.max(probe.travel) {
            let payload = ack.payload.as_deref().unwrap_or_default();
            cx.notify(Notification::PingCompleted { member: &members[probe.target], rtt, payload });
            end.round_trip = Some(rtt);
        }
        end
    }

    /// Ends the probe without an ack. The target is unreachable, unless it answered the stream ping.
    pub(crate) fn end_at_deadline(&mut self, env: &mut Env, cx: &mut Cx<'_>, members: &Members) -> ProbeEnd {
        let Some(probe) = self.probe.take() else { return ProbeEnd::default() };
        let name = LoggedName(members[probe.target].name.as_bytes());

        if probe.stream_answered {
            let text = format_args!(
                "Was able to connect to {name} over TCP but UDP probes failed, network may be misconfigured"
            );
            env.log(Severity::Warn, Topic::Probe, text);
            cx.notify(Notification::AnsweredOnlyByStream(&members[probe.target]));

            let in_a_row = self.stream_only.saturating_add(1);
            let end = self.finish(env, &probe, -1);
            self.stream_only = in_a_row;
            return end;
        }

        env.stats.failed_probes += 1;
        env.log(Severity::Info, Topic::Probe, format_args!("Suspect {name} has failed, no acks received"));

        let symptom = if probe.has_relayed_ack { Symptom::RelayedAck } else { Symptom::Silence };
        let unreachable = Unreachable { slot: probe.target, incarnation: probe.incarnation, symptom };
        // If a member of another site is silent, the link is the likely cause, so the health score stays as it is.
        let is_at_fault = !probe.has_any_answer && members.remote_site(probe.target).is_none();
        let is_host_silent = !probe.has_host_answered;
        ProbeEnd {
            unreachable: Some(unreachable),
            is_host_silent,
            ..self.finish(env, &probe, i32::from(is_at_fault))
        }
    }

    fn finish(&mut self, env: &mut Env, probe: &Probe, health_change: i32) -> ProbeEnd {
        let duration = env.now().since(probe.sent);
        env.stats.probe_time.record(duration);
        self.change_health(env.config(), health_change);
        self.stream_only = 0;

        env.timers.cancel(Timer::ProbeUnanswered);
        env.timers.cancel(Timer::ProbeRepeat);
        env.timers.cancel(Timer::ProbeTimeout);
        env.timers.cancel(Timer::ProbeDeadline);
        ProbeEnd { stream: probe.stream, is_next_due: mem::take(&mut self.is_overdue), ..ProbeEnd::default() }
    }
}

/// Returns the member to probe next. Nodes with equal member lists and probe times probe different
/// members in each interval, so each member is probed once. Otherwise the choice is effectively random.
fn next_target(env: &Env, view: &View) -> Option<Slot> {
    let interval = env.config().probe_interval.as_nanos().max(1);
    let cursor = (u128::from(env.probe_time().as_nanos()) / interval) as usize;
    view.members().present_at(view.me(), cursor)
}

fn choose_relays(env: &mut Env, view: &View, target: Slot, choice: RelayChoice) -> Vec<Slot> {
    let members = view.members();
    let max = env.config().indirect_checks;
    let can_relay =
        |slot: Slot, member: &Member| slot != view.me() && slot != target && member.state == State::Alive;

    match choice {
        RelayChoice::Observers => {
            let observers = members.observers(target).take(env.config().observers);
            observers.filter(|slot| can_relay(*slot, &members[*slot])).take(max).collect()
        }
        RelayChoice::Random => {
            // A ping within the own site must not depend on the link to another one.
            let stays_in_site = members.remote_site(target).is_none() && members.is_judged_by_site(target);
            let fits = |slot: Slot, member: &Member| {
                can_relay(slot, member) && !(stays_in_site && members.remote_site(slot).is_some())
            };
            members.random(view.me(), &mut env.rng, max, &fits)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{cx, env, view};

    #[test]
    fn failed_probe_worsens_health_unless_another_member_answers() {
        for (has_answer, health) in [(false, 1), (true, 0)] {
            let mut env = env();
            let view = view(&mut env, 6);
            let mut prober = Prober::default();
            prober.begin(&mut env, &cx(&mut ()), &view, &RoundTrips::default()).unwrap();
            let slot = prober.target().unwrap();

            assert_eq!(prober.ask_relays(&mut env, &view, RelayChoice::Random).len(), 3);
            assert!(prober.ask_relays(&mut env, &view, RelayChoice::Observers).is_empty());
            if has_answer {
                prober.record_answer();
            }
            let end = prober.end_at_deadline(&mut env, &mut cx(&mut ()), view.members());

            assert_eq!(
                end.unreachable,
                Some(Unreachable { slot, incarnation: 1, symptom: Symptom::Silence })
            );
            assert_eq!(prober.health(), health);
        }
    }

    #[test]
    fn answer_over_a_stream_prevents_the_suspicion() {
        let mut env = env();
        let view = view(&mut env, 2);
        let mut prober = Prober::default();
        prober.begin(&mut env, &cx(&mut ()), &view, &RoundTrips::default()).unwrap();

        prober.attach_stream(StreamId(2));
        prober.record_stream_result(StreamId(2), &Ok(()));
        let end = prober.end_at_deadline(&mut env, &mut cx(&mut ()), view.members());

        assert_eq!(end.unreachable, None);
        assert_eq!(end.stream, None);
    }

    #[test]
    fn tick_during_a_probe_takes_effect_at_its_end() {
        let mut env = env();
        let view = view(&mut env, 2);
        let mut prober = Prober::default();
        assert!(prober.record_tick());
        prober.begin(&mut env, &cx(&mut ()), &view, &RoundTrips::default()).unwrap();

        assert!(!prober.record_tick());
        let end = prober.end_with_ack(&mut env, &mut cx(&mut ()), view.members(), &Ack::default());

        assert!(end.is_next_due);
        assert!(env.timers.first().is_none());
    }
}
