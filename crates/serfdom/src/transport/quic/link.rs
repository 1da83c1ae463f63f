//! An established connection, and the reasons for its end.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use quinn::ConnectionError::{self, ApplicationClosed, ConnectionClosed, TimedOut, TransportError};
use rustls::{AlertDescription, Error::AlertReceived};

use crate::transport::credentials::{PeerChain, hint};

/// An established connection.
pub(super) struct Link {
    pub(super) id: u64,
    pub(super) connection: quinn::Connection,
    pub(super) peer: SocketAddr,
    pub(super) certificate: Arc<PeerChain>,
    /// Each stream holds a clone.
    pub(super) in_use: Arc<()>,
}

/// Converts the reason for the end of a connection.
pub(super) fn error(reason: &ConnectionError) -> io::Error {
    let text = match reason {
        TimedOut => "i/o timeout".to_owned(),
        ApplicationClosed(_) => "the peer has shut down".to_owned(),
        // Other texts may contain data from the peer.
        reason => rejection(reason).unwrap_or_else(|| reason.to_string().escape_debug().to_string()),
    };
    io::Error::new(io::Error::from(reason.clone()).kind(), text)
}

/// The reason if a TLS alert has ended the connection.
pub(super) fn rejection(reason: &ConnectionError) -> Option<String> {
    let alert = |code: u64| u8::try_from(code.checked_sub(0x100)?).ok().map(AlertDescription::from);
    match reason {
        TransportError(error) => Some(format!("{}{}", error.reason, hint(alert(error.code.into())?))),
        ConnectionClosed(close) => Some(AlertReceived(alert(close.error_code.into())?).to_string()),
        _ => None,
    }
}
