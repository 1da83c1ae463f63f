//! The instances that a client asks for, by the name and the tags of their service.

use std::collections::{BTreeSet, HashSet};

use serfdom_client::remote::services::{InstanceDocument, Selection, ServiceDocument};

use super::catalog::Catalog;
use super::document::{instance_document, service_documents};
use super::instance::Instance;
use super::service::Service;
use crate::support::text::{logged_name, nearest};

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

pub(crate) fn selects(selection: &Selection, service: &Service) -> bool {
    selection.name.as_ref().is_none_or(|name| service.has_name(name))
        && selection.tags.iter().all(|tag| service.has_tag(tag))
}

/// The selected services, sorted by name.
pub(crate) fn selected_services(selection: &Selection, catalog: &Catalog) -> Vec<ServiceDocument> {
    service_documents(&catalog.instances(|_, service| selects(selection, service)))
}

/// The selected instances, sorted by member.
pub(crate) fn selected_instances(
    selection: &Selection,
    catalog: &Catalog,
    errors: Errors,
) -> Vec<InstanceDocument> {
    let instances = catalog.instances(|_, service| selects(selection, service));
    instances.iter().map(|instance| document(instance, errors)).collect()
}

/// Fails if the selection has a name that no instance has, with whatever tags and status.
pub(crate) fn require_known(selection: &Selection, catalog: &Catalog) -> Result<(), UnknownService> {
    let Some(name) = &selection.name else { return Ok(()) };
    let services = || catalog.nodes().flat_map(Instance::all_of).map(|instance| instance.service);
    if services().any(|service| service.has_name(name)) {
        return Ok(());
    }

    let known: BTreeSet<_> = services().map(|service| service.name.as_str()).collect();
    let hint = nearest(name, known).map(|meant| format!("; did you mean '{meant}'?"));
    Err(UnknownService { name: name.clone(), hint: hint.unwrap_or_default() })
}

pub(super) fn document(instance: &Instance<'_>, errors: Errors) -> InstanceDocument {
    let mut document = instance_document(instance);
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
