//! The snapshot file. With its members and Lamport clocks, a restarted node rejoins and recognizes old messages.
//!
//! This module defines the format, and when records are written. The driver accesses the file: it reads it
//! with [`Replay`] before it creates the node, and runs the writes of [`crate::serf::Event::Snapshot`].

pub(super) mod record;
pub(super) mod recorder;
mod replay;

pub use record::{LineError, ever_alive};
pub use recorder::Write;
pub(crate) use replay::BeforeLeave;
pub use replay::{Replay, Skipped, Snapshot};
