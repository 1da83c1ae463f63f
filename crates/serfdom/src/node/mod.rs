//! The handles through which a program uses a node: [`serf::Serf`] and [`membership::Membership`].
//!
//! Each handle starts a driver with its state machine and its event handler. The other modules have what both
//! handles need.

pub(crate) mod auto_join;
mod endpoint;
pub(crate) mod error;
pub(crate) mod join;
pub(crate) mod membership;
pub(crate) mod serf;
pub(crate) mod subscription;
