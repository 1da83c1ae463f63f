//! The definition of a service of this node. Both formats parse into it, and it states their rules as fields.
//!
//! Consul's checks of the whole node follow the rules for the checks of a service. So they have a definition too.

pub(crate) mod admission;

pub use serfdom_client::remote::services::ServiceSettings;
use serfdom_discovery::service::{InvalidService, Service, Strictness};

use super::consul::check::{self as consul_check, ConsulCheck, InvalidConsulChecks, default_check_id};
use super::consul::definition::ConsulService;
use crate::checks::service::{Origin, ServiceCheck};
use crate::checks::settings::{InvalidChecks, service_checks};
use crate::support::text::printable;

/// Maximum number of checks of a service. Each one takes a task, and room in the member state.
const CHECKS_MAX: usize = 64;
/// Maximum number of Consul's checks of the node. A change of one announces all.
const NODE_CHECKS_MAX: usize = 256;
/// The ID of the definition that has Consul's checks of the node. No service has it.
pub(crate) const NODE_ID: &str = "";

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
    /// What `services.json` stores.
    pub(crate) written: Written,
    /// The checks that clients have added to a definition of the configuration. They are the last of `checks`.
    pub(crate) added: Vec<ConsulCheck>,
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
    #[error("it has {count} checks, and the limit is {max}; remove some")]
    TooManyChecks { count: usize, max: usize },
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

    /// The node, with the checks that Consul's files have for it.
    pub(crate) fn of_node(written: Vec<ConsulCheck>) -> Result<Self, InvalidDefinition> {
        let mut node = Self::bare_node();
        node.append(&written, Origin::Configuration)?;
        node.written = Written::Consul(ConsulService { checks: written, ..ConsulService::default() });
        Ok(node)
    }

    /// The node without checks.
    pub(crate) fn bare_node() -> Self {
        Self {
            service: Service::new(NODE_ID, 0),
            checks: Vec::new(),
            check_ids: Vec::new(),
            reserves_check_ids: true,
            origin: Origin::Configuration,
            written: Written::Consul(ConsulService::default()),
            added: Vec::new(),
        }
    }

    pub(crate) fn id(&self) -> &str {
        &self.service.id
    }

    pub(crate) fn is_node(&self) -> bool {
        self.id() == NODE_ID
    }

    /// The IDs of its checks, without the added ones.
    pub(crate) fn written_check_ids(&self) -> &[String] {
        &self.check_ids[..self.check_ids.len() - self.added.len()]
    }

    /// Each [`ConsulCheck::former_id`], with the current ID of its check.
    pub(crate) fn renamed_checks(&self) -> impl Iterator<Item = (&str, &str)> {
        let checks = match &self.written {
            Written::Consul(service) => service.checks.as_slice(),
            Written::Native(_) => &[],
        };
        checks.iter().filter_map(|check| Some((check.former_id.as_deref()?, check.id.as_str())))
    }

    /// Replaces the checks that clients have added.
    pub(crate) fn with_added(mut self, added: Vec<ConsulCheck>) -> Result<Self, InvalidDefinition> {
        let count = self.written_check_ids().len();
        self.checks.truncate(count);
        self.check_ids.truncate(count);

        self.append(&added, Origin::Client)?;
        self.reserves_check_ids = matches!(self.written, Written::Consul(_)) || !added.is_empty();
        self.added = added;
        Ok(self)
    }

    fn append(&mut self, written: &[ConsulCheck], origin: Origin) -> Result<(), InvalidDefinition> {
        let max = if self.is_node() { NODE_CHECKS_MAX } else { CHECKS_MAX };
        check_count(self.checks.len() + written.len(), max)?;

        for mut check in consul_check::validate(written, origin)? {
            if self.check_ids.contains(&check.name) || self.checks.iter().any(|own| own.name == check.name) {
                return Err(InvalidConsulChecks::IdTaken(check.name).into());
            }
            // The node cannot be removed, and a client must not remove a service of the configuration.
            check.remove_after = None;

            self.check_ids.push(check.name.clone());
            self.checks.push(check);
        }
        Ok(())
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

        let count = check_count(settings.checks.len(), CHECKS_MAX)?;
        Ok(Self {
            checks: service_checks(&settings.checks, origin)?,
            check_ids: (0..count).map(|index| default_check_id(&service.id, index, count)).collect(),
            reserves_check_ids: false,
            service,
            origin,
            written: Written::Native(settings),
            added: Vec::new(),
        })
    }

    fn of_consul(written: ConsulService, origin: Origin) -> Result<Self, InvalidDefinition> {
        let service = written.service();
        service.validate(Strictness::Lenient)?;

        check_count(written.checks.len(), CHECKS_MAX)?;
        Ok(Self {
            checks: consul_check::validate(&written.checks, origin)?,
            check_ids: written.checks.iter().map(|check| check.id.clone()).collect(),
            reserves_check_ids: true,
            service,
            origin,
            written: Written::Consul(written),
            added: Vec::new(),
        })
    }
}

/// The words for the definition with this ID in a message.
pub(crate) fn owner_name(id: &str) -> String {
    if id == NODE_ID { "the node".to_owned() } else { format!("the service '{}'", printable(id)) }
}

fn check_count(count: usize, max: usize) -> Result<usize, InvalidDefinition> {
    if count > max { Err(InvalidDefinition::TooManyChecks { count, max }) } else { Ok(count) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use serfdom_discovery::service::CheckStatus;

    use super::*;
    use crate::checks::service::{Kind, OnRegistration};
    use crate::config::consul::json;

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
