//! The HTTP API, which `docs/http-api.md` describes. Its server also carries the routes of [`super::consul`].

#![allow(unused_qualifications, reason = "the code that `utoipa::path` generates has them")]

mod auth;
mod deprecated;
pub(super) mod error;
mod events;
mod history;
mod local;
mod members;
mod page;
mod queries;
pub(super) mod routes;
mod service_discovery;
mod services;
mod socket;
mod status;
mod values;

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_io_timeout::TimeoutWriter;
use tower_service::Service as _;

use self::auth::Auth;
use self::error::{ApiResult, unavailable};
use self::socket::Socket;
use super::ClientErrorLogs;
use super::connection_limit::{ActiveRequest, ConnectionLimit, Limits, Slot};
use super::listen_error::ListenError;
use super::server::{Accepted, Protocol, Server};
use crate::core::Core;
use crate::support::logging::log_limiter::LogLimiter;

/// Maximum number of connections: enough for scrapers and tools, and well below the usual limit of open files.
pub(crate) const CONNECTIONS_MAX: usize = 256;
/// Maximum size of a request header, in bytes. Also the size of a connection's read buffer.
const HEADER_MAX: usize = 16 << 10;
/// Maximum time from the start of a connection, or from its last response, to the end of the next request header.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// A connection is closed if its client reads nothing of a response for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// At shutdown, responses in progress have this long to complete.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The listener of a server that has not started yet.
pub(crate) struct BoundListener {
    listener: TcpListener,
    address: SocketAddr,
}

impl BoundListener {
    pub(crate) async fn bind(address: SocketAddr) -> Result<Self, ListenError> {
        let remedy = "set another address with -http-addr or 'http_addr', or remove the setting to disable the HTTP API";
        Self::bind_as("HTTP", address, remedy).await
    }

    /// Binds the address of another API. `server` and `remedy` are for the error.
    pub(super) async fn bind_as(
        server: &'static str,
        address: SocketAddr,
        remedy: &str,
    ) -> Result<Self, ListenError> {
        let error =
            |source| ListenError { server, address: format!("tcp {address}"), source, remedy: remedy.into() };

        let listener = TcpListener::bind(address).await.map_err(error)?;
        let address = listener.local_addr().map_err(error)?;
        Ok(Self { listener, address })
    }

    /// The bound address, with the actual port.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

/// The running server. Dropping it closes the listener and all connections.
pub(crate) struct HttpServer {
    api: Arc<Api>,
    server: Server,
}

impl HttpServer {
    /// Starts to accept clients. They must send `token`, unless it is empty.
    pub(crate) fn start(core: Arc<Core>, bound: BoundListener, token: &str) -> Self {
        let limit = ConnectionLimit::new(Api::LIMITS);
        Self::start_with(core, bound, token, routes::router(), limit, "members, tags, events and statistics")
    }

    /// Like [`Self::start`], with other routes. `readable` names what they show, for the warning about open access.
    pub(super) fn start_with(
        core: Arc<Core>,
        bound: BoundListener,
        token: &str,
        router: Router,
        limit: ConnectionLimit,
        readable: &str,
    ) -> Self {
        let BoundListener { listener, address } = bound;
        let auth = Auth::new(token.as_bytes(), address.ip());
        if matches!(auth, Auth::ReadOnly) {
            let risk = format!("clients without a token can read {readable}");
            log::warn!(target: "agent.http", "{risk} at {address}: set rpc_auth, or listen on loopback");
        }

        let log = || LogLimiter::new(Api::LOG_TARGET, log::Level::Warn);
        let api = Arc::new(Api {
            core,
            auth,
            router,
            limit,
            half_closed_queries: ConnectionLimit::new(Limits {
                connections: Api::LIMITS.queries,
                ..Api::LIMITS
            }),
            expensive_response: Arc::default(),
            shutdown: std::sync::Mutex::new(Some(GracefulShutdown::new())),
            logs: ClientErrorLogs { auth: log(), protocol: log(), slow: log() },
        });
        Self { api: api.clone(), server: Server::start(api, listener) }
    }

    /// Closes the listener, and waits for responses in progress. Call it after the node has stopped.
    pub(crate) async fn finish(&self) {
        self.server.stop_accepting();
        let Some(connections) = self.api.shutdown().take() else { return };
        let _ = timeout(SHUTDOWN_TIMEOUT, connections.shutdown()).await;
    }

    pub(crate) async fn close(self) {
        self.server.close().await;
    }
}

/// What all connections share.
struct Api {
    core: Arc<Core>,
    auth: Auth,
    router: Router,
    limit: ConnectionLimit,
    /// The connections whose client has stopped sending while its query runs. Most of these clients have disconnected,
    /// so they do not count against the queries of the others.
    half_closed_queries: ConnectionLimit,
    /// Held by [`Client::expensive`] and [`Client::expensive_on_thread`].
    expensive_response: Arc<Mutex<()>>,
    /// Closes each connection after its current response. `None` once that has begun.
    shutdown: std::sync::Mutex<Option<GracefulShutdown>>,
    logs: ClientErrorLogs,
}

impl Api {
    fn shutdown(&self) -> std::sync::MutexGuard<'_, Option<GracefulShutdown>> {
        self.shutdown.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Protocol for Api {
    type Listener = TcpListener;
    /// A stream may buffer [`serfdom::Config::event_queue`] events for a slow client, and a query its responses.
    const LIMITS: Limits = Limits { connections: CONNECTIONS_MAX, streams: 64, queries: 32 };
    const LOG_TARGET: &'static str = "agent.http";

    fn connection_limit(&self) -> ConnectionLimit {
        self.limit.clone()
    }

    fn requires_token(&self) -> bool {
        matches!(self.auth, Auth::Token(_))
    }

    fn serve(
        self: Arc<Self>,
        accepted: Accepted<TcpListener>,
        slot: Arc<Slot>,
    ) -> impl Future<Output = ()> + Send + 'static {
        self.core.telemetry().count(|agent| agent.http_connections += 1);
        let watcher = self.shutdown().as_ref().map(GracefulShutdown::watcher);
        let client = Arc::new(Client {
            api: self,
            address: accepted.from,
            socket: Socket::new(accepted.stream),
            slot,
            wrong_tokens: AtomicU32::new(0),
        });

        async move {
            let Some(watcher) = watcher else { return };
            tokio::select! {
                () = client.serve(watcher) => {}
                () = client.socket.reset() => {}
            }
        }
    }

    fn count_dropped(&self) {
        self.core.telemetry().count(|agent| agent.dropped_http_connections += 1);
    }
}

/// A connected client.
pub(super) struct Client {
    api: Arc<Api>,
    address: SocketAddr,
    socket: Socket,
    slot: Arc<Slot>,
    wrong_tokens: AtomicU32,
}

/// The extractor for the client of a request.
type Context = Extension<Arc<Client>>;

impl Client {
    pub(super) fn core(&self) -> &Core {
        &self.api.core
    }

    pub(super) fn shared_core(&self) -> &Arc<Core> {
        &self.api.core
    }

    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(super) fn is_read_only(&self) -> bool {
        matches!(self.api.auth, Auth::ReadOnly)
    }

    /// See [`Slot::begin_wait`].
    pub(super) fn begin_wait(&self) -> ActiveRequest {
        self.slot.begin_wait()
    }

    /// See [`Socket::input_ended`].
    pub(super) async fn input_ended(&self) {
        self.socket.input_ended().await;
    }

    /// Builds a response that takes long in a large cluster. The node runs between two such responses.
    async fn expensive<T: IntoResponse>(&self, build: impl FnOnce() -> T) -> Response {
        let _guard = self.api.expensive_response.lock().await;
        let response = build().into_response();
        tokio::task::yield_now().await;
        response
    }

    /// Like [`Self::expensive`], but the node also runs meanwhile. `build` can read a catalog, which never changes.
    async fn expensive_on_thread<T: IntoResponse>(
        &self,
        build: impl FnOnce() -> T + Send + 'static,
    ) -> ApiResult {
        let guard = self.api.expensive_response.clone().lock_owned().await;
        let response = spawn_blocking(move || {
            // The thread runs on if the client disconnects.
            let _guard = guard;
            build().into_response()
        });
        response.await.map_err(unavailable)
    }

    /// Responds to requests until the connection ends.
    async fn serve(self: &Arc<Self>, watcher: Watcher) {
        let mut stream = TimeoutWriter::new(self.socket.clone());
        stream.set_timeout(Some(WRITE_TIMEOUT));

        let has_sent_request = AtomicBool::new(false);
        let respond = service_fn(|mut request: Request<Incoming>| {
            has_sent_request.store(true, Relaxed);
            request.extensions_mut().insert(self.clone());
            self.api.router.clone().call(request)
        });

        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(HEADER_MAX);
        http.half_close(true);
        let connection = http.serve_connection(TokioIo::new(Box::pin(stream)), respond);

        match watcher.watch(connection).await {
            Ok(()) => {}
            // A timeout after a response is the normal end of an idle connection.
            Err(error) if error.is_timeout() && has_sent_request.load(Relaxed) => {}
            Err(error) => self.report(&error),
        }
    }

    /// Logs the error that has ended the connection. Counts it if the client is at fault.
    fn report(&self, error: &hyper::Error) {
        let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
        let is_stalled = cause.is_some_and(|cause| cause.kind() == io::ErrorKind::TimedOut);
        if !error.is_parse() && !error.is_timeout() && !is_stalled {
            log::debug!(target: "agent.http", "connection of {} ended: {error}", self.address);
            return;
        }

        self.core().telemetry().count(|agent| agent.invalid_http_connections += 1);
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        self.api.logs.protocol.log(format_args!("{error}{cause} from={}", self.address));
    }
}
