//! The instances that a client asks for, by the name and the tags of their service.

use std::collections::{BTreeSet, HashSet};

use serde::{Deserialize, Serialize};

use super::Service;
use super::document::{InstanceDocument, ServiceDocument};
use super::instance::Instance;
use crate::model::catalog::Catalog;
use crate::support::text::{logged_name, nearest};

/// Selects services. Names and tags match in any case. The default selects all services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Selection {
    /// The name of the service, or `None` for all names.
    pub name: Option<String>,
    /// The tags that an instance must all have.
    pub tags: Vec<String>,
}

/// Whether documents have the errors of checks, which can contain the output of commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Errors {
    Included,
    Omitted,
}

/// No member has a service with this name.
#[derive(Debug, thiserror::Error)]
#[error("no member has the service '{}'{hint}", logged_name(.name.as_bytes()))]
pub(crate) struct UnknownService {
    name: String,
    hint: String,
}

impl Selection {
    /// Selects the instances that have this name, if it is given, and all these tags.
    #[must_use]
    pub fn new(name: Option<String>, tags: Vec<String>) -> Self {
        Self { name, tags }
    }

    pub(crate) fn matches(&self, service: &Service) -> bool {
        self.name.as_ref().is_none_or(|name| service.has_name(name))
            && self.tags.iter().all(|tag| service.has_tag(tag))
    }

    /// The selected services, sorted by name.
    pub(crate) fn services(&self, catalog: &Catalog) -> Vec<ServiceDocument> {
        ServiceDocument::all_of(&catalog.instances(|_, service| self.matches(service)))
    }

    /// The selected instances, sorted by member.
    pub(crate) fn instances(&self, catalog: &Catalog, errors: Errors) -> Vec<InstanceDocument> {
        let instances = catalog.instances(|_, service| self.matches(service));
        instances.iter().map(|instance| document(instance, errors)).collect()
    }

    /// Fails if the selection has a name that no instance has, with whatever tags and status.
    pub(crate) fn require_known(&self, catalog: &Catalog) -> Result<(), UnknownService> {
        let Some(name) = &self.name else { return Ok(()) };
        let services = || catalog.nodes().flat_map(Instance::all_of).map(|instance| instance.service);
        if services().any(|service| service.has_name(name)) {
            return Ok(());
        }

        let known: BTreeSet<_> = services().map(|service| service.name.as_str()).collect();
        let hint = nearest(name, known).map(|meant| format!("; did you mean '{meant}'?"));
        Err(UnknownService { name: name.clone(), hint: hint.unwrap_or_default() })
    }
}

pub(super) fn document(instance: &Instance<'_>, errors: Errors) -> InstanceDocument {
    let mut document = InstanceDocument::of(instance);
    if errors == Errors::Omitted {
        document.checks.iter_mut().for_each(|check| check.error = None);
    }
    document
}

/// The services that at least one member announces. Documents that list members by their tags add only these, so the
/// tags `service` and `port` alone never change such a document.
pub(crate) struct AnnouncedNames(HashSet<String>);

impl AnnouncedNames {
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let services = catalog.nodes().flat_map(Instance::all_of).map(|instance| instance.service);
        let announced = services.filter(|service| !service.is_from_tags);
        Self(announced.map(|service| service.lower_name()).collect())
    }

    pub(crate) fn includes(&self, service: &Service) -> bool {
        !service.is_from_tags || self.0.contains(&service.lower_name())
    }
}
