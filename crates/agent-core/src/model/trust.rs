//! What several readers need to know about roles: the limits of a member, and the unfinished work of admins.

use serfdom::proto::serf::trust::Intent;
use serfdom::trust::key_fingerprint;
use serfdom::{Name, Serf, Status, trust};
use serfdom_discovery::service::announcement::AnnouncedState;

/// What a live member announces, with the role that this node holds it to. `None` if it is not admitted, or this node has
/// not caught up.
pub(crate) fn announced_state(serf: &Serf, member: &Name) -> Option<AnnouncedState> {
    let (state, trust) = (serf.member_states().get(member.clone()).ok()??, serf.trust());
    let role = if trust.is_enforcing() { Some(trust.member(member)?.ok()?.role) } else { None };
    Some(AnnouncedState::new(state, role))
}

/// The keys of this node. An exposed key stays among them if a rotation has replaced it without knowing of the
/// revocation, because the revoked machine may have received its successor.
pub(crate) fn key_fingerprints(serf: &Serf, intents: &[Intent]) -> Vec<u64> {
    let mut keys: Vec<_> = serf.keys().local().iter().map(key_fingerprint).collect();
    for intent in intents {
        let exposed = intent.exposed_keys.first().filter(|key| !keys.contains(key));
        keys.extend(exposed.filter(|_| serf.keys().predates_revocation(intent.invitation)));
    }
    keys
}

/// The live members with `trust_audit`.
pub(crate) fn auditing<'a>(serf: &Serf, status: &'a trust::Status) -> impl Iterator<Item = &'a Name> {
    status
        .auditing
        .iter()
        .filter(|name| serf.member(*name).is_some_and(|member| member.status == Status::Alive))
}
