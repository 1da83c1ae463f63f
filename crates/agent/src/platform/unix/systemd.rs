//! Notifications for the service manager, as sd_notify(3) describes them: ready, reloading, stopping, status
//! and watchdog. Without `NOTIFY_SOCKET` in the environment nothing is sent, and no task is started.

use std::env;
use std::time::Duration;

use sd_notify::NotifyState;
use serfdom::{Event, NodeState, Serf};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// Environment variables that are meant for this process only. Event handlers do not inherit them.
pub(crate) const VARIABLES: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];
/// How long a notification waits for a manager that does not read.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// Locked while a notification is sent. Notifications keep their order, and a manager that does not read
/// blocks only one thread.
static SENDING: Mutex<()> = Mutex::const_new(());

/// Whether the service manager asked for notifications.
fn is_present() -> bool {
    env::var_os("NOTIFY_SOCKET").is_some_and(|socket| !socket.is_empty())
}

/// Reports that the agent is up and has done its initial joins. From now on the manager also receives the
/// number of members and watchdog messages.
pub(crate) async fn ready(serf: &Serf) {
    if !is_present() {
        return;
    }
    let mut changes = serf.subscribe();
    send(format!("{}\n{}", NotifyState::Ready, status(serf))).await;
    let node = serf.clone();
    tokio::spawn(async move {
        while let Some(change) = changes.recv().await {
            if matches!(change, Event::Member(_)) {
                send(status(&node)).await;
            }
        }
    });
    if let Some(limit) = sd_notify::watchdog_enabled().filter(|limit| !limit.is_zero()) {
        let serf = serf.clone();
        // A node that hangs blocks the call of `state`, so the manager gets no message.
        tokio::spawn(async move {
            while serf.state() != NodeState::Shutdown {
                send(NotifyState::Watchdog.to_string()).await;
                sleep(limit / 2).await;
            }
        });
    }
}

/// Reports that the agent reloads its configuration.
pub(crate) async fn reloading() {
    if let Ok(now) = NotifyState::monotonic_usec_now() {
        send(format!("{}\n{now}", NotifyState::Reloading)).await;
    }
}

/// Reports the end of a reload.
pub(crate) async fn reloaded() {
    send(NotifyState::Ready.to_string()).await;
}

/// Reports that the agent is shutting down.
pub(crate) async fn stopping() {
    send(NotifyState::Stopping.to_string()).await;
}

async fn send(state: String) {
    if !is_present() {
        return;
    }
    let what = state.lines().next().unwrap_or_default().to_owned();
    let sending = async {
        let lock = SENDING.lock().await;
        // The call blocks while the manager does not read.
        spawn_blocking(move || {
            let _lock = lock;
            sd_notify::notify(&[NotifyState::Custom(&state)])
        })
        .await
    };
    let error = match timeout(SEND_TIMEOUT, sending).await {
        Ok(Ok(Ok(()))) => return,
        Ok(Ok(Err(error))) => error.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    log::warn!(target: "agent", "failed to send {what} to the service manager: {error}");
}

/// The line that the manager shows for the service.
fn status(serf: &Serf) -> String {
    let gauges = serf.stats().gauges;
    let alive = gauges.members.saturating_sub(gauges.failed + gauges.left);
    let text = format!("Members: {alive} alive, {} failed, {} left", gauges.failed, gauges.left);
    NotifyState::Status(&text).to_string()
}
