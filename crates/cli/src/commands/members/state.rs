//! The state of a member on a terminal: its status, or the first thing that is wrong with a live member.

use serfdom_client::message::{Condition, Member};
use serfdom_client::remote::health::HealthItem;

use crate::table::Style;

/// The statuses, which the agent's filter and scripts see.
pub(super) const STATUSES: [&str; 4] = ["alive", "leaving", "left", "failed"];
/// The states that replace `alive`. The first one that applies counts.
pub(super) const PROBLEMS: [&str; 5] =
    ["unreachable", "drained", "failing", "service-failing", "service-drained"];

/// Maximum length of a reason in characters, so that the tags stay on the screen. `serf checks` has the whole text.
const REASON_MAX: usize = 72;

/// A member with all that is wrong with it.
pub(super) struct State<'a> {
    pub(super) member: &'a Member,
    pub(super) condition: Option<&'a Condition>,
    /// The failing checks and the drains.
    pub(super) items: &'a [HealthItem],
}

impl State<'_> {
    /// The first of [`PROBLEMS`] that applies.
    pub(super) fn problem(&self) -> Option<&'static str> {
        PROBLEMS.into_iter().find(|problem| self.has(problem))
    }

    /// The word in the column of the status.
    pub(super) fn word(&self) -> String {
        self.problem().map_or_else(|| self.member.status.to_string(), str::to_owned)
    }

    /// Whether a word of a filter selects the member. `failing` and `drained` include the services.
    pub(super) fn matches(&self, word: &str) -> bool {
        self.member.status == word || self.has(word) || self.has(&format!("service-{word}"))
    }

    fn has(&self, problem: &str) -> bool {
        let is_unreachable = problem == "unreachable" && self.condition.is_some_and(|it| it.is_unreachable);
        self.member.status == "alive"
            && (is_unreachable || self.items.iter().any(|item| problem_of(item) == problem))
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

fn problem_of(item: &HealthItem) -> &'static str {
    match (item.service.is_some(), item.is_drain()) {
        (false, true) => "drained",
        (false, false) => "failing",
        (true, true) => "service-drained",
        (true, false) => "service-failing",
    }
}

fn item_text(item: &HealthItem) -> Option<String> {
    let subject = match (&item.service_id, &item.check) {
        (None, None) => return (!item.reason.is_empty()).then(|| item.reason.clone()),
        (None, Some(check)) => format!("check '{check}' fails"),
        (Some(service), None) => format!("service '{service}' is drained"),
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

pub(super) fn style_of(word: &str) -> Style {
    match word {
        "alive" => Style::Green,
        "unreachable" | "leaving" | "drained" | "service-drained" => Style::Yellow,
        "left" => Style::Dim,
        "failed" | "failing" | "service-failing" => Style::Red,
        _ => Style::Plain,
    }
}
