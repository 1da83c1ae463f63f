//! Who must have a write before the agent confirms it.

use serde::{Deserialize, Serialize};

/// Who must have a write before the agent confirms it. A plain number stands for [`Durability::Copies`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(from = "usize", into = "usize")]
#[non_exhaustive]
pub enum Durability {
    /// Two members with a data directory, so that the write survives the loss of any one machine. If the cluster only has
    /// two, one is enough while the other is down. The agent's setting `write_disks` can lower the number.
    #[default]
    Disks,
    /// This many members, with or without a data directory. The agent counts as one.
    Copies(usize),
}

impl Durability {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::Disks
    }
}

/// 0 is [`Durability::Disks`].
impl From<usize> for Durability {
    fn from(copies: usize) -> Self {
        if copies == 0 { Self::Disks } else { Self::Copies(copies) }
    }
}

impl From<Durability> for usize {
    fn from(durability: Durability) -> Self {
        match durability {
            Durability::Disks => 0,
            Durability::Copies(copies) => copies.max(1),
        }
    }
}
