//! TLS for the connections of one listener: its current certificate, and the handshake.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::Acceptor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;

use crate::socket::Socket;
use crate::stream::Stream;

/// Maximum time from the start of a connection to the end of its handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A client that has sent plain HTTP has this long to read the response.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// Most bytes of its request that are read and discarded meanwhile.
const DISCARDED_MAX: u64 = 1 << 20;
/// The body of that response.
const REJECTION: &str = "this port expects TLS; use https:// in place of http://\n";

/// Why a connection ends before its first request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The checks of load balancers do this, so it is no fault.
    #[error("the client has closed the connection without data")]
    NoData,
    #[error("plain HTTP request on a TLS port")]
    PlainHttp,
    #[error("TLS handshake not complete after {HANDSHAKE_TIMEOUT:?}")]
    TimedOut,
    #[error("TLS handshake failed: {0}")]
    Failed(#[from] io::Error),
}

/// The TLS state of a listener.
pub(crate) struct Tls {
    listener: SocketAddr,
    /// `None`: the listener serves plain HTTP.
    config: RwLock<Option<Arc<ServerConfig>>>,
    /// Held while a handshake computes its signature, so that a listener uses one thread for that.
    signing: Arc<Mutex<()>>,
}

impl Tls {
    pub(crate) fn new(listener: SocketAddr, config: Option<Arc<ServerConfig>>) -> Self {
        Self { listener, config: RwLock::new(config), signing: Arc::default() }
    }

    /// The configuration for a new connection.
    pub(crate) fn config(&self) -> Option<Arc<ServerConfig>> {
        self.config.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the configuration. Open connections keep theirs.
    pub(crate) fn replace(&self, config: Option<Arc<ServerConfig>>) {
        let has_tls = config.is_some();
        let had_tls = self.config().is_some();
        *self.config.write().unwrap_or_else(PoisonError::into_inner) = config;

        if has_tls {
            log::info!(target: "agent.http", "loaded the TLS certificate: listener={}", self.listener);
        } else if had_tls {
            log::warn!(target: "agent.http", "TLS is off for new connections: listener={}", self.listener);
        }
    }

    /// Runs the handshake within [`HANDSHAKE_TIMEOUT`]. A client that sends plain HTTP receives the status 400.
    pub(crate) async fn accept(
        &self,
        socket: Socket,
        config: Arc<ServerConfig>,
    ) -> Result<Stream, HandshakeError> {
        let handshake = self.handshake(socket.clone(), config);
        let result = timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| HandshakeError::TimedOut)?;

        if matches!(result, Err(HandshakeError::PlainHttp)) {
            let _ = timeout(REJECTION_TIMEOUT, reject_plain_http(socket)).await;
        }
        result
    }

    async fn handshake(&self, socket: Socket, config: Arc<ServerConfig>) -> Result<Stream, HandshakeError> {
        // An HTTP method begins with a letter, and no TLS record does.
        let first_byte = socket.peek().await.ok_or(HandshakeError::NoData)?;
        if first_byte.is_ascii_alphabetic() {
            return Err(HandshakeError::PlainHttp);
        }

        let hello = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;

        // The response to the hello has a signature, which takes milliseconds with RSA. The node runs meanwhile.
        let guard = self.signing.clone().lock_owned().await;
        let signed = spawn_blocking(move || {
            let _guard = guard;
            hello.into_stream(config)
        });
        let remaining_steps = signed.await.map_err(io::Error::other)?;

        let stream = remaining_steps.await?;
        Ok(Stream::Tls(Box::new(stream)))
    }
}

async fn reject_plain_http(mut socket: Socket) -> io::Result<()> {
    let length = REJECTION.len();
    let response = format!(
        "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\n\
         Connection: close\r\n\r\n{REJECTION}"
    );
    socket.write_all(response.as_bytes()).await?;
    socket.shutdown().await?;

    // Closing a socket with unread input resets the connection, and the client may then lose the response.
    let mut request = socket.take(DISCARDED_MAX);
    tokio::io::copy(&mut request, &mut tokio::io::sink()).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::ServerConfig;
    use rustls::crypto::ring;
    use rustls::server::ResolvesServerCertUsingSni;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::{HandshakeError, REJECTION, Socket, Tls};

    /// Returns a client that has sent `input`, and the socket of the server.
    async fn connect(input: &[u8]) -> (TcpStream, Socket) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let mut client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("it listens");
        client.write_all(input).await.expect("written");

        let (server, _) = listener.accept().await.expect("a client");
        (client, Socket::new(server, true))
    }

    /// Runs a handshake that must fail before it needs a certificate.
    async fn error_of(socket: Socket) -> HandshakeError {
        #[expect(deprecated, reason = "the main Cargo.toml says why we keep `ring`")]
        let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
        let config = builder.with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));

        let tls = Tls::new(([127, 0, 0, 1], 0).into(), None);
        let Err(error) = tls.accept(socket, Arc::new(config)).await else { panic!("the handshake succeeds") };
        error
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_handshake_times_out() {
        for input in ["", "\x16\x03\x01"] {
            let (_client, socket) = connect(input.as_bytes()).await;
            assert!(matches!(error_of(socket).await, HandshakeError::TimedOut), "{input:?}");
        }
    }

    #[tokio::test]
    async fn connection_without_data_is_no_failed_handshake() {
        let (client, socket) = connect(b"").await;
        drop(client);
        assert!(matches!(error_of(socket).await, HandshakeError::NoData));
    }

    #[tokio::test]
    async fn invalid_record_fails_the_handshake() {
        let (_client, socket) = connect(&[0; 16]).await;
        assert!(matches!(error_of(socket).await, HandshakeError::Failed(_)));
    }

    #[tokio::test]
    async fn plain_http_receives_400() {
        let (mut client, socket) = connect(b"PUT /v1/kv/a HTTP/1.1\r\nContent-Length: 1\r\n\r\nx").await;
        client.shutdown().await.expect("it is connected");
        assert!(matches!(error_of(socket).await, HandshakeError::PlainHttp));

        let mut response = String::new();
        client.read_to_string(&mut response).await.expect("no reset");
        assert!(response.starts_with("HTTP/1.1 400 ") && response.ends_with(REJECTION), "{response}");
    }
}
