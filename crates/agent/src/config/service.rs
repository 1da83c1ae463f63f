//! A service as a file or a client describes it, and what a node needs to have services.

use serfdom::Tags;
use serfdom::proto::serf::{META_MAX, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
pub use serfdom_client::remote::services::ServiceSettings;
use serfdom_proto::wire::tags::encode_pairs;

use super::consul::check;
use super::consul::definition::ConsulService;
use crate::checks::Check;
use crate::checks::service::{self, Origin, ServiceCheck};
use crate::checks::state::State;
use crate::model::health::with_failing;
use crate::model::service::announcement::Announcement;
use crate::model::service::{CheckResult, Service, default_check_id};
use crate::support::text::logged_name;

/// Maximum size of the tags of a node with services, in bytes. Three bytes after them announce that it has a state.
pub(crate) const TAGS_MAX: usize = META_MAX - 3;

/// A service with valid settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Definition {
    /// It is not drained, and has no results of checks.
    pub(crate) service: Service,
    pub(crate) checks: Vec<ServiceCheck>,
    pub(crate) origin: Origin,
    pub(crate) written: Written,
}

/// A service as written, in one of the two formats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Native(ServiceSettings),
    Consul(ConsulService),
}

impl Written {
    pub(crate) fn id(&self) -> &str {
        match self {
            Self::Native(settings) => settings.effective_id(),
            Self::Consul(service) => &service.id,
        }
    }

    /// The error says what is wrong and what to do.
    pub(crate) fn validate(&self, origin: Origin) -> Result<Definition, String> {
        let written = match self {
            Self::Native(settings) => return validate_settings(settings, origin),
            Self::Consul(written) => written,
        };

        let service = written.service();
        service.validate().map_err(|error| error.to_string())?;

        let checks = check::validate(&written.checks, origin)?;
        Ok(Definition { service, checks, origin, written: self.clone() })
    }
}

/// The error says what is wrong and what to do.
pub(crate) fn validate_settings(settings: &ServiceSettings, origin: Origin) -> Result<Definition, String> {
    let service = Service {
        id: settings.effective_id().into(),
        address: settings.address,
        weight: settings.weight,
        tags: settings.tags.iter().map(Into::into).collect(),
        meta: settings.meta.clone().into(),
        ..Service::new(&settings.name, settings.port)
    };
    service.validate().map_err(|error| error.to_string())?;

    let checks = service::validate(&settings.checks, origin)?;
    Ok(Definition { service, checks, origin, written: Written::Native(settings.clone()) })
}

impl Definition {
    pub(crate) fn id(&self) -> &str {
        &self.service.id
    }

    /// The IDs of its checks in Consul's API, in their order.
    pub(crate) fn check_ids(&self) -> impl Iterator<Item = String> {
        self.checks.iter().enumerate().map(|(index, check)| match check.details {
            Some(_) => check.name.clone(),
            None => default_check_id(self.id(), index, self.checks.len()),
        })
    }
}

/// Checks that no check with Consul's definition shares its ID with one of another service. Reports name only that ID.
pub(crate) fn check_ids_are_free<'a>(
    definition: &Definition,
    others: impl IntoIterator<Item = &'a Definition>,
) -> Result<(), String> {
    let is_native = |definition: &Definition| matches!(definition.written, Written::Native(_));

    for other in others.into_iter().filter(|other| !is_native(definition) || !is_native(other)) {
        if let Some(id) = other.check_ids().find(|id| definition.check_ids().any(|own| own == *id)) {
            let (id, other) = (logged_name(id.as_bytes()), other.id());
            return Err(format!("a check of the service '{other}' has the ID '{id}' too; set another one"));
        }
    }
    Ok(())
}

/// Checks that these services, and the checks of the node, fit into its member state.
pub(crate) fn check_size<'a>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    node_checks: Vec<CheckResult>,
) -> Result<(), String> {
    let announced = |definition: &Definition| {
        let result =
            |check: &ServiceCheck| CheckResult { details: check.details.clone(), ..passing(&check.name) };
        let checks = definition.checks.iter().map(result).collect();
        Service { checks, ..definition.service.clone() }
    };

    let announcement = Announcement {
        services: definitions.into_iter().map(announced).collect(),
        node_checks,
        ..Announcement::default()
    };
    announcement.check_size().map_err(|error| error.to_string())
}

/// The results of these checks while they pass.
pub(crate) fn all_passing(checks: &[Check]) -> Vec<CheckResult> {
    checks.iter().map(|check| passing(&check.name)).collect()
}

fn passing(name: &str) -> CheckResult {
    State::reported(None).result(name)
}

/// Whether tags are within [`TAGS_MAX`], also while the checks with these names fail.
pub(crate) fn allow_services(tags: &Tags, checks: &str) -> bool {
    let fit = |tags: &Tags| encode_pairs(PROTOCOL_VERSION_MAX, tags.iter()).len() <= TAGS_MAX;
    fit(tags) && fit(&with_failing(tags, checks))
}

/// Checks that a node can announce services. `has_room` is the result of [`allow_services`].
pub(crate) fn check_node(protocol: u8, has_room: bool) -> Result<(), String> {
    if protocol == PROTOCOL_VERSION_MIN {
        return Err("a node with protocol 2 cannot announce services; start it without 'protocol'".into());
    }
    if !has_room {
        return Err(format!(
            "a node with services may have {TAGS_MAX} bytes of tags, with the names of its checks; shorten the tags"
        ));
    }
    Ok(())
}
