//! Event filters, for event handlers and event streams.

use serfdom::Event;

/// The event types, as written in filters. `*` selects all events.
pub const KINDS: [&str; 8] =
    ["*", "member-join", "member-leave", "member-failed", "member-update", "member-reap", "user", "query"];

/// The type of the event for changes of shared values. Only event handlers receive it, and `*` does not select it.
pub const VALUES_KIND: &str = "kv";

/// A filter for events, by type and optionally by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventFilter {
    /// One of [`KINDS`]. The filter of an event handler may also have `kv`.
    pub kind: &'static str,
    /// The name of a user event or query, or the prefix of the keys for `kv`. Empty if any passes.
    pub name: String,
}

impl EventFilter {
    /// Parses filters that are separated by commas. An empty text selects all events.
    ///
    /// # Errors
    ///
    /// The first filter that has an unknown event type.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, &str> {
        let text = if text.is_empty() { "*" } else { text };
        text.split(',').map(Self::parse).collect()
    }

    /// Like [`Self::parse_list`], but also accepts `kv` and `kv:PREFIX`.
    pub(crate) fn parse_for_handler(text: &str) -> Result<Vec<Self>, &str> {
        let text = if text.is_empty() { "*" } else { text };
        let filters = text.split(',').map(|filter| match filter.split_once(':').unwrap_or((filter, "")) {
            (VALUES_KIND, prefix) => Ok(Self { kind: VALUES_KIND, name: prefix.to_owned() }),
            _ => Self::parse(filter),
        });
        filters.collect()
    }

    /// Whether the filter selects changes of shared values.
    #[doc(hidden)]
    pub fn is_for_values(&self) -> bool {
        self.kind == VALUES_KIND
    }

    fn parse(text: &str) -> Result<Self, &str> {
        let (written, name) = match text.split_once(':') {
            Some((kind @ ("user" | "query"), name)) => (kind, name),
            _ => (text, ""),
        };

        let kind = KINDS.into_iter().find(|known| *known == written).ok_or(text)?;
        Ok(Self { kind, name: name.to_owned() })
    }

    /// Whether an event of this type and name passes the filter. Only user events and queries have names.
    #[doc(hidden)]
    pub fn admits(&self, kind: &str, name: &str) -> bool {
        let admits_name = self.name.is_empty() || self.name == name;
        self.kind == "*" || (self.kind == kind && admits_name)
    }

    /// Returns the type of an event if it passes one of the filters.
    #[doc(hidden)]
    pub fn admitted_kind(filters: &[Self], event: &Event) -> Option<&'static str> {
        let (kind, name) = match event {
            Event::Member(event) => (event.kind.as_str(), String::new()),
            Event::User(event) => ("user", event.name.to_string()),
            Event::Query(query) => ("query", query.name.to_string()),
            _ => return None,
        };

        let is_admitted = filters.iter().any(|filter| filter.admits(kind, &name));
        is_admitted.then_some(kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_admit_by_type_and_name() {
        for (filter, kind, name, admits) in [
            ("*", "member-join", "", true),
            ("*", "query", "load", true),
            ("user", "user", "deploy", true),
            ("user:deploy", "user", "deploy", true),
            ("user:deploy", "user", "load", false),
            ("user:deploy", "query", "deploy", false),
            ("query", "query", "load", true),
            ("query:load", "query", "uptime", false),
            ("member-join", "member-join", "", true),
            ("member-join", "member-leave", "", false),
        ] {
            let filter = EventFilter::parse(filter).expect("valid");
            assert_eq!(filter.admits(kind, name), admits, "{filter:?} {kind} {name}");
        }
    }
}
