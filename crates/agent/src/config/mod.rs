//! The agent's configuration: reads files, environment variables and flags, and evaluates them.
//!
//! [`load`] does all of it, for a start, a reload and `serf agent -check-config`. It takes the [`Sources`],
//! and returns the [`Config`] with all errors and warnings as [`Diagnostic`]s. An agent starts only without
//! errors. `docs/reference/configuration.md` in the repository describes the keys.

pub mod address;
mod certificate;
mod collector;
pub(crate) mod consul;
mod diagnostic;
mod doubts;
mod evaluate;
mod evaluated;
mod form;
#[cfg(test)]
mod form_tests;
pub(crate) mod interface;
mod item;
pub mod keyring;
mod keys;
mod loading;
mod members;
mod normalize;
mod position;
mod profile;
mod read;
#[cfg(test)]
mod reference_tests;
pub(crate) mod reload;
pub(crate) mod service;
pub(crate) mod service_file;
mod settings;
mod sources;
pub mod tags;
#[cfg(test)]
mod tests;
mod validate;
mod value_type;
mod values;

pub use serfdom::duration;

pub use self::address::HostNames;
pub use self::diagnostic::{Diagnostic, Kind, Location};
pub use self::evaluated::{Config, RpcAddress};
#[doc(hidden)]
#[expect(deprecated)]
pub use self::keys::flag_default;
pub use self::loading::{Loaded, cluster_config, cluster_config_with_warnings, load};
pub use self::profile::Profile;
pub use self::service::ServiceSettings;
pub use self::settings::Settings;
pub use self::sources::Sources;
pub use crate::checks::CheckSettings;
pub use crate::model::handlers::{HandlerObject, HandlerSettings};
