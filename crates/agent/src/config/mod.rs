//! The agent's configuration: reads files, environment variables and flags, and evaluates them.
//!
//! [`load`] does all of it, for a start, a reload and `serf agent -check-config`. It takes the [`Sources`],
//! and returns the [`Config`] with all errors and warnings as [`Diagnostic`]s. An agent starts only without
//! errors. `docs/configuration.md` in the repository describes the keys.

pub mod address;
mod collector;
pub(crate) mod consul;
mod diagnostic;
mod evaluate;
pub(crate) mod interface;
pub mod keyring;
mod keys;
mod members;
mod normalize;
mod profile;
mod read;
#[cfg(test)]
mod reference_tests;
pub(crate) mod reload;
mod row;
pub(crate) mod service;
mod settings;
pub mod tags;
#[cfg(test)]
mod tests;
mod value_type;
mod values;

use std::ffi::OsString;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde_json::Value;
pub use serfdom::duration;

pub use self::address::HostNames;
pub use self::diagnostic::{Diagnostic, Kind, Location};
#[doc(hidden)]
pub use self::keys::flag_default;
pub use self::profile::Profile;
use self::service::Definition;
pub use self::service::ServiceSettings;
use self::settings::PrivateSettings;
pub use self::settings::Settings;
use self::values::Values;
use crate::checks::Check;
pub use crate::checks::CheckSettings;
use crate::model::handlers::EventHandlers;
pub use crate::model::handlers::{HandlerObject, HandlerSettings};
use crate::templates::Template;

/// The configuration of an agent. [`load`] creates it.
///
/// [`Config::settings`] has the values as written. The other fields have the results of their evaluation, so
/// a change of a setting does not change them.
///
/// ```
/// use serfdom_agent::config::{HostNames, Profile, Sources, load};
///
/// let flags = vec![("profile", "profile", "wan".into()), ("http-addr", "http_addr", ":8080".into())];
/// let sources = Sources { flags, ..Sources::default() };
/// let config = load(&sources, HostNames::Skip).into_config()?;
///
/// assert_eq!(config.profile, Profile::Wan);
/// assert_eq!(config.settings.http_addr, ":8080");
/// assert_eq!(config.http_addr, Some("127.0.0.1:8080".parse()?));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, derive_more::Debug)]
pub struct Config {
    /// The settings as written, with defaults.
    pub settings: Settings,
    /// The configuration of the node, with its addresses, tags and keys.
    pub node: serfdom::Config,
    /// The profile, which sets the timings of gossip.
    pub profile: Profile,
    /// The minimum level of log messages.
    pub log_level: log::Level,
    /// Whether the log and all other output is one JSON object per line.
    pub is_log_json: bool,
    /// The event handlers, with their time limits.
    pub event_handlers: EventHandlers,
    /// The address of the RPC listener.
    pub rpc_addr: RpcAddress,
    /// The address of the HTTP listener. `None`: the API is disabled.
    pub http_addr: Option<SocketAddr>,
    /// The address of the DNS server. `None`: the server is disabled.
    pub dns_addr: Option<SocketAddr>,
    /// The address of Consul's API. `None`: the API is disabled.
    pub(crate) consul_addr: Option<SocketAddr>,
    pub(crate) checks: Vec<Check>,
    pub(crate) services: Vec<Definition>,
    pub(crate) templates: Vec<Template>,
    /// The settings that are not fields of `settings`, with defaults.
    #[debug(skip)]
    pub(crate) private: PrivateSettings,
    /// The values of all keys with their sources, for `-check-config` and for the comparison of a reload.
    #[debug(skip)]
    values: Values,
}

/// The address of the RPC listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RpcAddress {
    /// A TCP address.
    Tcp(SocketAddr),
    /// The path of a Unix socket.
    Unix(PathBuf),
}

/// The sources of a configuration. The agent keeps them to reload it.
///
/// ```
/// use serfdom_agent::config::{HostNames, Sources, load};
///
/// let sources = Sources {
///     environment: vec![("SERF_NODE_NAME".into(), "web-1".into()), ("SERF_PROFILE".into(), "wan".into())],
///     flags: vec![("node", "node_name", "web-2".into())],
///     ..Sources::default()
/// };
/// let settings = load(&sources, HostNames::Skip).config.settings;
///
/// assert_eq!(settings.node_name, "web-2");
/// assert_eq!(settings.profile, "wan");
/// ```
#[derive(Clone, derive_more::Debug, Default)]
#[debug("Sources({files:?})")] // Flags and variables may have secret values.
pub struct Sources {
    /// Configuration files and directories. Later ones override earlier ones.
    pub files: Vec<PathBuf>,
    /// Environment variables, as name and value. They override all files.
    /// With [`Sources::IGNORE_ENVIRONMENT`] in `flags`, they only cause a warning that they are ignored.
    pub environment: Vec<(OsString, OsString)>,
    /// The settings of the command line, as flag, key and value. They override files and variables.
    pub flags: Vec<(&'static str, &'static str, Value)>,
    /// Warnings about the command line.
    pub warnings: Vec<String>,
}

impl Sources {
    /// The item of `flags` for a command line without `-config-env`.
    pub const IGNORE_ENVIRONMENT: (&'static str, &'static str, Value) =
        ("config-env", "", Value::Bool(false));

    fn ignores_environment(&self) -> bool {
        self.flags.contains(&Self::IGNORE_ENVIRONMENT)
    }
}

/// A configuration with all errors and warnings. Its `Display` is the output of `serf agent -check-config`.
#[derive(Debug)]
pub struct Loaded {
    /// The configuration. Invalid settings have arbitrary values.
    pub config: Config,
    /// Errors, warnings and notes, in the order in which a start reports them.
    pub diagnostics: Vec<Diagnostic>,
}

/// Reads and evaluates a configuration. It binds no address and writes no file.
///
/// It blocks while it reads files and resolves host names. The result has all errors, not only the first.
///
/// ```
/// use serfdom_agent::config::{HostNames, Sources, load};
///
/// let flags = vec![("profile", "profile", "moon".into())];
/// let loaded = load(&Sources { flags, ..Sources::default() }, HostNames::Skip);
///
/// let error = loaded.into_config().unwrap_err();
/// assert_eq!(error.key, "profile");
/// assert_eq!(error.text, "Unknown profile: moon");
/// ```
pub fn load(sources: &Sources, names: HostNames) -> Loaded {
    let mut collector = read::all(sources);
    let config = evaluate::agent(&mut collector, sources, names);
    Loaded { config, diagnostics: collector.into_diagnostics() }
}

/// Returns the profile and the settings of the node for a simulation. The configuration may be for another
/// machine. A placeholder replaces a configured key, so that messages have the right length.
///
/// # Errors
///
/// The first error in the sources, or in the settings of the node.
pub fn cluster_config(sources: &Sources) -> Result<(Profile, serfdom::Config), Diagnostic> {
    let mut collector = read::all(sources);
    let simulated = evaluate::simulated_node(&mut collector);

    match collector.into_diagnostics().into_iter().find(Diagnostic::is_error) {
        Some(error) => Err(error),
        None => Ok(simulated),
    }
}

impl Loaded {
    pub(crate) fn errors(&self) -> impl Iterator<Item = &Diagnostic> {
        self.diagnostics.iter().filter(|diagnostic| diagnostic.is_error())
    }

    /// The first error, which prevents the agent from starting.
    pub fn error(&self) -> Option<&Diagnostic> {
        self.errors().next()
    }

    /// Returns the configuration if it is valid.
    ///
    /// # Errors
    ///
    /// The first error of the configuration.
    pub fn into_config(self) -> Result<Config, Diagnostic> {
        match self.diagnostics.into_iter().find(Diagnostic::is_error) {
            Some(error) => Err(error),
            None => Ok(self.config),
        }
    }

    /// The message for the first error, with the number of all others.
    pub(crate) fn error_message(&self) -> Option<String> {
        let (message, count) = (self.error()?.startup_message(), self.errors().count());
        let others = format!("\n    (`serf agent -check-config` shows all {count} errors)");
        Some(if count > 1 { message + &others } else { message })
    }
}

impl fmt::Display for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A start does not print these notes, because later sources are meant to override earlier ones.
        for diagnostic in self.diagnostics.iter().chain(&self.config.values.overrides()) {
            // Some errors have several lines.
            writeln!(f, "{}", diagnostic.to_string().replace('\n', " "))?;
        }
        let heading = "Settings, with their sources; all others have their defaults:";
        match (self.errors().count(), self.config.values.to_string().as_str()) {
            (0, "") => writeln!(f, "Configuration is valid!\nNo settings: all defaults apply."),
            (0, settings) => write!(f, "Configuration is valid!\n\n{heading}\n{settings}"),
            (1, _) => writeln!(f, "Configuration is not valid: 1 problem"),
            (n, _) => writeln!(f, "Configuration is not valid: {n} problems"),
        }
    }
}
