//! Keeps the generated pages in `docs/reference` in step with the commands and the routes.

use std::process::Command;
use std::{env, fs};

use serde_json::Value;

use crate::agents::Program;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const UPDATE: &str = "WRITE_DOCS=1 cargo test --workspace --all-features --test program reference_pages";

const ROUTES_INTRODUCTION: &str = "\
# HTTP routes

Look up a route and its parameters here. [HTTP API](http-api.md) shows you how to turn the API on, and has examples.
This page is generated from the OpenAPI document at `GET /v1/openapi.json`, which also describes every field of the
requests and responses. [Consul's routes](consul.md) are served on a separate port.

| Route | Purpose |
|---|---|
";

fn assert_current(page: &str, current: &str) {
    let path = format!("{ROOT}/{page}");
    if env::var_os("WRITE_DOCS").is_some() {
        fs::write(path, current).expect(page);
    } else {
        assert!(fs::read_to_string(path).expect(page) == current, "{page} is stale: {UPDATE}");
    }
}

#[test]
fn page_of_commands_is_current() {
    let output = Command::new(Program::Ours.path()).args(["manual", "-markup=markdown"]).output();
    let output = output.expect("the program starts");
    assert!(output.status.success(), "{output:?}");

    assert_current("docs/reference/commands.md", str::from_utf8(&output.stdout).expect("text"));
}

/// The agent's own tests compare the OpenAPI document with its router.
#[test]
fn page_of_routes_is_current() {
    let document = fs::read(format!("{ROOT}/crates/http/src/openapi.json")).expect("the document");
    let document: Value = serde_json::from_slice(&document).expect("JSON");

    let mut index = ROUTES_INTRODUCTION.to_owned();
    let mut sections = String::new();
    for (path, operations) in document["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let route = format!("{} {path}", method.to_uppercase());
            let anchor = format!("{method}-{}", path.replace(['/', '{', '}'], ""));
            let summary = one_line(&operation["summary"]) + deprecation(operation);

            index += &format!("| [`{route}`](#{anchor}) | {summary} |\n");
            sections += &format!("\n## `{route}`\n\n{summary}.\n{}", details(operation));
        }
    }

    assert_current("docs/reference/routes.md", &(index + &sections));
}

fn details(operation: &Value) -> String {
    let mut text = operation["description"].as_str().map(|text| format!("{text}\n")).unwrap_or_default();

    if let Some(parameters) = operation["parameters"].as_array() {
        text += "\n| Parameter | In | Meaning |\n|---|---|---|\n";
        for parameter in parameters {
            let [name, place, meaning] = ["name", "in", "description"].map(|key| one_line(&parameter[key]));
            let need = if place != "path" && parameter["required"] == true { " (required)" } else { "" };
            text += &format!("| `{name}`{need}{} | {place} | {meaning} |\n", deprecation(parameter));
        }
    }

    for (status, response) in operation["responses"].as_object().expect("responses") {
        if status != "default" {
            text += &format!("\nStatus {status}: {}\n", one_line(&response["description"]));
        }
    }
    text
}

fn deprecation(item: &Value) -> &'static str {
    if item["deprecated"] == true { " (deprecated)" } else { "" }
}

/// Makes a text fit into the cell of a table.
fn one_line(text: &Value) -> String {
    text.as_str().expect("a text").replace('\n', " ").replace('|', "\\|")
}
