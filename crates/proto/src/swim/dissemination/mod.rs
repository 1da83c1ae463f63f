//! Dissemination of broadcasts.

pub(super) mod disseminator;
pub(super) mod fair_share;
pub(super) mod pacing;
pub(super) mod queue;
