//! The checks of a service. They need no name, and may wait for reports of the application instead of making attempts.

use std::time::Duration;

use serfdom_proto::text::printable;

use super::{Check, without_password};
use crate::service::CheckStatus;
use crate::service::announcement::{DRAIN_REASON_MAX, ERROR_MAX};
use crate::service::details::CheckDetails;
use crate::text::without_middle;

/// Where a service comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Configuration,
    /// A client has registered it. A client must not make the agent run commands or read files.
    Client,
}

/// A check of a service with valid settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceCheck {
    pub name: String,
    pub kind: Kind,
    /// The agent removes the service when the check has failed for this long.
    pub remove_after: Option<Duration>,
    /// Maximum length of its output in bytes, if the check sets one.
    pub output_max: Option<usize>,
    /// What members show beside its name.
    pub details: Option<Box<CheckDetails>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The agent tests the service.
    Attempts {
        check: Box<Check>,
        /// The status before the first result. With `None`, a new service fails, and a replaced one stays as it is.
        first_status: Option<CheckStatus>,
    },
    /// The application reports within `ttl`.
    Reports {
        ttl: Duration,
        /// The status before the first report.
        first_status: CheckStatus,
        on_registration: OnRegistration,
    },
    /// The check has the status of another service or node.
    Alias {
        /// The name of a member. It is empty for this node.
        node: String,
        /// The ID of a service of that node. If it is empty, only the node counts.
        service: String,
    },
}

/// What a registration of its service does to a check that takes reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnRegistration {
    /// The registration shows that the application runs, so it counts as a report of success.
    Passes,
    /// The last report stays, whatever changes in the definition. It is stored, so it also outlasts a restart.
    KeepsReport,
}

impl ServiceCheck {
    /// `None` for a check that makes no attempts.
    pub fn attempts(&self) -> Option<&Check> {
        match &self.kind {
            Kind::Attempts { check, .. } => Some(check),
            Kind::Reports { .. } | Kind::Alias { .. } => None,
        }
    }

    /// An error as all members see it: one short line, without passwords in URLs and without the text of a server.
    pub fn public_error(&self, error: &str) -> String {
        let max = self.output_max.unwrap_or(ERROR_MAX).min(ERROR_MAX);
        match self.attempts() {
            // The output of the operator's own command is the reason of its failure.
            Some(check) if check.test.is_command() => {
                without_middle(&public_line_within(error, usize::MAX), max)
            }
            Some(check) => public_line_within(check.test.without_output(error), max),
            None => public_line_within(error, max),
        }
    }
}

/// A text as all members see it: one short line, without passwords in URLs.
pub fn public_line(text: &str) -> String {
    public_line_within(text, ERROR_MAX)
}

/// Like [`public_line`], for the reason of a drain, which may be longer.
pub fn public_reason(text: &str) -> String {
    public_line_within(text, DRAIN_REASON_MAX)
}

fn public_line_within(text: &str, max: usize) -> String {
    let mut line = String::new();
    for word in text.split_whitespace() {
        if line.len() >= max {
            break;
        }
        let word = if word.contains(':') { without_password(word) } else { word.to_owned() };
        line += &printable(&word[..word.floor_char_boundary(max)]);
        line.push(' ');
    }
    line[..line.floor_char_boundary(max)].trim_end().to_owned()
}
