//! The state of an agent's values, and the calls that end its troubles.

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

/// What an agent without confirmed values waits for, and the ways out. The text continues a sentence about the agent.
pub fn describe_wait(awaited: &[String]) -> String {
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

/// Forgets old deletions now, also without a majority. A part of the cluster that is cut off may then lose writes to a
/// file.
///
/// # Errors
///
/// A member prevents it, the agent does not have the call, or the connection has failed.
pub async fn forget_deletions(client: &Client) -> Result<(), CallError> {
    call(client, name::VALUES_FORGET, &()).await
}
