//! The calls that change the services of the agent's own node.

use serde::{Deserialize, Serialize};
use serfdom_client::Client;

use crate::api::rpc::calls::{CallError, Outcome, call, decode, encode, unknown};
use crate::config::ServiceSettings;
use crate::core::Core;

/// A change that the agent has made.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Applied {
    /// The ID of the service.
    pub id: String,
    /// A text for the operator, such as that a restart of the agent undoes the change.
    pub warning: Option<String>,
}

#[derive(Deserialize, Serialize)]
struct Report {
    id: String,
    check: Option<String>,
    result: Result<(), String>,
}

#[derive(Deserialize, Serialize)]
struct Drain {
    id: String,
    drained: bool,
}

/// Registers a service on the agent's node. It replaces a registered service with the same ID.
///
/// # Errors
///
/// The service is invalid or has a `run` check, or its ID belongs to a configuration file. Or the agent has no services,
/// or the connection has failed.
pub async fn register(client: &Client, service: &ServiceSettings) -> Result<Applied, CallError> {
    call(client, "services-register", service).await
}

/// Removes a registered service from the agent's node.
///
/// # Errors
///
/// The ID is unknown, or belongs to a configuration file. Or the agent has no services, or the connection has failed.
pub async fn deregister(client: &Client, id: &str) -> Result<Applied, CallError> {
    call(client, "services-deregister", &id).await
}

/// Reports the result of a check that has a `ttl`. `check` is its name. The text of a failure becomes its error.
///
/// # Errors
///
/// The service or such a check does not exist. Or the agent has no services, or the connection has failed.
pub async fn report(
    client: &Client,
    id: &str,
    check: Option<&str>,
    result: Result<(), String>,
) -> Result<(), CallError> {
    call(client, "services-report", &Report { id: id.to_owned(), check: check.map(str::to_owned), result })
        .await
}

/// Takes one service of the agent's node out of service discovery, or puts it back.
///
/// # Errors
///
/// The ID is unknown. Or the agent has no services, or the connection has failed.
pub async fn set_drained(client: &Client, id: &str, drained: bool) -> Result<Applied, CallError> {
    call(client, "services-drain", &Drain { id: id.to_owned(), drained }).await
}

pub(super) async fn execute(core: &Core, verb: &str, body: &[u8]) -> Outcome {
    let registry = core.services();
    let outcome = match verb {
        "register" => {
            let registered = registry.register(decode(body)?).await;
            registered.map(|registered| encode(&Applied { id: registered.id, warning: registered.warning }))
        }
        "deregister" => {
            let id: String = decode(body)?;
            registry.deregister(&id).await.map(|warning| encode(&Applied { id, warning }))
        }
        "report" => {
            let Report { id, check, result } = decode(body)?;
            registry.report(&id, check.as_deref(), result).await.map(|()| encode(&()))
        }
        "drain" => {
            let Drain { id, drained } = decode(body)?;
            registry.set_drained(&id, drained).await.map(|warning| encode(&Applied { id, warning }))
        }
        _ => return Err(unknown(&format!("services-{verb}"))),
    };
    outcome.map_err(|error| error.to_string())?
}
