//! What is wrong with a member that an agent has listed, by the rules of service discovery.

use std::ops::BitOr;

use serfdom_discovery::health;
#[doc(inline)]
pub use serfdom_discovery::health::HealthStatus;

use crate::message::{Member, Status};

/// The set of all that is wrong with a member, such as drained and failing. It wraps [`health::Verdict`] and
/// has the same methods, because the discovery crate does not know the RPC's `Member`.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, derive_more::From)]
pub struct Verdict(health::Verdict);

impl Verdict {
    /// The problems in the tags of a member that an agent has listed.
    #[must_use]
    pub fn of_tags_of(member: &Member) -> Self {
        Self::of_tags(|key| member.tags.get(key).map(|value| value.as_bytes()))
    }

    pub fn of_tags<'a>(tag: impl Fn(&str) -> Option<&'a [u8]>) -> Self {
        Self(health::Verdict::of_tags(tag))
    }

    #[must_use]
    pub fn of_status(status: Status) -> Self {
        Self(health::Verdict::of_status(status))
    }

    #[must_use]
    pub fn with(self, problem: HealthStatus, applies: bool) -> Self {
        Self(self.0.with(problem, applies))
    }

    #[must_use]
    pub fn without(self, problem: HealthStatus) -> Self {
        Self(self.0.without(problem))
    }

    #[must_use]
    pub fn has(self, problem: HealthStatus) -> bool {
        self.0.has(problem)
    }

    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn is_in_service(self) -> bool {
        self.0.is_in_service()
    }

    pub fn problems(self) -> impl Iterator<Item = HealthStatus> {
        self.0.problems()
    }

    #[must_use]
    pub fn first(self, order: &[HealthStatus]) -> Option<HealthStatus> {
        self.0.first(order)
    }
}

impl BitOr for Verdict {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}
