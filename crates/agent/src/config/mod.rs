//! The agent's configuration: reads files, environment variables and flags, and evaluates them.
//!
//! [`load`] does all of it, for a start, a reload and `serf agent -check-config`. It collects all errors and warnings.

pub mod address;
mod diagnostic;
pub(crate) mod interface;
pub mod keyring;
mod loader;
mod normalize;
mod profile;
mod read;
#[cfg(test)]
mod reference_tests;
pub(crate) mod reload;
mod settings;
pub mod tags;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde_json::Value;
pub use serfdom::duration;

pub use self::address::HostNames;
pub use self::diagnostic::{Diagnostic, Kind, Location};
use self::loader::Loader;
pub use self::profile::Profile;
use self::settings::RELOADED;
pub use self::settings::Settings;
pub use crate::checks::CheckSettings;
use crate::model::handlers::EventHandlers;
pub use crate::model::handlers::{HandlerObject, HandlerSettings};

/// The configuration of an agent.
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
    /// The event handlers.
    pub event_handlers: EventHandlers,
    /// The address of the RPC listener.
    pub rpc_addr: RpcAddress,
    /// The address of the HTTP listener. `None`: the API is disabled.
    pub http_addr: Option<SocketAddr>,
    /// The address of the DNS server. `None`: the server is disabled.
    pub dns_addr: Option<SocketAddr>,
    pub(crate) checks: Vec<crate::checks::Check>,
    pub(crate) templates: Vec<crate::templates::Template>,
    #[debug(skip)]
    values: values::Values,
}

/// The address of the RPC listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RpcAddress {
    /// A TCP address.
    Tcp(SocketAddr),
    /// The path of a Unix socket.
    Unix(PathBuf),
}

impl Config {
    /// The settings that differ in a later configuration, but that a running agent does not change.
    pub(crate) fn need_restart(&self, later: &Self) -> Vec<String> {
        let [old, new] = [self, later].map(|config| config.values.with_defaults());
        let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
        let differs = |key: &&String| old.get(*key) != new.get(*key) && !RELOADED.contains(&key.as_str());
        keys.into_iter().filter(differs).cloned().collect()
    }
}

/// The sources of a configuration. The agent keeps them to reload it.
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
pub fn load(sources: &Sources, names: HostNames) -> Loaded {
    let mut loader = Loader::new(sources);
    Loaded { config: loader.config(names), diagnostics: loader.diagnostics }
}

/// Returns the settings of the node for a simulation, or the first error in them or in the files. The configuration
/// may be for another machine. A placeholder replaces a configured key, so that messages have the right length.
pub fn cluster_config(sources: &Sources) -> Result<(Profile, serfdom::Config), Diagnostic> {
    let mut loader = Loader::new(sources);
    let settings = loader.settings();
    let (profile, mut node) = loader.node(&settings);
    if !settings.encrypt_key.is_empty() || !settings.keyring_file.is_empty() {
        node.gossip.keys = serfdom::Key::new(&[0; 32]).into_iter().collect();
    }
    // Simulated nodes have arbitrary addresses.
    node.gossip.allowed_networks.clear();
    loader.diagnostics.into_iter().find(Diagnostic::is_error).map_or(Ok((profile, node)), Err)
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
