//! Runs the templates of an agent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{OptionFuture, join_all};
use log::Level;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::{Cluster, Outcome, Template, TemplateError, follow};
use crate::catalog::{Catalog, LiveCatalog, RoundTrips};
use crate::rpc::service::Service;

/// Minimum time between two notifications of a change. Each of them rebuilds the member list.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);
/// How long an agent that stops waits for updates that have begun.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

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
pub(crate) struct TemplateRunner(Option<JoinHandle<()>>);

impl TemplateRunner {
    /// Replaces the templates. The new ones start when the old ones have completed their updates.
    pub(crate) fn replace(&mut self, service: &Arc<Service>, templates: Vec<Template>) {
        if templates.is_empty() && self.0.is_none() {
            return;
        }
        service.templates.send_replace(templates.clone());
        let (service, previous, replaced) = (service.clone(), self.0.take(), service.templates.subscribe());
        self.0 = Some(tokio::spawn(async move {
            OptionFuture::from(previous).await;
            run(&service, templates, replaced).await;
        }));
    }

    /// Waits for updates that have begun. Call it after all templates have been removed.
    pub(crate) async fn finish(self) {
        let _ = timeout(SHUTDOWN_TIMEOUT, OptionFuture::from(self.0)).await;
    }
}

/// Follows the cluster until the templates are replaced.
async fn run(service: &Service, templates: Vec<Template>, mut replaced: watch::Receiver<Vec<Template>>) {
    let is_configured = |label: &str| templates.iter().any(|it| it.settings.to == label);
    service.telemetry.count(|agent| agent.templates.retain(|label, _| is_configured(label)));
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
    let followers: Vec<_> =
        groups.values().map(|group| follow(group, &*service.catalog, changes.clone(), report)).collect();
    tokio::join!(notify_until_replaced, join_all(followers));
}
