//! What an installer is asked, what it answers, and the work that it gives its agent.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::plan::check_version;

/// Begins the line of output in which the deploy bridge names the programs that it had to end.
pub const LEFTOVERS: &str = "ended what the script left running";
/// The step of an instance that is still in rotation, because the bridge has yet to accept its script.
pub const AWAITS_BRIDGE: &str = "waiting for the deploy bridge";

/// The `deploy` setting of a service.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
pub struct Settings {
    /// Empty if the service has a `root_script` instead.
    #[debug(skip)] // It may have a secret.
    pub run: String,
    pub drain_time: Duration,
    pub timeout: Duration,
    pub health_timeout: Duration,
}

/// What is stored about an instance: its release, and the error if the deploy has not succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Record {
    pub version: String,
    pub order: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// With an error, whether the script had succeeded before it.
    #[serde(default, rename = "installed", skip_serializing_if = "std::ops::Not::not")]
    pub is_installed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Failure {
    /// The reason of the failure, which all members see.
    pub error: String,
    /// The end of what the script has printed. It may be secret, so only `serf deploy` and the log get it.
    pub output: String,
}

/// The caller must store the record, then run the script if there is one, and report the result.
#[derive(Debug)]
pub struct Work {
    pub record: Record,
    pub script: Option<Settings>,
    /// Present if the record is that of a success. An instance that was reachable before may take this long to be so again.
    pub time_left: Option<Duration>,
}

/// What `serf deploy` asks of an instance about a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Install it, unless the instance has its version.
    Install,
    /// Install it, even if the instance has its version from an earlier run.
    Reinstall,
    /// Remember that the instance didn't stay healthy with it, so that the next run installs it again.
    Reject(String),
}

/// The answer to a request for a release.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    /// The deploy is under way. The text describes its current step.
    Working(String),
    Done,
    Failed(Failure),
    /// A later deploy has begun, which installs the version in this field. Only `serf deploy` can get a phrase
    /// instead, which says why the instance has put this deploy off.
    Superseded(String),
}

impl Failure {
    pub fn new(error: impl Into<String>) -> Self {
        Self { error: error.into(), output: String::new() }
    }
}

impl Progress {
    /// The variants are released, so one serves both purposes. A reason has spaces, which no version can have. Older
    /// commands never get one, because their intent has no terms.
    pub(super) fn postponed(reason: String) -> Self {
        Self::Superseded(reason)
    }

    pub(crate) fn is_postponed(&self) -> bool {
        matches!(self, Self::Superseded(text) if check_version(text).is_err())
    }
}
