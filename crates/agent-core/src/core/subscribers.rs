//! Notifies each group of templates of the changes that concern it.

use std::future::pending;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serfdom::proto::serf::Readiness;
use serfdom::{NodeState, Serf};
use serfdom_discovery::catalog::RoundTrips;
use serfdom_discovery::check::commands::CommandWatch;
use serfdom_templates::{Cluster, Snapshot, Usage, view};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::core::catalog::LiveCatalog;
use crate::core::local::handle::LocalNode;

/// Minimum time between two notifications of a change.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);

/// The groups. Dropping this ends their updates.
#[derive(Default)]
pub struct Subscribers {
    groups: Vec<(Arc<Usage>, watch::Sender<()>)>,
    may_use_values: bool,
}

/// The catalog of the agent, for one group. It records what the templates use.
pub struct RecordedCluster {
    catalog: Arc<LiveCatalog>,
    local: LocalNode,
    command: Mutex<CommandWatch>,
    pub(super) usage: Arc<Usage>,
    may_use_values: bool,
}

impl Subscribers {
    /// Adds a group. Returns the cluster for its renderings, and its notifications.
    pub fn add(
        &mut self,
        catalog: &Arc<LiveCatalog>,
        local: &LocalNode,
        may_use_values: bool,
    ) -> (RecordedCluster, watch::Receiver<()>) {
        let usage = Arc::new(Usage::default());
        let (changed, changes) = watch::channel(());

        self.groups.push((usage.clone(), changed));
        self.may_use_values |= may_use_values;

        let (catalog, local, command) = (catalog.clone(), local.clone(), Mutex::default());
        (RecordedCluster { catalog, local, command, usage, may_use_values }, changes)
    }

    /// Notifies all groups at once, and then after changes. Ends when the node leaves.
    pub async fn notify(&self, serf: &Serf, catalog: &LiveCatalog) {
        tokio::select! {
            biased;
            () = self.follow_catalog(serf, catalog) => {}
            () = self.follow_values(serf, catalog) => {}
        }
    }

    async fn follow_catalog(&self, serf: &Serf, catalog: &LiveCatalog) {
        let mut next_change = catalog.next_change();
        let mut known = catalog.current().await;
        // The wait of the templates runs while the member list settles.
        self.notify_if(|_| true);

        while let (Ok(()), ()) = tokio::join!(next_change, sleep(CHANGE_INTERVAL)) {
            next_change = catalog.next_change();
            let current = catalog.settled().await;
            // A node that leaves must not remove itself from its own files.
            if serf.state() != NodeState::Alive {
                return;
            }

            self.notify_if(|usage| usage.is_outdated(&known, &current));
            known = current;
        }
    }

    /// Never ends. A node that exchanges no state tries again after each change of the catalog.
    async fn follow_values(&self, serf: &Serf, catalog: &LiveCatalog) {
        if !self.may_use_values {
            return pending().await;
        }

        let mut values = serf.values().watch("");
        let mut is_first = true;
        loop {
            let next_change = catalog.next_change();
            if is_first {
                // A watch also returns the values of an old data directory. It has the same errors.
                let _ = serf.wait_for_values().await;
            }
            let Ok(changes) = values.changed().await else {
                let _ = tokio::join!(next_change, sleep(CHANGE_INTERVAL));
                continue;
            };

            // The first result shows that the node has caught up, which concerns missing keys too.
            self.notify_if(|usage| is_first || changes.iter().any(|change| usage.has_key(&change.key)));
            is_first = false;
            drop(changes);
            sleep(CHANGE_INTERVAL).await;
        }
    }

    pub(super) fn notify_if(&self, is_concerned: impl Fn(&Usage) -> bool) {
        for (_, changed) in self.groups.iter().filter(|(usage, _)| is_concerned(usage)) {
            changed.send_replace(());
        }
    }
}

impl Cluster for RecordedCluster {
    fn catalog(&self) -> Arc<view::Catalog> {
        self.catalog.catalog()
    }

    fn snapshot(&self) -> Snapshot {
        self.catalog.snapshot().recording(&self.usage)
    }

    fn reachability_changes(&self) -> u64 {
        self.catalog.reachability_changes()
    }

    fn awaits_join(&self) -> bool {
        self.catalog.awaits_join()
    }

    async fn round_trips(&self) -> Result<RoundTrips, String> {
        Ok(self.catalog.round_trips())
    }

    async fn note_command(&self) {
        // No suspicion can change a file that lists nobody, so its command is part of no cycle.
        if self.usage.lists_members() {
            let mut command = self.command.lock().unwrap_or_else(PoisonError::into_inner);
            self.local.note_command(&mut command, |service| self.usage.lists(service));
        }
    }

    async fn settled(&self) {
        if self.may_use_values {
            self.catalog.wait_for(Readiness::HasState).await;
        }
        Cluster::settled(&*self.catalog).await;
    }
}
