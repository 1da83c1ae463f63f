//! Errors and warnings about a configuration, with the place of the setting and a remedy.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// The place where a setting is set.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Location {
    /// A whole file.
    #[display("{}", _0.display())]
    File(Arc<Path>),
    /// A line and column in a file, counted from 1.
    #[display("{}:{_1}:{_2}", _0.display())]
    Position(Arc<Path>, usize, usize),
    /// An environment variable.
    Variable(String),
    /// A command-line flag, without its dash.
    #[display("-{_0}")]
    Flag(&'static str),
}

/// The severity of a diagnostic. For errors, also the step of the start that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Information about the configuration.
    Note,
    /// A setting probably does not do what was intended.
    Warning,
    /// A file cannot be read.
    Read,
    /// A file has invalid content.
    Decode,
    /// A value is invalid.
    Value,
    /// The tags file or the keyring file cannot be used.
    Setup,
    /// The node cannot start.
    Start,
    /// The agent cannot listen at `rpc_addr`, `http_addr`, `consul_addr` or `dns_addr`.
    Listen,
}

/// An error that prevents a start, but only a part of a reload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// `log_level` names no level.
    LogLevel,
    /// The tags exceed their size limit, alone or with the names of the checks.
    TagSize,
}

/// An error, a warning or a note about a configuration. Its `Display` is a line of `-check-config`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The severity.
    pub kind: Kind,
    /// The key, such as `event_handlers[1]`. Empty if the text names it.
    pub key: String,
    /// `None` if the key is not set.
    pub(crate) location: Option<Location>,
    /// The message, in the words of HashiCorp's agent if it has the same.
    pub text: String,
    /// What to do. Empty for some errors, because scripts compare the whole output.
    pub(crate) remedy: String,
    /// `None` for all other errors, and for warnings and notes.
    pub(crate) fault: Option<Fault>,
}

impl Diagnostic {
    pub(crate) fn new(
        kind: Kind,
        location: Option<Location>,
        key: &str,
        text: impl fmt::Display,
        remedy: &str,
    ) -> Self {
        Self {
            kind,
            key: key.to_owned(),
            location,
            text: text.to_string(),
            remedy: remedy.to_owned(),
            fault: None,
        }
    }

    /// The key of the setting, without the index of an item.
    pub(crate) fn setting(&self) -> &str {
        self.key.split_once('[').map_or(self.key.as_str(), |(setting, _)| setting)
    }

    /// Whether a configuration file could not be read or decoded, so that some of its values are missing.
    pub(crate) fn is_file_error(&self) -> bool {
        matches!(self.kind, Kind::Read | Kind::Decode)
    }

    /// Whether the agent cannot start.
    pub fn is_error(&self) -> bool {
        self.kind >= Kind::Read
    }

    /// The message at the start of an agent. Scripts read its first line. The second has place and remedy.
    pub fn startup_message(&self) -> String {
        let Self { kind, key, location, text, remedy, .. } = self;
        let path = match location {
            Some(Location::File(path) | Location::Position(path, ..)) => path.display(),
            _ => Path::new("").display(),
        };
        let message = match kind {
            Kind::Note | Kind::Value => text.clone(),
            Kind::Warning => format!("Warning: {text}"),
            Kind::Read => format!("Error reading '{path}': {text}"),
            Kind::Decode => format!("Error decoding '{path}': {text}"),
            Kind::Setup => format!("Failed to setup the Serf agent: {text}"),
            Kind::Start => format!("Failed to start the Serf agent: Error creating Serf: {text}"),
            Kind::Listen => format!("Error starting {} listener: {text}", listener_name(key)),
        };
        let place = match (location, remedy.as_str()) {
            // The message names the flag's value, and the file if it cannot be read.
            (None | Some(Location::Flag(_)), "") => return message,
            (Some(Location::File(_)), "") if self.is_error() => return message,
            // Scripts compare the whole output.
            (_, "") if *kind == Kind::Start => return message,
            (None, _) => return format!("{message}\n    ({remedy})"),
            (Some(location @ Location::Position(..)), _) if !key.is_empty() => format!("{location}: '{key}'"),
            (Some(location), _) => location.to_string(),
        };
        format!("{message}\n    ({place}{}{remedy})", if remedy.is_empty() { "" } else { ": " })
    }
}

impl std::error::Error for Diagnostic {}

/// `RPC` for `rpc_addr`.
pub(crate) fn listener_name(key: &str) -> String {
    key.trim_end_matches("_addr").to_uppercase()
}

/// One line for `serf agent -check-config`.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(location) = &self.location {
            write!(f, "{location}: ")?;
        }
        if !self.is_error() {
            f.write_str(if self.kind == Kind::Note { "note: " } else { "warning: " })?;
        }
        if !self.key.is_empty() && !matches!(self.location, Some(Location::Flag(_))) {
            write!(f, "'{}': ", self.key)?;
        }
        write!(f, "{}{}{}", self.text, if self.remedy.is_empty() { "" } else { "; " }, self.remedy)
    }
}
