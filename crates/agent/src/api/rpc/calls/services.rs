//! The calls for services.

mod local;

use serfdom_client::remote::services::Selection;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::{Outcome, decode, encode};
use crate::core::Core;
use crate::model::catalog::Catalog;
use crate::model::service::document::instance_document;
use crate::model::service::selection::{
    AnnouncedNames, Errors, require_known, selected_instances, selected_services,
};
use crate::templates::list_announcements;

pub(super) async fn execute(core: &Core, verb: &str, body: &[u8]) -> Outcome {
    match verb {
        "list" => {
            let selection: Selection = decode(body)?;
            read(core, move |catalog| encode(&selected_services(&selection, catalog))).await
        }
        "instances" => {
            let selection: Selection = decode(body)?;
            read(core, move |catalog| encode(&selected_instances(&selection, catalog, Errors::Included)))
                .await
        }
        "find" => {
            let selection: Selection = decode(body)?;
            read(core, move |catalog| encode_known(catalog, &selection)).await
        }
        "announced" => read(core, encode_announced).await,
        _ => local::execute(core, verb, body).await,
    }
}

/// Executes `snapshot-services`.
pub(super) async fn snapshot(core: &Core) -> Outcome {
    let catalog = core.catalog().settled().await;

    // Copying the services of a large cluster would pause the node.
    let encoded = spawn_blocking(move || encode(&list_announcements(&catalog))).await;
    encoded.map_err(|error| error.to_string())?
}

fn encode_known(catalog: &Catalog, selection: &Selection) -> Outcome {
    require_known(selection, catalog).map_err(|error| error.to_string())?;
    encode(&selected_instances(selection, catalog, Errors::Included))
}

fn encode_announced(catalog: &Catalog) -> Outcome {
    let names = AnnouncedNames::of(catalog);
    let instances = catalog.instances(|_, service| names.includes(service));
    encode(&Vec::from_iter(instances.iter().map(instance_document)))
}

/// Builds a document from the complete catalog. That takes long in a large cluster, so another thread does it.
async fn read(core: &Core, build: impl FnOnce(&Catalog) -> Outcome + Send + 'static) -> Outcome {
    /// One document at a time limits the threads and the memory.
    static BUILDING: Mutex<()> = Mutex::const_new(());

    let catalog = core.catalog().complete_with_services().await;
    let catalog = catalog.map_err(|error| format!("{error}; try again later, or run `serf doctor`"))?;

    let _building = BUILDING.lock().await;
    spawn_blocking(move || build(&catalog)).await.map_err(|error| error.to_string())?
}
