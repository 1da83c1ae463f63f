//! Key management for the whole cluster. A key query makes each node change its own keyring and report the result.

pub(crate) mod report;

use base64ct::{Base64, Encoding};
use zeroize::Zeroizing;

use crate::prelude::*;
use crate::serf::keys::report::KeysChanged;
use crate::serf::{Event, INTERNAL_PREFIX, Node, Query, QueryKey, RespondError, Serf, encode};
use crate::swim::{KeyChange, KeyringError, Severity, Topic};
use crate::wire::serf::{KeyRequest, KeyResponse};
use crate::wire::{Key, List, MessageKind, Reader};

/// The shortest listed key in bytes: 16 bytes in Base64, with a header. Limits how many keys are tried.
const KEY_BYTES_MIN: usize = 25;
/// Most bytes of an error message, so that the response does not become too long to send.
const REASON_MAX: usize = 256;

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
    /// The query for all nodes. `key` is empty for a list. [`super::KeyReport`] collects the responses.
    pub fn query(self, key: &[u8]) -> Query {
        let request = encode(MessageKind::KeyRequest, &KeyRequest { key: Some(key.into()) });
        Query::new(format!("{INTERNAL_PREFIX}{}", self.texts().0)).with_payload(request)
    }

    /// Parses the name of the internal query, without its prefix.
    pub(crate) fn from_name(name: &[u8]) -> Option<Self> {
        let all = [Self::Install, Self::Use, Self::Remove, Self::List];
        all.into_iter().find(|operation| operation.texts().0.as_bytes() == name)
    }

    /// The name of the query without its prefix, and the operation as text for error logs.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Install => ("install-key", "install key"),
            Self::Use => ("use-key", "change primary key"),
            Self::Remove => ("remove-key", "remove key"),
            Self::List => ("list-keys", "list keys"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct KeyQuery {
    pub(crate) query: QueryKey,
    pub(crate) operation: KeyOperation,
    pub(crate) payload: Zeroizing<Vec<u8>>,
}

impl Node {
    /// Runs a key query. If the driver stores the keys, the response is sent after it has done so.
    pub(crate) fn handle_key_query(&mut self, KeyQuery { query, operation, payload }: KeyQuery) {
        let (name, action) = operation.texts();
        self.serf.notice(Severity::Info, Topic::Serf, format_args!("Received {name} query"));
        if operation == KeyOperation::List {
            return self.list_keys(query);
        }
        match self.change_keyring(operation, &payload) {
            Ok(()) if self.serf.config.store_keys => {
                let keys = self.gossip.keyring().keys().to_vec();
                self.serf.outbox.push(Event::KeysChanged { key: query, keys });
            }
            result => self.serf.respond_to_key_query(query, action, result),
        }
    }

    /// Returns the error message for the node that sent the key query.
    fn change_keyring(&mut self, operation: KeyOperation, payload: &[u8]) -> Result<(), String> {
        // The first byte is a message type, which no implementation checks. The payload may also be empty.
        let request = payload.get(1..).and_then(|body| KeyRequest::read(&mut Reader::new(body)).ok());
        // HashiCorp's Serf sends no message if it cannot parse the request.
        let request = request.ok_or("")?;
        if self.gossip.keyring().is_empty() {
            return Err("No keyring to modify (encryption not enabled)".into());
        }
        let change = match (operation, Key::new(request.key.as_deref().unwrap_or_default())) {
            (KeyOperation::Install, key) => KeyChange::Install(key.map_err(|err| err.to_string())?),
            (KeyOperation::Use, Ok(key)) => KeyChange::Use(key),
            (KeyOperation::Use, Err(_)) => return Err(KeyringError::NotInRing.to_string()),
            (KeyOperation::Remove, Ok(key)) => KeyChange::Remove(key),
            // A key of invalid length cannot be in the keyring, so there is nothing to remove.
            (KeyOperation::Remove | KeyOperation::List, _) => return Ok(()),
        };
        self.gossip.change_keyring(change).map_err(|err| err.to_string())
    }

    /// Responds with all keys of this node, or with as many as fit in a response.
    fn list_keys(&mut self, query: QueryKey) {
        let keyring = self.gossip.keyring().keys();
        let texts: Vec<String> = keyring.iter().map(|key| Base64::encode_string(key.as_bytes())).collect();
        let keys: Vec<&[u8]> = texts.iter().map(String::as_bytes).collect();
        let Some(&primary_key) = keys.first() else {
            let reason = "Keyring is empty (encryption not enabled)";
            return self.serf.respond_to_key_query(query, KeyOperation::List.texts().1, Err(reason.into()));
        };
        let limit = self.serf.config.query_response_size_limit;
        let total = keys.len();
        let mut sent = Err(RespondError::TooLong(limit));
        for first in (1..=total.min(limit / KEY_BYTES_MIN)).rev() {
            let remark = || format!("truncated key list response, showing first {first} of {total} keys");
            let message = (first < total).then(remark).unwrap_or_default();
            let keys = List::of(&keys[..first]);
            let response = KeyResponse { result: true, message: message.as_bytes(), keys, primary_key };
            sent = self.serf.respond(query, &encode(MessageKind::KeyResponse, &response));
            if sent.is_ok() && first < total {
                self.serf.log(Severity::Warn, format_args!("{message}"));
            }
            if !matches!(sent, Err(RespondError::TooLong(_))) {
                break;
            }
        }
        self.serf.log_respond_error("key", sent);
    }
}

impl Serf {
    /// Responds with the result of `action`, and logs a failure.
    pub(crate) fn respond_to_key_query(&mut self, query: QueryKey, action: &str, result: Result<(), String>) {
        let response = match result {
            Ok(()) => encode(MessageKind::KeyResponse, &KeysChanged::new(self.config.store_keys)),
            Err(reason) => {
                let sender = self.received_queries.sender(query);
                // The response has no message in this case, but the log needs one.
                let logged = if reason.is_empty() { "invalid request" } else { &reason };
                let text = format_args!("Failed to {action}: {logged} (requested by '{sender}')");
                self.notice(Severity::Error, Topic::Keys, text);

                let message = &reason.as_bytes()[..reason.floor_char_boundary(REASON_MAX)];
                encode(MessageKind::KeyResponse, &KeyResponse { message, ..KeyResponse::default() })
            }
        };
        let sent = self.respond(query, &response);
        self.log_respond_error("key", sent);
    }

    pub(crate) fn log_respond_error(&mut self, kind: &str, sent: Result<(), RespondError>) {
        if let Err(err) = sent {
            let text = format_args!("failed to respond to {kind} query: {err}");
            self.notice(Severity::Error, Topic::Serf, text);
        }
    }
}
