//! Decisions that a program makes in place of the node. A run is repeatable only if policies are deterministic.

use crate::prelude::*;
use crate::serf::{Member, Serf, Status, TagsTooLong, validate_name};
use crate::swim::{Address, Claim, META_MAX, Refusal, State};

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

impl Serf {
    /// Applies the policies to a node that a peer reports as alive.
    pub(crate) fn check_alive(&self, claim: &Claim<'_>) -> Result<(), Refusal> {
        self.check_merge(core::slice::from_ref(claim))?;
        self.config.policies.alive.as_ref().map_or(Ok(()), |policy| policy(&to_member(claim)?))
    }

    /// Applies the policies to the member list of a peer.
    pub(crate) fn check_merge(&self, claims: &[Claim<'_>]) -> Result<(), Refusal> {
        if self.config.validate_node_names {
            for claim in claims {
                validate_name(claim.name).map_err(|err| Refusal(err.to_string()))?;
            }
        }
        if let Some(policy) = &self.config.policies.identity {
            claims.iter().try_for_each(|claim| policy(claim))?;
        }
        let Some(policy) = &self.config.policies.merge else { return Ok(()) };
        policy(&claims.iter().map(to_member).collect::<Result<Vec<_>, _>>()?)
    }

    /// Whether to query the cluster for the owner of a name that a node at another address also claims.
    pub(crate) fn resolves_conflict(&self, member: &crate::swim::Member, claimant: &Address) -> bool {
        let default = self.config.enable_name_conflict_resolution;
        let Some(policy) = &self.config.policies.conflict else { return default };
        let status = self.table.get(member.name.as_bytes()).map_or(Status::None, |record| record.status());
        policy(&Member::new(&member.identity, status), claimant, default)
    }
}

/// Converts a claim to a member. Fails if the address or the tags have an invalid length.
fn to_member(claim: &Claim<'_>) -> Result<Member, Refusal> {
    let (host, meta) = (claim.host.len(), claim.meta.len());
    if !matches!(host, 4 | 16) {
        return Err(Refusal(format!("IP byte length is invalid: {host} bytes is not either 4 or 16")));
    }
    if meta > META_MAX {
        return Err(Refusal(format!("{TagsTooLong}: {meta} bytes")));
    }
    Ok(Member::new(&claim.identity(), if claim.state == State::Left { Status::Left } else { Status::None }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claim_with_invalid_address_or_long_tags_is_rejected() {
        let claim = Claim {
            name: b"foo",
            host: &[127, 0, 0, 1],
            port: 7946,
            meta: b"",
            versions: &[1, 5, 2, 2, 5, 4],
            state: State::Alive,
            incarnation: 1,
        };
        let member = to_member(&claim).unwrap();
        assert_eq!((member.status, member.versions.delegate_cur), (Status::None, 4));
        assert_eq!(to_member(&Claim { state: State::Left, ..claim }).unwrap().status, Status::Left);
        for (len, fits) in [(0, false), (2, false), (4, true), (16, true), (17, false)] {
            assert_eq!(to_member(&Claim { host: &[1; 17][..len], ..claim }).is_ok(), fits, "{len}");
        }
        for (len, fits) in [(512, true), (513, false)] {
            assert_eq!(to_member(&Claim { meta: &[1; 513][..len], ..claim }).is_ok(), fits, "{len}");
        }
    }
}
