//! The connection of a client, and what all connections of a server share.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use futures_util::TryFutureExt;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use rustls::ServerConfig;
use serfdom_agent_core::core::Core;
use serfdom_agent_core::operations::access::Access;
use serfdom_config::guest::Guest;
use serfdom_support::connection_limit::{
    ActiveRequest, ConnectionLimit, LimitReached, Limits, Resource, Slot,
};
use serfdom_support::logging::log_limiter::LogLimiter;
use serfdom_support::platform::clients::{ClientLookup, Origin};
use serfdom_support::server::{Accepted, ClientErrorLogs, Protocol};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio_io_timeout::TimeoutWriter;
use tower_service::Service as _;

use crate::auth::{Auth, Relay};
use crate::error::{ApiResult, unavailable};
use crate::pacing::Pacer;
use crate::socket::Socket;
use crate::stream::Stream;
use crate::tls::{HandshakeError, Tls};

/// Maximum number of connections. Each watcher holds one open, and so does Prometheus for each service in Consul's API.
const CONNECTIONS_MAX: usize = 16_384;
/// Maximum size of a request header, in bytes. Also the size of a connection's read buffer.
const HEADER_MAX: usize = 16 << 10;
/// Maximum time from the start of a connection, or from its last response, to the end of the next request header.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// A connection is closed if its client reads nothing of a response for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// What all connections share.
pub(crate) struct Api {
    pub(crate) core: Arc<Core>,
    auth: Auth,
    /// `None` if it doesn't matter who has connected: clients need a token, or this is Consul's API.
    clients: Option<ClientLookup>,
    router: Router,
    limit: ConnectionLimit,
    pub(crate) tls: Tls,
    /// The connections whose client has stopped sending while its query runs. Most of these clients have disconnected,
    /// so they do not count against the queries of the others.
    pub(crate) half_closed_queries: ConnectionLimit,
    /// Held by [`Client::expensive`] and [`Client::expensive_on_thread`].
    expensive_response: Arc<Mutex<()>>,
    pub(crate) pacer: Arc<Pacer>,
    /// Closes each connection after its current response. `None` once that has begun.
    shutdown: std::sync::Mutex<Option<GracefulShutdown>>,
    pub(crate) logs: ClientErrorLogs,
}

impl Api {
    pub(crate) fn new(
        core: Arc<Core>,
        auth: Auth,
        clients: Option<ClientLookup>,
        router: Router,
        limit: ConnectionLimit,
        tls: Tls,
    ) -> Self {
        let log = || LogLimiter::new(Self::LOG_TARGET, log::Level::Warn);
        Self {
            core,
            auth,
            clients,
            router,
            limit,
            tls,
            half_closed_queries: ConnectionLimit::new(Limits {
                connections: Self::LIMITS.queries,
                ..Self::LIMITS
            }),
            expensive_response: Arc::default(),
            pacer: Arc::default(),
            shutdown: std::sync::Mutex::new(Some(GracefulShutdown::new())),
            logs: ClientErrorLogs { auth: log(), protocol: log(), slow: log() },
        }
    }

    pub(crate) fn shutdown(&self) -> std::sync::MutexGuard<'_, Option<GracefulShutdown>> {
        self.shutdown.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Protocol for Api {
    type Listener = TcpListener;
    /// A stream of events may buffer [`serfdom::Config::event_queue`] events for a slow client, and a query its responses.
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
        let tls = self.tls.config();
        let client = Arc::new(Client {
            access: Access::new(self.core.clone()),
            origin: self.clients.as_ref().map(|clients| clients.origin(&accepted.stream)),
            api: self,
            address: accepted.from,
            socket: Socket::new(accepted.stream, tls.is_some()),
            slot,
            wrong_tokens: AtomicU32::new(0),
            relay: std::sync::Mutex::default(),
        });

        async move {
            let Some(watcher) = watcher else { return };
            tokio::select! {
                () = client.serve(watcher, tls) => {}
                () = client.socket.reset() => {}
                () = client.access.revoked() => {}
            }
        }
    }

    fn count_dropped(&self) {
        self.core.telemetry().count(|agent| agent.dropped_http_connections += 1);
    }
}

/// A connected client.
pub struct Client {
    pub(crate) api: Arc<Api>,
    pub(crate) address: SocketAddr,
    origin: Option<Origin>,
    pub(crate) socket: Socket,
    pub(crate) slot: Arc<Slot>,
    pub(crate) wrong_tokens: AtomicU32,
    /// What has passed the current request on. Consul's API never sets it.
    relay: std::sync::Mutex<Option<Relay>>,
    /// Of the current request. A connection has one request at a time.
    access: Access,
}

/// The extractor for the client of a request.
pub(crate) type Context = Extension<Arc<Client>>;

impl Client {
    pub fn core(&self) -> &Arc<Core> {
        &self.api.core
    }

    pub fn shared_core(&self) -> &Arc<Core> {
        &self.api.core
    }

    pub fn access(&self) -> &Access {
        &self.access
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn relay(&self) -> std::sync::MutexGuard<'_, Option<Relay>> {
        self.relay.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The rules for the current request. The client of a proxy is no local program.
    pub(crate) fn auth(&self) -> &Auth {
        match &self.api.auth {
            Auth::Local if *self.relay() == Some(Relay::Proxy) => &Auth::ReadOnly,
            auth => auth,
        }
    }

    /// What limits the current request, although it needs no token.
    pub(crate) fn guest(&self) -> Option<Guest> {
        let origin = match (self.origin?, *self.relay()) {
            (_, Some(Relay::Proxy)) => Origin::OtherHost,
            (Origin::Owner, Some(Relay::Check)) => Origin::OtherUser,
            (origin, _) => origin,
        };
        Guest::of(origin, self.core().is_network_open)
    }

    pub fn is_read_only(&self) -> bool {
        matches!(self.auth(), Auth::ReadOnly)
    }

    /// Takes one of the places for clients that wait for a change.
    pub fn begin_wait(&self) -> Result<ActiveRequest, LimitReached> {
        self.slot.hold(Resource::Wait)
    }

    /// See [`Socket::input_ended`].
    pub async fn input_ended(&self) {
        self.socket.input_ended().await;
    }

    /// Builds a response that takes long in a large cluster. The node runs between two such responses.
    pub(crate) async fn expensive<T: IntoResponse>(&self, build: impl FnOnce() -> T) -> Response {
        let _guard = self.api.expensive_response.lock().await;
        let response = build().into_response();
        tokio::task::yield_now().await;
        response
    }

    /// Like [`Self::expensive`], but the node also runs meanwhile. `build` can read a catalog, which never changes.
    pub(crate) async fn expensive_on_thread<T: IntoResponse>(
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

    /// Runs the handshake, if the connection has TLS. Logs and counts its failure.
    async fn open_stream(&self, tls: Option<Arc<ServerConfig>>) -> Option<Stream> {
        let Some(config) = tls else { return Some(Stream::Plain(self.socket.clone())) };

        // Boxed, so that a connection has the memory of a handshake only while that runs.
        match Box::pin(self.api.tls.accept(self.socket.clone(), config)).await {
            Ok(stream) => Some(stream),
            Err(HandshakeError::NoData) => None,
            Err(error) => {
                self.core().telemetry().count(|agent| agent.invalid_http_connections += 1);
                self.api.logs.protocol.log(format_args!("{error} from={}", self.address));
                None
            }
        }
    }

    /// Responds to requests until the connection ends.
    async fn serve(self: &Arc<Self>, watcher: Watcher, tls: Option<Arc<ServerConfig>>) {
        let Some(stream) = self.open_stream(tls).await else { return };
        let mut stream = TimeoutWriter::new(stream);
        stream.set_timeout(Some(WRITE_TIMEOUT));

        let has_sent_request = AtomicBool::new(false);
        let respond = service_fn(|mut request: Request<Incoming>| {
            has_sent_request.store(true, Relaxed);
            request.extensions_mut().insert(self.clone());
            self.api.router.clone().call(request).map_ok(|mut response| {
                // A client that reuses the connection could send a request just when it closes.
                if self.core().restarts().is_closing() {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                response
            })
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
