//! Follows selected instances for one client, over HTTP or RPC.

use std::sync::Arc;

use serfdom_client::remote::services::{ChangeDocument, Selection};
use serfdom_discovery::catalog::Catalog;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;

use super::catalog::{Incomplete, LiveCatalog};
use crate::model::changes::{ChangeTracker, Changes};
use crate::model::selection::Errors;

/// One watch at a time uses a thread, because thousands may want one after a restart.
static THREAD: Semaphore = Semaphore::const_new(1);

/// The position of one stream. It has no task and no queue: it reads the catalog when its client can take more.
pub struct InstanceWatch {
    live: Arc<LiveCatalog>,
    changes: watch::Receiver<()>,
    tracker: ChangeTracker,
    selection: Selection,
    /// Whether the stream has had a complete catalog.
    is_synced: bool,
}

impl InstanceWatch {
    pub fn new(live: Arc<LiveCatalog>, selection: Selection, errors: Errors) -> Self {
        let tracker = ChangeTracker::new(selection.clone(), errors);
        // Which instances are local also depends on the other members of their sites.
        let changes = live.changes_of(selection.name.as_deref().filter(|_| !selection.local));
        Self { live, changes, tracker, selection, is_synced: false }
    }

    pub fn can_follow(&self, catalog: &Catalog) -> bool {
        catalog.serves_services() && Incomplete::check_selection(catalog, &self.selection).is_ok()
    }

    /// Waits for the next complete catalog. `None` when the node has shut down.
    pub async fn next(mut self) -> Option<(Changes, Self)> {
        loop {
            self.changes.changed().await.ok()?;

            let catalog = self.live.current().await;
            if self.can_follow(&catalog) && !(self.is_synced && self.tracker.is_at(&catalog)) {
                return self.advance(catalog).await;
            }
        }
    }

    /// A large step runs on another thread, because all members of a large cluster can change at once.
    pub async fn advance(mut self, catalog: Arc<Catalog>) -> Option<(Changes, Self)> {
        let synced = (!self.is_synced).then(ChangeDocument::synced);
        self.is_synced = true;

        let is_small = self.tracker.is_near(&catalog);
        let advance = move || (Box::new(self.tracker.advance(catalog).chain(synced)) as Changes, self);
        if is_small {
            return Some(advance());
        }

        let _turn = THREAD.acquire().await;
        spawn_blocking(advance).await.ok()
    }
}
