//! The errors of an exchange over a stream.

use alloc::string::{String, ToString};

use crate::swim::delegate::Refusal;
use crate::swim::identity::{Address, LoggedName, Name};
use crate::wire::error::Malformed;

pub(crate) type ExchangeResult = Result<(), ExchangeError>;

/// Why an exchange over a stream failed. The messages are those of HashiCorp's Serf, where it has one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExchangeError {
    /// The peer's host refused the connection: no process listens on the port.
    #[error("{0}")]
    ConnectionRefused(String),
    /// Another error of the transport.
    #[error("{0}")]
    Io(String),
    /// The connection to this address was not established in time.
    #[error("dial tcp {0}: i/o timeout")]
    DialTimeout(Address),
    /// The stream was connected, but the exchange did not end in time.
    #[error("i/o timeout")]
    Timeout,
    /// The peer closed the stream before its message was complete.
    #[error("EOF")]
    Closed,
    /// The node at the address did not answer a ping for this name.
    #[error("a node other than '{}' uses this address", LoggedName(.0.as_bytes()))]
    OtherNode(Name),
    /// [`crate::swim::Config::require_node_names`] is set, and the peer has no name. It was not dialled.
    #[error("a node name is required")]
    NameRequired,
    /// The peer replied with this error text, which is cut after 512 bytes.
    #[error("remote error: {0}")]
    Remote(String),
    /// The reply does not belong to the request.
    #[error("unexpected reply")]
    UnexpectedReply,
    /// The request exceeds 20 MiB. It was not sent.
    #[error("the local state is larger than peers accept")]
    StateTooLarge,
    /// The protocol versions of a node are outside of the range that all nodes support.
    #[error("{0}")]
    Versions(String),
    /// The delegate rejected the peer's state. No member was changed.
    #[error("merge refused: {0}")]
    MergeRefused(Refusal),
    /// The reply could not be decrypted or decoded.
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

impl ExchangeError {
    /// A driver begins the text of a failed dial with this. Programs expect most such failures as [`Self::Io`], so they
    /// can't get a variant of their own.
    #[doc(hidden)]
    pub const DIAL_PREFIX: &str = "dial tcp ";

    /// Whether no connection was established.
    #[doc(hidden)]
    pub fn is_dial(&self) -> bool {
        match self {
            Self::ConnectionRefused(_) | Self::DialTimeout(_) => true,
            Self::Io(text) => text.starts_with(Self::DIAL_PREFIX),
            _ => false,
        }
    }

    /// Whether one side lacks the key with which the other side encrypts.
    #[doc(hidden)]
    pub fn is_key_mismatch(&self) -> bool {
        match self {
            Self::Malformed(reason) => *reason == Malformed::NoMatchingKey,
            Self::Remote(text) => *text == Malformed::NoMatchingKey.to_string(),
            _ => false,
        }
    }
}
