//! The server of a check, and a connection to it with or without TLS.

use std::time::Duration;

use serfdom_client::{AddressError, split_host_port};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::connect::connect;
use crate::curves::{Curves, may_lack_curve};
use crate::error::AttemptError;
use crate::tls;
use crate::tls::{Protocol, Tls, Trust};
use crate::url::{bracketed, without_zone};

/// How long a check waits for the orderly end of a connection.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// A name or an IP address, without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) tls: Option<Tls>,
}

/// The address of a check is not `HOST:PORT`.
#[derive(Debug, thiserror::Error)]
pub enum InvalidAddress {
    #[error(transparent)]
    Malformed(#[from] AddressError),
    #[error("the port is 0")]
    PortZero,
}

impl Endpoint {
    /// Parses `HOST:PORT`. Without a host, it is a port of this machine.
    pub fn parse(address: &str, tls: Option<Tls>) -> Result<Self, InvalidAddress> {
        let (host, port) = split_host_port(address)?;
        if port == 0 {
            return Err(InvalidAddress::PortZero);
        }

        let host = if host.is_empty() { "localhost" } else { host };
        Ok(Self { host: host.to_owned(), port, tls })
    }

    pub(crate) fn address(&self) -> String {
        format!("{}:{}", bracketed(&self.host), self.port)
    }

    /// The name that the certificate must have.
    pub(crate) fn server_name(&self) -> &str {
        match &self.tls {
            Some(tls) if !tls.server_name.is_empty() => &tls.server_name,
            _ => without_zone(&self.host),
        }
    }

    /// Opens a connection, and closes it.
    pub(crate) async fn attempt(&self) -> Result<(), AttemptError> {
        let stream = self.open(Protocol::Unknown).await?;
        if self.tls.is_some() {
            tokio::spawn(close(stream));
        }
        Ok(())
    }

    pub(crate) async fn open(&self, protocol: Protocol) -> Result<Box<dyn Stream>, AttemptError> {
        let Some(tls) = &self.tls else { return Ok(Box::new(self.connect().await?)) };

        let name = tls
            .handshake_name(self.server_name())
            .map_err(|error| AttemptError::TlsSetup(tls.describe_setup(&error)))?;
        let mut curves = Curves::Implemented;
        loop {
            let connector = tls
                .connector(protocol, curves)
                .await
                .map_err(|error| AttemptError::TlsSetup(tls.describe_setup(&error)))?;
            let error = match connector.connect(name.clone(), self.connect().await?).await {
                Ok(stream) => return Ok(Box::new(stream)),
                Err(error) => error,
            };

            if curves == Curves::WithP521 || tls.trust != Trust::Any || !may_lack_curve(&error) {
                let problem = tls::describe(&error, tls.dialect, protocol);
                return Err(AttemptError::Handshake { address: self.address(), problem });
            }
            curves = Curves::WithP521;
        }
    }

    async fn connect(&self) -> Result<TcpStream, AttemptError> {
        let connected = connect(&self.host, self.port).await;
        let stream = connected.map_err(|source| AttemptError::Connect { address: self.address(), source })?;

        // A request would otherwise wait for the acknowledgment of a handshake.
        let _ = stream.set_nodelay(true);
        Ok(stream)
    }
}

/// Ends a connection, and reads what the server still sends. Unread data would make the system reset it.
pub(crate) async fn close(mut stream: impl Stream) {
    let closing = async {
        stream.shutdown().await?;
        copy(&mut stream, &mut sink()).await
    };
    let _ = timeout(CLOSE_TIMEOUT, closing).await;
}
