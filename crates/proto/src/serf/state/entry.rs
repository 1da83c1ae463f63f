//! One version of one key, and the order of versions.

use alloc::sync::Arc;
use core::hash::Hasher;

use crate::serf::state::limits::WRITER_MAX;
use crate::serf::trust::proof::Statement;
use crate::serf::trust::record::RECORD_SET;
use crate::serf::trust::records::Records;
use crate::serf::trust::{Credential, Proof, Record};
use crate::swim::{Instant, Name};

/// No clock gives a higher stamp. Only a faulty peer does.
pub(crate) const CLOCK_STAMP_MAX: u64 = u64::MAX / 2;
/// A block of stamps spans 73 minutes. An offset within it can hold any date in milliseconds until the year 2109.
const BLOCK: u64 = 1 << 42;
/// A date up to this many milliseconds behind the previous stamp's date stays in its block, and gets the next stamp.
const BLOCK_SKEW: u64 = 60_000;

/// One version of a shared value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key: UTF-8 of 1 to [`KEY_MAX`](super::KEY_MAX) bytes.
    pub key: Name,
    /// The time of the write by the writer's clock, in nanoseconds. It is always above the stamp of the version
    /// that the writer replaced.
    pub stamp: u64,
    /// A number that the writer stores with the value.
    pub flags: u64,
    /// The value. `None` if the key is deleted: such an entry stays until no old copy can revive the key.
    pub value: Option<Arc<[u8]>>,
    /// The name of the node that has written it. Empty if that is not known. A blank and the name of its
    /// [client](super::Write::for_client) may follow.
    pub writer: Name,
    /// The date of the write by the writer's clock, in nanoseconds. It differs from the stamp after a wrong clock.
    pub time: u64,
    /// The signature of the writer. A driver stores it with the entry.
    #[doc(hidden)]
    pub proof: Option<Proof>,
}

impl Entry {
    /// Creates an entry, for a driver that reads it from its disk.
    pub fn new(key: Name, stamp: u64, flags: u64, value: Option<Arc<[u8]>>) -> Self {
        Self { key, stamp, flags, value, writer: Name::default(), time: stamp, proof: None }
    }

    pub(crate) fn of_record(record: &Record) -> Self {
        let Record { key, stamp, value, proof } = record.clone();
        Self { proof: Some(proof), ..Self::new(key, stamp, 0, value) }
    }

    pub(crate) fn to_record(&self) -> Option<Record> {
        let Self { key, stamp, value, proof, .. } = self.clone();
        Some(Record { key, stamp, value, proof: proof? })
    }

    /// The same write with another signer, and with a stamp above `above`. The time of its proof keeps the stamp of the
    /// write, so that signing is not taken for writing.
    pub(crate) fn signed_again(self, signer: &Credential, set: u8, above: u64) -> Self {
        let written_at = self.written_at();
        let entry = Self { stamp: self.stamp.max(above).saturating_add(1), ..self };
        let proof = signer.sign(written_at.saturating_add(1), entry.statement(set), &[]);
        Self { proof: Some(proof), ..entry }
    }

    /// The stamp that the entry had before it was [signed again](Self::signed_again).
    pub(crate) fn written_at(&self) -> u64 {
        match self.proof.as_ref().map(Proof::time) {
            Some(time) if time > self.time => self.stamp.min(time - 1),
            _ => self.stamp,
        }
    }

    /// Whether this entry counts as deleted, because a floor covers all keys up to its stamp or a collection
    /// names its deletion.
    pub(crate) fn is_covered_by(&self, records: &Records) -> bool {
        self.stamp <= records.floor.all_until || self.is_deleted_by(records)
    }

    /// Whether a collection names a deletion of this key that is no older than this write.
    pub(crate) fn is_deleted_by(&self, records: &Records) -> bool {
        let stamp = self.written_at();
        stamp <= records.collected_until() && records.has_deletion(position(self.key.as_bytes()), stamp)
    }

    /// Whether this is a deletion that a numbered collection names. A floor doesn't count, because that of
    /// another admin can replace it.
    pub(crate) fn is_collected_deletion(&self, records: &Records) -> bool {
        let deleted_at = || records.collected.deleted_at(position(self.key.as_bytes()));
        self.value.is_none() && deleted_at().is_some_and(|at| self.written_at() <= at)
    }

    /// What the proof of an entry in this set covers.
    pub(crate) fn statement(&self, set: u8) -> Statement<'_> {
        Statement::Entry {
            set,
            key: self.key.as_bytes(),
            stamp: self.stamp,
            flags: self.flags,
            time: self.time,
            writer: self.writer.as_bytes(),
            value: self.value.as_deref(),
        }
    }

    pub(crate) fn record_statement(&self) -> Statement<'_> {
        self.statement(RECORD_SET)
    }

    /// The writer's node, which is the text before the first blank. Invitations allow no blanks in names.
    pub(crate) fn author(&self) -> &[u8] {
        self.writer.as_bytes().split(|byte| *byte == b' ').next().unwrap_or_default()
    }

    /// Whether a node with this name has written the entry, for itself or for a client.
    pub(crate) fn is_written_by(&self, node: &Name) -> bool {
        matches!(self.writer.as_bytes().strip_prefix(node.as_bytes()), Some([] | [b' ', ..]))
    }

    /// Sets who has written the entry, and when. Neither decides which version wins. A name of more than
    /// [`WRITER_MAX`] bytes is cut.
    #[must_use]
    pub fn with_origin(self, writer: Name, time: u64) -> Self {
        let writer = match writer.as_bytes().split_at_checked(WRITER_MAX) {
            Some((start, [_, ..])) => start.into(),
            _ => writer,
        };
        Self { writer, time, ..self }
    }

    /// Whether a reader sees no difference between two versions of a key.
    pub(crate) fn has_content_of(&self, other: &Self) -> bool {
        self.value == other.value && self.flags == other.flags
    }

    /// Whether this version replaces another one of the same key. All nodes compare alike, so the order in which
    /// versions arrive does not matter. Of two with the same stamp, a deletion wins.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.rank() > other.rank()
    }

    fn rank(&self) -> impl Ord {
        (self.rank_of_write(), self.stamp, self.signer())
    }

    fn rank_of_write(&self) -> impl Ord {
        (self.written_at(), self.value.is_none(), self.value.as_deref(), self.flags)
    }

    /// Like [`Entry::supersedes`], but a new signature does not count.
    pub(crate) fn is_later_than(&self, other: &Self) -> bool {
        self.rank_of_write() > other.rank_of_write()
    }

    pub(crate) fn is_same_write(&self, other: &Self) -> bool {
        self.rank_of_write() == other.rank_of_write()
    }

    /// The signer and the attachment. Two valid proofs of equal entries can differ in these, and rights depend on them.
    fn signer(&self) -> Option<(u64, &[u8])> {
        self.proof.as_ref().map(|proof| (proof.signer(), proof.attachment()))
    }

    /// The bytes of the key and the value.
    pub(crate) fn size(&self) -> usize {
        self.key.as_bytes().len() + self.bytes().len()
    }

    /// The value. Empty if the key is deleted.
    pub(crate) fn bytes(&self) -> &[u8] {
        self.value.as_deref().unwrap_or_default()
    }

    /// A hash of all fields but the origin, which nodes of version 0.1 drop. It is the same on every node.
    pub(crate) fn hash(&self) -> u64 {
        let key = self.key.as_bytes();
        let lengths =
            [key.len() as u64, self.stamp, self.flags, u64::from(self.value.is_some())].map(u64::to_le_bytes);
        match self.signer() {
            Some((id, attachment)) => {
                hash(&[lengths.as_flattened(), key, self.bytes(), attachment, &id.to_le_bytes()])
            }
            None => hash(&[lengths.as_flattened(), key, self.bytes()]),
        }
    }
}

/// The position of a key in the order of repairs.
pub(crate) fn position(key: &[u8]) -> u64 {
    hash(&[key])
}

/// SipHash-2-4 with a zero key.
#[expect(deprecated, reason = "its successor may change the algorithm, and needs `std`")]
fn hash(parts: &[&[u8]]) -> u64 {
    let mut hasher = core::hash::SipHasher::new();
    for part in parts {
        hasher.write(part);
    }
    hasher.finish()
}

/// The stamp of a shared value that is written at `date`, and must win against the stamp `above`.
///
/// Once a clock that was far ahead has stamped a key, all later stamps of that key must be higher still. They carry
/// their dates in the low bits, so that the last write still wins, even if the writers haven't seen each other.
pub(crate) fn value_stamp(date: u64, above: u64) -> u64 {
    let date = date.min(CLOCK_STAMP_MAX);
    let next = above.saturating_add(1);
    if above < date + BLOCK || above > CLOCK_STAMP_MAX - 2 * BLOCK {
        return date.max(next);
    }

    let dated = above - above % BLOCK + date / 1_000_000 % BLOCK;
    if dated + BLOCK_SKEW > above { dated.max(next) } else { dated + BLOCK }
}

/// The stamp of a member state that replaces `previous`.
pub(crate) fn next_stamp(now: Instant, previous: Option<&Entry>) -> u64 {
    let after_previous = previous.map_or(1, |entry| entry.stamp.saturating_add(1));
    now.as_nanos().min(CLOCK_STAMP_MAX).max(after_previous)
}

/// Whether a stamp of a peer is accepted. The limit grows with time, so that the highest accepted stamp cannot
/// freeze a key. It never rejects the stamp of a clock, however wrong.
pub(crate) fn is_plausible(now: Instant, stamp: u64) -> bool {
    (1..=CLOCK_STAMP_MAX + now.as_nanos().min(CLOCK_STAMP_MAX)).contains(&stamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(stamp: u64, value: Option<&[u8]>) -> Entry {
        Entry::new("k".into(), stamp, 0, value.map(Arc::from))
    }

    #[test]
    fn versions_are_ordered_by_stamp_then_deletion_then_value() {
        let ascending =
            [entry(1, None), entry(2, Some(b"")), entry(2, Some(b"a")), entry(2, None), entry(3, Some(b""))];

        for (i, a) in ascending.iter().enumerate() {
            for (j, b) in ascending.iter().enumerate() {
                assert_eq!((a.supersedes(b), a.hash() == b.hash()), (i > j, i == j), "{a:?}, {b:?}");
            }
        }
    }

    /// Nodes of all versions and platforms compare these numbers.
    #[test]
    fn hash_is_siphash_2_4() {
        assert_eq!(position(b""), 0x1e92_4b9d_7377_00d7);
    }

    #[test]
    fn writes_after_a_stamp_from_the_future_are_ordered_by_their_dates() {
        const SECOND: u64 = 1_000_000_000;
        let today = 1_800_000_000 * SECOND;
        for wrong in (1..100).map(|days| today + days * 86_399 * SECOND) {
            let first = value_stamp(today, wrong);
            let second = value_stamp(today + SECOND, first);
            let unaware = value_stamp(today + 2 * SECOND, wrong);

            assert!(wrong < first && first < second && second < unaware, "{wrong}");
            assert_eq!(value_stamp(today - SECOND, unaware), unaware + 1);
        }
    }

    #[test]
    fn highest_accepted_stamp_can_be_replaced_a_moment_later() {
        let now = Instant::from_nanos(1000);
        let highest = entry(CLOCK_STAMP_MAX + 1000, None);
        assert!(is_plausible(now, highest.stamp) && !is_plausible(now, highest.stamp + 1));

        assert!(is_plausible(Instant::from_nanos(1001), next_stamp(now, Some(&highest))));
        assert!(is_plausible(Instant::ZERO, next_stamp(Instant::from_nanos(u64::MAX), None)));
    }
}
