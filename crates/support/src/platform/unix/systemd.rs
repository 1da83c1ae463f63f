//! Notifications for the service manager, as sd_notify(3) describes them: ready, reloading, stopping, status
//! and watchdog. Without `NOTIFY_SOCKET` in the environment nothing is sent, and no task is started.

use std::ffi::OsString;
use std::io;
use std::io::IoSlice;
use std::mem::MaybeUninit;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStringExt;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::time::{ClockId, clock_gettime};
use serfdom::{Event, Events, Serf};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// How long a notification waits for a manager that does not read.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// Locked during a send. Notifications keep their order, and a manager that does not read blocks only one
/// thread.
static SENDING: Mutex<()> = Mutex::const_new(());
/// Reloads are only reported after [`ready`]: a manager takes the end of a reload for the end of the start.
static IS_READY: AtomicBool = AtomicBool::new(false);

/// Whether a service manager runs this process.
pub fn has_manager() -> bool {
    manager_socket().is_some()
}

fn manager_socket() -> Option<OsString> {
    std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty())
}

/// Reports the end of the start. Afterwards the manager also receives the number of members. `note` is the end of the
/// status line.
pub async fn ready(serf: &Serf, note: watch::Receiver<String>) {
    if !has_manager() {
        return;
    }

    IS_READY.store(true, Relaxed);
    let changes = serf.subscribe();
    send(&format!("READY=1\n{}", status(serf, &note))).await;
    tokio::spawn(report_status(serf.clone(), changes, note));
}

async fn report_status(serf: Serf, mut changes: Events, mut note: watch::Receiver<String>) {
    loop {
        tokio::select! {
            change = changes.recv() => match change {
                Some(Event::Member(_)) => {}
                Some(_) => continue,
                None => return,
            },
            Ok(()) = note.changed() => {}
        }
        send(&status(&serf, &note)).await;
    }
}

fn watchdog_limit() -> Option<Duration> {
    sd_notify::watchdog_enabled().filter(|limit| has_manager() && !limit.is_zero())
}

/// Keeps a running watchdog from expiring for this long, or until [`feed_watchdog`] begins.
pub async fn postpone_watchdog(time: Duration) {
    if watchdog_limit().is_some() {
        send(&format!("EXTEND_TIMEOUT_USEC={}", time.as_micros())).await;
    }
}

/// Sends two messages within each period of the watchdog, until the process ends. The node runs on the same thread, so
/// the messages stop if it hangs.
pub fn feed_watchdog() {
    let Some(limit) = watchdog_limit() else { return };
    tokio::spawn(async move {
        loop {
            send("WATCHDOG=1").await;
            sleep(limit / 2).await;
        }
    });
}

/// Reports the start of a reload.
pub async fn reloading() {
    if IS_READY.load(Relaxed) {
        // The function of `sd_notify` for this overflows on a 32-bit machine, 36 minutes after its boot.
        let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
        send(&format!("RELOADING=1\nMONOTONIC_USEC={}", now.as_micros())).await;
    }
}

/// Reports the end of a reload.
pub async fn reloaded() {
    if IS_READY.load(Relaxed) {
        send("READY=1").await;
    }
}

/// Sends lines of the form `NAME=VALUE`.
pub async fn send(lines: &str) {
    let Some(socket) = manager_socket() else { return };

    let result = match timeout(SEND_TIMEOUT, send_in_order(socket, format!("{lines}\n"))).await {
        Ok(result) => result,
        Err(elapsed) => Err(io::Error::other(elapsed)),
    };

    if let Err(error) = result {
        let what = lines.lines().next().unwrap_or_default();
        log::warn!(target: "agent", "failed to send {what} to the service manager: {error}");
    }
}

async fn send_in_order(socket: OsString, message: String) -> io::Result<()> {
    let lock = SENDING.lock().await;

    // The call blocks while the manager does not read.
    let task = spawn_blocking(move || {
        let _lock = lock;
        notify(socket, &message, None)
    });
    task.await?
}

/// Sends a message with a descriptor, and blocks meanwhile. It does nothing without a manager.
pub(super) fn send_now(message: &str, descriptor: Option<BorrowedFd<'_>>) -> io::Result<()> {
    manager_socket().map_or(Ok(()), |socket| notify(socket, message, descriptor))
}

/// Sends a datagram to a socket: a path, or `@` and a name in the abstract namespace. `sd_notify` supports
/// only paths.
fn notify(socket: OsString, message: &str, descriptor: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let mut name = socket.into_vec();
    if name.starts_with(b"@") {
        name[0] = 0;
    }
    let address = SockAddr::unix(OsString::from_vec(name))?;

    let sender = Socket::new(Domain::UNIX, Type::DGRAM, None)?;
    sender.connect(&address)?;

    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if descriptor.is_some() {
        control.push(SendAncillaryMessage::ScmRights(descriptor.as_slice()));
    }
    sendmsg(&sender, &[IoSlice::new(message.as_bytes())], &mut control, SendFlags::empty())?;
    Ok(())
}

/// The line that the manager shows for the service.
fn status(serf: &Serf, note: &watch::Receiver<String>) -> String {
    let gauges = serf.stats().gauges;
    let alive = gauges.members.saturating_sub(gauges.failed + gauges.left);
    format!("STATUS=Members: {alive} alive, {} failed, {} left{}", gauges.failed, gauges.left, *note.borrow())
}
