//! Health checks that fail or flap, and the texts of drains. A drain is intended, so it is not in the list.

use std::collections::{BTreeMap, BTreeSet};

use serfdom_proto::swim::Name;

use super::facts::Facts;
use super::problem::{Problem, faults};
use crate::deploy::{Deployment, Stage};
use crate::history::entry::{Change, Entry, Subject};
use crate::history::flaps::{FLAP_WINDOW, OUTAGES_MIN};
use crate::node::Node;
use crate::service::{CheckResult, Service};
use crate::shell::shell_argument;

pub const CHECK_FAILING: &str = "check-failing";
pub const SERVICE_FAILING: &str = "service-failing";

faults! {
    /// A check of a node fails, or is [suspect](checks.md#suspects) of more than a single timeout.
    Error CHECK_FAILING "Member check is failing": CheckFailing { check: String, node: String }
        "Its check '{check}' fails, so its services get no traffic.",
        "Repair what it tests; `serf checks {node}` shows its state.";
    CheckSuspect { check: String, node: String }
        "Its check '{check}' fails, so its services only get traffic where too few others would remain.",
        "Repair what it tests; `serf checks {node}` shows its state.";
    /// The same for a check of a service.
    Error SERVICE_FAILING "Health check is failing": ServiceFailing { check: String, service: String, node: String }
        "The check '{check}' of its service '{service}' fails.",
        "Repair what it tests; `serf checks {node}` shows its state.";
    /// A check has failed three times in the last 5 minutes, not counting the time of a drain.
    Warning "check-flapping" "Health check is flapping":
        CheckFlapping { check: String, owner: String, failures: usize, minutes: u64, node: String }
        "The check '{check}' of {owner} has failed {failures} times in the last {minutes} minutes.",
        "Look for a crash loop; `serf history {node}` has the times and the errors.";
    /// A member is drained. Only `serf status` and the doctor mention that.
    Warning "drained" "Member is drained": Drained { node: String }
        "It is drained.", "Run `serf drain -node={node} off` to put it back.";
    /// The same for one of its services, for one with the weight 0, and for one that a deploy keeps out.
    Warning "service-drained" "Instance is drained": ServiceDrained { service: String, id: String, node: String }
        "Its service '{service}' is drained.", "Run `serf drain -node={node} -service={id} off` to put it back.";
    Standby { service: String, id: String, node: String } "Its service '{service}' is on standby, with the weight 0.",
        "When it should get traffic, run `serf services weight -node={node} {id} reset`.";
    Held { service: String, word: String } "A deploy keeps its service '{service}' out of rotation.",
        "`serf deploy {word}` shows what is left to do.";
}

/// Adds the error of a check or the reason of a drain to its problem. `label` is "Last error" or "Reason".
pub fn with_reason(mut problem: Problem, label: &str, reason: &str) -> Problem {
    if !reason.is_empty() {
        problem.problem += &format!(" {label}: {}.", reason.trim_end_matches('.'));
    }
    problem
}

pub(super) fn assess(facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::new();
    for node in &facts.affected {
        problems.extend(node.checks().filter_map(|check| failing(facts, node, None, &check)));
        // An application is expected to be down while its deploy runs, and a failed deploy is a problem of its own.
        let is_held =
            |service: &Service| Deployment::of(service).is_some_and(|it| it.stage != Stage::Running);
        for service in node.services.iter().filter(|service| !is_held(service)) {
            problems
                .extend(service.checks.iter().filter_map(|check| failing(facts, node, Some(service), check)));
        }
    }

    problems.extend(
        recent_failures(facts)
            .into_values()
            .filter(|all| all.len() >= OUTAGES_MIN)
            .map(|all| flapping(facts, &all)),
    );
    problems
}

fn failing(facts: &Facts, node: &Node, service: Option<&Service>, result: &CheckResult) -> Option<Problem> {
    if !result.counts_as_failure() {
        return None;
    }

    let (check, word) = (result.name.to_string(), shell_argument(&node.name, "NODE").to_owned());
    let fault = match service {
        Some(service) => {
            Fault::ServiceFailing { check: check.clone(), service: service.name.to_string(), node: word }
        }
        None if result.is_failing => Fault::CheckFailing { check: check.clone(), node: word },
        None => Fault::CheckSuspect { check: check.clone(), node: word },
    };
    let error = if facts.shows_check_errors { result.error.as_str() } else { "" };

    let service_id = service.map(|service| service.id.to_string());
    let subject = [service_id.as_ref(), Some(&check)].map(|text| text.map(Name::from));
    let since = facts.latest(&node.id, |entry| {
        is_failure(entry) && entry.subject.service_id == subject[0] && entry.subject.check == subject[1]
    });
    let service = service.map(|service| service.name.to_string());
    Some(Problem {
        service,
        service_id,
        check: Some(check),
        since,
        ..with_reason(fault.problem(), "Last error", error).on(node)
    })
}

/// The times at which each check has begun to fail. A deploy restarts an instance during a drain, so those don't count.
fn recent_failures(facts: &Facts) -> BTreeMap<&Subject, Vec<&Entry>> {
    let (mut drains, mut failures) = (BTreeSet::new(), BTreeMap::<&Subject, Vec<&Entry>>::new());
    for entry in &facts.history {
        let Subject { node, service_id, .. } = &entry.subject;
        match entry.change {
            Change::Drained | Change::ServiceDrained => _ = drains.insert((node, service_id)),
            Change::Undrained | Change::ServiceUndrained => _ = drains.remove(&(node, service_id)),
            Change::ServiceDeregistered => {
                failures.retain(|it, _| (&it.node, &it.service_id) != (node, service_id))
            }
            Change::Left | Change::ForcedOut | Change::Removed => failures.retain(|it, _| it.node != *node),
            _ if drains.contains(&(node, &None)) || drains.contains(&(node, service_id)) => {}
            _ if is_failure(entry) && facts.is_within(FLAP_WINDOW, entry) => {
                failures.entry(&entry.subject).or_default().push(entry)
            }
            _ => {}
        }
    }
    failures
}

fn flapping(facts: &Facts, failures: &[&Entry]) -> Problem {
    let Entry { subject, service, .. } = failures[0];
    let [service, service_id, check] =
        [service, &subject.service_id, &subject.check].map(|it| it.as_ref().map(Name::to_string));

    let fault = Fault::CheckFlapping {
        check: check.clone().unwrap_or_default(),
        owner: service.as_ref().map_or_else(|| "its node".to_owned(), |name| format!("its service '{name}'")),
        failures: failures.len(),
        minutes: FLAP_WINDOW.as_secs() / 60,
        node: shell_argument(&subject.node.to_string(), "NODE").to_owned(),
    };
    Problem { service, service_id, check, ..facts.of_member(&subject.node, fault.problem()) }
}

fn is_failure(entry: &Entry) -> bool {
    matches!(entry.change, Change::CheckFailing | Change::ServiceFailing)
}
