//! What an agent announces in its member state. `src/README.md` describes the format.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serfdom::MemberState;

use super::details::Details;
use super::{CheckResult, CheckStatus, InvalidService, Service, Strictness};
use crate::model::names::stable_hash;
use crate::support::text::{logged_name, printable};

/// The key of a service is this prefix and its ID.
const SERVICE_PREFIX: &str = "serfdom:service:";
/// The key of the checks of the node.
pub(super) const CHECKS_KEY: &str = "serfdom:checks";
/// The key of the reason why the node is drained.
const DRAIN_KEY: &str = "serfdom:drain";
/// Maximum length of the error of a check in bytes. With it, most services still fit into one datagram.
pub(crate) const ERROR_MAX: usize = 256;
/// Maximum length of the reason of a drain, in bytes. A text of 200 bytes fits with the host name of its sender.
pub(crate) const DRAIN_REASON_MAX: usize = 512;

/// Changed records by key. `None` removes one.
pub(crate) type Records = BTreeMap<String, Option<Vec<u8>>>;
/// What is wrong with each record that a reader leaves out, by key.
pub(crate) type Problems = BTreeMap<String, String>;

/// The services of a member, and the results of the checks of its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Announcement {
    /// Sorted by ID.
    pub(crate) services: Vec<Arc<Service>>,
    pub(crate) node_checks: Vec<CheckResult>,
    /// Why the node is drained. It may be empty.
    pub(crate) drain_reason: String,
}

/// Why a record of a member is left out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    #[error("service '{}' is ignored: {source}", logged_name(.id.as_bytes()))]
    Service { id: String, source: InvalidRecord },
    #[error("the results of its checks are malformed")]
    Checks,
    #[error("the reason of its drain is malformed")]
    Drain,
}

/// Why the record of a member's service is left out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidRecord {
    #[error("{}", shortened(.0))]
    Malformed(serde_json::Error),
    #[error("its record has another ID")]
    OtherId,
    #[error(transparent)]
    Service(#[from] InvalidService),
}

impl Announcement {
    /// Reads the state of a member. It leaves out invalid records.
    pub(crate) fn decode(state: &MemberState) -> Self {
        let mut announcement = Self::default();
        announcement.follow(&MemberState::default(), state, &mut Problems::new());
        announcement
    }

    /// Reads only the records that differ between two states: as they were, and as they are.
    pub(crate) fn decode_changes(before: &MemberState, after: &MemberState) -> [Self; 2] {
        let (mut old, mut new) = (Self::default(), Self::default());
        for (key, record) in changed_records(before, after) {
            let _ = old.apply(key, record_of(before, key));
            let _ = new.apply(key, record);
        }
        [old, new]
    }

    /// Reads a state without its services.
    pub(crate) fn decode_node(state: &MemberState) -> Self {
        let mut announcement = Self::default();
        for key in [CHECKS_KEY, DRAIN_KEY] {
            let _ = announcement.apply(key, record_of(state, key));
        }
        announcement
    }

    /// Turns the announcement and the problems of one state into those of a later one. Other services stay shared.
    pub(crate) fn follow(&mut self, before: &MemberState, after: &MemberState, problems: &mut Problems) {
        for (key, record) in changed_records(before, after) {
            match self.apply(key, record) {
                Ok(()) => problems.remove(key),
                Err(problem) => problems.insert(key.to_owned(), problem.to_string()),
            };
        }
    }

    /// An invalid record has the effect of a missing one.
    pub(crate) fn apply(&mut self, key: &str, record: Option<&[u8]>) -> Result<(), Problem> {
        if let Some(id) = key.strip_prefix(SERVICE_PREFIX) {
            self.apply_service(id, record).map_err(|source| Problem::Service { id: id.to_owned(), source })
        } else if key == CHECKS_KEY {
            decode_into(&mut self.node_checks, record).map_err(|_| Problem::Checks)
        } else if key == DRAIN_KEY {
            decode_into(&mut self.drain_reason, record).map_err(|_| Problem::Drain)
        } else {
            Ok(())
        }
    }

    fn apply_service(&mut self, id: &str, record: Option<&[u8]>) -> Result<(), InvalidRecord> {
        let position = self.services.partition_point(|service| service.id.as_str() < id);
        if self.services.get(position).is_some_and(|service| service.id == id) {
            self.services.remove(position);
        }

        if let Some(record) = record {
            self.services.insert(position, Arc::new(decode_service(id, record)?));
        }
        Ok(())
    }

    /// The part of the announcement that decides which instances are available.
    pub(crate) fn without_errors(mut self) -> Self {
        clear_errors(&mut self.node_checks);
        for service in &mut self.services {
            if service.checks.iter().any(|check| !check.error.is_empty()) {
                clear_errors(&mut Arc::make_mut(service).checks);
            }
        }
        self
    }
}

/// The key and the record of a service. Its errors are shortened.
pub(crate) fn service_record(id: &str, service: Option<Service>) -> (String, Option<Vec<u8>>) {
    let encode = |mut service: Service| {
        shorten_errors(&mut service.checks);
        json(&service)
    };
    (service_key(id), service.map(encode))
}

pub(crate) fn service_key(id: &str) -> String {
    format!("{SERVICE_PREFIX}{id}")
}

/// The key and the record of the node's checks. Without services it exists only while one fails, so the node has no
/// state at rest.
pub(crate) fn checks_record(mut checks: Vec<CheckResult>, has_services: bool) -> (String, Option<Vec<u8>>) {
    shorten_errors(&mut checks);
    let has_checks = !checks.is_empty() && (has_services || checks.iter().any(|check| check.is_failing));

    (CHECKS_KEY.to_owned(), has_checks.then(|| json(&checks)))
}

/// The records of the node.
pub(crate) fn node_records(checks: Vec<CheckResult>, drain_reason: &str, has_services: bool) -> Records {
    Records::from([
        checks_record(checks, has_services),
        (DRAIN_KEY.to_owned(), (!drain_reason.is_empty()).then(|| json(&drain_reason))),
    ])
}

/// A record without errors and reasons. `None` if nothing is left.
pub(super) fn without_texts(key: &str, record: &[u8]) -> Option<Vec<u8>> {
    if key == CHECKS_KEY {
        let mut checks: Vec<CheckResult> = serde_json::from_slice(record).ok()?;
        clear_errors(&mut checks);
        return Some(json(&checks));
    }

    let mut service: Service = serde_json::from_slice(record).ok()?;
    clear_errors(&mut service.checks);
    if let Some(details) = &mut service.details {
        details.drain_reason.clear();
        // The fields `weight` and `drained` have its effect.
        details.weight_override = None;
    }
    service.details.take_if(|details| **details == Details::default());
    Some(json(&service))
}

/// Whether a key of the member state is one of the agent. A program that embeds the agent may set others.
pub(super) fn is_record(key: &str) -> bool {
    key.starts_with(SERVICE_PREFIX) || key == CHECKS_KEY || key == DRAIN_KEY
}

/// The further part that has the record of a key. All versions must agree on it.
pub(crate) fn part_of(key: &str) -> u8 {
    1 + (stable_hash(&[key.as_bytes()]) % 255) as u8
}

fn record_of<'a>(state: &'a MemberState, key: &str) -> Option<&'a [u8]> {
    further_record(state, key).or_else(|| state.get(key))
}

fn further_record<'a>(state: &'a MemberState, key: &str) -> Option<&'a [u8]> {
    state.part(part_of(key))?.get(key)
}

/// The keys whose record may differ, each with its record in `after`. One in a further part wins against its copy.
fn changed_records<'a>(
    before: &'a MemberState,
    after: &'a MemberState,
) -> BTreeMap<&'a str, Option<&'a [u8]>> {
    let mut records = BTreeMap::new();
    for (key, copy) in after.changes_since(before) {
        records.insert(key, further_record(after, key).or(copy));
    }

    let (mut old_parts, mut new_parts) =
        (before.further_parts().peekable(), after.further_parts().peekable());
    while let Some(number) =
        old_parts.peek().into_iter().chain(new_parts.peek()).map(|(number, _)| *number).min()
    {
        let [old, new] =
            [&mut old_parts, &mut new_parts].map(|parts| parts.next_if(|(other, _)| *other == number));
        let changes = match (old, new) {
            (Some((_, old)), Some((_, new))) => new.changes_since(old),
            (Some((_, old)), None) => old.iter().map(|(key, _)| (key, None)).collect(),
            (None, Some((_, new))) => new.iter().map(|(key, record)| (key, Some(record))).collect(),
            (None, None) => continue,
        };
        for (key, record) in changes.into_iter().filter(|(key, _)| part_of(key) == number) {
            records.insert(key, record.or_else(|| after.get(key)));
        }
    }
    records
}

fn clear_errors(checks: &mut [CheckResult]) {
    for check in checks {
        check.error.clear();
    }
}

fn shorten_errors(checks: &mut [CheckResult]) {
    for check in checks {
        let is_shown = check.status() != CheckStatus::Passing || check.details.is_some();
        check.error.truncate(if is_shown { check.error.floor_char_boundary(ERROR_MAX) } else { 0 });
    }
}

fn decode_into<T: Default + DeserializeOwned>(
    field: &mut T,
    record: Option<&[u8]>,
) -> serde_json::Result<()> {
    *field = T::default();
    if let Some(record) = record {
        *field = serde_json::from_slice(record)?;
    }
    Ok(())
}

fn decode_service(id: &str, record: &[u8]) -> Result<Service, InvalidRecord> {
    let service: Service = serde_json::from_slice(record).map_err(InvalidRecord::Malformed)?;
    if service.id != id {
        return Err(InvalidRecord::OtherId);
    }

    service.validate(Strictness::Lenient)?;
    Ok(service)
}

/// The error quotes the text of the peer.
fn shortened(error: &serde_json::Error) -> String {
    let text = error.to_string();
    printable(&text[..text.floor_char_boundary(ERROR_MAX)])
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all keys are strings")
}
