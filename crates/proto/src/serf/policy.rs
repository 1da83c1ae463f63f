//! Decisions that a program makes in place of the node. A run is repeatable only if policies are deterministic.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::member::Member;
use crate::swim::{Address, Claim, Refusal};

/// Most bytes that a [`PingPolicy`] may add to an ack. More than half of the datagram then remains for gossip.
pub const PING_PAYLOAD_MAX: usize = 512;

/// Adds data of the program to the acks of pings, and receives the data of other members.
///
/// The data follows the coordinate in the ack, where other implementations ignore it. It needs no extra packet.
///
/// Each node pings about one member per [`crate::swim::Config::probe_interval`]. Acks that arrive through
/// other members or over a stream carry no data.
#[expect(unused_variables, reason = "the defaults do nothing")]
pub trait PingPolicy: Send + Sync {
    /// Appends the data for a peer that pinged this node, at most [`PING_PAYLOAD_MAX`] bytes. Longer data is
    /// not sent, and is counted in [`crate::serf::Stats::dropped_ping_payloads`]. The default appends nothing.
    fn payload(&self, out: &mut Vec<u8>) {}

    /// Called when a member answered a ping directly. `payload` is empty if the member sent no data, or
    /// unreadable data. Any member can send any bytes, so validate them.
    fn answered(&self, member: &Member, rtt: Duration, payload: &[u8]) {}
}

/// The policies of a program. Without a policy, the node accepts all members and follows its settings.
///
/// ```
/// use std::sync::Arc;
///
/// use serfdom_proto::serf::{Member, Policies};
/// use serfdom_proto::swim::Refusal;
///
/// let has_role = |member: &Member| {
///     if member.tags().contains_key("role") {
///         return Ok(());
///     }
///     Err(Refusal(format!("{} has no role", member.name)))
/// };
/// let policies = Policies { alive: Some(Arc::new(has_role)), ..Policies::default() };
/// ```
#[derive(Clone, Default, derive_more::Debug)]
#[debug("Policies {{ .. }}")]
#[expect(clippy::type_complexity, reason = "an alias would hide the arguments")]
pub struct Policies {
    /// Decides whether a name and address are valid, before all other policies and in the same cases as `merge`. One
    /// invalid node rejects the whole list that it is in. The refusal should contain the name of the node.
    pub identity: Option<Arc<dyn Fn(&Claim<'_>) -> Result<(), Refusal> + Send + Sync>>,
    /// Decides whether these nodes may be members. Called with one member each time a peer reports a node as alive,
    /// and once for the local node. Also called with the whole member list of a peer in a join, on both sides.
    ///
    /// A refusal changes nothing. If this node started the join, its outcome contains the text. A joining peer
    /// receives the text only if `identity` is set.
    pub merge: Option<Arc<dyn Fn(&[Member]) -> Result<(), Refusal> + Send + Sync>>,
    /// Decides whether a node that a peer reports as alive, or the local node, may be a member. A join continues
    /// without rejected nodes, and a known member stays unchanged. With `merge`, both must accept.
    pub alive: Option<Arc<dyn Fn(&Member) -> Result<(), Refusal> + Send + Sync>>,
    /// Returns how long to keep a failed or left member, given the timeout for its status. Called at each reap.
    pub reap: Option<Arc<dyn Fn(&Member, Duration) -> Duration + Send + Sync>>,
    /// Called when a node at this other address claims the name of a member, which keeps its address. The third
    /// argument is `enable_name_conflict_resolution`.
    ///
    /// For the local node, the result decides whether the cluster votes on the owner of the name. This node shuts down
    /// if it loses. For other members the result is ignored: they resolve the conflict themselves.
    pub conflict: Option<Arc<dyn Fn(&Member, &Address, bool) -> bool + Send + Sync>>,
    /// Adds data to acks. Requires coordinates to be enabled.
    pub ping: Option<Arc<dyn PingPolicy>>,
    #[doc(hidden)]
    pub _non_exhaustive: crate::sealed::NonExhaustive,
}
