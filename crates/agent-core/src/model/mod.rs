//! The documents that the agent's servers return. The members and their services are in `serfdom-discovery`.

pub(crate) mod availability;
pub mod changes;
pub mod document;
pub mod events;
pub(crate) mod health_item;
pub mod members;
pub mod selection;
pub mod trust;
