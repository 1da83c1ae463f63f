//! Follows the catalog for the instances that have to ask how their deploy is doing.

use std::sync::Arc;
use std::time::Duration;

use serfdom::proto::serf::Readiness;
use serfdom_agent_core::core::Core;
use tokio::time::sleep;

/// Minimum time between two answers. Each one reads all members.
const PAUSE: Duration = Duration::from_millis(100);
/// Maximum age of an answer. A member that is down stops counting without any change of the catalog.
const LIFETIME: Duration = Duration::from_secs(30);

/// Runs until the node has shut down. Without a question, it builds no catalog.
pub(crate) async fn follow(core: Arc<Core>) {
    tokio::select! {
        () = core.node().closed() => {}
        () = answer_at_changes(&core) => {}
    }
}

async fn answer_at_changes(core: &Core) {
    loop {
        if !core.local().has_deploy_question() {
            core.local().new_deploy_question().await;
            continue;
        }

        core.node().wait_for_readiness(Readiness::HasMemberStates).await;
        let change = core.catalog().next_change();
        core.local().answer_deploys(&*core.catalog().current().await);

        sleep(PAUSE).await;
        tokio::select! {
            _ = change => {}
            () = core.local().new_deploy_question() => {}
            () = sleep(LIFETIME) => {}
        }
    }
}
