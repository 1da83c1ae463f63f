//! Keeps `openapi.json`, the attributes of the handlers and the router in step.

use std::collections::BTreeSet;
use std::{env, fs};

use axum::body::Body;
use axum::http::{Method, Request, StatusCode};
use serde::Serialize;
use serde_json::ser::{PrettyFormatter, Serializer};
use serde_json::{Value, json};
use tower_service::Service as _;
use utoipa::OpenApi;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{Content, Deprecated, Ref, ResponseBuilder};

use crate::error::ErrorDocument;
use crate::routes::{OPENAPI, router};
use crate::{
    deprecated, events, history, local, maintenance, members, problems, queries, service_discovery, services,
    status, value_changes, values,
};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src");
const UPDATE: &str = "WRITE_DOCS=1 cargo test -p serfdom-http --lib openapi";
const DEPRECATED: [&str; 3] = ["/v1/event", "/v1/query", "/v1/stats"];

#[derive(OpenApi)]
#[openapi(components(schemas(ErrorDocument)), security(("token" = []), ()), info(
    title = "Serf agent",
    version = "1",
    description = "Members, services, shared values, events, queries and metrics of one agent. If `rpc_auth` is \
                   set, all paths except `/healthz`, `/readyz` and `/v1/openapi.json` require it as a bearer token. \
                   One of `tokens` can replace it; a request beyond its rights gets the status 403."
), paths(
    deprecated::deprecated_event,
    deprecated::deprecated_query,
    deprecated::deprecated_stats,
    events::stream_events,
    events::fire_event,
    history::history,
    local::register_service,
    local::deregister_service,
    local::pass_check,
    local::fail_check,
    local::drain_service,
    local::undrain_service,
    local::drain_node,
    local::undrain_node,
    local::local_tags,
    local::change_tags,
    maintenance::drain_member,
    maintenance::undrain_member,
    maintenance::set_weight,
    maintenance::reset_weight,
    maintenance::remove_member,
    members::members,
    members::coordinates,
    members::rtt,
    problems::list_problems,
    queries::send_query,
    service_discovery::render,
    service_discovery::prometheus::prometheus_targets,
    service_discovery::traefik::traefik_services,
    services::list_services,
    services::list_instances,
    services::stream_service_changes,
    status::info,
    status::summary,
    status::scrape_metrics,
    status::health,
    status::ready,
    value_changes::stream_value_changes,
    values::list_values,
    values::get_value,
    values::value_history,
    values::revert_value,
    values::put_value,
    values::delete_value,
))]
struct Description;

fn document() -> Value {
    let mut document = Description::openapi();

    let token = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
    document.components.get_or_insert_default().add_security_scheme("token", token);

    let error = Content::new(Some(Ref::from_schema_name("Error")));
    let error = ResponseBuilder::new().description("An error.").content("application/json", error).build();
    for (path, item) in &mut document.paths.paths {
        let operations = [&mut item.get, &mut item.post, &mut item.put, &mut item.patch, &mut item.delete];
        for operation in operations.into_iter().flatten() {
            // The names of our modules would become those of generated clients.
            operation.tags = None;
            operation.responses.responses.insert("default".to_owned(), error.clone().into());
            if DEPRECATED.contains(&path.as_str()) {
                operation.deprecated = Some(Deprecated::True);
            }
        }
    }

    let mut document = serde_json::to_value(document).expect("string keys");
    for operations in document["paths"].as_object_mut().expect("paths").values_mut() {
        for operation in operations.as_object_mut().expect("operations").values_mut() {
            let parameters = operation.get_mut("parameters").and_then(Value::as_array_mut);
            parameters.into_iter().flatten().for_each(forbid_empty_text);
        }
    }

    for (pointer, keyword, value) in further_rules() {
        document.pointer_mut(pointer).expect(pointer)[keyword] = value;
    }
    for name in ["ServiceSettings", "CheckSettings"] {
        allow_null(&mut document["components"]["schemas"][name]);
    }
    document
}

/// As in a file, `null` in a service or a check means "not set".
fn allow_null(schema: &mut Value) {
    let required = schema["required"].as_array().cloned().unwrap_or_default();
    let widen = |value: &mut Value| {
        if value["type"].is_string() {
            value["type"] = json!([value["type"], "null"]);
        }
    };

    for (key, property) in schema["properties"].as_object_mut().expect("properties") {
        if !required.contains(&json!(key)) {
            widen(property);
        }
        if let Some(values) = property.get_mut("additionalProperties") {
            widen(values);
        }
    }
}

/// The rules of handlers that the attributes lack: the place in the document, a keyword, and its value.
fn further_rules() -> [(&'static str, &'static str, Value); 5] {
    [
        ("/paths/~1v1~1members/get/parameters/2/schema/items", "pattern", json!("^[^=]+=")),
        ("/components/schemas/TagChanges", "patternProperties", json!({"^$": {"type": "null"}})),
        ("/components/schemas/ServiceSettings/properties/name", "minLength", json!(1)),
        ("/components/schemas/ServiceSettings/properties/tags/items", "minLength", json!(1)),
        ("/components/schemas/ServiceSettings/properties/meta/propertyNames", "minLength", json!(1)),
    ]
}

/// The rules that hold for all routes.
fn forbid_empty_text(parameter: &mut Value) {
    if parameter["in"] == "path" || parameter["name"] == "service" {
        parameter["schema"]["minLength"] = 1.into();
    } else if parameter["name"] == "tag" {
        parameter["schema"]["items"]["minLength"] = 1.into();
    }
}

/// The method and the route of each operation of the document.
pub(crate) fn operations() -> Vec<(Method, String)> {
    let document: Value = serde_json::from_str(OPENAPI).expect("JSON");

    let mut all = Vec::new();
    for (path, operations) in document["paths"].as_object().expect("paths") {
        // OpenAPI has no syntax for a parameter with slashes.
        let route = path.replace("{key}", "{*key}");
        for method in operations.as_object().expect("operations").keys() {
            all.push((method.to_uppercase().parse().expect("a method"), route.clone()));
        }
    }
    all
}

#[test]
fn file_has_the_attributes_of_the_handlers() {
    let mut current = Vec::new();
    let mut output = Serializer::with_formatter(&mut current, PrettyFormatter::with_indent(b"\t"));
    document().serialize(&mut output).expect("string keys");
    current.push(b'\n');

    if env::var_os("WRITE_DOCS").is_some() {
        fs::write(format!("{FOLDER}/openapi.json"), current).expect("a writable file");
    } else {
        assert!(OPENAPI.as_bytes() == current, "openapi.json is stale: {UPDATE}");
    }
}

/// A router cannot list its routes, so this reads the source.
#[tokio::test]
async fn router_has_the_operations_of_the_document() {
    let mut in_source = BTreeSet::new();
    for file in ["routes", "local", "maintenance", "values"] {
        let source = fs::read_to_string(format!("{FOLDER}/{file}.rs")).expect("the source");
        let calls = source.split(".route(").skip(1);
        in_source.extend(calls.map(|call| call.split('"').nth(1).expect("a path").to_owned()));
    }
    in_source.retain(|route| route != "/v1/kv/" && route != "/v1/openapi.json");

    // A request without a client fails in a layer, so only the header `Allow` shows the methods.
    let mut routed = BTreeSet::new();
    for route in in_source {
        let request =
            Request::trace(route.replace(['{', '*', '}'], "")).body(Body::empty()).expect("a request");
        let response = router().call(request).await.expect("a response");
        assert_ne!(response.status(), StatusCode::NOT_FOUND, "{route}");

        let allowed = response.headers()["allow"].to_str().expect("text").split(',');
        routed.extend(allowed.filter(|method| *method != "HEAD").map(|method| format!("{method} {route}")));
    }

    let documented = operations().into_iter().map(|(method, route)| format!("{method} {route}"));
    assert_eq!(routed, documented.collect());
}
