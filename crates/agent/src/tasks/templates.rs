//! Keeps the files of an agent's templates up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use log::Level;
use serfdom::Serf;
use serfdom_agent_core::core::Core;
use serfdom_agent_core::core::catalog::LiveCatalog;
use serfdom_agent_core::core::local::handle::LocalNode;
use serfdom_agent_core::core::subscribers::{RecordedCluster, Subscribers};
use serfdom_agent_core::telemetry::Telemetry;
use serfdom_templates::failures::{Failures, Renderer, Report};
use serfdom_templates::{Outcome, Template, TemplateError, TemplateSettings, follow};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

const TARGET: &str = "agent.template";
/// How long an agent that stops waits for updates that have begun. The systemd unit allows 90 s for the whole stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// One lock for each file, by its path.
type Locks = BTreeMap<String, Arc<Mutex<()>>>;

/// The tasks that write the files.
pub(crate) struct TemplateRunner {
    shared: Arc<Shared>,
    /// The task of the current templates, and earlier ones that complete an update.
    tasks: JoinSet<()>,
    /// After a reload, a template waits only for the last update of its own file.
    locks: Locks,
    current: Vec<Template>,
}

struct Shared {
    serf: Serf,
    telemetry: Telemetry,
    catalog: Arc<LiveCatalog>,
    local: LocalNode,
    failures: Failures,
    /// The files of the current templates. Each replacement is a change, even with the same files.
    files: watch::Sender<BTreeSet<String>>,
}

/// Templates with the same command, which runs once for all of them.
#[derive(Default)]
struct Group {
    templates: Vec<Template>,
    locks: Locks,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey {
    command: String,
    /// The file of a template that shares no command.
    only_file: Option<String>,
}

impl GroupKey {
    fn of(settings: &TemplateSettings) -> Self {
        let is_alone = settings.then.is_empty() || settings.then.contains("SERF_FILE");
        let only_file = if is_alone { Some(settings.to.clone()) } else { None };
        Self { command: settings.then.clone(), only_file }
    }
}

impl TemplateRunner {
    pub(crate) fn new(core: &Core) -> Self {
        let shared = Shared {
            serf: core.node().clone(),
            telemetry: core.telemetry().clone(),
            catalog: core.catalog().clone(),
            local: core.local().clone(),
            failures: core.template_failures().clone(),
            files: watch::Sender::default(),
        };
        Self { shared: Arc::new(shared), tasks: JoinSet::new(), locks: Locks::new(), current: Vec::new() }
    }

    /// Replaces the templates. Updates that have begun are completed. New ones wait for `checked`, the first results of
    /// the checks.
    pub(crate) fn replace(
        &mut self,
        mut templates: Vec<Template>,
        checked: impl Future<Output = ()> + Send + 'static,
    ) {
        for former in mem::replace(&mut self.current, templates.clone()) {
            templates.iter().for_each(|template| template.continue_from(&former));
        }

        let served: Vec<_> = templates.extract_if(.., |template| template.settings.to.is_empty()).collect();
        self.set_files(templates.iter().map(|template| template.settings.to.clone()).collect());

        // A template without a file has no updates that could report its error.
        for template in served {
            let route = format!("/v1/render/{}", template.settings.name);
            self.shared
                .failures
                .record(Renderer::Agent, Report::new(&route, template.certain_error().as_ref()));
        }
        if templates.is_empty() {
            return;
        }

        let groups = self.group(templates);
        let shared = self.shared.clone();
        let replaced = shared.files.subscribe();
        self.tasks.spawn(async move {
            let mut subscribers = Subscribers::default();
            let mut followers = Vec::new();
            for group in &groups {
                let (cluster, changes) = subscribers.add(
                    &shared.catalog,
                    &shared.local,
                    group.templates.iter().any(Template::may_use_values),
                );
                followers.push(shared.follow(group, cluster, changes));
            }
            tokio::join!(shared.notify(checked, subscribers, replaced), join_all(followers));
        });
    }

    /// Removes all templates. Updates that have begun are completed.
    pub(crate) fn stop(&mut self) {
        self.set_files(BTreeSet::new());
    }

    /// Waits for updates that have begun. Call it after [`Self::stop`].
    pub(crate) async fn finish(&mut self) {
        let all_ended = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(SHUTDOWN_TIMEOUT, all_ended).await.is_err() {
            log::warn!(target: TARGET, "shutting down: killed an unfinished update; the next start repeats it");
            self.tasks.abort_all();
        }
    }

    /// Ends the current task, and removes the tasks, locks, metrics and failures that are no longer needed.
    fn set_files(&mut self, files: BTreeSet<String>) {
        self.shared.telemetry.count(|agent| agent.templates.retain(|file, _| files.contains(file)));
        self.shared.failures.retain_own(|file| files.contains(file));
        while self.tasks.try_join_next().is_some() {}
        self.locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        self.shared.files.send_replace(files);
    }

    fn group(&mut self, templates: Vec<Template>) -> Vec<Group> {
        let mut groups = BTreeMap::<GroupKey, Group>::new();
        for template in templates {
            let file = &template.settings.to;
            let lock = self.locks.entry(file.clone()).or_default();

            let group = groups.entry(GroupKey::of(&template.settings)).or_default();
            group.locks.insert(file.clone(), lock.clone());
            group.templates.push(template);
        }
        groups.into_values().collect()
    }
}

impl Shared {
    /// Reports each change to the groups, until the templates are replaced or the node leaves.
    async fn notify(
        &self,
        checked: impl Future<Output = ()>,
        subscribers: Subscribers,
        mut replaced: watch::Receiver<BTreeSet<String>>,
    ) {
        let notify = async {
            // Until its checks have results the local node counts as failing, and would be removed from its own files.
            checked.await;
            subscribers.notify(&self.serf, &self.catalog).await;
        };

        tokio::select! {
            biased;
            () = notify => {}
            _ = replaced.changed() => {}
        }
    }

    /// Updates the files of a group until the sender of `changes` is dropped.
    async fn follow(&self, group: &Group, cluster: RecordedCluster, mut changes: watch::Receiver<()>) {
        // The first notification follows the checks.
        let _ = changes.changed().await;

        // All groups take their locks in the same order, so they cannot deadlock.
        let mut held = Vec::new();
        for lock in group.locks.values() {
            held.push(lock.lock().await);
        }

        let report =
            |template: &Template, outcome: &Outcome, is_news| self.report(template, outcome, is_news);
        follow(&group.templates, &cluster, changes, report).await;
    }

    fn report(&self, template: &Template, outcome: &Outcome, is_news: bool) {
        let file = &template.settings.to;
        // A reload may have removed the template and its metrics during the update.
        if self.files.borrow().contains(file) {
            let report = Report::new(file, outcome.as_ref().err()).with_warning(template.warning());
            self.failures.record(Renderer::Agent, report);
            self.telemetry.count(|agent| {
                let attempts = agent.templates.entry(file.clone()).or_default();
                attempts.record(outcome.is_err(), outcome.is_err());
                if *outcome == Ok(true) {
                    attempts.record_update();
                }
            });
        }

        if let Some(warning) = template.new_warning() {
            log::warn!(target: TARGET, "{warning}");
        }

        let level = match outcome {
            _ if !is_news => Level::Debug,
            Ok(_) => Level::Info,
            Err(TemplateError::AwaitsJoin | TemplateError::Needs(..)) => Level::Warn,
            Err(_) => Level::Error,
        };
        log::log!(target: TARGET, level, "{}", template.describe(outcome));
    }
}
