//! Dissemination of broadcasts.
//!
//! [`disseminator::Disseminator`] owns the queue of membership changes, the fair share between this queue and
//! the layer above, and the pacing of gossip rounds.

pub(super) mod disseminator;
pub(super) mod fair_share;
mod pacing;
pub(super) mod queue;
pub(super) mod selective;
