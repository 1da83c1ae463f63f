//! `/v1/members/{name}/drain`: the drain of any member, or of one of its services.

use axum::body::Bytes;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::put;
use axum::{Json, Router};
use axum_extra::extract::Query;
use serde::Deserialize;
use serfdom_client::remote::maintenance::{DrainMember, ErrorKind, MaintenanceError};
use serfdom_client::remote::wire::{MaintenanceCall, MemberDrain};
use utoipa::IntoParams;

use crate::connection::Context;
use crate::error::{ApiError, ApiResult, failed};
use crate::local::{Drain, require_empty};
use crate::parameters::not_empty;

pub(crate) fn routes() -> Router {
    Router::new().route("/v1/members/{name}/drain", put(drain_member).delete(undrain_member))
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct MemberName {
    /// The name of a member.
    name: String,
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
struct DrainParameters {
    /// The ID of one service of the member. Default: the member, with all its services.
    #[serde(deserialize_with = "not_empty")]
    service: Option<String>,
    /// Why the drain begins, in at most 200 bytes. All members show it. The end of a drain stores none.
    reason: String,
}

/// Drain a member or one of its services
///
/// The member stores the drain, with the reason and the name of this node. The status is 403 if the member has
/// `disable_remote_maintenance`, 404 if the member or the service is unknown, 501 if its program has no remote drains,
/// and 503 if it is not alive or does not answer.
#[utoipa::path(put, path = "/v1/members/{name}/drain", params(MemberName, DrainParameters),
    responses((status = 200, description = "The member or its service is drained.", body = Drain)))]
async fn drain_member(
    cx: Context,
    Path(MemberName { name }): Path<MemberName>,
    Query(DrainParameters { service, reason }): Query<DrainParameters>,
    body: Bytes,
) -> ApiResult<Json<Drain>> {
    require_empty(&body, BODY_REMEDY)?;
    apply(&cx, &name, MemberDrain { service, drained: true, reason }).await
}

/// End the drain of a member or of one of its services
///
/// The errors are those of `PUT`.
#[utoipa::path(delete, path = "/v1/members/{name}/drain", params(MemberName, DrainParameters),
    responses((status = 200, description = "The drain has ended.", body = Drain)))]
async fn undrain_member(
    cx: Context,
    Path(MemberName { name }): Path<MemberName>,
    Query(DrainParameters { service, reason }): Query<DrainParameters>,
    body: Bytes,
) -> ApiResult<Json<Drain>> {
    require_empty(&body, BODY_REMEDY)?;
    apply(&cx, &name, MemberDrain { service, drained: false, reason }).await
}

/// A service in a body would otherwise be ignored, and the request would change the whole member.
const BODY_REMEDY: &str = "give 'service' and 'reason' in the URL";

async fn apply(cx: &Context, member: &str, drain: MemberDrain) -> ApiResult<Json<Drain>> {
    let drained = drain.drained;
    let call = MaintenanceCall { member: Some(member.to_owned()), body: drain };
    let warning = cx.access().run::<DrainMember>(call).await.map_err(failed)?.map_err(api_error)?;
    Ok(Json(Drain { drained, warning }))
}

fn api_error(error: MaintenanceError) -> ApiError {
    let status = match error.kind {
        ErrorKind::Invalid => StatusCode::BAD_REQUEST,
        ErrorKind::Disabled => StatusCode::FORBIDDEN,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Unsupported => StatusCode::NOT_IMPLEMENTED,
        ErrorKind::Gone | ErrorKind::Unanswered => StatusCode::SERVICE_UNAVAILABLE,
        ErrorKind::NotSaved => StatusCode::INSUFFICIENT_STORAGE,
        _ => StatusCode::CONFLICT,
    };
    (status, error.message)
}
