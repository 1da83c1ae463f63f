//! Follows selected instances for one client, over HTTP or RPC.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serfdom_client::remote::services::{ChangeDocument, Selection};
use serfdom_discovery::catalog::Catalog;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::catalog::{Incomplete, LiveCatalog};
use crate::model::changes::{ChangeTracker, Changes};
use crate::model::selection::Errors;

/// How often a stream reads an incomplete catalog. It can become complete at a deadline, without a change.
pub(crate) const INCOMPLETE_INTERVAL: Duration = Duration::from_millis(100);

/// The position of one stream. It has no task and no queue: it reads the catalog when its client can take more.
pub struct InstanceWatch {
    live: Arc<LiveCatalog>,
    /// Completes at the first change that the tracker may not have.
    next_change: BoxFuture<'static, Result<(), serfdom::Error>>,
    tracker: ChangeTracker,
    selection: Selection,
    /// Whether the stream has had a complete catalog.
    is_synced: bool,
}

impl InstanceWatch {
    pub fn new(live: Arc<LiveCatalog>, selection: Selection, errors: Errors) -> Self {
        let tracker = ChangeTracker::new(selection.clone(), errors);
        Self { live, next_change: ready(Ok(())).boxed(), tracker, selection, is_synced: false }
    }

    pub fn can_follow(&self, catalog: &Catalog) -> bool {
        catalog.serves_services() && Incomplete::check_selection(catalog, &self.selection).is_ok()
    }

    /// Waits for the next complete catalog. `None` when the node has shut down.
    pub async fn next(mut self) -> Option<(Changes, Self)> {
        loop {
            if self.is_synced {
                self.next_change.await.ok()?;
            } else if let Ok(change) = timeout(INCOMPLETE_INTERVAL, self.next_change).await {
                change.ok()?;
            }
            self.next_change = self.live.next_change().boxed();

            let catalog = self.live.current().await;
            if self.can_follow(&catalog) && !(self.is_synced && self.tracker.is_at(&catalog)) {
                return self.advance(catalog).await;
            }
        }
    }

    /// Runs on another thread, because all members of a large cluster can change at once.
    pub async fn advance(mut self, catalog: Arc<Catalog>) -> Option<(Changes, Self)> {
        let synced = (!self.is_synced).then(ChangeDocument::synced);
        self.is_synced = true;

        let advance = move || (Box::new(self.tracker.advance(catalog).chain(synced)) as Changes, self);
        spawn_blocking(advance).await.ok()
    }
}
