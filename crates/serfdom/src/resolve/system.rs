//! The built-in resolvers: for IP addresses, and for names that the system can look up.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serfdom_proto::swim::Peer;

use super::{ADDRESSES_MAX, Found, JoinAddress, ResolveError, Resolver};
use crate::address::lookup;
use crate::error_text;
use crate::net::Boxed;
use crate::runtime::{Runtime, unblock};

/// Accepts `[name/]host[:port]`, where the host is an IP address or a host name. Names are looked up by the system's
/// resolver, for example in `/etc/hosts` or DNS. All addresses of a name are used, in the system's order.
///
/// Unlike HashiCorp's Serf, it sends no DNS query of type ANY over TCP first: most servers refuse those (RFC 8482).
///
/// A lookup that has timed out occupies its thread until the system's resolver returns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SystemResolver;

/// Accepts `[name/]host[:port]`, where the host is an IP address. Host names are rejected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SocketResolver;

impl Resolver for SystemResolver {
    fn resolve(&self, text: &str, port: u16, runtime: &Arc<dyn Runtime>) -> Boxed<Found> {
        let (address, runtime) = (text.parse(), runtime.clone());
        Box::pin(async move {
            let address: JoinAddress = address?;
            if let Some(peer) = literal(&address, port) {
                return Ok(vec![peer]);
            }
            let JoinAddress { name, host, .. } = address;
            let (target, port) = (host.clone(), address.port.unwrap_or(port));
            let peer = |addr: SocketAddr| Peer { addr: addr.into(), name: name.clone() };
            match unblock(&*runtime, move || lookup(&target, port)).await {
                Some(Ok(found)) if !found.is_empty() => {
                    Ok(found.into_iter().take(ADDRESSES_MAX).map(peer).collect())
                }
                Some(Ok(_)) => Err(ResolveError::lookup(host, "no such host")),
                Some(Err(error)) => Err(ResolveError::lookup(host, error_text::lookup(&error))),
                None => Err(ResolveError::lookup(host, "interrupted")),
            }
        })
    }
}

impl Resolver for SocketResolver {
    fn resolve(&self, text: &str, port: u16, _: &Arc<dyn Runtime>) -> Boxed<Found> {
        let found = text.parse().map_err(ResolveError::from).and_then(|address: JoinAddress| {
            literal(&address, port).map(|peer| vec![peer]).ok_or(ResolveError::Name(address.host))
        });
        Box::pin(async { found })
    }
}

/// The peer, if the host is an IP address.
fn literal(address: &JoinAddress, port: u16) -> Option<Peer> {
    let ip: IpAddr = address.host.parse().ok()?;
    let addr = SocketAddr::new(ip, address.port.unwrap_or(port));
    Some(Peer { addr: addr.into(), name: address.name.clone() })
}
