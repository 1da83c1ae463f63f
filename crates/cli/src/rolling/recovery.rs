//! Waits until the members that were in service before a batch are in service again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serfdom_agent::config::duration::GoDuration;
use serfdom_client::message::MembersFilteredRequest;
use serfdom_client::remote::queries::{Availability, MemberError};
use serfdom_client::remote::{CallError, queries};
use serfdom_client::{Client, Error, TIMEOUT, Text};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::Options;
use super::wait::{Obstacle, retry};
use crate::command::Result;
use crate::connect::reconnect;
use crate::flags::Flags;
use crate::older;

/// The availability of members, by name.
pub(crate) type Listing = BTreeMap<String, Availability>;

pub(crate) struct Recovery<'a> {
    flags: &'a Flags,
    /// `-health-timeout`. With zero, nothing waits.
    pub(crate) limit: GoDuration,
    /// It is replaced after an error: a handler may restart this agent too.
    agent: Mutex<Client>,
}

/// A member that has handled the query is not in service again within `-health-timeout`.
#[derive(Debug, thiserror::Error)]
#[error("not in service after {limit}: {obstacle}")]
pub(crate) struct NotReturned {
    limit: GoDuration,
    obstacle: Obstacle,
}

/// Why the next batch must not start, although each node of this one has its record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OutOfService {
    #[error("the handler of {node} has not ended after another {limit}")]
    HandlerRuns { node: Text, limit: GoDuration },
    #[error("{node} is {cause}")]
    AfterFailure { node: Text, cause: NotReturned },
    #[error("a member is not in service after {limit}: {obstacle}")]
    AnyMember { limit: GoDuration, obstacle: Obstacle },
}

impl<'a> Recovery<'a> {
    pub(crate) fn new(options: &Options<'a>, agent: &Client) -> Self {
        Self { flags: options.flags, limit: options.health_timeout, agent: Mutex::new(agent.clone()) }
    }

    /// Waits for a member that has handled the query. `is_testable` is whether it answers calls.
    pub(crate) async fn of_member(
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
            let agent = self.agent().await;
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
    pub(crate) async fn of_handler(
        &self,
        node: &Text,
        is_running: impl AsyncFn() -> bool,
    ) -> Result<(), OutOfService> {
        let look = async |_: Duration| -> Result<(), Obstacle> {
            if is_running().await { Err(Obstacle::HandlerRuns) } else { Ok(()) }
        };

        let waited = self.wait(&node.to_string(), look).await;
        waited.map_err(|_| OutOfService::HandlerRuns { node: node.clone(), limit: self.limit })
    }

    /// Waits for all members of a listing, and then updates it. A drain or a leave is the decision of an operator, and
    /// does not count.
    pub(crate) async fn of_all(&self, before: &mut Listing) -> Result<(), OutOfService> {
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

    /// Repeats `look` until it succeeds, for up to `-health-timeout`.
    async fn wait(
        &self,
        subject: &str,
        look: impl AsyncFnMut(Duration) -> Result<(), Obstacle>,
    ) -> Result<(), Obstacle> {
        if self.limit.to_std().is_zero() {
            return Ok(());
        }
        retry(self.limit, subject, look).await
    }

    /// The latest connection to the agent.
    pub(crate) async fn agent(&self) -> Client {
        self.agent.lock().await.clone()
    }

    /// Sends a call, and replaces the connection if it has failed.
    pub(crate) async fn call<T>(
        &self,
        call: impl AsyncFnOnce(&Client) -> Result<T, CallError>,
    ) -> Result<T, Obstacle> {
        self.call_within(TIMEOUT, call).await
    }

    /// Like [`Self::call`], for a call that may take longer.
    pub(crate) async fn call_within<T>(
        &self,
        limit: Duration,
        call: impl AsyncFnOnce(&Client) -> Result<T, CallError>,
    ) -> Result<T, Obstacle> {
        let result = timeout(limit, call(&self.agent().await)).await.map_err(|_| Obstacle::SilentAgent)?;
        if result.is_err()
            && let Ok(connection) = reconnect(self.flags).await
        {
            *self.agent.lock().await = connection;
        }
        result.map_err(|error| Obstacle::NoMemberList(error.to_string()))
    }

    /// The availability of each of these members, as the agent lists it.
    async fn listing(&self, names: &BTreeSet<String>) -> Result<Listing, Obstacle> {
        let mut agent = self.agent.lock().await;
        let listing = older::availability(&agent, names).await;
        self.reconnect_after_error(&mut agent, listing).await
    }

    /// Whether the agent lists a member as failed, leaving or left.
    pub(crate) async fn is_gone(&self, node: &Text) -> Result<bool, Obstacle> {
        let filter =
            MembersFilteredRequest { status: "(?:failed|leaving|left)".into(), ..Default::default() };

        let mut agent = self.agent.lock().await;
        let gone = agent.members_filtered(filter).await;
        let gone = self.reconnect_after_error(&mut agent, gone).await?;
        Ok(gone.iter().any(|member| member.name == *node))
    }

    async fn reconnect_after_error<T>(
        &self,
        agent: &mut Client,
        result: Result<T, Error>,
    ) -> Result<T, Obstacle> {
        if result.is_err()
            && let Ok(connection) = reconnect(self.flags).await
        {
            *agent = connection;
        }
        result.map_err(Obstacle::AgentNotReached)
    }
}
