//! A write that has passed its checks, and what happens to it once its batch is stored.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::state::entry::Entry;
use crate::serf::state::record_write::RecordWrite;
use crate::serf::state::write::{Durability, Operation, Repetition};
use crate::serf::trust::TrustError;
use crate::swim::{CommandId, Name};

/// A write that has passed its checks.
#[derive(Debug)]
pub(super) struct Accepted {
    pub(super) id: CommandId,
    /// The entry of a put or a delete.
    pub(super) entry: Option<Entry>,
    pub(super) durability: Durability,
    pub(super) timeout: Duration,
    pub(super) repetition: Repetition,
    pub(super) sequel: Sequel,
}

/// What follows when the batch of a write is in effect.
#[derive(Debug)]
pub(super) enum Sequel {
    /// The write ends once enough peers have confirmed their copies.
    Copies,
    /// It continues in a later batch.
    Rest(Operation),
    /// It continues after a comparison with the live peers.
    Comparison(Box<RecordWrite>),
    /// It fails.
    Refused(TrustError),
    /// Its record is in effect, and the values with these keys are written anew.
    Rewritten(Vec<Name>),
}
