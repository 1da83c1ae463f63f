//! Calls: requests that HashiCorp's protocol does not have, such as those for services and shared values.
//!
//! A call has a name and a JSON body, and travels in the command `members-filtered`.
//! [`serfdom_client::remote`] sends them, and the files here execute them.

pub(super) mod health;
pub(super) mod keys;
pub(super) mod queries;
pub(super) mod services;
pub(super) mod values;

use serde::Serialize;

use crate::core::Core;
use crate::core::peers::decode;
use crate::support::text::logged_name;

/// The result of a call in JSON, or the error for the client.
type Outcome = Result<Vec<u8>, String>;

/// Executes a call. Its name is `SUBJECT-VERB`.
pub(super) async fn execute(core: &Core, name: &str, body: &[u8]) -> Outcome {
    match name.split_once('-') {
        Some(("health", verb)) => health::execute(core, verb, body).await,
        Some(("keys", verb)) => keys::execute(core, verb, body).await,
        Some(("queries", verb)) => queries::execute(core, verb, body).await,
        Some(("services", verb)) => services::execute(core, verb, body).await,
        Some(("values", verb)) => values::execute(core, verb, body).await,
        Some(("snapshot", "services")) => services::snapshot(core).await,
        _ => Err(unknown(name)),
    }
}

fn unknown(name: &str) -> String {
    format!("this agent does not have the call '{}'; upgrade it", logged_name(name.as_bytes()))
}

fn encode(result: &impl Serialize) -> Outcome {
    serde_json::to_vec(result).map_err(|error| error.to_string())
}
