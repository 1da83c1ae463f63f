//! The calls for the checks and drains of members and of their services.

use serfdom::Name;
use serfdom::proto::serf::Readiness;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::error::Outcome;
use crate::api::call::encode;
use crate::core::Core;

pub(super) async fn of_member(core: &Core, name: Option<String>) -> Outcome {
    let name = name.map(Name::from);
    if name.as_ref().is_some_and(|name| name != core.name()) {
        core.catalog().require(Readiness::HasMemberStates).await?;
    }
    Ok(encode(&core.health_of(name)?))
}

pub(super) async fn complete_problems(core: &Core) -> Outcome {
    core.catalog().require(Readiness::HasMemberStates).await?;
    problems(core).await
}

pub(super) async fn problems(core: &Core) -> Outcome {
    /// One list at a time limits the threads and the memory.
    static LISTING: Mutex<()> = Mutex::const_new(());

    let _listing = LISTING.lock().await;
    let list = core.health_problems();
    Ok(spawn_blocking(move || encode(&list())).await?)
}
