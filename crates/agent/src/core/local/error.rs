//! Why a change of the local node has failed.

use std::path::{Path, PathBuf};

use serfdom::proto::serf::TagsTooLong;

use crate::config::service::admission::{AdmissionError, TooLarge};
use crate::config::service::{InvalidDefinition, owner_name};
use crate::model::tokens::Refusal;
use crate::support::files::FileError;
use crate::support::text::{list, logged_name, printable};

/// Why a change of the tags has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TagsError {
    /// The tags exceed the 512 bytes of the protocol. Nothing has changed.
    #[error("{TagsTooLong}")]
    TooLong,
    /// The tags would exceed that limit if all checks failed. Nothing has changed.
    #[error("{TagsTooLong}, including the space reserved for the names of failing checks")]
    NoRoomForChecks,
    /// The tags would exceed the 509 bytes of a node with services, if all checks failed. Nothing has changed.
    #[error("{}", AdmissionError::LongTags)]
    NoRoomForServices,
    /// The change sets or deletes this tag, which comes from the setting of the same name. Nothing has changed.
    #[error("the tag '{0}' comes from the setting '{0}'; change that setting, and restart the agent")]
    FromSetting(String),
    /// The node is leaving, or has stopped. Nothing has changed.
    #[error("the agent is shutting down")]
    ShuttingDown,
    /// The tags file cannot be written, for this reason. Nothing has changed.
    #[error("{0}")]
    NotSaved(String),
    /// The agent has the new tags, but other members may not have received them yet.
    #[error(transparent)]
    NotAnnounced(serfdom::Error),
}

/// Why a change of the services has failed. The text is the message for the client. Only
/// [`Self::NotAnnounced`] follows a change.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    /// The service or the report is invalid, or the node has no room for it.
    #[error(transparent)]
    Invalid(#[from] InvalidChange),
    /// The client's token lacks the right for the service.
    #[error(transparent)]
    Refused(#[from] Refusal),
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
    NotAnnounced(serfdom::Error),
    #[error("the agent is shutting down")]
    ShuttingDown,
}

/// What a client must change in its request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidChange {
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
    /// The check with this ID makes attempts.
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
pub(crate) enum NoRoomAfterReload {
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

/// The tags leave no room for the drain that this file stores.
#[derive(Debug)]
pub(crate) struct NoRoomForDrain {
    pub(crate) path: PathBuf,
    pub(crate) source: TagsError,
}

/// `services.json` or `services.log` exists, but cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    File(FileError),
    #[error("{} is damaged: {}", .path.display(), printable(&source.to_string()))]
    Damaged { path: PathBuf, source: serde_json::Error },
    #[error(
        "{} has format {found}, and this program reads format {known}: run the program that wrote it",
        .path.display()
    )]
    Format { path: PathBuf, found: u32, known: u32 },
}

impl ReadError {
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::File(FileError { path, .. }) | Self::Damaged { path, .. } | Self::Format { path, .. } => {
                path
            }
        }
    }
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
