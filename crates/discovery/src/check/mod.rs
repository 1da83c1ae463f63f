//! Health checks: how often they run, and what their results mean. The caller makes the attempts.

pub mod commands;
mod doubt;
pub mod port;
pub mod service;
pub(crate) mod state;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::swim::Instant;

use crate::service::CheckStatus;
use crate::service::suspicion::Suspicion;

/// A check with valid settings.
#[derive(Clone, Debug, derive_more::PartialEq, Eq)]
pub struct Check {
    pub name: String,
    pub every: Duration,
    pub falls: u32,
    /// Whether the user has set `falls`, even to its default.
    pub has_own_falls: bool,
    /// Failed attempts in a row after which the check warns, until they reach `falls`.
    pub warns: Option<u32>,
    pub rises: u32,
    /// Whether `rises` differs from its default.
    pub has_own_rises: bool,
    pub timeout: Duration,
    pub test: Arc<dyn Test>,
}

impl Check {
    /// Whether a failed attempt can make it suspect. Setting `falls` above 1 asks for patience instead.
    pub fn has_suspicions(&self) -> bool {
        self.test.connects() && !(self.has_own_falls && self.falls > 1)
    }

    /// Whether the successes that end a failure keep the interval, for example to let a server warm up.
    fn rises_slowly(&self) -> bool {
        !self.test.connects() || self.has_own_falls || self.has_own_rises
    }
}

/// What the attempts of a check need to know of its state.
#[derive(Clone, Copy, Debug, Default)]
pub struct Standing {
    pub is_failing: bool,
    /// When the last result is to be confirmed or cleared.
    pub extra_attempt: Option<Instant>,
}

/// What an attempt does, such as an HTTP request. Only the caller knows how to run it.
pub trait Test: Any + Debug + Send + Sync {
    fn equals(&self, other: &dyn Any) -> bool;

    /// Whether it runs a command of the operator, whose output explains a failure.
    fn is_command(&self) -> bool;

    /// Whether it opens a TCP connection, which is cheap and harmless to repeat.
    fn connects(&self) -> bool {
        false
    }

    /// The error of an attempt without what the server or the command has sent, which may be secret.
    fn without_output<'a>(&self, error: &'a str) -> &'a str;
}

impl PartialEq for dyn Test {
    fn eq(&self, other: &Self) -> bool {
        self.equals(other)
    }
}

impl Eq for dyn Test {}

/// The result of one attempt of a check, or one report of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub status: CheckStatus,
    /// The reason for the status. It may be empty.
    pub output: String,
    /// How an attempt has failed.
    pub evidence: Suspicion,
    /// Whether the attempt was made besides the regular ones. Its failure doesn't count towards `falls`.
    pub is_extra: bool,
    /// Whether a drain or a deploy had taken the instance out of rotation. The node fills that in.
    pub is_drained: bool,
    /// Whether the check's target is on this machine.
    pub is_local: bool,
    /// Present if an HTTP check has passed with a redirect that it doesn't follow.
    pub redirect: Option<Redirect>,
}

/// Where a redirect leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Redirect {
    /// To another page of the same server.
    Within,
    /// To another scheme, host or port, which the text names. Servers often do that before any of the application's code runs.
    Away(String),
}

impl Outcome {
    pub fn new(status: CheckStatus, output: impl Into<String>) -> Self {
        Self {
            status,
            output: output.into(),
            evidence: Suspicion::default(),
            is_extra: false,
            is_drained: false,
            is_local: false,
            redirect: None,
        }
    }

    /// A warning counts as a success.
    pub fn into_result(self) -> Result<(), String> {
        if self.status == CheckStatus::Failing { Err(self.output) } else { Ok(()) }
    }
}

impl From<Result<(), String>> for Outcome {
    fn from(result: Result<(), String>) -> Self {
        match result {
            Ok(()) => Self::new(CheckStatus::Passing, ""),
            Err(error) => Self::new(CheckStatus::Failing, error),
        }
    }
}

/// The value of the tag `failing` if all of these checks fail.
pub fn all_failing(checks: &[Check]) -> String {
    let mut names: Vec<_> = checks.iter().map(|check| check.name.as_str()).collect();
    names.sort_unstable();
    names.join(",")
}

/// Hides `USER:PASSWORD` in a URL, which need not be valid or have a scheme.
pub fn without_password(url: &str) -> String {
    let scheme =
        url.split_once("://").map(|(scheme, _)| scheme).filter(|scheme| !scheme.contains(['@', '/']));
    let (start, rest) = url.split_at(scheme.map_or(0, |scheme| scheme.len() + "://".len()));

    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    match authority.rfind('@') {
        Some(at) => format!("{start}(not shown){}", &rest[at..]),
        None => url.to_owned(),
    }
}
