//! Describes an action in words.

use std::time::Duration;

use serfdom_proto::text::{go_duration, list};

use super::action::{Action, TARGETS_MAX};
use super::entry::{Change, Topic};

impl Action {
    /// The description that the action's entry shows as its reason.
    pub fn phrase(&self, change: Change, topic: Topic) -> String {
        let phrase = match change {
            Change::Query | Change::Event => self.message_phrase(change, topic),
            Change::ValuesChanged => self.keys.to_string(),
            _ => self.text.clone(),
        };

        let span = go_duration(Duration::from_secs(self.span().as_secs().max(1)));
        let count = self.repeats.saturating_add(1);
        match self.repeats {
            0 if self.span().as_secs() == 0 => phrase,
            0 => format!("{phrase} over {span}"),
            _ if self.is_busy => format!("{phrase} (the latest of {count} in {span})"),
            _ => format!("{phrase} ({count} times in {span})"),
        }
    }

    fn message_phrase(&self, change: Change, topic: Topic) -> String {
        let verb = if topic == Topic::Observed { "received" } else { "sent" };
        let Some(name) = &self.name else {
            let kind = if change == Change::Query { "a query" } else { "an event" };
            return format!("{verb} {kind} with one of many names");
        };

        let mut phrase = format!("{verb} the {} '{name}'", change.as_str());
        if let Some(payload) = &self.payload {
            phrase += &format!(" with {payload}");
        }
        if !self.targets.is_empty() {
            let others = (self.targets.len() > TARGETS_MAX).then_some("others");
            let named = self.targets.iter().take(TARGETS_MAX).map(String::as_str);
            phrase += &format!(" to {}", list(named.chain(others)));
        } else if !self.text.is_empty() {
            phrase += &format!(" to the members with {}", self.text);
        }
        phrase
    }
}
