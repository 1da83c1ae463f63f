//! What the commands of an admin read from a node.

use alloc::vec::Vec;

use super::Node;
use crate::serf::state::Entry;
use crate::serf::trust::record::Content;
use crate::serf::trust::{Record, Room, TrustError};

#[doc(hidden)]
impl Node {
    /// The roles, invitations and revocations. Floors and collections are left out, as they belong to the values.
    pub fn records(&self) -> Vec<Record> {
        let records = self.layer.replica().records();
        records
            .filter(|record| {
                !matches!(record.content(), None | Some(Content::Floor(_) | Content::Collection(_)))
            })
            .collect()
    }

    /// Like [`Node::records_digest`], but 0 while this node is storing a record of its own.
    pub fn settled_records_digest(&self) -> u64 {
        self.layer.replica().settled_records_digest()
    }

    /// Whether this node has the revocation of an invitation.
    pub fn is_revoked(&self, invitation: u64) -> bool {
        self.cx().verifier.as_ref().is_some_and(|verifier| verifier.records.revoked.contains(&invitation))
    }

    /// Whether the admin key has declared that a revoked machine knows the gossip key with this fingerprint.
    pub fn is_key_exposed(&self, fingerprint: u64) -> bool {
        let mut intents = self.cx().verifier.iter().flat_map(|verifier| verifier.records.intents.values());
        intents.any(|intent| intent.exposed_keys.contains(&fingerprint))
    }

    /// The arguments of [`AdminKey::forget`](crate::serf::trust::AdminKey::forget) for the next record that collects
    /// deletions up to a stamp. `None` if none is left.
    ///
    /// # Errors
    /// The node has no credential, or a member runs a release that can't read such a record.
    pub fn plan_forgetting(&self, until: u64, room: Room) -> Result<Option<(u64, Vec<u8>)>, TrustError> {
        let next = self.layer.replica().next_collection(self.cx(), self.table(), until, room)?;
        Ok(next.map(|collection| (collection.number, collection.value())))
    }

    /// The arguments of [`AdminKey::collect`](crate::serf::trust::AdminKey::collect) for a floor that covers nothing new.
    /// Adding that record signs the values that lack a valid signature. Once it is stored, a node of any release
    /// may start without `trust_audit`. `None` without a credential.
    pub fn current_floor(&self) -> Option<(u64, Vec<u8>)> {
        let floor = &self.cx().verifier.as_ref()?.records.floor;
        let floor = floor.raised(floor.stamp.max(1), core::iter::empty())?;
        Some((floor.stamp, floor.value()))
    }

    /// Like `current_floor`, for a floor that also names the deletions up to a stamp, as the commands of
    /// version 0.3 need it. `None` without a credential, and if the deletions don't fit.
    pub fn plan_collection(&self, until: u64) -> Option<(u64, Vec<u8>)> {
        let floor = self.layer.replica().next_floor(&self.cx().verifier.as_ref()?.records.floor, until)?;
        Some((floor.stamp, floor.value()))
    }

    /// The values and deletions after a key that this node has accepted, and that the records no longer allow. They are
    /// sorted by key, and have the stamps of their writes, as [`Write::adopt`](crate::serf::state::Write::adopt) needs them.
    pub fn retained_values(&self, after: &str) -> impl Iterator<Item = Entry> + use<'_> {
        let entries = self.layer.replica().retained_values(after.as_bytes());
        entries.map(|entry| Entry { stamp: entry.written_at(), proof: None, ..entry.clone() })
    }
}
