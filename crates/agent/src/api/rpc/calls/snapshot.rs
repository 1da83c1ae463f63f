//! The call with which `serf render` reads services and shared values.

use serde::{Deserialize, Serialize};
use serfdom_client::Client;

use super::{CallError, Outcome, call, decode, encode};
use crate::core::Core;
use crate::templates::{SharedState, Template, list_announcements, list_values};

#[derive(Deserialize, Serialize)]
struct Request {
    services: bool,
    values: bool,
}

/// Requests the services and the shared values, as far as this template may use them. With an agent that has none, the
/// template fails where it uses them.
///
/// # Errors
///
/// The connection has failed, or the response is malformed.
pub async fn shared_state(client: &Client, template: &Template) -> Result<SharedState, CallError> {
    let request = Request { services: template.may_use_services(), values: template.may_use_values() };
    if !request.services && !request.values {
        return Ok(unread("they were not requested"));
    }

    match call(client, "snapshot-read", &request).await {
        Err(error @ CallError::Unsupported) => Ok(unread(&error.to_string())),
        result => result,
    }
}

pub(super) async fn execute(core: &Core, body: &[u8]) -> Outcome {
    let request: Request = decode(body)?;
    let mut state = unread("they were not requested");

    core.catalog().wait_until_settled().await;
    if request.services {
        state.announcements = list_announcements(&*core.catalog().current().await);
    }
    if request.values {
        state.values = list_values(core.node(), "");
    }
    encode(&state)
}

fn unread(reason: &str) -> SharedState {
    SharedState { announcements: Err(reason.to_owned()), values: Err(reason.to_owned()) }
}
