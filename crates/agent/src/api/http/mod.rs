//! The HTTP API, which `docs/http-api.md` describes. Each connection has its own task, so a slow client, a hostile
//! client or a panic affects only that connection.

#![allow(unused_qualifications, reason = "the code that `utoipa::path` generates has them")]

mod auth;
mod deprecated;
mod error;
mod events;
mod members;
mod queries;
mod routes;
mod service_discovery;
mod socket;
mod status;

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use hyper::{Request, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use tokio_io_timeout::TimeoutWriter;
use tower_service::Service as _;

use self::auth::Auth;
use self::socket::Socket;
use crate::api::connection_limit::{Admission, ConnectionLimit, Limits, Slot};
use crate::api::rpc::service::{ACCEPT_PAUSE, ClientErrorLogs, Service};
use crate::config::Config;
use crate::support::logging::log_limiter::LogLimiter;
use crate::support::text::os_error;

/// Limits for all clients together: enough for scrapers and tools, and well below the usual limit of open files. A
/// stream may buffer [`serfdom::Config::event_queue`] events for a slow client, and a query buffers its responses.
pub(crate) const LIMITS: Limits = Limits { connections: 256, streams: 64, queries: 32 };
/// Maximum size of a request header, in bytes. Also the size of a connection's read buffer.
const HEADER_MAX: usize = 16 << 10;
/// Maximum time from the start of a connection, or from its last response, to the end of the next request header.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// A connection is closed if its client reads nothing of a response for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// At shutdown, responses in progress have this long to complete.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// What all connections share.
struct Api {
    service: Arc<Service>,
    auth: Auth,
    router: Router,
    limit: ConnectionLimit,
    /// The connections whose client has stopped sending while its query runs. Most of these clients have disconnected,
    /// so they do not count against the queries of the others.
    half_closed_queries: ConnectionLimit,
    /// Held by [`Api::expensive`].
    expensive_response: Mutex<()>,
    /// Held while a template is rendered, so that clients cannot multiply the memory that it takes.
    rendering: Arc<Mutex<()>>,
    logs: ClientErrorLogs,
}

/// A connected client. It dereferences to the API that serves it.
#[derive(derive_more::Deref)]
struct Client {
    #[deref]
    api: Arc<Api>,
    address: SocketAddr,
    socket: Socket,
    slot: Arc<Slot>,
    wrong_tokens: AtomicU32,
}

/// The extractor for the client of a request.
type Context = Extension<Arc<Client>>;

/// The running API. Dropping it closes the listener.
pub(crate) struct Http(watch::Sender<()>);

/// Binds the listener. Returns `None` if the API is disabled. An error is a message for the operator.
pub(crate) async fn listen(config: &Config) -> Result<Option<TcpListener>, String> {
    let Some(address) = config.http_addr else { return Ok(None) };
    let hint =
        "set another address with -http-addr or 'http_addr', or remove the setting to disable the HTTP API";
    TcpListener::bind(address).await.map(Some).map_err(|error| {
        let error = os_error(&error);
        format!("Error starting HTTP listener: listen tcp {address}: bind: {error}\n    ({hint})")
    })
}

impl Http {
    /// Starts a task that serves the API.
    pub(crate) fn start(service: Arc<Service>, listener: TcpListener) -> Self {
        let (end, mut ended) = watch::channel(());
        tokio::spawn(async move {
            let connections = GracefulShutdown::new();
            tokio::select! {
                () = serve(service, listener, &connections) => {}
                _ = ended.changed() => connections.shutdown().await,
            }
        });
        Self(end)
    }

    /// Closes the listener, and waits for responses in progress. Call it after the node has stopped.
    pub(crate) async fn finish(self) {
        self.0.send_replace(());
        let _ = timeout(SHUTDOWN_TIMEOUT, self.0.closed()).await;
    }
}

async fn serve(service: Arc<Service>, listener: TcpListener, connections: &GracefulShutdown) {
    let Ok(address) = listener.local_addr() else { return };
    let log = || LogLimiter::new("agent.http", log::Level::Warn);
    let api = Arc::new(Api {
        auth: Auth::new(&service.token, address.ip()),
        service,
        router: routes::router(),
        limit: ConnectionLimit::new(LIMITS),
        half_closed_queries: ConnectionLimit::new(Limits { connections: LIMITS.queries, ..LIMITS }),
        expensive_response: Mutex::default(),
        rendering: Arc::default(),
        logs: ClientErrorLogs { limit: log(), auth: log(), protocol: log(), slow: log() },
    });
    if matches!(api.auth, Auth::ReadOnly) {
        let risk = "clients without a token can read members, tags, events and statistics";
        log::warn!(target: "agent.http", "{risk} at {address}: set rpc_auth, or listen on loopback");
    }
    loop {
        match listener.accept().await {
            Ok((stream, from)) => api.accept(stream, from, connections.watcher()),
            Err(error) => {
                api.logs.limit.log(format_args!("Failed to accept client: {error}"));
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

impl Api {
    /// Starts the task of a connection.
    fn accept(self: &Arc<Self>, stream: TcpStream, address: SocketAddr, watcher: Watcher) {
        self.service.telemetry.count(|agent| agent.http_connections += 1);
        let Admission { slot, closed } = self.limit.admit(self.service.token.is_empty());
        let socket = Socket::new(stream);
        let client = Arc::new(Client { api: self.clone(), address, socket, slot, wrong_tokens: 0.into() });
        tokio::spawn(async move {
            tokio::select! {
                () = client.serve(watcher) => {}
                () = client.socket.reset() => {}
                Ok(reached) = closed => {
                    client.service.telemetry.count(|agent| agent.dropped_http_connections += 1);
                    client.logs.limit.log(format_args!("{reached}: closing client {address}"));
                }
            }
        });
    }

    /// Builds a response that takes long in a large cluster. The node runs between two such responses.
    async fn expensive<T: IntoResponse>(&self, build: impl FnOnce() -> T) -> Response {
        let _guard = self.expensive_response.lock().await;
        let response = build().into_response();
        tokio::task::yield_now().await;
        response
    }
}

impl Client {
    /// Responds to requests until the connection ends.
    async fn serve(self: &Arc<Self>, watcher: Watcher) {
        let mut stream = TimeoutWriter::new(self.socket.clone());
        stream.set_timeout(Some(WRITE_TIMEOUT));
        let has_sent_request = AtomicBool::new(false);
        let respond = service_fn(|mut request: Request<Incoming>| {
            has_sent_request.store(true, Relaxed);
            request.extensions_mut().insert(self.clone());
            self.router.clone().call(request)
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(HEADER_MAX);
        http.half_close(true);
        let connection = http.serve_connection(TokioIo::new(Box::pin(stream)), respond);
        let Err(error) = watcher.watch(connection).await else { return };
        // A timeout after a response is the normal end of an idle connection.
        if error.is_timeout() && has_sent_request.load(Relaxed) {
            return;
        }
        let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
        let is_stalled = cause.is_some_and(|cause| cause.kind() == io::ErrorKind::TimedOut);
        if error.is_parse() || error.is_timeout() || is_stalled {
            self.service.telemetry.count(|agent| agent.invalid_http_connections += 1);
            let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
            self.logs.protocol.log(format_args!("{error}{cause} from={}", self.address));
        } else {
            log::debug!(target: "agent.http", "connection of {} ended: {error}", self.address);
        }
    }
}
