//! The history of one service: its own entries, and what has happened to the machines that ran it.

use std::collections::{BTreeMap, BTreeSet};

use serfdom_proto::swim::Name;

use super::entry::{Change, Entry, shortened};
use crate::catalog::Catalog;
use crate::locality::SITE_TAG;

/// Keeps the entries that concern the service with this name or ID. They must be in order.
pub fn retain(entries: &mut Vec<Entry>, service: &str, catalog: &Catalog) {
    let is_meant = |name: &[u8]| name.eq_ignore_ascii_case(service.as_bytes());
    let is_its = |entry: &Entry| {
        entry.service.iter().chain(&entry.subject.service_id).any(|it| is_meant(it.as_bytes()))
    };

    // For each machine, the index up to which it had the service.
    let mut hosts = BTreeMap::<Name, usize>::new();
    for (index, entry) in entries.iter().enumerate() {
        let has_left_with_it = entry.services.iter().any(|name| is_meant(name.as_bytes()));
        // An action is listed under its sender, which need not run the service.
        if (is_its(entry) && entry.action.is_none()) || has_left_with_it {
            let end = if entry.change == Change::ServiceDeregistered { index } else { usize::MAX };
            hosts.insert(entry.subject.node.clone(), end);
        }
    }

    // The registration may be older than the history.
    let mut sites = BTreeSet::new();
    for instance in catalog.instances(|_, it| is_meant(it.name.as_bytes()) || is_meant(it.id.as_bytes())) {
        hosts.insert(shortened(&instance.node.id), usize::MAX);
        sites.extend(instance.node.tags.get(SITE_TAG).map(|site| Name::from(site.to_ascii_lowercase())));
    }

    let mut indexes = 0..;
    entries.retain(|entry| {
        let index = indexes.next().unwrap_or_default();
        match &entry.subject.site {
            Some(site) => sites.contains(site),
            None if entry.service.is_some() || entry.subject.service_id.is_some() => is_its(entry),
            None => {
                affects_all_services(entry) && hosts.get(&entry.subject.node).is_some_and(|end| index < *end)
            }
        }
    });
}

/// Actions such as a key rotation are listed under a member too, but change none of its services.
fn affects_all_services(entry: &Entry) -> bool {
    entry.action.is_none() && entry.variant() != Some("first")
}
