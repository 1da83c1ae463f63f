//! Why settings are invalid.

use std::fmt;

use crate::duration::DurationError;

/// Why settings are invalid, and how to correct them.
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
#[derive(Clone, Debug, PartialEq, Eq, derive_more::From, thiserror::Error)]
pub enum InvalidValue {
    /// The text is not a duration.
    #[error("must be a duration such as \"200ms\" or \"1m30s\": {0}")]
    Duration(#[source] DurationError),
    /// The value has the wrong type, is out of range, or is invalid in another way.
    #[error("{0}")]
    Other(String),
}
