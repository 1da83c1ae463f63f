//! The members, and the rules for claims about them.
//!
//! [`view::View`] applies the claims. It owns the table, the suspicions, the departed members and the claims
//! that wait for verification.

mod admission;
mod departed;
pub(super) mod incarnation;
pub(super) mod sites;
mod suspicions;
pub(super) mod table;
pub(super) mod update;
pub(super) mod verification;
pub(super) mod view;
