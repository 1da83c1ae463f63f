//! The changes of this agent: registration, reports, maintenance and reload.

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::{MethodRouter, put};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Deserializer, Value};
use serfdom::Tags;
use serfdom_discovery::check::Outcome;
use serfdom_discovery::check::service::Origin;
use serfdom_discovery::definition::{Definition, InvalidDefinition, Json, NODE_ID, Source};
use serfdom_discovery::health::DRAINED_TAG;
use serfdom_discovery::local::error::{InvalidChange, RegistryError};
use serfdom_discovery::local::services::Services;
use serfdom_discovery::service::CheckStatus;

use super::error::{ApiError, ApiResult, bad_request, forbidden, not_found, server_error};
use super::objects::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use super::refusals::not_implemented;
use super::request::Context;
use crate::config::consul::json::{self, Rejection};
use crate::config::service::Written;
use crate::core::reload::ReloadFailure;
use crate::history::ServiceAction;
use crate::model::tokens::Need;
use crate::support::text::printable;

pub(super) fn routes() -> Router {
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
    for check in &service.checks {
        cx.access().require_check_id(&service.id, &check.id).map_err(forbidden)?;
    }
    cx.access().require_registration(&service.id, &service.name).map_err(forbidden)?;
    cx.api.remarks.log(&service.id, &remarks);

    let with_earlier_checks = move |services: &Services| {
        let mut service = service.clone();
        if !replaces
            && let Ok(Definition { source: Source::Consul(earlier), .. }) = services.registered(&service.id)
        {
            service.keep_checks_of(&earlier.decode().map_err(InvalidDefinition::from)?);
        }
        Ok(Written::Consul(service).define(Origin::Client)?)
    };
    cx.access().local().define(with_earlier_checks).await.map(drop).map_err(registry_error)
}

/// An unknown service is no error, so a client can repeat the request.
async fn deregister_service(cx: Context, Path(id): Path<String>) -> ApiResult<()> {
    let removed = match cx.access().require_service_change(ServiceAction::Deregister, &id) {
        Ok(()) => cx.access().local().deregister(&id).await,
        Err(error) => Err(error),
    };

    match removed {
        Ok(_) | Err(RegistryError::Unknown(_)) => Ok(()),
        Err(error) => Err(registry_error(error)),
    }
}

async fn missing_id() -> ApiError {
    bad_request("the path ends with '/'; add the ID of the service")
}

// Checks

async fn register_check(cx: Context, body: Bytes) -> ApiResult<()> {
    let mut remarks = Vec::new();
    let (service, check) = json::check_of_service(parse(&body)?, &mut remarks).map_err(rejection)?;
    if let Some(service) = &service {
        cx.access().require_check_id(service, &check.id).map_err(forbidden)?;
        cx.access().require_service_change(ServiceAction::Register, service).map_err(registry_error)?;
    } else {
        cx.access().require(Need::RpcAuth).map_err(forbidden)?;
    }
    cx.api.remarks.log(&check.id, &remarks);

    let with_check = move |services: &Services| {
        services.with_check(service.as_deref().unwrap_or(NODE_ID), &check.id, &Json::of(&check))
    };
    cx.access().local().define(with_check).await.map(drop).map_err(registry_error)
}

/// An unknown check is no error: clients remove the checks of a service after the service.
async fn deregister_check(cx: Context, Path(id): Path<String>) -> ApiResult<()> {
    if id == NODE_MAINTENANCE {
        return end_node_maintenance(&cx).await;
    }

    let removed = match id.strip_prefix(SERVICE_MAINTENANCE) {
        Some(service) => set_drain(&cx, service, false).await,
        None => remove_check(&cx, id).await,
    };
    match removed {
        Ok(()) | Err(RegistryError::Unknown(_) | RegistryError::UnknownCheck(_)) => Ok(()),
        Err(error) => Err(registry_error(error)),
    }
}

async fn remove_check(cx: &Context, id: String) -> Result<(), RegistryError> {
    cx.access().require_check_removal(&id)?;
    cx.access().local().define(move |services| services.without_check(&id)).await.map(drop)
}

fn report(status: CheckStatus) -> MethodRouter {
    put(move |cx: Context, Path(id): Path<String>| async move {
        let id = cx.core().local().reported_check(&id);
        cx.access().require_check(&id).map_err(report_error)?;

        let outcome = Outcome::new(status, cx.value("note").unwrap_or_default());
        cx.access().local().report_check(&id, outcome).await.map_err(report_error)
    })
}

async fn update_check(cx: Context, Path(id): Path<String>, body: Bytes) -> ApiResult<()> {
    let id = cx.core().local().reported_check(&id);
    cx.access().require_check(&id).map_err(report_error)?;

    let outcome = json::report(parse(&body)?).map_err(rejection)?;
    cx.access().local().report_check(&id, outcome).await.map_err(report_error)
}

// Maintenance

async fn set_service_maintenance(cx: Context, Path(id): Path<String>) -> ApiResult<()> {
    set_drain(&cx, &id, is_enabled(&cx)?).await.map_err(registry_error)
}

async fn set_drain(cx: &Context, id: &str, is_drained: bool) -> Result<(), RegistryError> {
    let reason = cx.value("reason").unwrap_or_default();

    cx.access().require_service_drain(id, is_drained)?;
    cx.access().local().set_drain(id, is_drained, reason).await.map(drop)
}

async fn set_node_maintenance(cx: Context) -> ApiResult<()> {
    if !is_enabled(&cx)? {
        return end_node_maintenance(&cx).await;
    }

    let changed = cx.core().local().drain_node(cx.value("reason").unwrap_or_default()).await;
    changed.map(drop).map_err(server_error)
}

async fn end_node_maintenance(cx: &Context) -> ApiResult<()> {
    cx.access().require(Need::RpcAuth).map_err(forbidden)?;

    let changed = cx.core().local().change_tags(&[DRAINED_TAG.to_owned()], Tags::new()).await;
    changed.map(drop).map_err(server_error)
}

fn is_enabled(cx: &Context) -> ApiResult<bool> {
    if cx.value("enable").is_none_or(str::is_empty) {
        return Err(bad_request("'enable' is missing; add enable=true or enable=false"));
    }
    cx.flag("enable")
}

// Reload

async fn reload(cx: Context) -> ApiResult<()> {
    cx.core().reloads().request().await.map_err(|failure| match failure {
        ReloadFailure::Unsupported => not_implemented(failure.to_string()),
        ReloadFailure::Invalid | ReloadFailure::ShuttingDown => server_error(failure),
    })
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
fn report_error(error: RegistryError) -> ApiError {
    let (RegistryError::UnknownCheck(id) | RegistryError::Invalid(InvalidChange::NoTtl(id))) = &error else {
        return registry_error(error);
    };
    let words = format!("CheckID {id:?} does not have associated TTL");

    let (status, text) = registry_error(error);
    (status, format!("{text}: {words}"))
}

fn registry_error(error: RegistryError) -> ApiError {
    match error {
        RegistryError::Invalid(_) | RegistryError::Configured(_) => bad_request(error),
        RegistryError::Refused(_) => forbidden(error),
        RegistryError::Unknown(_) | RegistryError::UnknownCheck(_) => not_found(error),
        RegistryError::NotSaved(_) | RegistryError::NotAnnounced(_) | RegistryError::ShuttingDown => {
            server_error(error)
        }
    }
}
