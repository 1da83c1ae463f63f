//! The catalog as the source of blocking queries: its routes, and which of them a change of a member can concern.

use std::collections::HashSet;
use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::response::IntoResponse;
use axum::routing::get;
use serfdom::Serf;
use serfdom_agent_core::core::Core;
use serfdom_agent_core::core::catalog::Incomplete;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::node::Node;
use serfdom_discovery::service::Service;
use tokio::task::spawn_blocking;

use crate::answer::Indexed;
use crate::blocking::Source;
use crate::error::{ApiResult, server_error};
use crate::filter::shapes;
use crate::refusals::refuse;
use crate::request::Context;
use crate::revision::Basis;
use crate::selection::{Options, View, missing_argument};
use crate::{catalog, consistency, coordinate, datacenter, health};

pub(crate) fn catalog_routes() -> Router {
    let service = async |cx: Context, Path(name): Path<String>| {
        Route::CatalogService(name.to_ascii_lowercase()).read(&cx).await
    };
    let node = async |cx: Context, Path(name): Path<String>| Route::CatalogNode(name).read(&cx).await;
    let node_services =
        async |cx: Context, Path(name): Path<String>| Route::CatalogNodeServices(name).read(&cx).await;

    Router::new()
        .route("/v1/catalog/datacenters", get(list_datacenters))
        .route("/v1/catalog/services", get(async |cx: Context| Route::CatalogServices.read(&cx).await))
        .route("/v1/catalog/nodes", get(async |cx: Context| Route::CatalogNodes.read(&cx).await))
        .route("/v1/catalog/service/{*name}", get(service))
        .route("/v1/catalog/node/{*name}", get(node))
        .route("/v1/catalog/node-services/{*name}", get(node_services))
        .route("/v1/catalog/service/", get(missing_argument))
        .route("/v1/catalog/node/", get(missing_argument))
}

pub(crate) fn health_routes() -> Router {
    let service = async |cx: Context, Path(name): Path<String>| {
        Route::HealthService(name.to_ascii_lowercase()).read(&cx).await
    };
    let checks = async |cx: Context, Path(name): Path<String>| {
        Route::HealthChecks(name.to_ascii_lowercase()).read(&cx).await
    };
    let state = async |cx: Context, Path(status): Path<String>| {
        Route::HealthState(status.to_ascii_lowercase()).read(&cx).await
    };
    let node = async |cx: Context, Path(name): Path<String>| Route::HealthNode(name).read(&cx).await;

    Router::new()
        .route("/v1/health/service/{*name}", get(service))
        .route("/v1/health/checks/{*name}", get(checks))
        .route("/v1/health/state/{*status}", get(state))
        .route("/v1/health/node/{*name}", get(node))
        .route("/v1/health/service/", get(missing_argument))
        .route("/v1/health/checks/", get(missing_argument))
        .route("/v1/health/state/", get(missing_argument))
        .route("/v1/health/node/", get(missing_argument))
}

pub(crate) fn coordinate_routes() -> Router {
    let node = async |cx: Context, Path(name): Path<String>| Route::CoordinateNode(name).read(&cx).await;

    Router::new()
        .route("/v1/coordinate/datacenters", get(locate_datacenters))
        .route("/v1/coordinate/nodes", get(async |cx: Context| Route::CoordinateNodes.read(&cx).await))
        .route("/v1/coordinate/node/{*name}", get(node))
}

/// The lists of what no client can create here. They block like all others.
pub(crate) fn empty_routes() -> Router {
    let list = |route: Route| get(move |cx: Context| async move { route.read(&cx).await });

    Router::new()
        .route("/v1/session/list", list(Route::Empty))
        .route("/v1/session/node/{*name}", list(Route::Empty))
        .route("/v1/session/info/{*id}", list(Route::Empty))
        .route("/v1/query", list(Route::Empty).post(refuse))
        .route("/v1/catalog/gateway-services/{*name}", list(Route::Empty))
        .route("/v1/catalog/connect/{*name}", list(Route::EmptyCatalogService))
        .route("/v1/health/connect/{*name}", list(Route::EmptyHealthService))
        .route("/v1/health/ingress/{*name}", list(Route::EmptyHealthService))
}

async fn locate_datacenters(cx: Context) -> ApiResult {
    let (catalog, serf) = Members::state(cx.core()).await?;
    let answer = spawn_blocking(move || {
        let view = View { catalog: &catalog, serf: &serf, options: &Options::of(&cx) };
        coordinate::datacenters(&view, &cx.api.datacenter)
    });
    Ok(answer.await.map_err(server_error)?.into_response())
}

async fn list_datacenters(cx: Context) -> ApiResult {
    let own = &cx.api.datacenter;
    if own.site().is_none() {
        return Ok(cx.json(&[own.name()]));
    }

    let catalog = cx.core().catalog().with_services().await.map_err(server_error)?;
    Ok(cx.json(&datacenter::names(own, &catalog)))
}

/// A route with the argument from its path. The names of services are in lower case.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Route {
    CatalogServices,
    CatalogService(String),
    CatalogNodes,
    CatalogNode(String),
    CatalogNodeServices(String),
    HealthService(String),
    HealthChecks(String),
    HealthState(String),
    HealthNode(String),
    CoordinateNodes,
    CoordinateNode(String),
    /// An empty list that takes no filter.
    Empty,
    EmptyCatalogService,
    EmptyHealthService,
}

impl Route {
    /// Fails if a partial catalog would deny that a service or a node exists.
    fn check_known(&self, view: &View<'_>) -> Result<(), Incomplete> {
        match self {
            Self::CatalogService(name) | Self::HealthService(name) | Self::HealthChecks(name)
                if view.catalog.may_lack_service(Some(name), &view.options.tags) =>
            {
                Err(Incomplete::Services)
            }
            Self::CatalogNode(name) | Self::CatalogNodeServices(name) | Self::HealthNode(name)
                if view.catalog.knowledge().services.is_unconfirmed() && view.node(name).is_none() =>
            {
                Err(Incomplete::Members)
            }
            _ => Ok(()),
        }
    }

    /// Responds to a request, which may block.
    async fn read(self, cx: &Context) -> ApiResult {
        let query = match self {
            Self::CatalogService(_) if cx.has_peer() => (Self::EmptyCatalogService, Options::of(cx)),
            Self::HealthService(_) if cx.has_peer() => (Self::EmptyHealthService, Options::of(cx)),
            Self::CatalogService(_) | Self::HealthService(_) => (self, Options::of_instances(cx)?),
            _ => (self, Options::of(cx)),
        };

        let mut response = cx.results().catalog.read(cx, Arc::new(query)).await?;
        consistency::set_headers(cx, response.headers_mut())?;
        Ok(response)
    }
}

/// The members with their services.
pub(crate) struct Members;

impl Source for Members {
    type Query = Arc<(Route, Options)>;
    /// The node has the coordinates.
    type State = (Arc<Catalog>, Serf);
    /// The services that have changed, or whose member has, in lower case. The guard affects only these services.
    type Changes = HashSet<String>;

    fn next_change(core: &Core) -> impl Future<Output = Result<(), serfdom::Error>> + Send + 'static {
        core.catalog().next_change()
    }

    async fn state(core: &Arc<Core>) -> ApiResult<Self::State> {
        let catalog = core.catalog().with_services().await.map_err(server_error)?;
        Ok((catalog, core.node().clone()))
    }

    fn changes((before, _): &Self::State, (after, _): &Self::State) -> Option<Self::Changes> {
        if Arc::ptr_eq(before, after) {
            return None;
        }

        let mut names = HashSet::new();
        for slot in after.changes_since(before) {
            let [old, new] = [before, after].map(|catalog| catalog.at(slot).map(Arc::as_ref));
            names.extend(Node::changed_services(old, new).into_iter().flatten().map(Service::lower_name));
        }
        Some(names)
    }

    fn concerns(services: &Self::Changes, query: &Self::Query) -> bool {
        match &query.0 {
            Route::CatalogService(name) | Route::HealthService(name) | Route::HealthChecks(name) => {
                services.contains(name)
            }
            Route::CatalogServices => !services.is_empty(),
            Route::Empty | Route::EmptyCatalogService | Route::EmptyHealthService => false,
            Route::CatalogNodes
            | Route::CatalogNode(_)
            | Route::CatalogNodeServices(_)
            | Route::CoordinateNodes
            | Route::CoordinateNode(_)
            | Route::HealthState(_)
            | Route::HealthNode(_) => true,
        }
    }

    fn answer((catalog, serf): &Self::State, query: &Self::Query, basis: Basis) -> ApiResult<Indexed> {
        let (route, options) = &**query;
        let view = View { catalog, serf, options };
        route.check_known(&view).map_err(server_error)?;
        let empty = || view.answer(&[(); 0]);

        let answer = match route {
            Route::CatalogServices => catalog::services(&view),
            Route::CatalogService(name) => catalog::service(&view, name),
            Route::CatalogNodes => catalog::nodes(&view),
            Route::CatalogNode(name) => catalog::node(&view, name),
            Route::CatalogNodeServices(name) => catalog::node_services(&view, name),
            Route::HealthService(name) => health::service(&view, name),
            Route::HealthChecks(name) => health::checks(&view, name),
            Route::HealthState(status) => health::state(&view, status),
            Route::HealthNode(name) => health::node(&view, name),
            Route::CoordinateNodes => Ok(coordinate::nodes(&view)),
            Route::CoordinateNode(name) => Ok(coordinate::node(&view, name)),
            Route::Empty => Ok(empty()),
            Route::EmptyCatalogService => view.filter(shapes::FLAT_ENTRY).map(|_| empty()),
            Route::EmptyHealthService => view.filter(shapes::HEALTH_ENTRY).map(|_| empty()),
        };
        Ok(answer?.after(basis))
    }

    fn is_costly(query: &Self::Query) -> bool {
        query.1.has_filter()
    }

    fn reads_coordinates(query: &Self::Query) -> bool {
        query.1.near.is_some() || matches!(query.0, Route::CoordinateNodes | Route::CoordinateNode(_))
    }
}
