//! One TLS connection. It drives rustls by itself, so that each step of a handshake can wait for its turn.

use std::io::{self, ErrorKind, Read, Write};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use rustls::{AlertDescription, ClientConnection, Connection, ServerConnection};
use serfdom_proto::serf::trust::{Credential, Invitation};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;
use zeroize::Zeroizing;

use super::tls::Configs;
use crate::net::Stream;
use crate::runtime::{Runtime, sleep};

/// The pause before each step of a server. An exchange has three steps.
pub(super) const STEP_PAUSE: Duration = Duration::from_millis(5);
/// Most bytes that a server reads from a client, with the handshake.
const REQUEST_MAX: usize = 8 << 10;
/// Most bytes that a client reads from a server. About 50,000 revocations fit.
const REPLY_MAX: usize = 16 << 20;

/// Why a connection has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    #[error("the two invitations are not from the same admin key, or one is damaged")]
    Foreign,
    #[error("the peer has no invitation, or runs HashiCorp's Serf or Serfdom up to 0.2.0")]
    Unsupported,
    #[error("the message of the peer is too long, is damaged, or needs a later version")]
    Malformed,
    #[error(transparent)]
    Tls(rustls::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<rustls::Error> for SessionError {
    fn from(error: rustls::Error) -> Self {
        use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage};
        match error {
            InvalidCertificate(_) | AlertReceived(AlertDescription::UnknownCA) => Self::Foreign,
            InvalidMessage(rustls::InvalidMessage::InvalidContentType) => Self::Unsupported,
            other => Self::Tls(other),
        }
    }
}

/// Lets the accepted connections of a node compute one at a time, in the order of their arrival.
pub(super) struct RateLimit {
    queue: Mutex<()>,
    runtime: Arc<dyn Runtime>,
}

impl RateLimit {
    pub(super) fn new(runtime: Arc<dyn Runtime>) -> Self {
        Self { queue: Mutex::new(()), runtime }
    }

    pub(super) async fn wait(&self, pause: Duration) {
        let _turn = self.queue.lock().await;
        sleep(&*self.runtime, pause).await;
    }
}

pub(super) struct Session<'a> {
    tls: Connection,
    stream: Box<dyn Stream>,
    /// The number of bytes that the peer may still send.
    allowance: usize,
    limit: Option<&'a RateLimit>,
}

impl<'a> Session<'a> {
    pub(super) fn client(configs: &Configs, stream: Box<dyn Stream>) -> Result<Self, SessionError> {
        // This name is neither sent nor checked.
        let tls = ClientConnection::new(configs.client.clone(), Ipv4Addr::UNSPECIFIED.into())?;
        Ok(Self { tls: tls.into(), stream, allowance: REPLY_MAX, limit: None })
    }

    pub(super) fn server(
        configs: &Configs,
        stream: Box<dyn Stream>,
        limit: &'a RateLimit,
    ) -> Result<Self, SessionError> {
        let tls = ServerConnection::new(configs.server.clone())?;
        Ok(Self { tls: tls.into(), stream, allowance: REQUEST_MAX, limit: Some(limit) })
    }

    /// Returns the invitation whose secret key the peer has. It may be revoked.
    pub(super) async fn handshake(&mut self, credential: &Credential) -> Result<Invitation, SessionError> {
        while self.tls.is_handshaking() {
            self.flush().await?;
            self.fill().await?;
        }

        let certificate = self.tls.peer_certificates().and_then(<[_]>::first);
        certificate.and_then(|record| credential.verify_invitation(record)).ok_or(SessionError::Foreign)
    }

    pub(super) async fn send(&mut self, message: &[u8]) -> io::Result<()> {
        self.tls.set_buffer_limit(None);
        self.tls.writer().write_all(&(message.len() as u32).to_be_bytes())?;
        self.tls.writer().write_all(message)?;
        self.flush().await?;
        self.stream.shutdown().await
    }

    pub(super) async fn receive(&mut self) -> Result<Zeroizing<Vec<u8>>, SessionError> {
        let mut len = [0; 4];
        self.read_exact(&mut len).await?;
        let len = u32::from_be_bytes(len) as usize;
        if len > self.allowance {
            return Err(SessionError::Malformed);
        }

        let mut message = Zeroizing::new(vec![0; len]);
        self.read_exact(&mut message).await?;
        Ok(message)
    }

    /// Waits for the end of the peer's bytes. A socket that is closed before may lose what was sent to it.
    pub(super) async fn close(mut self) {
        let _ = self.stream.read(&mut [0]).await;
    }

    async fn read_exact(&mut self, mut buffer: &mut [u8]) -> Result<(), SessionError> {
        while !buffer.is_empty() {
            let read = self.tls.reader().read(buffer);
            match read {
                Ok(0) => return Err(closed()),
                Ok(len) => buffer = &mut buffer[len..],
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.fill().await?,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Passes the next bytes of the peer to rustls.
    async fn fill(&mut self) -> Result<(), SessionError> {
        let mut buffer = Vec::with_capacity(4 << 10);
        let len = self.stream.read_buf(&mut buffer).await?;
        if len == 0 {
            return Err(closed());
        }
        self.allowance = self.allowance.checked_sub(len).ok_or(SessionError::Malformed)?;
        if let Some(limit) = self.limit {
            limit.wait(STEP_PAUSE).await;
        }

        let mut bytes = &buffer[..];
        while !bytes.is_empty() && self.tls.read_tls(&mut bytes)? > 0 {
            if let Err(error) = self.tls.process_new_packets() {
                // The alert tells the peer why.
                let _ = self.flush().await;
                return Err(error.into());
            }
        }
        Ok(())
    }

    async fn flush(&mut self) -> io::Result<()> {
        let mut bytes = Vec::new();
        while self.tls.wants_write() {
            self.tls.write_tls(&mut bytes)?;
        }
        self.stream.write_all(&bytes).await?;
        self.stream.flush().await
    }
}

fn closed() -> SessionError {
    io::Error::new(ErrorKind::UnexpectedEof, "the peer has closed the connection").into()
}
