//! The built-in resolvers: for IP addresses, and for names that the system can look up.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use super::{ADDRESSES_MAX, Found, JoinAddress, ResolveError, Resolver};
use crate::net::Boxed;
use crate::runtime::{Runtime, unblock};
use crate::{Peer, error_text};

/// Accepts `[name/]host[:port]`, where the host is an IP address or a host name. Names are looked up by the
/// system's resolver, for example in `/etc/hosts` or DNS. All addresses of a name are used, in the system's
/// order.
///
/// HashiCorp's Serf first sends a DNS query of type ANY over TCP. This resolver does not, because most name
/// servers now refuse such queries (RFC 8482).
///
/// A lookup that has timed out occupies its thread until the system's resolver returns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SystemResolver;

/// Accepts `[name/]host[:port]`, where the host is an IP address. Host names are rejected.
///
/// ```
/// use serfdom::{Config, Serf, SocketResolver};
/// use std::sync::Arc;
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// let bind = "127.0.0.1:0".parse()?;
/// let (serf, _) = Serf::start(Config { bind, resolver: Arc::new(SocketResolver), ..Config::lan("web-1") }).await?;
/// let error = serf.join(["example.com"]).await.unwrap_err();
/// assert!(error.to_string().contains("\"example.com\" is not an IP address"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SocketResolver;

impl Resolver for SystemResolver {
    fn resolve(&self, text: &str, port: u16, runtime: &Arc<dyn Runtime>) -> Boxed<Found> {
        let (address, runtime) = (text.parse(), runtime.clone());
        Box::pin(async move {
            let address: JoinAddress = address?;
            match literal(&address, port) {
                Some(peer) => Ok(vec![peer]),
                None => look_up(address, port, &*runtime).await,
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

async fn look_up(address: JoinAddress, port: u16, runtime: &dyn Runtime) -> Found {
    let JoinAddress { name, host, port: own } = address;
    let (asked, port) = (host.clone(), own.unwrap_or(port));
    let look_up = move || {
        (asked.as_str(), port).to_socket_addrs().map(|found| found.take(ADDRESSES_MAX).collect::<Vec<_>>())
    };
    match unblock(runtime, look_up).await {
        Some(Ok(found)) if found.is_empty() => Err(ResolveError::lookup(host, "no such host")),
        Some(Ok(found)) => {
            Ok(found.into_iter().map(|addr| Peer { addr: addr.into(), name: name.clone() }).collect())
        }
        Some(Err(error)) => Err(ResolveError::lookup(host, error_text::lookup(&error))),
        None => Err(ResolveError::lookup(host, "interrupted")),
    }
}
