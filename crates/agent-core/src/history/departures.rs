//! The services that members still had when they left. The entry of the leave keeps them, so they survive a restart.
//! The [losses](super::losses) end in the same ways.

use std::collections::BTreeSet;
use std::time::Duration;

use serfdom::trust::Right;
use serfdom::{Member, Name, TransitionKind};
use serfdom_discovery::history::action::Action;
use serfdom_discovery::history::announcements::Announced;
use serfdom_discovery::history::entry::{Change, Entry, MemberChange, Subject, Topic};
use serfdom_discovery::node::Node;

use super::{History, State};

/// An entry keeps this many names of services, with this many bytes together.
pub(super) const NAMES_MAX: usize = 128;
const BYTES_MAX: usize = 2048;

/// The settings of the node that concern departures.
#[derive(Clone, Copy)]
pub(crate) struct DepartureRules {
    /// When the node reaps a member that has left. After a restart it may not list that member, and so never does.
    pub(crate) lifetime: Duration,
    pub(crate) enforces_roles: bool,
}

impl History {
    pub(crate) fn set_departure_rules(&self, rules: DepartureRules) {
        self.state().departure_rules = rules;
    }

    /// Whether the member has left, so that this agent or another one may report that until it is pruned.
    pub(crate) fn has_departed(&self, member: &Name) -> bool {
        let mut state = self.state();
        let latest = state.queues.latest_mut(Topic::Membership, &Subject::of(member));
        latest.is_some_and(|entry| entry.change == Change::Left)
    }

    /// Ends a departure on all agents. Those that no longer list the member take no notice of its prune.
    pub(crate) fn record_prune(&self, member: &Name) {
        self.state().follow_prune(member);
        self.record_action(Change::Removed, Action::new(&member.to_string(), String::new()));
    }

    /// Retires a service on all agents.
    pub(crate) fn record_retirement(&self, service: &str) {
        self.state().retire(service);
        self.record_action(Change::ServiceDeregistered, Action::new(service, String::new()));
    }
}

impl State {
    /// Must be called before the entries of the change are recorded.
    pub(super) fn follow_departure(&mut self, change: &MemberChange<'_>, entries: &mut [Entry]) {
        let member = change.member;
        if change.kind == TransitionKind::Update
            && let Some(service) = change.previous.and_then(tagged_service)
            && tagged_service(member).as_ref() != Some(&service)
        {
            self.retire(&service);
        }

        let is_peer = member.name != self.local;
        for entry in entries {
            if matches!(entry.change, Change::ForcedOut | Change::Removed) {
                self.drop_registry(&member.name);
            }

            match (entry.change, entry.topic) {
                (Change::Left, Topic::Membership) if is_peer => entry.services = self.services_of(member),
                (Change::Joined | Change::Removed, _) => self.end_departure(&member.name),
                _ => {}
            }
        }
    }

    fn services_of(&self, member: &Member) -> Vec<String> {
        let state = self.announced.get(&member.name).map(Announced::state);
        let announced = state.map(|state| state.decode().services).unwrap_or_default();
        let is_admitted = |name: &String| match state {
            Some(state) => state.allows(Right::Service, name),
            None => !self.departure_rules.enforces_roles,
        };

        let names = announced.iter().map(|service| service.name.as_str().to_ascii_lowercase());
        let names: BTreeSet<String> = names.chain(tagged_service(member).filter(is_admitted)).collect();
        limited(names)
    }

    fn departure_mut(&mut self, member: &Name) -> Option<&mut Entry> {
        let latest = self.queues.latest_mut(Topic::Membership, &Subject::of(member));
        latest.filter(|entry| !entry.services.is_empty())
    }

    /// The node only reports the removal of a member that it lists, so this adds the entry for any other.
    pub(super) fn follow_prune(&mut self, member: &Name) {
        self.end_departure(member);
        if let Some(entry) = self.restored.prune(member) {
            self.push(entry);
        }
    }

    fn end_departure(&mut self, member: &Name) {
        let Some(entry) = self.departure_mut(member) else { return };

        // Otherwise the alarm would return for each member that has left before.
        let position = entry.position;
        for service in entry.services.clone() {
            self.forget_until(position, &service);
        }
    }

    /// Forgets a service, because somebody has removed an instance on purpose.
    pub(super) fn retire(&mut self, service: &str) {
        self.forget_until(i64::MAX, service);
    }

    fn forget_until(&mut self, last: i64, service: &str) {
        let is_named = |name: &String| name.eq_ignore_ascii_case(service);
        for topic in [Topic::Membership, Topic::Prune] {
            for entry in self.queues.of_topic_mut(topic).filter(|entry| entry.position <= last) {
                if let Some(position) = entry.services.iter().position(is_named) {
                    entry.services.remove(position);
                    entry.is_written = false;
                    self.changes.send_replace(());
                }
            }
        }
    }
}

/// The first names that fit into an entry.
pub(super) fn limited(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut bytes = 0;
    let fits = |name: &String| {
        bytes += name.len();
        bytes <= BYTES_MAX
    };
    names.into_iter().take(NAMES_MAX).take_while(fits).collect()
}

fn tagged_service(member: &Member) -> Option<String> {
    Some(Node::of(member)?.services.first()?.name.as_str().to_ascii_lowercase())
}
