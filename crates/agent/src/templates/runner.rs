//! Runs the templates of an agent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{OptionFuture, join_all};
use log::Level;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::{Cluster, Outcome, Template, TemplateError, follow};
use crate::catalog::{Catalog, LiveCatalog, RoundTrips};
use crate::checks::Checks;
use crate::rpc::service::Service;

/// Minimum time between two notifications of a change. Each of them rebuilds the member list.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);
/// How long an agent that stops waits for updates that have begun. The systemd unit allows 30 s for the whole stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

impl Cluster for LiveCatalog {
    fn catalog(&self) -> Arc<Catalog> {
        self.get()
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        Ok(self.round_trips())
    }
}

/// The task that writes the files of [`Service::templates`].
#[derive(Default)]
pub(crate) struct TemplateRunner {
    task: Option<JoinHandle<()>>,
    locks: FileLocks,
}

/// One lock for each file. After a reload, a template waits only for the last update of its own file.
type FileLocks = BTreeMap<String, Arc<Mutex<()>>>;

impl TemplateRunner {
    /// Replaces the templates. Updates that have begun are completed.
    pub(crate) fn replace(&mut self, service: &Arc<Service>, checks: &Checks, templates: Vec<Template>) {
        if templates.is_empty() && self.task.is_none() {
            return;
        }
        service.templates.send_replace(templates.clone());
        service.telemetry.count(|agent| {
            agent.templates.retain(|file, _| templates.iter().any(|it| it.settings.to == *file))
        });
        self.locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        let files = templates.iter().map(|template| &template.settings.to);
        let locks =
            files.map(|file| (file.clone(), self.locks.entry(file.clone()).or_default().clone())).collect();
        let (service, mut replaced) = (service.clone(), service.templates.subscribe());
        let (previous, first_results) = (self.task.take(), checks.first_results());
        let current = async move {
            if templates.is_empty() {
                return;
            }
            tokio::select! {
                // Until then the local node counts as failing, and would be removed from its own files.
                () = first_results => run(&service, templates, &locks, replaced).await,
                _ = replaced.changed() => {}
            }
        };
        self.task = Some(tokio::spawn(async { tokio::join!(current, OptionFuture::from(previous)).0 }));
    }

    /// Waits for updates that have begun. Call it after all templates have been removed.
    pub(crate) async fn finish(self) {
        if timeout(SHUTDOWN_TIMEOUT, OptionFuture::from(self.task)).await.is_err() {
            log::warn!(
                target: "agent.template",
                "shutting down: killed an unfinished update; the next start repeats it"
            );
        }
    }
}

/// Follows the cluster until the templates are replaced.
async fn run(
    service: &Service,
    templates: Vec<Template>,
    locks: &FileLocks,
    mut replaced: watch::Receiver<Vec<Template>>,
) {
    // Templates with the same command are one group, so that the command runs once for all of them.
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (n, template) in templates.into_iter().enumerate().filter(|(_, it)| !it.settings.to.is_empty()) {
        let command = template.settings.then.clone();
        let is_alone = command.is_empty() || command.contains("SERF_FILE");
        groups.entry((command, is_alone.then_some(n))).or_default().push(template);
    }
    if groups.is_empty() {
        return;
    }
    let (changed, changes) = watch::channel(());
    let mut members = service.serf.watch_members();
    let notify = async move {
        // A node that leaves must not remove itself from its own files.
        while members.changed().await.is_some() && service.serf.state() == serfdom::NodeState::Alive {
            changed.send_replace(());
            sleep(CHANGE_INTERVAL).await;
        }
    };
    let notify_until_replaced = async {
        tokio::select! {
            () = notify => {}
            _ = replaced.changed() => {}
        }
    };
    let report = |template: &Template, outcome: &Outcome, is_news: bool| {
        service.telemetry.record_template(&template.settings.to, outcome);
        let level = match outcome {
            _ if !is_news => Level::Debug,
            Ok(_) => Level::Info,
            Err(TemplateError::AwaitsJoin | TemplateError::Needs(..)) => Level::Warn,
            Err(_) => Level::Error,
        };
        log::log!(target: "agent.template", level, "{}", template.describe(outcome));
    };
    let followers = groups.into_values().map(|group| {
        let changes = changes.clone();
        async move {
            // All groups take their locks in the same order, so they cannot deadlock.
            let mut held = Vec::new();
            for (file, lock) in locks {
                if group.iter().any(|template| template.settings.to == *file) {
                    held.push(lock.lock().await);
                }
            }
            follow(&group, &*service.catalog, changes, report).await;
        }
    });
    tokio::join!(notify_until_replaced, join_all(followers));
}
