//! Invitations and roles: which member may do what.
//!
//! An [`AdminKey`] signs records, which every node replicates. A node with a [`Credential`] signs what it sends,
//! and checks what it receives against those records. `src/serf/trust/README.md` describes the protocol. The module `trust`
//! of the crate `serfdom` creates keys and credentials.
//!
#![cfg_attr(doc, doc = include_str!("README.md"))]

pub(super) mod collected;
mod credential;
mod error;
pub(super) mod floor;
pub(super) mod proof;
pub(super) mod record;
pub(super) mod records;
mod role;
mod status;
mod tag_syntax;

#[doc(hidden)]
pub use collected::Room;
pub use credential::{AdminKey, Credential};
pub use error::TrustError;
#[doc(hidden)]
pub use proof::{Proof, Signatures};
pub use record::Invitation;
#[doc(hidden)]
pub use record::{Intent, Record};
#[doc(hidden)]
pub use role::{PLAN_PREFIX, covers_name, covers_prefix, is_pattern, is_spared};
pub use role::{Right, Role};
pub use status::{Status, VerifiedMember};
