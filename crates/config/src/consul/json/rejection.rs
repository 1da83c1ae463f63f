//! What the agent answers to a definition that it cannot use, or can use only in part.

use serde_json::Number;
use serfdom_support::text::logged_name;

/// A part of an accepted definition that has no effect.
#[derive(Debug, PartialEq, Eq, derive_more::Display)]
pub enum Remark {
    #[display("'{}' is ignored", logged_name(_0.as_bytes()))]
    Ignored(String),
    #[display("'{_0}' is ignored: the cluster has one catalog")]
    Tenant(&'static str),
    #[display("the check in '{}' does not run; rename the key to 'check'", logged_name(_0.as_bytes()))]
    MisnamedCheck(String),
    /// It has this ID.
    #[display("its sidecar '{}' is missing: Serfdom has no service mesh, so clients connect directly", logged_name(_0.as_bytes()))]
    Sidecar(String),
    #[display("a negative 'Port' counts as no port")]
    NegativePort,
    #[display("checks have the same ID; only the last of them runs")]
    ReplacedCheck,
    #[display(
        "'{key}' is {number} nanoseconds, because it has no unit; write a time in quotes, such as \"10s\""
    )]
    NoUnit { key: &'static str, number: Number },
}

impl Remark {
    /// A client gets an error for what would misdirect traffic. In a file, an error would stop all other services.
    pub(super) fn rejection(&self) -> Option<Rejection> {
        match self {
            Self::Tenant(key) => Some(Rejection::Tenant(key)),
            Self::MisnamedCheck(key) => Some(Rejection::MisnamedCheck(key.clone())),
            Self::Sidecar(_) => Some(Unsupported::Mesh.into()),
            Self::Ignored(_) | Self::NegativePort | Self::ReplacedCheck | Self::NoUnit { .. } => None,
        }
    }
}

/// Why a definition is not accepted, and what to do. No text quotes a value that may be secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("{0} is not an object; write it in braces")]
    NoObject(&'static str),
    #[error("'{}' is not a known key, so its check would not run; rename it to 'Check' or 'Checks'", logged_name(.0.as_bytes()))]
    MisnamedCheck(String),
    #[error("the cluster has one catalog; remove '{0}'")]
    Tenant(&'static str),
    #[error("'{key}' is invalid; set {expected}")]
    Type { key: &'static str, expected: &'static str },
    #[error("'{key}' is '{}'; set a time with a unit, such as \"10s\"", logged_name(.text.as_bytes()))]
    Time { key: &'static str, text: String },
    #[error("'Status' is '{}'; set passing, warning or critical", logged_name(.0.as_bytes()))]
    Status(String),
    #[error("set 'Status' to passing, warning or critical")]
    NoStatus,
    #[error("{0} has no name; set 'Name'")]
    NoName(&'static str),
    #[error(
        "{what} has the label '{}', which Consul's format does not allow; remove it, and set 'name' in the block itself",
        logged_name(.label.as_bytes())
    )]
    Label { what: &'static str, label: String },
    #[error("set 'Passing' in 'Weights' to a number from 1 to 65535")]
    NoWeight,
    #[error(
        "the agent runs no check with '{0}'; use 'HTTP', 'TCP' or 'TTL', or 'Args' in a file in 'consul_config_dir'"
    )]
    Command(&'static str),
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
}

/// What Consul would accept.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    #[error("Serfdom has no service mesh; remove 'Kind', 'Proxy' and 'Connect' from the service")]
    Mesh,
    #[error("Serfdom cannot run a check with '{0}'; use 'HTTP', 'TCP' or 'TTL'")]
    Kind(&'static str),
}
