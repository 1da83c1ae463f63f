//! The services of the cluster, and the stream of their changes.

use std::iter;
use std::sync::Arc;

use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::sse;
use axum_extra::extract::Query;
use futures_util::{Stream, StreamExt, stream};
use serde::Deserialize;
use serfdom_agent_core::core::catalog::Incomplete;
use serfdom_agent_core::core::instance_watch::InstanceWatch;
use serfdom_agent_core::model::changes::Changes;
use serfdom_agent_core::model::selection::{
    Errors, require_known, selected_instances, selected_services, with_plans,
};
use serfdom_client::remote::services::{ChangeDocument, InstanceDocument, Selection, ServiceDocument};
use serfdom_discovery::catalog::Catalog;
use tokio::task::coop::consume_budget;
use utoipa::IntoParams;

use crate::auth::Auth;
use crate::connection::{Client, Context};
use crate::error::{ApiResult, bad_request, try_later};
use crate::events::{event_stream, probed, server_sent};
use crate::parameters::{not_empty, switch};

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct ServiceFilter {
    /// A tag that an instance must have. May be repeated.
    tag: Vec<String>,
    /// Only the local instances of each service. The value may be left out.
    #[serde(deserialize_with = "switch")]
    #[param(value_type = Option<String>, pattern = "^(true|false)?$")]
    local: bool,
}

/// List services
///
/// Returns the same document as `serf services -format=json`.
#[utoipa::path(get, path = "/v1/services", params(ServiceFilter),
    responses((status = 200, description = "The services, sorted by name.", body = [ServiceDocument])))]
pub(crate) async fn list_services(cx: Context, Query(filter): Query<ServiceFilter>) -> ApiResult {
    let selection = selection(None, filter.tag, filter.local)?;
    let catalog = catalog_with_services(&cx, &selection).await?;
    let plans = cx.core().plans();
    cx.expensive_on_thread(move || Json(with_plans(selected_services(&selection, &catalog), &plans))).await
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct InstanceFilter {
    /// A tag that an instance must have. May be repeated.
    tag: Vec<String>,
    /// `true` for the instances that service discovery publishes, `false` for the others. Default: both.
    #[serde(deserialize_with = "not_empty")]
    available: Option<bool>,
    /// Only the local instances of each service. The value may be left out.
    #[serde(deserialize_with = "switch")]
    #[param(value_type = Option<String>, pattern = "^(true|false)?$")]
    local: bool,
}

/// List the instances of a service
///
/// Returns the same document as `serf services NAME -format=json`. The status is 404 if no member has the service.
#[utoipa::path(get, path = "/v1/services/{name}",
    params(("name" = String, Path, description = "The name of the service, in any case."), InstanceFilter),
    responses((status = 200, description = "The instances, sorted by member.", body = [InstanceDocument])))]
pub(crate) async fn list_instances(
    cx: Context,
    Path(name): Path<String>,
    Query(InstanceFilter { tag, available, local }): Query<InstanceFilter>,
) -> ApiResult {
    let selection = selection(Some(name), tag, local)?;
    let catalog = catalog_with_services(&cx, &selection).await?;
    let errors = errors_for(&cx);

    let document = move || -> ApiResult<_> {
        require_known(&selection, &catalog).map_err(|error| (StatusCode::NOT_FOUND, error.to_string()))?;

        let mut instances = selected_instances(&selection, &catalog, errors);
        instances.retain(|instance| available.is_none_or(|wanted| instance.available == wanted));
        Ok(Json(instances))
    };
    cx.expensive_on_thread(document).await
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct ChangeFilter {
    /// The name of a service, which need not exist yet. Default: all services.
    name: Option<String>,
    /// A tag that an instance must have. May be repeated.
    tag: Vec<String>,
    /// Only the local instances of each service. The value may be left out.
    #[serde(deserialize_with = "switch")]
    #[param(value_type = Option<String>, pattern = "^(true|false)?$")]
    local: bool,
}

/// Stream the changes of instances
///
/// Sends server-sent events until the client disconnects or the agent exits: `added` for each current instance, then
/// `synced`, then `added`, `changed` and `removed`. A slow client skips states, but always receives the latest one.
/// Until the agent has all members and services, the stream has only comments.
#[utoipa::path(get, path = "/v1/service-changes", params(ChangeFilter), responses((status = 200,
    description = "An endless stream of changes.", body = ChangeDocument, content_type = "text/event-stream")))]
pub(crate) async fn stream_service_changes(cx: Context, Query(filter): Query<ChangeFilter>) -> ApiResult {
    let selection = selection(filter.name, filter.tag, filter.local)?;
    let live = cx.core().catalog().clone();

    let catalog = live.current().await;
    let active = cx.begin_wait().map_err(try_later)?;

    let watch = InstanceWatch::new(live, selection, errors_for(&cx));

    // The status is 200 also while the agent starts or stops: an `EventSource` does not reconnect after another one.
    let first = if watch.can_follow(&catalog) {
        watch.advance(catalog).await
    } else {
        Some((Box::new(iter::empty::<ChangeDocument>()) as Changes, watch))
    };
    let Some((current, watch)) = first else { return Ok(event_stream(stream::empty(), active)) };
    Ok(cx.api.pacer.pace(event_stream(probed(events(current, watch), cx.socket.clone()), active)))
}

fn events(current: Changes, watch: InstanceWatch) -> impl Stream<Item = sse::Event> {
    let first = stream::iter(current);
    let later = stream::unfold(watch, InstanceWatch::next).flat_map(stream::iter);

    first.chain(later).then(|change| async move {
        // The node runs between the parts of a long list.
        consume_budget().await;
        server_sent(&change.event, &change)
    })
}

/// Rejects an empty tag, which is nearly always the result of an unset variable in a script.
pub(crate) fn selection(name: Option<String>, tags: Vec<String>, local: bool) -> ApiResult<Selection> {
    if tags.iter().any(String::is_empty) {
        return Err(bad_request("'tag' is empty; give a tag of the service, or remove the parameter"));
    }

    let mut selection = Selection::new(name.filter(|name| !name.is_empty()), tags);
    selection.local = local;
    Ok(selection)
}

pub(crate) async fn catalog_with_services(client: &Client, selection: &Selection) -> ApiResult<Arc<Catalog>> {
    let catalog = client.core().catalog().with_services().await.map_err(try_later)?;
    Incomplete::check_selection(&catalog, selection).map_err(try_later)?;
    Ok(catalog)
}

/// Every host can read from a listener that has neither a token nor a loopback address.
pub(crate) fn errors_for(client: &Client) -> Errors {
    match client.auth() {
        Auth::Token(_) | Auth::Local => Errors::Included,
        Auth::ReadOnly => Errors::Omitted,
    }
}
