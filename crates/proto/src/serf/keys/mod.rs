//! Key management for the whole cluster. A key query makes each node change its own keyring and report the
//! result.
//!
//! The gossip layer holds the keyring, and it is busy while it delivers a query. So key queries wait until
//! the current input has been handled.

pub(super) mod operation;
pub(super) mod report;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::mem;

use base64ct::{Base64, Encoding};
use zeroize::Zeroizing;

use self::operation::KeyOperation;
use self::report::KeysChanged;
use crate::serf::context::Context;
use crate::serf::event::Event;
use crate::serf::message::encode;
use crate::serf::queries::{Queries, log_respond_error};
use crate::serf::query::{QueryKey, RespondError};
use crate::swim::{KeyChange, Keyring, KeyringError, Name, Severity, Topic};
use crate::wire::serf::{KeyRequest, KeyResponse};
use crate::wire::{Key, List, MessageKind, Reader};

/// The shortest listed key in bytes: 16 bytes in Base64, with a header. Limits how many keys are tried.
const KEY_BYTES_MIN: usize = 25;
/// Most bytes of an error message, so that the response does not become too long to send.
const REASON_MAX: usize = 256;
/// The response to each key query while the keys are locked.
const LOCKED: &str = "the keys are locked until `serf keys -rotate -exclude` has completed";

/// The key queries that have yet to run.
#[derive(Debug)]
pub(crate) struct KeyQueries {
    waiting: Vec<KeyQuery>,
    /// A member that is being excluded can still send queries. It must neither read the new key nor add its own.
    is_locked: bool,
}

impl KeyQueries {
    pub(crate) fn new(is_locked: bool) -> Self {
        Self { waiting: Vec::new(), is_locked }
    }

    pub(crate) fn set_locked(&mut self, is_locked: bool) {
        self.is_locked = is_locked;
    }

    /// Whether the lock rejects the internal query of this name. Such a query must not be forwarded: it could
    /// reach a member whose lock has ended.
    pub(crate) fn refuses(&self, name: &Name) -> bool {
        self.is_locked && KeyOperation::from_query_name(name.as_bytes()).is_some()
    }

    pub(crate) fn push(&mut self, key: QueryKey, operation: KeyOperation, payload: Zeroizing<Vec<u8>>) {
        self.waiting.push(KeyQuery { key, operation, payload, is_refused: self.is_locked });
    }

    pub(crate) fn take(&mut self) -> Vec<KeyQuery> {
        mem::take(&mut self.waiting)
    }
}

/// The response to a key query, which the caller sends.
#[derive(Debug)]
#[must_use]
pub(crate) struct KeyAnswer {
    pub(crate) key: QueryKey,
    pub(crate) payload: Vec<u8>,
    /// Logged once the response has been sent.
    warning: Option<String>,
}

impl KeyAnswer {
    /// The response after the driver has tried to store the keys.
    pub(crate) fn after_storing(
        cx: &mut Context,
        queries: &Queries,
        key: QueryKey,
        result: Result<(), String>,
    ) -> Self {
        match result {
            Ok(()) => Self::success(cx, key),
            Err(reason) => Self::failure(cx, queries, key, "store keys", &reason),
        }
    }

    fn success(cx: &Context, key: QueryKey) -> Self {
        let payload = encode(MessageKind::KeyResponse, &KeysChanged::new(cx.config()));
        Self { key, payload, warning: None }
    }

    /// Logs that `action` has failed, and returns the response with the reason.
    fn failure(cx: &mut Context, queries: &Queries, key: QueryKey, action: &str, reason: &str) -> Self {
        let sender = queries.sender_name(key);
        // The response has no message for an invalid request, but the log needs one.
        let logged = if reason.is_empty() { "invalid request" } else { reason };
        let text = format_args!("Failed to {action}: {logged} (requested by '{sender}')");
        cx.notice(Severity::Error, Topic::Keys, text);

        let message = &reason.as_bytes()[..reason.floor_char_boundary(REASON_MAX)];
        let payload = encode(MessageKind::KeyResponse, &KeyResponse { message, ..KeyResponse::default() });
        Self { key, payload, warning: None }
    }

    pub(crate) fn log_result(self, cx: &mut Context, sent: Result<(), RespondError>) {
        if let Err(err) = sent {
            log_respond_error(cx, "key", err);
        } else if let Some(warning) = self.warning {
            cx.log(Severity::Warn, format_args!("{warning}"));
        }
    }
}

#[derive(Debug)]
pub(crate) struct KeyQuery {
    key: QueryKey,
    operation: KeyOperation,
    payload: Zeroizing<Vec<u8>>,
    is_refused: bool,
}

/// What a key query needs next.
#[must_use]
pub(crate) enum KeyStep {
    Answer(KeyAnswer),
    /// The caller applies the change, and passes the result to [`KeyQuery::end_change`].
    Change(KeyChange),
    /// There is nothing to send now. If the driver stores the keys, [`KeyAnswer::after_storing`] follows.
    Nothing,
}

impl KeyQuery {
    pub(crate) fn begin(&self, cx: &mut Context, queries: &Queries, keyring: &Keyring) -> KeyStep {
        let name = self.operation.query_name();
        cx.notice(Severity::Info, Topic::Serf, format_args!("Received {name} query"));
        if self.is_refused {
            return self.end_change(cx, queries, keyring, Err(LOCKED.into()));
        }
        if self.operation == KeyOperation::List {
            return self.list_keys(cx, queries, keyring).map_or(KeyStep::Nothing, KeyStep::Answer);
        }

        match self.requested_change(keyring) {
            Ok(Some(change)) => KeyStep::Change(change),
            Ok(None) => self.end_change(cx, queries, keyring, Ok(())),
            Err(reason) => self.end_change(cx, queries, keyring, Err(reason)),
        }
    }

    /// Never returns `KeyStep::Change`. The error is the message for the node that sent the query.
    pub(crate) fn end_change(
        &self,
        cx: &mut Context,
        queries: &Queries,
        keyring: &Keyring,
        result: Result<(), String>,
    ) -> KeyStep {
        if let Err(reason) = result {
            return KeyStep::Answer(KeyAnswer::failure(
                cx,
                queries,
                self.key,
                self.operation.action(),
                &reason,
            ));
        }
        if !cx.config().store_keys {
            return KeyStep::Answer(KeyAnswer::success(cx, self.key));
        }

        cx.outbox.push(Event::KeysChanged { key: self.key, keys: keyring.keys().to_vec() });
        KeyStep::Nothing
    }

    /// `None` if the request is valid and changes nothing.
    fn requested_change(&self, keyring: &Keyring) -> Result<Option<KeyChange>, String> {
        // The first byte is a message type, which no implementation checks. The payload may also be empty.
        let request = self.payload.get(1..).and_then(|body| KeyRequest::read(&mut Reader::new(body)).ok());
        // HashiCorp's Serf sends no message if it cannot parse the request.
        let Some(request) = request else { return Err(String::new()) };
        if keyring.is_empty() {
            return Err("No keyring to modify (encryption not enabled)".into());
        }

        let key = Key::new(request.key.as_deref().unwrap_or_default());
        match (self.operation, key) {
            (KeyOperation::Install, Ok(key)) => Ok(Some(KeyChange::Install(key))),
            (KeyOperation::Install, Err(err)) => Err(err.to_string()),
            (KeyOperation::Use, Ok(key)) => Ok(Some(KeyChange::Use(key))),
            (KeyOperation::Use, Err(_)) => Err(KeyringError::NotInRing.to_string()),
            (KeyOperation::Remove, Ok(key)) => Ok(Some(KeyChange::Remove(key))),
            // A key of invalid length cannot be in the keyring, so there is nothing to remove.
            (KeyOperation::Remove, Err(_)) | (KeyOperation::List, _) => Ok(None),
        }
    }

    /// Lists all keys of this node, or as many as fit in a response. None if not even one fits.
    fn list_keys(&self, cx: &mut Context, queries: &Queries, keyring: &Keyring) -> Option<KeyAnswer> {
        let texts: Vec<String> =
            keyring.keys().iter().map(|key| Base64::encode_string(key.as_bytes())).collect();
        let keys: Vec<&[u8]> = texts.iter().map(String::as_bytes).collect();
        let Some(&primary_key) = keys.first() else {
            let reason = "Keyring is empty (encryption not enabled)";
            return Some(KeyAnswer::failure(cx, queries, self.key, self.operation.action(), reason));
        };

        let limit = cx.config().query_response_size_limit;
        let total = keys.len();
        for shown in (1..=total.min(limit / KEY_BYTES_MIN)).rev() {
            let mut warning = None;
            if shown < total {
                warning = Some(format!("truncated key list response, showing first {shown} of {total} keys"));
            }

            let message = warning.as_deref().unwrap_or_default().as_bytes();
            let response = KeyResponse { result: true, message, keys: List::of(&keys[..shown]), primary_key };
            let payload = encode(MessageKind::KeyResponse, &response);
            if !queries.is_response_too_long(cx, self.key, &payload) {
                return Some(KeyAnswer { key: self.key, payload, warning });
            }
        }

        log_respond_error(cx, "key", RespondError::TooLong(limit));
        None
    }
}

#[cfg(test)]
mod tests {
    use super::report::KeyReport;
    use super::*;
    use crate::serf::tests::{config, context};

    #[test]
    fn long_reason_is_cut_between_characters() {
        let cx = &mut context();
        let queries = Queries::new(&config(), 1);
        let answer = KeyAnswer::after_storing(cx, &queries, QueryKey(1), Err("€".repeat(REASON_MAX)));

        let mut report = KeyReport::new(1);
        assert_eq!(report.add("me", &answer.payload), None);
        assert_eq!(report.num_err, 1);
        assert_eq!(report.messages["me"], "€".repeat(REASON_MAX / 3));
    }
}
