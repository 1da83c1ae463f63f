//! Decides which user events and queries are new.

pub(crate) mod cutoff;
pub(crate) mod duplicates;
