//! The result of one attempt of a check, or one report of an application.

use serfdom_discovery::service::CheckStatus;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) status: CheckStatus,
    /// The reason for the status. It may be empty.
    pub(crate) output: String,
}

impl Outcome {
    pub(crate) fn new(status: CheckStatus, output: impl Into<String>) -> Self {
        Self { status, output: output.into() }
    }

    /// A warning counts as a success.
    pub(crate) fn into_result(self) -> Result<(), String> {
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
