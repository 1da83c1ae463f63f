//! Warns of a setup that works, but is risky or probably not what the operator meant.

use std::net::SocketAddr;

use serfdom::Serf;
use serfdom::transport::advertise;
use serfdom_agent_core::core::Core;
use serfdom_agent_core::problems::{Fault, Source};
use serfdom_config::{Config, RpcAddress};
use serfdom_support::hints::advertise_warning;
use serfdom_support::platform::open_files;

use crate::rpc;

/// Enough for scrapers and tools. With more open files, the HTTP API takes more.
const USUAL_HTTP_CONNECTIONS: usize = 256;

/// Logs and reports what only a restart can change.
pub(super) fn report(core: &Core, config: &Config) {
    let mut faults = Vec::new();
    for error in open_files_warning(config).into_iter().chain(address_warning(config, core.node())) {
        log::warn!(target: "agent", "{error}");
        faults.push(Fault::Setup { error });
    }

    let is_open = |address: &SocketAddr| {
        config.settings.rpc_auth.is_empty() && !address.ip().to_canonical().is_loopback()
    };
    if let RpcAddress::Tcp(address) = &config.rpc_addr
        && is_open(address)
    {
        log::warn!(target: "agent", "anyone who can reach {address} can control the cluster: set rpc_auth, or listen on loopback");
        faults.push(Fault::OpenCommandPort { port: address.port() });
    }
    // Consul's API gives other hosts what Consul does.
    if let Some(address) = config.consul_addr.filter(is_open) {
        let error = format!(
            "anyone who can reach {address} can read the members, their services and the key-value store; set 'rpc_auth', or listen on loopback"
        );
        log::warn!(target: "agent.http", "{error}");
        faults.push(Fault::Setup { error });
    }

    core.reports().set(Source::Start, faults);
    report_warnings(core, &config.warnings);
}

pub(super) fn report_warnings(core: &Core, warnings: &[String]) {
    core.reports().set(Source::Configuration, warnings.iter().cloned().map(|error| Fault::Setup { error }));
}

fn open_files_warning(config: &Config) -> Option<String> {
    let mut connections = config.node.serf.gossip.limits.max_streams + rpc::CONNECTIONS_MAX;
    if config.http_addr.is_some() {
        connections += USUAL_HTTP_CONNECTIONS;
    }
    if config.dns_addr.is_some() {
        connections += serfdom_dns::CONNECTIONS_MAX;
    }
    open_files::check_limit(connections)
}

fn address_warning(config: &Config, serf: &Serf) -> Option<String> {
    let advertised = serf.advertise_addr().socket_addr().filter(|_| config.node.advertise.is_none())?;
    advertise_warning(config.node.bind.ip(), advertised.ip(), &advertise::interfaces().ok()?)
}
