//! Calls that an agent of Serfdom 0.1 has only in an earlier form.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::remote::call::{CallError, call};
use crate::{Client, Error};

/// The start of an agent's error for an unknown name. It is released, and never changes.
const UNKNOWN_CALL: &str = "this agent does not have the call";

/// Whether the agent is an earlier version of Serfdom, and has not executed the call.
pub(super) fn is_unknown_call(error: &CallError) -> bool {
    matches!(error, CallError::Client(Error::Agent(text)) if text.as_bytes().starts_with(UNKNOWN_CALL.as_bytes()))
}

/// Sends the call `name`. If the agent does not have it, sends the same body as the call `earlier`.
pub(super) async fn call_or<T: DeserializeOwned>(
    client: &Client,
    name: &str,
    earlier: &str,
    request: &impl Serialize,
) -> Result<T, CallError> {
    match call(client, name, request).await {
        Err(error) if is_unknown_call(&error) => call(client, earlier, request).await,
        result => result,
    }
}
