//! The agent's documents, events and tokens. The members and their services are in `serfdom-discovery`.

pub(crate) mod availability;
pub(crate) mod changes;
pub(crate) mod confirmation;
pub(crate) mod document;
pub(crate) mod events;
pub(crate) mod handlers;
pub(crate) mod health_item;
pub(crate) mod members;
pub(crate) mod outages;
pub(crate) mod selection;
pub(crate) mod tokens;
pub(crate) mod trust;
pub(crate) mod view;
