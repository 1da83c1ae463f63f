//! `/v1/members/{name}`: drains any member, sets the weights of its services, and removes it when it is gone.

use axum::Json;
use axum::body::Bytes;
use axum::extract::Path;
use axum::http::StatusCode;
use axum_extra::extract::Query;
use serde::{Deserialize, Serialize};
use serfdom::{Name, Status};
use serfdom_agent_core::core::Removal;
use serfdom_agent_core::operations::agent::ForceLeave;
use serfdom_client::remote::maintenance::{DrainMember, ErrorKind, MaintenanceError, SetWeight};
use serfdom_client::remote::wire::{MaintenanceCall, MemberDrain, MemberWeight};
use serfdom_support::text::quote;
use utoipa::{IntoParams, ToSchema};

use crate::connection::Context;
use crate::error::{ApiError, ApiResult, bad_request, failed};
use crate::local::{Drain, require_empty};
use crate::parameters::{not_empty, switch};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(crate) struct MemberName {
    /// The name of a member.
    name: String,
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct DrainParameters {
    /// The ID of one service of the member. Default: the member, with all its services.
    #[serde(deserialize_with = "not_empty")]
    service: Option<String>,
    /// Why the drain begins, in at most 200 bytes. All members show it. The end of a drain stores none.
    reason: String,
    /// Drain even if a service then falls below its minimum. The value may be left out. The end of a drain ignores it.
    #[serde(deserialize_with = "switch")]
    #[param(value_type = Option<String>, pattern = "^(true|false)?$")]
    allow_outage: bool,
}

/// Drain a member or one of its services
///
/// The member stores the drain, with the reason and the name of this node. The status is 403 if the member has
/// `disable_remote_maintenance`, 404 if the member or the service is unknown, 409 if the drain of another member would
/// take a service below its minimum, 501 if its program has no remote drains, and 503 if it is not alive or does not
/// answer.
#[utoipa::path(put, path = "/v1/members/{name}/drain", params(MemberName, DrainParameters),
    responses((status = 200, description = "The member or its service is drained.", body = Drain)))]
pub(crate) async fn drain_member(
    cx: Context,
    Path(MemberName { name }): Path<MemberName>,
    Query(DrainParameters { service, reason, allow_outage }): Query<DrainParameters>,
    body: Bytes,
) -> ApiResult<Json<Drain>> {
    require_empty(&body, BODY_REMEDY)?;
    apply(&cx, &name, MemberDrain { service, drained: true, reason, allow_outage }).await
}

/// End the drain of a member or of one of its services
///
/// The errors are those of `PUT`.
#[utoipa::path(delete, path = "/v1/members/{name}/drain", params(MemberName, DrainParameters),
    responses((status = 200, description = "The drain has ended.", body = Drain)))]
pub(crate) async fn undrain_member(
    cx: Context,
    Path(MemberName { name }): Path<MemberName>,
    Query(DrainParameters { service, reason, allow_outage }): Query<DrainParameters>,
    body: Bytes,
) -> ApiResult<Json<Drain>> {
    require_empty(&body, BODY_REMEDY)?;
    apply(&cx, &name, MemberDrain { service, drained: false, reason, allow_outage }).await
}

/// A service in a body would otherwise be ignored, and the request would change the whole member.
const BODY_REMEDY: &str = "give 'service' and 'reason' in the URL";

async fn apply(cx: &Context, member: &str, drain: MemberDrain) -> ApiResult<Json<Drain>> {
    let drained = drain.drained;
    let call = MaintenanceCall { member: Some(member.to_owned()), body: drain };
    let warning = cx.access().run::<DrainMember>(call).await.map_err(failed)?.map_err(api_error)?;
    Ok(Json(Drain { drained, warning }))
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct WeightParameters {
    /// The ID of one service of the member.
    service: String,
    /// The share of the traffic, relative to the other instances. 0 takes the instance out of rotation.
    #[param(maximum = 65535)]
    weight: u16,
    /// Set the weight 0 even if the service then falls below its minimum. The value may be left out.
    #[serde(default, deserialize_with = "switch")]
    #[param(value_type = Option<String>, pattern = "^(true|false)?$")]
    allow_outage: bool,
}

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct ResetParameters {
    /// The ID of one service of the member.
    service: String,
}

/// The weight of an instance after a change.
#[derive(Serialize, ToSchema)]
pub(crate) struct InstanceWeight {
    /// The weight that the instance has now.
    weight: u16,
    /// Why a restart undoes the change, if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// Set the weight of an instance
///
/// The weight overrides the one in the service's definition until you reset it. The errors are the same as for a drain.
#[utoipa::path(put, path = "/v1/members/{name}/weight", params(MemberName, WeightParameters),
    responses((status = 200, description = "The instance has the weight.", body = InstanceWeight)))]
pub(crate) async fn set_weight(
    cx: Context,
    Path(MemberName { name }): Path<MemberName>,
    Query(WeightParameters { service, weight, allow_outage }): Query<WeightParameters>,
    body: Bytes,
) -> ApiResult<Json<InstanceWeight>> {
    require_empty(&body, "give 'service' and 'weight' in the URL")?;
    apply_weight(&cx, name, MemberWeight { service, weight: Some(weight), allow_outage }).await
}

/// Reset the weight of an instance
///
/// The instance goes back to the weight in its definition. The errors are the same as for a drain.
#[utoipa::path(delete, path = "/v1/members/{name}/weight", params(MemberName, ResetParameters),
    responses((status = 200, description = "The instance has its own weight again.", body = InstanceWeight)))]
pub(crate) async fn reset_weight(
    cx: Context,
    Path(MemberName { name }): Path<MemberName>,
    Query(ResetParameters { service }): Query<ResetParameters>,
    body: Bytes,
) -> ApiResult<Json<InstanceWeight>> {
    require_empty(&body, "give 'service' in the URL")?;
    apply_weight(&cx, name, MemberWeight { service, weight: None, allow_outage: false }).await
}

async fn apply_weight(cx: &Context, member: String, change: MemberWeight) -> ApiResult<Json<InstanceWeight>> {
    if change.service.is_empty() {
        return Err(bad_request("'service' is empty; give the ID of one service of the member"));
    }

    let call = MaintenanceCall { member: Some(member), body: change };
    let applied = cx.access().run::<SetWeight>(call).await.map_err(failed)?.map_err(api_error)?;
    Ok(Json(InstanceWeight { weight: applied.weight, warning: applied.warning }))
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct RemovalParameters {
    /// Also remove the member from the member list right away. The value may be left out.
    #[serde(deserialize_with = "switch")]
    #[param(value_type = Option<String>, pattern = "^(true|false)?$")]
    prune: bool,
}

/// Remove a member that is gone for good
///
/// Like `serf force-leave`, this marks the member as left, so the others stop waiting for it. The status is 404 if the
/// member is unknown, and 409 if it is alive or still leaving.
#[utoipa::path(delete, path = "/v1/members/{name}", params(MemberName, RemovalParameters),
    responses((status = 204, description = "The member has left.")))]
pub(crate) async fn remove_member(
    cx: Context,
    Path(MemberName { name }): Path<MemberName>,
    Query(RemovalParameters { prune }): Query<RemovalParameters>,
    body: Bytes,
) -> ApiResult<StatusCode> {
    require_empty(&body, "give 'prune' in the URL")?;
    let name = Name::from(name);
    require_gone(&cx, &name)?;

    let removal = if prune { Removal::Prune } else { Removal::Keep };
    cx.access().run::<ForceLeave>((name, removal)).await.map_err(failed)?;
    Ok(StatusCode::NO_CONTENT)
}

/// A running member would drop out of rotation for a moment, and then come back.
fn require_gone(cx: &Context, name: &Name) -> ApiResult<()> {
    let node = cx.core().node();
    let quoted = quote(name.as_bytes());

    match node.member(name).map(|member| member.status) {
        Some(Status::Failed | Status::Left) => Ok(()),
        Some(status) => {
            let remedy = "stop its agent, and wait until it is listed as failed or left";
            Err((StatusCode::CONFLICT, format!("the member {quoted} is {status}; {remedy}")))
        }
        // After a restart, the agent can wait for a member that it no longer lists.
        None if node.absent_members().contains(name) || cx.core().has_departed(name) => Ok(()),
        None => {
            Err((StatusCode::NOT_FOUND, format!("unknown member {quoted}; GET /v1/members lists the names")))
        }
    }
}

fn api_error(error: MaintenanceError) -> ApiError {
    let status = match error.kind {
        ErrorKind::Invalid => StatusCode::BAD_REQUEST,
        ErrorKind::Disabled => StatusCode::FORBIDDEN,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Unsupported => StatusCode::NOT_IMPLEMENTED,
        ErrorKind::Gone | ErrorKind::Unanswered => StatusCode::SERVICE_UNAVAILABLE,
        ErrorKind::NotSaved => StatusCode::INSUFFICIENT_STORAGE,
        ErrorKind::BelowMinimum => {
            return (StatusCode::CONFLICT, format!("{error}, or add the parameter 'allow_outage'"));
        }
        _ => StatusCode::CONFLICT,
    };
    (status, error.message)
}
