//! The addresses of the listeners for RPC, HTTP, DNS and Consul's API.

use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use serfdom_client::{Address, AddressError, PathError};
use serfdom_discovery::names::{LABEL_MAX, is_hostname};
use serfdom_support::platform::socket;
use serfdom_support::text::os_error;

use super::files::validate_directory;
use crate::address;
use crate::address::{HostNames, UNSPECIFIED};
use crate::collector::Collector;
use crate::diagnostic::{Kind, listener_name};
use crate::evaluated::RpcAddress;
use crate::settings::Settings;

/// The port of an `http_addr` without one.
const HTTP_PORT: u16 = 7374;
/// The port of a `dns_addr` without one.
const DNS_PORT: u16 = 8600;
/// The port of a `consul_addr` without one.
const CONSUL_PORT: u16 = 8500;
/// systemd removes this directory while the agent is stopped.
const RUNTIME_DIR: &str = "/run/serf";

/// The addresses of all listeners. `None`: the listener is disabled.
pub(super) struct Addresses {
    pub(super) rpc: RpcAddress,
    pub(super) http: Option<SocketAddr>,
    pub(super) dns: Option<SocketAddr>,
    pub(super) consul: Option<SocketAddr>,
}

pub(super) fn addresses(collector: &mut Collector, settings: &Settings, names: HostNames) -> Addresses {
    let consul_addr: String = collector.values().get("consul_addr");
    let mut resolver = Resolver { collector, names, listeners: Vec::new() };

    let rpc = resolver.add_rpc(&settings.rpc_addr);
    let http = resolver.add_optional("http_addr", &settings.http_addr, HTTP_PORT);
    let dns = resolver.add_optional("dns_addr", &settings.dns_addr, DNS_PORT);
    let consul = resolver.add_optional("consul_addr", &consul_addr, CONSUL_PORT);
    Addresses { rpc, http, dns, consul }
}

/// Without a token, a public socket would give every local user all rights.
pub(super) fn is_socket_public(collector: &mut Collector, settings: &Settings) -> bool {
    const KEY: &str = "rpc_socket_public";

    let is_public: bool = collector.values().get(KEY);
    if is_public && collector.is_complete() {
        if !matches!(Address::parse(&settings.rpc_addr), Ok(Address::Unix(_))) {
            collector.warn(KEY, "has no effect, because 'rpc_addr' is not a Unix socket");
        } else if settings.rpc_auth.is_empty() {
            let text = "Invalid access: without 'rpc_auth', every local user could control the cluster";
            collector.reject(KEY, text, "set 'rpc_auth' too");
        }
    }
    is_public
}

/// The datacenter is one label of Consul's DNS names. Its default is the site.
pub(super) fn datacenter(collector: &mut Collector, site: Option<&str>) -> String {
    if let Some(site) = site
        && !collector.values().is_set("consul_datacenter")
    {
        return site.to_owned();
    }

    let name: String = collector.values().get("consul_datacenter");
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    if name.len() > LABEL_MAX || !name.bytes().all(is_allowed) {
        let remedy = format!("use up to {LABEL_MAX} letters in lower case, digits, '-' and '_', such as dc1");
        collector.reject("consul_datacenter", format!("Invalid datacenter {name:?}"), &remedy);
    }
    name
}

pub(super) fn validate_dns_domain(collector: &mut Collector, settings: &Settings) {
    let domain = &settings.dns_domain;
    if !is_hostname(domain.strip_suffix('.').unwrap_or(domain)) {
        let remedy = "set a short name such as serf or cluster.internal";
        collector.reject("dns_domain", format!("Invalid DNS domain {domain:?}"), remedy);
    }
}

pub(super) fn address_limit(collector: &mut Collector) -> Option<NonZeroUsize> {
    let limit: i64 = collector.values().get("dns_address_limit");
    if limit < 0 {
        let remedy = "set 1 for a single address, or 0 for all";
        collector.reject("dns_address_limit", format!("Invalid DNS address limit {limit}"), remedy);
    }
    NonZeroUsize::new(limit.try_into().ok()?)
}

struct Listener {
    key: &'static str,
    address: SocketAddr,
}

/// Resolves one address after another, and reports those that an earlier listener uses.
struct Resolver<'a> {
    collector: &'a mut Collector,
    names: HostNames,
    listeners: Vec<Listener>,
}

impl Resolver<'_> {
    fn add_rpc(&mut self, text: &str) -> RpcAddress {
        let resolved = rpc_address(text, self.names);
        if let Err(RpcAddressError::Bind { path, source }) = &resolved
            && source.kind() == io::ErrorKind::NotFound
            && path.parent() == Some(Path::new(RUNTIME_DIR))
        {
            let text = format!(
                "{RUNTIME_DIR} is missing, so it must be created at the start, as the systemd unit does"
            );
            self.collector.report(Kind::Note, "rpc_addr", text, "");
            return RpcAddress::Unix(path.clone());
        }

        let remedy = address::remedy(text, "write HOST:PORT, or unix:PATH with an existing directory");
        let Some(rpc) = self.collector.ok_or_report(Kind::Listen, "rpc_addr", resolved, remedy) else {
            return RpcAddress::Tcp(UNSPECIFIED);
        };

        if let RpcAddress::Tcp(address) = rpc {
            self.listeners.push(Listener { key: "rpc_addr", address });
        }
        rpc
    }

    fn add_optional(&mut self, key: &'static str, text: &str, default_port: u16) -> Option<SocketAddr> {
        if text.is_empty() {
            return None;
        }

        let resolved = address::resolve_listener(text, default_port, self.names);
        let remedy = address::remedy(text, "write HOST:PORT, HOST, or :PORT for this machine only");
        let address = self.collector.ok_or_report(Kind::Listen, key, resolved, remedy)?;

        if let Some(other) = self.listeners.iter().find(|other| overlap(other.address, address)) {
            let text = format!("{address} is already used by the {} listener", listener_name(other.key));
            self.collector.report(Kind::Listen, key, text, "set another port");
        }

        self.listeners.push(Listener { key, address });
        Some(address)
    }
}

/// Why `rpc_addr` cannot be used, in the words of HashiCorp's agent.
#[derive(Debug, thiserror::Error)]
enum RpcAddressError {
    #[error("listen tcp: {0}")]
    Tcp(#[from] AddressError),
    #[error("listen unix: {0}")]
    Path(#[from] PathError),
    #[error("listen unix {}: bind: {}", .path.display(), os_error(.source))]
    Bind { path: PathBuf, source: io::Error },
}

fn rpc_address(text: &str, names: HostNames) -> Result<RpcAddress, RpcAddressError> {
    match Address::parse(text)? {
        Address::Tcp(address) => Ok(RpcAddress::Tcp(address::resolve(address, None, names)?)),
        Address::Unix(path) => match socket::check_path(path).and_then(|()| validate_directory(path)) {
            Ok(()) => Ok(RpcAddress::Unix(path.to_owned())),
            Err(source) => Err(RpcAddressError::Bind { path: path.to_owned(), source }),
        },
    }
}

/// Whether two sockets, one at each address, would conflict.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let has_same_port = one.port() == other.port() && one.port() != 0;
    let has_wildcard = one.ip().is_unspecified() || other.ip().is_unspecified();
    has_same_port && (one.ip() == other.ip() || has_wildcard)
}

#[cfg(test)]
mod tests {
    use super::overlap;

    #[test]
    fn addresses_with_same_port_overlap() {
        for (one, other, expected) in [
            ("127.0.0.1:7373", "127.0.0.1:7373", true),
            ("127.0.0.1:7373", "127.0.0.1:7374", false),
            ("127.0.0.1:7373", "127.0.0.2:7373", false),
            ("127.0.0.1:7373", "0.0.0.0:7373", true),
            ("[::]:7373", "127.0.0.1:7373", true),
            ("127.0.0.1:0", "127.0.0.1:0", false),
        ] {
            let addresses = [one, other].map(|text| text.parse().expect("an address"));
            assert_eq!(overlap(addresses[0], addresses[1]), expected, "{one} {other}");
        }
    }
}
