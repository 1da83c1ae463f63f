//! The services and checks of this agent: registration, reports and maintenance.

use std::collections::BTreeMap;

use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::{MethodRouter, get, put};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Deserializer, Value};
use serfdom::Tags;

use super::error::{ApiError, ApiResult, bad_request, forbidden, not_found, server_error};
use super::filter::{Filter, shapes};
use super::objects::{ServiceObject, node_checks, service_checks};
use super::request::Context;
use crate::checks::outcome::Outcome;
use crate::checks::service::Origin;
use crate::config::consul::definition::ConsulService;
use crate::config::consul::json::{self, Rejection};
use crate::config::service::{Definition, Written};
use crate::core::local::error::{InvalidChange, RegistryError};
use crate::core::local::services::Services;
use crate::history::ServiceAction;
use crate::model::health::DRAINED_TAG;
use crate::model::node::Node;
use crate::model::service::CheckStatus;
use crate::support::text::printable;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/v1/agent/services", get(list_services))
        .route("/v1/agent/service/{id}", get(show_service))
        .route("/v1/agent/service/register", put(register_service))
        .route("/v1/agent/service/deregister/{*id}", put(deregister_service))
        .route("/v1/agent/service/maintenance/{*id}", put(set_service_maintenance))
        .route("/v1/agent/maintenance", put(set_node_maintenance))
        .route("/v1/agent/checks", get(list_checks))
        .route("/v1/agent/check/register", put(register_check))
        .route("/v1/agent/check/deregister/{*id}", put(deregister_check))
        .route("/v1/agent/check/pass/{*id}", report(CheckStatus::Passing))
        .route("/v1/agent/check/warn/{*id}", report(CheckStatus::Warning))
        .route("/v1/agent/check/fail/{*id}", report(CheckStatus::Failing))
        .route("/v1/agent/check/update/{*id}", put(update_check))
}

// Reads

async fn list_services(cx: Context) -> ApiResult {
    let node = local_node(&cx)?;
    let services = node.services.iter().map(|service| (service.id.as_str(), ServiceObject::local(service)));
    let filter = Filter::of(&cx, shapes::SERVICE)?;
    Ok(cx.json(&BTreeMap::from_iter(services.filter(|(_, object)| filter.matches(|| object)))))
}

async fn show_service(cx: Context, Path(id): Path<String>) -> ApiResult {
    // An immediate answer would make the client ask without a pause.
    if cx.value("hash").is_some_and(|hash| !hash.is_empty()) {
        let text = "Serfdom does not block on 'hash'; remove it, or watch /v1/health/service/NAME";
        return Err((StatusCode::NOT_IMPLEMENTED, text.to_owned()));
    }

    if let Some(service) = cx.core().local().service(&id) {
        return Ok(cx.json(&ServiceObject::single(&service)));
    }

    // The tags of the member may describe it.
    let node = local_node(&cx)?;
    match node.services.iter().find(|service| service.id == id) {
        Some(service) => Ok(cx.json(&ServiceObject::single(service))),
        None => Err(registry_error(RegistryError::Unknown(id))),
    }
}

async fn list_checks(cx: Context) -> ApiResult {
    let node = local_node(&cx)?;
    let mut checks = node_checks(&node, cx.errors());
    for service in &node.services {
        checks.extend(service_checks(&node.name, service, cx.errors()));
    }

    let checks = Filter::of(&cx, shapes::CHECK)?.select(checks);
    let by_id: BTreeMap<&str, _> = checks.iter().map(|check| (&*check.check_id, check)).collect();
    Ok(cx.json(&by_id))
}

/// This node with all changes so far. Unlike the catalog, it does not wait for a join.
fn local_node(cx: &Context) -> ApiResult<Node> {
    let node = cx.core().node().local_member().as_ref().and_then(Node::of);
    let node = node.ok_or_else(|| server_error("this node is not running"))?;
    Ok(node.with_announcement(cx.core().local().announcement()))
}

// Services

async fn register_service(cx: Context, body: Bytes) -> ApiResult<()> {
    // As in Consul, an unknown word counts as false.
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
        if !replaces && let Ok(earlier) = registered(services, &service.id) {
            service.keep_checks_of(earlier);
        }
        definition(service)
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

/// A service that a client has registered through this API.
fn registered<'a>(services: &'a Services, id: &str) -> Result<&'a ConsulService, RegistryError> {
    match &services.registered(id)?.written {
        Written::Consul(service) => Ok(service),
        Written::Native(_) => Err(InvalidChange::OtherFormat(id.to_owned()).into()),
    }
}

fn definition(service: ConsulService) -> Result<Definition, RegistryError> {
    Ok(Definition::new(Written::Consul(service), Origin::Client)?)
}

// Checks

async fn register_check(cx: Context, body: Bytes) -> ApiResult<()> {
    let mut remarks = Vec::new();
    let (service, check) = json::check_of_service(parse(&body)?, &mut remarks).map_err(rejection)?;
    let service = service.ok_or_else(|| rejection(json::Unsupported::NodeCheck.into()))?;
    cx.access().require_check_id(&service, &check.id).map_err(forbidden)?;
    cx.access().require_service_change(ServiceAction::Register, &service).map_err(registry_error)?;
    cx.api.remarks.log(&check.id, &remarks);

    let with_check = move |services: &Services| {
        let mut service = registered(services, &service)?.clone();
        service.set_check(check.clone());
        definition(service)
    };
    cx.access().local().define(with_check).await.map(drop).map_err(registry_error)
}

/// An unknown check is no error: clients remove the checks of a service after the service.
async fn deregister_check(cx: Context, Path(id): Path<String>) -> ApiResult<()> {
    match cx.access().require_check_removal(&id) {
        Ok(()) => {}
        Err(RegistryError::UnknownCheck(_)) => return Ok(()),
        Err(error) => return Err(registry_error(error)),
    }

    let without_check = move |services: &Services| {
        let (service, index) = services.find_check(&id)?;
        let mut service = registered(services, &service)?.clone();
        service.checks.remove(index);
        definition(service)
    };

    match cx.access().local().define(without_check).await {
        Ok(_) | Err(RegistryError::UnknownCheck(_)) => Ok(()),
        Err(error) => Err(registry_error(error)),
    }
}

fn report(status: CheckStatus) -> MethodRouter {
    put(move |cx: Context, Path(id): Path<String>| async move {
        cx.access().require_check(&id).map_err(registry_error)?;

        let outcome = Outcome::new(status, cx.value("note").unwrap_or_default());
        cx.access().local().report_check(&id, outcome).await.map_err(registry_error)
    })
}

async fn update_check(cx: Context, Path(id): Path<String>, body: Bytes) -> ApiResult<()> {
    cx.access().require_check(&id).map_err(registry_error)?;

    let outcome = json::report(parse(&body)?).map_err(rejection)?;
    cx.access().local().report_check(&id, outcome).await.map_err(registry_error)
}

// Maintenance

async fn set_service_maintenance(cx: Context, Path(id): Path<String>) -> ApiResult<()> {
    let is_enabled = is_enabled(&cx)?;
    let reason = cx.value("reason").unwrap_or_default();

    cx.access().require_service_drain(&id, is_enabled).map_err(registry_error)?;
    let changed = cx.access().local().set_drain(&id, is_enabled, reason).await;
    changed.map(drop).map_err(registry_error)
}

async fn set_node_maintenance(cx: Context) -> ApiResult<()> {
    let node = cx.core().local();
    let changed = if is_enabled(&cx)? {
        node.drain_node(cx.value("reason").unwrap_or_default()).await
    } else {
        node.change_tags(&[DRAINED_TAG.to_owned()], Tags::new()).await
    };
    changed.map(drop).map_err(server_error)
}

fn is_enabled(cx: &Context) -> ApiResult<bool> {
    if cx.value("enable").is_none_or(str::is_empty) {
        return Err(bad_request("'enable' is missing; add enable=true or enable=false"));
    }
    cx.flag("enable")
}

// Bodies and errors

/// As in Consul, bytes after the first value are ignored.
fn parse(body: &[u8]) -> ApiResult<Value> {
    let text = serfdom::text::decode(body).text;
    Value::deserialize(&mut Deserializer::from_str(&text)).map_err(|error| {
        bad_request(format!("the body is not valid JSON: {}", printable(&error.to_string())))
    })
}

fn rejection(rejection: Rejection) -> ApiError {
    match rejection {
        Rejection::Unsupported(_) => (StatusCode::NOT_IMPLEMENTED, rejection.to_string()),
        _ => bad_request(rejection),
    }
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
