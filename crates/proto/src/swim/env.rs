//! The environment of the parts: time, settings, randomness, timers, counters and outputs.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;
use core::{fmt, mem};

use crate::swim::command::{CommandId, Event, Outcome};
use crate::swim::config::Config;
use crate::swim::identity::{Address, Name};
use crate::swim::log::{Notice, Severity, Topic, TopicLimiter};
use crate::swim::machine::{Output, Reason, StreamId};
use crate::swim::rng::Rng;
use crate::swim::slack::Slack;
use crate::swim::stats::Stats;
use crate::swim::time::Instant;
use crate::swim::time_map::TimeMap;
use crate::swim::timer::Timer;

/// The part of an interval in which all nodes probe, in percent. Another node probes a member in each
/// interval, so the member waits up to 1.2 intervals for its next probe. With phases from the whole interval,
/// it could wait for two.
const PROBE_WINDOW: Range<u128> = 50..70;

/// A peer's probe time counts as later if it is ahead by this part of the probe interval.
const PROBE_TIME_PART: u32 = 20;
/// Later probe times are ignored, so that the probe time never stops at the end of its range. This is the year 2262.
const PROBE_TIME_MAX: Instant = Instant::from_nanos(1 << 63);

/// Work that can wait pauses for many times the slack, so that it leaves a busy host time for the work that cannot.
const REST_SLACKS: u32 = 32;
/// Caps that pause at a quarter of the stream timeout, because the slack outlasts a peak of load by seconds.
const REST_TIMEOUT_PART: u32 = 4;

/// What every part may use.
#[derive(Debug)]
pub(crate) struct Env {
    pub(crate) rng: Rng,
    pub(crate) timers: TimeMap<Timer>,
    pub(crate) stats: Stats,
    /// A second name for which this node answers pings.
    pub(crate) alias: Option<Name>,
    /// The same for the entries of its join list.
    pub(crate) seed_aliases: Vec<Name>,
    slack: Slack,
    config: Config,
    started: Instant,
    now: Instant,
    /// How far the [probe time](Env::probe_time) is ahead of `now`.
    probe_lead: Duration,
    /// The sequence number of the last ping.
    seq: u32,
    /// Random offset of all ticks, so that nodes started together do not act at the same time.
    phase: Instant,
    outputs: VecDeque<Output<Event>>,
    limiter: TopicLimiter,
}

impl Env {
    pub(crate) fn new(config: Config, mut rng: Rng, now: Instant) -> Self {
        // Random, so that attackers cannot guess the numbers and forge acks.
        let seq = rng.next_u32();
        let phase = now + rng.duration(config.probe_interval.max(config.gossip_interval));
        Self {
            rng,
            timers: TimeMap::default(),
            stats: Stats::default(),
            alias: None,
            seed_aliases: Vec::new(),
            slack: Slack::default(),
            config,
            started: now,
            now,
            probe_lead: Duration::ZERO,
            seq,
            phase,
            outputs: VecDeque::new(),
            limiter: TopicLimiter::default(),
        }
    }

    /// The time of the current input.
    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    pub(crate) fn uptime(&self) -> Duration {
        self.now.since(self.started)
    }

    pub(crate) fn set_time(&mut self, now: Instant) {
        self.now = now;
    }

    /// Measures how late the first deadline is, if it has passed.
    pub(crate) fn measure_slack(&mut self) {
        if let Some((due, _)) = self.timers.first().filter(|(due, _)| *due <= self.now) {
            self.slack.record(&self.config, self.now, self.now.since(due));
        }
    }

    /// The longest recent delay of a deadline. Unlike the slack, it includes a single stall, also one that has just ended.
    pub(crate) fn longest_delay(&self) -> Duration {
        let overdue = self.timers.first().map_or(Duration::ZERO, |(due, _)| self.now.since(due));
        self.slack.longest().max(overdue)
    }

    /// See [`Slack`].
    pub(crate) fn slack(&self) -> Duration {
        self.slack.get()
    }

    /// How long a wait lasts that takes `base` on an idle machine.
    pub(crate) fn wait(&self, base: Duration) -> Duration {
        base.saturating_add(self.slack())
    }

    /// How much longer this node pauses between two pieces of work that can wait, such as repairs.
    pub(crate) fn rest(&self) -> Duration {
        self.slack().saturating_mul(REST_SLACKS).min(self.config.stream_timeout / REST_TIMEOUT_PART)
    }

    /// The time that selects the target of a probe. It follows the member whose clock is furthest ahead, because
    /// each member is only probed in every interval if all nodes agree on this time.
    pub(crate) fn probe_time(&self) -> Instant {
        self.now + self.probe_lead
    }

    /// Adopts the probe time of a peer, if that is later. Network delay can only make the peer's time seem earlier.
    pub(crate) fn follow_probe_time(&mut self, time: Instant) {
        let lead = time.since(self.probe_time());
        if lead > self.config.probe_interval / PROBE_TIME_PART && time < PROBE_TIME_MAX {
            self.probe_lead += lead;
        }
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Replaces the meta data, and returns the former one.
    pub(crate) fn replace_meta(&mut self, meta: Vec<u8>) -> Vec<u8> {
        mem::replace(&mut self.config.meta, meta)
    }

    /// Sets the advertised address, and returns the former one.
    pub(crate) fn replace_address(&mut self, address: Address) -> Address {
        mem::replace(&mut self.config.advertise, address)
    }

    /// Returns a new sequence number. All pings share the numbers, so an ack belongs to only one part.
    pub(crate) fn next_seq(&mut self) -> u32 {
        self.seq = self.seq.wrapping_add(1);
        self.seq
    }

    pub(crate) fn set_timer(&mut self, timer: Timer, delay: Duration) {
        self.timers.set(timer, self.now + delay);
    }

    /// Sets a recurring timer to the next multiple of `interval`, shifted by this node's phase. A timer that
    /// is set already stays unchanged.
    pub(crate) fn set_tick(&mut self, timer: Timer, interval: Duration) {
        if self.timers.get(&timer).is_some() {
            return;
        }

        let step = interval.as_nanos().max(1);
        let mut phase = u128::from(self.phase.as_nanos()) % step;
        let mut now = self.now;
        if timer == Timer::ProbeTick {
            now = self.probe_time();
            phase = (step * PROBE_WINDOW.start + phase * (PROBE_WINDOW.end - PROBE_WINDOW.start)) / 100;
        }

        let elapsed = (u128::from(now.as_nanos()) + step - phase) % step;
        let wait = u64::try_from(step - elapsed).unwrap_or(u64::MAX);
        self.set_timer(timer, Duration::from_nanos(wait));
    }

    pub(crate) fn emit(&mut self, output: Output<Event>) {
        self.outputs.push_back(output);
    }

    /// Drops the queued actions on a stream whose number is no longer valid.
    pub(crate) fn discard_actions(&mut self, stream: StreamId) {
        self.outputs.retain(|output| !matches!(output, Output::Stream { id, .. } if *id == stream));
    }

    pub(crate) fn finish_command(&mut self, id: CommandId, outcome: Outcome) {
        self.emit(Output::Event(Event::Done { id, outcome }));
    }

    /// Emits a notice, unless the rate limit of its topic is exceeded.
    pub(crate) fn log(&mut self, severity: Severity, topic: Topic, text: fmt::Arguments<'_>) {
        let Some(suppressed) = self.limiter.admit(self.now, topic) else {
            self.stats.notices_suppressed += 1;
            return;
        };
        let notice = Notice::new(severity, topic, text, suppressed);
        self.emit(Output::Event(Event::Notice(notice)));
    }

    /// Removes and returns the oldest output. Returns the next deadline if there is none.
    pub(crate) fn poll(&mut self) -> Output<Event> {
        if let Some(output) = self.outputs.pop_front() {
            return output;
        }
        match self.timers.first() {
            Some((due, timer)) => Output::Timeout(Some(due), timer.reason()),
            None => Output::Timeout(None, Reason::Idle),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::identity::Address;

    fn env(seed: u8) -> Env {
        let config = Config::lan("a".into(), Address::new(&[10, 0, 0, 1], 1));
        Env::new(config, Rng::from_seed([seed; 32]), Instant::ZERO)
    }

    #[test]
    fn probe_ticks_of_all_nodes_are_in_the_same_window() {
        for seed in 0..50 {
            let mut env = env(seed);
            env.set_tick(Timer::ProbeTick, Duration::from_secs(1));

            let Output::Timeout(Some(due), Reason::Probe) = env.poll() else { panic!("no tick") };
            assert!((500..700).contains(&due.since(Instant::ZERO).as_millis()), "{due:?}");
        }
    }

    #[test]
    fn probe_time_follows_only_a_clearly_later_one_within_its_range() {
        let mut env = env(0);
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);

        let followed = [at(50), at(3_300), at(1_000), PROBE_TIME_MAX].map(|time| {
            env.follow_probe_time(time);
            env.probe_time()
        });

        assert_eq!(followed, [at(0), at(3_300), at(3_300), at(3_300)]);
        env.set_tick(Timer::ProbeTick, Duration::from_secs(1));
        let Output::Timeout(Some(due), _) = env.poll() else { panic!("no tick") };
        assert!((at(200)..at(400)).contains(&due), "{due:?}");
    }

    #[test]
    fn suppressed_notices_are_counted() {
        let mut env = env(0);
        for _ in 0..25 {
            env.log(Severity::Warn, Topic::Limit, format_args!("full"));
        }

        assert_eq!(env.outputs.len(), 10);
        assert_eq!(env.stats.notices_suppressed, 15);
    }
}
