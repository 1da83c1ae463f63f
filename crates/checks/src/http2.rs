//! The HTTP/2 connection of one attempt.

use std::pin::pin;

use bytes::Bytes;
use futures_util::FutureExt;
use h2::Ping;
use h2::client::{Builder, SendRequest};
use serfdom_support::text::{logged_name, os_error};

use crate::endpoint::{Endpoint, Stream};
use crate::error::AttemptError;
use crate::response::SERVER_MESSAGE;
use crate::tls;
use crate::tls::Protocol;

/// Maximum size of the headers or trailers of a response, in bytes. Libraries for gRPC accept 8 KiB.
const HEADERS_MAX: u32 = 64 << 10;

type Connection = h2::client::Connection<Box<dyn Stream>>;

pub(crate) async fn open(server: &Endpoint) -> Result<(SendRequest<Bytes>, Connection), AttemptError> {
    let stream = server.open(Protocol::Http2).await?;
    let handshake = Builder::new().enable_push(false).max_header_list_size(HEADERS_MAX).handshake(stream);
    handshake.await.map_err(|error| describe(server, &error))
}

/// Runs the connection until the exchange is complete. It has no task, so it ends with the attempt.
pub(crate) async fn drive<T>(
    mut connection: Connection,
    exchange: impl Future<Output = Result<T, h2::Error>>,
) -> Result<T, h2::Error> {
    let mut exchange = pin!(exchange);
    tokio::select! {
        result = &mut exchange => {
            // Sends GOAWAY, so that the server logs no broken connection.
            let _ = connection.now_or_never();
            result
        }
        end = &mut connection => {
            // The response may have arrived before the end.
            drop(connection);
            exchange.await.map_err(|error| end.err().unwrap_or(error))
        }
    }
}

/// Sends a PING frame, and waits for its acknowledgment.
pub(crate) async fn ping(server: &Endpoint) -> Result<(), AttemptError> {
    let (sender, mut connection) = open(server).await?;
    let mut pings = connection.ping_pong().ok_or(AttemptError::NoPing)?;

    let exchange = async move {
        pings.ping(Ping::opaque()).await?;
        // A connection without a sender closes.
        drop(sender);
        Ok(())
    };
    drive(connection, exchange).await.map_err(|error| describe(server, &error))
}

pub(crate) fn describe(server: &Endpoint, error: &h2::Error) -> AttemptError {
    let cause = match (error.get_io(), &server.tls) {
        (Some(error), Some(tls)) => tls::describe(error, tls.dialect, Protocol::Http2),
        (Some(error), None) => {
            format!("{}; if the server needs TLS, turn it on in the check", os_error(error))
        }
        (None, _) if error.is_remote() => {
            format!("{SERVER_MESSAGE} '{}'", logged_name(error.to_string().as_bytes()))
        }
        (None, _) => format!("{error}; the server may need TLS, or speak another protocol"),
    };
    AttemptError::Http2 { address: server.address(), cause }
}
