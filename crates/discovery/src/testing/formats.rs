//! Services and checks in a small JSON format. It has the keys of the agent's formats that matter to the rules.
#![allow(clippy::missing_panics_doc, reason = "a test with invalid settings should fail")]

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use serfdom_proto::serf::{PROTOCOL_VERSION_MAX, Tags};

use crate::check::service::{Kind, OnRegistration, Origin, ServiceCheck};
use crate::check::{Check, Test};
use crate::definition::{AddedCheck, Definition, Formats, InvalidDefinition, Json, Source, default_check_id};
use crate::deploy;
use crate::local::state::{LocalConfig, Reload};
use crate::service::details::CheckDetails;
use crate::service::{CheckStatus, Service};

pub const SECOND: Duration = Duration::from_secs(1);

pub struct TestFormats;

#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
struct ServiceText {
    name: String,
    port: u16,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<String>,
    checks: Vec<CheckText>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deploy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    drain_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    health_timeout: Option<String>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
struct CheckText {
    name: Option<String>,
    tcp: String,
    ttl: Option<String>,
    /// The ID of a service of the same node.
    alias: Option<String>,
    every: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<String>,
    falls: Option<u32>,
    /// Like `falls`, but it doesn't count as set by the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    default_falls: Option<u32>,
    rises: Option<u32>,
    remove_after: Option<String>,
    status: String,
    notes: String,
}

/// The address that a check would connect to.
#[derive(Debug, PartialEq)]
struct Address(String);

/// The node `a` with the `tags`, `checks` and `services` of these settings.
pub fn config(settings: &Value) -> LocalConfig {
    let items = |key: &str| settings[key].as_array().into_iter().flatten().map(Json::of);
    let check = |json: Json| json.decode::<CheckText>().expect("a valid check").attempts("tcp");
    let service =
        |json| TestFormats.service(&Source::Native(json), Origin::Configuration).expect("a valid service");

    LocalConfig {
        name: "a".into(),
        protocol: PROTOCOL_VERSION_MAX,
        tags: Tags::deserialize(&settings["tags"]).unwrap_or_default(),
        setting_tags: Tags::new(),
        checks: items("checks").map(check).collect(),
        services: items("services").map(service).collect(),
    }
}

pub fn reload(settings: &Value) -> Reload {
    let LocalConfig { tags, checks, services, .. } = config(settings);
    Reload { tags: Some(tags), checks, services }
}

pub fn registration(name: &str, port: u16, checks: Value) -> Definition {
    let source = Source::Native(Json::of(&json!({"name": name, "port": port, "checks": checks})));
    TestFormats.service(&source, Origin::Client).expect("a valid service")
}

/// A service whose checks follow Consul's rules.
pub fn consul_registration(name: &str, port: u16, checks: Value) -> Definition {
    let source = Source::Consul(Json::of(&json!({"name": name, "port": port, "checks": checks})));
    TestFormats.service(&source, Origin::Client).expect("a valid service")
}

impl Formats for TestFormats {
    fn deploy(&self, definition: &Definition) -> Option<deploy::Settings> {
        let (Source::Native(json) | Source::Consul(json)) = &definition.source;
        let ServiceText { deploy, drain_time, health_timeout, .. } = json.decode().ok()?;
        Some(deploy::Settings {
            run: deploy?,
            drain_time: drain_time.as_deref().map_or(2 * SECOND, duration),
            timeout: 60 * SECOND,
            health_timeout: health_timeout.as_deref().map_or(20 * SECOND, duration),
        })
    }

    fn service(&self, source: &Source, origin: Origin) -> Result<Definition, InvalidDefinition> {
        let (Source::Native(json) | Source::Consul(json)) = source;
        let text: ServiceText = json.decode()?;
        let tags = text.tags.iter().map(Into::into).collect();
        let (service, count) = (Service { tags, ..Service::new(&text.name, text.port) }, text.checks.len());
        let check_ids = Vec::from_iter((0..count).map(|index| default_check_id(&text.name, index, count)));

        if let Source::Consul(_) = source {
            let checks = text.checks.iter().zip(&check_ids).map(|(check, id)| check.consul(id)).collect();
            return Ok(Definition::new(service, checks, Source::Consul(Json::of(&text)), origin));
        }
        let checks = text.checks.iter().map(CheckText::native).collect();
        Ok(Definition {
            check_ids,
            ..Definition::new(service, checks, Source::Native(Json::of(&text)), origin)
        })
    }

    fn check(&self, source: &Json) -> Result<AddedCheck, InvalidDefinition> {
        let text: CheckText = source.decode()?;
        Ok(AddedCheck { check: text.consul("check"), source: Json::of(&text) })
    }

    fn edit(&self, service: &Json, id: &str, check: Option<&Json>) -> Result<Definition, InvalidDefinition> {
        let mut text: ServiceText = service.decode()?;
        text.checks.retain(|old| old.name.as_deref() != Some(id));
        text.checks.extend(check.map(Json::decode::<CheckText>).transpose()?);
        self.service(&Source::Consul(Json::of(&text)), Origin::Client)
    }
}

impl CheckText {
    fn native(&self) -> ServiceCheck {
        self.with_rules(if self.ttl.is_some() { "ttl" } else { "tcp" }, None, OnRegistration::Passes)
    }

    fn consul(&self, default_name: &str) -> ServiceCheck {
        let status = match self.status.as_str() {
            "passing" => CheckStatus::Passing,
            "warning" => CheckStatus::Warning,
            _ => CheckStatus::Failing,
        };
        let details = CheckDetails {
            title: "Check".into(),
            notes: self.notes.clone(),
            kind: "test".into(),
            ..CheckDetails::default()
        };
        ServiceCheck {
            details: Some(Box::new(details)),
            ..self.with_rules(default_name, Some(status), OnRegistration::KeepsReport)
        }
    }

    fn with_rules(
        &self,
        default_name: &str,
        first_status: Option<CheckStatus>,
        on_registration: OnRegistration,
    ) -> ServiceCheck {
        let check = self.attempts(default_name);
        let name = check.name.clone();
        let kind = match (&self.ttl, &self.alias) {
            (Some(ttl), _) => Kind::Reports {
                ttl: duration(ttl),
                first_status: first_status.unwrap_or(CheckStatus::Passing),
                on_registration,
            },
            (None, Some(service)) => Kind::Alias { node: String::new(), service: service.clone() },
            (None, None) => Kind::Attempts { check: Box::new(check), first_status },
        };
        ServiceCheck {
            name,
            kind,
            remove_after: self.remove_after.as_deref().map(duration),
            output_max: None,
            details: None,
        }
    }

    fn attempts(&self, default_name: &str) -> Check {
        Check {
            name: self.name.as_deref().unwrap_or(default_name).to_owned(),
            every: self.every.as_deref().map_or(SECOND, duration),
            falls: self.falls.or(self.default_falls).unwrap_or(2),
            has_own_falls: self.falls.is_some(),
            warns: None,
            rises: self.rises.unwrap_or(2),
            has_own_rises: self.rises.is_some_and(|rises| rises != 2),
            timeout: self.timeout.as_deref().map_or(SECOND, duration),
            test: Arc::new(Address(self.tcp.clone())),
        }
    }
}

impl Test for Address {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }

    fn is_command(&self) -> bool {
        false
    }

    /// A check without an address stands for a command.
    fn connects(&self) -> bool {
        !self.0.is_empty()
    }

    fn without_output<'a>(&self, error: &'a str) -> &'a str {
        error
    }
}

/// Reads `10s`, `1m` or `1h`.
fn duration(text: &str) -> Duration {
    let units = [('s', SECOND), ('m', 60 * SECOND), ('h', 3600 * SECOND)];
    let parse =
        |(letter, unit): (char, Duration)| Some(unit * text.strip_suffix(letter)?.parse::<u32>().ok()?);
    units.into_iter().find_map(parse).expect("a number with a unit")
}
