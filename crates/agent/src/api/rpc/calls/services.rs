//! The calls for services.

mod file;
mod local;

use serfdom_client::Client;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

pub use self::file::{Definition, InvalidFile, parse, validate};
pub use self::local::{Applied, deregister, register, report, set_drained};
use super::{CallError, Outcome, call, decode, encode};
use crate::core::Core;
use crate::model::catalog::Catalog;
pub use crate::model::service::changes::ChangeDocument;
use crate::model::service::document::{InstanceDocument, ServiceDocument};
pub use crate::model::service::selection::Selection;
use crate::model::service::selection::{AnnouncedNames, Errors};

/// Lists the selected services, sorted by name.
///
/// # Errors
///
/// The agent has no services, or has not received those of its cluster yet. Or the connection has failed.
pub async fn list(client: &Client, selection: &Selection) -> Result<Vec<ServiceDocument>, CallError> {
    call(client, "services-list", selection).await
}

/// Lists the selected instances with any status, sorted by member.
///
/// # Errors
///
/// Those of [`list`].
pub async fn instances(client: &Client, selection: &Selection) -> Result<Vec<InstanceDocument>, CallError> {
    call(client, "services-instances", selection).await
}

/// Like [`instances`], but the name of the selection must exist.
///
/// # Errors
///
/// Those of [`list`]. Or no member has a service with this name; the error then suggests a similar one.
pub async fn find(client: &Client, selection: &Selection) -> Result<Vec<InstanceDocument>, CallError> {
    call(client, "services-find", selection).await
}

/// Like [`instances`], for the services that at least one member announces. It leaves out a service that exists only
/// through the tags `service` and `port`.
///
/// # Errors
///
/// Those of [`list`].
pub async fn announced_instances(client: &Client) -> Result<Vec<InstanceDocument>, CallError> {
    call(client, "services-announced", &()).await
}

pub(super) async fn execute(core: &Core, verb: &str, body: &[u8]) -> Outcome {
    match verb {
        "list" => {
            let selection: Selection = decode(body)?;
            read(core, move |catalog| encode(&selection.services(catalog))).await
        }
        "instances" => {
            let selection: Selection = decode(body)?;
            read(core, move |catalog| encode(&selection.instances(catalog, Errors::Included))).await
        }
        "find" => {
            let selection: Selection = decode(body)?;
            read(core, move |catalog| encode_known(catalog, &selection)).await
        }
        "announced" => read(core, encode_announced).await,
        _ => local::execute(core, verb, body).await,
    }
}

fn encode_known(catalog: &Catalog, selection: &Selection) -> Outcome {
    selection.require_known(catalog).map_err(|error| error.to_string())?;
    encode(&selection.instances(catalog, Errors::Included))
}

fn encode_announced(catalog: &Catalog) -> Outcome {
    let names = AnnouncedNames::of(catalog);
    let instances = catalog.instances(|_, service| names.includes(service));
    encode(&Vec::from_iter(instances.iter().map(InstanceDocument::of)))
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
