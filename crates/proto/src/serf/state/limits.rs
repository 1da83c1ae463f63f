//! The limits of replicated state.

/// Most bytes of a key, in shared values and in the state of a member.
pub const KEY_MAX: usize = 512;
/// Most bytes of a shared value.
pub const VALUE_MAX: usize = 64 << 10;
/// Most keys of shared values. A deleted key still counts.
pub const SHARED_KEYS_MAX: usize = 100_000;
/// Most bytes of all shared keys and values together.
pub const SHARED_BYTES_MAX: usize = 16 << 20;
/// Most bytes of the keys and values in the state of one member.
pub const MEMBER_STATE_BYTES_MAX: usize = 64 << 10;
/// Most keys in the state of one member.
pub const MEMBER_STATE_KEYS_MAX: usize = 4096;

/// Entries of peers may exceed the quotas by this factor. The parts of a split cluster can each fill them, and
/// must still agree afterwards.
pub(crate) const CEILING_FACTOR: usize = 4;
/// Most bytes of the states of all members: 10,000 members with 25 KiB each.
pub(crate) const MEMBER_STATES_BYTES_MAX: usize = 256 << 20;
