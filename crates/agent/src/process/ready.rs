//! Reports the end of the start to the service manager, so that a restart of one machine after another is safe.

use std::sync::Arc;
use std::time::Duration;

use serfdom::Status;
use serfdom::proto::serf::Readiness;
use serfdom_agent_core::core::Core;
use serfdom_agent_core::core::readiness::NotReady;
use serfdom_support::platform::systemd;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Longest wait while no peer is alive. A peer that runs answers much sooner, and the first agent of a cluster has none.
const ALONE_WAIT_MAX: Duration = Duration::from_secs(10);
/// Longest wait with live peers. It suffices for the largest store on a slow link.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The manager allows the start this much more time, whatever the join has taken.
pub(super) const START_EXTENSION: Duration = Duration::from_secs(70);
/// Time between two tests while the manager waits, and afterwards.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LATE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Sends `READY=1` when the agent is ready, or after a bounded wait. The status has the reason until it is ready.
pub(super) async fn report(core: Arc<Core>) {
    if !systemd::has_manager() {
        return;
    }

    let mut readiness = wait(&core).await;
    match readiness {
        Ok(()) => {}
        Err(NotReady::Stopping) => return,
        Err(reason) => log::warn!(target: "agent", "reporting startup as complete, although {reason}"),
    }

    let (note, notes) = watch::channel(note_of(readiness));
    systemd::ready(core.node(), notes).await;

    while readiness.is_err() {
        sleep(LATE_POLL_INTERVAL).await;
        let former = readiness;
        readiness = core.check_ready();
        if readiness != former {
            note.send_replace(note_of(readiness));
        }
    }
}

async fn wait(core: &Core) -> Result<(), NotReady> {
    let start = Instant::now();
    // The usual short wait needs no status.
    core.node().wait_for_readiness(Readiness::HasState).await;

    let mut reported = None;
    loop {
        let Err(reason) = core.check_ready() else { return Ok(()) };
        let limit = if has_live_peer(core) { WAIT_MAX } else { ALONE_WAIT_MAX };
        if matches!(reason, NotReady::Stopping | NotReady::Apart) || start.elapsed() >= limit {
            return Err(reason);
        }

        if reported.replace(reason) != Some(reason) {
            let extension = START_EXTENSION.as_micros();
            systemd::send(&format!("STATUS=Waiting: {reason}\nEXTEND_TIMEOUT_USEC={extension}")).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn has_live_peer(core: &Core) -> bool {
    core.members().iter().any(|member| member.status == Status::Alive && member.name != *core.name())
}

fn note_of(readiness: Result<(), NotReady>) -> String {
    match readiness {
        Ok(()) => String::new(),
        Err(reason) => format!("; not ready: {reason}"),
    }
}
