//! The calls with which the origin of a query follows its handlers on this node, and the return to service.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom::Request;
use tokio::time::timeout_at;

use crate::core::Core;
use crate::core::peers::decode;
use crate::model::availability::Availability;
use crate::support::text::logged_name;

/// How long `queries-progress` waits for the handlers. Short calls notice a restart of the agent.
pub(crate) const PROGRESS_WAIT: Duration = Duration::from_secs(1);

/// The body of `queries-watch`: the query that will follow. Invalid UTF-8 is replaced by U+FFFD.
#[derive(Deserialize, Serialize)]
pub(crate) struct WatchRequest {
    pub(crate) name: String,
    pub(crate) payload: String,
}

/// A member's promise to keep the result of a query.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Watch {
    /// Identifies the watch on its member.
    pub id: u64,
    /// The availability of the member before the query.
    pub availability: Availability,
}

pub(super) async fn execute(
    core: &Core,
    request: &Request,
    verb: &str,
    body: &[u8],
) -> Result<Vec<u8>, String> {
    let encoded = match verb {
        "watch" => {
            let WatchRequest { name, payload } = decode(body)?;
            let id = core.query_results().watch(&request.from, &name, &payload);
            serde_json::to_vec(&Watch { id, availability: core.availability().current() })
        }
        "progress" => {
            let progress = core.query_results().progress(&request.from, decode(body)?, PROGRESS_WAIT).await;
            serde_json::to_vec(&progress)
        }
        "test" => {
            let tested = timeout_at(request.deadline.into(), core.availability().test()).await;
            serde_json::to_vec(&tested.map_err(|_| "the checks have not ended in time")?)
        }
        _ => {
            return Err(format!(
                "this agent does not have the call 'queries-{}'",
                logged_name(verb.as_bytes())
            ));
        }
    };
    encoded.map_err(|error| error.to_string())
}
