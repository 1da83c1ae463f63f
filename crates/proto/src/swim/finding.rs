//! Why a member is declared dead or unreachable.

use crate::swim::identity::Name;

/// What a node has observed of a member that it declares dead or unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Evidence {
    /// The message does not say. HashiCorp's Serf sends no evidence, and removes it from what it passes on.
    Unknown = 0,
    /// The member has not answered.
    Silence = 1,
    /// The host of the member has refused connections.
    Refusal = 2,
}

impl Evidence {
    pub(crate) fn from_wire(number: u8) -> Self {
        let known = [Self::Silence, Self::Refusal];
        known.into_iter().find(|evidence| *evidence as u8 == number).unwrap_or(Self::Unknown)
    }
}

/// The node that has declared a member dead or unreachable, and its evidence.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// What the reporter has observed.
    pub evidence: Evidence,
    /// The name of the node that has declared it. It may be the local node.
    pub reporter: Name,
}
