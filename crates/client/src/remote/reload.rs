//! Reloads the configuration of an agent.

use serde::{Deserialize, Serialize};

use super::maintenance::MaintenanceError;
use super::wire::MaintenanceCall;
use crate::operations;

operations! {
    /// With a process ID, any other agent does nothing and returns `None`.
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
    /// The settings that differ from the start, and that only a restart applies.
    pub restart_for: Vec<String>,
    pub warnings: Vec<String>,
}
