//! The members that a query is for.

use serfdom_client::message::{MembersFilteredRequest, QueryRequest};
use serfdom_client::{Client, Text};

use crate::command::Result;
use crate::selector::MemberSelector;

/// The end of an error about the selection.
pub(super) const NOT_SENT: &str = "no query was sent";

/// The names of the live members that are selected. There is at least one.
pub(super) async fn live_names(
    agent: &Client,
    query: &QueryRequest,
    selector: &MemberSelector,
) -> Result<Vec<Text>> {
    let members = selector.members(agent, member_filter(query, "alive")).await?;
    selector.require_named_nodes(&members, NOT_SENT)?;
    if members.is_empty() {
        return Err(format!("Error: no live member matches; {NOT_SENT}. See `serf members`").into());
    }
    Ok(members.into_iter().map(|member| member.name).collect())
}

/// Matches the members that pass the `-tag` filters of a query, and whose status matches an expression.
pub(super) fn member_filter(query: &QueryRequest, status: &str) -> MembersFilteredRequest {
    // Agents anchor the expressions of a member filter, but those of a query match anywhere.
    let anywhere = |(tag, expression): &(Text, Text)| {
        (tag.clone(), Text::from([b"(?s).*(?:", expression.as_bytes(), b").*"].concat()))
    };
    let tags = query.filter_tags.as_ref().map(|tags| tags.iter().map(anywhere).collect());
    MembersFilteredRequest { tags, status: status.into(), name: Text::default() }
}
