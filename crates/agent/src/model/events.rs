//! Event filters, for event handlers and event streams, and the JSON form of events.

use base64ct::{Base64, Encoding};
use serde::Serialize;
use serfdom::Event;
use serfdom_client::message::EventRecord;
use utoipa::ToSchema;

use super::members::MemberDocument;
use crate::support::text::lossy;

/// The event types, as written in filters. `*` selects all events.
pub const KINDS: [&str; 8] =
    ["*", "member-join", "member-leave", "member-failed", "member-update", "member-reap", "user", "query"];

/// The type of the event for changes of shared values. Only event handlers receive it, and `*` does not select it.
pub(crate) const VALUES_KIND: &str = "kv";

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
    pub(crate) fn is_for_values(&self) -> bool {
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
    pub(crate) fn admits(&self, kind: &str, name: &str) -> bool {
        let admits_name = self.name.is_empty() || self.name == name;
        self.kind == "*" || (self.kind == kind && admits_name)
    }

    /// Returns the type of an event if it passes one of the filters.
    pub(crate) fn admitted_kind(filters: &[Self], event: &Event) -> Option<&'static str> {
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

/// An event in JSON, for event handlers, the HTTP API and `serf monitor`.
#[derive(Debug, Serialize, ToSchema)]
// openapi-python-client cannot read a reference in a flattened variant, so the payloads are inline.
#[schema(as = Event)]
#[serde(untagged)]
pub enum EventDocument {
    /// Members joined, left, failed, changed or were removed.
    Members {
        /// `member-join`, `member-leave`, `member-failed`, `member-update` or `member-reap`.
        event: String,
        /// The members in their state right after the change.
        members: Vec<MemberDocument>,
    },
    /// A user event.
    User {
        /// `user`.
        event: String,
        /// The name of the event.
        name: String,
        /// The Lamport time of the event.
        ltime: u64,
        /// Whether only the latest event of this name matters.
        coalesce: bool,
        /// The payload.
        #[serde(flatten)]
        #[schema(inline)]
        payload: Payload,
    },
    /// A query.
    Query {
        /// `query`.
        event: String,
        /// The name of the query.
        name: String,
        /// The Lamport time of the query.
        ltime: u64,
        /// The name of the node that sent the query. `serf monitor` does not receive it.
        #[serde(skip_serializing_if = "Option::is_none")]
        source: Option<String>,
        /// The payload.
        #[serde(flatten)]
        #[schema(inline)]
        payload: Payload,
    },
}

impl EventDocument {
    /// Converts an event of the node. Returns `None` for an event that clients do not receive.
    pub(crate) fn of(event: &Event) -> Option<Self> {
        match event {
            Event::Member(event) => Some(Self::Members {
                event: event.kind.as_str().to_owned(),
                members: event.members.iter().map(MemberDocument::of_member).collect(),
            }),
            Event::User(event) => Some(Self::User {
                event: "user".to_owned(),
                name: lossy(event.name.as_bytes()),
                ltime: event.ltime,
                coalesce: event.coalesce,
                payload: Payload::of(&event.payload),
            }),
            Event::Query(query) => Some(Self::Query {
                event: "query".to_owned(),
                name: lossy(query.name.as_bytes()),
                ltime: query.ltime,
                source: Some(query.source.to_string()),
                payload: Payload::of(&query.payload),
            }),
            _ => None,
        }
    }
}

impl From<&EventRecord> for EventDocument {
    fn from(record: &EventRecord) -> Self {
        match record {
            EventRecord::Members(record) => Self::Members {
                event: record.event.to_string(),
                members: record.members.iter().map(MemberDocument::of).collect(),
            },
            EventRecord::User(record) => Self::User {
                event: record.event.to_string(),
                name: record.name.to_string(),
                ltime: record.ltime,
                coalesce: record.coalesce,
                payload: Payload::of(record.payload.as_deref().unwrap_or_default()),
            },
            EventRecord::Query(record) => Self::Query {
                event: record.event.to_string(),
                name: record.name.to_string(),
                ltime: record.ltime,
                source: None,
                payload: Payload::of(record.payload.as_deref().unwrap_or_default()),
            },
        }
    }
}

/// A payload in JSON, as text and as base64. Text is easier to use in a shell, but cannot carry all bytes: it
/// is `null` if the payload is not UTF-8.
#[derive(Debug, Serialize, ToSchema)]
pub struct Payload {
    /// The payload as text. `null` if it is not UTF-8.
    payload: Option<String>,
    /// The payload in standard base64, always complete.
    payload_base64: String,
}

impl Payload {
    /// Converts a payload to its JSON form.
    #[must_use]
    pub fn of(payload: &[u8]) -> Self {
        let text = str::from_utf8(payload).ok().map(str::to_owned);
        Self { payload: text, payload_base64: Base64::encode_string(payload) }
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
