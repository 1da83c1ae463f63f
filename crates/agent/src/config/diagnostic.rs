//! Errors and warnings about a configuration, with the place of the setting and a remedy.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// The place where a setting is set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A file, with line and column if known, counted from 1.
    File(Arc<Path>, Option<(usize, usize)>),
    /// An environment variable.
    Variable(String),
    /// A command-line flag, without its dash.
    Flag(&'static str),
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path, None) => write!(f, "{}", path.display()),
            Self::File(path, Some((line, column))) => write!(f, "{}:{line}:{column}", path.display()),
            Self::Variable(name) => f.write_str(name),
            Self::Flag(name) => write!(f, "-{name}"),
        }
    }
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
    /// The agent cannot listen for RPC clients.
    Rpc,
    /// The agent cannot serve the HTTP API.
    Http,
    /// The agent cannot serve DNS.
    Dns,
}

/// An error, a warning or a note about a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The severity.
    pub kind: Kind,
    /// Where the setting is set. `None` if it is not set.
    pub location: Option<Location>,
    /// The key, such as `event_handlers[1]`. Empty if the text names it.
    pub key: String,
    /// The message, in the words of HashiCorp's agent if it has the same.
    pub text: String,
    /// What to do. Can be empty.
    pub remedy: String,
}

impl Diagnostic {
    /// Whether the agent cannot start.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.kind >= Kind::Read
    }

    /// Whether the agent reports the error after `Starting Serf agent...`.
    pub(crate) fn is_late(&self) -> bool {
        self.kind >= Kind::Setup
    }

    /// The message at the start of an agent. Scripts read its first line. The second has place and remedy.
    #[must_use]
    pub fn startup_message(&self) -> String {
        let path = match &self.location {
            Some(Location::File(path, _)) => path.display().to_string(),
            _ => String::new(),
        };
        let prefix = match self.kind {
            Kind::Note | Kind::Value => String::new(),
            Kind::Warning => "Warning: ".into(),
            Kind::Read => format!("Error reading '{path}': "),
            Kind::Decode => format!("Error decoding '{path}': "),
            Kind::Setup => "Failed to setup the Serf agent: ".into(),
            Kind::Start => "Failed to start the Serf agent: Error creating Serf: ".into(),
            Kind::Rpc => "Error starting RPC listener: ".into(),
            Kind::Http => "Error starting HTTP listener: ".into(),
            Kind::Dns => "Error starting DNS listener: ".into(),
        };
        let details = match (&self.location, self.remedy.as_str()) {
            // The message names the flag's value, and the file if it cannot be read.
            (None | Some(Location::Flag(_)), "") => String::new(),
            (Some(Location::File(_, None)), "") if self.is_error() => String::new(),
            // Scripts compare the whole output.
            (_, "") if self.kind == Kind::Start => String::new(),
            (Some(_), "") => format!("\n    ({})", self.place()),
            (None, remedy) => format!("\n    ({remedy})"),
            (Some(_), remedy) => format!("\n    ({}: {remedy})", self.place()),
        };
        format!("{prefix}{}{details}", self.text)
    }

    /// The location, and the key if the location does not imply it.
    fn place(&self) -> String {
        match &self.location {
            Some(location @ Location::File(..)) if !self.key.is_empty() => {
                format!("{location}: '{}'", self.key)
            }
            Some(location) => location.to_string(),
            None => String::new(),
        }
    }
}

/// One line for `serf agent -check-config`.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(location) = &self.location {
            write!(f, "{location}: ")?;
        }
        f.write_str(match self.kind {
            Kind::Note => "note: ",
            Kind::Warning => "warning: ",
            _ => "",
        })?;
        if !self.key.is_empty() && !matches!(self.location, Some(Location::Flag(_))) {
            write!(f, "'{}': ", self.key)?;
        }
        f.write_str(&self.text)?;
        if self.remedy.is_empty() { Ok(()) } else { write!(f, "; {}", self.remedy) }
    }
}
