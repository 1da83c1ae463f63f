//! State that every member knows: the state of each member, and shared values.
//!
//! | data | writer | conflicts |
//! |---|---|---|
//! | [`MemberState`] | its member | none: the member replaces every other version |
//! | shared values ([`Entry`]) | any member | the last write wins |
//!
//! Changes spread by gossip, and digests find what a node has missed. Only members with the mark for it take
//! part. `src/serf/replication/README.md` describes the protocol.

pub(super) mod entry;
pub(super) mod error;
pub(super) mod limits;
pub(super) mod member_state;
mod stored;
pub(super) mod write;

pub use entry::Entry;
pub use error::StateError;
pub use limits::{
    KEY_MAX, MEMBER_STATE_BYTES_MAX, MEMBER_STATE_KEYS_MAX, SHARED_BYTES_MAX, SHARED_KEYS_MAX, VALUE_MAX,
};
pub use member_state::MemberState;
pub use stored::Stored;
pub use write::Write;
