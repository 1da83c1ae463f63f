//! The entries as JSON, for `history.log` and for the handover of `serf restart`.

use std::borrow::Cow;
use std::time::{Duration, UNIX_EPOCH};

use chrono::{DateTime, SecondsFormat, Utc};
use serde::{Deserialize, Serialize};
use serfdom::Name;
use serfdom_discovery::history::action::Action;
use serfdom_discovery::history::entry::{
    Change, Entry, Subject, Topic, shortened, shortened_error, shortened_reason,
};
use serfdom_discovery::history::queue::Queues;

use super::departures;

/// The history that an agent passes to its successor.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct HandedHistory {
    entries: Vec<StoredEntry>,
    dropped: u64,
    origin: u64,
}

impl HandedHistory {
    pub(super) fn of(queues: &Queues) -> Self {
        Self {
            entries: queues.entries().map(StoredEntry::of).collect(),
            dropped: queues.dropped(),
            origin: queues.origin,
        }
    }

    /// `None` if it has no entry that this version can read.
    pub(super) fn into_queues(self) -> Option<Queues> {
        let mut queues = Queues::with_dropped(self.dropped);
        queues.origin = self.origin;
        for entry in self.entries.into_iter().filter_map(StoredEntry::into_entry) {
            queues.restore(entry);
        }

        let has_entries = queues.entries().next().is_some();
        has_entries.then_some(queues)
    }
}

/// The fields of an [`Entry`].
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct StoredEntry {
    position: i64,
    /// In the format of RFC 3339.
    time: String,
    node: Option<StoredName>,
    change: Option<Word<Change>>,
    topic: Option<Word<Topic>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<StoredName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_id: Option<StoredName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    check: Option<StoredName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    site: Option<StoredName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reporter: Option<StoredName>,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    local_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    duration_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<Box<Action>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    services: Vec<String>,
}

impl StoredEntry {
    pub(super) fn of(entry: &Entry) -> Self {
        Self {
            position: entry.position,
            time: DateTime::<Utc>::from(entry.time).to_rfc3339_opts(SecondsFormat::Millis, true),
            node: Some(StoredName::of(&entry.subject.node)),
            change: Some(Word::Known(entry.change)),
            topic: Some(Word::Known(entry.topic)),
            service: entry.service.as_ref().map(StoredName::of),
            service_id: entry.subject.service_id.as_ref().map(StoredName::of),
            check: entry.subject.check.as_ref().map(StoredName::of),
            site: entry.subject.site.as_ref().map(StoredName::of),
            cause: entry.cause.as_deref().map(str::to_owned),
            reporter: entry.reporter.as_ref().map(StoredName::of),
            reason: entry.reason.to_string(),
            error: entry.error.clone(),
            local_error: entry.local_error.clone(),
            duration_ms: entry.duration.map(|duration| duration.as_millis() as u64),
            members: entry.members,
            token: entry.token.clone(),
            action: entry.action.clone(),
            services: entry.services.clone(),
        }
    }

    /// Whether this version has its change and its topic.
    pub(super) fn is_known(&self) -> bool {
        matches!((&self.change, &self.topic), (Some(Word::Known(_)), Some(Word::Known(_))))
    }

    /// `None` without a node or a valid time, and for a change or topic of a later version.
    pub(super) fn into_entry(self) -> Option<Entry> {
        let (Some(Word::Known(change)), Some(Word::Known(topic))) = (self.change, self.topic) else {
            return None;
        };
        let millis = u64::try_from(DateTime::parse_from_rfc3339(&self.time).ok()?.timestamp_millis()).ok()?;
        let subject = Subject {
            node: self.node?.into_name(),
            service_id: self.service_id.map(StoredName::into_name),
            check: self.check.map(StoredName::into_name),
            site: self.site.map(StoredName::into_name),
            series: None,
        };

        let entry = Entry {
            position: self.position,
            time: UNIX_EPOCH.checked_add(Duration::from_millis(millis))?,
            subject,
            change,
            topic,
            cause: self.cause.as_deref().map(shortened_reason).map(Cow::Owned),
            reporter: self.reporter.map(StoredName::into_name),
            reason: shortened_reason(&self.reason).into(),
            service: self.service.map(StoredName::into_name),
            error: self.error.as_deref().map(shortened_error),
            local_error: self.local_error.as_deref().map(shortened_error),
            duration: self.duration_ms.map(Duration::from_millis),
            members: self.members,
            token: self.token.as_deref().map(shortened_reason),
            action: None,
            services: departures::limited(self.services),
            is_written: false,
        };
        Some(match self.action {
            Some(action) => entry.with_action(*action),
            None => entry,
        })
    }
}

/// A word of this version or of a later one.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(untagged)]
enum Word<T> {
    Known(T),
    Unknown(String),
}

/// A name as text, or as a list of bytes if it is not UTF-8.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub(super) enum StoredName {
    Text(String),
    Bytes(Vec<u8>),
}

impl StoredName {
    pub(super) fn of(name: &Name) -> Self {
        match name.as_str() {
            Some(text) => Self::Text(text.to_owned()),
            None => Self::Bytes(name.as_bytes().to_vec()),
        }
    }

    /// The name, [`shortened`].
    pub(super) fn into_name(self) -> Name {
        match self {
            Self::Text(text) => shortened(&Name::from(text)),
            Self::Bytes(bytes) => shortened(&Name::from(bytes.as_slice())),
        }
    }
}
