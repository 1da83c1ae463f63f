//! The members, and the rules for claims about them.

pub(super) mod table;
pub(super) mod verification;
pub(super) mod view;
