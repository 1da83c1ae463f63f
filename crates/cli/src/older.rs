//! What the commands get from an agent that lacks a call: HashiCorp's has only members and tags, and the releases before
//! 0.3.0 have no list of problems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use serfdom::proto::serf::Certainty;
use serfdom::text::quote;
use serfdom_client::message::{MembersFilteredRequest, QueryRequest, Status};
use serfdom_client::remote::health::{HealthItem, HealthStatus};
use serfdom_client::remote::problems::Problem;
use serfdom_client::remote::queries::Availability;
use serfdom_client::remote::services::Selection;
use serfdom_client::remote::{CallError, health, if_supported, problems, queries, services, values};
use serfdom_client::{Client, Error};
use serfdom_discovery::catalog::survey::{Count, Survey};
use serfdom_discovery::problems::findings::is_about_values;
use serfdom_discovery::problems::{Facts, assess, reported};

use crate::command::{Result, failed};
use crate::connect::node_name;

/// An agent's list of problems, and the state of its values.
pub(crate) struct Picture {
    pub(crate) node: String,
    pub(crate) values: Option<values::Status>,
    pub(crate) problems: Vec<Problem>,
    /// False if this program has judged the agent's facts in its place.
    pub(crate) is_from_agent: bool,
}

impl Picture {
    pub(crate) async fn request(agent: &Client) -> Result<Self> {
        let node = node_name(agent).await?.to_string();
        Self::of(agent, node).await.map_err(failed("Error retrieving the problems"))
    }

    async fn of(agent: &Client, node: String) -> Result<Self, CallError> {
        let values = if_supported(values::status(agent).await)?.flatten();
        let mut facts = Facts::new(node.as_str().into(), SystemTime::now());
        if let Some(status) = &values {
            facts.knowledge.values = status.certainty();
            facts.values = status.clone();
            facts.reported.extend(
                status.data_dir_problems.iter().cloned().map(|problem| reported::Fault::DataDir { problem }),
            );
        }

        let listed = problems::list(agent).await?;
        let mut picture =
            Self { node, values, is_from_agent: listed.is_some(), problems: listed.unwrap_or_default() };
        if !picture.is_from_agent {
            picture.problems = judge(agent, facts).await?;
        } else if facts.knowledge.values == Certainty::Waiting && picture.of_values().next().is_none() {
            // 0.3.0 doesn't list that it has no values yet.
            picture.problems.extend(assess(&facts).into_iter().map(Problem::from));
        }
        Ok(picture)
    }

    pub(crate) fn of_values(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().filter(|it| is_about_values(&it.code, it.node == self.node))
    }
}

/// Completes the facts with the calls that the agent has.
async fn judge(agent: &Client, mut facts: Facts) -> Result<Vec<Problem>, CallError> {
    let listed = agent.conditions(MembersFilteredRequest::default()).await?;
    let unreachable: BTreeSet<_> =
        listed.conditions.iter().filter(|(_, it)| it.is_unreachable).map(|(name, _)| name).collect();
    for member in &listed.members {
        let status = match member.status() {
            Status::Failed => HealthStatus::Failed,
            Status::Alive if unreachable.contains(&&member.name) => HealthStatus::Unreachable,
            _ => continue,
        };
        facts.down.push((member.name.as_bytes().into(), Some(status)));
    }

    match if_supported(services::list(agent, &Selection::default()).await) {
        Err(CallError::Client(Error::Agent(_))) => facts.knowledge.services = Certainty::Waiting,
        all => {
            let counts = all?
                .into_iter()
                .flatten()
                .map(|it| (it.name, Count { instances: it.instances, available: it.available, standby: 0 }));
            facts.survey = Arc::new(Survey { services: counts.collect(), ..Survey::default() });
        }
    }

    let items = if_supported(health::problems(agent).await)?.unwrap_or_default();
    let failing = items.iter().filter(|item| item.is_failing()).map(|item| Problem::of_item(item, ""));
    Ok(assess(&facts).into_iter().map(Problem::from).chain(failing).collect())
}

/// The failing checks and the drains of the live members. Fails unless the agent knows all members.
pub(crate) async fn checks_of_cluster(agent: &Client) -> Result<Vec<HealthItem>, CallError> {
    if let Some(items) = if_supported(health::complete_problems(agent).await)? {
        return Ok(items);
    }

    let mut members = agent.members().await?;
    members.retain(|member| member.status() == Status::Alive);
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(members.iter().flat_map(HealthItem::of_tags).collect())
}

/// All checks and drains of a member, or else of the agent's own node.
pub(crate) async fn checks_of_member(
    agent: &Client,
    node: Option<&str>,
) -> Result<Vec<HealthItem>, CallError> {
    if let Some(items) = if_supported(health::of_member(agent, node).await)? {
        return Ok(items);
    }

    let refusal = |text: String| CallError::Client(Error::Agent(text.into()));
    let name = match node {
        Some(node) => node.into(),
        None => node_name(agent).await.map_err(|failure| refusal(failure.to_string()))?,
    };
    match agent.members().await?.iter().find(|member| member.name == name) {
        Some(member) if matches!(member.status(), Status::Failed | Status::Left) => {
            Err(refusal(format!("the status of {} is {}", quote(name.as_bytes()), member.status)))
        }
        Some(member) => Ok(HealthItem::of_tags(member)),
        None => Err(refusal(format!("unknown member {}", quote(name.as_bytes())))),
    }
}

/// The availability of each of these members, also of those that the agent does not list.
pub(crate) async fn availability(
    agent: &Client,
    names: &BTreeSet<String>,
) -> Result<BTreeMap<String, Availability>, Error> {
    let listed: BTreeMap<_, _> = match queries::availability(agent, names).await {
        Ok(listed) => listed,
        Err(_) => agent
            .members()
            .await?
            .iter()
            .map(|it| (it.name.to_string(), Availability::of_member(it)))
            .collect(),
    };

    let availability = |name: &String| listed.get(name).cloned().unwrap_or_else(Availability::absent);
    Ok(names.iter().map(|name| (name.clone(), availability(name))).collect())
}

/// The names in the agent's roster, which include members that it does not list.
pub(crate) async fn absent_members(agent: &Client) -> Vec<String> {
    values::status(agent).await.ok().flatten().map(|status| status.absent).unwrap_or_default()
}

/// Fails if the agent would refuse to send this event or query. An older agent can't tell.
pub(crate) async fn check_message(
    agent: &Client,
    message: &QueryRequest,
    is_query: bool,
) -> Result<(), CallError> {
    if_supported(queries::check(agent, message, is_query).await).map(drop)
}
