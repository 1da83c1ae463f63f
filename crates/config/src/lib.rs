//! The agent's configuration. [`load`] reads files, environment variables and flags, and evaluates them.
//!
//! **This crate is internal, and any release may change it.** Use `serfdom-agent` instead.
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    rustdoc::private_intra_doc_links,
    reason = "only the other crates of Serfdom use these items"
)]

pub mod address;
pub mod certificate;
pub mod changes;
mod collector;
mod compat;
pub mod consul;
mod diagnostic;
mod doubts;
mod evaluate;
mod evaluated;
pub mod events;
pub mod followed;
mod form;
#[cfg(test)]
mod form_tests;
pub mod grants;
pub mod guest;
pub mod handlers;
pub mod interface;
mod item;
pub mod keyring;
mod keys;
mod loading;
mod normalize;
mod position;
mod profile;
mod read;
#[cfg(test)]
mod reference_tests;
pub mod reload;
pub mod resolver;
pub mod seeds;
pub mod service;
pub mod service_file;
mod settings;
pub mod setup_files;
mod sources;
pub mod tags;
#[cfg(test)]
mod tests;
pub mod tokens;
mod validate;
mod value_type;
mod values;

pub use serfdom::duration;
pub use serfdom_checks::CheckSettings;

pub use self::address::HostNames;
#[doc(hidden)]
#[expect(deprecated)]
pub use self::compat::flag_default;
pub use self::diagnostic::{Diagnostic, Kind, Location};
pub use self::evaluated::{Config, DnsAnswers, RpcAddress};
pub use self::loading::{
    Loaded, RpcAccess, cluster_config, cluster_config_with_warnings, first_typo, load, load_with_unsaved,
    rpc_access,
};
pub use self::profile::Profile;
pub use self::service::ServiceSettings;
pub use self::settings::Settings;
pub use self::sources::Sources;
pub use crate::handlers::{HandlerObject, HandlerSettings};
