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
pub mod config;
pub mod remote;

mod rpc;
mod tasks;

mod agent;

mod process;

mod compat;
mod deprecated;

pub use agent::error::{LeaveError, ReloadError, StartError};
pub use agent::{Agent, Reloaded, StopReason};
#[doc(hidden)]
pub use compat::command_line;
#[allow(deprecated)]
pub use deprecated::json;
#[allow(deprecated)]
pub use deprecated::logging;
#[allow(deprecated)]
pub use deprecated::platform;
#[allow(deprecated)]
pub use deprecated::text;
pub use process::run;
#[doc(hidden)]
pub use process::{run_program, successor::restart_report};
pub use serfdom_agent_core::core::local::error::TagsError;
pub use serfdom_support::exposure::exposure_warning;
pub use serfdom_support::listen_error::ListenError;
pub use tasks::mdns::DiscoveryError;

pub use crate::rpc::WARNINGS_SECTION;
pub use crate::rpc::queries::check_query_filters;

pub mod catalog {
    //! The members as DNS, templates and service discovery publish them.

    pub use serfdom_client::message::CATALOG_STATUS;
    pub use serfdom_client::remote::members::{DRAINED_TAG, FAILING_TAG};
    pub use serfdom_discovery::catalog::{AWAITS_JOIN, RoundTrips};
    pub use serfdom_discovery::names::identifier;
    pub use serfdom_discovery::selector::{InvalidSelector, Selector};
    pub use serfdom_templates::outages::Outages;
    pub use serfdom_templates::view::{Catalog, Entry};
}

pub mod doctor {
    //! `serf doctor`: probes peers, and names the faults that keep nodes from forming a cluster.

    pub use serfdom_agent_core::doctor::examine_without_agent;
}

pub mod events {
    //! Event filters, event handlers, and the JSON form of events.

    pub use serfdom_agent_core::model::events::{EventDocument, Payload};
    pub use serfdom_config::events::{EventFilter, KINDS};
    pub use serfdom_config::handlers::{EventHandler, EventHandlers, InvalidHandler};
}

pub mod members {
    //! Members and their history as JSON, for the command line and the HTTP API.

    pub use serfdom_agent_core::history::document::HistoryDocument;
    pub use serfdom_agent_core::model::members::{MemberDocument, Protocol, RoundTrip};
    pub use serfdom_client::remote::members::address;
}

pub mod services {
    //! Services and their instances as JSON, for the command line and the HTTP API.

    pub use serfdom_client::remote::services::{CheckDocument, InstanceDocument, ServiceDocument};
}

pub mod templates {
    //! Templates: files that follow the cluster. The agent and `serf render` each implement [`Cluster`].

    pub use serfdom_templates::{
        Cluster, Outcome, SharedState, Snapshot, Template, TemplateError, TemplateSettings, enable_workers,
        follow, update,
    };
}
