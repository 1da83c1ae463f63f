//! The calls for the checks and drains of members and of their services.

use serfdom::Name;
use serfdom::proto::serf::Readiness;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::error::Outcome;
use crate::api::call::encode;
use crate::core::Core;
use crate::history::CheckErrors;

pub(super) async fn of_member(core: &Core, name: Option<String>, errors: CheckErrors) -> Outcome {
    let name = name.map(Name::from);
    if name.as_ref().is_some_and(|name| name != core.name()) {
        core.catalog().require(Readiness::HasMemberStates).await?;
    }
    Ok(encode(&core.health_of(name, errors)?))
}

pub(super) async fn complete_problems(core: &Core, errors: CheckErrors) -> Outcome {
    core.catalog().require(Readiness::HasMemberStates).await?;
    problems(core, errors).await
}

pub(super) async fn problems(core: &Core, errors: CheckErrors) -> Outcome {
    /// One list at a time limits the threads and the memory.
    static LISTING: Mutex<()> = Mutex::const_new(());

    let _listing = LISTING.lock().await;
    let list = core.health_problems(errors);
    Ok(spawn_blocking(move || encode(&list())).await?)
}
