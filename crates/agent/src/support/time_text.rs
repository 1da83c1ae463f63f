//! Dates as text for programs.

use std::time::SystemTime;

use chrono::{DateTime, SecondsFormat, Utc};

/// Formats a date by RFC 3339, in UTC and with milliseconds: `2026-11-20T23:38:04.061Z`.
pub(crate) fn rfc3339(time: SystemTime) -> String {
    DateTime::<Utc>::from(time).to_rfc3339_opts(SecondsFormat::Millis, true)
}
