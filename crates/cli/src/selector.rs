//! `-node`, `-where` and `-service`, which select members in the same way for every command.

use std::collections::BTreeSet;

use serfdom_agent::catalog::Selector;
use serfdom_agent::members::{MemberDocument, address};
use serfdom_client::Client;
use serfdom_client::message::{Member, MembersFilteredRequest, Status};
use serfdom_client::remote::CallError;
use serfdom_client::remote::services::{Selection, find, instances};

use crate::catalog::{list_members, request_catalog, require_complete};
use crate::command::{Result, failed};
use crate::connect::{await_call, node_name};
use crate::flags::{Flag, Flags};
use crate::output::escape_control;

pub(crate) const NODE: Flag = Flag::list("node", "NODE").help("Select the member with this name.");
pub(crate) const WHERE: Flag = Flag::list("where", "KEY=VALUE")
    .help("Select only members whose tag KEY has exactly this value. Use * for any value.");
pub(crate) const SERVICE: Flag = Flag::text("service", "NAME")
    .help("Select only members that run this service, even if it is out of rotation.");

const SERVICES_ERROR: &str = "Error selecting the service";

/// A member must have one of the names, all of the tags, and the service.
#[derive(Default)]
pub(crate) struct MemberSelector {
    /// Without duplicates.
    pub(crate) nodes: Vec<String>,
    tags: Vec<Selector>,
    service: Option<Selection>,
}

impl MemberSelector {
    pub(crate) fn of(flags: &Flags) -> Result<Self> {
        let service = flags.given_text(SERVICE.name).map(|name| Selection::new(Some(name), Vec::new()));
        Ok(Self { service, ..Self::without_service(flags)? })
    }

    /// For the commands that act on a service itself, and look for its instances on the selected members.
    pub(crate) fn without_service(flags: &Flags) -> Result<Self> {
        let tags: Result<_, _> =
            flags.list(&[WHERE.name]).iter().map(|text| text.parse::<Selector>()).collect();
        let nodes: BTreeSet<_> = flags.list(&[NODE.name]).into_iter().collect();
        Ok(Self { nodes: Vec::from_iter(nodes), tags: tags.map_err(failed("Error"))?, service: None })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.nodes.is_empty() && !self.has_conditions()
    }

    /// Whether `-where` or `-service` is set.
    pub(crate) fn has_conditions(&self) -> bool {
        !self.tags.is_empty() || self.service.is_some()
    }

    pub(crate) fn may_select_several(&self) -> bool {
        self.nodes.len() > 1 || self.has_conditions()
    }

    /// Fails if `-service` names a service that no member has.
    pub(crate) async fn require_service(&self, agent: &Client) -> Result {
        if let Some(service) = &self.service {
            await_call(SERVICES_ERROR, find(agent, service)).await?;
        }
        Ok(())
    }

    /// Fails if no member has the service, or if the agent lacks members: a deploy would then miss them, and succeed.
    pub(crate) async fn validate(&self, agent: &Client) -> Result {
        if self.service.is_none() && !self.tags.is_empty() {
            require_complete_members(agent).await?;
        }
        self.require_service(agent).await
    }

    /// Removes the members that are not selected.
    pub(crate) async fn retain(&self, agent: &Client, members: &mut Vec<Member>) -> Result<(), CallError> {
        if self.is_empty() {
            return Ok(());
        }

        members.retain(|member| {
            let MemberDocument { name, tags, .. } = MemberDocument::of(member);
            (self.nodes.is_empty() || self.nodes.contains(&name))
                && self.tags.iter().all(|it| it.matches(&tags))
        });
        if let Some(service) = &self.service {
            let nodes: BTreeSet<_> = instances(agent, service).await?.into_iter().map(|it| it.node).collect();
            members.retain(|member| nodes.contains(&member.name.to_string()));
        }
        Ok(())
    }

    /// The selected members that also pass a filter of the agent, sorted by name.
    pub(crate) async fn members(
        &self,
        agent: &Client,
        filter: MembersFilteredRequest,
    ) -> Result<Vec<Member>> {
        let mut members = list_members(agent, filter).await.map_err(failed("Error retrieving members"))?;
        await_call(SERVICES_ERROR, self.retain(agent, &mut members)).await?;
        Ok(members)
    }

    /// The members that a change is for: at least one, each alive or failed. `outcome` ends an error.
    pub(crate) async fn targets(&self, agent: &Client, outcome: &str) -> Result<Vec<Member>> {
        require_complete_members(agent).await?;
        self.require_service(agent).await?;

        let mut members = self.members(agent, MembersFilteredRequest::default()).await?;
        members.retain(|member| matches!(member.status(), Status::Alive | Status::Failed));
        self.require_named_nodes(&members, outcome)?;
        if members.is_empty() {
            return Err(format!("Error: no member matches; {outcome}. See `serf members`").into());
        }
        Ok(members)
    }

    /// Fails unless each `-node` is alive, and among these members.
    pub(crate) fn require_named_nodes(&self, members: &[Member], outcome: &str) -> Result {
        let is_alive = |name: &str| members.iter().any(|it| it.name == name && it.status() == Status::Alive);
        let Some(name) = self.nodes.iter().find(|name| !is_alive(name)) else { return Ok(()) };
        Err(format!("Error: no live member matches -node={}; {outcome}", escape_control(name)).into())
    }
}

pub(crate) fn names_of(members: &[Member]) -> Vec<String> {
    members.iter().map(|member| member.name.to_string()).collect()
}

/// Fails unless the agent has the member list of its cluster.
pub(crate) async fn require_complete_members(agent: &Client) -> Result {
    let (catalog, _) = request_catalog(agent, node_name(agent).await?.to_string()).await?;
    require_complete(&catalog)
}

/// The first argument that is the name or the address of another member. HashiCorp's commands ignore extra arguments,
/// but such a one looks as if it selected that member.
pub(crate) async fn other_member_in_arguments(agent: &Client, flags: &Flags) -> Result<Option<String>> {
    if flags.arguments.is_empty() {
        return Ok(None);
    }

    let local = node_name(agent).await?;
    let members = agent.members().await.map_err(failed("Error retrieving members"))?;
    let (own, others): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.name == local);

    let is_among = |members: &[&Member], word: &str| members.iter().any(|member| is_known_as(member, word));
    let mut words = flags.arguments.iter().map(|word| {
        let word = word.to_string();
        word.trim_start_matches('-').strip_prefix("node=").unwrap_or(&word).to_owned()
    });
    Ok(words.find(|word| is_among(&others, word) && !is_among(&own, word)))
}

fn is_known_as(member: &Member, word: &str) -> bool {
    let address = address(member);
    let host = address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']));
    member.name.as_bytes().eq_ignore_ascii_case(word.as_bytes()) || address == word || host == Some(word)
}
