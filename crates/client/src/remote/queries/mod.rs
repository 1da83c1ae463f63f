//! The results of a query's handlers, and the availability of members.
//!
//! Call [`watch`] for each recipient, send the query with [`Client::query`] to the same agent, and repeat [`progress`]
//! until the handlers have ended. The agent passes these calls to the member, up to [`CALLS_MAX`] at a time.

mod availability;
mod handler_result;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::availability::{Availability, Problem};
pub use self::handler_result::{HandlerResult, HandlerStatus, OUTPUT_MAX, Progress};
use super::call::{CallError, send};
use super::wire::{JobChoice, JobRequest, MemberCall, PROGRESS_WAIT, PlannedMessage, WatchRequest};
use crate::message::QueryRequest;
use crate::{Client, Text, operations};

operations! {
    /// Checks whether the agent would accept an event or a query, without sending it.
    pub CheckMessage(PlannedMessage) -> () = MESSAGES_CHECK;
    pub ChooseForJob(JobRequest) -> JobChoice = JOBS_CHOOSE;
    pub WatchQuery(MemberCall<WatchRequest>) -> Result<Watch, MemberError> = QUERIES_WATCH;
    pub QueryProgress(MemberCall<u64>) -> Result<Progress, MemberError> = QUERIES_PROGRESS;
    pub TestMember(MemberCall<()>) -> Result<Availability, MemberError> = QUERIES_TEST;
    pub ListAvailability(Vec<String>) -> BTreeMap<String, Availability> = QUERIES_AVAILABILITY;
}

/// Maximum number of calls to members that one connection can have in progress. At the limit, the agent reads
/// no further request, which bounds the results that it holds for a slow client.
pub const CALLS_MAX: usize = 256;
/// Number of names in one request for availabilities. Long names must fit into the 128 KiB of a request.
const NAMES_MAX: usize = 256;
/// Time for a call to reach a member, and for the response to return.
const TRANSIT: Duration = Duration::from_secs(5);

/// Why a member has not answered a call.
#[derive(Debug, Deserialize, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MemberError {
    /// The member runs HashiCorp's Serf or an early build of Serfdom 0.1.0, or is a program that embeds the
    /// library.
    #[error("the member does not report results")]
    Unsupported,
    /// The member is not alive.
    #[error("the member has failed or left")]
    Gone,
    /// The call was lost or rejected, or has timed out. It may be repeated.
    #[error("{0}")]
    Unanswered(String),
}

/// The outer error is about the client's agent, the inner one about the member.
pub type MemberResult<T> = Result<Result<T, MemberError>, CallError>;

/// A member's promise to keep the result of a query.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Watch {
    /// Identifies the watch on its member.
    pub id: u64,
    /// The availability of the member before the query.
    pub availability: Availability,
}

impl Watch {
    /// Creates a watch. Only the agent needs this.
    #[doc(hidden)]
    pub fn new(id: u64, availability: Availability) -> Self {
        Self { id, availability }
    }
}

/// For a dry run: fails if the agent would refuse this query, or an event with its name and payload.
#[doc(hidden)]
pub async fn check(client: &Client, message: &QueryRequest, is_query: bool) -> Result<(), CallError> {
    let planned = PlannedMessage {
        is_query,
        name: message.name.to_string(),
        payload_bytes: message.payload.as_ref().map_or(0, Vec::len).try_into().unwrap_or(u16::MAX),
        nodes: message.filter_nodes.iter().flatten().map(Text::to_string).collect(),
        tags: message
            .filter_tags
            .iter()
            .flatten()
            .map(|(key, pattern)| (key.to_string(), pattern.to_string()))
            .collect(),
        timeout: Duration::from_nanos(message.timeout.unsigned_abs()),
    };
    send::<CheckMessage>(client, &planned).await
}

/// Makes a member keep the result of the next query of the client's agent with this name and payload.
///
/// # Errors
///
/// The agent does not have the call, or the connection has failed.
pub async fn watch(client: &Client, member: &str, query: &QueryRequest) -> MemberResult<Watch> {
    let payload = Text::from(query.payload.as_deref().unwrap_or_default()).to_string();
    let body = WatchRequest { name: query.name.to_string(), payload };
    send::<WatchQuery>(client, &MemberCall { member: member.into(), timeout: TRANSIT, body }).await
}

/// Returns the progress of a watch when the handlers have ended, or after a second.
///
/// # Errors
///
/// The same as for [`watch`].
pub async fn progress(client: &Client, member: &str, watch: &Watch) -> MemberResult<Progress> {
    let request = MemberCall { member: member.into(), timeout: PROGRESS_WAIT + TRANSIT, body: watch.id };
    send::<QueryProgress>(client, &request).await
}

/// Makes a member attempt its checks once more, and returns its availability with their results.
///
/// # Errors
///
/// The same as for [`watch`].
pub async fn test(client: &Client, member: &str, timeout: Duration) -> MemberResult<Availability> {
    let request = MemberCall { member: member.into(), timeout: timeout.max(TRANSIT), body: () };
    send::<TestMember>(client, &request).await
}

/// The availability of these members as the client's agent lists it, by name. Unknown members are left out.
///
/// # Errors
///
/// The same as for [`watch`].
pub async fn availability(
    client: &Client,
    members: &BTreeSet<String>,
) -> Result<BTreeMap<String, Availability>, CallError> {
    let mut all = BTreeMap::new();
    for part in Vec::from_iter(members).chunks(NAMES_MAX) {
        all.append(&mut send::<ListAvailability>(client, &part.iter().copied().cloned().collect()).await?);
    }
    Ok(all)
}
