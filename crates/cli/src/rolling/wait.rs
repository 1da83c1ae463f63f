//! Repeats a look at the cluster until it succeeds, and prints the obstacle as progress.

use std::time::{Duration, Instant};

use serfdom_agent::config::duration::GoDuration;
use serfdom_client::remote::CallError;
use serfdom_client::remote::queries::{MemberError, Problem};
use serfdom_client::{Error, TIMEOUT};
use serfdom_discovery::deploy::capacity::Outage;
use serfdom_discovery::deploy::run::Delay;
use tokio::time::{sleep, timeout};

use crate::command::{Failure, Result};
use crate::output::progress;

/// Time between two requests to the agent.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time between two costly looks: a test attempts all checks of a member, and a plan lists all instances.
const SLOW_INTERVAL: Duration = Duration::from_millis(500);
/// A shorter wait prints no progress.
const QUIET_TIME: Duration = Duration::from_millis(300);

/// Why a wait goes on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    /// The agent lists this problem of the member.
    #[error("{}", .0.reason)]
    Listed(Problem),
    /// The agent lists this problem of one among several members.
    #[error("{member}: {}", .problem.reason)]
    ListedFor { member: String, problem: Problem },
    /// The member has found this problem in a test.
    #[error("{}", .0.reason)]
    Tested(Problem),
    #[error("its checks were not tested: {0}")]
    TestUnanswered(MemberError),
    #[error("its checks were not tested: {0}")]
    TestNotSent(CallError),
    #[error("its handler still runs")]
    HandlerRuns,
    #[error("its agent has not stopped")]
    NotStopped,
    #[error("its agent is down")]
    Down,
    #[error(transparent)]
    Outage(Outage),
    #[error(transparent)]
    Deploy(Delay),
    /// The agent is not reached, or its members and services are not complete.
    #[error("{0}")]
    NoMemberList(String),
    #[error("the agent is not reached: {0}")]
    AgentNotReached(Error),
    #[error("the agent does not respond")]
    SilentAgent,
}

impl Obstacle {
    pub(crate) fn of_failure(failure: Failure) -> Self {
        match failure {
            Failure::Message(message) => Self::NoMemberList(message.replacen("Error", "error", 1)),
            _ => Self::SilentAgent,
        }
    }

    /// The time until the next look.
    fn pause(&self) -> Duration {
        match self {
            Self::Tested(_)
            | Self::TestUnanswered(_)
            | Self::TestNotSent(_)
            | Self::NotStopped
            | Self::Down
            | Self::Outage(_) => SLOW_INTERVAL,
            _ => POLL_INTERVAL,
        }
    }
}

/// Calls `look` with the remaining time until it succeeds, and at least once. The error is the last obstacle.
pub(crate) async fn retry<T>(
    limit: GoDuration,
    subject: &str,
    mut look: impl AsyncFnMut(Duration) -> Result<T, Obstacle>,
) -> Result<T, Obstacle> {
    let start = Instant::now();
    let mut shown = String::new();
    loop {
        let time_left = limit.to_std().saturating_sub(start.elapsed());
        let obstacle = match timeout(time_left + TIMEOUT, look(time_left)).await {
            Ok(Ok(found)) => return Ok(found),
            Ok(Err(obstacle)) => obstacle,
            Err(_) => return Err(Obstacle::SilentAgent),
        };
        if start.elapsed() >= limit.to_std() {
            return Err(obstacle);
        }

        let reason = obstacle.to_string();
        if start.elapsed() >= QUIET_TIME && reason != shown {
            shown = reason;
            progress(&format!("waiting up to {limit} for {subject}: {shown}"));
        }
        sleep(obstacle.pause()).await;
    }
}
