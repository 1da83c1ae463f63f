//! The HTTP API, which `docs/reference/http-api.md` describes. Its server also carries the routes of `serfdom-consul`.
//!
//! **This crate is internal, and any release may change it.** Use `serfdom-agent` instead.
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    rustdoc::private_intra_doc_links,
    reason = "only the other crates of Serfdom use these items"
)]
#![allow(unused_qualifications, reason = "the code that `utoipa::path` generates has them")]

mod auth;
pub mod connection;
mod deprecated;
pub mod error;
mod events;
mod history;
mod local;
mod maintenance;
mod members;
#[cfg(test)]
mod openapi_tests;
mod pacing;
mod page;
mod parameters;
mod problems;
mod queries;
mod query_results;
mod rejection;
mod rights;
mod route_table;
pub mod routes;
mod service_discovery;
mod services;
mod socket;
mod status;
mod stream;
mod tls;
mod value_changes;
mod values;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use rustls::ServerConfig;
use serfdom_agent_core::core::Core;
use serfdom_support::connection_limit::ConnectionLimit;
use serfdom_support::kept_sockets::KeptSockets;
use serfdom_support::listen_error::{ListenError, listen_error};
use serfdom_support::platform::clients::ClientLookup;
use serfdom_support::server::{Protocol, Server, listen};
use tokio::net::TcpListener;
use tokio::time::timeout;

use self::auth::Auth;
use self::connection::Api;
use self::tls::Tls;

/// At shutdown, responses in progress have this long to complete.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The listener of a server that has not started yet.
pub struct BoundListener {
    listener: TcpListener,
    address: SocketAddr,
    tls: Tls,
}

impl BoundListener {
    /// Without `tls`, the server uses plain HTTP.
    pub async fn bind(
        address: SocketAddr,
        tls: Option<Arc<ServerConfig>>,
        kept: &mut KeptSockets,
    ) -> Result<Self, ListenError> {
        let remedy = "set another address with -http-addr or 'http_addr', or remove the setting to disable the HTTP API";
        Self::bind_as("HTTP", address, tls, remedy, kept).await
    }

    /// Binds the address of another API. `server` and `remedy` are for the error.
    pub async fn bind_as(
        server: &'static str,
        address: SocketAddr,
        tls: Option<Arc<ServerConfig>>,
        remedy: &str,
        kept: &mut KeptSockets,
    ) -> Result<Self, ListenError> {
        let error = |source| listen_error(server, format!("tcp {address}"), source, remedy.into());

        let listener = listen(server, address, kept).await.map_err(error)?;
        let address = listener.local_addr().map_err(error)?;
        Ok(Self { listener, address, tls: Tls::new(address, tls) })
    }

    /// The bound address, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

pub type TlsSetter = Arc<dyn Fn(Option<Arc<ServerConfig>>) + Send + Sync>;

/// The limits for this API and for Consul's.
pub fn connection_limits() -> [ConnectionLimit; 2] {
    ConnectionLimit::large_pair(Api::LIMITS)
}

/// The running server. Dropping it closes the listener and all connections.
pub struct HttpServer {
    api: Arc<Api>,
    server: Server,
}

impl HttpServer {
    /// Starts to accept clients. They must send `token`, unless it is empty.
    pub fn start(core: Arc<Core>, bound: BoundListener, token: &str, limit: ConnectionLimit) -> Self {
        let clients = token.is_empty().then(|| ClientLookup::new(bound.address));
        Self::start_with(core, bound, token, routes::router(), limit, clients)
    }

    /// Like [`Self::start`], with other routes. Without `clients`, every client that needs no token has all rights.
    pub fn start_with(
        core: Arc<Core>,
        bound: BoundListener,
        token: &str,
        router: Router,
        limit: ConnectionLimit,
        clients: Option<ClientLookup>,
    ) -> Self {
        let BoundListener { listener, address, tls } = bound;
        let auth = Auth::new(token.as_bytes(), address.ip());
        let api = Arc::new(Api::new(core, auth, clients, router, limit, tls));
        Self { api: api.clone(), server: Server::start(api, listener) }
    }

    /// Returns a function that sets the certificate for new connections. With `None`, they use plain HTTP.
    pub fn tls_setter(&self) -> TlsSetter {
        let api = self.api.clone();
        Arc::new(move |config| api.tls.replace(config))
    }

    /// Closes the listener, and waits for responses in progress. Streams end only with the node.
    pub async fn finish(&self) {
        self.stop_accepting();
        let Some(connections) = self.api.shutdown().take() else { return };
        let _ = timeout(SHUTDOWN_TIMEOUT, connections.shutdown()).await;
    }

    pub fn stop_accepting(&self) {
        self.server.stop_accepting();
    }

    pub async fn close(self) {
        self.server.close().await;
    }
}
