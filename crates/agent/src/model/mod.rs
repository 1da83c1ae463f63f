//! Plain data about the cluster, without tasks or locks.

pub(crate) mod catalog;
pub(crate) mod events;
pub(crate) mod members;
