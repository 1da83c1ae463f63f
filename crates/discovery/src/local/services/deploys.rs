//! The installers of the services that have a `deploy` command, and what they change in the announcements.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use serfdom_proto::serf::Certainty;
use serfdom_proto::swim::{Instant, Name};

use super::Services;
use super::running_check::{RunningCheck, any_fails};
use crate::catalog::Catalog;
use crate::check::service::public_reason;
use crate::definition::{Definition, NODE_ID};
use crate::deploy::listing::describe_failure;
use crate::deploy::rule::Answer;
use crate::deploy::{
    Deployment, Failure, Installer, Intents, META_KEY, Plan, Plans, Progress, Record, Release, Request,
    Standing, Surroundings, Work,
};
use crate::local::actions::Change;
use crate::service::{CheckResult, Service};

/// The records on the disk, by [`record_key`].
pub type DeployRecords = BTreeMap<String, Record>;

/// The work of the installer of one service.
#[derive(Debug)]
pub struct DeployJob {
    pub service: Service,
    /// Whether the service has checks of its own.
    pub has_checks: bool,
    pub work: Work,
}

impl DeployJob {
    pub fn key(&self) -> String {
        record_key(&self.service)
    }
}

#[derive(Default)]
pub(super) struct Deploys {
    /// By ID.
    instances: BTreeMap<String, Instance>,
    /// The ID of this run of the agent. It stays across a handover, at which nothing leaves the rotation.
    run: Option<u32>,
    records: DeployRecords,
    plans: Plans,
    intents: Intents,
    /// The services whose installers have a question for the listing, each with the latest answer.
    answers: BTreeMap<String, Option<Answer>>,
    certainty: Certainty,
    jobs: Vec<DeployJob>,
    /// The IDs of the services whose script must end, because a later deploy is waiting.
    superseded: Vec<String>,
    deadline: Option<Instant>,
}

struct Instance {
    key: String,
    installer: Installer,
    /// The deployment that was last announced, with the reason why it was held out of rotation.
    shown: Option<(Deployment, Option<String>)>,
    standing: Standing,
    needs_close_watch: bool,
}

/// The key of an instance's stored record. It has the service's name too, because an ID can pass to another service.
pub fn record_key(service: &Service) -> String {
    format!("{}/{}", service.lower_name(), service.id)
}

/// Whether a check shows that the service on this port has no requests left to finish.
fn is_broken(check: &CheckResult, port: u16) -> bool {
    let is_closed = check.suspicion.as_ref().is_some_and(|it| it.closed_ports.contains(&port));
    is_closed || (check.is_failing && !check.is_pending())
}

impl Deploys {
    pub(super) fn is_held(&self, id: &str) -> bool {
        self.instances.get(id).is_some_and(|instance| instance.installer.is_held())
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.instances.contains_key(id)
    }

    pub(super) fn hold(&mut self, id: &str) {
        if let Some(instance) = self.instances.get_mut(id) {
            instance.installer.hold();
        }
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.instances.remove(id);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Adds the deployment to a service's metadata, and drains the service while its installer holds it out
    /// of rotation. A version that a client has registered itself is removed.
    pub(super) fn announce(&self, mut service: Service) -> Service {
        let instance = self.instances.get(service.id.as_str());
        if instance.is_none() && service.meta.get(META_KEY).is_none() {
            return service;
        }

        let mut meta = service.meta.to_map();
        meta.remove(META_KEY);
        if let Some(Instance { installer, standing, .. }) = instance {
            let announced = installer.deployment().announced(*standing, self.run.unwrap_or_default());
            meta.insert(META_KEY.to_owned(), announced);
        }
        service.meta = meta.into();

        if let Some(reason) = instance.and_then(|it| it.installer.reason()) {
            service.is_drained = true;
            service.details.get_or_insert_default().drain_reason = public_reason(&reason);
        }
        service
    }
}

impl Services {
    /// Follows a new or changed definition. `is_serving` is whether the node had a service with its ID before.
    pub(super) fn configure_deploy(&mut self, definition: &Definition, is_serving: bool, now: Instant) {
        let (id, key) = (definition.id(), record_key(&definition.service));
        let former = self.deploys.instances.remove(id);
        let Some(settings) = self.formats.deploy(definition) else { return };

        let instance = match former {
            Some(mut former) if former.key == key => {
                former.installer.settings = settings;
                former
            }
            _ => {
                let mut installer = Installer::new(settings, is_serving && former.is_none());
                if let Some(record) = self.deploys.records.get(&key) {
                    installer.restore(record.clone(), now);
                }
                Instance {
                    key,
                    installer,
                    shown: None,
                    standing: Standing::default(),
                    needs_close_watch: false,
                }
            }
        };
        self.deploys.instances.insert(id.to_owned(), instance);
    }

    /// The record of a service that has lost its `deploy` setting while it may be half installed.
    fn abandoned_deploy(&mut self, id: &str) -> Option<&mut Record> {
        let record = self.deploys.records.get_mut(&record_key(&self.entries.get(id)?.definition.service))?;
        (record.error.is_some() && !self.deploys.instances.contains_key(id)).then_some(record)
    }

    /// Drains a service that has lost its `deploy` setting while it may be half installed. No deploy can put
    /// it back in rotation any more, but the operator can end an ordinary drain.
    pub(super) fn drain_abandoned_deploy(&mut self, id: &str) {
        if let Some(Record { version, .. }) = self.abandoned_deploy(id) {
            let reason = format!("'deploy' was removed before the deploy of {version} had succeeded");
            // The service exists, so this can't fail.
            let _ = self.set_drain(id, true, &reason);
        }
    }

    /// Clears the record of an abandoned deploy when its drain ends. It stays until then, so that a crash
    /// can't lose both.
    pub(super) fn forget_abandoned_deploy(&mut self, id: &str) {
        if self.abandoned_deploy(id).map(mem::take).is_some() {
            let service = self.entries[id].definition.service.clone();
            self.deploys.jobs.push(DeployJob {
                service,
                has_checks: !self.checks.defined(id).is_empty(),
                work: Work { record: Record::default(), script: None, time_left: None },
            });
        }
    }

    pub(in crate::local) fn restore_deploys(&mut self, records: DeployRecords, run: u32, now: Instant) {
        self.deploys.run.get_or_insert(run);
        for Instance { key, installer, .. } in self.deploys.instances.values_mut() {
            if let Some(record) = records.get(key) {
                installer.restore(record.clone(), now);
            }
        }
        self.deploys.records = records;

        for id in self.entries.iter().map(|entry| entry.definition.id().to_owned()).collect::<Vec<_>>() {
            self.drain_abandoned_deploy(&id);
        }
    }

    pub(in crate::local) fn deploy_run(&self) -> Option<u32> {
        self.deploys.run.filter(|_| !self.deploys.instances.is_empty())
    }

    pub(in crate::local) fn continue_deploy_run(&mut self, run: Option<u32>) {
        self.deploys.run = run;
    }

    pub(in crate::local) fn runs_deploy_command(&self) -> bool {
        self.deploys.instances.values().any(|instance| instance.installer.is_installing())
    }

    pub(in crate::local) fn needs_close_watch(&self) -> bool {
        self.deploys.instances.values().any(|instance| instance.needs_close_watch)
    }

    pub(in crate::local) fn set_plans(&mut self, plans: Plans, certainty: Certainty) {
        self.deploys.plans = plans;
        if certainty.is_whole() && self.deploys.certainty != Certainty::Confirmed {
            self.deploys.certainty = certainty;
        }
    }

    pub(in crate::local) fn set_intents(&mut self, intents: Intents) {
        let Deploys { intents: former, answers, .. } = &mut self.deploys;
        answers.retain(|name, _| former.get(name) == intents.get(name));
        *former = intents;
    }

    pub(in crate::local) fn deploy_questions(&self) -> impl Iterator<Item = bool> {
        self.deploys.answers.values().map(Option::is_some)
    }

    pub(in crate::local) fn answer_deploys(
        &mut self,
        catalog: &Catalog,
        down_for: impl Fn(&Name) -> Option<Duration>,
    ) {
        let Deploys { plans, intents, answers, .. } = &mut self.deploys;
        for (name, answer) in answers {
            let plan = plans.get(name).cloned().unwrap_or_default();
            let has_spare = catalog.can_spare_local(name, plan.minimum);
            let listing = catalog.deploy_listing(name, plan, intents.get(name).cloned(), &down_for);
            *answer = Answer::new(&listing, has_spare);
        }
    }

    pub(in crate::local) fn root_script(&self, id: &str) -> Option<String> {
        self.formats.root_script(&self.entries.get(id)?.definition)
    }

    pub(in crate::local) fn root_scripts_needed(
        &self,
        name: &str,
        release: &Release,
        request: &Request,
    ) -> Vec<(String, Service, Duration)> {
        let name = name.to_ascii_lowercase();
        let mut needed = Vec::new();
        for (id, Instance { installer, .. }) in &self.deploys.instances {
            let service = &self.entries[id].definition.service;
            if service.has_name(&name) && installer.is_new_work(release, request) {
                needed.extend(
                    self.root_script(id).map(|script| (script, service.clone(), installer.settings.timeout)),
                );
            }
        }
        needed
    }

    /// Requests a release for all instances of a service, and returns the progress of the one that is furthest behind.
    pub(in crate::local) fn install(
        &mut self,
        name: &str,
        release: &Release,
        request: &Request,
        now: Instant,
    ) -> Progress {
        let name = name.to_ascii_lowercase();
        let wanted = self.deploys.plans.get(&name).and_then(|plan| plan.release.as_ref());

        let instances = self.deploys.instances.iter_mut();
        let instances = instances.filter(|(id, _)| self.entries[id].definition.service.has_name(&name));
        let mut installers: Vec<_> = instances.map(|(id, instance)| (id, &mut instance.installer)).collect();

        let rank = |progress: &Progress| match progress {
            _ if progress.is_postponed() => 3,
            Progress::Superseded(_) => 0,
            Progress::Working(_) => 1,
            Progress::Failed(_) => 2,
            Progress::Done => 4,
        };
        let missing = || Progress::Failed(Failure::new("its service has no 'deploy' command"));
        let all =
            installers.iter_mut().map(|(_, installer)| installer.request(release, request, wanted, now));
        let progress = all.min_by_key(rank).unwrap_or_else(missing);

        for (id, installer) in installers {
            if progress.is_postponed() {
                installer.end_postponement();
            }
            // No check would take it out.
            if matches!(request, Request::Reject(_)) && self.checks.defined(id).is_empty() {
                installer.await_port(now);
            }
        }
        progress
    }

    pub(in crate::local) fn advance_deploys(&mut self, is_node_drained: bool, now: Instant) {
        let Deploys {
            instances,
            records,
            plans,
            intents,
            answers,
            certainty,
            jobs,
            superseded,
            deadline,
            ..
        } = &mut self.deploys;
        *deadline = None;
        superseded.clear();
        let (former_answers, no_plan) = (mem::take(answers), Plan::default());

        let with_script = instances.iter().filter(|(_, instance)| instance.installer.runs_script());
        let mut with_script: BTreeSet<String> =
            with_script.map(|(id, _)| self.entries[id].definition.service.lower_name()).collect();

        for (id, Instance { key, installer, shown, standing, needs_close_watch }) in instances.iter_mut() {
            let (entry, checks) = (&self.entries[id], self.checks.defined(id));
            let service = &entry.definition.service;
            let is_node_out = is_node_drained || any_fails(self.checks.of(NODE_ID));
            let name = service.lower_name();
            let failing = checks.iter().map(RunningCheck::result).find(CheckResult::counts_as_failure);
            let around = Surroundings {
                id,
                plan: plans.get(&name).unwrap_or(&no_plan),
                certainty: *certainty,
                intent: intents.get(&name),
                answer: former_answers.get(&name).and_then(Option::as_ref),
                // A suspect may still be in rotation, so it does not count as out.
                is_out: is_node_out || entry.counts_as_drained() || any_fails(checks),
                is_node_drained,
                failing_check: failing.map(|check| describe_failure(&check.name, &check.error)),
                has_node_failure: self.checks.of(NODE_ID).iter().any(|it| it.result().counts_as_failure()),
                is_broken: checks.iter().any(|it| is_broken(&it.result(), service.port)),
                is_script_taken: with_script.contains(&name),
            };

            if let Some(work) = installer.advance(&around, now) {
                records.insert(key.clone(), work.record.clone());
                with_script.extend(work.script.is_some().then(|| name.clone()));
                jobs.push(DeployJob { service: service.clone(), has_checks: !checks.is_empty(), work });
            }
            if installer.is_superseded() {
                superseded.push(id.clone());
            }
            if installer.has_question(&around) {
                answers.insert(name, around.answer.cloned());
            }

            *needs_close_watch = installer.needs_close_watch(&around, now);
            let (new_standing, standing_end) = installer.standing(&around, now);
            if mem::replace(standing, new_standing) != new_standing {
                self.effects.announce_service(id, Change::Status);
            }
            *deadline = [*deadline, installer.deadline(now), standing_end].into_iter().flatten().min();

            let current = (installer.deployment(), installer.reason());
            if shown.as_ref() != Some(&current) {
                match (&current.1, current.0.version()) {
                    (Some(reason), _) => {
                        log::info!(target: "agent", "service '{id}' is out of rotation: {reason}")
                    }
                    (None, Some(version)) => log::info!(target: "agent", "service '{id}' runs {version}"),
                    (None, None) => log::info!(target: "agent", "service '{id}' has no deployed version"),
                }
                *shown = Some(current);
                self.effects.announce_service(id, Change::Status);
            }
        }
    }

    pub(in crate::local) fn take_deploy_jobs(&mut self) -> Vec<DeployJob> {
        mem::take(&mut self.deploys.jobs)
    }

    pub(in crate::local) fn superseded_scripts(&self) -> &[String] {
        &self.deploys.superseded
    }

    pub(in crate::local) fn end_deploy_job(
        &mut self,
        id: &str,
        result: Result<String, Failure>,
        now: Instant,
    ) {
        let Some(instance) = self.deploys.instances.get_mut(id) else { return };
        if !instance.installer.end_work(result, now) {
            return;
        }

        // The results so far are those of the former version.
        self.checks.change(id, |checks| {
            for running in checks {
                if let Some(check) = running.check.attempts() {
                    self.effects.start_check(Some(id), check);
                    *running = RunningCheck::new(running.check.clone(), true, now);
                    running.is_started = true;
                } else if running.ttl().is_some() {
                    running.await_report(now);
                }
            }
        });
        self.effects.announce_service(id, Change::Status);
        self.list_checks(id);
    }
}
