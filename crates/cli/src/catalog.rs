//! Requests the members of an agent: as a list, or as the catalog that some commands publish.

use serfdom_agent::catalog::{AWAITS_JOIN, CATALOG_STATUS, Catalog, Outages};
use serfdom_client::message::{Member, MembersFilteredRequest};
use serfdom_client::{Client, Error};

use crate::command::{Result, failed};

/// Requests the members as the agent's own service discovery has them. `local` is the name of its node.
/// HashiCorp's agent has no catalog, so its member list counts as complete. It reports no unreachable members.
pub(crate) async fn request_catalog(client: &Client, local: String) -> Result<(Catalog, Outages)> {
    let filter =
        MembersFilteredRequest { status: CATALOG_STATUS.into(), ..MembersFilteredRequest::default() };
    let awaits_join = match client.conditions(filter).await {
        Ok(response) if !response.members.is_empty() => {
            let outages = Outages::of_records(&response.conditions);
            return Ok((Catalog::new(local, response.members, false), outages));
        }
        Ok(_) => false,
        Err(Error::Agent(text)) if text == AWAITS_JOIN => true,
        Err(error) => return Err(failed("Error retrieving members")(error)),
    };

    let members = client.members().await.map_err(failed("Error retrieving members"))?;
    Ok((Catalog::new(local, members, awaits_join), Outages::default()))
}

/// Fails unless the catalog is complete. A short list would remove members from the files of other programs.
pub(crate) fn require_complete(catalog: &Catalog) -> Result {
    if catalog.awaits_join {
        return Err(format!("Error: {AWAITS_JOIN}; try again later, or run `serf doctor`").into());
    }
    Ok(())
}

/// Requests the members that match the filter, sorted by name.
pub(crate) async fn list_members(
    agent: &Client,
    filter: MembersFilteredRequest,
) -> Result<Vec<Member>, Error> {
    let mut members = agent.members_filtered(filter).await?;
    // HashiCorp's agents return members in any order.
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(members)
}
