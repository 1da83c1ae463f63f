//! Why an operation has failed.

use serfdom_discovery::local::error::RegistryError;
use tokio::task::JoinError;

use crate::core::catalog::Incomplete;
use crate::core::health::NoHealth;
use crate::core::jobs::NoChoice;
use crate::core::keys::rotation::RotationError;
use crate::core::subscription::SubscriptionError;
use crate::core::values::error::ValueError;
use crate::model::selection::UnknownService;
use crate::model::tokens::Refusal;

pub(in crate::api) type Outcome<T> = Result<T, Failure>;

/// The text is the message for the client.
#[derive(Debug, thiserror::Error)]
pub(in crate::api) enum Failure {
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
    #[error(transparent)]
    Node(#[from] serfdom::Error),
    #[error(transparent)]
    Values(#[from] ValueError),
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
