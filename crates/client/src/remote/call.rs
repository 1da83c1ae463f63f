//! Sends one call, and decodes its result.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom::text::printable;

use crate::Client;

/// Why a call has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The agent is one of HashiCorp's Serf, or a version of Serfdom without this call.
    #[error("the agent does not support services or shared values; upgrade it to this version of Serfdom")]
    Unsupported,
    /// The agent has rejected the call, or the connection has failed.
    #[error(transparent)]
    Client(#[from] crate::Error),
    /// The response has an unexpected form.
    #[error("the response of the agent is malformed: {0}")]
    Malformed(String),
}

/// Sends a call, and waits for its result.
///
/// # Errors
///
/// Each variant of [`CallError`].
pub async fn call<T: DeserializeOwned>(
    client: &Client,
    name: &str,
    request: &impl Serialize,
) -> Result<T, CallError> {
    let body = serde_json::to_vec(request).expect("all keys are strings");
    let result = client.call_by_name(name, body).await?.ok_or(CallError::Unsupported)?;
    serde_json::from_slice(&result).map_err(|error| CallError::Malformed(printable(&error.to_string())))
}
