//! Turns changes in a member's announcement into entries: for its services, and for their checks and drains.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use compact_str::CompactString;
use serfdom_proto::swim::Name;

use super::action::Action;
use super::entry::{
    Change, DEPLOY, Entry, OF_ALL_SERVICES, Topic, shortened, shortened_error, shortened_reason,
};
use super::restored::RestoredServices;
use crate::deploy::{Deployment, Stage};
use crate::service::announcement::{AnnouncedState, Announcement};
use crate::service::{CheckResult, Service};

/// The last state of a member that has announced something.
#[derive(Clone, Default)]
pub struct Announced {
    state: AnnouncedState,
    /// The checks whose latest entry is a failure. `state` can't tell that while a check has no result.
    failing: BTreeSet<CheckKey>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct CheckKey {
    service_id: CompactString,
    name: CompactString,
}

/// The result of [`compare`].
pub struct Comparison {
    pub entries: Vec<Entry>,
    /// The former names of the services that have kept their IDs.
    pub renamed: Vec<CompactString>,
    /// The checks and the drain reason of the node, without its services.
    pub announcement: Announcement,
    /// The state to pass as `previous` to the next comparison.
    pub announced: Announced,
}

impl Announced {
    pub fn state(&self) -> &AnnouncedState {
        &self.state
    }

    /// The checks of the node, and the reason of its drain.
    pub fn of_node(&self) -> Announcement {
        self.state.decode_node()
    }

    /// A copy to pass to [`compare`]. The failing checks move into it, because they may be many.
    pub fn take(&mut self) -> Self {
        Self { state: self.state.clone(), failing: mem::take(&mut self.failing) }
    }
}

/// Compares the state of a member with its previous one, and reads only the services that have changed.
/// `restored` has the member's services that only an earlier run has seen. Each is removed from it once
/// `state` has it.
pub fn compare(
    node: &Name,
    previous: Option<Announced>,
    restored: &mut RestoredServices,
    state: AnnouncedState,
) -> Comparison {
    // A join brings all services of a cluster at once. They get a topic of their own, so that they don't push
    // out the entries of real changes.
    let is_first = previous.is_none();
    let Announced { state: previous, mut failing } = previous.unwrap_or_default();
    // A new member's state arrives part by part, so a service in a new part counts as a first one too.
    let is_in_new_part =
        |service: &Service| !previous.has_part_of(&service.id) && state.has_part_of(&service.id);

    let [before, after] = state.decode_changes(&previous);
    let mut removed: BTreeMap<_, _> = before.services.iter().map(|service| (&service.id, service)).collect();

    let (mut entries, mut renamed) = (Vec::new(), Vec::new());
    for service in &after.services {
        let old = removed.remove(&service.id).map(AsRef::as_ref);
        let recorded = restored.remove(&Name::from(service.id.as_str())).unwrap_or_default();
        if old.is_none_or(|old| is_moved(old, service)) {
            let topic =
                if is_first || is_in_new_part(service) { Topic::FirstServices } else { Topic::Service };
            let entry = registration(node, service, topic);
            if recorded.name != entry.service || recorded.endpoint.as_ref() != Some(&entry.reason) {
                entries.push(entry);
            }
        }

        if let Some(old) = old {
            renamed.extend((old.name != service.name).then(|| old.name.clone()));
            entries.extend(weight_entry(node, old, service));
        }

        let key = |check: &Name| CheckKey { service_id: service.id.clone(), name: check.to_string().into() };
        failing.extend(recorded.failing.iter().map(key));
        entries.extend(check_entries(node, service, &mut failing));
        let outcome = old.and_then(|old| deploy_entry(node, old, service));
        // The reason of a failed deploy needs no second entry.
        let has_failed = Deployment::of(service).is_some_and(|deployment| deployment.stage == Stage::Failed);
        if !(outcome.is_some() && has_failed && old.is_some_and(|old| old.is_drained)) {
            entries.extend(drain_entry(node, old.and_then(drain_reason).or(recorded.drain_reason), service));
        }
        entries.extend(outcome);
    }
    for service in removed.into_values() {
        take_failing(&mut failing, service);
        entries.push(Entry::of_service(node, service, Change::ServiceDeregistered, Topic::Service));
    }

    let announcement = state.decode_node();
    entries.extend(node_check_entries(node, &previous, &announcement, &mut failing));

    Comparison { entries, renamed, announcement, announced: Announced { state, failing } }
}

/// Whether clients find the service under another name or at another endpoint.
fn is_moved(old: &Service, new: &Service) -> bool {
    old.name != new.name || old.port != new.port || old.address_text() != new.address_text()
}

fn registration(node: &Name, service: &Service, topic: Topic) -> Entry {
    let address = service.address_text();
    let reason = match service.port() {
        Some(port) if address.is_empty() => format!("port {port}"),
        Some(port) => format!("port {port} of {address}"),
        None => address,
    };
    Entry { reason: reason.into(), ..Entry::of_service(node, service, Change::ServiceRegistered, topic) }
}

fn weight_entry(node: &Name, old: &Service, new: &Service) -> Option<Entry> {
    // A member whose state is full announces the weight 0 only as a drain. That is no change.
    let has_same_effect = (old.weight, old.is_drained) == (new.weight, new.is_drained);
    if has_same_effect || old.listed_weight() == new.listed_weight() {
        return None;
    }
    Some(Entry::of_action(
        node,
        Change::WeightChanged,
        Topic::Observed,
        Action::of_weight(old.listed_weight(), new),
    ))
}

fn deploy_entry(node: &Name, old: &Service, new: &Service) -> Option<Entry> {
    let (before, after) = (Deployment::of(old)?, Deployment::of(new)?);
    let was_installed =
        matches!(before.stage, Stage::Running | Stage::Waiting) && before.version() == after.version();
    let reason = match after.stage {
        Stage::Running if before.stage == Stage::Deploying && after.release.order < before.release.order => {
            format!("put off the deploy of {}, and kept its version", before.version()?)
        }
        Stage::Running if !was_installed => format!("deployed {}", after.version()?),
        Stage::Failed if before != after => drain_reason(new)?,
        _ => return None,
    };
    let entry = Entry::of_service(node, new, Change::Query, Topic::Query);
    let error = (after.stage == Stage::Failed).then(|| reason.clone());
    Some(Entry { cause: Some(DEPLOY.into()), reason: reason.into(), error, ..entry })
}

/// Removes the checks of a service from `failing`, and returns them.
fn take_failing(failing: &mut BTreeSet<CheckKey>, service: &Service) -> BTreeSet<CheckKey> {
    let first = CheckKey { service_id: service.id.clone(), name: CompactString::default() };
    let taken: BTreeSet<_> =
        failing.range(first..).take_while(|key| key.service_id == service.id).cloned().collect();
    for key in &taken {
        failing.remove(key);
    }
    taken
}

/// Updates the checks of a service in `failing`. A failing check that is removed ends as passing, with a reason.
fn check_entries(node: &Name, service: &Service, failing: &mut BTreeSet<CheckKey>) -> Vec<Entry> {
    let failed_before = take_failing(failing, service);
    let key = |name: &str| CheckKey { service_id: service.id.clone(), name: name.into() };
    let entry = |name: &str, change| {
        let mut entry = Entry::of_service(node, service, change, Topic::ServiceCheck);
        entry.subject.check = Some(shortened(&name.into()));
        entry
    };

    let mut entries = Vec::new();
    for check in service.checks.iter().filter(|check| check.counts_as_failure()) {
        let key = key(&check.name);
        if failed_before.contains(&key) {
            failing.insert(key);
        } else if !check.is_pending() {
            failing.insert(key);
            entries.push(Entry { error: error_of(check), ..entry(&check.name, Change::ServiceFailing) });
        }
    }

    for key in failed_before.iter().filter(|key| !failing.contains(key)) {
        let is_removed = service.checks.iter().all(|check| check.name != key.name);
        let reason = if is_removed { "the check was removed" } else { "" };
        entries.push(Entry { reason: reason.into(), ..entry(&key.name, Change::ServicePassing) });
    }
    entries
}

/// Like [`check_entries`], for the node's checks in Consul's format. Its other checks get their entries from
/// the tag `failing`, unless the failure begins as a suspicion, which sets no tag.
fn node_check_entries(
    node: &Name,
    previous: &AnnouncedState,
    announcement: &Announcement,
    failing: &mut BTreeSet<CheckKey>,
) -> Vec<Entry> {
    // No service has the empty ID.
    let is_followed = |check: &&CheckResult| {
        let key = CheckKey { service_id: CompactString::default(), name: check.name.clone() };
        check.details.is_some() || check.is_suspect() || failing.contains(&key)
    };
    let checks = announcement.node_checks.iter().filter(is_followed).cloned().collect();
    let owner = Service { checks, ..Service::new("", 0) };

    let had_no_details = || previous.decode_node().node_checks.iter().all(|check| check.details.is_none());

    let mut entries = Vec::new();
    for found in check_entries(node, &owner, failing) {
        let (change, reason) = match found.change {
            Change::ServiceFailing => (Change::CheckFailing, OF_ALL_SERVICES.into()),
            // A node without services stops announcing its checks when they all pass.
            _ if announcement.node_checks.is_empty() && had_no_details() => (Change::CheckPassing, "".into()),
            _ => (Change::CheckPassing, found.reason),
        };
        let mut entry = Entry { reason, error: found.error, ..Entry::new(node, change, Topic::Check) };
        entry.subject.check = found.subject.check;
        entries.push(entry);
    }
    entries
}

/// `None` unless the service is drained.
fn drain_reason(service: &Service) -> Option<String> {
    service.is_drained.then(|| shortened_reason(&service.details().drain_reason))
}

/// `before` is the previous result of [`drain_reason`].
fn drain_entry(node: &Name, before: Option<String>, service: &Service) -> Option<Entry> {
    let (change, reason) = match (before, drain_reason(service)) {
        (None, Some(reason)) => (Change::ServiceDrained, reason),
        // A member whose state is full leaves the reasons out. That is no change.
        (Some(old), Some(reason)) if reason != old && !reason.is_empty() => (Change::ServiceDrained, reason),
        (Some(_), None) => (Change::ServiceUndrained, String::new()),
        _ => return None,
    };
    Some(Entry { reason: reason.into(), ..Entry::of_service(node, service, change, Topic::ServiceDrain) })
}

fn error_of(check: &CheckResult) -> Option<String> {
    (!check.error.is_empty()).then(|| shortened_error(&check.error))
}

/// Adds what a member announces to the entry for a change of its tags: the error of a check, or the reason of a drain.
pub fn complete(entry: &mut Entry, announcement: &Announcement) {
    match (entry.change, &entry.subject.check) {
        (Change::CheckFailing, Some(name)) if entry.error.is_none() => {
            let has_name = |check: &&CheckResult| check.name.as_bytes() == name.as_bytes();
            let check = announcement.node_checks.iter().find(has_name);
            entry.error = check.filter(|check| check.is_failing && !check.is_pending()).and_then(error_of);
            entry.is_written &= entry.error.is_none();
        }
        (Change::Drained, _) if entry.reason.is_empty() => {
            entry.reason = shortened_reason(&announcement.drain_reason).into();
            entry.is_written &= entry.reason.is_empty();
        }
        _ => {}
    }
}
