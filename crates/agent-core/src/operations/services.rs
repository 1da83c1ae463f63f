//! Lists and follows the services of the cluster.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use serfdom_client::operations;
use serfdom_client::remote::services::{
    AnnouncedInstances, AwaitCandidates, AwaitInstances, FindInstances, ListGroups, ListInstances,
    ListServices, Selection,
};
use serfdom_config::tokens::Need;
use serfdom_discovery::balance::{ServiceInstance, candidates, in_rotation, may_differ};
use serfdom_discovery::catalog::Catalog;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use super::entrance::{Caller, Execute};
use super::error::{Failure, Outcome};
use crate::core::Core;
use crate::core::catalog::{INCOMPLETE_INTERVAL, Incomplete};
use crate::core::instance_watch::InstanceWatch;
use crate::model::document::instance_document;
use crate::model::selection::{
    AnnouncedNames, Errors, require_known, selected_groups, selected_instances, selected_services, with_plans,
};
use crate::operations::access::Access;

/// How long [`AwaitInstances`] waits. The call of a dropped watch holds its slot until then.
const CHANGE_WAIT: Duration = Duration::from_secs(20);

operations! {
    pub WatchInstances(Selection) -> InstanceWatch;
}

impl Execute for ListServices {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, selection: Self::Request) -> Outcome<Self::Response> {
        let services =
            read(&caller.core, selection, |selection, catalog| Ok(selected_services(selection, catalog)))
                .await?;
        Ok(with_plans(services, &caller.core.plans()))
    }
}

impl Execute for ListInstances {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, selection: Self::Request) -> Outcome<Self::Response> {
        read(&caller.core, selection, |selection, catalog| {
            Ok(selected_instances(selection, catalog, Errors::Included))
        })
        .await
    }
}

impl Execute for FindInstances {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, selection: Self::Request) -> Outcome<Self::Response> {
        read(&caller.core, selection, |selection, catalog| {
            require_known(selection, catalog)?;
            Ok(selected_instances(selection, catalog, Errors::Included))
        })
        .await
    }
}

impl Execute for ListGroups {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, selection: Self::Request) -> Outcome<Self::Response> {
        read(&caller.core, selection, |selection, catalog| Ok(selected_groups(selection, catalog))).await
    }
}

impl Execute for AnnouncedInstances {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, (): Self::Request) -> Outcome<Self::Response> {
        read(&caller.core, Selection::default(), |_, catalog| {
            let names = AnnouncedNames::of(catalog);
            Ok(catalog
                .instances(|_, service| names.includes(service))
                .iter()
                .map(instance_document)
                .collect())
        })
        .await
    }
}

impl Execute for WatchInstances {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, selection: Self::Request) -> Outcome<Self::Response> {
        catalog_with(&caller.core, &selection).await?;
        Ok(InstanceWatch::new(caller.core.catalog().clone(), selection, Errors::Included))
    }
}

impl Execute for AwaitInstances {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        await_change(caller, request, in_rotation).await
    }
}

impl Execute for AwaitCandidates {
    fn authorize(access: &Access, _: &Self::Request) -> Outcome<()> {
        Ok(access.require(Need::AnyToken)?)
    }

    async fn execute(caller: Caller, request: Self::Request) -> Outcome<Self::Response> {
        await_change(caller, request, candidates).await
    }
}

/// Waits until the hash of what `list` returns for a service differs from the known one.
async fn await_change(
    caller: Caller,
    (name, known): (String, Option<u64>),
    list: fn(&Catalog, &str) -> Option<Vec<ServiceInstance>>,
) -> Outcome<Option<(u64, Option<Vec<ServiceInstance>>)>> {
    let live = caller.core.catalog();
    let end = Instant::now() + CHANGE_WAIT;
    let mut older: Option<Arc<Catalog>> = None;

    loop {
        let next_change = live.next_change();
        let catalog = live.current().await;
        if older.is_none_or(|older| may_differ(&older, &catalog, &name)) {
            let instances = list(&catalog, &name);
            let digest = BuildHasherDefault::<DefaultHasher>::new().hash_one(&instances);
            if known != Some(digest) {
                return Ok(Some((digest, instances)));
            }
        }
        if Instant::now() >= end {
            return Ok(None);
        }

        let wake =
            if catalog.knowledge().services.is_whole() { end } else { Instant::now() + INCOMPLETE_INTERVAL };
        timeout_at(wake, next_change).await.unwrap_or(Ok(()))?;
        older = Some(catalog);
    }
}

/// Builds a document about the selected services. That takes long in a large cluster, so another thread does it.
pub(super) async fn read<T: Send + 'static>(
    core: &Core,
    selection: Selection,
    build: impl FnOnce(&Selection, &Catalog) -> Outcome<T> + Send + 'static,
) -> Outcome<T> {
    /// One document at a time limits the threads and the memory.
    static BUILDING: Mutex<()> = Mutex::const_new(());

    let catalog = catalog_with(core, &selection).await?;
    let _building = BUILDING.lock().await;
    spawn_blocking(move || build(&selection, &catalog)).await?
}

async fn catalog_with(core: &Core, selection: &Selection) -> Outcome<Arc<Catalog>> {
    let catalog = core.catalog().with_services().await.map_err(Failure::IncompleteServices)?;
    Incomplete::check_selection(&catalog, selection).map_err(Failure::IncompleteServices)?;
    Ok(catalog)
}
