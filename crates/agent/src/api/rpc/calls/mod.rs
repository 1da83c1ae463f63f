//! Calls: requests that HashiCorp's protocol does not have, such as those for services and shared values.
//!
//! A call has a name and a JSON body, and travels in the command `members-filtered`. Each file here has both sides of
//! its calls: the public function for the client, and its execution in the agent.

pub mod health;
pub mod keys;
pub mod queries;
pub mod services;
pub(crate) mod snapshot;
pub mod values;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom_client::Client;

use crate::core::Core;
use crate::core::peers::decode;
use crate::support::text::{logged_name, printable};

/// Why a call has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The agent is one of HashiCorp's Serf, or an older Serfdom.
    #[error("the agent has no services and shared values; upgrade it to this version of Serfdom")]
    Unsupported,
    /// The agent has rejected the call, or the connection has failed.
    #[error(transparent)]
    Client(#[from] serfdom_client::Error),
    /// The response has an unexpected form.
    #[error("the response of the agent is malformed: {0}")]
    Malformed(String),
}

/// The result of a call in JSON, or the error for the client.
type Outcome = Result<Vec<u8>, String>;

/// Sends a call, and waits for its result.
async fn call<T: DeserializeOwned>(
    client: &Client,
    name: &str,
    request: &impl Serialize,
) -> Result<T, CallError> {
    let body = serde_json::to_vec(request).expect("all keys are strings");
    let result = client.call_by_name(name, body).await?.ok_or(CallError::Unsupported)?;
    serde_json::from_slice(&result).map_err(|error| CallError::Malformed(printable(&error.to_string())))
}

/// Executes a call. Its name is `SUBJECT-VERB`.
pub(super) async fn execute(core: &Core, name: &str, body: &[u8]) -> Outcome {
    match name.split_once('-') {
        Some(("health", verb)) => health::execute(core, verb, body).await,
        Some(("keys", verb)) => keys::execute(core, verb, body).await,
        Some(("queries", verb)) => queries::execute(core, verb, body).await,
        Some(("services", verb)) => services::execute(core, verb, body).await,
        Some(("values", verb)) => values::execute(core, verb, body).await,
        Some(("snapshot", "services")) => snapshot::execute(core).await,
        _ => Err(unknown(name)),
    }
}

fn unknown(name: &str) -> String {
    format!("this agent does not have the call '{}'; upgrade it", logged_name(name.as_bytes()))
}

fn encode(result: &impl Serialize) -> Outcome {
    serde_json::to_vec(result).map_err(|error| error.to_string())
}
