//! Decides which user events and queries are delivered: each one once, and none from before this node joined.

pub(super) mod cutoff;
pub(super) mod duplicates;
pub(super) mod early;
pub(super) mod name_counts;
