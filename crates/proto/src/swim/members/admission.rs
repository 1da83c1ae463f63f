//! The conditions under which a claim that a node is alive is accepted. These functions change no member.

use crate::swim::config::Config;
use crate::swim::cx::Cx;
use crate::swim::delegate::Claim;
use crate::swim::env::Env;
use crate::swim::identity::LoggedName;
use crate::swim::limits::{CLAIM_MAX, USUAL_CLAIM_MAX};
use crate::swim::log::{Severity, Topic};
use crate::swim::member::{Member, Slot, State};
use crate::swim::members::table::Members;

/// Maximum total size of the members above [`USUAL_CLAIM_MAX`], in bytes. HashiCorp's Serf accepts such
/// members, so this node accepts a few. More would fill the memory, and make states larger than peers accept.
const OVERSIZED_MAX: usize = 64 << 10;

/// The reason for rejecting an address that [`Config::allowed_networks`] excludes.
pub(super) const NETWORK_NOT_ALLOWED: &str = "its address is not in an allowed network";

/// Counts and logs a rejected claim.
pub(super) fn refuse(env: &mut Env, claim: &Claim<'_>, reason: &str) {
    env.stats.refused_claims += 1;
    let text = format_args!("ignoring the claim that '{}' is alive: {reason}", LoggedName(claim.name));
    env.log(Severity::Warn, Topic::RefusedClaim, text);
}

/// Returns the reason if a claim is malformed or exceeds a limit. `slot` is the member with its name.
pub(super) fn find_defect(
    config: &Config,
    members: &Members,
    slot: Option<Slot>,
    claim: &Claim<'_>,
) -> Option<&'static str> {
    if matches!(*claim.versions, [min, max, _, ..] if min == 0 || min > max) {
        return Some("its protocol versions are invalid");
    }
    if claim.name.len().max(claim.meta.len()).max(claim.host.len()) > CLAIM_MAX {
        return Some("it does not fit in a datagram");
    }

    let size = claim.size();
    if size > USUAL_CLAIM_MAX && members.oversized_without(slot) + size > OVERSIZED_MAX {
        return Some("its name and meta data exceed 1 KiB, and the 64 KiB for all such members are used up");
    }

    // Custom transports may have addresses of other lengths.
    let is_ip = |host: &[u8]| matches!(host.len(), 4 | 16);
    if is_ip(config.advertise.host.as_bytes()) && !is_ip(claim.host) {
        return Some("its address is neither 4 nor 16 bytes long");
    }
    None
}

/// Applies the rules for versions, the policy of the delegate and the allowed networks. `member` is the
/// member with the claimed name. Returns the claim with exactly six versions, or `None` if it was refused.
pub(super) fn apply_policy<'c>(
    env: &mut Env,
    cx: &mut Cx<'_>,
    member: Option<&Member>,
    claim: &Claim<'c>,
) -> Option<Claim<'c>> {
    // Unlike memberlist without an alive delegate, this node requires all six versions: every release sends
    // them, a push/pull checks them, and old peers cannot handle fewer. Further versions are not passed on.
    let Some(versions) = claim.versions.first_chunk::<6>() else {
        refuse(env, claim, "its protocol versions are missing");
        return None;
    };
    let claim = Claim { versions, ..*claim };

    // One incompatible member would block all joins: a push/pull needs versions that all alive members share.
    let are_known = member.is_some_and(|member| member.versions == *versions);
    if !are_known && !are_compatible(versions, &env.config().versions()) {
        refuse(env, &claim, "its protocol versions are incompatible with this node's");
        return None;
    }

    if let Err(refusal) = cx.delegate.accept_alive(&claim) {
        refuse(env, &claim, &refusal.0);
        return None;
    }

    let is_new_address = member.is_none_or(|member| has_moved(member, &claim));
    if is_new_address && !env.config().allows(&claim.addr().host) {
        refuse(env, &claim, NETWORK_NOT_ALLOWED);
        return None;
    }
    Some(claim)
}

/// Whether each node supports the current versions of the other, both of gossip and of the layer above.
fn are_compatible(a: &[u8; 6], b: &[u8; 6]) -> bool {
    let supports = |range: &[u8], versions: &[u8]| (range[0]..=range[1]).contains(&versions[2]);
    a.chunks(3).zip(b.chunks(3)).all(|(a, b)| supports(a, b) && supports(b, a))
}

/// Whether a claim has another address than the member.
pub(super) fn has_moved(member: &Member, claim: &Claim<'_>) -> bool {
    member.addr.host.as_bytes() != claim.host || member.addr.port != claim.port
}

/// Whether another address may take over the name of a member at once. That needs a newer incarnation, which
/// an honest node announces after it learns the old one. After a leave, memberlist accepts any claim.
pub(super) fn is_vacant(config: &Config, cx: &Cx<'_>, member: &Member) -> bool {
    match member.state {
        State::Alive | State::Suspect => false,
        State::Dead => config.dead_node_reclaim.is_zero() && cx.delegate.releases_dead_names(),
        State::Left => true,
    }
}

/// Whether another address may take over the name of a member now.
pub(super) fn can_move(env: &Env, cx: &Cx<'_>, member: &Member) -> bool {
    let reclaim = env.config().dead_node_reclaim;
    let has_waited = !reclaim.is_zero() && member.since.is_none_or(|since| env.now().since(since) > reclaim);
    is_vacant(env.config(), cx, member) || (member.state == State::Dead && has_waited)
}

/// Whether a claim that adds, moves or revives a member must be verified first.
pub(super) fn needs_verification(config: &Config, cx: &Cx<'_>, claim: &Claim<'_>) -> bool {
    config.verify_names && !cx.is_certified(claim.name)
}
