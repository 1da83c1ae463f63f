//! Turns a service in one of the two formats into a valid definition.

use serfdom_checks::settings::service_checks;
use serfdom_client::remote::services::DeploySettings;
pub use serfdom_client::remote::services::ServiceSettings;
use serfdom_discovery::check::service::{Origin, ServiceCheck};
use serfdom_discovery::definition::{
    AddedCheck, CHECKS_MAX, Definition, Formats, InvalidDefinition, Json, NODE_ID, Source, check_count,
    default_check_id,
};
use serfdom_discovery::deploy::{self, Deployment, META_KEY};
use serfdom_discovery::service::{Service, Strictness};
use serfdom_support::bridge::check_script_name;

use crate::consul::check::{
    ConsulCheck, {self as consul_check},
};
use crate::consul::definition::ConsulService;

/// A service as written, in one of the two formats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    Native(ServiceSettings),
    Consul(ConsulService),
}

/// The agent's own format, and Consul's.
pub struct AgentFormats;

impl Written {
    pub fn id(&self) -> &str {
        match self {
            Self::Native(settings) => settings.effective_id(),
            Self::Consul(service) => &service.id,
        }
    }

    pub fn decode(source: &Source) -> serde_json::Result<Self> {
        match source {
            Source::Native(json) => json.decode().map(Self::Native),
            Source::Consul(json) => json.decode().map(Self::Consul),
        }
    }

    pub fn encode(&self) -> Source {
        match self {
            Self::Native(settings) => Source::Native(Json::of(settings)),
            Self::Consul(service) => Source::Consul(Json::of(service)),
        }
    }

    pub fn define(&self, origin: Origin) -> Result<Definition, InvalidDefinition> {
        match self {
            Self::Native(settings) => define_native(settings, self.encode(), origin),
            Self::Consul(service) => define_consul(service, self.encode(), origin),
        }
    }
}

impl Formats for AgentFormats {
    fn service(&self, source: &Source, origin: Origin) -> Result<Definition, InvalidDefinition> {
        match Written::decode(source)? {
            Written::Consul(node) if node.id == NODE_ID && origin == Origin::Configuration => {
                define_node(node.checks)
            }
            written => written.define(origin),
        }
    }

    fn check(&self, source: &Json) -> Result<AddedCheck, InvalidDefinition> {
        let written: ConsulCheck = source.decode()?;
        // Another release may spell the same check differently.
        let source = Json::of(&written);
        Ok(AddedCheck { check: consul_checks(&[written], Origin::Client)?.remove(0), source })
    }

    fn edit(&self, service: &Json, id: &str, check: Option<&Json>) -> Result<Definition, InvalidDefinition> {
        let mut service: ConsulService = service.decode()?;
        let check: Option<ConsulCheck> = check.map(Json::decode).transpose()?;
        match service.checks.iter().position(|old| old.id == id) {
            Some(index) => drop(service.checks.splice(index..=index, check)),
            None => service.checks.extend(check),
        }
        Written::Consul(service).define(Origin::Client)
    }

    fn deploy(&self, definition: &Definition) -> Option<deploy::Settings> {
        let DeploySettings { run, drain_time, timeout, health_timeout, .. } = deploy_settings(definition)?;
        let [drain_time, timeout, health_timeout] =
            [drain_time, timeout, health_timeout].map(|it| it.to_std());
        Some(deploy::Settings { run, drain_time, timeout, health_timeout })
    }

    fn root_script(&self, definition: &Definition) -> Option<String> {
        deploy_settings(definition)?.root_script
    }
}

pub(crate) fn deploy_settings(definition: &Definition) -> Option<DeploySettings> {
    // Most services are spared the decoding.
    definition.service.meta.get(META_KEY)?;
    let Source::Native(json) = &definition.source else { return None };
    json.decode::<ServiceSettings>().ok()?.deploy
}

/// The node, with the checks that Consul's files have for it.
pub(crate) fn define_node(checks: Vec<ConsulCheck>) -> Result<Definition, InvalidDefinition> {
    let valid = consul_checks(&checks, Origin::Configuration)?;
    Definition::of_node(valid, Json::of(&ConsulService { checks, ..ConsulService::default() }))
}

fn define_native(
    settings: &ServiceSettings,
    source: Source,
    origin: Origin,
) -> Result<Definition, InvalidDefinition> {
    let mut service = Service {
        id: settings.effective_id().into(),
        address: settings.address,
        weight: settings.weight,
        tags: settings.tags.iter().map(Into::into).collect(),
        meta: settings.meta.clone().into(),
        ..Service::new(&settings.name, settings.port)
    };
    service.validate(Strictness::Strict)?;
    if let Some(deploy) = &settings.deploy {
        check_deploy(deploy, origin).map_err(|error| InvalidDefinition::Check(error.into()))?;
        if let Some(Err(error)) = deploy.root_script.as_deref().map(check_script_name) {
            return Err(InvalidDefinition::Check(format!("'root_script' of 'deploy': {error}").into()));
        }
        let mut meta = settings.meta.clone();
        meta.insert(META_KEY.to_owned(), Deployment::longest());
        service.meta = meta.into();
    }

    let count = check_count(settings.checks.len(), CHECKS_MAX)?;
    let checks =
        service_checks(&settings.checks, origin).map_err(|error| InvalidDefinition::Check(error.into()))?;
    let check_ids = (0..count).map(|index| default_check_id(&service.id, index, count)).collect();
    Ok(Definition { check_ids, ..Definition::new(service, checks, source, origin) })
}

fn check_deploy(deploy: &DeploySettings, origin: Origin) -> Result<(), &'static str> {
    if origin == Origin::Client {
        Err("'deploy' runs a command, so only the agent's configuration can set it")
    } else if deploy.run.trim().is_empty() && deploy.root_script.is_none() {
        Err(
            "'deploy' has no command; set 'run' to one that installs $SERF_DEPLOY_VERSION, or name a 'root_script'",
        )
    } else if !deploy.run.is_empty() && deploy.root_script.is_some() {
        Err("'deploy' has both 'run' and 'root_script'; remove one of them")
    } else if deploy.drain_time.as_nanos() < 0 {
        Err("'drain_time' of 'deploy' is negative; set it to how long your slowest request takes")
    } else if deploy.timeout.as_nanos() <= 0 || deploy.health_timeout.as_nanos() <= 0 {
        Err("'timeout' and 'health_timeout' of 'deploy' must be above 0; set a time such as \"10m\"")
    } else {
        Ok(())
    }
}

fn define_consul(
    written: &ConsulService,
    source: Source,
    origin: Origin,
) -> Result<Definition, InvalidDefinition> {
    let service = written.service();
    service.validate(Strictness::Lenient)?;
    check_count(written.checks.len(), CHECKS_MAX)?;

    let checks = consul_checks(&written.checks, origin)?;
    let renamed =
        written.checks.iter().filter_map(|check| Some((check.former_id.clone()?, check.id.clone())));
    Ok(Definition { renamed_checks: renamed.collect(), ..Definition::new(service, checks, source, origin) })
}

fn consul_checks(written: &[ConsulCheck], origin: Origin) -> Result<Vec<ServiceCheck>, InvalidDefinition> {
    consul_check::validate(written, origin).map_err(|error| InvalidDefinition::Check(error.into()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use serfdom_discovery::check::service::{Kind, OnRegistration};
    use serfdom_discovery::service::{CheckStatus, InvalidService};

    use super::*;
    use crate::consul::json;

    fn native(service: Value) -> Result<Definition, InvalidDefinition> {
        Written::Native(serde_json::from_value(service).expect("known keys")).define(Origin::Client)
    }

    fn consul(service: Value) -> Result<Definition, InvalidDefinition> {
        let service = json::service(service, &mut Vec::new()).expect("known keys");
        Written::Consul(service).define(Origin::Client)
    }

    #[test]
    fn client_cannot_run_a_command_or_read_a_file() {
        for (check, wanted) in [
            (json!({"run": "true"}), "runs a command"),
            (json!({"http": "https://a", "tls_ca_file": "ca.pem"}), "read a file"),
            (json!({"http": "a".repeat(2049)}), "the limit is 2048"),
        ] {
            let error = native(json!({"name": "web", "port": 80, "checks": [check]})).expect_err(wanted);
            assert!(error.to_string().contains(wanted), "{error}");
        }
    }

    #[test]
    fn each_format_states_its_rules_for_reports() {
        let ttl = std::time::Duration::from_secs(1);
        let rules = |first_status, on_registration| Kind::Reports { ttl, first_status, on_registration };

        let own = native(json!({"name": "web", "port": 80, "checks": [{"ttl": "1s"}]})).expect("valid");
        assert_eq!(own.checks[0].kind, rules(CheckStatus::Passing, OnRegistration::Passes));

        let other = consul(json!({"Name": "web", "Check": {"TTL": "1s"}})).expect("valid");
        assert_eq!(other.checks[0].kind, rules(CheckStatus::Failing, OnRegistration::KeepsReport));
        assert_eq!([own.check_ids, other.check_ids], [["service:web"]; 2]);
    }

    #[test]
    fn stored_source_gives_the_same_definition() {
        let checks =
            json!([{"http": "https://a/up", "every": "1.5s", "tls_skip_verify": true}, {"ttl": "1h"}]);
        let own = native(json!({"name": "web", "port": 80, "meta": {"a": "b"}, "checks": checks}));
        let check = json!({"GRPC": "a:1", "Interval": "90s", "Status": "warning", "Notes": "why"});
        let other = consul(json!({"Name": "web.shop", "Address": "[::1]", "Check": check}));
        let disk =
            serde_json::from_value(json!({"id": "disk", "name": "disk", "ttl": "1m"})).expect("known keys");

        for definition in [own, other, define_node(vec![disk])].map(|it| it.expect("valid")) {
            assert_eq!(
                AgentFormats.service(&definition.source, definition.origin).expect("valid"),
                definition
            );
        }
    }

    #[test]
    fn only_consuls_format_allows_dots_and_no_port() {
        assert!(consul(json!({"Name": "web.shop"})).is_ok());

        let dotted = native(json!({"name": "web.shop", "port": 80}));
        assert!(matches!(dotted, Err(InvalidDefinition::Service(InvalidService::Name(_)))));
        let without_port = native(json!({"name": "web", "port": 0}));
        assert!(matches!(without_port, Err(InvalidDefinition::Service(InvalidService::Port))));
    }
}
