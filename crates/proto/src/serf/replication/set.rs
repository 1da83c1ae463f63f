//! The names of the sets of entries.

use crate::serf::mark;
use crate::serf::members::table::Record;

/// A set of entries. Each has its own digest and its own repairs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Set {
    Values = 0,
    MemberStates = 1,
    /// The further parts of member states.
    Parts = 2,
}

impl Set {
    pub(super) const ALL: [Self; 3] = [Self::Values, Self::MemberStates, Self::Parts];

    /// Whether a member has this set. Version 0.1 would log each message about parts.
    pub(super) fn is_kept_by(self, member: &Record) -> bool {
        let meta = &member.identity().meta;
        if self == Self::Parts { mark::has_parts(meta) } else { mark::has_state(meta) }
    }
}
