//! Event filters, for event handlers and event streams, and the JSON form of events.

use std::sync::Arc;
use std::time::Duration;

use base64ct::{Base64, Encoding};
use serde::Serialize;
use serfdom::Event;
use serfdom_client::message::{EventRecord, MemberEventRecord, QueryEventRecord, UserEventRecord};
use utoipa::ToSchema;

use crate::api::rpc::service::member_record;
use crate::model::members::MemberDocument;
use crate::support::text::nearest;
use crate::tasks::event_handlers::conditions::Conditions;

/// The event types, as written in filters. `*` selects all events.
pub const KINDS: [&str; 8] =
    ["*", "member-join", "member-leave", "member-failed", "member-update", "member-reap", "user", "query"];

/// A filter for events, by type and optionally by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventFilter {
    /// One of [`KINDS`].
    pub kind: &'static str,
    /// The name of a user event or query. Empty if any name passes.
    pub name: String,
}

impl EventFilter {
    /// Parses filters that are separated by commas. An empty text selects all events. The error is an invalid filter.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, &str> {
        if text.is_empty() { "*" } else { text }.split(',').map(Self::parse).collect()
    }

    fn parse(text: &str) -> Result<Self, &str> {
        let named = text.split_once(':').filter(|(kind, _)| matches!(*kind, "user" | "query"));
        let (kind, name) = named.unwrap_or((text, ""));
        Ok(Self { kind: KINDS.into_iter().find(|known| *known == kind).ok_or(text)?, name: name.to_owned() })
    }

    /// Whether an event of this type and name passes the filter. Only user events and queries have names.
    pub(crate) fn admits(&self, kind: &str, name: &str) -> bool {
        self.kind == "*" || self.kind == kind && (self.name.is_empty() || self.name == name)
    }

    /// Returns the type of an event if it passes one of the filters.
    pub(crate) fn admitted_kind(filters: &[Self], event: &Event) -> Option<&'static str> {
        let (kind, name) = match event {
            Event::Member(e) => (e.kind.as_str(), String::new()),
            Event::User(e) => ("user", e.name.to_string()),
            Event::Query(e) => ("query", e.name.to_string()),
            _ => return None,
        };
        filters.iter().any(|filter| filter.admits(kind, &name)).then_some(kind)
    }
}

/// A command to run for events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventHandler {
    /// The events that run the command.
    pub filter: EventFilter,
    /// The command, for the shell. Handlers with the same command run one after another, even with different filters.
    pub script: Arc<str>,
    pub(crate) conditions: Conditions,
}

/// The error for a handler whose filter has an unknown event type.
#[derive(Debug, thiserror::Error)]
#[error("Event '{filter}' invoking '{script}'")]
pub struct InvalidHandler {
    filter: String,
    script: String,
}

impl InvalidHandler {
    /// Returns a hint for correcting the handler.
    pub(crate) fn hint(&self) -> String {
        let (kinds, written) = (&KINDS[1..], self.filter.split(':').next().unwrap_or_default().trim());
        let Some(kind) = nearest(written, kinds.iter().copied()) else {
            let note = "a command that contains '=' needs a filter first, as in '*=COMMAND'";
            return format!("events are '*' and {}; {note}", kinds.join(", "));
        };
        if written == kind {
            format!("an event filter has no spaces, and only 'user' and 'query' take ':NAME'; write '{kind}'")
        } else {
            format!("did you mean '{kind}'?")
        }
    }
}

impl EventHandler {
    /// Parses `[FILTER[,FILTER...]=]SCRIPT` into one handler per filter.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, InvalidHandler> {
        // Text before the first equals sign is always a filter, even if it was meant as part of the script.
        let (filters, script) = text.split_once('=').unwrap_or(("", text));
        Self::for_filters(filters, script, &Conditions::default())
    }

    pub(crate) fn for_filters(
        filters: &str,
        script: &str,
        conditions: &Conditions,
    ) -> Result<Vec<Self>, InvalidHandler> {
        let invalid = |filter: &str| InvalidHandler { filter: filter.into(), script: script.into() };
        let handler = |filter| Self { filter, script: script.into(), conditions: conditions.clone() };
        Ok(EventFilter::parse_list(filters).map_err(invalid)?.into_iter().map(handler).collect())
    }
}

/// The event handlers of an agent, and how they run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventHandlers {
    /// The handlers, in the order in which they run for an event.
    pub list: Vec<EventHandler>,
    /// How long other handlers wait for a running one before they run in parallel with it. Zero: they do not wait.
    pub patience: Duration,
    /// How long a handler may run before it is killed, with all processes that it started. `None`: no limit.
    pub timeout: Option<Duration>,
    /// Whether handlers receive events on standard input as JSON instead of text.
    pub json: bool,
}

/// An event in JSON, for event handlers, the HTTP API and `serf monitor`.
#[derive(Debug, Serialize, ToSchema)]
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
        payload: Payload,
    },
}

impl EventDocument {
    /// Converts an event of the node. Returns `None` for an event that clients do not receive.
    pub(crate) fn of(event: &Event) -> Option<Self> {
        let mut document = Self::from(&event_record(event)?);
        if let (Self::Query { source, .. }, Event::Query(query)) = (&mut document, event) {
            *source = Some(query.source.to_string());
        }
        Some(document)
    }
}

impl From<&EventRecord> for EventDocument {
    fn from(record: &EventRecord) -> Self {
        let of = |payload: &Option<Vec<u8>>| Payload::of(payload.as_deref().unwrap_or_default());
        match record {
            EventRecord::Members(e) => Self::Members {
                event: e.event.to_string(),
                members: e.members.iter().map(MemberDocument::of).collect(),
            },
            EventRecord::User(e) => {
                let (event, name) = (e.event.to_string(), e.name.to_string());
                Self::User { event, name, ltime: e.ltime, coalesce: e.coalesce, payload: of(&e.payload) }
            }
            EventRecord::Query(e) => {
                let (event, name) = (e.event.to_string(), e.name.to_string());
                Self::Query { event, name, ltime: e.ltime, source: None, payload: of(&e.payload) }
            }
        }
    }
}

/// Converts an event of the node to the record that RPC clients receive. A query has the ID 0. Returns `None` for
/// an event that clients do not receive.
pub(crate) fn event_record(event: &Event) -> Option<EventRecord> {
    let payload = |payload: &[u8]| Some(payload.to_vec()).filter(|payload| !payload.is_empty());
    Some(match event {
        Event::Member(e) => EventRecord::Members(MemberEventRecord {
            event: e.kind.as_str().into(),
            members: e.members.iter().map(member_record).collect(),
        }),
        Event::User(e) => {
            let (event, name, payload) = ("user".into(), e.name.as_bytes().into(), payload(&e.payload));
            EventRecord::User(UserEventRecord { event, ltime: e.ltime, name, payload, coalesce: e.coalesce })
        }
        Event::Query(e) => {
            let (event, name, payload) = ("query".into(), e.name.as_bytes().into(), payload(&e.payload));
            EventRecord::Query(QueryEventRecord { event, id: 0, ltime: e.ltime, name, payload })
        }
        _ => return None,
    })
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

    #[test]
    fn invalid_handler_error_has_a_hint() {
        for (text, message, hint) in [
            ("FOO=bar ./x", "Event 'FOO' invoking 'bar ./x'", "as in '*=COMMAND'"),
            ("member-join,=x", "Event '' invoking 'x'", "events are '*' and member-join, "),
            ("member-joined=x", "Event 'member-joined' invoking 'x'", "did you mean 'member-join'?"),
            ("user, query=x", "Event ' query' invoking 'x'", "write 'query'"),
            ("member-join:x=y=z", "Event 'member-join:x' invoking 'y=z'", "only 'user' and 'query' take"),
            ("member-jion=x", "Event 'member-jion' invoking 'x'", "did you mean 'member-join'?"),
            ("Query:load=x", "Event 'Query:load' invoking 'x'", "did you mean 'query'?"),
        ] {
            let error = EventHandler::parse_list(text).expect_err(text);
            assert_eq!(error.to_string(), message);
            assert!(error.hint().contains(hint), "{text}: {}", error.hint());
        }
    }
}
