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
/// The member is unknown, or has failed or left. Or the agent does not have the call, or the connection has failed.
pub async fn of_member(client: &Client, name: Option<&str>) -> Result<Vec<HealthItem>, CallError> {
    call(client, "health-member", &name).await
}

/// Lists the failing checks and the drains of all live members, sorted by member.
///
/// # Errors
///
/// The agent does not have the call, or the connection has failed.
pub async fn problems(client: &Client) -> Result<Vec<HealthItem>, CallError> {
    call(client, "health-problems", &()).await
}

pub(super) async fn execute(core: &Core, verb: &str, body: &[u8]) -> Outcome {
    /// One list at a time limits the threads and the memory.
    static LISTING: Mutex<()> = Mutex::const_new(());

    match verb {
        "member" => {
            let name: Option<String> = decode(body)?;
            encode(&core.health_of(name.map(Name::from)).map_err(|error| error.to_string())?)
        }
        "problems" => {
            let _listing = LISTING.lock().await;
            let list = core.health_problems();
            spawn_blocking(move || encode(&list())).await.map_err(|error| error.to_string())?
        }
        _ => Err(unknown(&format!("health-{verb}"))),
    }
}
