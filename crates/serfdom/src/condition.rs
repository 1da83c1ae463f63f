//! Since when a member is in its state and why, and a callback that receives each change.

use std::sync::Arc;
use std::time::SystemTime;

use serfdom_proto::serf::{self, Cause, Member, TransitionKind};

use crate::clock;

/// The part of a member's state that its [`Status`](crate::Status) does not show. Returned by
/// [`Serf::conditions`](crate::Serf::conditions).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    /// Whether several observers cannot reach the member, or it has only just stopped flapping. Requests should go to
    /// other members. The verdict comes seconds before a failure, causes no [`Event`](crate::Event), and ends when the
    /// member answers. Always false for a member that has failed or left.
    pub is_unreachable: bool,
    /// When the status or the reachability last changed on this node.
    pub since: SystemTime,
    /// The reason for that change.
    pub cause: Cause,
}

impl Condition {
    pub(crate) fn of(condition: serf::Condition, dates: &clock::Dates) -> Self {
        Self {
            is_unreachable: condition.is_unreachable,
            since: dates.of(condition.since),
            cause: condition.cause,
        }
    }
}

/// A change of one member: the argument of a [`TransitionObserver`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transition {
    /// What has changed.
    pub kind: TransitionKind,
    /// The member after the change.
    pub member: Member,
    /// The member before a join or an update. `None` for a new member, and for other changes.
    pub previous: Option<Member>,
    /// Its condition after the change.
    pub condition: Condition,
}

/// Called for each change of a member, also of its reachability. Changes are never held back or merged. Runs on the
/// driver task: do not block, and do not read the state of the node.
///
/// ```
/// use serfdom::{Config, TransitionObserver};
///
/// let mut config = Config::lan("web-1");
/// config.transitions = Some(TransitionObserver::new(|change| {
///     if change.condition.is_unreachable {
///         println!("{} is unreachable: {}", change.member.name, change.condition.cause);
///     }
/// }));
/// ```
#[derive(Clone, derive_more::Debug)]
#[debug("TransitionObserver(..)")]
pub struct TransitionObserver(Arc<dyn Fn(&Transition) + Send + Sync>);

impl TransitionObserver {
    /// An observer that calls this function.
    pub fn new(observe: impl Fn(&Transition) + Send + Sync + 'static) -> Self {
        Self(Arc::new(observe))
    }

    pub(crate) fn observe(&self, transition: serf::Transition) {
        let serf::Transition { kind, member, previous, condition, .. } = transition;
        let condition = Condition::of(condition, &clock::Dates::now());
        (self.0)(&Transition { kind, member, previous, condition });
    }
}
