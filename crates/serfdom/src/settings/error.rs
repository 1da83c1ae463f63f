//! Why settings are invalid.

use std::{fmt, io};

use crate::duration::DurationError;
use crate::text::SecretError;

/// Why settings are invalid, and how to correct them.
///
/// Needs the feature `config`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct SettingsError {
    /// The variable, or the key with the name of its file, if any.
    pub place: String,
    /// What is wrong with the value.
    pub reason: String,
}

impl SettingsError {
    pub(super) fn new(place: impl Into<String>, reason: impl fmt::Display) -> Self {
        Self { place: place.into(), reason: reason.to_string() }
    }
}

/// Why a value is invalid. The message does not include the key.
///
/// Needs the feature `config`.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::From, thiserror::Error)]
pub enum InvalidValue {
    /// The text is not a duration.
    #[error("must be a duration such as \"200ms\" or \"1m30s\"")]
    Duration(#[source] DurationError),
    /// The value has the wrong type, is out of range, or is invalid in another way.
    #[error("{0}")]
    Other(String),
}

/// The causes of an [`InvalidValue`], which is exhaustive and has most of them as a text.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValueError {
    #[error("{}: {_0}", InvalidValue::Duration(.0.clone()))]
    Duration(#[from] DurationError),
    #[error("must be {expected}, not {given}")]
    Unexpected { expected: String, given: String },
    /// An item of a list or a member of an object, with its type.
    #[error("[{name}] must be a string, not {given}")]
    Item { name: String, given: &'static str },
    #[error("is out of range")]
    OutOfRange,
    #[error("must be at most {max} bytes long, not {given} bytes")]
    TooLong { max: usize, given: usize },
    #[error("has an {0}")]
    Codec(String),
    #[error("has an invalid network {0:?}: expected an address and a prefix length, such as 10.0.0.0/8")]
    Network(String),
    #[error("must be an IP address such as 10.0.0.1 or 10.0.0.1:7946, not {text:?}{}", after_colon(.cause.as_deref()))]
    Address { text: String, cause: Option<String> },
    #[error("must be a key in base64; create one with `serf keygen`")]
    KeyEncoding,
    #[error("must be a key of 16, 24 or 32 bytes in base64, not {0}")]
    KeyLength(usize),
    #[cfg(feature = "trust")]
    #[error("is invalid: {0}; use the file that `serf invite` has printed")]
    Identity(crate::trust::TrustError),
    #[error("this build cannot enforce roles; enable the feature 'trust' of serfdom")]
    NeedsTrust,
    #[error("unknown key; see Settings::keys")]
    UnknownKey,
    #[error("only the agent supports this key; {remedy}")]
    AgentOnly { remedy: &'static str },
    #[error("is not UTF-8")]
    NotUtf8,
    #[error(transparent)]
    Variable(VariableError),
    #[error("{path}: {source}")]
    UnreadableFile { path: String, source: io::Error },
    #[error("{path} {source}")]
    NoSecret { path: String, source: SecretError },
}

impl ValueError {
    pub(super) fn unexpected(expected: impl Into<String>, given: impl fmt::Display) -> Self {
        Self::Unexpected { expected: expected.into(), given: given.to_string() }
    }

    /// Like [`Self::unexpected`], but shows the text in quotes.
    pub(super) fn unexpected_text(expected: impl Into<String>, text: &str) -> Self {
        Self::unexpected(expected, format!("{text:?}"))
    }

    pub(super) fn into_public(self) -> InvalidValue {
        match self {
            Self::Duration(error) => InvalidValue::Duration(error),
            other => InvalidValue::Other(other.to_string()),
        }
    }
}

pub(super) fn after_colon(cause: Option<&str>) -> String {
    cause.map(|cause| format!(": {cause}")).unwrap_or_default()
}

/// Why the text of an environment variable is not a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum VariableError {
    /// The text is no number, or no boolean.
    #[error("the value has another type")]
    Type,
    /// The text begins as JSON, but is invalid. The field is the message of the parser, with the cause.
    #[error("{0}")]
    Json(String),
    /// This item is not a tag.
    #[error("Invalid tag: '{0}'")]
    Tag(String),
}
