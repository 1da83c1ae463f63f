//! Why an operation has failed.

use serfdom_config::grants::node_error_text;
use serfdom_config::tokens::Refusal;
use serfdom_discovery::deploy::InvalidVersion;
use serfdom_discovery::local::error::RegistryError;
use tokio::task::JoinError;

use crate::core::catalog::Incomplete;
use crate::core::health::NoHealth;
use crate::core::jobs::NoChoice;
use crate::core::keys::KeyError;
use crate::core::keys::rotation::RotationError;
use crate::core::leave::{LeaveFailure, NoSuccessor};
use crate::core::local::error::TagsError;
use crate::core::queries::InternalQuery;
use crate::core::reload::ReloadFailure;
use crate::core::rendering::RenderError;
use crate::core::subscription::SubscriptionError;
use crate::core::values::error::ValueError;
use crate::core::{NoLog, join};
use crate::model::selection::UnknownService;

pub type Outcome<T> = Result<T, Failure>;

/// The text is the message for the client.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Incomplete(#[from] Incomplete),
    #[error("{0}; try again later, or run `serf doctor`")]
    IncompleteServices(Incomplete),
    #[error(transparent)]
    Subscription(#[from] SubscriptionError),
    #[error(transparent)]
    NoHealth(#[from] NoHealth),
    #[error(transparent)]
    NoChoice(#[from] NoChoice),
    #[error(transparent)]
    Rotation(#[from] RotationError),
    #[error(transparent)]
    UnknownService(#[from] UnknownService),
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error("{}", node_error_text(.0))]
    Node(#[from] serfdom::Error),
    #[error(transparent)]
    Values(#[from] ValueError),
    #[error(transparent)]
    Join(#[from] join::JoinError),
    #[error(transparent)]
    Leave(#[from] LeaveFailure),
    #[error("the agent keeps running, because {0}")]
    NoSuccessor(#[from] NoSuccessor),
    #[error(transparent)]
    Tags(#[from] TagsError),
    #[error(transparent)]
    Keys(#[from] KeyError),
    #[error(transparent)]
    NoLog(#[from] NoLog),
    #[error(transparent)]
    Reload(#[from] ReloadFailure),
    #[error(transparent)]
    Render(#[from] RenderError),
    #[error(transparent)]
    InternalQuery(#[from] InternalQuery),
    #[error(transparent)]
    InvalidVersion(#[from] InvalidVersion),
    #[error("Unknown log level: {0}")]
    UnknownLogLevel(String),
    #[error("No pending queries matching ID")]
    UnknownQuery,
    /// HashiCorp's agent uses this text for every query, and clients may compare it.
    #[error("failed to respond to key query: {0}")]
    NotResponded(serfdom::Error),
    #[error("{cause}. {count} of {total} keys were restored, and it is safe to repeat the command")]
    PartlyReverted { cause: ValueError, count: usize, total: usize },
    #[error(
        "the key '{key}' has already been restored from a later deletion, and the earlier deletion at \
         {time} may have been deliberate; nothing was changed. To undo that one too, add -since, and check \
         the keys with -dry-run"
    )]
    AlreadyReverted { key: String, time: String },
    #[error("the agent is too old for this request; upgrade it")]
    UnknownRequest,
    /// The thread that builds a large result has not completed.
    #[error(transparent)]
    Thread(#[from] JoinError),
}
