//! Where a member keeps the shared values.

/// The mark of a member announces it, and the roster remembers it while the member is away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keeping {
    /// It exchanges no values, like HashiCorp's agent.
    Nowhere = 0,
    /// A member that doesn't say where it keeps them counts as this.
    Disk = 1,
    Memory = 2,
}

impl Keeping {
    /// Reads the number of a variant.
    pub(crate) fn from_number(number: u64) -> Self {
        match number {
            0 => Self::Nowhere,
            2 => Self::Memory,
            _ => Self::Disk,
        }
    }

    pub(crate) fn has_values(self) -> bool {
        self != Self::Nowhere
    }
}
