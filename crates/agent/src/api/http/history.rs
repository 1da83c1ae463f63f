//! The latest changes of members, services, checks and drains.

use axum::{Json, http::StatusCode};
use axum_extra::extract::Query;
use serde::Deserialize;
use serfdom::Name;
use utoipa::IntoParams;

use super::connection::Context;
use super::error::ApiResult;
use super::services::errors_for;
use crate::history::CheckErrors;
use crate::history::document::HistoryDocument;
use crate::model::selection::Errors;

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct HistoryFilter {
    /// Name of a member. The response then also has its current state. Default: all members.
    node: Option<String>,
}

/// List the latest changes of members, services, checks and drains
///
/// Returns the same document as `serf history -format=json`, except that the errors of checks lack the output of
/// commands. A listener that has neither a token nor a loopback address returns no errors.
#[utoipa::path(get, path = "/v1/history", params(HistoryFilter),
    responses((status = 200, description = "The changes, the oldest first.", body = HistoryDocument)))]
pub(super) async fn history(cx: Context, Query(filter): Query<HistoryFilter>) -> ApiResult {
    let node = filter.node.filter(|node| !node.is_empty()).map(Name::from);

    let errors = match errors_for(&cx) {
        Errors::Included => CheckErrors::Announced,
        Errors::Omitted => CheckErrors::Omitted,
    };
    let response = || match cx.core().history(node, errors) {
        Ok(history) => Ok(Json(HistoryDocument::of(&history))),
        Err(error) => Err((StatusCode::NOT_FOUND, error.to_string())),
    };
    Ok(cx.expensive(response).await)
}
