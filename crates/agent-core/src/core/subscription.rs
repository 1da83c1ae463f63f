//! What the template of one `serf render` has used. It is notified by the same code as the agent's own templates.

use std::sync::{Arc, OnceLock};

use serfdom::NodeState;
use serfdom_discovery::catalog::Catalog;
use serfdom_templates::query::{Answer, Head, Needs, Question};
use serfdom_templates::{Cluster, Snapshot};
use tokio::sync::{Mutex, watch};
use tokio::task::{JoinError, JoinSet, spawn_blocking};

use super::Core;
use super::subscribers::{RecordedCluster, Subscribers};

/// Belongs to a connection, and is empty until its first rendering.
#[derive(Default)]
pub struct Subscription(OnceLock<Box<Active>>);

struct Active {
    cluster: RecordedCluster,
    subscribers: Arc<Subscribers>,
    /// All questions of one rendering see this catalog. Otherwise `needs` could count other instances than the file gets.
    catalog: watch::Sender<Arc<Catalog>>,
    /// The task that notifies starts with the first wait, which a single rendering never makes.
    changes: Mutex<(watch::Receiver<()>, JoinSet<()>)>,
}

#[derive(Debug, thiserror::Error)]
pub enum SubscriptionError {
    #[error("no rendering has begun on this connection")]
    NotBegun,
    #[error("the agent is shutting down")]
    ShuttingDown,
    #[error(transparent)]
    Thread(#[from] JoinError),
}

impl Subscription {
    pub(crate) async fn begin(&self, core: &Core, needs: Needs) -> Result<Head, SubscriptionError> {
        let catalog = core.catalog().current().await;
        let active = self.0.get_or_init(|| {
            let mut subscribers = Subscribers::default();
            let (cluster, changes) = subscribers.add(core.catalog(), core.local(), needs.may_use_values);
            let changes = Mutex::new((changes, JoinSet::new()));
            Box::new(Active {
                cluster,
                subscribers: Arc::new(subscribers),
                catalog: watch::Sender::new(catalog),
                changes,
            })
        });
        active.cluster.settled().await;

        // A node that leaves must not remove itself from the file.
        let catalog = core.catalog().get();
        if core.node().state() != NodeState::Alive {
            return Err(SubscriptionError::ShuttingDown);
        }
        active.catalog.send_replace(catalog.clone());
        Ok(Snapshot::of_node(catalog, core.node().clone()).recording(&active.cluster.usage).head())
    }

    /// Also subscribes to the question. The inner error is one for the template.
    pub(crate) async fn answer(
        &self,
        core: &Core,
        question: Question,
    ) -> Result<Result<Answer, String>, SubscriptionError> {
        let active = self.0.get().ok_or(SubscriptionError::NotBegun)?;
        let catalog = active.catalog.borrow().clone();
        let snapshot =
            Snapshot::of_node(catalog.clone(), core.node().clone()).recording(&active.cluster.usage);
        let answer = spawn_blocking(move || snapshot.serve(&question)).await?;

        // A change since the start of the rendering may concern a question that was not subscribed yet.
        let current = core.catalog().current().await;
        active.subscribers.notify_if(|usage| usage.differs_in(&catalog, &current));
        Ok(answer)
    }

    /// See [`Cluster::note_command`].
    pub(crate) async fn note_command(&self) -> Result<(), SubscriptionError> {
        self.0.get().ok_or(SubscriptionError::NotBegun)?.cluster.note_command().await;
        Ok(())
    }

    /// Waits until an answer may have changed since the last call. The first call returns at once.
    pub(crate) async fn changed(&self, core: &Core) -> Result<u64, SubscriptionError> {
        let active = self.0.get().ok_or(SubscriptionError::NotBegun)?;
        let (changes, task) = &mut *active.changes.lock().await;
        if task.is_empty() {
            let (subscribers, serf, catalog) =
                (active.subscribers.clone(), core.node().clone(), core.catalog().clone());
            task.spawn(async move { subscribers.notify(&serf, &catalog).await });
        }

        changes.changed().await.map_err(|_| SubscriptionError::ShuttingDown)?;
        Ok(active.cluster.reachability_changes())
    }
}
