//! The state of an agent's shared values, and the calls with which an operator gets them unstuck.

use serfdom::StateError;
use serfdom::text::printable;
#[doc(inline)]
pub use serfdom_discovery::values::Status;

use crate::remote::call::{CallError, call, send};
use crate::remote::wire::name;
use crate::{Client, operations};

operations! {
    pub ValueStatus(()) -> Status = VALUES_STATUS;
    pub ForceDiscard(()) -> () = VALUES_FORCE_DISCARD;
}

/// Says which peers an agent is waiting for before it trusts its values, and what the operator can do. The
/// text may begin with "it", so it must follow a mention of the agent.
pub fn describe_wait(awaited: &[String], is_withheld: bool) -> String {
    if is_withheld {
        return StateError::Withheld.to_string();
    }

    let subject = if awaited.is_empty() { "a peer".to_owned() } else { printable(&awaited.join(", ")) };
    format!(
        "it is waiting for {subject}. Try again later, or run `serf force-leave NAME` for each member that \
         is gone for good. To stop waiting and treat this agent's values as the cluster's, run `serf kv \
         accept`"
    )
}

/// The state of the agent's values. `None` from an agent of Serfdom 0.1.
///
/// # Errors
///
/// The connection has failed.
pub async fn status(client: &Client) -> Result<Option<Status>, CallError> {
    match send::<ValueStatus>(client, &()).await {
        Err(error) if error.is_unknown_call() => Ok(None),
        result => result.map(Some),
    }
}

/// Ends the agent's wait for silent members and seeds. Its values then count as those of the cluster.
///
/// # Errors
///
/// The agent does not have the call, or the connection has failed.
pub async fn accept(client: &Client) -> Result<(), CallError> {
    call(client, name::VALUES_ACCEPT, &()).await
}

/// Merges the values of the agent's cluster with those of the [foreign](Status::foreign) one. The last write of each
/// key wins.
///
/// # Errors
///
/// No member is foreign, the agent does not have the call, or the connection has failed.
pub async fn merge(client: &Client) -> Result<(), CallError> {
    call(client, name::VALUES_MERGE, &()).await
}

/// Replaces the values of the agent's cluster by those of the [foreign](Status::foreign) one. Each node puts its former
/// values into a file in its data directory.
///
/// # Errors
///
/// The agent is not [apart](Status::apart) or does not have the call, or the connection has failed.
pub async fn discard(client: &Client) -> Result<(), CallError> {
    call(client, name::VALUES_DISCARD, &()).await
}

/// Removes old tombstones now, even without a majority. Members that are cut off may then drop some of their
/// writes when they return, and save them to a file.
///
/// # Errors
///
/// A member prevents it, the agent does not have the call, or the connection has failed.
pub async fn forget_deletions(client: &Client) -> Result<(), CallError> {
    call(client, name::VALUES_FORGET, &()).await
}
