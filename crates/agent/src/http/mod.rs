//! The HTTP API for members, events, queries and metrics. It is off by default. The API serves its OpenAPI
//! description, which is made from the handlers; `docs/http-api.md` is the user documentation.
//!
//! Each connection has its own task, as with RPC. A slow client, a hostile client or a panic affects only
//! its own connection.

#![allow(unused_qualifications, reason = "the code that `utoipa::path` generates has them")]

mod auth;
mod body;
mod coordinates;
mod error;
mod events;
mod health;
mod info;
mod members;
mod page;
mod queries;
mod render;
mod routes;
mod service_discovery;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use axum::Router;
use axum::response::{IntoResponse, Response};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::timeout;
use tokio_io_timeout::TimeoutWriter;
use tower_service::Service as _;

use self::auth::Auth;
use self::error::ApiError;
use crate::catalog::{AWAITS_JOIN, Catalog};
use crate::config::Config;
use crate::logging::log_limiter::LogLimiter;
use crate::rpc::connection_limit::{Admission, ConnectionLimit, Limits, Slot};
use crate::rpc::service::{ACCEPT_PAUSE, ClientErrorLogs, Service};
use crate::text::os_error;

/// Limits for all clients together. They allow for scrapers, tools and some dozen streams, and stay well
/// below the usual limit of file descriptors. An event stream may buffer [`serfdom::Config::event_queue`] events for a
/// slow client, and a query buffers the responses received so far.
pub(crate) const LIMITS: Limits = Limits { connections: 256, streams: 64, queries: 32 };
/// Maximum size of a request header, in bytes. Also the size of a connection's read buffer.
const HEADER_MAX: usize = 16 << 10;
/// Maximum time until a request header is complete, counted from the start of the connection or the end of
/// the previous response. This is also the idle timeout of a connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// A connection is closed if its client reads nothing of a response for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// At shutdown, responses in progress have this long to complete.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// What the handlers of requests work on.
struct Api {
    service: Arc<Service>,
    auth: Auth,
    /// Has one permit; see [`expensive`](Self::expensive).
    expensive_responses: Semaphore,
    /// Has one permit, so that clients cannot multiply the memory that a template takes.
    renderings: Arc<Semaphore>,
    client_errors: ClientErrorLogs,
}

impl Api {
    /// The catalog. While it is incomplete, the error makes clients keep the members that they have.
    fn complete_catalog(&self) -> Result<Arc<Catalog>, ApiError> {
        let catalog = Some(self.service.catalog.get()).filter(|catalog| !catalog.awaits_join);
        catalog.ok_or_else(|| ApiError::unavailable(format!("{AWAITS_JOIN}; try again later")))
    }

    /// Builds a response that takes long in a large cluster. The node runs between two such responses.
    async fn expensive<T: IntoResponse>(&self, build: impl FnOnce() -> T) -> Response {
        let _permit = self.expensive_responses.acquire().await;
        let response = build().into_response();
        yield_now().await;
        response
    }
}

/// A connected client. It is an extension of each of its requests.
struct Client {
    address: SocketAddr,
    slot: Arc<Slot>,
    /// Number of wrong tokens received.
    wrong_tokens: AtomicU32,
    /// Whether a complete request header was received.
    has_sent_request: AtomicBool,
}

/// The running API. Dropping it closes the listener.
pub(crate) struct Http {
    end: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

/// Binds the listener. Returns `None` if the API is disabled. An error is a message for the operator.
pub(crate) async fn listen(config: &Config) -> Result<Option<TcpListener>, String> {
    let Some(address) = config.http_addr else { return Ok(None) };
    TcpListener::bind(address).await.map(Some).map_err(|error| {
        format!(
            "Error starting HTTP listener: listen tcp {address}: bind: {}\n    (set another address with \
             -http-addr or 'http_addr', or remove the setting to disable the HTTP API)",
            os_error(&error)
        )
    })
}

impl Http {
    /// Starts a task that serves the API.
    pub(crate) fn start(service: Arc<Service>, listener: TcpListener) -> Self {
        let (end, ended) = oneshot::channel();
        let task = tokio::spawn(async move {
            let connections = GracefulShutdown::new();
            tokio::select! {
                () = serve(service, listener, &connections) => {}
                _ = ended => connections.shutdown().await,
            }
        });
        Self { end, task }
    }

    /// Closes the listener and waits up to [`SHUTDOWN_TIMEOUT`] for responses in progress. Call it after the
    /// node has stopped.
    pub(crate) async fn finish(self) {
        let _ = self.end.send(());
        let _ = timeout(SHUTDOWN_TIMEOUT, self.task).await;
    }
}

async fn serve(service: Arc<Service>, listener: TcpListener, connections: &GracefulShutdown) {
    let Ok(address) = listener.local_addr() else { return };
    let auth = Auth::new(&service.token, address.ip());
    if auth.allows_anonymous_reads() {
        log::warn!(
            target: "agent.http",
            "clients without a token can read members, tags, events and statistics at {address}: set rpc_auth, or \
             listen on loopback"
        );
    }
    let log = || LogLimiter::new("agent.http", log::Level::Warn);
    let api = Arc::new(Api {
        service,
        auth,
        expensive_responses: Semaphore::new(1),
        renderings: Arc::new(Semaphore::new(1)),
        client_errors: ClientErrorLogs { limit: log(), auth: log(), protocol: log(), slow: log() },
    });
    let router = routes::router(&api);
    let limit = ConnectionLimit::new(LIMITS);
    loop {
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                api.client_errors.limit.log(format_args!("Failed to accept client: {error}"));
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        api.service.telemetry.count(|agent| agent.http_connections += 1);
        let admission = limit.admit(api.service.token.is_empty());
        let connection =
            serve_connection(api.clone(), router.clone(), stream, from, admission, connections.watcher());
        tokio::spawn(connection);
    }
}

async fn serve_connection(
    api: Arc<Api>,
    router: Router,
    stream: TcpStream,
    address: SocketAddr,
    admission: Admission,
    watcher: Watcher,
) {
    // Responses and events are written whole, so Nagle's algorithm would only delay them.
    let _ = stream.set_nodelay(true);
    let Admission { slot, closed } = admission;
    let mut stream = TimeoutWriter::new(stream);
    stream.set_timeout(Some(WRITE_TIMEOUT));
    let client = Arc::new(Client {
        address,
        slot,
        wrong_tokens: AtomicU32::new(0),
        has_sent_request: AtomicBool::new(false),
    });
    let respond = service_fn(|mut request: Request<Incoming>| {
        client.has_sent_request.store(true, Relaxed);
        request.extensions_mut().insert(client.clone());
        router.clone().call(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(HEADER_MAX)
        .serve_connection(TokioIo::new(Box::pin(stream)), respond);
    let result = tokio::select! {
        result = watcher.watch(connection) => result,
        Ok(reached) = closed => {
            api.service.telemetry.count(|agent| agent.dropped_http_connections += 1);
            return api.client_errors.limit.log(format_args!("{reached}: closing client {address}"));
        }
    };
    // A timeout after at least one response is the normal end of an idle connection.
    if let Err(error) = result
        && !(error.is_timeout() && client.has_sent_request.load(Relaxed))
    {
        log_connection_error(&api, address, &error);
    }
}

/// Logs a connection that ended with an error. A client that disconnects during a request is only
/// logged at debug level.
fn log_connection_error(api: &Api, from: SocketAddr, error: &hyper::Error) {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<std::io::Error>());
    let stalled = cause.is_some_and(|cause| cause.kind() == std::io::ErrorKind::TimedOut);
    if error.is_parse() || error.is_timeout() || stalled {
        api.service.telemetry.count(|agent| agent.invalid_http_connections += 1);
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        api.client_errors.protocol.log(format_args!("{error}{cause} from={from}"));
    } else {
        log::debug!(target: "agent.http", "connection of {from} ended: {error}");
    }
}
