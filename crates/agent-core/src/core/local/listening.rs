//! Whether an instance accepts connections after a deploy, as it did before.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use serfdom::Serf;
use serfdom::internal::is_own_address;
use serfdom_discovery::deploy::Failure;
use serfdom_discovery::service::Service;
use serfdom_support::platform::listeners::ListenerQuery;
use tokio::time::{Instant, sleep};

use super::loopback;

/// The pause between two connections to an instance that has yet to listen.
const LISTEN_PAUSE: Duration = Duration::from_millis(250);

/// Whether its port accepts a connection at its announced address, or else on loopback, as behind a local proxy.
pub(crate) async fn is_listening(service: &Service, serf: &Serf) -> bool {
    let announced = service.address.or_else(|| serf.local_member()?.addr.host.ip());
    let mut addresses = Vec::from_iter(announced);
    // Members on loopback share a machine, so its other addresses belong to other instances.
    if service.address.is_none() && announced.is_none_or(|ip| !ip.is_loopback()) {
        addresses.extend([IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)]);
    }

    // MariaDB blocks a host after a hundred connections without a login, so the kernel is asked first.
    let listeners = ListenerQuery::default().list().unwrap_or_default();
    for address in addresses.into_iter().map(|ip| SocketAddr::new(ip, service.port)) {
        if (listeners.accept(address) && is_own_address(address)) || loopback::accepts(address).await {
            return true;
        }
    }
    false
}

/// The error of an instance without a check that has stopped listening.
pub(crate) fn closed_port(service: &Service) -> String {
    let port = service.port;
    format!(
        "its port {port} no longer accepts connections; if that is intended, give the service a health check"
    )
}

/// Waits until [`is_listening`].
pub(super) async fn require_listening(service: &Service, serf: &Serf, end: Instant) -> Result<(), Failure> {
    while !is_listening(service, serf).await {
        if Instant::now() >= end {
            return Err(Failure::new(closed_port(service)));
        }
        sleep(LISTEN_PAUSE).await;
    }
    Ok(())
}

/// Waits until the announced address accepts connections. Fails if the new version only listens on loopback after
/// that time, which its checks can't tell if they use loopback too.
pub(super) async fn require_reachable(service: &Service, serf: &Serf, end: Instant) -> Result<(), Failure> {
    let Some(endpoint) = loopback::endpoint(service, serf) else { return Ok(()) };
    while Instant::now() < end {
        if loopback::accepts(endpoint).await {
            return Ok(());
        }
        sleep(LISTEN_PAUSE).await;
    }

    if loopback::hidden(&[service], serf).await.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "it only listens on loopback, so {endpoint} refuses connections; if that is intended, set the service's \
         'address' to 127.0.0.1"
    )))
}
