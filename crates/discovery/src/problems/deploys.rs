//! Deploys that have failed or not finished, instances with the wrong version, and services below their minimum.

use super::facts::Facts;
use super::problem::{Problem, faults};
use crate::catalog::survey::Deployed;
use crate::deploy::{Plan, Release, Stage};
use crate::shell::shell_argument;

pub const BELOW_MINIMUM: &str = "below-minimum";
pub const DEPLOY_FAILED: &str = "deploy-failed";
pub const VERSION_OUTDATED: &str = "version-outdated";

faults! {
    /// A service has fewer available instances than its [minimum](deploys.md#the-minimum).
    Error BELOW_MINIMUM: BelowMinimum { service: String, word: String, available: usize, minimum: usize }
        "The service '{service}' has {available} available instance(s), and its minimum is {minimum}.",
        "`serf services {word}` shows which are out, and `serf services minimum {word} N` changes the minimum.";
    /// A deploy has failed on an instance, which stays out of rotation until one succeeds there.
    Error DEPLOY_FAILED: Failed { service: String, word: String, version: String, reason: String, undo: String }
        "Its service '{service}' is out of rotation, because {reason}.",
        "Fix the cause and run `serf deploy {word} {version}` again{undo}.";
    /// An instance in rotation has missed a deploy, for example during a partition.
    Error VERSION_OUTDATED: Outdated { service: String, word: String, own: String, version: String }
        "Its service '{service}' runs {own}, but should run {version}.",
        "Run `serf deploy {word} {version}`, which only updates the instances that are behind.";
    /// A deploy is under way, has failed or was interrupted.
    Warning "deploy-unfinished": Unfinished { service: String, word: String, version: String, done: usize, all: usize, undo: String }
        "The deploy of {version} to the service '{service}' has not finished: {done} of {all} instances run it.",
        "Unless it is still running, finish it with `serf deploy {word} {version}`{undo}.";
    /// The instances of a service still have the weights from a canary that is gone, so a new one gets little traffic.
    Warning "leftover-weights": LeftoverWeights { service: String, word: String, weight: u16 }
        "Instances of the service '{service}' still have the weight {weight}, so a new one gets less than its share.",
        "If the canary is over, run `serf services weight -cluster {word} reset`.";
}

pub(super) fn assess(facts: &Facts) -> Vec<Problem> {
    if !facts.knowledge.services.is_whole() {
        return Vec::new();
    }

    let mut problems = Vec::new();
    for (service, instances) in facts.survey.deployed.iter() {
        let plan = facts.plans.get(service).cloned().unwrap_or_default();
        problems.extend(instances.iter().filter_map(|instance| of_instance(facts, service, &plan, instance)));
        problems.extend(unfinished(service, &plan, instances));
    }

    for (service, Plan { minimum, .. }) in facts.plans.iter() {
        let available = facts.survey.services.get(service).map_or(0, |count| count.available);
        if available < *minimum {
            let fault = Fault::BelowMinimum {
                service: service.clone(),
                word: word(service),
                available,
                minimum: *minimum,
            };
            problems.push(fault.problem().of_service(service));
        }
    }
    for (service, &weight) in facts.survey.leftover_weights.iter() {
        let fault = Fault::LeftoverWeights { service: service.clone(), word: word(service), weight };
        problems.push(fault.problem().of_service(service));
    }
    problems
}

fn of_instance(facts: &Facts, name: &str, plan: &Plan, instance: &Deployed) -> Option<Problem> {
    let Deployed { node, id, deployment, reason } = instance;
    let fault = match (deployment.stage, &plan.release) {
        (Stage::Failed, _) => {
            let version = deployment.release.version.clone();
            let has_reason = facts.shows_check_errors && !reason.is_empty();
            let reason = if has_reason { reason.clone() } else { format!("the deploy of {version} failed") };
            Fault::Failed {
                service: name.to_owned(),
                word: word(name),
                undo: undo(name, plan, &version),
                version,
                reason,
            }
        }
        (Stage::Running, Some(wanted)) if deployment.release.is_outdated_by(wanted) => {
            let own = deployment.version().unwrap_or("an unknown version").to_owned();
            Fault::Outdated {
                service: name.to_owned(),
                word: word(name),
                own,
                version: wanted.version.clone(),
            }
        }
        _ => return None,
    };
    Some(Problem { service_id: Some(id.clone()), ..facts.of_member(node, fault.problem()).of_service(name) })
}

fn unfinished(service: &str, plan: &Plan, instances: &[Deployed]) -> Option<Problem> {
    let announced: Vec<&Release> = instances.iter().map(|it| &it.deployment.release).collect();
    let version = plan.unfinished(&announced)?.version.clone();

    let done = instances.iter().filter(|it| it.deployment.runs(&version)).count();
    let fault = Fault::Unfinished {
        service: service.to_owned(),
        word: word(service),
        undo: undo(service, plan, &version),
        version,
        done,
        all: instances.len(),
    };
    Some(fault.problem().of_service(service))
}

fn undo(service: &str, plan: &Plan, version: &str) -> String {
    let advice = |before| format!(", or go back with `serf deploy {} {before}`", word(service));
    plan.version_before(version).map(advice).unwrap_or_default()
}

fn word(name: &str) -> String {
    shell_argument(name, "NAME").to_owned()
}
