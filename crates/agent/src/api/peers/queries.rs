//! The calls with which the origin of a query follows its handlers on this node, and the return to service.

use serfdom::Request;
use serfdom_client::remote::queries::Watch;
use serfdom_client::remote::wire::{PROGRESS_WAIT, WatchRequest};
use tokio::time::timeout_at;

use crate::core::Core;
use crate::core::peers::decode;
use crate::support::text::logged_name;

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
            serde_json::to_vec(&Watch::new(id, core.availability().current()))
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
