//! The calls that list the services of the cluster, and those that change the services of this node.

use serfdom_client::remote::services::{Applied, Selection, ServiceSettings};
use serfdom_client::remote::wire::{Drain, Report};
use serfdom_discovery::catalog::Catalog;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::error::{CallFailure, Outcome};
use crate::api::call::encode;
use crate::core::Core;
use crate::core::catalog::Incomplete;
use crate::core::local::handle::LocalNode;
use crate::model::document::instance_document;
use crate::model::selection::{
    AnnouncedNames, Errors, require_known, selected_groups, selected_instances, selected_services,
};
use crate::templates::list_announcements;

pub(super) async fn list(core: &Core, selection: Selection) -> Outcome {
    read(core, selection.clone(), move |catalog| Ok(encode(&selected_services(&selection, catalog)))).await
}

pub(super) async fn instances(core: &Core, selection: Selection) -> Outcome {
    read(core, selection.clone(), move |catalog| {
        Ok(encode(&selected_instances(&selection, catalog, Errors::Included)))
    })
    .await
}

pub(super) async fn find(core: &Core, selection: Selection) -> Outcome {
    read(core, selection.clone(), move |catalog| {
        require_known(&selection, catalog)?;
        Ok(encode(&selected_instances(&selection, catalog, Errors::Included)))
    })
    .await
}

pub(super) async fn groups(core: &Core, selection: Selection) -> Outcome {
    read(core, selection.clone(), move |catalog| Ok(encode(&selected_groups(&selection, catalog)))).await
}

pub(super) async fn announced_instances(core: &Core) -> Outcome {
    read(core, Selection::default(), |catalog| {
        let names = AnnouncedNames::of(catalog);
        let instances = catalog.instances(|_, service| names.includes(service));
        Ok(encode(&Vec::from_iter(instances.iter().map(instance_document))))
    })
    .await
}

/// Builds a document about the selected services. That takes long in a large cluster, so another thread does it.
async fn read(
    core: &Core,
    selection: Selection,
    build: impl FnOnce(&Catalog) -> Outcome + Send + 'static,
) -> Outcome {
    /// One document at a time limits the threads and the memory.
    static BUILDING: Mutex<()> = Mutex::const_new(());

    let catalog = core.catalog().with_services().await.map_err(CallFailure::IncompleteServices)?;
    Incomplete::check_selection(&catalog, &selection).map_err(CallFailure::IncompleteServices)?;

    let _building = BUILDING.lock().await;
    spawn_blocking(move || build(&catalog)).await?
}

pub(super) async fn announcements(core: &Core) -> Outcome {
    let catalog = core.catalog().settled().await;

    // Copying the services of a large cluster would pause the node.
    Ok(spawn_blocking(move || encode(&list_announcements(&catalog))).await?)
}

pub(super) async fn register(local: &LocalNode, settings: ServiceSettings) -> Outcome {
    let registered = local.register(settings).await?;
    Ok(applied(registered.id, registered.warning))
}

pub(super) async fn deregister(local: &LocalNode, id: String) -> Outcome {
    let warning = local.deregister(&id).await?;
    Ok(applied(id, warning))
}

pub(super) async fn report(local: &LocalNode, Report { id, check, result }: Report) -> Outcome {
    local.report(&id, check.as_deref(), result).await?;
    Ok(encode(&()))
}

pub(super) async fn drain(local: &LocalNode, Drain { id, drained }: Drain) -> Outcome {
    let warning = local.set_drained(&id, drained).await?;
    Ok(applied(id, warning))
}

fn applied(id: String, warning: Option<String>) -> Vec<u8> {
    let mut applied = Applied::default();
    applied.id = id;
    applied.warning = warning;
    encode(&applied)
}
