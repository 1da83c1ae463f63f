//! Keeps `openapi.json` in step with the attributes of the handlers.

use std::{env, fs};

use serde::Serialize;
use serde_json::ser::{PrettyFormatter, Serializer};
use serde_json::{Value, json};
use utoipa::OpenApi;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{Content, Deprecated, Ref, ResponseBuilder};

use crate::error::ErrorDocument;
use crate::route_table::Operations;
use crate::routes::OPENAPI;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src");
const UPDATE: &str = "WRITE_DOCS=1 cargo test -p serfdom-http --lib openapi";
const DEPRECATED: [&str; 3] = ["/v1/event", "/v1/query", "/v1/stats"];

#[derive(OpenApi)]
#[openapi(components(schemas(ErrorDocument)), security(("token" = []), ()), info(
    title = "Serf agent",
    version = "1",
    description = "Members, services, the key-value store, events, queries and metrics of one agent. If `rpc_auth` \
                   is set, all paths except `/healthz`, `/readyz` and `/v1/openapi.json` require it as a bearer \
                   token. One of `tokens` can replace it; a request beyond its rights gets the status 403."
))]
struct Description;

fn document() -> Value {
    let mut document = Description::openapi().merge_from(Operations::openapi());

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
            // Generators of clients reject a map as a default.
            property.as_object_mut().expect("a schema").remove("default");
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
