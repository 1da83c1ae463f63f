//! `/v1/local`: the services, the drain and the tags of the agent's own node.
//!
//! These routes take a body with any content type. A browser sends their methods for a foreign page only after a
//! preflight request, which fails.

use std::collections::BTreeMap;

use axum::Json;
use axum::body::Bytes;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum_extra::extract::Query;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serfdom::text::Decoded;
use serfdom::text::json::describe;
use serfdom::{Tags, text};
use serfdom_agent_core::core::Core;
use serfdom_agent_core::operations::agent::ChangeTags;
use serfdom_client::remote::services::{Applied, Deregister, DrainService, Register, ReportService};
use serfdom_client::remote::wire;
use serfdom_config::service_file::Definition;
use serfdom_config::{ServiceSettings, service_file};
use serfdom_discovery::health::{DRAINED, DRAINED_TAG};
use serfdom_discovery::local::replies::Changed;
use serfdom_discovery::local::state::TagChange;
use serfdom_discovery::tags;
use serfdom_support::text::logged_name;
use utoipa::{IntoParams, ToSchema};

use crate::connection::Context;
use crate::error::{ApiResult, bad_request, failed};
use crate::parameters::NoParameters;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct ServiceId {
    /// The ID of a service of this node.
    id: String,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct Registration {
    /// The ID of the service.
    id: String,
    /// A text for the operator, such as that a restart of the agent undoes the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// Register a service
///
/// It replaces a registered service with the same ID. The body needs no `id`. Only configuration files can have checks
/// with `run`. The status is 409 if the ID belongs to such a file.
#[utoipa::path(put, path = "/v1/local/services/{id}", params(ServiceId), request_body = ServiceSettings,
    responses((status = 200, description = "The node announces the service.", body = Registration)))]
pub(crate) async fn register_service(
    cx: Context,
    Path(ServiceId { id }): Path<ServiceId>,
    _: Query<NoParameters>,
    body: Bytes,
) -> ApiResult<Json<Registration>> {
    let Definition { settings, mut warnings, .. } = parse_service(&body)?;
    let settings = with_id(settings, id)?;

    let registered = cx.access().run::<Register>(settings).await.map_err(failed)?;
    warnings.extend(registered.warning);

    let warning = if warnings.is_empty() { None } else { Some(warnings.join("; ")) };
    Ok(Json(Registration { id: registered.id, warning }))
}

fn parse_service(body: &[u8]) -> ApiResult<Definition> {
    let body = text_of(body)?;
    let services = service_file::decode(&body.text);
    let services = services.map_err(|error| bad_request(format!("invalid body: line {error}")))?;

    let Ok([mut service]) = <[_; 1]>::try_from(services) else {
        return Err(bad_request("the body has several services; send one request for each"));
    };
    service.warnings.extend(body.warning().map(str::to_owned));
    Ok(service)
}

/// Gives a service the ID of its path.
fn with_id(mut settings: ServiceSettings, id: String) -> ApiResult<ServiceSettings> {
    if !settings.id.is_empty() && settings.id != id {
        let [written, id] = [&settings.id, &id].map(|id| logged_name(id.as_bytes()));
        return Err(bad_request(format!("'id' is '{written}', but the path has '{id}'; remove 'id'")));
    }
    settings.id = id;
    Ok(settings)
}

/// Deregister a service
///
/// The status is 404 if the ID is unknown, and 409 if it belongs to a configuration file.
#[utoipa::path(delete, path = "/v1/local/services/{id}", params(ServiceId),
    responses((status = 200, description = "The service is removed.", body = Registration)))]
pub(crate) async fn deregister_service(
    cx: Context,
    Path(ServiceId { id }): Path<ServiceId>,
    _: Query<NoParameters>,
) -> ApiResult<Json<Registration>> {
    let Applied { id, warning, .. } = cx.access().run::<Deregister>(id).await.map_err(failed)?;
    Ok(Json(Registration { id, warning }))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct Report {
    /// The name of one check with a `ttl`. Default: all such checks of the service.
    check: Option<String>,
    /// The error of a failing check, which all members show. A passing check has none.
    note: String,
}

/// Report that a service works
///
/// Its check with a `ttl` passes until that time ends. The status is 404 if the service is not registered.
#[utoipa::path(put, path = "/v1/local/services/{id}/pass", params(ServiceId, Report),
    responses((status = 204, description = "The check passes.")))]
pub(crate) async fn pass_check(
    cx: Context,
    Path(ServiceId { id }): Path<ServiceId>,
    Query(Report { check, note: _ }): Query<Report>,
    body: Bytes,
) -> ApiResult {
    require_empty(&body, "give 'check' in the URL")?;
    report(&cx, id, check, Ok(())).await
}

/// Report that a service does not work
///
/// Its check with a `ttl` fails until the next report. The status is 404 if the service is not registered.
#[utoipa::path(put, path = "/v1/local/services/{id}/fail", params(ServiceId, Report),
    responses((status = 204, description = "The check fails.")))]
pub(crate) async fn fail_check(
    cx: Context,
    Path(ServiceId { id }): Path<ServiceId>,
    Query(Report { check, note }): Query<Report>,
    body: Bytes,
) -> ApiResult {
    require_empty(&body, "give 'check' and 'note' in the URL")?;
    report(&cx, id, check, Err(note)).await
}

async fn report(cx: &Context, id: String, check: Option<String>, result: Result<(), String>) -> ApiResult {
    cx.access().run::<ReportService>(wire::Report { id, check, result }).await.map_err(failed)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

#[derive(Serialize, ToSchema)]
pub(crate) struct Drain {
    /// The state after the request.
    pub(crate) drained: bool,
    /// A text for the operator, such as that a restart of the agent undoes the change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) warning: Option<String>,
}

/// A body such as `{"drained": false}` would otherwise be ignored, and have the opposite effect.
const DRAIN_METHODS: &str = "PUT begins a drain, and DELETE ends it";

/// Drain one service
#[utoipa::path(put, path = "/v1/local/services/{id}/drain", params(ServiceId),
    responses((status = 200, description = "The service is drained.", body = Drain)))]
pub(crate) async fn drain_service(
    cx: Context,
    Path(ServiceId { id }): Path<ServiceId>,
    _: Query<NoParameters>,
    body: Bytes,
) -> ApiResult<Json<Drain>> {
    require_empty(&body, DRAIN_METHODS)?;
    set_service_drained(&cx, id, true).await
}

/// End the drain of one service
#[utoipa::path(delete, path = "/v1/local/services/{id}/drain", params(ServiceId),
    responses((status = 200, description = "The service is not drained, unless its node is.", body = Drain)))]
pub(crate) async fn undrain_service(
    cx: Context,
    Path(ServiceId { id }): Path<ServiceId>,
    _: Query<NoParameters>,
) -> ApiResult<Json<Drain>> {
    set_service_drained(&cx, id, false).await
}

async fn set_service_drained(cx: &Context, id: String, drained: bool) -> ApiResult<Json<Drain>> {
    let Applied { warning, .. } =
        cx.access().run::<DrainService>(wire::Drain { id, drained }).await.map_err(failed)?;
    Ok(Json(Drain { drained, warning }))
}

/// Drain the node
///
/// It has the effect of `serf drain on`.
#[utoipa::path(put, path = "/v1/local/drain",
    responses((status = 200, description = "The node is drained, with all its services.", body = Drain)))]
pub(crate) async fn drain_node(cx: Context, _: Query<NoParameters>, body: Bytes) -> ApiResult<Json<Drain>> {
    require_empty(&body, DRAIN_METHODS)?;
    let warning = apply_tags(&cx, Vec::new(), Tags::from([(DRAINED_TAG.into(), DRAINED.into())])).await?;
    Ok(Json(Drain { drained: true, warning }))
}

/// End the drain of the node
///
/// It has the effect of `serf drain off`.
#[utoipa::path(delete, path = "/v1/local/drain",
    responses((status = 200, description = "The node is not drained.", body = Drain)))]
pub(crate) async fn undrain_node(cx: Context, _: Query<NoParameters>) -> ApiResult<Json<Drain>> {
    let warning = apply_tags(&cx, vec![DRAINED_TAG.into()], Tags::new()).await?;
    Ok(Json(Drain { drained: false, warning }))
}

/// Read the tags of the node
#[utoipa::path(get, path = "/v1/local/tags",
    responses((status = 200, description = "The tags as other members see them.", body = BTreeMap<String, String>)))]
pub(crate) async fn local_tags(cx: Context, _: Query<NoParameters>) -> Json<Tags> {
    Json(announced_tags(cx.core()))
}

/// The tags to change. A text sets a tag, and `null` deletes it.
#[derive(Deserialize, ToSchema)]
struct TagChanges(BTreeMap<String, Option<String>>);

#[derive(Serialize, ToSchema)]
pub(crate) struct ChangedTags {
    /// All tags after the change.
    tags: BTreeMap<String, String>,
    /// A text for the operator, such as that a restart of the agent undoes a drain.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// Change tags of the node
///
/// Tags that the body does not name stay. All tags together are limited to 512 bytes.
#[utoipa::path(patch, path = "/v1/local/tags", request_body = TagChanges,
    responses((status = 200, description = "The node announces the tags.", body = ChangedTags)))]
pub(crate) async fn change_tags(
    cx: Context,
    _: Query<NoParameters>,
    body: Bytes,
) -> ApiResult<Json<ChangedTags>> {
    let TagChanges(changes) = parse(&body)?;

    let mut delete = Vec::new();
    let mut set = Tags::new();
    for (key, value) in changes {
        match value {
            None => delete.push(key),
            Some(_) if key.is_empty() => return Err(bad_request("the name of a tag is empty")),
            Some(value) => _ = set.insert(key, value),
        }
    }

    let warning = apply_tags(&cx, delete, set).await?;
    Ok(Json(ChangedTags { tags: announced_tags(cx.core()), warning }))
}

fn announced_tags(core: &Core) -> Tags {
    core.node().local_member().as_ref().map(tags::of).unwrap_or_default()
}

/// Returns the warning of the change.
async fn apply_tags(cx: &Context, delete: Vec<String>, set: Tags) -> ApiResult<Option<String>> {
    match cx.access().run::<ChangeTags>(TagChange { delete, set, drain_reason: None }).await {
        Ok(Changed::OtherTags) => Ok(None),
        Ok(Changed::Drain { warning }) => Ok(warning),
        Err(error) => Err(failed(error)),
    }
}

/// A body may come from a file in any of the usual encodings.
fn text_of(body: &[u8]) -> ApiResult<Decoded> {
    let decoded = text::decode(body);
    if decoded.text.trim().is_empty() {
        return Err(bad_request("the body is empty; send a JSON object"));
    }
    Ok(decoded)
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> ApiResult<T> {
    let text = text_of(body)?.text;
    serde_json::from_str(&text)
        .map_err(|error| bad_request(format!("invalid body: {}", describe(&text, &error))))
}

/// Some clients always send a body, so an empty object counts as none.
pub(crate) fn require_empty(body: &[u8], remedy: &str) -> ApiResult<()> {
    match body.trim_ascii() {
        b"" | b"{}" => Ok(()),
        _ => Err(bad_request(format!("this request takes no body; {remedy}"))),
    }
}
