//! Requests the members that a filter selects. For a terminal, also what is wrong with them.

use std::collections::BTreeMap;

use serfdom_client::message::{Condition, Member, MembersFilteredRequest, Status};
use serfdom_client::remote::health::HealthItem;
use serfdom_client::remote::{CallError, health, maintenance};
use serfdom_client::{Client, Error, Text};

use super::filter::problem_words;
use super::state::State;
use crate::catalog::list_members;
use crate::output::Output;
use crate::selector::MemberSelector;

/// The members to print.
#[derive(Default, PartialEq)]
pub(in crate::commands) struct Listing {
    /// Sorted by name.
    pub(in crate::commands) members: Vec<Member>,
    /// By name. Only a table on a terminal has them, and only for members that are unreachable or not alive.
    pub(super) conditions: BTreeMap<Text, Condition>,
    /// The failing checks and the drains of live members, by name. Only a table on a terminal has them.
    pub(in crate::commands) items: BTreeMap<Text, Vec<HealthItem>>,
    /// The versions of Serfdom, by name. Only `-detailed` has them.
    pub(super) versions: BTreeMap<String, String>,
    /// Whether the agent has only the tags, as HashiCorp's does.
    pub(in crate::commands) is_from_tags: bool,
}

impl Listing {
    pub(super) async fn request(
        agent: &Client,
        filter: &MembersFilteredRequest,
        selector: &MemberSelector,
        out: &Output,
    ) -> Result<Self, Error> {
        let mut listing = match shows_problems(out) {
            true => Self::with_problems(agent, filter).await?,
            false => Self { members: list_members(agent, filter.clone()).await?, ..Self::default() },
        };

        let mut members = std::mem::take(&mut listing.members);
        selector.retain(agent, &mut members).await.map_err(|error| match error {
            CallError::Client(error) => error,
            error => Error::Agent(error.to_string().into()),
        })?;
        listing.keep_only(members);
        Ok(listing)
    }

    pub(in crate::commands) async fn with_problems(
        agent: &Client,
        filter: &MembersFilteredRequest,
    ) -> Result<Self, Error> {
        // The agent's filter has only the statuses.
        let status = filter.status.to_string();
        let words = problem_words(&status);
        let mut filter = filter.clone();
        if words.is_some() {
            filter.status = Text::default();
        }

        let mut response = agent.conditions(filter).await?;
        response.members.sort_by(|one, other| one.name.cmp(&other.name));
        let conditions = response.conditions.iter().cloned().collect();
        let mut listing = Self { members: response.members, conditions, ..Self::default() };

        listing.add_items(agent).await?;
        if let Some(words) = words {
            listing.select(&words);
        }
        Ok(listing)
    }

    async fn add_items(&mut self, agent: &Client) -> Result<(), Error> {
        let items = match health::problems(agent).await {
            Ok(items) => items,
            Err(CallError::Client(error)) if !matches!(error, Error::Agent(_)) => return Err(error),
            Err(_) => {
                self.is_from_tags = true;
                self.members.iter().flat_map(HealthItem::of_tags).collect()
            }
        };

        let mut by_node = BTreeMap::<String, Vec<_>>::new();
        for item in items {
            by_node.entry(item.node.clone()).or_default().push(item);
        }
        for member in self.members.iter().filter(|member| member.status() == Status::Alive) {
            if let Some(items) = by_node.remove(&member.name.to_string()) {
                self.items.insert(member.name.clone(), items);
            }
        }
        Ok(())
    }

    /// An agent without this call reports no versions.
    pub(super) async fn add_versions(&mut self, agent: &Client) -> Result<(), Error> {
        let mut all = match maintenance::versions(agent).await {
            Ok(versions) => versions,
            Err(CallError::Client(error)) if !matches!(error, Error::Agent(_)) => return Err(error),
            Err(_) => return Ok(()),
        };

        self.versions =
            self.members.iter().filter_map(|member| all.remove_entry(&member.name.to_string())).collect();
        Ok(())
    }

    pub(super) fn version(&self, member: &Member) -> Option<&str> {
        self.versions.get(&member.name.to_string()).map(String::as_str)
    }

    fn select(&mut self, words: &[&str]) {
        let mut members = std::mem::take(&mut self.members);
        members.retain(|member| words.iter().any(|word| self.state(member).matches(word)));
        self.keep_only(members);
    }

    fn keep_only(&mut self, members: Vec<Member>) {
        let is_listed = |name: &Text| members.binary_search_by(|member| member.name.cmp(name)).is_ok();
        self.conditions.retain(|name, _| is_listed(name));
        self.items.retain(|name, _| is_listed(name));
        self.members = members;
    }

    pub(in crate::commands) fn states(&self) -> impl Iterator<Item = State<'_>> {
        self.members.iter().map(|member| self.state(member))
    }

    fn state<'a>(&'a self, member: &'a Member) -> State<'a> {
        let items = self.items.get(&member.name).map_or(&[][..], Vec::as_slice);
        State { member, condition: self.conditions.get(&member.name), items }
    }
}

pub(super) fn shows_problems(out: &Output) -> bool {
    out.is_terminal && !out.is_json
}
