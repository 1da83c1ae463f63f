//! The files, variables and flags that a configuration is read from.

use std::ffi::OsString;
use std::path::PathBuf;

use serde_json::Value;

/// The sources of a configuration. The agent keeps them to reload it.
///
/// ```
/// # use serfdom_config::{HostNames, Sources, load};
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
    /// Why a flag for the encryption key has no effect, as the start of a sentence.
    pub lost_key: Option<String>,
}

impl Sources {
    /// The item of `flags` for a command line without `-config-env`.
    pub const IGNORE_ENVIRONMENT: (&'static str, &'static str, Value) =
        ("config-env", "", Value::Bool(false));

    pub(crate) fn ignores_environment(&self) -> bool {
        self.flags.contains(&Self::IGNORE_ENVIRONMENT)
    }
}
