//! The calls for the checks and drains of members and of their services.

use serfdom::Name;
use serfdom_client::Client;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::{CallError, Outcome, call, decode, encode, unknown};
use crate::core::Core;
pub use crate::model::health_item::HealthItem;

/// Lists all checks, drains and services of a member, or else of the agent's own node.
///
/// # Errors
///
/// The member is unknown, or has failed or left, or its state has not arrived yet. Or the agent does not have the call,
/// or the connection has failed.
pub async fn of_member(client: &Client, name: Option<&str>) -> Result<Vec<HealthItem>, CallError> {
    call(client, "health-member", &name).await
}

/// Lists the failing checks and the drains of the live members that the agent has so far, sorted by member.
///
/// # Errors
///
/// The agent does not have the call, or the connection has failed.
pub async fn problems(client: &Client) -> Result<Vec<HealthItem>, CallError> {
    call(client, "health-problems", &()).await
}

/// Like [`problems`], but an empty list means that the cluster has none.
///
/// # Errors
///
/// Those of [`problems`]. Or the agent does not have the members and services of its cluster yet.
pub async fn complete_problems(client: &Client) -> Result<Vec<HealthItem>, CallError> {
    call(client, "health-complete-problems", &()).await
}

pub(super) async fn execute(core: &Core, verb: &str, body: &[u8]) -> Outcome {
    match verb {
        "member" => {
            let name: Option<String> = decode(body)?;
            let name = name.map(Name::from);
            if name.as_ref().is_some_and(|name| name != core.name()) {
                core.catalog().require_complete().await.map_err(|error| error.to_string())?;
            }
            encode(&core.health_of(name).map_err(|error| error.to_string())?)
        }
        "problems" => list_problems(core).await,
        "complete-problems" => {
            core.catalog().require_complete().await.map_err(|error| error.to_string())?;
            list_problems(core).await
        }
        _ => Err(unknown(&format!("health-{verb}"))),
    }
}

async fn list_problems(core: &Core) -> Outcome {
    /// One list at a time limits the threads and the memory.
    static LISTING: Mutex<()> = Mutex::const_new(());

    let _listing = LISTING.lock().await;
    let list = core.health_problems();
    spawn_blocking(move || encode(&list())).await.map_err(|error| error.to_string())?
}
