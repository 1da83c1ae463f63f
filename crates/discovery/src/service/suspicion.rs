//! A suspicion as members announce it: the quick verdict on a check that still passes.

use serde::{Deserialize, Serialize};

/// Why a check is suspect. The [outage guard](crate::outages::withdrawn) of each reader decides what follows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(default)]
pub struct Suspicion {
    pub symptom: Symptom,
    /// The ports that have refused connections since the last success, among those of the services that the check applies to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub closed_ports: Vec<u16>,
    /// Early in a probation, the `closed_ports` of the last failure.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub crashed_ports: Vec<u16>,
}

/// In the order in which suspects leave a selection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Symptom {
    Refused,
    /// Any other failure, including several timeouts in a row.
    #[default]
    Errors,
    /// A single timeout, which a healthy server under load can have too.
    Timeout,
    /// The check passes again, but has failed too often to trust it yet. Unknown symptoms count as this one.
    #[serde(other)]
    Recovering,
}
