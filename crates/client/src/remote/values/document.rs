//! Shared values and their changes, in the text and JSON formats that commands, the HTTP API and event
//! handlers all use.

use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use base64ct::{Base64, Encoding};
use serde::{Deserialize, Serialize};
use serfdom::proto::serf::state::{KEY_MAX, VALUE_MAX};
use serfdom::text::{printable, quote};
use serfdom::{SharedValue, StateError, ValueChange};

/// A shared value with its key.
///
/// In JSON it has `key`, and `flags` unless they are 0. Text is in `value`, and other bytes are in `value_base64`.
/// It is displayed as one line: the key, a tab and the value. Backslashes, control characters and invalid UTF-8 are
/// escaped.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(into = "ValueDocument", try_from = "ValueDocument")]
#[non_exhaustive]
pub struct Value {
    /// The key: 1 to 512 bytes.
    pub key: String,
    /// The value: 0 to 64 KiB.
    pub bytes: Arc<[u8]>,
    /// A number that the writer stores with the value. The agent gives it no meaning.
    pub flags: u64,
}

/// The latest change of a key. In JSON it is a [`Value`], or `key` with `"deleted": true`. It is displayed as
/// `put` with the [`Value`] or `delete` with the key, and a tab between them.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(into = "ValueDocument", try_from = "ValueDocument")]
#[non_exhaustive]
pub enum Change {
    /// The key has this value.
    Put(Value),
    /// This key is deleted.
    Delete(String),
}

/// A value or a deletion, with its writer and time. In JSON it is a [`Change`] with `writer` and `time`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(into = "ValueDocument", try_from = "ValueDocument")]
#[non_exhaustive]
pub struct Version {
    /// The value or the deletion.
    pub change: Change,
    /// The name of the member that has written it. `None` if the write has passed through Serfdom 0.1.
    pub writer: Option<String>,
    /// The date of the write by RFC 3339, in UTC. `None` from an agent of Serfdom 0.1, and for a deletion
    /// whose tombstone has been removed.
    pub time: Option<String>,
}

/// A value in the key-value store.
#[derive(Debug, Default, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = r#"an object such as {"key": "a", "value": "b"}"#)]
#[cfg_attr(feature = "utoipa", schema(as = SharedValue))]
pub struct ValueDocument {
    /// The key.
    key: String,
    /// The value, if it is text: UTF-8 without control characters other than tabs and line breaks.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// Any other value, in padded standard base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The number that the writer has stored with the value. Absent if it is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "utoipa", schema(format = "uint64"))]
    flags: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "utoipa", schema(ignore))]
    deleted: Option<bool>,
    /// The name of the member that has written the value. Absent if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    writer: Option<String>,
    /// The date of the write by RFC 3339, in UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
}

/// The versions of a key that the agent has seen.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema))]
pub struct ValueHistory {
    /// The key.
    key: String,
    /// The versions, newest first.
    versions: Vec<NumberedVersion>,
}

/// A value or a deletion in the history of a key.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema))]
pub struct NumberedVersion {
    /// 0 for the current version, 1 for the one before it, and so on.
    number: usize,
    /// Whether this version is a deletion, which has no value.
    deleted: bool,
    /// The value, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// Any other value, in padded standard base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    /// The number that the writer has stored with the value. Absent if it is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "utoipa", schema(format = "uint64"))]
    flags: Option<u64>,
    /// The name of the member that has written this version. Absent if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    writer: Option<String>,
    /// The date of the write by RFC 3339, in UTC. Absent for a deletion whose tombstone has been removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
}

impl ValueHistory {
    /// Builds the history of a key from its versions, which must be sorted newest first.
    pub fn new(key: &str, versions: Vec<Version>) -> Self {
        let numbered = |(number, version): (usize, Version)| {
            let ValueDocument { value, value_base64, flags, deleted, writer, time, .. } = version.into();
            NumberedVersion { number, deleted: deleted.is_some(), value, value_base64, flags, writer, time }
        };
        Self { key: key.to_owned(), versions: versions.into_iter().enumerate().map(numbered).collect() }
    }
}

/// Why a JSON document is not a valid value. Serde passes on only the text of this error.
#[derive(Debug, thiserror::Error)]
#[error("key {}: {fault}", quote(.key.as_bytes()))]
#[doc(hidden)]
pub struct InvalidValue {
    pub key: String,
    pub fault: ContentFault,
}

#[derive(Debug, thiserror::Error)]
#[doc(hidden)]
pub enum ContentFault {
    #[error("'deleted' does not belong to a value")]
    Deleted,
    #[error("'value_base64' is not padded standard base64")]
    Base64,
    #[error("give 'value' or 'value_base64', not both")]
    Both,
    #[error("'value' is missing")]
    Missing,
    #[error(transparent)]
    Limit(StateError),
}

/// Checks the length of a key.
///
/// # Errors
///
/// The key is empty, or has more than 512 bytes.
pub fn check_key(key: &str) -> Result<(), StateError> {
    if (1..=KEY_MAX).contains(&key.len()) { Ok(()) } else { Err(StateError::KeyLength(key.len())) }
}

impl Value {
    /// Creates a value whose flags are 0.
    ///
    /// # Errors
    ///
    /// The key is empty or too long, or the value is too long.
    pub fn new(key: impl Into<String>, bytes: impl AsRef<[u8]>) -> Result<Self, StateError> {
        let (key, bytes) = (key.into(), bytes.as_ref());
        check_key(&key)?;
        if bytes.len() > VALUE_MAX {
            return Err(StateError::ValueTooLong(bytes.len()));
        }
        Ok(Self { key, bytes: bytes.into(), flags: 0 })
    }

    /// The value as text, if it is UTF-8 with no control characters but tabs and line breaks. The others
    /// count as binary, because JSON would take up to six bytes for each.
    fn text(&self) -> Option<&str> {
        let text = str::from_utf8(&self.bytes).ok()?;
        let is_binary = text.contains(|it: char| it.is_control() && !matches!(it, '\t' | '\n' | '\r'));
        if is_binary { None } else { Some(text) }
    }
}

impl Change {
    /// The key that has changed.
    pub fn key(&self) -> &str {
        match self {
            Self::Put(value) => &value.key,
            Self::Delete(key) => key,
        }
    }

    /// The value of the key. `None` if it is deleted.
    pub fn value(&self) -> Option<&Value> {
        match self {
            Self::Put(value) => Some(value),
            Self::Delete(_) => None,
        }
    }
}

impl From<SharedValue> for Value {
    fn from(value: SharedValue) -> Self {
        Self { key: value.key, bytes: value.bytes, flags: value.flags }
    }
}

impl From<ValueChange> for Change {
    fn from(change: ValueChange) -> Self {
        match change.value {
            Some(value) => Self::Put(value.into()),
            None => Self::Delete(change.key),
        }
    }
}

impl From<Change> for Version {
    fn from(change: Change) -> Self {
        Self { change, writer: None, time: None }
    }
}

impl Display for Value {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{}\t{}", Escaped(self.key.as_bytes()), Escaped(&self.bytes))
    }
}

impl Display for Change {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put(value) => write!(out, "put\t{value}"),
            Self::Delete(key) => write!(out, "delete\t{}", Escaped(key.as_bytes())),
        }
    }
}

/// Puts any bytes on one line without a tab. Different bytes give different lines.
struct Escaped<'a>(&'a [u8]);

impl Display for Escaped<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        for chunk in self.0.utf8_chunks() {
            out.write_str(&printable(&chunk.valid().replace('\\', r"\\")))?;
            for byte in chunk.invalid() {
                write!(out, "\\x{byte:02x}")?;
            }
        }
        Ok(())
    }
}

impl ValueDocument {
    /// A document with the value in base64, so that its size depends only on the length of the value.
    pub(super) fn in_base64(value: &Value) -> Self {
        Self { value_base64: Some(Base64::encode_string(&value.bytes)), ..Self::without_bytes(value) }
    }

    /// The document for a change in a write request. A value is always sent in base64.
    pub(super) fn of_write(change: &Change) -> Self {
        change.value().map_or_else(|| change.clone().into(), Self::in_base64)
    }

    fn without_bytes(value: &Value) -> Self {
        Self { key: value.key.clone(), flags: (value.flags != 0).then_some(value.flags), ..Self::default() }
    }
}

impl From<Value> for ValueDocument {
    fn from(value: Value) -> Self {
        match value.text() {
            Some(text) => Self { value: Some(text.to_owned()), ..Self::without_bytes(&value) },
            None => Self::in_base64(&value),
        }
    }
}

impl From<Change> for ValueDocument {
    fn from(change: Change) -> Self {
        match change {
            Change::Put(value) => value.into(),
            Change::Delete(key) => Self { key, deleted: Some(true), ..Self::default() },
        }
    }
}

impl From<Version> for ValueDocument {
    fn from(version: Version) -> Self {
        Self { writer: version.writer, time: version.time, ..Self::from(version.change) }
    }
}

impl TryFrom<ValueDocument> for Version {
    type Error = InvalidValue;

    fn try_from(mut document: ValueDocument) -> Result<Self, InvalidValue> {
        let (writer, time) = (document.writer.take(), document.time.take());
        Ok(Self { change: Change::try_from(document)?, writer, time })
    }
}

impl TryFrom<ValueDocument> for Value {
    type Error = InvalidValue;

    fn try_from(document: ValueDocument) -> Result<Self, InvalidValue> {
        // The writer and the time are ignored, so that a list can be imported.
        let ValueDocument { key, value, value_base64, flags, deleted, .. } = document;
        let invalid = |fault| InvalidValue { key: key.clone(), fault };

        let bytes = match (value, value_base64) {
            _ if deleted.is_some() => return Err(invalid(ContentFault::Deleted)),
            (Some(text), None) => text.into_bytes(),
            (None, Some(base64)) => Base64::decode_vec(&base64).map_err(|_| invalid(ContentFault::Base64))?,
            (Some(_), Some(_)) => return Err(invalid(ContentFault::Both)),
            (None, None) => return Err(invalid(ContentFault::Missing)),
        };

        let value = Self::new(key.as_str(), bytes).map_err(|error| invalid(ContentFault::Limit(error)))?;
        Ok(Self { flags: flags.unwrap_or_default(), ..value })
    }
}

impl TryFrom<ValueDocument> for Change {
    type Error = InvalidValue;

    fn try_from(document: ValueDocument) -> Result<Self, InvalidValue> {
        match document.deleted {
            Some(true) => Ok(Self::Delete(document.key)),
            _ => Value::try_from(document).map(Self::Put),
        }
    }
}
