//! The accept loop of all servers. Each connection has a task of its own, so a slow client or a panic in its task does
//! not affect others.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::connection_limit::{Admission, ConnectionLimit, Limits, Slot};
use crate::kept_sockets;
use crate::kept_sockets::KeptSockets;
use crate::logging::log_limiter::LogLimiter;
use crate::platform::BACKLOG;

/// Pause after a socket has failed, for example because the process has no file descriptors left.
pub const ERROR_PAUSE: Duration = Duration::from_millis(100);
/// Delay of the response to a wrong token, against guessing. Other clients do not wait.
pub const WRONG_TOKEN_DELAY: Duration = Duration::from_secs(1);
/// Marks each request of an HTTP check. Any local user can register one, so an agent must not take it for its own user's.
pub const CHECK_HEADER: &str = "Serf-Check";

/// Rate-limited log lines about the errors of a server's clients, by kind.
#[derive(Debug)]
pub struct ClientErrorLogs {
    /// Requests without a valid token.
    pub auth: LogLimiter,
    /// Messages that violate the protocol.
    pub protocol: LogLimiter,
    /// Messages that were dropped for slow clients.
    pub slow: LogLimiter,
}

/// A socket that accepts connections.
pub trait Listener: Send + Sync + 'static {
    type Stream: Send;
    /// Names a client in the log.
    type Address: Clone + Display + Send + 'static;

    /// No connection is lost if the future is dropped.
    fn accept(&self) -> impl Future<Output = io::Result<Accepted<Self>>> + Send;
}

/// A new connection.
pub struct Accepted<L: Listener + ?Sized> {
    pub stream: L::Stream,
    pub from: L::Address,
}

impl Listener for TcpListener {
    type Stream = TcpStream;
    type Address = SocketAddr;

    async fn accept(&self) -> io::Result<Accepted<Self>> {
        let (stream, from) = Self::accept(self).await?;
        Ok(Accepted { stream, from })
    }
}

/// Binds the address of a server, unless the previous process has passed on its listener.
pub async fn listen(server: &str, address: SocketAddr, kept: &mut KeptSockets) -> io::Result<TcpListener> {
    let name = kept_sockets::name(server, address);
    let listener = match kept.take(&name) {
        Some(socket) => TcpListener::from_std(socket.into())?,
        None => TcpListener::bind(address).await?,
    };
    SockRef::from(&listener).listen(BACKLOG)?;
    kept.keep(name, || SockRef::from(&listener).try_clone())?;
    Ok(listener)
}

/// What a server does with its connections.
pub trait Protocol: Send + Sync + 'static {
    type Listener: Listener;
    /// The limits for all clients together.
    const LIMITS: Limits;
    /// The subsystem in log lines.
    const LOG_TARGET: &'static str;
    /// The level of the log line about a failed accept.
    const ACCEPT_ERROR_LEVEL: log::Level = log::Level::Warn;

    /// The limit that admits the connections.
    fn connection_limit(&self) -> ConnectionLimit {
        ConnectionLimit::new(Self::LIMITS)
    }

    /// Whether a new connection counts as unauthenticated until [`Slot::authenticate`].
    fn requires_token(&self) -> bool;

    /// Serves one client. The future is dropped if a limit closes the connection, even before its first poll.
    fn serve(
        self: Arc<Self>,
        client: Accepted<Self::Listener>,
        slot: Arc<Slot>,
    ) -> impl Future<Output = ()> + Send + 'static;

    /// Counts a connection that a limit has closed.
    fn count_dropped(&self);
}

/// A running accept loop. Dropping it closes the listener and all connections.
pub struct Server {
    task: JoinSet<()>,
    phase: watch::Sender<Phase>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Accepting,
    /// The listener is closed, and connections continue.
    Draining,
    Closed,
}

impl Server {
    pub fn start<P: Protocol>(protocol: Arc<P>, listener: P::Listener) -> Self {
        let (phase, mut phases) = watch::channel(Phase::Accepting);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            tokio::select! {
                biased;
                _ = phases.changed() => {}
                () = accept_clients(protocol, listener, &mut connections) => {}
            }

            let _ = phases.wait_for(|phase| *phase == Phase::Closed).await;
            connections.shutdown().await;
        });
        Self { task, phase }
    }

    /// Closes the listener, but no connection.
    pub fn stop_accepting(&self) {
        self.phase.send_replace(Phase::Draining);
    }

    /// Closes the listener and all connections.
    pub async fn close(mut self) {
        self.phase.send_replace(Phase::Closed);
        self.task.join_next().await;
    }
}

async fn accept_clients<P: Protocol>(protocol: Arc<P>, listener: P::Listener, connections: &mut JoinSet<()>) {
    let limit = protocol.connection_limit();
    let limit_log = LogLimiter::new(P::LOG_TARGET, log::Level::Warn);
    let error_log = LogLimiter::new(P::LOG_TARGET, P::ACCEPT_ERROR_LEVEL);

    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            // Frees the memory of a connection that has ended.
            Some(_) = connections.join_next() => continue,
        };
        let client = match accepted {
            Ok(client) => client,
            // This concerns only a client that has gone.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => continue,
            Err(error) => {
                error_log.log(format_args!("Failed to accept client: {error}"));
                sleep(ERROR_PAUSE).await;
                continue;
            }
        };

        let Admission { slot, closed } = limit.admit(!protocol.requires_token());
        let from = client.from.clone();
        // Boxed, because the task would otherwise have room for two copies of this future.
        let served = Box::pin(protocol.clone().serve(client, slot));
        let protocol = protocol.clone();
        let limit_log = limit_log.clone();
        connections.spawn(async move {
            tokio::select! {
                biased;
                Ok(reached) = closed => {
                    protocol.count_dropped();
                    limit_log.log(format_args!("{reached}: closing client {from}"));
                }
                () = served => {}
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Returns each byte, and panics at a zero.
    #[derive(Default)]
    struct Echo {
        dropped: AtomicUsize,
    }

    impl Protocol for Echo {
        type Listener = TcpListener;
        const LIMITS: Limits = Limits { connections: 2, streams: 0, queries: 0 };
        const LOG_TARGET: &'static str = "agent";

        fn requires_token(&self) -> bool {
            false
        }

        async fn serve(self: Arc<Self>, mut client: Accepted<TcpListener>, _slot: Arc<Slot>) {
            while let Ok(byte) = client.stream.read_u8().await {
                assert_ne!(byte, 0, "the test asks for a panic");
                client.stream.write_u8(byte).await.expect("the client reads");
            }
        }

        fn count_dropped(&self) {
            self.dropped.fetch_add(1, Relaxed);
        }
    }

    async fn start(echo: &Arc<Echo>) -> (Server, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        (Server::start(echo.clone(), listener), address)
    }

    async fn echoes(stream: &mut TcpStream, byte: u8) -> bool {
        stream.write_u8(byte).await.is_ok() && stream.read_u8().await.is_ok()
    }

    async fn connect(address: SocketAddr) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.expect("it listens");
        assert!(echoes(&mut stream, 1).await);
        stream
    }

    #[tokio::test]
    async fn client_beyond_the_limit_replaces_the_oldest() {
        let echo = Arc::default();
        let (_server, address) = start(&echo).await;
        let mut first = connect(address).await;
        let mut second = connect(address).await;
        let _third = connect(address).await;

        assert!(!echoes(&mut first, 1).await);
        assert!(echoes(&mut second, 1).await);
        assert_eq!(echo.dropped.load(Relaxed), 1);
    }

    #[tokio::test]
    async fn panic_ends_only_its_own_connection() {
        let (_server, address) = start(&Arc::default()).await;
        let mut first = connect(address).await;
        let mut second = connect(address).await;

        assert!(!echoes(&mut first, 0).await);
        assert!(echoes(&mut second, 1).await);
        connect(address).await;
    }

    #[tokio::test]
    async fn server_that_stops_accepting_still_serves_its_clients() {
        let (server, address) = start(&Arc::default()).await;
        let mut client = connect(address).await;

        server.stop_accepting();
        assert!(echoes(&mut client, 1).await);

        // A child process of another test may have a copy of the listener until its `exec`.
        let refused = async { while TcpStream::connect(address).await.is_ok() {} };
        tokio::time::timeout(Duration::from_secs(60), refused).await.expect("the listener closes");
    }

    #[tokio::test]
    async fn closed_server_ends_its_connections() {
        let (server, address) = start(&Arc::default()).await;
        let mut client = connect(address).await;

        server.close().await;
        assert_eq!(client.read(&mut [0]).await.ok(), Some(0));
    }
}
