//! The JSON form of events.

use base64ct::{Base64, Encoding};
use serde::Serialize;
use serfdom::Event;
use serfdom_client::message::EventRecord;
use serfdom_support::text::lossy;
use utoipa::ToSchema;

use crate::model::members::MemberDocument;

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
    #[doc(hidden)]
    pub fn of(event: &Event) -> Option<Self> {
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
