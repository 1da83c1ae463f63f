//! Policies: decisions that a program can make in place of the node. A policy must return the same result for
//! the same input. Otherwise a run cannot be repeated.

use crate::prelude::*;
use crate::serf::{Member, Serf, Status, names};
use crate::swim::{Address, Claim, META_MAX, Refusal, State};

/// Most bytes that a [`PingPolicy`] may add to an ack. Together with a coordinate and the rest of the ack,
/// they leave more than half of a datagram for gossip.
pub const PING_PAYLOAD_MAX: usize = 512;

/// Decides which nodes may be members. A closure works too: `|members: &[Member]| ...`.
pub trait MergePolicy: Send + Sync {
    /// Whether these nodes may be members.
    ///
    /// Called with one member each time a peer reports a node as alive, and once for the local node itself.
    /// Also called with the whole member list of a peer when that peer joins this node, or this node joins
    /// it.
    ///
    /// # Errors
    /// The reason for the rejection. Nothing is changed. If this node started the join, the join's outcome
    /// contains the text. A joining peer only receives the text if an [`IdentityPolicy`] is set.
    fn accept(&self, members: &[Member]) -> Result<(), Refusal>;
}

impl<F: Fn(&[Member]) -> Result<(), Refusal> + Send + Sync> MergePolicy for F {
    fn accept(&self, members: &[Member]) -> Result<(), Refusal> {
        self(members)
    }
}

/// Decides which names and addresses are valid in this cluster. A closure works too:
/// `|claim: &Claim<'_>| ...`.
pub trait IdentityPolicy: Send + Sync {
    /// Whether a node with this name and address is valid.
    ///
    /// Called before the other policies, in the same cases as [`MergePolicy`], with the data as received. One
    /// invalid node rejects the whole list that it is in.
    ///
    /// # Errors
    /// The reason for the rejection. The text should contain the name of the node.
    fn accept(&self, claim: &Claim<'_>) -> Result<(), Refusal>;
}

impl<F: Fn(&Claim<'_>) -> Result<(), Refusal> + Send + Sync> IdentityPolicy for F {
    fn accept(&self, claim: &Claim<'_>) -> Result<(), Refusal> {
        self(claim)
    }
}

/// Decides which members this node accepts. A closure works too: `|member: &Member| ...`.
pub trait AlivePolicy: Send + Sync {
    /// Whether this node may be a member.
    ///
    /// Called each time a peer reports a node as alive, and once for the local node itself. A join continues
    /// without the rejected nodes.
    ///
    /// # Errors
    /// The reason for the rejection. An unknown node stays unknown, and a known member is not changed.
    fn accept(&self, member: &Member) -> Result<(), Refusal>;
}

impl<F: Fn(&Member) -> Result<(), Refusal> + Send + Sync> AlivePolicy for F {
    fn accept(&self, member: &Member) -> Result<(), Refusal> {
        self(member)
    }
}

/// Decides how long failed and left members are kept. A closure works too:
/// `|member: &Member, default: Duration| ...`.
pub trait ReapPolicy: Send + Sync {
    /// How long to keep this member. Called at each reap for all failed and left members. `default` is the
    /// configured timeout for the member's status. HashiCorp's Serf does not pass the status.
    fn keep(&self, member: &Member, default: Duration) -> Duration;
}

impl<F: Fn(&Member, Duration) -> Duration + Send + Sync> ReapPolicy for F {
    fn keep(&self, member: &Member, default: Duration) -> Duration {
        self(member, default)
    }
}

/// Handles a name that is claimed from two addresses. A closure works too:
/// `|member: &Member, claimant: &Address, default: bool| ...`.
pub trait ConflictPolicy: Send + Sync {
    /// Called each time that a node at another address claims the name of a member. The member keeps its
    /// address.
    ///
    /// If `member` is the local node, the result decides whether to query the cluster for the owner of the
    /// name. This node shuts down if the majority names the other node. `default` is the value of
    /// [`crate::serf::Config::enable_name_conflict_resolution`]. For other members the result is ignored: they
    /// resolve the conflict themselves.
    fn dispute(&self, member: &Member, claimant: &Address, default: bool) -> bool;
}

impl<F: Fn(&Member, &Address, bool) -> bool + Send + Sync> ConflictPolicy for F {
    fn dispute(&self, member: &Member, claimant: &Address, default: bool) -> bool {
        self(member, claimant, default)
    }
}

/// Adds data of the program to the acks of pings, and receives the data of other members.
///
/// The data follows the coordinate in the ack, where other implementations ignore it. It therefore needs no
/// extra packet, and does not disturb round trip estimates.
///
/// Each node pings about one member per [`crate::swim::Config::probe_interval`]. Acks that arrive through
/// other members or over a stream carry no data.
pub trait PingPolicy: Send + Sync {
    /// Appends the data for a peer that pinged this node, at most [`PING_PAYLOAD_MAX`] bytes. Longer data is
    /// not sent, and is counted in [`crate::serf::Stats::dropped_ping_payloads`]. The default appends nothing.
    fn payload(&self, out: &mut Vec<u8>) {
        let _ = out;
    }

    /// Called when a member answered a ping directly. `payload` is empty if the member sent no data, or
    /// unreadable data. Any member can send any bytes, so validate them.
    fn answered(&self, member: &Member, rtt: Duration, payload: &[u8]) {
        let _ = (member, rtt, payload);
    }
}

/// The policies of a program.
///
/// ```
/// use serfdom_proto::serf::{Member, Policies};
/// use serfdom_proto::swim::Refusal;
/// use std::sync::Arc;
///
/// let policies = Policies {
///     merge: Some(Arc::new(|members: &[Member]| {
///         match members.iter().find(|member| !member.tags().contains_key("owner")) {
///             Some(member) => Err(Refusal(format!("{} has no owner", member.name))),
///             None => Ok(()),
///         }
///     })),
///     ..Policies::default()
/// };
/// ```
#[derive(Clone, Default)]
pub struct Policies {
    /// Decides which names and addresses are valid. None: all.
    pub identity: Option<Arc<dyn IdentityPolicy>>,
    /// Decides which nodes may be members. None: all.
    pub merge: Option<Arc<dyn MergePolicy>>,
    /// Decides which members this node accepts. None: all. With a merge policy, both must accept.
    pub alive: Option<Arc<dyn AlivePolicy>>,
    /// Decides how long failed and left members are kept. None: as configured.
    pub reap: Option<Arc<dyn ReapPolicy>>,
    /// Handles names that are claimed from two addresses. None: as configured.
    pub conflict: Option<Arc<dyn ConflictPolicy>>,
    /// Adds data to acks. None: no data. Requires coordinates to be enabled.
    pub ping: Option<Arc<dyn PingPolicy>>,
}

impl fmt::Debug for Policies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Policies").finish_non_exhaustive()
    }
}

impl Serf {
    /// Applies the policies to a node that a peer reports as alive.
    pub(crate) fn check_alive(&mut self, claim: &Claim<'_>) -> Result<(), Refusal> {
        self.check_merge(core::slice::from_ref(claim))?;
        let Some(policy) = &self.config.policies.alive else { return Ok(()) };
        let accepted = to_member(claim).and_then(|member| policy.accept(&member));
        self.stats.refused_claims += u64::from(accepted.is_err());
        accepted
    }

    /// Applies the policies to the member list of a peer.
    pub(crate) fn check_merge(&mut self, claims: &[Claim<'_>]) -> Result<(), Refusal> {
        let accepted = self.check_claims(claims);
        self.stats.refused_claims += u64::from(accepted.is_err());
        accepted
    }

    fn check_claims(&self, claims: &[Claim<'_>]) -> Result<(), Refusal> {
        if self.config.validate_node_names {
            for claim in claims {
                names::validate(claim.name).map_err(|why| Refusal(why.to_string()))?;
            }
        }
        if let Some(policy) = &self.config.policies.identity {
            claims.iter().try_for_each(|claim| policy.accept(claim))?;
        }
        let Some(policy) = &self.config.policies.merge else { return Ok(()) };
        let members: Vec<Member> = claims.iter().map(to_member).collect::<Result<_, _>>()?;
        policy.accept(&members)
    }

    /// Whether to query the cluster for the owner of a name that a node at another address also claims.
    pub(crate) fn resolves_conflict(&self, member: &crate::swim::Member, claimant: &Address) -> bool {
        let default = self.config.enable_name_conflict_resolution;
        let Some(policy) = &self.config.policies.conflict else { return default };
        let status = self.table.get(member.name.as_bytes()).map_or(Status::None, |record| record.status());
        policy.dispute(&Member::new(&member.identity, status), claimant, default)
    }
}

/// Converts a claim to a member. Fails if the address or the tags have an invalid length.
fn to_member(claim: &Claim<'_>) -> Result<Member, Refusal> {
    if !matches!(claim.host.len(), 4 | 16) {
        let len = claim.host.len();
        return Err(Refusal(format!("IP byte length is invalid: {len} bytes is not either 4 or 16")));
    }
    if claim.meta.len() > META_MAX {
        let len = claim.meta.len();
        return Err(Refusal(format!(
            "Encoded length of tags exceeds limit of {META_MAX} bytes: {len} bytes"
        )));
    }
    Ok(Member {
        name: claim.name.into(),
        addr: Address::new(claim.host, claim.port),
        meta: claim.meta.into(),
        status: if claim.state == State::Left { Status::Left } else { Status::None },
        versions: claim.versions.first_chunk::<6>().copied().unwrap_or_default().into(),
    })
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
