//! The calls for the checks and drains of members and of their services.

use serfdom::Name;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::{Outcome, decode, encode, unknown};
use crate::core::Core;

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
