//! How complete the view of a node is.

/// The phases through which a node goes after its start, in their order. Each includes what the one before awaits.
///
/// A node that is [cut off](crate::serf::Gauges::cut_off) keeps its phase, and its last complete list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Readiness {
    /// The node has or expects a cluster, but has merged no full member list.
    Joining,
    /// The member list only seems complete. A node that has restarted without state lists one member, and two after a
    /// peer has joined it. Only the pings of its former peers reveal the cluster, and they are still due.
    Settling,
    /// The member list is complete.
    HasMembers,
    /// The node has the states of all members, or exchanges no state.
    HasMemberStates,
    /// The node also has the shared values.
    HasState,
}
