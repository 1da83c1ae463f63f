//! The states of health, and the set of those that are wrong with a member or an instance.
//!
//! To add a state, add a row to the table below, and detect it in [`Verdict::of_tags`] or in `verdict.rs`.

use std::fmt;
use std::ops::BitOr;

use serfdom_proto::serf::{Member, Status, Tags};
use serfdom_proto::wire::tags::find;

/// The tag with the names of a member's failing checks, separated by commas. It is absent while all checks pass.
pub const FAILING_TAG: &str = "failing";
/// The tag that is `true` while a member is drained.
pub const DRAINED_TAG: &str = "drained";
/// The value of [`DRAINED_TAG`] that takes a member out of service.
pub const DRAINED: &str = "true";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Not a problem.
    Healthy,
    /// A problem that a command has caused.
    Intended,
    Fault,
}

macro_rules! statuses {
    ($($(#[$doc:meta])* $variant:ident: $word:literal, $kind:ident;)+) => {
        /// The health of a member, an instance or a check. Documents have it as a word in their field `status`.
        ///
        /// ```
        /// # use serfdom_discovery::health::HealthStatus;
        /// assert_eq!(HealthStatus::from_word("drained"), Some(HealthStatus::Drained));
        /// assert!(HealthStatus::Drained.is_intended());
        /// ```
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum HealthStatus {
            $($(#[$doc])* $variant,)+
        }

        impl HealthStatus {
            const ALL: &[Self] = &[$(Self::$variant),+];

            /// The word in documents and tables.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word,)+ }
            }

            fn kind(self) -> Kind {
                match self { $(Self::$variant => Kind::$kind,)+ }
            }
        }
    };
}

statuses! {
    /// The member has stopped responding without a leave.
    Failed: "failed", Fault;
    /// The member has announced that it leaves.
    Leaving: "leaving", Intended;
    /// The member has left.
    Left: "left", Intended;
    /// An operator has taken the member or the service out of service.
    Drained: "drained", Intended;
    /// A check fails.
    Failing: "failing", Fault;
    /// The member does not answer, and is not declared failed yet.
    Unreachable: "unreachable", Fault;
    /// A check warns. Its service stays available.
    Warning: "warning", Healthy;
    /// Nothing is wrong.
    Passing: "passing", Healthy;
}

impl HealthStatus {
    /// The status with this word. `None` for a word of a later version.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|status| status.as_str() == word)
    }

    /// Whether it is a reason to send no traffic.
    #[must_use]
    pub fn is_problem(self) -> bool {
        self.kind() != Kind::Healthy
    }

    /// Whether it is a problem that a command has caused, such as a drain.
    #[must_use]
    pub fn is_intended(self) -> bool {
        self.kind() == Kind::Intended
    }

    fn bit(self) -> u16 {
        const { assert!(Self::ALL.len() <= u16::BITS as usize) };
        1 << self as u16
    }
}

impl fmt::Display for HealthStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// All problems of a member or an instance. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verdict(u16);

impl Verdict {
    /// The problem of a member that is not alive.
    #[must_use]
    pub fn of_status(status: Status) -> Self {
        let problem = match status {
            Status::Alive => return Self::default(),
            Status::Failed => HealthStatus::Failed,
            Status::Left => HealthStatus::Left,
            Status::Leaving | Status::None => HealthStatus::Leaving,
        };
        Self(problem.bit())
    }

    /// The problems that a member announces in its tags. `tag` returns the value of a key.
    pub fn of_tags<'a>(tag: impl Fn(&str) -> Option<&'a [u8]>) -> Self {
        Self::default()
            .with(HealthStatus::Drained, tag(DRAINED_TAG) == Some(DRAINED.as_bytes()))
            .with(HealthStatus::Failing, tag(FAILING_TAG).is_some_and(|names| !names.is_empty()))
    }

    /// Adds a problem if it applies.
    #[must_use]
    pub fn with(self, problem: HealthStatus, applies: bool) -> Self {
        if applies { Self(self.0 | problem.bit()) } else { self }
    }

    /// Removes a problem.
    #[must_use]
    pub fn without(self, problem: HealthStatus) -> Self {
        Self(self.0 & !problem.bit())
    }

    /// Whether this problem applies.
    #[must_use]
    pub fn has(self, problem: HealthStatus) -> bool {
        self.0 & problem.bit() != 0
    }

    /// Whether nothing is wrong.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether nothing is wrong, apart from being unreachable. The [outage guard](crate::outages::withdrawn)
    /// decides whether an unreachable member or a suspect still gets traffic.
    #[must_use]
    pub fn is_in_service(self) -> bool {
        self.without(HealthStatus::Unreachable).is_empty()
    }

    /// The problems, in the order of the table.
    pub fn problems(self) -> impl Iterator<Item = HealthStatus> {
        HealthStatus::ALL.iter().copied().filter(move |&problem| self.has(problem))
    }

    /// The one problem to show: the first in `order` that applies. Problems that `order` lacks come last, so
    /// that a new kind is never hidden.
    #[must_use]
    pub fn first(self, order: &[HealthStatus]) -> Option<HealthStatus> {
        order.iter().copied().chain(self.problems()).find(|&problem| self.has(problem))
    }
}

impl BitOr for Verdict {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

pub fn verdict_of_tags(tags: &Tags) -> Verdict {
    Verdict::of_tags(|key| tags.get(key).map(String::as_bytes))
}

/// Like [`verdict_of_tags`], but it decodes no tags.
pub fn verdict_of_meta(member: &Member) -> Verdict {
    Verdict::of_tags(|key| find(&member.meta, key.as_bytes()))
}

/// The names of the failing checks of a member.
pub fn failing_checks(member: &Member) -> impl Iterator<Item = &[u8]> {
    let names = find(&member.meta, FAILING_TAG.as_bytes()).unwrap_or_default();
    names.split(|&byte| byte == b',').filter(|name| !name.is_empty())
}

pub fn is_drained(member: &Member) -> bool {
    verdict_of_meta(member).has(HealthStatus::Drained)
}

/// Adds the tag with the names of the failing checks, unless `failing` is empty.
pub fn with_failing(tags: &Tags, failing: &str) -> Tags {
    let mut tags = tags.clone();
    if !failing.is_empty() {
        tags.insert(FAILING_TAG.to_owned(), failing.to_owned());
    }
    tags
}

#[cfg(test)]
mod tests {
    use super::HealthStatus::{Drained, Failing, Unreachable};
    use super::*;

    #[test]
    fn each_status_has_its_own_word() {
        for &status in HealthStatus::ALL {
            assert_eq!(HealthStatus::from_word(status.as_str()), Some(status));
        }
        assert_eq!(HealthStatus::from_word("critical"), None);
    }

    #[test]
    fn view_shows_a_problem_that_its_order_lacks() {
        let verdict = Verdict::default().with(Failing, true).with(Unreachable, true).with(Drained, false);

        assert_eq!(verdict.first(&[Drained, Unreachable, Failing]), Some(Unreachable));
        assert_eq!(verdict.first(&[Drained]), Some(Failing));
        assert_eq!(Verdict::default().first(&[Drained]), None);
    }

    #[test]
    fn every_problem_but_unreachable_takes_out_of_service() {
        for &problem in HealthStatus::ALL.iter().filter(|status| status.is_problem()) {
            let verdict = Verdict::default().with(problem, true);
            assert_eq!(verdict.is_in_service(), problem == Unreachable, "{problem}");
        }
    }
}
