//! The latest changes of members, services, checks and drains, and actions such as deploys.

use axum::Json;
use axum::http::StatusCode;
use axum_extra::extract::Query;
use serde::Deserialize;
use serfdom::Name;
use serfdom_agent_core::history::document::HistoryDocument;
use serfdom_agent_core::history::{CheckErrors, Reader};
use serfdom_agent_core::model::selection::Errors;
use serfdom_config::guest::Guest;
use utoipa::IntoParams;

use crate::connection::Context;
use crate::error::{ApiResult, bad_request};
use crate::parameters::not_empty;
use crate::services::errors_for;

#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct HistoryFilter {
    /// Name of a member. The response then also has its current state. Default: all members.
    node: Option<String>,
    /// Name or ID of a service. The response then has its changes, and the failures and drains of the members that ran it.
    #[serde(default, deserialize_with = "not_empty")]
    service: Option<String>,
}

/// List the latest changes, failures and deploys
///
/// Returns the same document as `serf history -format=json`, except that the errors of checks lack the output of
/// commands. A listener that has neither a token nor a loopback address returns no errors or payloads.
/// One of the `tokens` sees no payloads, and only the keys that it may read.
#[utoipa::path(get, path = "/v1/history", params(HistoryFilter),
    responses((status = 200, description = "The changes, the oldest first.", body = HistoryDocument)))]
pub(crate) async fn history(cx: Context, Query(filter): Query<HistoryFilter>) -> ApiResult {
    if filter.service.as_deref() == Some("") {
        return Err(bad_request("'service' is empty"));
    }
    let node = filter.node.filter(|node| !node.is_empty()).map(Name::from);

    let (errors, reader) = match (errors_for(&cx), cx.access().history_reader()) {
        (Errors::Included, reader) => (CheckErrors::Announced, reader),
        (Errors::Omitted, reader @ Reader::Guest(Guest::OtherHost)) => (CheckErrors::Omitted, reader),
        (Errors::Omitted, _) => (CheckErrors::Omitted, Reader::Anonymous),
    };
    let mut of_service = None;
    if let Some(service) = filter.service {
        of_service = Some(cx.core().history_of_service(&service, errors, &reader).await);
    }

    let response = || {
        let history = match (of_service, node) {
            (Some(history), None) => Ok(history),
            (None, node) => cx.core().history(node, errors, &reader),
            (Some(of_service), node) => cx.core().history(node, errors, &reader).map(|mut history| {
                history.entries.retain(|entry| of_service.entries.contains(entry));
                history
            }),
        };
        history
            .map(|history| Json(HistoryDocument::of(&history)))
            .map_err(|error| (StatusCode::NOT_FOUND, error.to_string()))
    };
    Ok(cx.expensive(response).await)
}
