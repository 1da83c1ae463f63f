//! The agent's configuration: reads files, environment variables and flags, and evaluates them.
//!
//! [`load`] does all of it, for the start of an agent, for a reload and for `serf agent -check-config`. It
//! collects all errors and warnings as [`Diagnostic`]s. An agent starts only without errors.

pub mod address;
mod diagnostic;
mod environment;
mod file;
pub(crate) mod interface;
pub mod keyring;
mod loader;
mod profile;
#[cfg(test)]
mod reference_tests;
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
pub use self::profile::{Profile, UnknownProfile};
pub use self::settings::Settings;
pub(crate) use self::settings::{RELOADED, duration_text};
use self::values::Values;
use crate::checks::Check;
pub use crate::checks::CheckSettings;
pub use crate::event_handlers::conditions::{HandlerObject, HandlerSettings};
use crate::events::EventHandlers;
use crate::logging::format::LogFormat;
use crate::templates::Template;

/// The configuration of an agent.
#[derive(Clone, Debug)]
pub struct Config {
    /// The settings as written, with defaults.
    pub settings: Settings,
    /// The configuration of the node, with its addresses, tags and keys.
    pub node: serfdom::Config,
    /// The profile, which sets the timings of gossip.
    pub profile: Profile,
    /// The minimum level of log messages.
    pub log_level: log::Level,
    /// The format of the log and all other output.
    pub log_format: LogFormat,
    /// The event handlers.
    pub event_handlers: EventHandlers,
    /// The address of the RPC listener.
    pub rpc_addr: RpcAddress,
    /// The address of the HTTP listener. `None`: the API is disabled.
    pub http_addr: Option<SocketAddr>,
    /// The address of the DNS server. `None`: the server is disabled.
    pub dns_addr: Option<SocketAddr>,
    pub(crate) checks: Vec<Check>,
    pub(crate) templates: Vec<Template>,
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
#[derive(Clone, Default)]
pub struct Sources {
    /// Configuration files and directories. Later ones override earlier ones.
    pub files: Vec<PathBuf>,
    /// Environment variables, as name and value. They override all files.
    pub environment: Vec<(OsString, OsString)>,
    /// The settings of the command line, as flag, key and value. They override files and variables.
    pub flags: Vec<(&'static str, &'static str, Value)>,
    /// Warnings about the command line.
    pub warnings: Vec<String>,
}

/// Shows no flags or variables: some have secret values.
impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sources").field("files", &self.files).finish_non_exhaustive()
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
#[must_use]
pub fn load(sources: &Sources, names: HostNames) -> Loaded {
    let mut loader = Loader::new(sources);
    let config = loader.config(names);
    Loaded { config, diagnostics: loader.diagnostics }
}

/// Returns the settings that affect the traffic and timings of a cluster, for a simulation. The configuration
/// may be for another machine. If encryption is configured, the result has a placeholder key, so that
/// messages have the right length.
///
/// # Errors
/// The first error in the files, or in the settings of the node.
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
    /// The first error, which prevents the agent from starting.
    #[must_use]
    pub fn error(&self) -> Option<&Diagnostic> {
        self.diagnostics.iter().find(|diagnostic| diagnostic.is_error())
    }

    /// The message for the first error, with the number of all others.
    pub(crate) fn error_message(&self) -> Option<String> {
        let message = self.error()?.startup_message();
        Some(match self.error_count() {
            0 | 1 => message,
            n => format!("{message}\n    (`serf agent -check-config` shows all {n} errors)"),
        })
    }

    fn error_count(&self) -> usize {
        self.diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).count()
    }
}

impl fmt::Display for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for diagnostic in &self.diagnostics {
            // Some errors have several lines.
            writeln!(f, "{}", diagnostic.to_string().replace('\n', " "))?;
        }
        match self.error_count() {
            0 => writeln!(f, "Configuration is valid!")?,
            1 => return writeln!(f, "Configuration is not valid: 1 problem"),
            n => return writeln!(f, "Configuration is not valid: {n} problems"),
        }
        match self.config.values.to_string() {
            settings if settings.is_empty() => writeln!(f, "No settings: all defaults apply."),
            settings => {
                write!(f, "\nSettings, with their sources; all others have their defaults:\n{settings}")
            }
        }
    }
}
