//! Whether a node replaces its key with the one that a member offers.

use super::format::Rotation;

/// What a node would give up with its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// Nothing: neither the node nor a live peer has the data of a cluster.
    New,
    /// It has the data of its cluster, but no verified live peer.
    Alone,
    Connected,
}

/// The node and its primary key.
#[derive(Debug, Clone, Copy)]
pub(super) struct Own<'a> {
    pub(super) standing: Standing,
    pub(super) fingerprint: u64,
    pub(super) rotation: Option<&'a Rotation>,
    /// The invitations that have signed that rotation, or handed this key to the node.
    pub(super) sources: &'a [u64],
}

/// Another key, and what the node knows about it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Offered<'a> {
    pub(super) fingerprint: u64,
    /// `None` without a valid proof from an admin that is not revoked.
    pub(super) rotation: Option<&'a Rotation>,
    pub(super) is_from_admin: bool,
    pub(super) is_from_revoked: bool,
    /// The node has used the key before, a revoked machine knows it, or the server lacks a revocation.
    pub(super) looks_stale: bool,
}

/// Why a node keeps its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Objection {
    #[error("the invitation of that member is revoked")]
    Revoked,
    #[error("that member has an older key, or lacks a revocation")]
    Older,
    #[error(
        "both parts of a split cluster have replaced the key, each after another revocation; repeat the \
         `serf revoke` of one part in the other"
    )]
    Diverged,
    #[error(
        "no admin has signed that its key is the newer one; if it is, run `serf keys -rotate` in its cluster"
    )]
    Unproven,
}

/// Succeeds if the node takes the offered key. `README.md` gives the reasons.
pub(super) fn decide(own: Own<'_>, offered: Offered<'_>) -> Result<(), Objection> {
    if offered.is_from_revoked {
        return Err(Objection::Revoked);
    }
    if own.rotation.is_some_and(|ours| ours.retired.contains(&offered.fingerprint)) {
        return Err(Objection::Older);
    }

    if let Some(theirs) = offered.rotation {
        if own.sources.iter().any(|source| theirs.follows_revocation_of(*source)) {
            return Ok(());
        }
        if let Some(ours) = own.rotation {
            return compare(ours, theirs, own.fingerprint);
        }
        if theirs.retired.contains(&own.fingerprint) {
            return Ok(());
        }
    }

    match own.standing {
        _ if offered.looks_stale => Err(Objection::Older),
        _ if own.rotation.is_some() => Err(Objection::Unproven),
        Standing::New => Ok(()),
        Standing::Alone if offered.is_from_admin => Ok(()),
        _ => Err(Objection::Unproven),
    }
}

/// Revocations count before dates, because a later key is worse if a revoked machine has received it.
fn compare(ours: &Rotation, theirs: &Rotation, own_key: u64) -> Result<(), Objection> {
    let covers = |a: &Rotation, b: &Rotation| b.revoked.iter().all(|id| a.follows_revocation_of(*id));
    let is_later =
        theirs.retired.contains(&own_key) || (theirs.date, theirs.key_hash) > (ours.date, ours.key_hash);

    match (covers(theirs, ours), covers(ours, theirs)) {
        (true, false) => Ok(()),
        (true, true) if is_later => Ok(()),
        (_, true) => Err(Objection::Older),
        (false, false) => Err(Objection::Diverged),
    }
}

#[cfg(test)]
mod tests {
    use super::Objection::{Diverged, Older, Revoked, Unproven};
    use super::Standing::{Alone, Connected, New};
    use super::*;

    const OURS: u64 = 1;
    const THEIRS: u64 = 2;
    const THIEF: u64 = 9;

    fn rotation(date: u64, retired: &[u64], revoked: &[u64]) -> Rotation {
        Rotation {
            key_hash: [0; 32],
            date,
            retired: retired.into(),
            revoked: revoked.into(),
            excluded: Vec::new(),
        }
    }

    fn own(standing: Standing, rotation: Option<&Rotation>) -> Own<'_> {
        Own { standing, fingerprint: OURS, rotation, sources: &[] }
    }

    fn offered(rotation: Option<&Rotation>) -> Offered<'_> {
        Offered {
            fingerprint: THEIRS,
            rotation,
            is_from_admin: false,
            is_from_revoked: false,
            looks_stale: false,
        }
    }

    #[test]
    fn signed_successor_is_taken_from_anyone_who_is_not_revoked() {
        let (next, ours) = (rotation(1, &[OURS], &[]), rotation(2, &[], &[]));
        for standing in [New, Alone, Connected] {
            for own in [own(standing, None), own(standing, Some(&ours))] {
                assert_eq!(decide(own, offered(Some(&next))), Ok(()));
                assert_eq!(
                    decide(own, Offered { is_from_revoked: true, ..offered(Some(&next)) }),
                    Err(Revoked)
                );
            }
        }
    }

    #[test]
    fn unproven_key_needs_a_new_node_or_a_lone_node_and_an_admin() {
        let unrelated = rotation(1, &[7], &[]);
        for offer in [offered(None), offered(Some(&unrelated))] {
            let results = |offer| [New, Alone, Connected].map(|standing| decide(own(standing, None), offer));

            assert_eq!(results(offer), [Ok(()), Err(Unproven), Err(Unproven)]);
            assert_eq!(results(Offered { is_from_admin: true, ..offer }), [Ok(()), Ok(()), Err(Unproven)]);
            assert_eq!(results(Offered { is_from_admin: true, looks_stale: true, ..offer }), [Err(Older); 3]);
        }
    }

    #[test]
    fn proven_key_never_yields_to_an_unproven_one() {
        let offer = Offered { is_from_admin: true, ..offered(None) };
        for standing in [New, Alone, Connected] {
            assert_eq!(decide(own(standing, Some(&rotation(1, &[], &[]))), offer), Err(Unproven));
        }
    }

    #[test]
    fn retired_key_is_never_taken() {
        let (ours, later) = (rotation(1, &[THEIRS], &[]), rotation(2, &[OURS], &[THIEF]));
        for standing in [New, Alone, Connected] {
            for theirs in [None, Some(&later)] {
                let offer = Offered { is_from_admin: true, ..offered(theirs) };
                assert_eq!(decide(own(standing, Some(&ours)), offer), Err(Older));
            }
        }
    }

    #[test]
    fn at_most_one_of_two_concurrent_rotations_wins() {
        let both = |a: Rotation, b: Rotation| {
            [(&a, &b), (&b, &a)]
                .map(|(ours, theirs)| decide(own(Connected, Some(ours)), offered(Some(theirs))))
        };

        assert_eq!(both(rotation(1, &[], &[]), rotation(2, &[], &[])), [Ok(()), Err(Older)]);
        assert_eq!(both(rotation(2, &[], &[]), rotation(1, &[], &[THIEF])), [Ok(()), Err(Older)]);
        assert_eq!(both(rotation(1, &[], &[8]), rotation(2, &[], &[THIEF])), [Err(Diverged); 2]);
    }

    #[test]
    fn key_from_a_thief_yields_only_to_a_rotation_after_the_revocation() {
        let forged = rotation(u64::MAX, &[], &[3, 4, 5]);
        for ours in [None, Some(&forged)] {
            let captured = Own { sources: &[THIEF], ..own(Connected, ours) };

            assert_eq!(decide(captured, offered(Some(&rotation(1, &[], &[THIEF])))), Ok(()));
            assert!(decide(captured, offered(Some(&rotation(1, &[], &[])))).is_err());
        }
    }
}
