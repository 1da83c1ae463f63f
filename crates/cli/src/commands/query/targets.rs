//! The members that a query is for.

use serfdom_agent::catalog::Selector;
use serfdom_agent::command_line::CollectTree;
use serfdom_agent::members::MemberDocument;
use serfdom_client::message::Status;
use serfdom_client::remote::services::{Selection, find, instances};

use super::*;
use crate::commands::catalog::{request_catalog, require_complete};

const SERVICES_ERROR: &str = "Error selecting the service";

/// `-where` and `-service`. A query cannot express them, so the command turns them into names.
pub(super) struct Selectors {
    tags: Vec<Selector>,
    service: Option<Selection>,
}

impl Selectors {
    pub(super) fn of(flags: &Flags) -> Result<Self> {
        let tags: Result<_, _> = flags.list(&["where"]).iter().map(|text| text.parse::<Selector>()).collect();
        let service = flags.given_text("service").map(|name| Selection::new(Some(name), Vec::new()));
        Ok(Self { tags: tags.map_err(failed("Error"))?, service })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tags.is_empty() && self.service.is_none()
    }

    /// Fails if no member has the service, or if the agent lacks members: a deploy would then miss them, and succeed.
    pub(super) async fn validate(&self, agent: &Client) -> Result {
        if let Some(service) = &self.service {
            services::request(SERVICES_ERROR, find(agent, service)).await?;
        } else if !self.tags.is_empty() {
            require_complete_members(agent).await?;
        }
        Ok(())
    }

    /// The members that pass these selectors and the filters of a query, and whose status matches an expression. Sorted
    /// by name.
    pub(super) async fn members(
        &self,
        agent: &Client,
        query: &QueryRequest,
        status: &str,
    ) -> Result<Vec<Member>> {
        let mut members = filtered_members(agent, query, status).await?;
        members.retain(|member| {
            let tags = MemberDocument::of(member).tags;
            self.tags.iter().all(|selector| selector.matches(&tags))
        });

        if let Some(service) = &self.service {
            let instances = services::request(SERVICES_ERROR, instances(agent, service)).await?;
            let nodes: BTreeSet<_> = instances.into_iter().map(|instance| instance.node).collect_tree();
            members.retain(|member| nodes.contains(&member.name.to_string()));
        }
        Ok(members)
    }

    /// The names of the live members that are selected. There is at least one.
    pub(super) async fn live_names(&self, agent: &Client, query: &QueryRequest) -> Result<Vec<Text>> {
        let members = self.members(agent, query, "alive").await?;
        require_named_nodes(query, &members)?;
        if members.is_empty() {
            return Err("Error: no live member matches; no query was sent. See `serf members`".into());
        }
        Ok(members.into_iter().map(|member| member.name).collect())
    }
}

/// Fails unless the agent has the member list of its cluster.
pub(super) async fn require_complete_members(agent: &Client) -> Result {
    let (catalog, _) = request_catalog(agent, node_name(agent).await?.to_string()).await?;
    require_complete(&catalog)
}

/// Fails unless each `-node` is alive, and among these members.
pub(super) fn require_named_nodes(query: &QueryRequest, members: &[Member]) -> Result {
    let is_alive = |name: &Text| members.iter().any(|it| it.name == *name && it.status() == Status::Alive);
    match query.filter_nodes.iter().flatten().find(|name| !is_alive(name)) {
        Some(name) => Err(format!("Error: no live member matches -node={name}; no query was sent").into()),
        None => Ok(()),
    }
}

async fn filtered_members(agent: &Client, query: &QueryRequest, status: &str) -> Result<Vec<Member>> {
    // Agents anchor the expressions of a member filter, but those of a query match anywhere.
    let anywhere = |(tag, expression): &(Text, Text)| {
        (tag.clone(), Text::from([b"(?s).*(?:", expression.as_bytes(), b").*"].concat()))
    };
    let tags = query.filter_tags.as_ref().map(|tags| tags.iter().map(anywhere).collect());
    let filter = MembersFilteredRequest { tags, status: status.into(), name: Text::default() };
    let members = members::list(agent, filter).await.map_err(failed("Error retrieving members"))?;
    let names = query.filter_nodes.as_ref();
    Ok(members.into_iter().filter(|member| names.is_none_or(|names| names.contains(&member.name))).collect())
}
