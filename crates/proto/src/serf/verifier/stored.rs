//! Whether a stored state and a credential belong together.

use super::check_record;
use crate::serf::state::{Entry, Stored};
use crate::serf::trust::record::Content;
use crate::serf::trust::{Credential, TrustError};

/// Whether a node with the admin key of this credential has stored these records. It has then verified its values too.
pub(crate) fn has_own_records(credential: &Credential, records: &[Entry]) -> bool {
    records.first().is_some_and(|record| check_record(credential, record).is_ok())
}

/// Refuses to start if the credential doesn't fit the disk. The node could accept anything, or lose unsigned values.
pub(crate) fn check_stored(
    credential: Option<&Credential>,
    is_audit: bool,
    stored: &Stored,
) -> Result<(), TrustError> {
    let Some(credential) = credential else {
        return if stored.records.is_empty() { Ok(()) } else { Err(TrustError::StoredRecords) };
    };

    let is_own = has_own_records(credential, &stored.records);
    if !is_own && !is_audit && !stored.records.is_empty() {
        return Err(TrustError::StoredForOtherCluster);
    }

    let id = credential.invitation().id;
    let mut is_collected = false;
    for record in stored.records.iter().filter(|_| is_own) {
        match Content::read(record.key.as_bytes(), record.stamp, record.value.as_deref()) {
            Some(Content::Revocation(revoked)) if revoked == id => return Err(TrustError::Revoked(id)),
            Some(Content::Floor(_)) => is_collected = true,
            _ => {}
        }
    }

    let unsigned =
        stored.values.iter().filter(|entry| entry.value.is_some() && !(is_own && entry.proof.is_some()));
    match unsigned.count() {
        count @ 1.. if !is_audit && !is_collected => Err(TrustError::UnsignedValues(count)),
        _ => Ok(()),
    }
}
