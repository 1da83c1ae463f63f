//! Calls from this agent to the agent of one member. They travel on a stream of their own, and never through gossip.
//!
//! The body of a request is the name of the call, a line break, and JSON. The response is JSON.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom::proto::serf::Calls;
use serfdom::{Name, Serf};
use serfdom_support::text::printable;

/// Most calls that run at a time. The node opens up to 256 streams, and needs some for other work.
const CALLS_MAX: usize = 64;

/// Why a call has no result.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The request was not delivered, was rejected, or has timed out.
    #[error(transparent)]
    Node(#[from] serfdom::Error),
    #[error("the response of the member is malformed: {0}")]
    Malformed(String),
}

/// Sends a call to a member, and waits for its result. The name is `SUBJECT-VERB`. Check
/// [`Member::answers`](serfdom::Member::answers) first, or the program of an embedded node takes it for a request of its own.
pub async fn call<T: DeserializeOwned>(
    serf: &Serf,
    member: &Name,
    name: &str,
    request: &impl Serialize,
    timeout: Duration,
) -> Result<T, PeerError> {
    let is_embedded = serf.member(member).is_some_and(|listed| listed.run_id().is_some());
    let prefix = if is_embedded { Calls::PREFIX } else { b"" };
    let mut body = [prefix, name.as_bytes(), b"\n"].concat();
    serde_json::to_writer(&mut body, request).expect("all keys are strings");

    let response = serf.request(member.clone(), body, timeout).await?;
    serde_json::from_slice(&response).map_err(|error| PeerError::Malformed(printable(&error.to_string())))
}

/// Sends one call to each member, with a body of its own. Returns the results in no order.
pub(crate) async fn call_all<T: DeserializeOwned>(
    serf: &Serf,
    name: &str,
    requests: Vec<(Name, impl Serialize)>,
    timeout: Duration,
) -> Vec<(Name, Result<T, PeerError>)> {
    let mut calls = Vec::new();
    for (member, request) in requests {
        calls.push(async move {
            let result = call(serf, &member, name, &request, timeout).await;
            (member, result)
        });
    }
    stream::iter(calls).buffer_unordered(CALLS_MAX).collect().await
}
