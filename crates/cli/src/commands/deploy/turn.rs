//! Makes the calls of a member's [turn](serfdom_discovery::deploy::turn), and prints its progress.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use serfdom::proto::swim::Instant;
use serfdom_client::remote::deploys::{Install, Reinstall, Reject, ServiceRelease};
use serfdom_client::remote::queries::{Availability, MemberError};
use serfdom_client::remote::wire::MemberCall;
use serfdom_client::remote::{queries, send};
use serfdom_client::{Client, TIMEOUT};
use serfdom_discovery::deploy::turn::{Call, Ending, HealthyPeriod, NotHealthy, Reply, Timing, Turn};
use serfdom_discovery::deploy::{Kind, Request};
use tokio::time::sleep;

use super::Job;
use crate::output::{Output, error_line, escape_control};
use crate::rolling::recovery::Recovery;
use crate::rolling::spares::TEST_TIMEOUT;
use crate::rolling::wait::Obstacle;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// What the turns of one deploy share.
pub(super) struct Turns<'a> {
    target: ServiceRelease,
    kind: Kind,
    timing: Timing,
    recovery: Recovery<'a>,
    shows_progress: bool,
    origin: std::time::Instant,
    /// The members whose turn is under way, each with whether it is overdue.
    pub(super) open: RefCell<BTreeMap<String, bool>>,
}

impl<'a> Turns<'a> {
    pub(super) fn new(job: &Job<'a>, agent: &Client, out: &Output) -> Self {
        Self {
            target: job.target(),
            kind: job.intent.kind,
            timing: job.timing,
            recovery: Recovery::new(&job.options, agent),
            // A script may feed both streams to its JSON parser.
            shows_progress: !out.is_json || io::stderr().is_terminal(),
            origin: std::time::Instant::now(),
            open: RefCell::default(),
        }
    }

    /// Prints a step, also into a pipe: the log of a CI job would be silent for minutes otherwise.
    pub(super) fn progress(&self, text: &str) {
        if self.shows_progress {
            error_line(&escape_control(text));
        }
    }

    /// `before` is what must be in rotation again afterwards. The script may have stopped other services too.
    pub(super) async fn take(&self, member: &str, request: Request, before: &Availability) -> Ending {
        let (mut turn, mut shown) = (Turn::new(request, self.timing, self.now()), None);
        let ending = loop {
            let reply = match turn.call() {
                Call::Request(request) => self.request(member, request).await,
                Call::Test => self.test(member).await,
            };
            let pause = match turn.record(reply, self.now()) {
                Continue(pause) => pause,
                Break(ending) => break ending,
            };

            if let Some(step) = turn.step().filter(|step| shown.as_deref() != Some(*step)) {
                self.progress(&format!("{member}: {step}"));
                shown = Some(step.to_owned());
            }
            self.set_overdue(member, turn.is_overdue(self.now()));
            sleep(pause).await;
        };
        self.open.borrow_mut().remove(member);

        if ending == Ending::Passed
            && let Err(reason) = self.recovery.of_member(member, before, true).await
        {
            return Ending::Unconfirmed(reason.to_string());
        }
        ending
    }

    fn set_overdue(&self, member: &str, is_overdue: bool) {
        let was_overdue = self.open.borrow_mut().insert(member.to_owned(), is_overdue);
        if is_overdue && was_overdue != Some(true) {
            self.progress(&format!("{member}: no progress for {}", self.recovery.limit));
        }
    }

    /// Tests a member that has the version, for as long as `timing` says.
    pub(super) async fn watch(&self, member: &str, timing: Timing) -> Result<(), NotHealthy> {
        if let Some(step) = timing.watch_step() {
            self.progress(&format!("{member}: {step}"));
        }

        let mut period = HealthyPeriod::new(timing, self.now());
        loop {
            match period.record(self.test(member).await, self.now()) {
                Continue(pause) => sleep(pause).await,
                Break(result) => return result,
            }
        }
    }

    async fn request(&self, member: &str, request: Request) -> Reply {
        let target = self.target.clone();
        let call = async |agent: &Client| match request {
            Request::Install => send::<Install>(agent, &member_call(member, target)).await,
            Request::Reinstall => send::<Reinstall>(agent, &member_call(member, target)).await,
            Request::Reject(reason) => send::<Reject>(agent, &member_call(member, (target, reason))).await,
        };
        reply_of(self.recovery.call(call).await, Reply::Progress)
    }

    async fn test(&self, member: &str) -> Reply {
        // The member runs all its checks, and some may be slow.
        let limit = TEST_TIMEOUT.max(self.timing.patience);
        let test = async |agent: &Client| queries::test(agent, member, limit).await;
        let service = self.target.service.to_ascii_lowercase();

        let result = self.recovery.call_within(limit + TIMEOUT, test).await;
        reply_of(result, |availability| {
            let unproven = availability.proofs_of(&service).find_map(|proof| proof.failure(self.kind));
            Reply::Tested(availability.failure_of(&service).cloned().or(unproven))
        })
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.origin.elapsed()
    }
}

fn member_call<T>(member: &str, body: T) -> MemberCall<T> {
    MemberCall { member: member.to_owned(), timeout: CALL_TIMEOUT, body }
}

fn reply_of<T>(result: Result<Result<T, MemberError>, Obstacle>, answered: impl FnOnce(T) -> Reply) -> Reply {
    match result {
        Ok(Ok(answer)) => answered(answer),
        Ok(Err(error @ (MemberError::Gone | MemberError::Unsupported))) => Reply::Gone(error.to_string()),
        Ok(Err(error)) => Reply::Silent(error.to_string()),
        Err(obstacle) => Reply::Silent(obstacle.to_string()),
    }
}
