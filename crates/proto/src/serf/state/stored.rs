//! What a driver keeps on disk.

use alloc::vec::Vec;

use crate::serf::state::entry::Entry;
use crate::serf::state::lineage::Lineage;
use crate::serf::state::member_state::MemberState;
use crate::swim::Name;

/// The content of a disk, or an addition to it.
///
/// The node requests additions with [`Event::StoreState`](crate::serf::Event::StoreState). At the next start, the
/// driver passes their sum as [`Config::stored_state`](crate::serf::Config::stored_state).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stored {
    /// Shared values and deletions. Of several with one key, the one that [supersedes](Entry::supersedes) the
    /// others counts, and the others are former versions.
    pub values: Vec<Entry>,
    /// The state of this node, if it has changed. The last one counts.
    pub member_state: Option<MemberState>,
    /// Whether the disk now has all values of the cluster, as of some time. It counts if any addition has it.
    pub is_complete: bool,
    /// Former versions of values, oldest first. They never count as values. Only at the start, and with `is_whole`.
    pub history: Vec<Entry>,
    /// The cluster that the values belong to, if that has changed. The last one counts.
    pub lineage: Option<Lineage>,
    /// Whether this addition replaces all values, the history and `is_complete`, all at once or not at all. A
    /// driver that appends it instead keeps deletions for ever, and must not store `lineage`.
    pub is_whole: bool,
    /// With `is_whole`: values that the node has given up, and that may exist nowhere else. The driver saves them for
    /// the operator before it replaces the content.
    pub dropped: Vec<Entry>,
    /// At the start: the name that the node had with this disk, if it has another one now. The node removes that member.
    pub former_name: Option<Name>,
    /// At the start: a random ID of this disk. The node answers pings for it as for its name, so that a copy of the disk
    /// can recognize its original.
    #[doc(hidden)]
    pub installation: Option<Name>,
    /// At the start: whether the label or the keys differ from those of the last run. The values then belong to another
    /// cluster, even if the node has written them alone.
    pub has_moved: bool,
    /// At the start: whether the disk has lost data. A node without a cluster then doesn't treat its values as confirmed.
    pub is_damaged: bool,
    /// The roles, invitations and revocations of a node with a credential. They count like `values`, and `is_whole` replaces
    /// them too. The driver stores them before the values of the same addition.
    #[doc(hidden)]
    pub records: Vec<Entry>,
}
