//! The registered services that vanish although nobody has deregistered them: `remove_after` removes one, or its agent
//! returns without its data directory.
//!
//! In the state of a member, that looks like any other removal. So an agent also announces the names that its clients
//! have registered and deregistered, in one record. A name that leaves the first list without entering the second is lost.
//! The second list only has the latest names, so while it is full, a missing name proves nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom::Name;
use serfdom::proto::trees::CollectTree;
use serfdom::trust::Right;
use serfdom_discovery::history::entry::{Change, Entry, Topic, shortened};
use serfdom_discovery::service::announcement::{AnnouncedState, REGISTRY_KEY};
use serfdom_support::text::printable;

use super::departures::{is_full, limited};
use super::{History, State};

/// Both lists fit, with their quotes and commas.
const RECORD_BYTES_MAX: usize = 8192;

/// All names are in lower case.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Record {
    registered: Vec<String>,
    retired: Vec<String>,
}

/// The source of this agent's record.
#[derive(Default)]
pub(super) struct Registry {
    /// By ID.
    names: BTreeMap<String, String>,
    /// The latest first.
    retired: Vec<String>,
    /// Whether this run has had a registered service.
    is_used: bool,
}

impl Registry {
    /// A peer may not have heard of a deregistration before the restart. `entries` has the oldest first.
    pub(super) fn of(entries: &[Entry], local: &Name) -> Self {
        let local = shortened(local);

        let mut registry = Self::default();
        for entry in entries.iter().filter(|entry| entry.subject.node == local) {
            registry.follow(entry);
        }
        registry
    }

    /// Takes a deregistration or a loss of an earlier run.
    pub(super) fn follow(&mut self, entry: &Entry) {
        match (entry.change, &entry.service) {
            (Change::ServiceDeregistered, Some(name)) => self.retire(name.to_string().to_ascii_lowercase()),
            _ => self.retired.retain(|name| !entry.services.contains(name)),
        }
    }

    fn retire(&mut self, name: String) {
        self.retired.retain(|other| *other != name);
        self.retired.insert(0, name);
        self.retired = limited(std::mem::take(&mut self.retired));
    }

    pub(super) fn record(&self) -> Option<Vec<u8>> {
        let registered: BTreeSet<&String> = self.names.values().collect_tree();
        let retired = self.retired.iter().filter(|name| !registered.contains(name)).cloned().collect();
        let record = Record { registered: limited(registered.into_iter().cloned()), retired };

        let is_needed = self.is_used || !record.retired.is_empty();
        is_needed.then(|| serde_json::to_vec(&record).expect("all keys are strings"))
    }
}

impl History {
    /// Follows a service of this node. `name` is `None` unless a client has registered it.
    pub(crate) fn set_registered(&self, id: &str, name: Option<&str>) {
        let (mut state, name) = (self.state(), name.map(str::to_ascii_lowercase));
        let registry = &mut state.registry;
        if registry.names.get(id) == name.as_ref() {
            return;
        }

        if let Some(old) = registry.names.remove(id) {
            registry.retire(old);
        }
        registry.names.extend(name.map(|name| (id.to_owned(), name)));
        registry.is_used = true;
        state.update_after(Duration::ZERO);
    }

    /// Must precede [`Self::set_registered`] for a service that `remove_after` has removed.
    pub(crate) fn set_expired(&self, id: &str) {
        let mut state = self.state();
        if let Some(name) = state.registry.names.remove(id) {
            state.registry.retired.retain(|other| *other != name);
            state.update_after(Duration::ZERO);
        }
    }
}

impl State {
    /// Whether the member's record will tell if the removal of this service is on purpose.
    pub(super) fn is_registered(&self, node: &Name, service: &str) -> bool {
        self.registered.get(node).is_some_and(|names| names.contains(&service.to_ascii_lowercase()))
    }

    /// Must be called after the entries for this state are recorded.
    pub(super) fn follow_registry(&mut self, node: &Name, state: &AnnouncedState) {
        let record = read(state);
        let has_record = record.is_some();
        let Record { mut registered, retired } = record.unwrap_or_default();

        let mut missing = self.registered.remove(node).unwrap_or_default();
        missing.retain(|name| !registered.contains(name));
        for name in Vec::from_iter(missing.extract_if(.., |name| retired.contains(name))) {
            self.retire(&name);
        }

        // After a restart, the record can arrive later than the rest of the state.
        if has_record {
            self.end_losses(node, |name| registered.contains(name) || retired.contains(name));
        }

        if is_full(&retired) {
            missing.clear();
        }
        let services = if missing.is_empty() { Vec::new() } else { state.decode().services };
        for name in missing {
            if !services.iter().any(|service| service.name.eq_ignore_ascii_case(&name)) {
                self.push(loss(node, name));
            } else if has_record {
                // The removal is still on its way. Without a record, the member may have gone back to an older release.
                registered.push(name);
            }
        }

        if !registered.is_empty() {
            self.registered.insert(node.clone(), limited(registered));
        }
    }

    /// Ends the losses of a member that is gone for good.
    pub(super) fn drop_registry(&mut self, node: &Name) {
        self.registered.remove(node);
        self.end_losses(node, |_| true);
    }

    fn end_losses(&mut self, node: &Name, has_ended: impl Fn(&String) -> bool) {
        let node = shortened(node);
        for entry in self.queues.of_topic_mut(Topic::Prune) {
            if entry.subject.node == node && entry.services.iter().any(&has_ended) {
                entry.services.clear();
                entry.is_written = false;
                self.changes.send_replace(());
            }
        }
    }
}

/// Each name has a subject of its own, so that a later line in the file can replace its entry.
fn loss(node: &Name, service: String) -> Entry {
    let mut entry = Entry::new(node, Change::ServiceDeregistered, Topic::Prune);
    entry.subject.service_id = Some(shortened(&service.as_str().into()));
    Entry { services: vec![service], ..entry }
}

/// It leaves out the names that are unprintable or beyond the member's role.
fn read(state: &AnnouncedState) -> Option<Record> {
    let bytes = state.further_record(REGISTRY_KEY).filter(|bytes| bytes.len() <= RECORD_BYTES_MAX)?;
    let Record { registered, retired } = serde_json::from_slice(bytes).ok()?;

    let is_valid = |name: &String| printable(name) == *name && state.allows(Right::Service, name);
    let admitted = |names: Vec<String>| limited(names.into_iter().filter(is_valid));
    Some(Record { registered: admitted(registered), retired: admitted(retired) })
}
