//! Services that lack instances, or have vanished.

use std::collections::BTreeMap;

use serfdom_proto::swim::Name;

use super::facts::{Facts, seconds_of};
use super::problem::{Problem, faults};
use crate::catalog::survey::Count;
use crate::history::entry::{Change, Entry, Topic, shortened};
use crate::instance::Instance;
use crate::names::first_names;
use crate::shell::shell_argument;

pub const SERVICES_UNKNOWN: &str = "services-unknown";
pub const SERVICE_UNAVAILABLE: &str = "service-unavailable";
pub const SERVICE_GONE: &str = "service-gone";

faults! {
    /// The agent has not received the services of its cluster yet.
    Error SERVICES_UNKNOWN "Services not known yet": ServicesUnknown
        "The agent has not received the services of its cluster yet.",
        "Correct the other findings, or try again in a moment.";
    /// A service has no available instance.
    Error SERVICE_UNAVAILABLE "Service is down": Unavailable { service: String, word: String, instances: usize }
        "The service '{service}' has no available instance (0 of {instances}).",
        "`serf services {word}` shows why each one is out.";
    /// The last instance of a service has vanished: its member has left, `remove_after` has removed it while it wasn't
    /// drained, or its agent has come back without the registration. Agents that saw it happen report it until
    /// `tombstone_timeout`. Deregistering the last instance doesn't cause it.
    Error SERVICE_GONE "Service is gone": ServiceGone { service: String, name: String }
        "It has left, and had the last instance of '{service}'.",
        "Start it again. If you have retired the service, run `serf force-leave -prune {name}`.";
    ServiceLost { service: String, word: String }
        "It had the last instance of '{service}', which vanished without being deregistered.",
        "Register it again. If you have retired the service, run `serf services forget {word}`.";
    /// At least half of the members of a service have left since its last instance arrived. It ends like `service-gone`.
    Warning "service-shrunk" "Service has shrunk": Shrunk { service: String, word: String, names: String, left: usize }
        "The service '{service}' has shrunk to {left} instance(s), because these members have left: {names}.",
        "Start them again. If you have scaled it down, run `serf services forget {word}`.";
    /// A service has a loopback address, which other machines receive too.
    Warning "loopback-service" "Service on a loopback address": LoopbackService { service: String, address: String }
        "It announces the service {service} at {address}, so clients on other machines connect to themselves.",
        "Unless it is local on purpose, make the service listen on the network, and remove its 'address' or set one that \
         other machines can reach.";
}

impl Fault {
    pub fn unavailable(service: &str, instances: usize) -> Problem {
        Self::Unavailable { service: service.to_owned(), word: word(service), instances }
            .problem()
            .of_service(service)
    }
}

pub(super) fn assess(facts: &Facts) -> Vec<Problem> {
    if !facts.knowledge.services.is_whole() && !facts.catalog.serves_services() {
        return vec![Fault::ServicesUnknown.problem()];
    }

    let services = &facts.survey.services;
    let unavailable = services.iter().filter(|(_, count)| count.available == 0);
    let mut problems: Vec<_> = unavailable
        .map(|(name, count)| Problem {
            since: latest_loss(facts, name),
            ..Fault::unavailable(name, count.instances)
        })
        .collect();

    for (service, entries) in missed(facts) {
        problems.extend(match services.get(service) {
            None => Some(gone(facts, service, &entries)),
            Some(count) => shrunk(facts, service, count.instances, &entries),
        });
    }
    for (service, (node, address)) in facts.survey.loopback.iter() {
        let fault = Fault::LoopbackService { service: service.clone(), address: address.clone() };
        problems.push(facts.of_member(node, fault.problem()).of_service(service));
    }
    problems
}

/// Whether a service lacks an instance that is meant to get traffic. One with the weight 0 is on standby, as after the
/// rollback of a canary.
pub fn is_short(count: Count) -> bool {
    count.available == 0 || count.available + count.standby < count.instances
}

/// When the last of a service's unavailable instances went out of rotation, in seconds since 1970.
pub(super) fn latest_loss(facts: &Facts, service: &str) -> Option<u64> {
    let instances = facts.catalog.instances(|_, it| it.has_name(service));
    let mut causes: BTreeMap<Name, Vec<&Entry>> = BTreeMap::new();
    let lost: Vec<_> = instances.iter().filter(|it| !it.is_available()).collect();
    causes.extend(lost.iter().map(|it| (shortened(&it.node.id), Vec::new())));

    // Collects the entries that have taken something out, and that no later one has undone.
    for entry in &facts.history {
        let Some(open) = causes.get_mut(&entry.subject.node) else { continue };
        let undone: &[Change] = match entry.change {
            Change::Reachable | Change::Joined => &[Change::Unreachable, Change::Flapping, Change::Failed],
            Change::CheckPassing => &[Change::CheckFailing],
            Change::Undrained => &[Change::Drained],
            Change::ServicePassing => &[Change::ServiceFailing],
            Change::ServiceUndrained => &[Change::ServiceDrained],
            Change::Unreachable
            | Change::Flapping
            | Change::Failed
            | Change::CheckFailing
            | Change::Drained
            | Change::ServiceFailing
            | Change::ServiceDrained => {
                open.push(entry);
                continue;
            }
            _ => continue,
        };
        open.retain(|it| it.subject != entry.subject || !undone.contains(&it.change));
    }

    let onset = |instance: &&Instance<'_>| {
        let is_its =
            |entry: &&&Entry| entry.subject.service_id.as_ref().is_none_or(|id| *id == *instance.service.id);
        seconds_of(causes.get(&shortened(&instance.node.id))?.iter().find(is_its)?)
    };
    lost.iter().filter_map(onset).max()
}

/// For each service, the recent entries in which a member has left with it or has lost it, the latest first.
fn missed(facts: &Facts) -> BTreeMap<&str, Vec<&Entry>> {
    let mut missed = BTreeMap::<&str, Vec<&Entry>>::new();
    for entry in facts.history.iter().rev().filter(|entry| facts.is_within(facts.departure_lifetime, entry)) {
        entry.services.iter().for_each(|service| missed.entry(service).or_default().push(entry));
    }
    missed
}

fn gone(facts: &Facts, service: &str, entries: &[&Entry]) -> Problem {
    let leave = entries.iter().find(|entry| entry.topic == Topic::Membership);
    let member = &leave.unwrap_or(&entries[0]).subject.node;
    let fault = match leave {
        Some(_) => Fault::ServiceGone { service: service.to_owned(), name: word(&member.to_string()) },
        None => Fault::ServiceLost { service: service.to_owned(), word: word(service) },
    };
    Problem { since: seconds_of(entries[0]), ..facts.of_member(member, fault.problem()).of_service(service) }
}

/// A problem if at least half of a service's members have left. Machines that are replaced one by one leave
/// too, so only the leaves after the last registration count.
fn shrunk(facts: &Facts, service: &str, left: usize, entries: &[&Entry]) -> Option<Problem> {
    let has_name = |name: &Name| name.as_bytes().eq_ignore_ascii_case(service.as_bytes());
    let is_arrival =
        |it: &&Entry| it.change == Change::ServiceRegistered && it.service.as_ref().is_some_and(has_name);
    let arrival = facts.history.iter().rfind(is_arrival).map_or(i64::MIN, |entry| entry.position);

    let leaves = entries.iter().rev().filter(|it| it.topic == Topic::Membership && it.position > arrival);
    let names: Vec<Name> = leaves.map(|entry| entry.subject.node.clone()).collect();
    (names.len() >= left).then(|| {
        let fault = Fault::Shrunk {
            service: service.to_owned(),
            word: word(service),
            names: first_names(&names),
            left,
        };
        fault.problem().of_service(service)
    })
}

fn word(name: &str) -> String {
    shell_argument(name, "NAME").to_owned()
}
