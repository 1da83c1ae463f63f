//! Loads a configuration: reads its sources, and evaluates their values.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use crate::address::HostNames;
use crate::certificate::CERT_FILE;
use crate::diagnostic::{Diagnostic, Kind};
use crate::evaluated::Config;
use crate::profile::Profile;
use crate::sources::Sources;
use crate::{evaluate, read};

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
/// # use serfdom_config::{HostNames, Sources, load};
/// let flags = vec![("profile", "profile", "moon".into())];
/// let loaded = load(&Sources { flags, ..Sources::default() }, HostNames::Skip);
///
/// let error = loaded.into_config().unwrap_err();
/// assert_eq!(error.key, "profile");
/// assert_eq!(error.text, "Unknown profile: moon");
/// ```
pub fn load(sources: &Sources, names: HostNames) -> Loaded {
    load_with_unsaved(sources, &BTreeMap::new(), names)
}

/// Like [`load`]. `unsaved` has the contents of those of the files that don't exist yet.
pub fn load_with_unsaved(sources: &Sources, unsaved: &BTreeMap<PathBuf, String>, names: HostNames) -> Loaded {
    let mut collector = read::with_unsaved(sources, unsaved);
    let mut config = evaluate::agent(&mut collector, sources, names);
    let diagnostics = collector.into_diagnostics();

    // The agent watches its certificate, and knows better when that is renewed.
    let warnings = diagnostics.iter().filter(|it| it.kind == Kind::Warning && it.key != CERT_FILE);
    config.warnings = warnings.map(|warning| warning.to_string().replacen("warning: ", "", 1)).collect();
    Loaded { config, diagnostics }
}

/// What a client needs to reach an agent that has `rpc_auth`.
pub struct RpcAccess {
    pub address: String,
    pub secret: String,
    /// The file with the secret.
    pub file: PathBuf,
}

/// Reads `rpc_addr` and `rpc_auth` from a directory. It is quicker than [`load`], and errors in other settings don't matter.
pub fn rpc_access(directory: &Path) -> Option<RpcAccess> {
    let collector = read::all(&Sources { files: vec![directory.into()], ..Sources::default() });
    let values = collector.values();
    let file = values.file_of("rpc_auth")?.to_owned();
    Some(RpcAccess { address: values.get("rpc_addr"), secret: values.get("rpc_auth"), file })
}

/// The first mistake in the text of a directory's files, such as a missing comma or an unknown key.
pub fn first_typo(directory: &Path) -> Option<Diagnostic> {
    let collector = read::all(&Sources { files: vec![directory.into()], ..Sources::default() });
    collector.into_diagnostics().into_iter().find(|it| it.kind == Kind::Decode)
}

/// Returns the profile and the settings of the node for a simulation. The configuration may be for another
/// machine. A placeholder replaces a configured key, so that messages have the right length.
///
/// # Errors
///
/// The first error in the sources, or in the settings of the node.
pub fn cluster_config(sources: &Sources) -> Result<(Profile, serfdom::Config), Diagnostic> {
    cluster_config_with_warnings(sources, drop)
}

/// Like [`cluster_config`], and passes each warning to `on_warning`.
///
/// # Errors
///
/// Those of [`cluster_config`].
pub fn cluster_config_with_warnings(
    sources: &Sources,
    mut on_warning: impl FnMut(Diagnostic),
) -> Result<(Profile, serfdom::Config), Diagnostic> {
    let mut collector = read::all(sources);
    let simulated = evaluate::simulated_node(&mut collector);

    for diagnostic in collector.into_diagnostics() {
        if diagnostic.is_error() {
            return Err(diagnostic);
        }
        if diagnostic.kind == Kind::Warning {
            on_warning(diagnostic);
        }
    }
    Ok(simulated)
}

impl Loaded {
    pub(crate) fn errors(&self) -> impl Iterator<Item = &Diagnostic> {
        self.diagnostics.iter().filter(|diagnostic| diagnostic.is_error())
    }

    /// Adds a diagnostic about a key, with the location where it was set last.
    #[doc(hidden)]
    pub fn report(&mut self, kind: Kind, key: &str, text: impl fmt::Display, remedy: &str) {
        let location = self.config.values.location(key).cloned();
        self.diagnostics.push(Diagnostic::new(kind, location, key, text, remedy));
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
    #[doc(hidden)]
    pub fn error_message(&self) -> Option<String> {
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
