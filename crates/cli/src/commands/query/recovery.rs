//! Waits until the members that were in service before a batch are in service again.

use serfdom_client::remote::CallError;
use serfdom_client::remote::queries::{self, Availability, MemberError, Problem};
use tokio::sync::Mutex;

use super::execution::Execution;
use super::report::progress;
use super::*;

/// Time between two requests to the agent.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time between two tests of a member. Each attempts all of its checks.
const TEST_INTERVAL: Duration = Duration::from_millis(500);
/// A shorter wait prints no progress.
const QUIET_TIME: Duration = Duration::from_millis(300);

/// The availability of members, by name.
pub(super) type Listing = BTreeMap<String, Availability>;

pub(super) struct Recovery<'a> {
    flags: &'a Flags,
    /// `-health-timeout`. With zero, nothing waits.
    limit: GoDuration,
    /// It is replaced after an error: a handler may restart this agent too.
    agent: Mutex<Client>,
}

/// Why a wait goes on.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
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
    #[error("the agent is not reached: {0}")]
    AgentNotReached(Error),
    #[error("the agent does not respond")]
    SilentAgent,
}

impl Obstacle {
    /// The time until the next look.
    fn pause(&self) -> Duration {
        match self {
            Self::Tested(_) | Self::TestUnanswered(_) | Self::TestNotSent(_) => TEST_INTERVAL,
            _ => POLL_INTERVAL,
        }
    }
}

/// A member that has handled the query is not in service again within `-health-timeout`.
#[derive(Debug, thiserror::Error)]
#[error("not in service after {limit}: {obstacle}")]
pub(super) struct NotReturned {
    limit: GoDuration,
    obstacle: Obstacle,
}

/// Why the next batch must not start, although each node of this one has its record.
#[derive(Debug, thiserror::Error)]
pub(super) enum OutOfService {
    #[error("the handler of {node} has not ended after another {limit}")]
    HandlerRuns { node: Text, limit: GoDuration },
    #[error("{node} is {cause}")]
    AfterFailure { node: Text, cause: NotReturned },
    #[error("a member is not in service after {limit}: {obstacle}")]
    AnyMember { limit: GoDuration, obstacle: Obstacle },
}

impl<'a> Recovery<'a> {
    pub(super) fn new(flags: &'a Flags, agent: &Client) -> Result<Self> {
        let limit = flags.duration("health-timeout");
        if limit.as_nanos() < 0 {
            return Err("Error: -health-timeout is negative; set the time in which a node must return".into());
        }
        Ok(Self { flags, limit, agent: Mutex::new(agent.clone()) })
    }

    /// Waits for a member that has handled the query. `is_testable` is whether it answers calls.
    pub(super) async fn of_member(
        &self,
        name: &str,
        before: &Availability,
        is_testable: bool,
    ) -> Result<(), NotReturned> {
        if !before.is_in_service() {
            return Ok(());
        }
        let names = BTreeSet::from([name.to_owned()]);
        let require_no_loss = |now: &Availability| match now.losses_since(before).into_iter().next() {
            Some(problem) => Err(problem),
            None => Ok(()),
        };

        let look = async |time_left: Duration| -> Result<(), Obstacle> {
            require_no_loss(&self.listing(&names).await?[name]).map_err(Obstacle::Listed)?;
            if !is_testable {
                return Ok(());
            }

            // The listing may be older than the handler's last step, so the member has the last word.
            let agent = self.agent.lock().await.clone();
            match queries::test(&agent, name, time_left).await {
                Ok(Ok(now)) => require_no_loss(&now).map_err(Obstacle::Tested),
                // The handler has installed another program.
                Ok(Err(MemberError::Unsupported)) | Err(CallError::Unsupported) => Ok(()),
                Ok(Err(error)) => Err(Obstacle::TestUnanswered(error)),
                Err(error) => Err(Obstacle::TestNotSent(error)),
            }
        };

        let waited = self.wait(name, look).await;
        waited.map_err(|obstacle| NotReturned { limit: self.limit, obstacle })
    }

    /// Waits for a handler that runs beyond `-timeout`. It can still take its member out of service.
    pub(super) async fn of_handler(
        &self,
        execution: &Execution<'_>,
        node: &Text,
    ) -> Result<(), OutOfService> {
        let look = async |_: Duration| -> Result<(), Obstacle> {
            if execution.is_running(node).await { Err(Obstacle::HandlerRuns) } else { Ok(()) }
        };

        let waited = self.wait(&node.to_string(), look).await;
        waited.map_err(|_| OutOfService::HandlerRuns { node: node.clone(), limit: self.limit })
    }

    /// Waits for all members of a listing, and then updates it. A drain or a leave is the decision of an operator, and
    /// does not count.
    pub(super) async fn of_all(&self, before: &mut Listing) -> Result<(), OutOfService> {
        let names = before.keys().cloned().collect();

        let look = async |_: Duration| -> Result<(), Obstacle> {
            let listing = self.listing(&names).await?;
            for (name, now) in &listing {
                if let Some(problem) = now.losses_since(&before[name]).into_iter().find(|it| !it.is_intended)
                {
                    return Err(Obstacle::ListedFor { member: name.clone(), problem });
                }
            }
            *before = listing;
            Ok(())
        };

        let waited = self.wait("all members", look).await;
        waited.map_err(|obstacle| OutOfService::AnyMember { limit: self.limit, obstacle })
    }

    /// Repeats `look` until it succeeds. The error is the last obstacle at the time limit.
    async fn wait(
        &self,
        subject: &str,
        mut look: impl AsyncFnMut(Duration) -> Result<(), Obstacle>,
    ) -> Result<(), Obstacle> {
        let limit = self.limit.to_std();
        if limit.is_zero() {
            return Ok(());
        }

        let start = Instant::now();
        let mut shown = String::new();
        loop {
            let time_left = limit.saturating_sub(start.elapsed());
            let obstacle = match timeout(time_left + TIMEOUT, look(time_left)).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(obstacle)) => obstacle,
                Err(_) => return Err(Obstacle::SilentAgent),
            };
            if start.elapsed() >= limit {
                return Err(obstacle);
            }

            let reason = obstacle.to_string();
            if start.elapsed() >= QUIET_TIME && reason != shown {
                shown = reason;
                progress(&format!("waiting up to {} for {subject}: {shown}", self.limit));
            }
            sleep(obstacle.pause()).await;
        }
    }

    /// The availability of each of these members, as the agent lists it.
    pub(super) async fn listing(&self, names: &BTreeSet<String>) -> Result<Listing, Obstacle> {
        let mut agent = self.agent.lock().await;
        let listed = match request_listing(&agent, names).await {
            Ok(listed) => listed,
            Err(error) => {
                if let Ok(connection) = reconnect(self.flags).await {
                    *agent = connection;
                }
                return Err(Obstacle::AgentNotReached(error));
            }
        };

        let availability = |name: &String| listed.get(name).cloned().unwrap_or_else(Availability::absent);
        Ok(names.iter().map(|name| (name.clone(), availability(name))).collect())
    }
}

async fn request_listing(agent: &Client, names: &BTreeSet<String>) -> Result<Listing, Error> {
    if let Ok(listing) = queries::availability(agent, names).await {
        return Ok(listing);
    }

    // HashiCorp's agent and Serfdom 0.1.0 (`48e933f`) have only tags.
    let members = agent.members().await?;
    Ok(members.iter().map(|member| (member.name.to_string(), Availability::of_member(member))).collect())
}
