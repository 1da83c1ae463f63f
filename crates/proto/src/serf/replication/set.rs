//! The names of the sets of entries.

use crate::serf::context::Context;
use crate::serf::mark;
use crate::serf::members::table::{Record, Table};
use crate::serf::state::error::StateError;
use crate::serf::trust::record::RECORD_SET;

/// A set of entries. Each has its own digest and its own repairs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Set {
    Values = 0,
    MemberStates = 1,
    /// The further parts of member states.
    Parts = 2,
    /// What the admin key has signed. Only nodes with a credential have it.
    Records = RECORD_SET as isize,
}

impl Set {
    pub(super) const ALL: [Self; 4] = [Self::Values, Self::MemberStates, Self::Parts, Self::Records];

    /// Whether a member has this set. Version 0.1 has no parts, and would log each message about them.
    pub(super) fn is_kept_by(self, member: &Record) -> bool {
        let meta = &member.identity().meta;
        match self {
            Self::Values => mark::keeping(meta).has_values(),
            Self::MemberStates => mark::has_state(meta),
            Self::Parts => mark::has_parts(meta),
            Self::Records => mark::has_records(meta),
        }
    }
}

/// A node without the mark keeps no set.
pub(super) fn check_mark(cx: &Context, table: &Table) -> Result<(), StateError> {
    let is_marked = table.get(cx.name().as_bytes()).is_some_and(|me| mark::has_state(&me.identity().meta));
    if is_marked { Ok(()) } else { Err(StateError::Unmarked) }
}

/// Whether this node sends and accepts shared values.
pub(crate) fn check_exchange(cx: &Context, table: &Table) -> Result<(), StateError> {
    check_mark(cx, table)?;
    if cx.config().exchanges_values { Ok(()) } else { Err(StateError::ValuesOff) }
}
