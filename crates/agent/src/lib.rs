//! The Serf agent as a library: the implementation of `serf agent`.
//!
//! [`run()`] reads the configuration from [`config::Sources`], runs the agent and returns its exit code.
//! [`config::load`] only reads and checks the configuration.
//! [`logging`] is the agent's log, and [`logging::console`] prints the startup messages.
//! [`catalog`], [`templates`] and [`doctor`] also serve `serf inventory`, `serf render` and `serf doctor`.
#![forbid(unsafe_code)]

mod agent;
mod api;
mod checks;
pub mod config;
mod core;
pub mod doctor;
mod model;
mod support;
mod tasks;
mod telemetry;
pub mod templates;

pub use agent::run;
pub use api::rpc::queries::check_query_filters;
pub use api::rpc::session::WARNINGS_SECTION;
pub use support::files::exposure_warning;

pub mod catalog {
    //! The members as DNS, templates and service discovery publish them.

    pub use crate::api::rpc::session::CATALOG_STATUS;
    pub use crate::model::catalog::{AWAITS_JOIN, RoundTrips};
    pub use crate::model::health::{DRAINED_TAG, FAILING_TAG};
    pub use crate::model::names::identifier;
    pub use crate::model::selector::{InvalidSelector, Selector};
    pub use crate::model::view::{Catalog, Entry};
}

pub mod events {
    //! Event filters, event handlers, and the JSON form of events.

    pub use crate::model::events::{EventDocument, EventFilter, KINDS, Payload};
    pub use crate::model::handlers::{EventHandler, EventHandlers, InvalidHandler};
}

pub mod json {
    //! JSON with the escapes of Go's `encoding/json`, so that files and output equal those of HashiCorp's Serf.

    pub use crate::support::json::{to_string_line, to_string_pretty};
}

pub mod logging {
    //! The levels of the agent's log, and its startup messages.

    pub use crate::support::logging::parse_level;

    pub mod console {
        //! The messages that the agent prints besides its log.

        pub use crate::support::logging::console::banner;
    }
}

pub mod members {
    //! Members as JSON, for the command line and the HTTP API.

    pub use crate::model::members::{MemberDocument, Protocol, RoundTrip, address};
}

pub mod platform {
    //! Signals on Unix and Windows.

    pub use crate::support::platform::{Signal, SignalKind};
}

pub mod text {
    //! Text that people read: quoting, escaping, errors of the operating system, and similar words.

    pub use crate::support::text::{logged_name, nearest, os_error, printable, quote};
}
