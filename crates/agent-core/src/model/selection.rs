//! The instances that a client asks for, by the name and the tags of their service.

use std::collections::{BTreeSet, HashSet};

use serfdom_client::remote::services::{GroupDocument, InstanceDocument, Selection, ServiceDocument};
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::deploy::Plans;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::locality::Locality;
use serfdom_discovery::node::Node;
use serfdom_discovery::service::Service;
use serfdom_support::text::{logged_name, nearest};

use super::document::{instance_document, service_documents};

/// Whether documents have the errors of checks, which can contain the output of commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Errors {
    Included,
    Omitted,
}

/// No member has a service with this name.
#[derive(Debug, thiserror::Error)]
#[error("no member has the service '{}'{hint}", logged_name(.name.as_bytes()))]
pub struct UnknownService {
    name: String,
    hint: String,
}

pub(crate) fn selects(selection: &Selection, service: &Service) -> bool {
    selection.name.as_ref().is_none_or(|name| service.has_name(name))
        && selection.tags.iter().all(|tag| service.has_tag(tag))
}

/// The selected instances on some of the members, with any status, sorted by member.
pub fn selected_on<'a>(
    selection: &Selection,
    catalog: &'a Catalog,
    is_member: impl Fn(&Node) -> bool,
) -> Vec<Instance<'a>> {
    let is_selected = |node: &Node, service: &Service| selects(selection, service) && is_member(node);
    if selection.local { catalog.local_instances(is_selected) } else { catalog.instances(is_selected) }
}

/// The groups of the service that the selection names. An agent without a site has none.
pub(crate) fn selected_groups(selection: &Selection, catalog: &Catalog) -> Vec<GroupDocument> {
    let locality = catalog.locality();
    if locality.site.is_none() || selection.name.is_none() {
        return Vec::new();
    }

    let instances = catalog.instances(|_, service| selects(selection, service));
    let dependable = instances.iter().filter(|instance| instance.is_dependable());
    let in_use = locality.group_in_use(dependable.map(|instance| instance.node));

    let mut documents = Vec::new();
    for group in locality.groups() {
        let mut document = GroupDocument::default();
        document.name = locality.describe(group);
        document.in_use = group == in_use;
        for instance in instances.iter().filter(|instance| locality.group_of(instance.node) <= group) {
            document.instances += 1;
            document.available += usize::from(instance.is_dependable());
        }
        documents.push(document);
    }
    documents
}

/// The selected services, sorted by name.
pub fn selected_services(selection: &Selection, catalog: &Catalog) -> Vec<ServiceDocument> {
    service_documents(&selected_on(selection, catalog, |_| true))
}

/// Adds the version and the minimum to each service.
pub fn with_plans(mut services: Vec<ServiceDocument>, plans: &Plans) -> Vec<ServiceDocument> {
    for service in &mut services {
        if let Some(plan) = plans.get(&service.name) {
            service.version = plan.release.as_ref().map(|release| release.version.clone());
            service.minimum = Some(plan.minimum).filter(|minimum| *minimum > 0);
        }
    }
    services
}

/// The selected instances, sorted by member.
pub fn selected_instances(selection: &Selection, catalog: &Catalog, errors: Errors) -> Vec<InstanceDocument> {
    let instances = selected_on(selection, catalog, |_| true);
    instances.iter().map(|instance| document(instance, catalog.locality(), errors)).collect()
}

/// Fails if the selection has a name that no instance has, with whatever tags and status.
pub fn require_known(selection: &Selection, catalog: &Catalog) -> Result<(), UnknownService> {
    let Some(name) = &selection.name else { return Ok(()) };
    let services = || catalog.nodes().flat_map(Instance::all_of).map(|instance| instance.service);
    if services().any(|service| service.has_name(name)) {
        return Ok(());
    }

    let known: BTreeSet<_> = services().map(|service| service.name.as_str()).collect();
    let hint = nearest(name, known).map(|meant| format!("; did you mean '{meant}'?"));
    Err(UnknownService { name: name.clone(), hint: hint.unwrap_or_default() })
}

pub(super) fn document(instance: &Instance<'_>, locality: &Locality, errors: Errors) -> InstanceDocument {
    let mut document = instance_document(instance);
    document.site = locality.site_of(instance.node);
    if errors == Errors::Omitted {
        document.checks.iter_mut().for_each(|check| check.error = None);
    }
    document
}

/// The services that at least one member announces. Documents that list members by their tags add only these, so the
/// tags `service` and `port` alone never change such a document.
pub struct AnnouncedNames(HashSet<String>);

impl AnnouncedNames {
    pub fn of(catalog: &Catalog) -> Self {
        let services = catalog.nodes().flat_map(Instance::all_of).map(|instance| instance.service);
        let announced = services.filter(|service| !service.is_from_tags);
        Self(announced.map(|service| service.lower_name()).collect())
    }

    pub fn includes(&self, service: &Service) -> bool {
        !service.is_from_tags || self.0.contains(&service.lower_name())
    }
}
