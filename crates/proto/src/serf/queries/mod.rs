//! Queries and their answers.

pub(crate) mod filter;
pub(crate) mod incoming;
pub(crate) mod outgoing;
