//! The unfinished work of admins, which both `serf trust` and the doctor report.

use serfdom::proto::serf::trust::Intent;
use serfdom::trust::{self, key_fingerprint};
use serfdom::{Name, Serf, Status};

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

/// Whether this node has the revocation, and none of the gossip keys that the revoked machine knows.
pub(crate) fn is_finished(intent: &Intent, status: &trust::Status, own_keys: &[u64]) -> bool {
    status.revoked.binary_search(&intent.invitation).is_ok()
        && !own_keys.iter().any(|key| intent.exposed_keys.contains(key))
}

/// The live members with `trust_audit`.
pub(crate) fn auditing<'a>(serf: &Serf, status: &'a trust::Status) -> impl Iterator<Item = &'a Name> {
    status
        .auditing
        .iter()
        .filter(|name| serf.member(*name).is_some_and(|member| member.status == Status::Alive))
}
