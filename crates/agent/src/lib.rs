//! The Serf agent as a library: the implementation of `serf agent`.
//!
//! | Item | Use |
//! |---|---|
//! | [`config::load`] | reads and checks a configuration from files, variables and flags |
//! | [`Agent::start`] | starts an agent on the current runtime, and returns its handle |
//! | [`run()`] | runs an agent as the whole process: with logger, signals and exit code |
//! | [`catalog`], [`templates`], [`doctor`] | also serve `serf inventory`, `serf render` and `serf doctor` |
//!
//! A program that needs only a node, without RPC, HTTP, DNS and scripts, uses the crate [`serfdom`].
#![forbid(unsafe_code)]

// The layers, from the lowest. A module imports only from those before it. `.ci/layers` finds cycles.
mod support;

mod model;
mod telemetry;

mod checks;
mod history;
mod seeds;
pub mod templates;

pub mod config;

pub mod doctor;
pub mod remote;

mod core;

mod api;
mod tasks;

mod agent;

mod process;

mod deprecated;

pub use agent::error::{LeaveError, ReloadError, StartError};
pub use agent::{Agent, Reloaded, StopReason};
pub use api::listen_error::ListenError;
pub use api::rpc::WARNINGS_SECTION;
pub use api::rpc::queries::check_query_filters;
#[allow(deprecated)]
pub use deprecated::{json, logging, platform, text};
pub use process::run;
pub use support::exposure::exposure_warning;
pub use tasks::mdns::DiscoveryError;

pub use self::core::local::error::TagsError;

pub mod catalog {
    //! The members as DNS, templates and service discovery publish them.

    pub use serfdom_client::message::CATALOG_STATUS;
    pub use serfdom_client::remote::members::{DRAINED_TAG, FAILING_TAG};
    pub use serfdom_discovery::catalog::{AWAITS_JOIN, RoundTrips};
    pub use serfdom_discovery::names::identifier;
    pub use serfdom_discovery::selector::{InvalidSelector, Selector};

    pub use crate::model::outages::Outages;
    pub use crate::model::view::{Catalog, Entry};
}

#[doc(hidden)]
pub mod command_line {
    //! What the program `serf` shares with the agent. Other programs have no use for it.

    pub use serfdom::proto::trees::{CollectTree, Tree};

    pub use crate::core::data_dir::check_data_dir;
    pub use crate::core::rendering::check_templates;
    pub use crate::model::tokens::token_entry;
    pub use crate::process::run_program;
    pub use crate::process::successor::restart_report;
    pub use crate::remote::subscriber::{Subscriber, silence};
    pub use crate::remote::template_reporter::TemplateReporter;
    pub use crate::support::json::{to_string_line, to_string_pretty};
    pub use crate::support::platform::{SignalKind, listen_for};
    pub use crate::support::shell::export_rpc_addr;
    pub use crate::support::text::nearest;
}

pub mod events {
    //! Event filters, event handlers, and the JSON form of events.

    pub use crate::model::events::{EventDocument, EventFilter, KINDS, Payload};
    pub use crate::model::handlers::{EventHandler, EventHandlers, InvalidHandler};
}

pub mod members {
    //! Members and their history as JSON, for the command line and the HTTP API.

    pub use serfdom_client::remote::members::address;

    pub use crate::history::document::HistoryDocument;
    pub use crate::model::members::{MemberDocument, Protocol, RoundTrip};
}

pub mod services {
    //! Services and their instances as JSON, for the command line and the HTTP API.

    pub use serfdom_client::remote::services::{CheckDocument, InstanceDocument, ServiceDocument};
}
