//! Reloads the configuration of an agent.

use serde::{Deserialize, Serialize};

use super::maintenance::MaintenanceError;
use super::wire::MaintenanceCall;
use crate::operations;

operations! {
    /// Reloads the client's agent. If a process ID is given and the agent has a different one, it does
    /// nothing and returns `None`.
    pub Reload(Option<u32>) -> Option<ReloadReport> = AGENT_RELOAD;
    pub ReloadMember(MaintenanceCall<()>) -> Result<ReloadReport, MaintenanceError> = MAINTENANCE_RELOAD;
}

/// What a reload has done. Errors and warnings can quote the files, so they may be secret.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ReloadReport {
    /// Each setting that differs from the last reload, with the names of its changed items but without values.
    pub changed: Vec<String>,
    /// Why the configuration, or a part of it, was rejected.
    pub errors: Vec<String>,
    /// Errors that don't affect the running agent, but will prevent its next start.
    pub next_start_errors: Vec<String>,
    /// The settings that have changed since the agent started, and that only take effect after a restart.
    pub restart_for: Vec<String>,
    pub warnings: Vec<String>,
}
