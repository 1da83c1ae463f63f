//! What operators and programs have done: queries, events, weights, reloads, roles and writes of values.

pub mod keys;

use std::ops::Not;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serfdom_proto::swim::Name;
use serfdom_proto::text::quote;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::keys::KeySummary;
use super::texts::{shortened, shortened_reason};
use crate::service::Service;

/// An entry names this many recipients of a query. It keeps one more, to tell that there are others.
pub(super) const TARGETS_MAX: usize = 5;
/// An entry keeps this many bytes of a payload, which is enough for a version or a commit.
const PAYLOAD_MAX: usize = 64;

/// One action, or a series of them. It is stored and announced, so a release only adds fields.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Action {
    /// What the actions of a series share, such as the name of a query. `None` for a flood of different names.
    pub name: Option<String>,
    /// The time of the first action by its sender's clock, in microseconds since 1970. It identifies the series.
    pub first: u64,
    /// The time of the latest action, in the same unit.
    pub last: u64,
    /// The number of actions after the first.
    pub repeats: u64,
    /// A hash of the name and the content, to recognize a repeated action.
    pub fingerprint: u32,
    /// Whether the sender acts so often that this series also absorbs actions that differ.
    #[serde(rename = "busy", skip_serializing_if = "Not::not")]
    pub is_busy: bool,
    /// The member on which the action was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sender: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// A phrase for operators. For a query, only its tag filters.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub text: String,
    /// The first members that a query has named.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<String>,
    /// The start of the payload, quoted. It is never announced, so only the sender and the recipients have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
    /// The name of the service whose weight has changed. `name` is its ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    #[serde(skip_serializing_if = "KeySummary::is_empty")]
    pub keys: KeySummary,
}

impl Action {
    /// An action without a time. It gets one when it is recorded.
    pub fn new(name: &str, text: String) -> Self {
        let fingerprint = fingerprint(name.as_bytes(), text.as_bytes());
        Self { name: Some(name.to_owned()), text, fingerprint, ..Self::default() }
    }

    /// A query or a user event.
    pub fn of_message(name: &Name, payload: &[u8]) -> Self {
        let (start, rest) = payload.split_at(payload.len().min(PAYLOAD_MAX));
        Self {
            name: Some(name.to_string()),
            fingerprint: fingerprint(name.as_bytes(), payload),
            payload: (!start.is_empty()).then(|| quote(start) + if rest.is_empty() { "" } else { "..." }),
            ..Self::default()
        }
    }

    pub fn of_weight(before: u16, service: &Service) -> Self {
        let weight = service.listed_weight();
        Self {
            service: Some(service.name.to_string()),
            // The hash leaves out the old weight, because an observer may have missed it.
            fingerprint: fingerprint(service.id.as_bytes(), &weight.to_be_bytes()),
            ..Self::new(&service.id, format!("changed the weight from {before} to {weight}"))
        }
    }

    /// Applies the limits to all texts and lists.
    pub fn limit(&mut self) {
        self.targets.truncate(TARGETS_MAX + 1);
        self.targets.shrink_to_fit();
        self.keys.limit();
        self.text = shortened_reason(&self.text);
        self.payload = self.payload.as_deref().map(shortened_reason);

        let names = [&mut self.name, &mut self.sender, &mut self.token, &mut self.service];
        for name in names.into_iter().flatten().chain(&mut self.targets) {
            *name = shortened(&name.as_str().into()).to_string();
        }
    }

    /// The time from the first action to the latest.
    pub fn span(&self) -> Duration {
        Duration::from_micros(self.last.saturating_sub(self.first))
    }
}

/// A time in the unit of [`Action::first`].
pub fn micros(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

fn fingerprint(name: &[u8], content: &[u8]) -> u32 {
    xxh3_64_with_seed(content, xxh3_64(name)) as u32
}
