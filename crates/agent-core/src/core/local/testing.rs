//! Configurations and services for tests.

use serde_json::{Value, json};
use serfdom_config::{Config, HostNames, Loaded, ServiceSettings, Sources, load};
use serfdom_testing::Directory;

use crate::history::History;
use crate::telemetry;
use crate::telemetry::Telemetry;

pub(super) fn loaded(settings: &Value) -> Loaded {
    let directory = Directory::private();
    let file = directory.write("agent.json", &settings.to_string());
    load(&Sources { files: vec![file], ..Sources::default() }, HostNames::Skip)
}

pub(super) fn config(settings: &Value) -> Config {
    loaded(settings).into_config().expect("a valid configuration")
}

pub(super) fn telemetry() -> Telemetry {
    telemetry::start("", "").0
}

pub(super) fn history() -> History {
    History::new("a".into())
}

pub(super) fn settings(name: &str, port: u16, checks: Value) -> ServiceSettings {
    serde_json::from_value(json!({"name": name, "port": port, "checks": checks})).expect("known keys")
}
