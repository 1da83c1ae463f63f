//! The members that `serf restart -cluster` is for.

use std::collections::BTreeSet;

use serfdom_agent::catalog::Selector;
use serfdom_agent::command_line::CollectTree;
use serfdom_agent::members::MemberDocument;
use serfdom_client::Client;
use serfdom_client::message::{Member, MembersFilteredRequest, Status};
use serfdom_client::remote::services::{self, find};

use crate::command::Result;
use crate::commands::catalog::{request_catalog, require_complete};
use crate::commands::failed;
use crate::commands::members::list;
use crate::commands::services::request;
use crate::flags::Flags;
use crate::output::escape_control;

/// `-where`, `-service` and `-node`.
pub(super) struct Selection {
    tags: Vec<Selector>,
    service: Option<String>,
    nodes: Vec<String>,
}

impl Selection {
    pub(super) fn of(flags: &Flags) -> Result<Self> {
        let tags: Result<_, _> = flags.list(&["where"]).iter().map(|text| text.parse::<Selector>()).collect();
        let tags = tags.map_err(failed("Error"))?;
        Ok(Self { tags, service: flags.given_text("service"), nodes: flags.list(&["node"]) })
    }

    pub(super) fn is_all(&self) -> bool {
        self.tags.is_empty() && self.service.is_none() && self.nodes.is_empty()
    }

    /// Whether `-node` names each selected member.
    pub(super) fn has_names(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// The names of the selected members that are alive or have failed, sorted. `local` is the name of the agent's node.
    ///
    /// Fails if the agent lacks members: the command would then miss them, and succeed.
    pub(super) async fn names(&self, agent: &Client, local: &str) -> Result<Vec<String>> {
        let (catalog, _) = request_catalog(agent, local.to_owned()).await?;
        require_complete(&catalog)?;

        let members = list(agent, MembersFilteredRequest::default()).await;
        let mut members = members.map_err(failed("Error retrieving members"))?;
        members.retain(|member| self.matches(member));

        if let Some(name) = &self.service {
            let service = services::Selection::new(Some(name.clone()), Vec::new());
            let instances = request("Error selecting the service", find(agent, &service)).await?;
            let nodes: BTreeSet<_> = instances.into_iter().map(|instance| instance.node).collect_tree();
            members.retain(|member| nodes.contains(&member.name.to_string()));
        }

        self.require_named_nodes(&members)?;
        if members.is_empty() {
            return Err("Error: no member matches; no agent was restarted. See `serf members`".into());
        }
        Ok(members.iter().map(|member| member.name.to_string()).collect())
    }

    fn matches(&self, member: &Member) -> bool {
        let MemberDocument { name, tags, .. } = MemberDocument::of(member);

        matches!(member.status(), Status::Alive | Status::Failed)
            && (self.nodes.is_empty() || self.nodes.contains(&name))
            && self.tags.iter().all(|selector| selector.matches(&tags))
    }

    /// Fails unless each `-node` is alive, and among these members.
    fn require_named_nodes(&self, members: &[Member]) -> Result {
        for name in &self.nodes {
            if !members.iter().any(|member| member.name == name.as_str() && member.status() == Status::Alive)
            {
                let name = escape_control(name);
                return Err(
                    format!("Error: no live member matches -node={name}; no agent was restarted").into()
                );
            }
        }
        Ok(())
    }
}
