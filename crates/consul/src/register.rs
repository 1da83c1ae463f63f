//! The changes of this agent: registration, reports, maintenance and reload.

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::{MethodRouter, put};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Deserializer, Value};
use serfdom_agent_core::core::reload::ReloadFailure;
use serfdom_agent_core::operations::agent::{ChangeTags, Reload};
use serfdom_agent_core::operations::error::Failure;
use serfdom_agent_core::operations::local::{
    AddCheck, DrainWithReason, RegisterConsulService, RemoveCheck, ReportCheck,
};
use serfdom_client::remote::services::Deregister;
use serfdom_client::remote::wire::Drain;
use serfdom_config::consul::json;
use serfdom_config::consul::json::Rejection;
use serfdom_discovery::check::Outcome;
use serfdom_discovery::local::error::{InvalidChange, RegistryError};
use serfdom_discovery::local::state::TagChange;
use serfdom_discovery::service::CheckStatus;
use serfdom_support::text::printable;

use crate::error::{ApiError, ApiResult, bad_request, failed};
use crate::objects::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use crate::refusals::not_implemented;
use crate::request::Context;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/v1/agent/service/register", put(register_service))
        .route("/v1/agent/service/deregister/", put(missing_id))
        .route("/v1/agent/service/deregister/{*id}", put(deregister_service))
        .route("/v1/agent/service/maintenance/", put(missing_id))
        .route("/v1/agent/service/maintenance/{*id}", put(set_service_maintenance))
        .route("/v1/agent/maintenance", put(set_node_maintenance))
        .route("/v1/agent/reload", put(reload))
        .route("/v1/agent/check/register", put(register_check))
        .route("/v1/agent/check/deregister/{*id}", put(deregister_check))
        .route("/v1/agent/check/pass/{*id}", report(CheckStatus::Passing))
        .route("/v1/agent/check/warn/{*id}", report(CheckStatus::Warning))
        .route("/v1/agent/check/fail/{*id}", report(CheckStatus::Failing))
        .route("/v1/agent/check/update/{*id}", put(update_check))
}

// Services

async fn register_service(cx: Context, body: Bytes) -> ApiResult<()> {
    // As in Consul, any other word counts as false.
    let replaces = cx.flag("replace-existing-checks").unwrap_or_default();
    let mut remarks = Vec::new();
    let service = json::service(parse(&body)?, &mut remarks).map_err(rejection)?;

    let id = service.id.clone();
    cx.access().run::<RegisterConsulService>((service, replaces)).await.map_err(failed)?;
    cx.api.remarks.log(&id, &remarks);
    Ok(())
}

/// An unknown service is no error, so a client can repeat the request.
async fn deregister_service(cx: Context, Path(id): Path<String>) -> ApiResult<()> {
    match cx.access().run::<Deregister>(id).await {
        Ok(_) | Err(Failure::Registry(RegistryError::Unknown(_))) => Ok(()),
        Err(error) => Err(failed(error)),
    }
}

async fn missing_id() -> ApiError {
    bad_request("the path ends with '/'; add the ID of the service")
}

// Checks

async fn register_check(cx: Context, body: Bytes) -> ApiResult<()> {
    let mut remarks = Vec::new();
    let (service, check) = json::check_of_service(parse(&body)?, &mut remarks).map_err(rejection)?;

    let id = check.id.clone();
    cx.access().run::<AddCheck>((service, check)).await.map_err(failed)?;
    cx.api.remarks.log(&id, &remarks);
    Ok(())
}

/// An unknown check is no error: clients remove the checks of a service after the service.
async fn deregister_check(cx: Context, Path(id): Path<String>) -> ApiResult<()> {
    if id == NODE_MAINTENANCE {
        return end_node_maintenance(&cx).await;
    }

    let removed = match id.strip_prefix(SERVICE_MAINTENANCE) {
        Some(service) => set_drain(&cx, service, false).await,
        None => cx.access().run::<RemoveCheck>(id).await,
    };
    match removed {
        Ok(()) | Err(Failure::Registry(RegistryError::Unknown(_) | RegistryError::UnknownCheck(_))) => Ok(()),
        Err(error) => Err(failed(error)),
    }
}

fn report(status: CheckStatus) -> MethodRouter {
    put(move |cx: Context, Path(id): Path<String>| async move {
        let id = cx.core().local().reported_check(&id);

        let outcome = Outcome::new(status, cx.value("note").unwrap_or_default());
        cx.access().run::<ReportCheck>((id, outcome)).await.map_err(report_error)
    })
}

async fn update_check(cx: Context, Path(id): Path<String>, body: Bytes) -> ApiResult<()> {
    let id = cx.core().local().reported_check(&id);

    let outcome = json::report(parse(&body)?).map_err(rejection)?;
    cx.access().run::<ReportCheck>((id, outcome)).await.map_err(report_error)
}

// Maintenance

async fn set_service_maintenance(cx: Context, Path(id): Path<String>) -> ApiResult<()> {
    set_drain(&cx, &id, is_enabled(&cx)?).await.map_err(failed)
}

async fn set_drain(cx: &Context, id: &str, is_drained: bool) -> Result<(), Failure> {
    let reason = cx.value("reason").unwrap_or_default();

    cx.access()
        .run::<DrainWithReason>((Drain { id: id.to_owned(), drained: is_drained }, reason.to_owned()))
        .await
}

async fn set_node_maintenance(cx: Context) -> ApiResult<()> {
    if !is_enabled(&cx)? {
        return end_node_maintenance(&cx).await;
    }

    let changed =
        cx.access().run::<ChangeTags>(TagChange::drain(cx.value("reason").unwrap_or_default())).await;
    changed.map(drop).map_err(failed)
}

async fn end_node_maintenance(cx: &Context) -> ApiResult<()> {
    let changed = cx.access().run::<ChangeTags>(TagChange::end_of_drain()).await;
    changed.map(drop).map_err(failed)
}

fn is_enabled(cx: &Context) -> ApiResult<bool> {
    if cx.value("enable").is_none_or(str::is_empty) {
        return Err(bad_request("'enable' is missing; add enable=true or enable=false"));
    }
    cx.flag("enable")
}

// Reload

async fn reload(cx: Context) -> ApiResult<()> {
    let report = cx.access().run::<Reload>(None).await.map_err(|failure| match failure {
        Failure::Reload(ReloadFailure::Unsupported) => not_implemented(failure.to_string()),
        other => failed(other),
    })?;
    if report.is_some_and(|report| report.errors.is_empty()) {
        Ok(())
    } else {
        Err(failed(ReloadFailure::Invalid.into()))
    }
}

// Bodies and errors

/// As in Consul, bytes after the first value are ignored.
fn parse(body: &[u8]) -> ApiResult<Value> {
    let text = serfdom::text::decode(body).text;
    Value::deserialize(&mut Deserializer::from_str(&text)).map_err(|error| {
        bad_request(format!(
            "the body is not valid JSON: {}",
            printable(&serfdom::text::json::describe(&text, &error))
        ))
    })
}

fn rejection(rejection: Rejection) -> ApiError {
    match rejection {
        Rejection::Unsupported(_) => (StatusCode::NOT_IMPLEMENTED, rejection.to_string()),
        _ => bad_request(rejection),
    }
}

/// Clients look for Consul's words to learn that they must register again.
fn report_error(error: Failure) -> ApiError {
    let Failure::Registry(RegistryError::UnknownCheck(id) | RegistryError::Invalid(InvalidChange::NoTtl(id))) =
        &error
    else {
        return failed(error);
    };
    let words = format!("CheckID {id:?} does not have associated TTL");

    let (status, text) = failed(error);
    (status, format!("{text}: {words}"))
}
