//! Consul's HTTP API, for programs that are written for Consul. It translates to the core, and its only state is the
//! index of each result. Connections and access are those of [`serfdom_http`].
//!
//! **This crate is internal, and any release may change it.** Use `serfdom-agent` instead.
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    rustdoc::private_intra_doc_links,
    reason = "only the other crates of Serfdom use these items"
)]

mod agent;
mod answer;
mod blocking;
mod catalog;
mod consistency;
mod coordinate;
mod datacenter;
mod error;
mod filter;
mod floor;
mod health;
mod index;
mod kv;
mod local;
mod objects;
mod path;
mod query;
mod refusals;
mod register;
mod remarks;
mod request;
mod revision;
mod rights;
mod routes;
mod selection;
mod source;
mod status;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use rustls::ServerConfig;
use serfdom_agent_core::core::Core;
use serfdom_http::{BoundListener, HttpServer};
use serfdom_support::connection_limit::ConnectionLimit;
use serfdom_support::kept_sockets::KeptSockets;
use serfdom_support::listen_error::ListenError;

use self::blocking::Results;
use self::datacenter::Datacenter;
use self::floor::IndexFloor;

/// The agent warns if the limit of open files leaves room for fewer blocking queries.
const QUERIES_EXPECTED: usize = 5_000;

/// What all requests share.
struct Api {
    /// The agent's own datacenter.
    datacenter: Datacenter,
    listener: SocketAddr,
    results: AllResults,
    remarks: remarks::RemarkLog,
}

/// The results of blocking reads, by their source.
struct AllResults {
    catalog: Results<source::Members>,
    values: Results<kv::Values>,
}

pub async fn bind(
    address: SocketAddr,
    tls: Option<Arc<ServerConfig>>,
    kept: &mut KeptSockets,
) -> Result<BoundListener, ListenError> {
    let remedy = "stop Consul on this machine, or set another address with -consul-addr or 'consul_addr'";
    BoundListener::bind_as("Consul", address, tls, remedy, kept).await
}

/// Starts to accept clients. They must send `token`, unless it is empty.
pub fn start(
    core: Arc<Core>,
    bound: BoundListener,
    token: &str,
    datacenter: &str,
    data_dir: Option<&Path>,
    limit: ConnectionLimit,
) -> HttpServer {
    let queries_max = limit.waits_max();
    if queries_max < QUERIES_EXPECTED {
        log::warn!(
            target: "agent.http",
            "the limit of open files allows only {queries_max} blocking queries of Consul's clients; raise it with \
             'ulimit -n' or LimitNOFILE"
        );
    }

    let floor = Arc::new(match data_dir {
        Some(directory) if core.node().has_locked_data_dir() => IndexFloor::stored_in(directory),
        _ => IndexFloor::default(),
    });

    let locality = core.catalog().locality();
    let api = Api {
        datacenter: Datacenter::new(datacenter, locality.site.as_deref()),
        listener: bound.address(),
        results: AllResults { catalog: Results::new(floor.clone()), values: Results::new(floor) },
        remarks: remarks::RemarkLog::default(),
    };
    HttpServer::start_with(core, bound, token, routes::router(Arc::new(api)), limit, None)
}
