//! Finds the services that no client can reach, because they only listen on loopback. Their checks usually pass.

use std::collections::BTreeSet;
use std::io::ErrorKind::ConnectionRefused;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serfdom::Serf;
use serfdom::internal::is_own_address;
use serfdom_checks::connect_to;
use serfdom_discovery::service::Service;
use serfdom_support::platform::listeners::{self, ListenerQuery};
use tokio::time::timeout;

/// An address of this machine answers at once, and one of another member soon, unless a firewall drops the connection.
const DIAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Where clients are sent for a service. `None` unless that is an IP address of this member.
pub(super) fn endpoint(service: &Service, serf: &Serf) -> Option<SocketAddr> {
    let port = service.port().filter(|_| service.details().host.is_empty())?;
    let on_port = |ip: IpAddr| SocketAddr::new(ip, port);
    match service.address {
        Some(ip) => Some(on_port(ip)).filter(|address| is_own_address(*address)),
        None => serf.local_member()?.addr.host.ip().map(on_port),
    }
}

pub(crate) async fn accepts(endpoint: SocketAddr) -> bool {
    matches!(timeout(DIAL_TIMEOUT, connect_to(endpoint)).await, Ok(Ok(_)))
}

/// The ports of these services that have a TCP listener beyond loopback.
pub(crate) fn public_ports(services: &[Arc<Service>]) -> BTreeSet<u16> {
    let listeners = ListenerQuery::default().list().unwrap_or_default();
    let ports = services.iter().map(|service| service.port);
    ports.filter(|&port| listeners.has_port(port) && !listeners.has_only_loopback(port)).collect()
}

/// The services whose port only has loopback listeners, each with the endpoint that has refused a connection.
pub(crate) async fn hidden<'a>(services: &[&'a Service], serf: &Serf) -> Vec<(&'a Service, SocketAddr)> {
    if services.is_empty() {
        return Vec::new();
    }
    let mut query = ListenerQuery::default();
    let Ok(tcp) = query.list() else { return Vec::new() };

    let on_loopback = services.iter().filter(|service| tcp.has_only_loopback(service.port));
    let mut found: Vec<_> = on_loopback.filter_map(|&it| Some((it, endpoint(it, serf)?))).collect();
    found.retain(|(_, endpoint)| !tcp.accept(*endpoint));
    // A rule that forwards other machines to loopback doesn't apply to a connection from this one.
    if found.is_empty() || listeners::may_forward_to_loopback() {
        return Vec::new();
    }

    // A UDP service may have its health page at the same port number.
    let udp = query.list_udp().unwrap_or_default();
    found.retain(|(_, endpoint)| !udp.accept(*endpoint));

    let refused = join_all(found.into_iter().map(async |(service, endpoint)| {
        let error = timeout(DIAL_TIMEOUT, connect_to(endpoint)).await.ok()?.err()?;
        (error.kind() == ConnectionRefused).then_some((service, endpoint))
    }));
    refused.await.into_iter().flatten().collect()
}
