//! The limits of replicated state.

/// Most bytes of a key, in shared values and in the state of a member.
pub const KEY_MAX: usize = 512;
/// Most bytes of a shared value.
pub const VALUE_MAX: usize = 64 << 10;
/// Most keys of shared values. Deleted keys do not count.
pub const SHARED_KEYS_MAX: usize = 100_000;
/// Most bytes of all shared keys and values together. Deleted keys do not count.
pub const SHARED_BYTES_MAX: usize = 16 << 20;
/// A node with this many tombstones writes no new key. The cluster begins to forget old ones at half this number.
pub const DELETIONS_MAX: usize = 250_000;
/// The same limit as for the number of tombstones, but for the bytes of their keys.
pub const DELETION_BYTES_MAX: usize = 16 << 20;
/// A [restore](super::Write::restoring) may exceed the quotas of live values by this factor, as a healed partition can.
pub const RESTORE_FACTOR: usize = CEILING_FACTOR;
/// Most bytes of the name in [`Entry::writer`](super::Entry::writer).
pub const WRITER_MAX: usize = 255;
/// Most bytes of the keys and values in the state of one member, and in each of its further parts.
pub const MEMBER_STATE_BYTES_MAX: usize = 64 << 10;
/// Most keys in the state of one member, and in each of its further parts.
pub const MEMBER_STATE_KEYS_MAX: usize = 4096;

/// Entries of peers may exceed the quotas by this factor. The parts of a split cluster can each fill them, and
/// must still agree afterwards.
pub(crate) const CEILING_FACTOR: usize = 4;
/// Most bytes of the states of all members: 10,000 members with 25 KiB each. Further parts get as much again.
pub(crate) const MEMBER_STATES_BYTES_MAX: usize = 256 << 20;
