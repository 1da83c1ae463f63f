//! Falls back to an older call when an agent of Serfdom 0.1 lacks the newer one.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Client;
use crate::remote::call::{CallError, call};

/// Sends the call `name`. If the agent does not have it, sends the same body as the call `earlier`.
pub(super) async fn call_or<T: DeserializeOwned>(
    client: &Client,
    name: &str,
    earlier: &str,
    request: &impl Serialize,
) -> Result<T, CallError> {
    match call(client, name, request).await {
        Err(error) if error.is_unknown_call() => call(client, earlier, request).await,
        result => result,
    }
}
