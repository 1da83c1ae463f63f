//! Follows the catalog for the alias checks whose target is on another node.

use std::sync::Arc;
use std::time::Duration;

use serfdom::proto::serf::Readiness;
use serfdom_agent_core::core::Core;
use tokio::time::sleep;

/// Minimum time between two updates. Each one reads all members.
const PAUSE: Duration = Duration::from_millis(100);

/// Runs until the node has shut down. Without such a check, it builds no catalog.
pub(crate) async fn follow(core: Arc<Core>) {
    tokio::select! {
        () = core.node().closed() => {}
        () = update_at_changes(&core) => {}
    }
}

async fn update_at_changes(core: &Core) {
    let mut announcements = core.local().announcements();
    loop {
        if !core.local().has_remote_aliases() {
            let _ = announcements.changed().await;
            continue;
        }

        // A target that has not arrived yet must not fail a check that the last agent has handed over.
        core.node().wait_for_readiness(Readiness::HasMemberStates).await;
        let change = core.catalog().next_change();
        let catalog = core.catalog().current().await;
        core.local().update_remote_aliases(&catalog);
        drop(catalog);

        sleep(PAUSE).await;
        tokio::select! {
            _ = change => {}
            _ = announcements.changed() => {}
        }
    }
}
