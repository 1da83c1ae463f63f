//! The result of one attempt of a check, or one report of an application.

use serde::{Deserialize, Serialize};

/// Only a check with Consul's definition, or a report through Consul's API, can warn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
    Passing,
    /// The service stays available.
    Warning,
    #[default]
    Critical,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Outcome {
    pub(crate) status: Status,
    /// The reason for the status. It may be empty.
    pub(crate) output: String,
}

impl Outcome {
    pub(crate) fn new(status: Status, output: impl Into<String>) -> Self {
        Self { status, output: output.into() }
    }

    /// A warning counts as a success.
    pub(crate) fn into_result(self) -> Result<(), String> {
        if self.status == Status::Critical { Err(self.output) } else { Ok(()) }
    }
}

impl From<Result<(), String>> for Outcome {
    fn from(result: Result<(), String>) -> Self {
        match result {
            Ok(()) => Self::new(Status::Passing, ""),
            Err(error) => Self::new(Status::Critical, error),
        }
    }
}
