//! The state of a member on a terminal: its status, or the first thing that is wrong with a live member.

use std::fmt;

use serfdom_client::message::{Condition, Member, Status};
use serfdom_client::remote::health::HealthStatus::{Drained, Failing, Passing, Unreachable};
use serfdom_client::remote::health::{HealthItem, HealthStatus};
use serfdom_discovery::health::Verdict;

use self::Problem::{OfMember, OfService};
use crate::table::Style;

/// The statuses, which the agent's filter and scripts see.
pub(super) const STATUSES: [Status; 4] = [Status::Alive, Status::Leaving, Status::Left, Status::Failed];
/// The states that replace `alive`, and that a filter accepts. The first one that applies counts, and then any other.
pub(super) const PROBLEMS: [Problem; 5] =
    [OfMember(Unreachable), OfMember(Drained), OfMember(Failing), OfService(Failing), OfService(Drained)];

/// Maximum length of a reason in characters, so that the tags stay on the screen. `serf checks` has the whole text.
const REASON_MAX: usize = 72;

/// What is wrong with a live member, or with one of its services.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Problem {
    OfMember(HealthStatus),
    OfService(HealthStatus),
}

impl Problem {
    fn of(item: &HealthItem) -> Self {
        let status = item.status().unwrap_or(Failing);
        if item.service.is_some() { OfService(status) } else { OfMember(status) }
    }

    fn status(self) -> HealthStatus {
        let (OfMember(status) | OfService(status)) = self;
        status
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OfMember(status) => write!(f, "{status}"),
            OfService(status) => write!(f, "service-{status}"),
        }
    }
}

/// A member with all that is wrong with it.
pub(in crate::commands) struct State<'a> {
    pub(super) member: &'a Member,
    pub(super) condition: Option<&'a Condition>,
    /// The failing checks and the drains.
    pub(super) items: &'a [HealthItem],
}

impl State<'_> {
    fn problems(&self) -> impl Iterator<Item = Problem> {
        let is_alive = self.member.status() == Status::Alive;
        let is_unreachable = self.condition.is_some_and(|condition| condition.is_unreachable);

        let all = is_unreachable
            .then_some(OfMember(Unreachable))
            .into_iter()
            .chain(self.items.iter().map(Problem::of));
        all.filter(move |_| is_alive)
    }

    /// The problem that replaces `alive`.
    pub(super) fn problem(&self) -> Option<Problem> {
        PROBLEMS.into_iter().chain(self.problems()).find(|&problem| self.problems().any(|own| own == problem))
    }

    /// The word in the column of the status.
    pub(in crate::commands) fn word(&self) -> String {
        self.problem().map_or_else(|| self.member.status.to_string(), |problem| problem.to_string())
    }

    /// What the word stands for. `None` if the status of the member is unknown.
    pub(super) fn health(&self) -> Option<HealthStatus> {
        match self.member.status() {
            Status::None => None,
            Status::Alive => Some(self.problem().map_or(Passing, Problem::status)),
            gone => Verdict::of_status(gone).problems().next(),
        }
    }

    pub(super) fn style(&self) -> Style {
        self.health().map_or(Style::Plain, |health| Style::of(Some(health)))
    }

    /// Whether a word of a filter selects the member. `failing` and `drained` include the services.
    pub(super) fn matches(&self, word: &str) -> bool {
        let is_named = |problem: Problem| problem.status().as_str() == word || problem.to_string() == word;
        self.member.status == word || self.problems().any(is_named)
    }

    /// Why the member is in its state. Empty if all is well, or if the word has it all.
    pub(super) fn reason(&self) -> String {
        if let Some(condition) = self.condition {
            return condition.reason.to_string();
        }

        let texts: Vec<_> = self.items.iter().filter_map(item_text).collect();
        match &texts[..] {
            [] => String::new(),
            [only] => shortened(only),
            [first, others @ ..] => format!("{} (and {} more)", shortened(first), others.len()),
        }
    }
}

fn item_text(item: &HealthItem) -> Option<String> {
    let subject = match (&item.service_id, &item.check) {
        (None, None) => return (!item.reason.is_empty()).then(|| item.reason.clone()),
        (None, Some(check)) => format!("check '{check}' fails"),
        (Some(service), None) => format!("service '{service}' is {}", item.status),
        (Some(service), Some(_)) => format!("service '{service}' fails"),
    };
    Some(if item.reason.is_empty() { subject } else { format!("{subject}: {}", item.reason) })
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(REASON_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
