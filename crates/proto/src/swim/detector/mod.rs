//! Failure detection.

pub(super) mod crash;
pub(super) mod probe;
pub(super) mod recovery;
