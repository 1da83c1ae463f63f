//! The handles through which a program uses a node: [`serf::Serf`] and [`membership::Membership`].
//!
//! Each handle starts a driver with its state machine and its event handler. The other modules have what the
//! handles need and return.

mod address_cache;
pub(crate) mod auto_join;
mod commands;
mod endpoint;
pub(crate) mod error;
pub(crate) mod event;
pub(crate) mod join;
pub(crate) mod membership;
pub(crate) mod query_event;
pub(crate) mod serf;
pub(crate) mod subscription;
