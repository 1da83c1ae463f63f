//! The operations on the keyring, and their internal queries.

use alloc::format;

use crate::serf::message::encode;
use crate::serf::query::{INTERNAL_PREFIX, Query};
use crate::wire::MessageKind;
use crate::wire::serf::KeyRequest;

/// The operation that a key query requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyOperation {
    /// Add a key to the keyring. Nodes then accept messages that are encrypted with it.
    Install,
    /// Make an installed key the primary one. Nodes then encrypt with it.
    Use,
    /// Remove a key from the keyring. The primary key cannot be removed.
    Remove,
    /// Report all keys of the keyring, and the primary one.
    List,
}

impl KeyOperation {
    /// The query for all nodes. `key` is empty for a list. [`KeyReport`](crate::serf::KeyReport) collects the
    /// responses.
    pub fn query(self, key: &[u8]) -> Query {
        let request = encode(MessageKind::KeyRequest, &KeyRequest { key: Some(key.into()) });
        Query::new(format!("{INTERNAL_PREFIX}{}", self.query_name())).with_payload(request)
    }

    /// Parses the name of the internal query, without its prefix.
    pub(crate) fn from_query_name(name: &[u8]) -> Option<Self> {
        let all = [Self::Install, Self::Use, Self::Remove, Self::List];
        all.into_iter().find(|operation| operation.query_name().as_bytes() == name)
    }

    /// The name of the internal query, without its prefix.
    pub(super) fn query_name(self) -> &'static str {
        match self {
            Self::Install => "install-key",
            Self::Use => "use-key",
            Self::Remove => "remove-key",
            Self::List => "list-keys",
        }
    }

    /// The operation as error logs name it.
    pub(super) fn action(self) -> &'static str {
        match self {
            Self::Install => "install key",
            Self::Use => "change primary key",
            Self::Remove => "remove key",
            Self::List => "list keys",
        }
    }
}
