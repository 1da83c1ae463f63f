//! Deploys that have failed or not finished, instances with the wrong version, and services below their minimum.

use std::time::Duration;

use serfdom_proto::swim::Name;

use super::facts::Facts;
use super::problem::{Problem, faults};
use super::services::latest_loss;
use crate::catalog::survey::Deployed;
use crate::deploy::{
    Deployment, Intent, Kind, Plan, ServiceState, Stage, deploy_command, release_key, rollback_command,
};
use crate::health::HealthStatus;
use crate::history::entry::Entry;
use crate::shell::shell_argument;

pub const BELOW_MINIMUM: &str = "below-minimum";
pub const DEPLOY_FAILED: &str = "deploy-failed";
pub const VERSION_OUTDATED: &str = "version-outdated";

/// How long after the healthy time of a batch the next one has usually begun.
const BATCH_GAP: Duration = Duration::from_secs(3);

faults! {
    /// A service has fewer available instances than its [minimum](deploys.md#the-minimum).
    Error BELOW_MINIMUM "Below its minimum": BelowMinimum { service: String, word: String, available: usize, minimum: usize }
        "The service '{service}' has {available} available instance(s), and its minimum is {minimum}.",
        "`serf services {word}` shows which are out, and `serf services minimum {word} N` changes the minimum.";
        TooFewSpares { service: String, word: String, available: usize, spares: usize, minimum: usize }
        "The service '{service}' has {available} available instance(s), but only {spares} can count towards its minimum of {minimum}, because the others are suspect or unreachable.",
        "`serf services {word}` shows what is wrong with them, and `serf services minimum {word} N` changes the minimum.";
    /// A deploy has failed on an instance, which stays out of rotation until its script has succeeded and it is healthy.
    Error DEPLOY_FAILED "Deploy failed": Failed { service: String, command: String, reason: String, undo: String }
        "Its service '{service}' stays drained, because {reason}.",
        "Fix the cause and run `{command}`{undo}.";
        FailedOnDrainedMember { service: String, reason: String, node: String }
        "Its service '{service}' stays drained, because {reason}.",
        "Deploys skip a drained member. Fix the cause and run `serf drain -node={node} off`.";
    /// An instance in rotation has missed a deploy or a rollback, for example during a partition.
    Error VERSION_OUTDATED "Outdated version": Outdated { service: String, command: String, own: String, version: String }
        "Its service '{service}' runs {own}, but should run {version}.",
        "Run `{command}`, which only updates the instances that are behind.";
        NotReinstalled { service: String, command: String, version: String }
        "Its service '{service}' has missed a forced deploy, and still runs an earlier installation of {version}.",
        "Run `{command}`, which only updates the instances that are behind.";
    /// A deploy is under way, has failed, was interrupted, or has only reached the machines that you selected.
    Warning "deploy-unfinished" "Deploy is unfinished":
        Unfinished { service: String, command: String, name: String, done: usize, all: usize, undo: String }
        "The {name} has not finished for the service '{service}': {done} of {all} instances are done.",
        "Unless it is still running, finish it with `{command}`{undo}.";
        UnderWay { service: String, word: String, name: String, done: usize, all: usize }
        "The {name} is under way for the service '{service}': {done} of {all} instances are done.",
        "Wait for it to end. `serf deploy {word}` shows the version of each instance.";
    /// An instance in rotation has no `deploy` setting, although its service has a version.
    Warning "deploy-missing" "No deploy command": NoCommand { service: String, version: String, key: String }
        "Its service '{service}' has no deploy command, so it may not be running {version}.",
        "Add `deploy` to the service there, and reload the agent. If you no longer deploy this service with Serfdom, run `serf kv delete {key}`.";
    /// The instances of a service still have the weights from a canary that is gone, so a new one gets little traffic.
    Warning "leftover-weights" "Leftover weights": LeftoverWeights { service: String, word: String, weight: u16 }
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
        let deployments = instances.iter().map(|it| &it.deployment).collect();
        let state = ServiceState { plan: &plan, intent: facts.intents.get(service), deployments };
        let intent = state.unfinished();

        problems.extend(
            instances.iter().filter_map(|it| of_instance(facts, service, &state, intent.as_ref(), it)),
        );
        problems.extend(intent.and_then(|intent| unfinished(facts, service, &state, &intent)));
    }
    problems.extend(without_command(facts));

    for (service, Plan { minimum, .. }) in facts.plans.iter() {
        problems.extend(below_minimum(facts, service, *minimum));
    }
    for (service, &weight) in facts.survey.leftover_weights.iter() {
        let fault = Fault::LeftoverWeights { service: service.clone(), word: word(service), weight };
        problems.push(fault.problem().of_service(service));
    }
    problems
}

fn below_minimum(facts: &Facts, name: &str, minimum: usize) -> Option<Problem> {
    let available = facts.survey.services.get(name).map_or(0, |count| count.available);
    let spares = available - facts.survey.non_spares.get(name).unwrap_or(&0);
    if spares >= minimum {
        return None;
    }

    let (service, word) = (name.to_owned(), word(name));
    let fault = match spares == available {
        true => Fault::BelowMinimum { service, word, available, minimum },
        false => Fault::TooFewSpares { service, word, available, spares, minimum },
    };
    Some(Problem { since: latest_loss(facts, name), ..fault.problem().of_service(name) })
}

fn of_instance(
    facts: &Facts,
    name: &str,
    state: &ServiceState<'_>,
    unfinished: Option<&Intent>,
    instance: &Deployed,
) -> Option<Problem> {
    let Deployed { node, id, deployment, reason, .. } = instance;
    let command = |version: &str| repair_command(name, state, unfinished, &node.to_string(), version);
    let fault = match deployment.stage {
        Stage::Failed => {
            let failed = &deployment.release.version;
            let has_reason = facts.shows_check_errors && !reason.is_empty();
            let reason = if has_reason { reason.clone() } else { format!("the deploy of {failed} failed") };
            // Advice must not bring back a version that has been given up.
            let version = state.target(unfinished).unwrap_or(failed);
            let (service, undo) = (name.to_owned(), undo(name, state, version));
            let member = facts.survey.affected.iter().find(|member| member.id == *node);
            match member.filter(|member| member.tagged.has(HealthStatus::Drained)) {
                Some(member) => {
                    let node = shell_argument(&member.name, "NODE").to_owned();
                    Fault::FailedOnDrainedMember { service, reason, node }
                }
                None => Fault::Failed { service, command: command(version), reason, undo },
            }
        }
        Stage::Running if state.is_outdated(unfinished, deployment) => {
            let (service, version) = (name.to_owned(), state.target(unfinished)?.to_owned());
            let (command, own) =
                (command(&version), deployment.version().unwrap_or("an unknown version").to_owned());
            if own == version {
                Fault::NotReinstalled { service, command, version }
            } else {
                Fault::Outdated { service, command, own, version }
            }
        }
        _ => return None,
    };
    let is_failure = |entry: &Entry| entry.is_failed_deploy() && entry.subject.service_id == Some(id.into());
    let since = facts.latest(node, is_failure).filter(|_| deployment.stage == Stage::Failed);
    Some(Problem {
        service_id: Some(id.clone()),
        since,
        ..facts.of_member(node, fault.problem()).of_service(name)
    })
}

/// The command that brings one member to the version that it should have.
fn repair_command(
    service: &str,
    state: &ServiceState<'_>,
    unfinished: Option<&Intent>,
    member: &str,
    version: &str,
) -> String {
    // Anything less would end a forced deploy, although it has not reached the others.
    if let Some(forced) = unfinished.filter(|it| it.is_forced && state.version() == Some(version)) {
        return forced.command(service, state.plan, "");
    }
    match unfinished.map(|intent| intent.kind) {
        Some(Kind::Rollback) => rollback_command(service, version),
        None if state.is_rolled_back() => rollback_command(service, version),
        None => deploy_command(service, "", version),
        // The unfinished deploy may be a trial, which must not reach all servers by way of a repair.
        Some(_) => deploy_command(service, &format!(" -node={}", shell_argument(member, "NODE")), version),
    }
}

fn unfinished(facts: &Facts, service: &str, state: &ServiceState<'_>, intent: &Intent) -> Option<Problem> {
    let all = state.deployments.len();
    let done = state.deployments.iter().filter(|it| intent.is_met_by(it)).count();
    // The version of a rollback is stored already, so nothing is at stake once all instances run it.
    if intent.kind == Kind::Rollback && done == all {
        return None;
    }

    if is_under_way(facts, service, state, intent) {
        let fault = Fault::UnderWay {
            service: service.to_owned(),
            word: word(service),
            name: intent.name(),
            done,
            all,
        };
        return Some(Problem { title: Some("Deploy is running"), ..fault.problem().of_service(service) });
    }

    let fault = Fault::Unfinished {
        service: service.to_owned(),
        command: intent.command(service, state.plan, ""),
        undo: undo(service, state, &intent.release.version),
        name: intent.name(),
        done,
        all,
    };
    Some(fault.problem().of_service(service))
}

/// Whether an instance is being updated, or one has just been and the command is watching it before it goes on.
fn is_under_way(facts: &Facts, service: &str, state: &ServiceState<'_>, intent: &Intent) -> bool {
    let has_stage = |stage| state.deployments.iter().any(|it| it.stage == stage);
    if has_stage(Stage::Deploying) || has_stage(Stage::Failed) {
        return has_stage(Stage::Deploying);
    }

    let Some(terms) = &intent.terms else { return false };
    let has_name = |name: &Name| name.as_bytes().eq_ignore_ascii_case(service.as_bytes());
    let latest = facts.history.iter().rfind(|it| it.is_deploy() && it.service.as_ref().is_some_and(has_name));
    latest.is_some_and(|entry| facts.is_within(terms.healthy_time.saturating_add(BATCH_GAP), entry))
}

fn without_command(facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (service, plan) in facts.plans.iter() {
        let Some(release) = &plan.release else { continue };

        // Compare the counts first, which usually saves a pass over all instances.
        let available = facts.survey.services.get(service).map_or(0, |count| count.available);
        let deployed = facts.survey.deployed.get(service).into_iter().flatten();
        if deployed.filter(|it| it.is_available).count() == available {
            continue;
        }

        let instances = facts.catalog.instances(|_, it| it.has_name(service) && Deployment::of(it).is_none());
        for instance in instances.iter().filter(|it| it.is_available()) {
            let fault = Fault::NoCommand {
                service: service.clone(),
                version: release.version.clone(),
                key: shell_argument(&release_key(service), "KEY").to_owned(),
            };
            let problem = fault.problem().on(instance.node).of_service(service);
            problems.push(Problem { service_id: Some(instance.service.id.to_string()), ..problem });
        }
    }
    problems
}

fn undo(service: &str, state: &ServiceState<'_>, version: &str) -> String {
    let advice = |before| format!(", or go back with `{}`", rollback_command(service, before));
    state.way_back(version).map(advice).unwrap_or_default()
}

fn word(name: &str) -> String {
    shell_argument(name, "NAME").to_owned()
}
