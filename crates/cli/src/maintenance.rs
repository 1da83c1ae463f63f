//! Sends the calls of `serf drain`, `serf restart` and `serf services weight` that the agent may pass to a member.

use std::time::Duration;

use serfdom_client::remote::CallError;
use serfdom_client::remote::maintenance::{ErrorKind, MaintenanceError, MaintenanceResult};
use serfdom_client::{Error, TIMEOUT};
use tokio::time::timeout;

use crate::slips::OR_ALLOW_OUTAGE;

/// Waits for a call, and gives the errors of the agent and of the member one type. `wait` is how long the agent waits
/// for the member. `remedy` is for an agent without the call.
pub(crate) async fn request<T>(
    call: impl Future<Output = MaintenanceResult<T>>,
    wait: Duration,
    remedy: &str,
) -> Result<T, MaintenanceError> {
    let limit = wait + TIMEOUT;
    let (kind, message) = match timeout(limit, call).await {
        Ok(Ok(Err(error))) if error.kind == ErrorKind::BelowMinimum => {
            (error.kind, format!("{error}, {OR_ALLOW_OUTAGE}"))
        }
        Ok(Ok(result)) => return result,
        Ok(Err(CallError::Unsupported)) => {
            (ErrorKind::Unsupported, format!("the agent is HashiCorp's Serf or an earlier Serfdom; {remedy}"))
        }
        Ok(Err(CallError::Client(Error::Closed))) => {
            (ErrorKind::Unanswered, "the agent has closed the connection".to_owned())
        }
        Ok(Err(error)) => (ErrorKind::Rejected, error.to_string()),
        Err(_) => (ErrorKind::Unanswered, format!("the agent has not responded within {limit:?}")),
    };
    Err(MaintenanceError::new(kind, message))
}
