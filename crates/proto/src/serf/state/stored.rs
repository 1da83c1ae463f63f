//! What a driver keeps on disk.

use alloc::vec::Vec;

use crate::serf::state::entry::Entry;
use crate::serf::state::member_state::MemberState;

/// The content of a disk, or an addition to it.
///
/// The node requests additions with [`Event::StoreState`](crate::serf::Event::StoreState). At the next start, the
/// driver passes their sum as [`Config::stored_state`](crate::serf::Config::stored_state).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stored {
    /// Shared values and deletions. Of several with one key, the one that [supersedes](Entry::supersedes) the
    /// others counts.
    pub values: Vec<Entry>,
    /// The state of this node, if it has changed. The last one counts.
    pub member_state: Option<MemberState>,
    /// Whether the disk now has all values of the cluster, as of some time. It counts if any addition has it.
    pub is_complete: bool,
}
