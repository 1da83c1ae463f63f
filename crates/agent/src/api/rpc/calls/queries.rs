//! The calls for the results of a query's handlers, and for the availability of members.
//!
//! Call [`watch`] for each recipient, send the query with [`Client::query`] to the same agent, and repeat [`progress`]
//! until the handlers have ended. The agent passes these calls to the member, up to [`CALLS_MAX`] at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serfdom::proto::serf::Failure;
use serfdom::{Name, RequestError};
use serfdom_client::Client;
use serfdom_client::message::QueryRequest;

use super::{CallError, Outcome, call, decode, encode, unknown};
pub use crate::api::peers::queries::Watch;
use crate::api::peers::queries::{PROGRESS_WAIT, WatchRequest};
use crate::core::Core;
use crate::core::peers::{self, PeerError};
pub use crate::model::availability::{Availability, Problem};
pub use crate::model::handler_result::{HandlerResult, HandlerStatus, OUTPUT_MAX, Progress};
use crate::support::text::lossy;

/// Maximum number of these calls that one connection has in progress. The agent reads no further request meanwhile.
/// It limits the results that the agent holds for a slow client.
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
    /// It runs HashiCorp's Serf, an older Serfdom, or a program with the library.
    #[error("the member does not report results")]
    Unsupported,
    /// It is not alive.
    #[error("the member has failed or left")]
    Gone,
    /// The call was lost or rejected, or has timed out. It may be repeated.
    #[error("{0}")]
    Unanswered(String),
}

/// The outer error is about the client's agent, the inner one about the member.
pub type MemberResult<T> = Result<Result<T, MemberError>, CallError>;

#[derive(Deserialize, Serialize)]
struct MemberCall<T> {
    member: String,
    timeout: Duration,
    body: T,
}

/// Makes a member keep the result of the next query of the client's agent with this name and payload.
///
/// # Errors
///
/// The agent does not have the call, or the connection has failed.
pub async fn watch(client: &Client, member: &str, query: &QueryRequest) -> MemberResult<Watch> {
    let payload = lossy(query.payload.as_deref().unwrap_or_default());
    let body = WatchRequest { name: lossy(query.name.as_bytes()), payload };
    call(client, "queries-watch", &MemberCall { member: member.into(), timeout: TRANSIT, body }).await
}

/// Returns the progress of a watch when the handlers have ended, or after a second.
///
/// # Errors
///
/// Those of [`watch`].
pub async fn progress(client: &Client, member: &str, watch: &Watch) -> MemberResult<Progress> {
    let request = MemberCall { member: member.into(), timeout: PROGRESS_WAIT + TRANSIT, body: watch.id };
    call(client, "queries-progress", &request).await
}

/// Makes a member attempt its checks once more, and returns its availability with their results.
///
/// # Errors
///
/// Those of [`watch`].
pub async fn test(client: &Client, member: &str, timeout: Duration) -> MemberResult<Availability> {
    let request = MemberCall { member: member.into(), timeout: timeout.max(TRANSIT), body: () };
    call(client, "queries-test", &request).await
}

/// The availability of these members as the client's agent lists it, by name. Unknown members are left out.
///
/// # Errors
///
/// Those of [`watch`].
pub async fn availability(
    client: &Client,
    members: &BTreeSet<String>,
) -> Result<BTreeMap<String, Availability>, CallError> {
    let mut all = BTreeMap::new();
    for part in Vec::from_iter(members).chunks(NAMES_MAX) {
        all.append(&mut call(client, "queries-availability", &part).await?);
    }
    Ok(all)
}

pub(super) async fn execute(core: &Core, verb: &str, body: &[u8]) -> Outcome {
    let name = format!("queries-{verb}");
    match verb {
        "watch" => relay::<WatchRequest, Watch>(core, &name, decode(body)?).await,
        "progress" => relay::<u64, Progress>(core, &name, decode(body)?).await,
        "test" => relay::<(), Availability>(core, &name, decode(body)?).await,
        "availability" => {
            let members: BTreeSet<String> = decode(body)?;
            let catalog = core.catalog().settled().await;
            let nodes = catalog.nodes().filter(|node| members.contains(&node.name));
            encode(&BTreeMap::from_iter(nodes.map(|node| (&node.name, Availability::of(node)))))
        }
        _ => Err(unknown(&name)),
    }
}

async fn relay<B: Serialize, R: Serialize + DeserializeOwned>(
    core: &Core,
    name: &str,
    request: MemberCall<B>,
) -> Outcome {
    let member = Name::from(request.member.as_str());
    // A program with the library would take the call for a request of its own.
    let is_other = member != *core.name();
    if is_other && core.node().member(member.clone()).is_some_and(|listed| !listed.accepts_calls()) {
        return encode(&Err::<R, _>(MemberError::Unsupported));
    }

    let result = peers::call::<R>(core.node(), &member, name, &request.body, request.timeout).await;
    encode(&result.map_err(member_error))
}

fn member_error(error: PeerError) -> MemberError {
    match &error {
        PeerError::Node(serfdom::Error::Failed(Failure::Request(cause))) => match cause {
            RequestError::Unsupported(_) => MemberError::Unsupported,
            RequestError::NoMember(_) => MemberError::Gone,
            _ => MemberError::Unanswered(cause.to_string()),
        },
        _ => MemberError::Unanswered(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A rolling query skips the test of a member that is `Unsupported`.
    #[test]
    fn rejected_or_malformed_call_is_unanswered() {
        let rejected = RequestError::Rejected("the checks have not ended in time".into());
        let rejected = PeerError::Node(serfdom::Error::Failed(Failure::Request(rejected)));

        for error in [rejected, PeerError::Malformed("no JSON".into())] {
            assert!(matches!(member_error(error), MemberError::Unanswered(_)));
        }
    }
}
