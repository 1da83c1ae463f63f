//! The state of an agent's values, and the calls that end its troubles.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serfdom::text::printable;

use crate::remote::call::{CallError, call, send};
use crate::remote::wire::name;
use crate::{Client, operations};

operations! {
    pub ValueStatus(()) -> Status = VALUES_STATUS;
}

/// The state of an agent's values. Returned by [`status`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Status {
    /// Whether the values are those of the cluster.
    pub confirmed: bool,
    /// Whether reads succeed: the values are confirmed, or from a complete data directory.
    pub readable: bool,
    /// Whether the agent has stopped waiting for its cluster, and serves values that are not confirmed.
    pub possibly_stale: bool,
    /// The members that have failed, or have not answered since the agent started. It may not list them as members.
    pub absent: Vec<String>,
    /// Until the values are confirmed: the names of silent members and the addresses of silent seeds, at most 16.
    pub awaited: Vec<String>,
    /// For how long the agent has differed from its peers, and could not repair that. `None` below 5 s.
    pub lag_seconds: Option<u64>,
    /// The cluster ID in 16 hex digits. `None` until it is settled.
    pub cluster: Option<String>,
    /// The live members with the values of another cluster. The agent exchanges no values with them.
    pub foreign: Vec<String>,
    /// Whether at least half of the live members are foreign.
    pub apart: bool,
    /// While there are foreign members: the date of the first write in the agent's cluster, and in theirs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub began: Option<String>,
    /// See [`Status::began`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub foreign_began: Option<String>,
    /// The number of live keys.
    pub keys: usize,
    /// The bytes of the live keys and their values.
    pub bytes: usize,
    /// The number of deletions that the agent keeps.
    pub deletions: usize,
    /// The bytes of their keys.
    pub deletion_bytes: usize,
    /// Deletions up to this date are forgotten. It is in the form of RFC 3339, in UTC.
    pub forgotten_until: Option<String>,
    /// Why deletions are not forgotten, although they take more than half of their budget.
    pub obstacle: Option<String>,
    /// The members whose date is this many seconds ahead of the cluster's. A negative number is a date behind it.
    pub wrong_clocks: BTreeMap<String, i64>,
    /// The number of live values that the agent has dropped since its start.
    pub dropped: u64,
    /// The values and deletions that the agent accepted before their writer lost its right, and that no admin has signed.
    pub retained: usize,
    /// The members that retain other values than the agent. While there are some, its copy may be incomplete.
    pub retained_elsewhere: Vec<String>,
    /// The troubles of the data directory, each with its path and remedy.
    pub data_dir_problems: Vec<String>,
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
