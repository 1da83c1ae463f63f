//! The turn of one member: it installs the release, and then has to stay healthy for a while.
//!
//! The caller makes each [`Call`], passes on its [`Reply`], and pauses as long as the result says.

use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use serfdom_proto::swim::Instant;
use serfdom_proto::text::go_duration;

use super::work::{AWAITS_BRIDGE, Failure, Progress, Request};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time between two runs of a member's checks. Their own interval may be longer than the healthy time.
const TEST_INTERVAL: Duration = Duration::from_secs(1);
/// One failed attempt may be chance, so it only counts if the next one fails too.
const RETEST_PAUSE: Duration = Duration::from_millis(500);
/// An application may stumble while it warms up. If that is over within this time, its healthy time begins anew.
const STUMBLE_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default)]
pub struct Timing {
    /// `-healthy-time`.
    pub healthy_time: Duration,
    /// `-health-timeout`.
    pub patience: Duration,
}

pub enum Call {
    Request(Request),
    /// The member runs its checks now. The listing lags by as many intervals as a check needs to fail.
    Test,
}

pub enum Reply {
    Progress(Progress),
    /// Describes a check that has failed its test, if there is one.
    Tested(Option<String>),
    /// The member has failed, has left, or no longer runs an agent. The text is the error, as in the next one.
    Gone(String),
    Silent(String),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Ending {
    Passed,
    /// Its installation has failed, so the member is out of rotation.
    Failed(Failure),
    /// It has not passed, but only its checks decide whether it is in rotation.
    Unconfirmed(String),
    Superseded(String),
    /// Its agent has asked the rule too, and has kept its former version in rotation for this reason.
    Postponed(String),
    /// The member failed before it took the request, so the new version is not to blame.
    WasDown,
}

/// Why a member has not passed its [`HealthyPeriod`].
#[derive(Debug, PartialEq, Eq)]
pub enum NotHealthy {
    Failing(String),
    Unknown(String),
}

/// Tests a member until it has passed for the healthy time. With the default [`Timing`], one pass is enough.
pub struct HealthyPeriod {
    timing: Timing,
    start: Instant,
    /// When the latest test began.
    test_start: Instant,
    /// When the first test began since the last stumble or silence.
    passing_since: Option<Instant>,
    /// When the first test ended of those that have just failed in a row.
    failing_since: Option<Instant>,
}

pub struct Turn {
    request: Request,
    timing: Timing,
    phase: Phase,
    /// What the member has last said that it does.
    step: Option<String>,
    step_start: Instant,
    last_answer: Instant,
}

enum Phase {
    Installing,
    Watching(HealthyPeriod),
    /// Without this, a repeated command would take the member for done, and go on to the next one.
    Rejecting(String),
    /// A later deploy may have taken the member over in the meantime.
    Confirming,
}

impl Timing {
    /// The step of a member in its [`HealthyPeriod`], unless that takes no time.
    pub fn watch_step(&self) -> Option<String> {
        let time = self.healthy_time;
        (!time.is_zero()).then(|| format!("checking that it stays healthy for {}", go_duration(time)))
    }
}

impl HealthyPeriod {
    pub fn new(timing: Timing, now: Instant) -> Self {
        Self { timing, start: now, test_start: now, passing_since: None, failing_since: None }
    }

    /// Takes the reply to a [`Call::Test`].
    pub fn record(&mut self, reply: Reply, now: Instant) -> ControlFlow<Result<(), NotHealthy>, Duration> {
        let Timing { healthy_time, patience } = self.timing;
        let may_begin_anew = now.since(self.start) < healthy_time + patience;
        let pause = match reply {
            Reply::Tested(None) => {
                self.failing_since = None;

                let since = *self.passing_since.get_or_insert(self.test_start);
                if self.test_start.since(since) >= healthy_time {
                    return Break(Ok(()));
                }
                TEST_INTERVAL.min((since + healthy_time).since(now))
            }
            Reply::Tested(Some(check)) => {
                match self.failing_since {
                    None => self.failing_since = Some(now),
                    Some(since) if now.since(since) < STUMBLE_MAX && may_begin_anew => {
                        self.passing_since = None
                    }
                    Some(_) => return Break(Err(NotHealthy::Failing(check))),
                }
                RETEST_PAUSE
            }
            // Its machine may be rebooting, so the time so far proves nothing.
            Reply::Silent(_) if may_begin_anew => {
                self.passing_since = None;
                TEST_INTERVAL
            }
            Reply::Silent(cause) | Reply::Gone(cause) => {
                return Break(Err(NotHealthy::Unknown(cause)));
            }
            Reply::Progress(_) => unreachable!("a test has no progress"),
        };
        self.test_start = now + pause;
        Continue(pause)
    }
}

impl Turn {
    /// `request` is to install or to reinstall.
    pub fn new(request: Request, timing: Timing, now: Instant) -> Self {
        Self { request, timing, phase: Phase::Installing, step: None, step_start: now, last_answer: now }
    }

    pub fn call(&self) -> Call {
        match &self.phase {
            Phase::Installing | Phase::Confirming => Call::Request(self.request.clone()),
            Phase::Watching(_) => Call::Test,
            Phase::Rejecting(reason) => Call::Request(Request::Reject(reason.clone())),
        }
    }

    /// A phrase for operators.
    pub fn step(&self) -> Option<&str> {
        self.step.as_deref()
    }

    /// Whether the installation has made no progress for `-health-timeout`.
    pub fn is_overdue(&self, now: Instant) -> bool {
        let patience = self.timing.patience;
        matches!(self.phase, Phase::Installing)
            && !patience.is_zero()
            && now.since(self.step_start) > patience
    }

    pub fn record(&mut self, reply: Reply, now: Instant) -> ControlFlow<Ending, Duration> {
        let is_postponed = matches!(&reply, Reply::Progress(progress) if progress.is_postponed());
        let has_begun = self.has_begun();
        match (&mut self.phase, reply) {
            (_, Reply::Progress(Progress::Superseded(reason))) if is_postponed => {
                Break(Ending::Postponed(reason))
            }
            (_, Reply::Progress(Progress::Superseded(version))) => Break(Ending::Superseded(version)),
            // The member has refused the request, so it has not left the rotation for it.
            (Phase::Installing, Reply::Progress(Progress::Failed(failure)))
                if !has_begun && failure.output.is_empty() =>
            {
                Break(Ending::Unconfirmed(failure.error))
            }
            (_, Reply::Progress(Progress::Failed(failure))) => Break(Ending::Failed(failure)),
            (Phase::Rejecting(reason), _) => Break(Ending::Unconfirmed(reason.clone())),
            (Phase::Watching(period), reply) => match period.record(reply, now) {
                Continue(pause) => Continue(pause),
                Break(result) => self.end_watch(result, now),
            },
            (_, reply) => self.follow_installation(reply, now),
        }
    }

    /// Whether the member has taken the request.
    fn has_begun(&self) -> bool {
        self.step.as_ref().is_some_and(|step| step != AWAITS_BRIDGE)
    }

    /// The request is repeated until the member has a result. Its agent ends each step at a timeout.
    fn follow_installation(&mut self, reply: Reply, now: Instant) -> ControlFlow<Ending, Duration> {
        let is_first = matches!(self.phase, Phase::Installing);
        match reply {
            Reply::Progress(Progress::Working(step)) => {
                if self.step.as_ref() != Some(&step) {
                    (self.step, self.step_start) = (Some(step), now);
                }
                self.last_answer = now;
                Continue(POLL_INTERVAL)
            }
            Reply::Progress(_) if is_first => {
                self.phase = Phase::Watching(HealthyPeriod::new(self.timing, now));
                self.step = self.timing.watch_step();
                Continue(Duration::ZERO)
            }
            Reply::Progress(_) => Break(Ending::Passed),
            Reply::Gone(_) if is_first && !self.has_begun() => Break(Ending::WasDown),
            Reply::Silent(_) if now.since(self.last_answer) <= self.timing.patience => {
                Continue(POLL_INTERVAL)
            }
            Reply::Gone(cause) | Reply::Silent(cause) => Break(unknown(&cause)),
            Reply::Tested(_) => unreachable!("a request is no test"),
        }
    }

    fn end_watch(&mut self, result: Result<(), NotHealthy>, now: Instant) -> ControlFlow<Ending, Duration> {
        self.phase = match result {
            Ok(()) => Phase::Confirming,
            Err(NotHealthy::Failing(check)) => {
                let time = go_duration(self.timing.healthy_time);
                Phase::Rejecting(format!("it did not stay healthy for {time}: {check}"))
            }
            Err(NotHealthy::Unknown(cause)) => return Break(unknown(&cause)),
        };
        self.last_answer = now;
        Continue(Duration::ZERO)
    }
}

fn unknown(cause: &str) -> Ending {
    Ending::Unconfirmed(format!("the result is unknown: {cause}"))
}
