//! The unfinished work of admins, which both `serf trust` and the doctor report.

use serfdom::proto::serf::trust::Intent;
use serfdom::trust::{self, key_fingerprint};
use serfdom::{Name, Serf, Status};

pub(crate) fn key_fingerprints(serf: &Serf) -> Vec<u64> {
    serf.keys().local().iter().map(key_fingerprint).collect()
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
