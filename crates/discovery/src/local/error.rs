//! Why a change of the local node has failed.

use std::error::Error;
use std::sync::Arc;

use serfdom_proto::serf::TagsTooLong;
use serfdom_proto::text::{list, logged_name};

use crate::definition::admission::{AdmissionError, TooLarge};
use crate::definition::{InvalidDefinition, owner_name};

/// An error of the caller, which a reply passes on to the client.
pub type Cause = Arc<dyn Error + Send + Sync>;

/// Why a change of the tags has failed. Nothing has changed, except with [`Self::NotAnnounced`].
#[derive(Debug, thiserror::Error)]
pub enum TagsError {
    #[error("{TagsTooLong}")]
    TooLong,
    #[error("{TagsTooLong}, including the space reserved for the names of failing checks")]
    NoRoomForChecks,
    #[error("{}", AdmissionError::LongTags)]
    NoRoomForServices,
    #[error("the tag '{0}' comes from the setting '{0}'; change that setting, and restart the agent")]
    FromSetting(String),
    #[error("the agent is shutting down")]
    ShuttingDown,
    #[error("{0}")]
    NotSaved(String),
    #[error(transparent)]
    NotAnnounced(Cause),
}

/// Why a change of the services has failed. The text is the message for the client. Nothing has changed,
/// except with [`Self::NotAnnounced`].
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// The service or the report is invalid, or the node has no room for it.
    #[error(transparent)]
    Invalid(#[from] InvalidChange),
    /// The client's token lacks the right for the service.
    #[error(transparent)]
    Refused(Cause),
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
    #[error("the change has not been announced to other members yet: {0}")]
    NotAnnounced(Cause),
    #[error("the agent is shutting down")]
    ShuttingDown,
}

/// What a client must change in its request.
#[derive(Debug, thiserror::Error)]
pub enum InvalidChange {
    #[error(transparent)]
    Definition(InvalidDefinition),
    #[error(transparent)]
    NotAdmitted(AdmissionError),
    #[error(
        "the service '{0}' has no check with 'ttl', so you cannot report a result for it; add one, or \
         drain the service"
    )]
    NoTtlCheck(String),
    #[error(
        "the service '{id}' has no check '{}' with 'ttl'; it has {}",
        logged_name(.name.as_bytes()),
        list(.known.iter().map(String::as_str))
    )]
    UnknownTtlCheck { id: String, name: String, known: Vec<String> },
    /// The check with this ID takes no reports.
    #[error("the check '{0}' has no TTL, so you cannot report a result for it; register it with 'TTL'")]
    NoTtl(String),
    /// The service with this ID is written in another format than the check to add or remove.
    #[error(
        "the service '{0}' is not registered through Consul's API; register it again with all its checks"
    )]
    OtherFormat(String),
    /// The check with this ID comes from a file.
    #[error("the check '{0}' is in the configuration; change it there and reload the agent")]
    ConfiguredCheck(String),
}

/// A configuration is valid, but the running node has no room for its services, their IDs, or its tags.
#[derive(Debug, thiserror::Error)]
pub enum NoRoomAfterReload {
    #[error(transparent)]
    Node(#[from] AdmissionError),
    #[error("with {registered} registered by clients, {source}")]
    Size { registered: usize, source: TooLarge },
    #[error("{} conflicts with a service that a client has registered: {source}", owner_name(.id))]
    CheckId { id: String, source: AdmissionError },
    #[error("{}, with the checks that clients have added: {source}", owner_name(.id))]
    AddedChecks { id: String, source: InvalidDefinition },
    #[error("with the tags that clients have set: {0}")]
    Tags(TagsError),
}

impl From<InvalidDefinition> for RegistryError {
    fn from(error: InvalidDefinition) -> Self {
        InvalidChange::Definition(error).into()
    }
}

impl From<AdmissionError> for RegistryError {
    fn from(error: AdmissionError) -> Self {
        InvalidChange::NotAdmitted(error).into()
    }
}
