//! Decides whether a node may be a member, by the validation of names and by the policies of the program.

use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::slice;

use crate::serf::config::Config;
use crate::serf::member::{Member, Status};
use crate::serf::names::validate_name;
use crate::serf::tags::{META_MAX, TagsTooLong};
use crate::swim::{Claim, Refusal, State};

/// Applies the policies to a node that a peer reports as alive.
pub(crate) fn check_alive(config: &Config, claim: &Claim<'_>) -> Result<(), Refusal> {
    check_merge(config, slice::from_ref(claim))?;

    match &config.policies.alive {
        Some(policy) => policy(&to_member(claim)?),
        None => Ok(()),
    }
}

/// Applies the policies to the member list of a peer.
pub(crate) fn check_merge(config: &Config, claims: &[Claim<'_>]) -> Result<(), Refusal> {
    if config.validate_node_names {
        for claim in claims {
            validate_name(claim.name).map_err(|err| Refusal(err.to_string()))?;
        }
    }

    if let Some(policy) = &config.policies.identity {
        for claim in claims {
            policy(claim)?;
        }
    }

    let Some(policy) = &config.policies.merge else { return Ok(()) };
    let members: Vec<Member> = claims.iter().map(to_member).collect::<Result<_, _>>()?;
    policy(&members)
}

/// Converts a claim to a member. Fails if the address or the tags have an invalid length.
fn to_member(claim: &Claim<'_>) -> Result<Member, Refusal> {
    let host_len = claim.host.len();
    if !matches!(host_len, 4 | 16) {
        return Err(Refusal(format!("IP byte length is invalid: {host_len} bytes is not either 4 or 16")));
    }

    let meta_len = claim.meta.len();
    if meta_len > META_MAX {
        return Err(Refusal(format!("{TagsTooLong}: {meta_len} bytes")));
    }

    let status = if claim.state == State::Left { Status::Left } else { Status::None };
    Ok(Member::new(&claim.identity(), status))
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
