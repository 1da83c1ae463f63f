//! Why replicated state cannot be read or written.

use alloc::string::String;

use crate::serf::state::limits::{
    KEY_MAX, MEMBER_STATE_BYTES_MAX, MEMBER_STATE_KEYS_MAX, SHARED_BYTES_MAX, SHARED_KEYS_MAX, VALUE_MAX,
};
use crate::serf::state::status::Obstacle;

/// Why replicated state cannot be read or written. Nothing was changed, unless the variant says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// The node has or expects a cluster, and has not received its state yet.
    #[error("this node has not caught up with its cluster yet: retry later")]
    NotCaughtUp,
    /// The node cannot announce that it takes part, so no peer sends it any state.
    #[error("this node exchanges no state: it needs Serf protocol 3 or later, and at most 509 bytes of tags")]
    Unmarked,
    /// The node belongs to an agent whose gossip anyone on the network could join.
    #[error(
        "the key-value store is off, because this agent accepts unencrypted gossip beyond loopback: set 'encrypt_key' (for \
         running members, follow \"Encrypt a running cluster\" in the manual), or set \"open_network\": true on a network that \
         you trust, and restart the agent"
    )]
    ValuesOff,
    /// The node is new, and the members that have the cluster's values exchange none.
    #[error(
        "the members that have the values don't send them, because they accept unencrypted gossip beyond loopback: follow \
         \"Encrypt a running cluster\" in the manual, or set \"open_network\": true there and restart them; to do without \
         their values, stop them and run `serf kv accept`"
    )]
    Withheld,
    /// The node has left its cluster or is ending, so no peer would take the write from it.
    #[error("this node has left its cluster")]
    Left,
    /// The key has this many bytes: none, or more than [`KEY_MAX`].
    #[error("a key of {0} bytes is invalid: a key must be 1 to {KEY_MAX} bytes long")]
    KeyLength(usize),
    /// The value has this many bytes, more than [`VALUE_MAX`].
    #[error("a value of {0} bytes is too long: the limit is {VALUE_MAX} bytes")]
    ValueTooLong(usize),
    /// A new key would exceed [`SHARED_KEYS_MAX`].
    #[error("the cluster has reached its limit of {SHARED_KEYS_MAX} keys: delete some")]
    TooManyKeys,
    /// The shared keys and values would have this many bytes, more than [`SHARED_BYTES_MAX`].
    #[error(
        "the key-value store would take {0} bytes, and the limit is {SHARED_BYTES_MAX}: delete or shorten values"
    )]
    TooManyBytes(usize),
    /// The state of this node would exceed [`MEMBER_STATE_KEYS_MAX`] or [`MEMBER_STATE_BYTES_MAX`].
    #[error(
        "the member state would have {keys} keys and {bytes} bytes: the limits are {MEMBER_STATE_KEYS_MAX} keys and {MEMBER_STATE_BYTES_MAX} bytes"
    )]
    MemberStateTooLarge {
        /// The number of keys after the write.
        keys: usize,
        /// The bytes of all keys and values after the write.
        bytes: usize,
    },
    /// Thousands of writes are waiting for the disk or for their copies.
    #[error("too many writes are pending: retry later")]
    TooManyWrites,
    /// The driver could not store the write, for this reason.
    #[error("the write was not stored: {0}")]
    Storage(String),
    /// The write asks for more copies than the cluster has members that exchange state.
    #[error("the write needs {wanted} copies, but only {members} members can keep one")]
    TooFewMembers {
        /// The number of copies, including that of this node.
        wanted: usize,
        /// The number of live members that exchange state, including this node.
        members: usize,
    },
    /// The write asks for [disks](super::Write::with_disks), and no member keeps the values on one.
    #[error("no member has a data directory, so a restart would lose the write")]
    NoDisk,
    /// Too many of the members that have a disk are down for a write that asks for [disks](super::Write::with_disks).
    #[error("too few members with a data directory are alive: {alive}, and the write needs {wanted}")]
    TooFewDisks {
        /// The number of disks.
        wanted: usize,
        /// The number of live members with a disk, which may include this node.
        alive: usize,
    },
    /// Too few members have confirmed their copy in time. The write is in effect, and keeps spreading.
    #[error(
        "only {confirmed} of {wanted} members have confirmed the write in time; the write has still taken effect"
    )]
    TooFewCopies {
        /// The number of copies, including that of this node.
        wanted: usize,
        /// The number of confirmed copies, including that of this node.
        confirmed: usize,
    },
    /// The key is new, and the node remembers [`DELETIONS_MAX`](super::DELETIONS_MAX) deleted keys.
    #[error(
        "too many deleted keys still have tombstones, so new keys are rejected for now; you can still \
         change and delete existing keys"
    )]
    TooManyDeletions,
    /// The node is ending, and no member that stays has confirmed that it has the values of this node.
    #[error("no member has taken over the key-value store of this node, so its latest writes may be lost")]
    NotHandedOver,
    /// No live member has the values of another cluster.
    #[error("no live member has the values of another cluster")]
    NoForeignCluster,
    /// Most members have the values of this node, so it does not discard them.
    #[error("most members have the same values as this node, so this may be the wrong side to discard")]
    NotApart,
    /// The deleted keys were not forgotten.
    #[error("the tombstones of deleted keys cannot be cleared out: {0}")]
    NotForgotten(Obstacle),
}
