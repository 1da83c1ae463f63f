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
mod history;
pub(super) mod limits;
mod lineage;
pub(super) mod member_state;
pub(super) mod record_write;
mod status;
mod stored;
pub(super) mod write;

pub use entry::Entry;
pub use error::StateError;
#[doc(hidden)]
pub use history::History;
pub use limits::{
    DELETION_BYTES_MAX, DELETIONS_MAX, KEY_MAX, MEMBER_STATE_BYTES_MAX, MEMBER_STATE_KEYS_MAX,
    RESTORE_FACTOR, SHARED_BYTES_MAX, SHARED_KEYS_MAX, VALUE_MAX, WRITER_MAX,
};
pub use lineage::Lineage;
pub use member_state::MemberState;
pub use status::{Decision, Obstacle, Status};
pub use stored::Stored;
pub use write::Write;
