//! The registered services that vanish although nobody has deregistered them: `remove_after` removes one, or its agent
//! returns without its data directory.
//!
//! In the state of a member, that looks like any other removal. So an agent has a record for each name that its clients have
//! registered, which it marks when the service expires. It also announces the origin of its history, which lasts as long as
//! its registrations do. A name that goes while the origin stays was deregistered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use serfdom::Name;
use serfdom::trust::Right;
use serfdom_discovery::history::entry::{Change, Entry, Topic, shortened};
use serfdom_discovery::service::announcement::{AnnouncedState, NAME_PREFIX};
use serfdom_support::text::printable;

use super::departures::{NAMES_MAX, limited};
use super::{History, SERVICES_WAIT, State};

const REGISTERED: &[u8] = b"true";
const EXPIRED: &[u8] = b"false";

/// The source of this agent's records. All names are in lower case.
#[derive(Default)]
pub(super) struct Registry {
    /// By ID.
    names: BTreeMap<String, String>,
    /// The latest first.
    expired: Vec<String>,
    /// Whether a peer may know a name, also from an earlier run.
    pub(super) is_used: bool,
}

/// A name that a member has announced as registered.
pub(super) struct Watched {
    name: String,
    origin: Option<u64>,
    is_lost: bool,
    /// Since when the member has listed the service without a record.
    unrecorded_since: Option<Instant>,
}

impl Watched {
    fn new(name: String, origin: Option<u64>) -> Self {
        Self { name, origin, is_lost: false, unrecorded_since: None }
    }
}

impl Registry {
    /// By key. The origin has the empty name.
    pub(super) fn records(&self, origin: u64) -> BTreeMap<String, Vec<u8>> {
        let registered = limited(self.names.values().cloned().collect::<BTreeSet<_>>());

        let mut records = BTreeMap::new();
        for (names, record) in [(&self.expired, EXPIRED), (&registered, REGISTERED)] {
            records.extend(names.iter().map(|name| (format!("{NAME_PREFIX}{name}"), record.to_vec())));
        }
        records.extend(self.is_used.then(|| (NAME_PREFIX.to_owned(), origin.to_string().into_bytes())));
        records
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
            registry.expired.retain(|other| *other != old);
        }
        registry.names.extend(name.map(|name| (id.to_owned(), name)));
        registry.is_used = true;
        state.update_after(Duration::ZERO);
    }

    /// Must precede [`Self::set_registered`] for a service that `remove_after` has removed.
    pub(crate) fn set_expired(&self, id: &str) {
        let mut state = self.state();
        if let Some(name) = state.registry.names.remove(id) {
            let others = state.registry.expired.iter().filter(|other| **other != name).cloned();
            state.registry.expired = limited([name.clone()].into_iter().chain(others));
            state.update_after(Duration::ZERO);
        }
    }
}

impl State {
    /// Whether the member's records will tell if the removal of this service is on purpose.
    pub(super) fn is_registered(&self, node: &Name, service: &str) -> bool {
        self.registered
            .get(node)
            .is_some_and(|all| all.iter().any(|it| it.name.eq_ignore_ascii_case(service)))
    }

    /// Must be called after the entries for this state are recorded.
    pub(super) fn follow_registry(&mut self, node: &Name, state: &AnnouncedState, now: Instant) {
        let origin = state.named_record("").and_then(|record| serde_json::from_slice(record).ok());
        let is_valid = |name: &&str| printable(name) == *name && state.allows(Right::Service, name);
        let registered = limited(state.names_with(REGISTERED).filter(is_valid).map(str::to_owned));
        if !registered.is_empty() {
            self.end_losses(node, |name| registered.contains(name));
        }

        let (mut kept, mut services) = (Vec::new(), None);
        for mut watched in self.registered.remove(node).unwrap_or_default() {
            let record = state.named_record(&watched.name);
            if record == Some(REGISTERED) {
                continue;
            }
            if record.is_none() && origin.is_some() && origin == watched.origin {
                self.retire(&watched.name);
                continue;
            }

            // The records and the services arrive in either order, so a service may briefly outlast its record. If it stays,
            // it now comes from the configuration, or its member has gone back to a release without records.
            if watched.unrecorded_since.is_some_and(|since| now > since + SERVICES_WAIT) {
                continue;
            }

            let services = services.get_or_insert_with(|| state.decode().services);
            let is_listed = services.iter().any(|service| service.has_name(&watched.name));
            if !is_listed && !std::mem::replace(&mut watched.is_lost, true) {
                self.push(loss(node, watched.name.clone()));
            }
            if is_listed && record.is_none() {
                watched.unrecorded_since.get_or_insert(now);
            }
            // An origin that is still on its way may show that the service was deregistered after all.
            if is_listed || origin.is_none() {
                kept.push(watched);
            }
        }

        kept.truncate(NAMES_MAX);
        kept.extend(registered.into_iter().map(|name| Watched::new(name, origin)));
        if !kept.is_empty() {
            self.registered.insert(node.clone(), kept);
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

#[cfg(test)]
mod tests {
    use serfdom::MemberState;
    use serfdom_discovery::service::announcement::Records;
    use serfdom_discovery::testing::member_state;

    use super::*;

    /// What is missed if a member returns without its records, and its service goes only after a delay.
    fn missed_after(delay: Duration) -> Vec<String> {
        let (mut state, node, start) = (State::new("a".into(), 0), Name::from("db"), Instant::now());
        state.registered.insert(node.clone(), vec![Watched::new("postgres".into(), Some(1))]);

        let service = br#"{"id":"postgres","name":"postgres","port":1,"weight":1}"#;
        let records = Records::from_iter([("serfdom:service:postgres".to_owned(), Some(service.to_vec()))]);
        state.follow_registry(&node, &AnnouncedState::new(member_state(&records), None), start);
        state.follow_registry(&node, &AnnouncedState::new(MemberState::default(), None), start + delay);

        state.queues.entries().flat_map(|entry| entry.services.clone()).collect()
    }

    #[test]
    fn service_is_missed_if_its_record_goes_first() {
        assert_eq!(missed_after(Duration::from_secs(1)), ["postgres"]);
    }

    #[test]
    fn service_that_has_moved_to_the_configuration_is_not_missed() {
        assert_eq!(missed_after(Duration::from_secs(60)), [""; 0]);
    }
}
