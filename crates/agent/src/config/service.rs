//! The definition of a service of this node. Both formats parse into it, and it states their rules as fields.

pub(crate) mod admission;

pub use serfdom_client::remote::services::ServiceSettings;

use super::consul::check::{self as consul_check, InvalidConsulChecks, default_check_id};
use super::consul::definition::ConsulService;
use crate::checks::service::{Origin, ServiceCheck};
use crate::checks::settings::{InvalidChecks, service_checks};
use crate::model::service::{InvalidService, Service, Strictness};

/// Maximum number of checks of a service. Each one takes a task, and room in the member state.
const CHECKS_MAX: usize = 64;

/// A service with valid settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Definition {
    /// It is not drained, and has no results of checks.
    pub(crate) service: Service,
    pub(crate) checks: Vec<ServiceCheck>,
    /// For each check, the ID by which a client can name it without its service.
    pub(crate) check_ids: Vec<String>,
    /// Whether clients have no other names for its checks, so that no other service may have one of these IDs.
    pub(crate) reserves_check_ids: bool,
    pub(crate) origin: Origin,
    /// What `services.json` stores. No rule depends on it.
    pub(crate) written: Written,
}

/// A service as written, in one of the two formats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Native(ServiceSettings),
    Consul(ConsulService),
}

/// What is wrong with a service, and what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidDefinition {
    #[error(transparent)]
    Service(#[from] InvalidService),
    #[error("it has {0} checks, and the limit is {CHECKS_MAX}; remove some")]
    TooManyChecks(usize),
    #[error(transparent)]
    Checks(#[from] InvalidChecks),
    #[error(transparent)]
    ConsulChecks(#[from] InvalidConsulChecks),
}

impl Written {
    pub(crate) fn id(&self) -> &str {
        match self {
            Self::Native(settings) => settings.effective_id(),
            Self::Consul(service) => &service.id,
        }
    }
}

impl Definition {
    pub(crate) fn new(written: Written, origin: Origin) -> Result<Self, InvalidDefinition> {
        match written {
            Written::Native(settings) => Self::of_settings(settings, origin),
            Written::Consul(service) => Self::of_consul(service, origin),
        }
    }

    pub(crate) fn id(&self) -> &str {
        &self.service.id
    }

    fn of_settings(settings: ServiceSettings, origin: Origin) -> Result<Self, InvalidDefinition> {
        let service = Service {
            id: settings.effective_id().into(),
            address: settings.address,
            weight: settings.weight,
            tags: settings.tags.iter().map(Into::into).collect(),
            meta: settings.meta.clone().into(),
            ..Service::new(&settings.name, settings.port)
        };
        service.validate(Strictness::Strict)?;

        let count = check_count(settings.checks.len())?;
        Ok(Self {
            checks: service_checks(&settings.checks, origin)?,
            check_ids: (0..count).map(|index| default_check_id(&service.id, index, count)).collect(),
            reserves_check_ids: false,
            service,
            origin,
            written: Written::Native(settings),
        })
    }

    fn of_consul(written: ConsulService, origin: Origin) -> Result<Self, InvalidDefinition> {
        let service = written.service();
        service.validate(Strictness::Lenient)?;

        check_count(written.checks.len())?;
        Ok(Self {
            checks: consul_check::validate(&written.checks, origin)?,
            check_ids: written.checks.iter().map(|check| check.id.clone()).collect(),
            reserves_check_ids: true,
            service,
            origin,
            written: Written::Consul(written),
        })
    }
}

fn check_count(count: usize) -> Result<usize, InvalidDefinition> {
    if count > CHECKS_MAX { Err(InvalidDefinition::TooManyChecks(count)) } else { Ok(count) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::checks::service::{Kind, OnRegistration};
    use crate::config::consul::json;
    use crate::model::service::CheckStatus;

    fn native(service: Value) -> Result<Definition, InvalidDefinition> {
        Definition::new(Written::Native(serde_json::from_value(service).expect("known keys")), Origin::Client)
    }

    fn consul(service: Value) -> Result<Definition, InvalidDefinition> {
        let service = json::service(service, &mut Vec::new()).expect("known keys");
        Definition::new(Written::Consul(service), Origin::Client)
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
    fn only_consuls_format_allows_dots_and_no_port() {
        assert!(consul(json!({"Name": "web.shop"})).is_ok());

        let dotted = native(json!({"name": "web.shop", "port": 80}));
        assert!(matches!(dotted, Err(InvalidDefinition::Service(InvalidService::Name(_)))));
        let without_port = native(json!({"name": "web", "port": 0}));
        assert!(matches!(without_port, Err(InvalidDefinition::Service(InvalidService::Port))));
    }
}
