//! The turn of one member: it installs the release, stays healthy for a while, and is back in rotation.

use std::cell::Cell;
use std::io;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use serfdom_agent::config::duration::GoDuration;
use serfdom_client::remote::deploys::{
    Failure as InstallFailure, Install, Progress, Reinstall, Reject, ServiceRelease,
};
use serfdom_client::remote::queries::{Availability, MemberError};
use serfdom_client::remote::wire::{MemberCall, UNKNOWN_CALL};
use serfdom_client::remote::{queries, send};
use serfdom_client::{Client, TIMEOUT};
use tokio::time::{sleep, timeout};

use super::Job;
use crate::command::Result;
use crate::output::{Output, error_line, escape_control};
use crate::rolling::planner::TEST_TIMEOUT;
use crate::rolling::recovery::Recovery;
use crate::rolling::report::Outcome;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two runs of a member's checks. Their own interval may be longer than the healthy time.
const TEST_INTERVAL: Duration = Duration::from_secs(1);
/// One failed attempt may be chance, so it only counts if the next one fails too.
const RETEST_PAUSE: Duration = Duration::from_millis(500);

/// What the turns of one deploy share.
pub(super) struct Turns<'a> {
    target: ServiceRelease,
    healthy_time: GoDuration,
    recovery: Recovery<'a>,
    shows_progress: bool,
    last_progress: Cell<Instant>,
}

pub(super) struct Turn {
    pub(super) member: String,
    /// What must be in rotation again afterwards.
    pub(super) before: Availability,
    /// Whether the member has the version already, and must install it anyway.
    pub(super) is_reinstall: bool,
}

pub(super) enum Ending {
    Passed,
    /// The member stays out of rotation.
    Failed(InstallFailure),
    /// It has not passed, but may be in rotation.
    Unconfirmed(String),
    Superseded(String),
    /// The member failed before it took the request, so the new version is not to blame.
    WasDown,
}

/// Why a member has not passed its watch.
pub(super) enum NotHealthy {
    Failing(String),
    Unknown(String),
}

impl Ending {
    /// `None` if the member has no result.
    pub(super) fn outcome(&self, version: &str) -> Option<Outcome> {
        match self {
            Self::Passed => Some(Outcome::response(version)),
            Self::Failed(InstallFailure { error, output }) => {
                let mut outcome = Outcome::failed(error);
                outcome.output.clone_from(output);
                Some(outcome)
            }
            Self::Unconfirmed(reason) => Some(Outcome::failed(reason)),
            Self::Superseded(_) | Self::WasDown => None,
        }
    }

    fn unknown(cause: impl std::fmt::Display) -> Self {
        Self::Unconfirmed(format!("the result is unknown: {cause}"))
    }
}

impl<'a> Turns<'a> {
    pub(super) fn new(job: &Job<'a>, agent: &Client, out: &Output) -> Self {
        Self {
            target: job.target(),
            healthy_time: job.healthy_time,
            recovery: Recovery::new(&job.options, agent),
            // A script may feed both streams to its JSON parser.
            shows_progress: !out.is_json || io::stderr().is_terminal(),
            last_progress: Cell::new(Instant::now()),
        }
    }

    /// Prints a step, also into a pipe: the log of a CI job would be silent for minutes otherwise.
    pub(super) fn progress(&self, text: &str) {
        self.last_progress.set(Instant::now());
        if self.shows_progress {
            error_line(&escape_control(text));
        }
    }

    pub(super) fn time_without_progress(&self) -> Duration {
        self.last_progress.get().elapsed()
    }

    pub(super) async fn take(&self, turn: &Turn) -> Ending {
        let Turn { member, before, .. } = turn;
        let installed = self.install(turn).await;
        if !matches!(installed, Ending::Passed) {
            return installed;
        }

        match self.watch(member).await {
            Ok(()) => {}
            Err(NotHealthy::Failing(check)) => return self.reject(member, &check).await,
            Err(NotHealthy::Unknown(cause)) => return Ending::unknown(cause),
        }

        // A later deploy may have taken the member over in the meantime.
        match self.install(turn).await {
            Ending::Passed => match self.recovery.of_member(member, before, true).await {
                Ok(()) => Ending::Passed,
                Err(reason) => Ending::Unconfirmed(reason.to_string()),
            },
            Ending::WasDown => Ending::unknown(MemberError::Gone),
            other => other,
        }
    }

    /// Repeats the request until the member has a result. Its agent ends each step at a timeout.
    async fn install(&self, Turn { member, is_reinstall, .. }: &Turn) -> Ending {
        let call = MemberCall { member: member.clone(), timeout: CALL_TIMEOUT, body: self.target.clone() };
        let request = async |agent: &Client| match is_reinstall {
            true => send::<Reinstall>(agent, &call).await,
            false => send::<Install>(agent, &call).await,
        };

        let (mut step, mut last_answer) = (None, Instant::now());
        loop {
            let silence = match self.recovery.call(&request).await {
                Ok(Ok(Progress::Done)) => return Ending::Passed,
                Ok(Ok(Progress::Superseded(version))) => return Ending::Superseded(version),
                Ok(Ok(Progress::Failed(failure))) => return Ending::Failed(failure),
                Ok(Ok(Progress::Working(current))) => {
                    if step.as_ref() != Some(&current) {
                        self.progress(&format!("{member}: {current}"));
                    }
                    (step, last_answer) = (Some(current), Instant::now());
                    None
                }
                Ok(Err(MemberError::Gone)) if step.is_none() => {
                    sleep(POLL_INTERVAL).await;
                    return Ending::WasDown;
                }
                Ok(Err(error @ (MemberError::Gone | MemberError::Unsupported))) => {
                    return Ending::unknown(error);
                }
                Ok(Err(MemberError::Unanswered(error))) if *is_reinstall && error.contains(UNKNOWN_CALL) => {
                    return Ending::Unconfirmed("its agent is too old for -force; upgrade it".to_owned());
                }
                Ok(Err(error)) => Some(error.to_string()),
                Err(obstacle) => Some(obstacle.to_string()),
            };

            if let Some(error) = silence.filter(|_| last_answer.elapsed() > self.recovery.limit.to_std()) {
                return Ending::unknown(error);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Has the member run its checks again and again, until they pass at the end of the healthy time.
    pub(super) async fn watch(&self, member: &str) -> Result<(), NotHealthy> {
        let (start, time) = (Instant::now(), self.healthy_time.to_std());
        if !time.is_zero() {
            self.progress(&format!("{member}: checking that it stays healthy for {}", self.healthy_time));
        }

        let (mut since, limit) = (start, time + self.recovery.limit.to_std());
        loop {
            let is_last = since.elapsed() >= time;
            match self.test(member).await {
                Ok(()) if is_last => return Ok(()),
                Ok(()) => sleep(TEST_INTERVAL.min(time.saturating_sub(since.elapsed()))).await,
                Err(NotHealthy::Unknown(_)) if start.elapsed() < limit && !self.is_gone(member).await => {
                    // Its machine may be rebooting, so the time so far proves nothing.
                    sleep(TEST_INTERVAL).await;
                    since = Instant::now();
                }
                Err(not_healthy) => return Err(not_healthy),
            }
        }
    }

    /// Has the member run its checks now. The listing lags by as many intervals as a check needs to fail.
    pub(super) async fn test(&self, member: &str) -> Result<(), NotHealthy> {
        match self.test_once(member).await {
            Err(NotHealthy::Failing(_)) => {
                sleep(RETEST_PAUSE).await;
                self.test_once(member).await
            }
            result => result,
        }
    }

    async fn test_once(&self, member: &str) -> Result<(), NotHealthy> {
        // The member runs all its checks, and some may be slow.
        let limit = TEST_TIMEOUT.max(self.recovery.limit.to_std());
        let test = async |agent: &Client| queries::test(agent, member, limit).await;
        let availability = match self.recovery.call_within(limit + TIMEOUT, test).await {
            Ok(Ok(availability)) => availability,
            Ok(Err(error)) => return Err(NotHealthy::Unknown(error.to_string())),
            Err(obstacle) => return Err(NotHealthy::Unknown(obstacle.to_string())),
        };

        match availability.failure_of(&self.target.service.to_ascii_lowercase()) {
            Some(check) => Err(NotHealthy::Failing(check.clone())),
            None => Ok(()),
        }
    }

    async fn is_gone(&self, member: &str) -> bool {
        matches!(timeout(TIMEOUT, self.recovery.is_gone(&member.into())).await, Ok(Ok(true)))
    }

    /// Without this, an application that crashes again and again would return to the rotation after each start.
    async fn reject(&self, member: &str, check: &str) -> Ending {
        let reason = format!("it did not stay healthy for {}: {check}", self.healthy_time);
        let body = (self.target.clone(), reason.clone());
        let call = MemberCall { member: member.to_owned(), timeout: CALL_TIMEOUT, body };

        match self.recovery.call(async |agent| send::<Reject>(agent, &call).await).await {
            Ok(Ok(Progress::Failed(failure))) => Ending::Failed(failure),
            Ok(Ok(Progress::Superseded(version))) => Ending::Superseded(version),
            // An agent of 0.4.0 leaves it to the checks.
            _ => Ending::Unconfirmed(reason),
        }
    }
}
