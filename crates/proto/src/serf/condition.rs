//! Since when a member is in its state, and why.

use alloc::string::String;
use core::fmt;

use crate::serf::member::Member;
use crate::swim::{Evidence, Finding, Instant, LoggedName, Name};

/// The part of a member's state that its [`Status`](crate::serf::Status) does not show.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    /// Whether several observers cannot reach the member, its site is lost, or it has only just stopped flapping. Requests should go to
    /// other members. Always false for a member that has failed or left.
    pub is_unreachable: bool,
    /// When the status or the reachability last changed on this node.
    pub since: Instant,
    /// The reason for that change.
    pub cause: Cause,
}

/// Why a member is in its state. `Display` gives a phrase for operators, such as `silent, reported by web-2`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The member has joined, or has returned after it had failed or left.
    Joined,
    /// The member was unreachable, and has answered again.
    Answered,
    /// The member answers, but was unreachable several times in a row. It returns to service after a delay.
    Flapping,
    /// The member has not answered.
    Silent {
        /// The node that has declared it unreachable or failed.
        reporter: Name,
    },
    /// The host of the member has refused connections: its process has ended, or a firewall rejects the port.
    Refused {
        /// The node that has declared it unreachable or failed.
        reporter: Name,
    },
    /// A peer has reported the state without a reason, as HashiCorp's Serf does.
    Reported {
        /// The node that has declared it. `None` if the state is from a push/pull.
        reporter: Option<Name>,
    },
    /// The member has announced its leave.
    Left,
    /// An operator has removed the member.
    Forced,
    /// The member was gone for so long that it was removed from the list.
    Expired,
    /// The site of the member does not answer this node; see [`Config::site`](crate::serf::Config::site).
    Site {
        /// The name of the site.
        site: String,
    },
}

impl Cause {
    /// One lower-case word for programs, such as `refused`.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::Answered => "answered",
            Self::Flapping => "flapping",
            Self::Silent { .. } => "silent",
            Self::Refused { .. } => "refused",
            Self::Reported { .. } => "reported",
            Self::Left => "left",
            Self::Forced => "forced",
            Self::Expired => "expired",
            Self::Site { .. } => "site",
        }
    }

    /// The node that has declared the member unreachable or failed, if it is known.
    pub fn reporter(&self) -> Option<&Name> {
        match self {
            Self::Silent { reporter } | Self::Refused { reporter } => Some(reporter),
            Self::Reported { reporter } => reporter.as_ref(),
            _ => None,
        }
    }

    pub(crate) fn of(finding: &Finding) -> Self {
        let reporter = finding.reporter.clone();
        match finding.evidence {
            Evidence::Silence => Self::Silent { reporter },
            Evidence::Refusal => Self::Refused { reporter },
            Evidence::Unknown => Self::Reported { reporter: Some(reporter) },
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joined => "joined",
            Self::Answered => "answered again",
            Self::Flapping => "flapping",
            Self::Silent { .. } => "silent, reported by ",
            Self::Refused { .. } => "connection refused, reported by ",
            Self::Reported { reporter: Some(_) } => "reported by ",
            Self::Reported { reporter: None } => "reported by a peer",
            Self::Left => "left",
            Self::Forced => "forced out",
            Self::Expired => "expired",
            Self::Site { site } => return write!(f, "site {site} does not answer"),
        })?;

        match self.reporter() {
            Some(reporter) => LoggedName(reporter.as_bytes()).fmt(f),
            None => Ok(()),
        }
    }
}

/// A change of one member. Unlike a [`MemberEvent`](crate::serf::MemberEvent), it is never held back or merged.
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

impl Transition {
    pub(crate) fn of_reap(member: Member, is_forced: bool, now: Instant) -> Self {
        let cause = if is_forced { Cause::Forced } else { Cause::Expired };
        let condition = Condition { is_unreachable: false, since: now, cause };
        Self { kind: TransitionKind::Reap, member, previous: None, condition }
    }
}

/// What a [`Transition`] has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransitionKind {
    /// The member has joined, failed or left, or its reachability has changed.
    State,
    /// The tags of the member have changed.
    Update,
    /// The member was removed from the list.
    Reap,
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn cause_names_its_evidence_and_its_reporter() {
        let text = |evidence| Cause::of(&Finding { evidence, reporter: "web-2".into() }).to_string();

        assert_eq!(text(Evidence::Silence), "silent, reported by web-2");
        assert_eq!(text(Evidence::Refusal), "connection refused, reported by web-2");
        assert_eq!(text(Evidence::Unknown), "reported by web-2");
    }
}
