//! The work that an agent does by itself. A task runs only if it is configured.

pub(crate) mod aliases;
pub(crate) mod certificate;
pub(crate) mod deploys;
pub(crate) mod event_handlers;
pub(crate) mod join;
pub(crate) mod mdns;
pub(crate) mod templates;
