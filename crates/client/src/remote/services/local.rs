//! The calls that change the services of the agent's own node.

use serde::{Deserialize, Serialize};

use super::settings::ServiceSettings;
use crate::remote::call::{CallError, send};
use crate::remote::wire::{Drain, Report};
use crate::{Client, operations};

operations! {
    pub Register(ServiceSettings) -> Applied = SERVICES_REGISTER;
    pub Deregister(String) -> Applied = SERVICES_DEREGISTER;
    pub ForgetService(String) -> () = SERVICES_FORGET;
    pub ReportService(Report) -> () = SERVICES_REPORT;
    pub DrainService(Drain) -> Applied = SERVICES_DRAIN;
}

/// A change that the agent has made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Applied {
    /// The ID of the service.
    pub id: String,
    /// A text for the operator, such as that a restart of the agent undoes the change.
    pub warning: Option<String>,
}

/// Registers a service on the agent's node. It replaces a registered service with the same ID.
///
/// # Errors
///
/// The service is invalid or has a `run` check, or its ID belongs to a configuration file. Or the agent does
/// not support services, or the connection has failed.
pub async fn register(client: &Client, service: &ServiceSettings) -> Result<Applied, CallError> {
    send::<Register>(client, service).await
}

/// Removes a registered service from the agent's node.
///
/// # Errors
///
/// The ID is unknown, or belongs to a configuration file. Or the agent does not support services, or the
/// connection has failed.
pub async fn deregister(client: &Client, id: &str) -> Result<Applied, CallError> {
    send::<Deregister>(client, &id.to_owned()).await
}

/// Reports the result of a check that has a `ttl`. `check` is its name. The text of a failure becomes its error.
///
/// # Errors
///
/// The service or such a check does not exist. Or the agent does not support services, or the connection has
/// failed.
pub async fn report(
    client: &Client,
    id: &str,
    check: Option<&str>,
    result: Result<(), String>,
) -> Result<(), CallError> {
    send::<ReportService>(client, &Report { id: id.to_owned(), check: check.map(str::to_owned), result })
        .await
}

/// Takes one service of the agent's node out of service discovery, or puts it back.
///
/// # Errors
///
/// The ID is unknown. Or the agent does not support services, or the connection has failed.
pub async fn set_drained(client: &Client, id: &str, drained: bool) -> Result<Applied, CallError> {
    send::<DrainService>(client, &Drain { id: id.to_owned(), drained }).await
}
