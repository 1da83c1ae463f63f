//! Why a change of the services has failed.

use crate::support::text::logged_name;

/// The text is the message for the client. Only [`Self::NotAnnounced`] follows a change.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    /// The service or the report is invalid, or the node has no room for it.
    #[error("{0}")]
    Invalid(String),
    /// The node has no service with this ID.
    #[error("this node has no service with the ID '{}'", logged_name(.0.as_bytes()))]
    Unknown(String),
    /// The node has no check with this ID.
    #[error("this node has no check with the ID '{}'", logged_name(.0.as_bytes()))]
    UnknownCheck(String),
    /// The service with this ID comes from the configuration.
    #[error("the service '{0}' is in the configuration; change it there and reload the agent, or drain it")]
    Configured(String),
    /// The file in the data directory cannot be written, for this reason.
    #[error("the service is not registered, because the agent cannot store it: {0}")]
    NotSaved(String),
    /// The agent has made the change, and tries again to announce it.
    #[error("the change is not announced to other members yet: {0}")]
    NotAnnounced(serfdom::Error),
    #[error("the agent is shutting down")]
    ShuttingDown,
}
