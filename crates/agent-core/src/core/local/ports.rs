//! Asks the kernel which ports have a listener, once for all checks of this machine. Without such a check, nothing runs.

use std::collections::BTreeSet;
use std::future::pending;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{io, mem, thread};

use serfdom::internal::is_own_address;
use serfdom_discovery::check::port::WATCH_INTERVAL;
use serfdom_discovery::service::suspicion::Symptom;
use serfdom_support::platform::listeners::{self, ListenerQuery, Listeners};
use serfdom_support::platform::restart::block_signals;
use serfdom_support::text::os_error;
use tokio::sync::watch;

/// The cause of an error may pass, such as a lack of file descriptors.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Ports {
    /// `None` while they are unknown.
    listeners: watch::Sender<Option<Listeners>>,
    /// Whether the thread runs. A task would wake up twice for each pause, because of tokio's timer wheel.
    is_polling: Mutex<bool>,
    /// The pause between two lookups, if the agent has set one.
    interval: Mutex<Option<Duration>>,
}

/// The port of one check.
#[derive(Default)]
pub(super) struct Port {
    addresses: Vec<SocketAddr>,
    /// Whether this machine has all the addresses.
    pub(super) is_local: bool,
    /// `None` if the port can't be watched.
    listeners: Option<watch::Receiver<Option<Listeners>>>,
    /// The ports of the check's services that have had a listener. One that never had any may be forwarded, or use UDP.
    served: BTreeSet<u16>,
}

/// The port of a service, and its own address if it has one.
type ServicePort = (u16, Option<IpAddr>);

impl Ports {
    /// Watches the addresses of a check's target, if this machine has them all.
    pub(super) fn watch(self: &Arc<Self>, addresses: Vec<SocketAddr>) -> Port {
        // `localhost` includes `::1`, even on a machine without IPv6.
        let is_own = |address: &SocketAddr| address.ip().is_loopback() || is_own_address(*address);
        let is_local = !addresses.is_empty() && addresses.iter().all(is_own);
        let port = Port { addresses, is_local, ..Port::default() };
        if !listeners::IS_SUPPORTED || !is_local {
            return port;
        }

        let mut is_polling = self.is_polling.lock().unwrap_or_else(PoisonError::into_inner);
        if !*is_polling {
            let ports = self.clone();
            let started = thread::Builder::new().name("ports".to_owned()).spawn(move || ports.poll());
            *is_polling = started.inspect_err(warn).is_ok();
        }
        Port { listeners: Some(self.listeners.subscribe()), ..port }
    }

    pub(super) fn set_interval(&self, interval: Duration) {
        *self.interval.lock().unwrap_or_else(PoisonError::into_inner) = Some(interval);
    }

    fn poll(&self) {
        // During a restart, this thread would otherwise swallow a signal that is meant for the next agent.
        block_signals();

        let (mut query, mut has_warned) = (ListenerQuery::default(), false);
        while self.keeps_polling() {
            let found = query.list();
            if let Err(error) = &found
                && !mem::replace(&mut has_warned, true)
            {
                warn(error);
            }

            let interval =
                self.interval.lock().unwrap_or_else(PoisonError::into_inner).unwrap_or(WATCH_INTERVAL);
            let pause = if found.is_ok() { interval } else { RETRY_PAUSE };
            self.publish(found.ok());
            thread::sleep(pause);
        }
    }

    fn keeps_polling(&self) -> bool {
        let mut is_polling = self.is_polling.lock().unwrap_or_else(PoisonError::into_inner);
        *is_polling = self.listeners.receiver_count() > 0;
        if !*is_polling {
            self.publish(None);
        }
        *is_polling
    }

    fn publish(&self, found: Option<Listeners>) {
        if *self.listeners.borrow() != found {
            self.listeners.send_replace(found);
        }
    }
}

fn warn(error: &io::Error) {
    log::warn!(
        target: "agent",
        "cannot ask the kernel for the listening ports, so a check only notices a crash at its next attempts: {}",
        os_error(error)
    );
}

impl Port {
    /// `None` if that is unknown. It also notes which of the check's services have a listener.
    pub(super) fn is_open(&mut self, services: impl FnOnce() -> Vec<ServicePort>) -> Option<bool> {
        let latest = self.listeners.as_mut()?.borrow_and_update();
        let listeners = latest.as_ref()?;
        self.served
            .extend(services().into_iter().map(|(port, _)| port).filter(|&port| listeners.has_port(port)));
        Some(self.addresses.iter().any(|address| listeners.accept(*address)))
    }

    /// The ports of these services that refuse connections: the check's attempt has shown it, or their listener has gone.
    pub(super) fn closed_among(&self, services: &[ServicePort], symptom: Symptom) -> Vec<u16> {
        let latest = self.listeners.as_ref().map(watch::Receiver::borrow);
        let listeners = latest.as_deref().and_then(Option::as_ref);

        let is_closed = |&&(port, ip): &&ServicePort| {
            let is_target =
                |target: &SocketAddr| target.port() == port && (self.is_local || Some(target.ip()) == ip);
            let has_refused = symptom == Symptom::Refused && self.addresses.iter().any(is_target);
            has_refused || (self.served.contains(&port) && listeners.is_some_and(|it| !it.has_port(port)))
        };
        services.iter().filter(is_closed).map(|(port, _)| *port).collect()
    }

    /// Waits until [`Self::is_open`] may have changed.
    pub(super) async fn changed(&mut self) {
        let Some(listeners) = &mut self.listeners else { return pending().await };
        if listeners.changed().await.is_err() {
            self.listeners = None;
        }
    }
}
