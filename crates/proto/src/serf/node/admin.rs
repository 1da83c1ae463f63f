//! What the commands of an admin read from a node.

use alloc::vec::Vec;

use super::Node;
use crate::serf::state::Entry;
use crate::serf::trust::Record;
use crate::serf::trust::record::Content;

#[doc(hidden)]
impl Node {
    /// All records but the floor, which is of no use without the values that were signed for it.
    pub fn records(&self) -> Vec<Record> {
        let records = self.layer.replica().records();
        records.filter(|record| !matches!(record.content(), None | Some(Content::Floor(_)))).collect()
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

    /// The arguments of [`AdminKey::collect`](crate::serf::trust::AdminKey::collect) that forget the deletions up to a
    /// stamp. `None` without a credential.
    pub fn plan_collection(&self, until: u64) -> Option<(u64, Vec<u8>)> {
        let floor = self.layer.replica().next_floor(&self.cx().verifier.as_ref()?.records.floor, until);
        Some((floor.stamp, floor.value()))
    }

    /// The values and deletions after a key that this node has accepted, and that the records no longer allow. They are
    /// sorted by key, and have the stamps of their writes, as [`Write::adopt`](crate::serf::state::Write::adopt) needs them.
    pub fn retained_values(&self, after: &str) -> impl Iterator<Item = Entry> + use<'_> {
        let entries = self.layer.replica().retained_values(after.as_bytes());
        entries.map(|entry| Entry { stamp: entry.written_at(), proof: None, ..entry.clone() })
    }
}
