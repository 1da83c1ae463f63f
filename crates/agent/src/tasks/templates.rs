//! Runs the templates of an agent.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select};
use log::Level;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::api::rpc::service::Service;
use crate::core::catalog::LiveCatalog;
use crate::model::catalog::RoundTrips;
use crate::model::view::Catalog;
use crate::tasks::checks::Checks;
use crate::templates::{Cluster, Outcome, Template, TemplateError, TemplateSettings, follow};

const TARGET: &str = "agent.template";
/// Minimum time between two notifications of a change. Each of them rebuilds the member list.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);
/// How long an agent that stops waits for updates that have begun. The systemd unit allows 30 s for the whole stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

impl Cluster for LiveCatalog {
    fn catalog(&self) -> Arc<Catalog> {
        Arc::new(Catalog::of(&self.get()))
    }

    fn awaits_join(&self) -> bool {
        self.get().awaits_join()
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        Ok(self.round_trips())
    }

    async fn settled(&self) {
        self.settled().await;
    }
}

/// Writes the files of [`Service::templates`].
#[derive(Default)]
pub(crate) struct TemplateRunner {
    /// The task of the current templates, and earlier ones that complete an update.
    tasks: JoinSet<()>,
    /// One lock for each file. After a reload, a template waits only for the last update of its own file.
    locks: BTreeMap<String, Arc<Mutex<()>>>,
}

/// Templates with the same command, which runs once for all of them, and the locks of their files.
type Group = (Vec<Template>, BTreeMap<String, Arc<Mutex<()>>>);

impl TemplateRunner {
    /// Replaces the templates. Updates that have begun are completed.
    pub(crate) fn replace(&mut self, service: &Arc<Service>, checks: &Checks, templates: Vec<Template>) {
        let is_kept = |file: &String| templates.iter().any(|template| template.settings.to == *file);
        service.telemetry.count(|agent| agent.templates.retain(|file, _| is_kept(file)));
        while self.tasks.try_join_next().is_some() {}
        self.locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        let mut groups = BTreeMap::<_, Group>::new();
        for template in templates.iter().filter(|template| !template.settings.to.is_empty()) {
            let TemplateSettings { to, then, .. } = &template.settings;
            let is_alone = then.is_empty() || then.contains("SERF_FILE");
            let (group, locks) = groups.entry((then, is_alone.then_some(to))).or_default();
            group.push(template.clone());
            locks.insert(to.clone(), self.locks.entry(to.clone()).or_default().clone());
        }
        let groups: Vec<_> = groups.into_values().collect();
        service.templates.send_replace(templates);
        if !groups.is_empty() {
            let (service, checked) = (service.clone(), checks.first_results());
            let mut replaced = service.templates.subscribe();
            self.tasks.spawn(async move { run(&service, &groups, checked, replaced.changed()).await });
        }
    }

    /// Waits for updates that have begun. Call it after all templates have been removed.
    pub(crate) async fn finish(mut self) {
        let all_ended = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(SHUTDOWN_TIMEOUT, all_ended).await.is_err() {
            log::warn!(target: TARGET, "shutting down: killed an unfinished update; the next start repeats it");
        }
    }
}

/// Follows the cluster from the first results of the checks until the templates are replaced.
async fn run(service: &Service, groups: &[Group], checked: impl Future, replaced: impl Future) {
    let ((changed, changes), serf) = (watch::channel(()), &service.serf);
    let notify = async move {
        // Until its checks have results the local node counts as failing, and would be removed from its own files.
        checked.await;
        let mut members = serf.watch_members();
        changed.send_replace(());
        // A node that leaves must not remove itself from its own files.
        while members.changed().await.is_some() && serf.state() == serfdom::NodeState::Alive {
            changed.send_replace(());
            sleep(CHANGE_INTERVAL).await;
        }
    };
    let notify_until_replaced = async { drop(select(pin!(notify), pin!(replaced)).await) };
    let report = |template: &Template, outcome: &Outcome, is_news: bool| {
        // A reload may have removed the template and its metrics during the update.
        if service.templates.borrow().iter().any(|current| current.settings.to == template.settings.to) {
            service.telemetry.record_template(&template.settings.to, outcome);
        }
        let level = match outcome {
            _ if !is_news => Level::Debug,
            Ok(_) => Level::Info,
            Err(TemplateError::AwaitsJoin | TemplateError::Needs(..)) => Level::Warn,
            Err(_) => Level::Error,
        };
        log::log!(target: TARGET, level, "{}", template.describe(outcome));
    };
    let followers = groups.iter().map(|(group, locks)| async {
        let (mut changes, mut held) = (changes.clone(), Vec::new());
        // The first notification follows the checks.
        let _ = changes.changed().await;
        // All groups take their locks in the same order, so they cannot deadlock.
        for lock in locks.values() {
            held.push(lock.lock().await);
        }
        follow(group, &*service.catalog, changes, report).await;
    });
    tokio::join!(notify_until_replaced, join_all(followers));
}
