//! What a node sends: broadcasts for other members, and events for the driver.

pub(crate) mod broadcast;
pub(crate) mod outbox;
pub(super) mod streams;
