//! Consul's words for the status of a check.

use serde::{Deserialize, Serialize};
use serfdom_discovery::service::CheckStatus;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ConsulStatus {
    Passing,
    Warning,
    #[default]
    Critical,
}

impl ConsulStatus {
    pub fn parse(word: &str) -> Option<Self> {
        match word {
            "passing" => Some(Self::Passing),
            "warning" => Some(Self::Warning),
            "critical" => Some(Self::Critical),
            _ => None,
        }
    }
}

impl From<CheckStatus> for ConsulStatus {
    fn from(status: CheckStatus) -> Self {
        match status {
            CheckStatus::Passing => Self::Passing,
            CheckStatus::Warning => Self::Warning,
            CheckStatus::Failing => Self::Critical,
        }
    }
}

impl From<ConsulStatus> for CheckStatus {
    fn from(status: ConsulStatus) -> Self {
        match status {
            ConsulStatus::Passing => Self::Passing,
            ConsulStatus::Warning => Self::Warning,
            ConsulStatus::Critical => Self::Failing,
        }
    }
}
