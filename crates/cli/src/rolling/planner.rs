//! Chooses the next batch of a rolling query from the current state of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serfdom_client::message::{MembersFilteredRequest, Status};
use serfdom_client::remote::CallError;
use serfdom_client::remote::health::HealthStatus;
use serfdom_client::remote::members::tagged_problems;
use serfdom_client::remote::queries::Problem;
use serfdom_client::remote::services::{Fitness, InstanceDocument, Selection, instances};
use serfdom_client::{Client, Text};
use serfdom_discovery::deploy::capacity::{Batch, Capacity, Limits, Server};

use super::Options;
use super::recovery::Listing;
use super::spares::Choice;
use super::wait::Obstacle;
use crate::command::Result;
use crate::connect::reconnect;
use crate::older;
use crate::preview::Preview;
use crate::selector::{MemberSelector, require_complete_members};
use crate::slips::minimums;

pub(crate) struct Planner<'a> {
    pub(crate) options: &'a Options<'a>,
    pub(crate) scope: Scope<'a>,
    /// The names of all selected members.
    pub(crate) selected: BTreeSet<String>,
    /// The limits of the next batch.
    pub(crate) limits: Limits<Text>,
}

/// The members that a query is for. Its handler can stop all their services.
pub(crate) struct Scope<'a> {
    pub(crate) selector: &'a MemberSelector,
    /// Passes the live members that the query may be for.
    pub(crate) alive: MembersFilteredRequest,
    /// Whether the operator has named each member, so that none is skipped.
    pub(crate) are_named: bool,
    /// Whether tags, and no service, name the members that replace each other.
    pub(crate) is_by_tags: bool,
}

/// The next step of a rolling query.
pub(crate) struct Plan {
    /// A new connection. The agent keeps each query until its timeout, or until the connection closes.
    pub(crate) agent: Client,
    /// The availability of all selected members.
    pub(crate) listing: Listing,
    pub(crate) batch: Batch<Text>,
}

/// The current state of the selected members.
struct Survey {
    agent: Client,
    listing: Listing,
    /// The selected members that must wait, each with the reason.
    skipped: BTreeMap<Text, &'static str>,
    capacity: Capacity,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(options: &'a Options<'a>, scope: Scope<'a>) -> Self {
        let limits = Limits { size: options.batch_size, last: None, protected: BTreeSet::new() };
        Self { options, scope, selected: BTreeSet::new(), limits }
    }

    /// Fails if the agent has no complete member list, or if each remaining node would cause an outage.
    pub(crate) async fn plan(&mut self, remaining: &[Text], time_left: Duration) -> Result<Plan, Obstacle> {
        let Survey { agent, listing, skipped, capacity } = self.survey(remaining).await?;

        let choice = Choice::new(capacity, &mut self.limits, self.options.allows_outage);
        let choice = Choice { skip_reason: &|node| skipped.get(node).copied(), ..choice };
        let batch = choice.batch(&agent, remaining, time_left).await.map_err(Obstacle::Outage)?;
        Ok(Plan { agent, listing, batch })
    }

    /// All batches, if each member stays as healthy as it is listed now. No member is asked to test its checks.
    pub(crate) async fn preview(&mut self, remaining: Vec<Text>) -> Result<Preview, Obstacle> {
        let Survey { skipped, capacity, .. } = self.survey(&remaining).await?;

        let choice = Choice::new(capacity, &mut self.limits, self.options.allows_outage);
        let choice = Choice { skip_reason: &|node| skipped.get(node).copied(), ..choice };
        Ok(choice.preview(remaining, self.options.batch_size))
    }

    async fn survey(&self, remaining: &[Text]) -> Result<Survey, Obstacle> {
        // All requests use one connection, so a restart of the agent cannot shorten the later lists unnoticed.
        let agent = reconnect(self.options.flags).await.map_err(Obstacle::of_failure)?;
        let servers: Vec<_> = complete_instances(&agent).await?.into_iter().map(server).collect();
        let skipped = self.skipped(&agent, remaining).await.map_err(Obstacle::of_failure)?;
        let listing = older::availability(&agent, &self.selected).await.map_err(Obstacle::AgentNotReached)?;
        let all_members = agent.members().await.map_err(Obstacle::AgentNotReached)?;

        let mut capacity = Capacity::new(&servers);
        // A single member gets no warning if other members have its services.
        let is_grouped = self.scope.is_by_tags && listing.len() > 1;
        for (name, availability) in &listing {
            let problem = availability.problem().map(|it| (fitness_with(it), it.reason.as_str()));
            capacity.select(name, problem, is_grouped);
        }

        let all_alive = all_members.iter().filter(|member| member.status() == Status::Alive);
        capacity.require_alive(&all_alive.map(|member| member.name.to_string()).collect());
        capacity.minimums =
            minimums(&agent).await.map_err(|error| Obstacle::NoMemberList(error.to_string()))?;
        Ok(Survey { agent, listing, skipped, capacity })
    }

    async fn skipped(&self, agent: &Client, remaining: &[Text]) -> Result<BTreeMap<Text, &'static str>> {
        if self.scope.are_named {
            return Ok(BTreeMap::new());
        }

        let gone = |node: &Text| (node.clone(), "the member is not alive, or no longer matches");
        let mut skipped: BTreeMap<_, _> = remaining.iter().map(gone).collect();
        for member in self.scope.selector.members(agent, self.scope.alive.clone()).await? {
            if tagged_problems(&member).has(HealthStatus::Drained) {
                skipped.insert(member.name, "the member is drained");
            } else {
                skipped.remove(&member.name);
            }
        }
        Ok(skipped)
    }
}

/// The fitness of a member that has this problem.
fn fitness_with(problem: &Problem) -> Fitness {
    if problem.is_suspicion() { Fitness::Serving } else { Fitness::Down }
}

fn server(instance: InstanceDocument) -> Server {
    Server {
        member: instance.node,
        service: instance.name,
        status: instance.status,
        fitness: instance.fitness,
    }
}

/// Fails unless the agent has all members and their services.
async fn complete_instances(agent: &Client) -> Result<Vec<InstanceDocument>, Obstacle> {
    match instances(agent, &Selection::default()).await {
        Ok(all) => Ok(all),
        // HashiCorp's agent and early Serfdom 0.1.0 have no services.
        Err(CallError::Unsupported) => {
            require_complete_members(agent).await.map_err(Obstacle::of_failure)?;
            Ok(Vec::new())
        }
        Err(error) => Err(Obstacle::NoMemberList(error.to_string())),
    }
}
