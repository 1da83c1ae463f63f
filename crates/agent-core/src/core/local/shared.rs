//! [`Local`] behind a mutex. Nothing waits while it is locked, so a change is always made whole.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serfdom::Tags;
use serfdom_config::Config;
use serfdom_config::service::AgentFormats;
use serfdom_discovery::local::actions::{Action, CheckKey, Event};
use serfdom_discovery::local::services::DeployJob;
use serfdom_discovery::local::state::{Local, LocalConfig, Restored};
use serfdom_proto::swim::Instant;
use tokio::sync::{Notify, watch};
use tokio::time;

use super::ports::Ports;
use crate::history::History;
use crate::problems::{Fault, Source};
use crate::telemetry::Telemetry;

pub(super) struct Shared {
    local: Mutex<Local>,
    /// The time that `local` knows as zero.
    origin: time::Instant,
    pub(super) telemetry: Telemetry,
    history: History,
    pub(super) ports: Arc<Ports>,
    /// Wakes the task after a change.
    changed: Notify,
    /// Whether no check fails only for lack of a result.
    has_results: watch::Sender<bool>,
    /// See [`Local::awaits_deploy_answer`].
    pub(super) awaits_deploy_answer: Notify,
    /// Changes after each write of the member state or of the tags.
    pub(super) announcements: watch::Sender<()>,
}

/// The result of [`Shared::poll`].
pub(super) struct Work {
    pub(super) actions: Vec<Action>,
    /// Each with the `root_script` of its service, if that has one.
    pub(super) jobs: Vec<(DeployJob, Option<String>)>,
    /// See [`Local::superseded_scripts`].
    pub(super) superseded: Vec<String>,
    /// The time of the next call, unless a change precedes it.
    pub(super) deadline: Option<time::Instant>,
}

impl Shared {
    pub(super) fn new(config: &Config, restored: Restored, telemetry: Telemetry, history: History) -> Self {
        let local = Local::new(&local_config(config), restored, &AgentFormats, Instant::ZERO);
        let has_results = watch::Sender::new(local.pending().next().is_none());
        Self {
            local: Mutex::new(local),
            origin: time::Instant::now(),
            telemetry,
            history,
            ports: Arc::default(),
            changed: Notify::new(),
            has_results,
            awaits_deploy_answer: Notify::new(),
            announcements: watch::Sender::new(()),
        }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Local) -> T) -> T {
        read(&self.lock())
    }

    /// Makes a change at the current time. The task does the work that follows from it.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Local, Instant) -> T) -> T {
        let mut local = self.lock();
        let result = change(&mut local, self.now());
        self.record_events(&mut local);

        self.note_results(&local);
        self.changed.notify_one();
        result
    }

    pub(super) fn poll(&self) -> Work {
        let mut local = self.lock();
        let actions = local.poll(self.now());
        self.record_events(&mut local);

        // A deadline may have removed a service whose check has no result.
        if !*self.has_results.borrow() {
            self.note_results(&local);
        }
        self.ports.set_interval(local.watch_interval());
        if local.awaits_deploy_answer() {
            self.awaits_deploy_answer.notify_one();
        }
        let jobs = local.take_deploy_jobs();
        let root_scripts: Vec<_> = jobs.iter().map(|job| local.root_script(&job.service.id)).collect();
        Work {
            actions,
            jobs: jobs.into_iter().zip(root_scripts).collect(),
            superseded: local.superseded_scripts().to_vec(),
            deadline: local.next_deadline().map(|deadline| self.real_time(deadline)),
        }
    }

    /// Waits for a change. One that has preceded the call counts too.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Waits until no check fails only for lack of a result.
    pub(super) async fn first_results(&self) {
        let _ = self.has_results.subscribe().wait_for(|has_results| *has_results).await;
    }

    /// When the last agent would have made the next attempt of a check. `None` if it is due at once.
    pub(super) fn next_attempt(&self, key: &CheckKey) -> Option<time::Instant> {
        self.lock().next_attempt(key).map(|due| self.real_time(due))
    }

    pub(super) fn now(&self) -> Instant {
        Instant::ZERO + self.origin.elapsed()
    }

    pub(super) fn real_time(&self, time: Instant) -> time::Instant {
        self.origin + time.since(Instant::ZERO)
    }

    fn record_events(&self, local: &mut Local) {
        for event in local.take_events() {
            match event {
                Event::Checks { service, checks } => {
                    if let Some(id) = &service {
                        let registered = local.services().registered(id).ok();
                        self.history.set_registered(id, registered.map(|it| it.service.name.as_str()));
                    } else {
                        self.history.retain_check_errors(|name| checks.iter().any(|(kept, _)| kept == name));
                    }
                    self.telemetry.count(|agent| {
                        agent.services = local.services().count() as u64;
                        agent.set_checks(service.as_deref(), checks);
                    });
                }
                Event::Result { check, has_failed, is_failing } => self.telemetry.count(|agent| {
                    agent.check(check.service.as_deref(), check.name).record(has_failed, is_failing);
                }),
                Event::Output { check, error } => self.history.set_check_error(&check, &error),
                Event::Expired(id) => self.history.set_expired(&id),
                Event::Omitted(omission, error) => {
                    let fault = error.map(|error| Fault::of_omission(&omission, &error));
                    self.telemetry.reports().set(Source::Omitted(omission), fault);
                }
            }
        }
    }

    fn note_results(&self, local: &Local) {
        self.has_results.send_replace(local.pending().next().is_none());
    }

    fn lock(&self) -> MutexGuard<'_, Local> {
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn local_config(config: &Config) -> LocalConfig {
    LocalConfig {
        name: config.settings.node_name.clone(),
        protocol: config.node.serf.protocol_version,
        tags: config.node.serf.tags.clone(),
        setting_tags: config.node.serf.announced_tags(&Tags::new()),
        checks: config.checks.clone(),
        services: config.services.clone(),
    }
}
