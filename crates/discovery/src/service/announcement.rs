//! What an agent announces in its member state. `src/README.md` describes the format.
//!
//! A record is the value of one key. The state has a part 0 and the further parts 1 to 255, and [`part_of`]
//! assigns each key to one further part.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serfdom_proto::serf::state::MemberState;
use serfdom_proto::serf::trust::{Right, Role};
use serfdom_proto::text::{logged_name, printable};
use serfdom_proto::vec_map::VecMap;

use super::details::Details;
use super::{CheckResult, CheckStatus, InvalidService, Service, Strictness};
use crate::names::stable_hash;

/// The key of a service is this prefix and its ID.
const SERVICE_PREFIX: &str = "serfdom:service:";
/// The key of the checks of the node.
pub(super) const CHECKS_KEY: &str = "serfdom:checks";
/// The key of the reason why the node is drained.
const DRAIN_KEY: &str = "serfdom:drain";
/// The key of the problems that an agent reports about itself. Its record is never in part 0.
pub const PROBLEMS_KEY: &str = "serfdom:problems";
/// The key prefix for the service names that an agent's clients have registered. All these keys are in the
/// part that [`part_of`] returns for the prefix.
pub const NAME_PREFIX: &str = "serfdom:name:";
/// The key prefix for the actions that an agent reports for the history. All these keys are in the part that
/// [`part_of`] returns for the prefix.
pub const ACTION_PREFIX: &str = "serfdom:action:";
/// Maximum number of action records that a reader looks at. An agent has no room for more.
const ACTIONS_MAX: usize = 128;
/// Maximum length of the error of a check in bytes. With it, most services still fit into one datagram.
pub const ERROR_MAX: usize = 256;
/// Maximum length of the reason of a drain, in bytes. A text of 200 bytes fits with the host name of its sender.
pub const DRAIN_REASON_MAX: usize = 512;

/// Changed records by key. `None` removes one.
// Released signatures have this type of map.
pub type Records = VecMap<String, Option<Vec<u8>>>;
/// What is wrong with each record that a reader leaves out, by key.
// Released signatures have this type of map.
pub type Problems = VecMap<String, Problem>;

/// The state of a member, with the role that limits what it may announce. Every reader of services starts from one, so
/// none can forget the role. It shares its bytes with the node, and a decoded copy takes several times as much memory.
#[derive(Clone, Debug, Default)]
pub struct AnnouncedState {
    state: MemberState,
    role: Option<Role>,
}

/// The services of a member, and the results of the checks of its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Announcement {
    /// Sorted by ID.
    pub services: Vec<Arc<Service>>,
    pub node_checks: Vec<CheckResult>,
    /// Why the node is drained. It may be empty.
    pub drain_reason: String,
}

/// Why a record of a member is left out.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error("service '{}' is ignored: {source}", logged_name(.id.as_bytes()))]
    Service { id: String, source: InvalidRecord },
    /// The text is the name of the service.
    #[error("its role does not allow the service '{}'", logged_name(.0.as_bytes()))]
    BeyondRole(String),
    #[error("the results of its checks are malformed")]
    Checks,
    #[error("the reason of its drain is malformed")]
    Drain,
}

/// Why the record of a member's service is left out.
#[derive(Debug, thiserror::Error)]
pub enum InvalidRecord {
    #[error("{}", shortened(.0))]
    Malformed(serde_json::Error),
    #[error("its record has another ID")]
    OtherId,
    #[error(transparent)]
    Service(#[from] InvalidService),
}

impl AnnouncedState {
    /// `role` is `None` on a node that enforces no roles.
    pub fn new(state: MemberState, role: Option<Role>) -> Self {
        Self { state, role }
    }

    pub fn is_empty(&self) -> bool {
        self.state.is_empty()
    }

    /// Whether the member has a right for a name.
    pub fn allows(&self, right: Right, name: &str) -> bool {
        self.role.as_ref().is_none_or(|role| role.allows(right, name.as_bytes()))
    }

    pub fn may_send_queries(&self) -> bool {
        let has_right =
            |role: &Role| role.is_admin() || role.patterns().any(|(right, _)| right == Right::Query);
        self.role.as_ref().is_none_or(has_right)
    }

    /// The records of actions that an earlier state lacks, the oldest first.
    pub fn changed_actions(&self, before: Option<&Self>) -> Vec<&[u8]> {
        let number = part_of(ACTION_PREFIX);
        let old = before.and_then(|before| before.state.part(number));

        let records = self.state.part(number).into_iter().flat_map(MemberState::iter);
        let is_new = |&(key, record): &(&str, &[u8])| old.and_then(|old| old.get(key)) != Some(record);
        records
            .filter(|(key, _)| key.starts_with(ACTION_PREFIX))
            .take(ACTIONS_MAX)
            .filter(is_new)
            .map(|(_, record)| record)
            .collect()
    }

    /// Reads a record that is never in part 0, such as that of [`PROBLEMS_KEY`], from the part that
    /// [`part_of`] returns for its key.
    pub fn further_record(&self, key: &str) -> Option<&[u8]> {
        further_record(&self.state, key)
    }

    /// The record with the key [`NAME_PREFIX`] and this name.
    pub fn named_record(&self, name: &str) -> Option<&[u8]> {
        self.state.part(part_of(NAME_PREFIX))?.get(&format!("{NAME_PREFIX}{name}"))
    }

    /// The names under [`NAME_PREFIX`] whose record equals `wanted`.
    pub fn names_with(&self, wanted: &[u8]) -> impl Iterator<Item = &str> {
        let records = self.state.part(part_of(NAME_PREFIX)).into_iter().flat_map(MemberState::iter);
        records
            .filter(move |(_, record)| *record == wanted)
            .filter_map(|(key, _)| key.strip_prefix(NAME_PREFIX))
    }

    /// Whether the further part that would hold the service with this ID has arrived.
    pub fn has_part_of(&self, id: &str) -> bool {
        self.state.part(part_of(&service_key(id))).is_some()
    }

    /// Decodes the announcement, without the records that are invalid or that the role doesn't allow.
    pub fn decode(&self) -> Announcement {
        let mut announcement = Announcement::default();
        announcement.follow(&Self::default(), self, &mut Problems::new());
        announcement
    }

    /// What [`Self::decode`] leaves out.
    pub fn problems(&self) -> Problems {
        let mut problems = Problems::new();
        Announcement::default().follow(&Self::default(), self, &mut problems);
        problems
    }

    /// Like [`Self::decode`], without the services.
    pub fn decode_node(&self) -> Announcement {
        self.decode_keys([CHECKS_KEY, DRAIN_KEY])
    }

    /// Reads only the records that may differ from an earlier state: as they were, and as they are.
    pub fn decode_changes(&self, before: &Self) -> [Announcement; 2] {
        let changes = self.changes_since(before);

        let mut new = Announcement::default();
        for (key, record) in &changes {
            let _ = new.apply(key, *record, self.role.as_ref());
        }
        [before.decode_keys(changes.into_keys()), new]
    }

    fn decode_keys<'a>(&self, keys: impl IntoIterator<Item = &'a str>) -> Announcement {
        let mut announcement = Announcement::default();
        for key in keys {
            let _ = announcement.apply(key, record_of(&self.state, key), self.role.as_ref());
        }
        announcement
    }

    /// The records that may differ from an earlier state. If the role has changed, that is all of them,
    /// because it may allow other services.
    fn changes_since<'a>(&'a self, before: &'a Self) -> BTreeMap<&'a str, Option<&'a [u8]>> {
        static EMPTY: LazyLock<MemberState> = LazyLock::new(MemberState::default);

        let mut changes = changed_records(&before.state, &self.state);
        if before.role != self.role && !before.is_empty() {
            changes.extend(changed_records(&EMPTY, &self.state));
        }
        changes
    }
}

impl Announcement {
    /// Updates the announcement and `problems` from one state to a later one. Unchanged services stay shared.
    pub(crate) fn follow(
        &mut self,
        before: &AnnouncedState,
        after: &AnnouncedState,
        problems: &mut Problems,
    ) {
        for (key, record) in after.changes_since(before) {
            match self.apply(key, record, after.role.as_ref()) {
                Ok(()) => problems.remove(key),
                Err(problem) => problems.insert(key.to_owned(), problem),
            };
        }
    }

    /// Decodes one record into the announcement. One that is invalid or beyond the role counts as missing.
    pub fn apply(&mut self, key: &str, record: Option<&[u8]>, role: Option<&Role>) -> Result<(), Problem> {
        if let Some(id) = key.strip_prefix(SERVICE_PREFIX) {
            self.apply_service(id, record, role)
        } else if key == CHECKS_KEY {
            decode_into(&mut self.node_checks, record).map_err(|_| Problem::Checks)
        } else if key == DRAIN_KEY {
            decode_into(&mut self.drain_reason, record).map_err(|_| Problem::Drain)
        } else {
            Ok(())
        }
    }

    fn apply_service(&mut self, id: &str, record: Option<&[u8]>, role: Option<&Role>) -> Result<(), Problem> {
        let position = self.services.partition_point(|service| service.id.as_str() < id);
        if self.services.get(position).is_some_and(|service| service.id == id) {
            self.services.remove(position);
        }

        let Some(record) = record else { return Ok(()) };
        let service =
            decode_service(id, record).map_err(|source| Problem::Service { id: id.to_owned(), source })?;
        if !is_allowed(&service.name, role) {
            return Err(Problem::BeyondRole(service.name.into()));
        }

        self.services.insert(position, Arc::new(service));
        Ok(())
    }

    /// The part of the announcement that decides which instances are available.
    pub fn without_errors(mut self) -> Self {
        clear_errors(&mut self.node_checks);
        for service in &mut self.services {
            if service.checks.iter().any(|check| !check.error.is_empty()) {
                clear_errors(&mut Arc::make_mut(service).checks);
            }
        }
        self
    }
}

/// Whether a member may announce a service with this name. `role` is `None` on a node that enforces no roles.
pub fn is_allowed(service: &str, role: Option<&Role>) -> bool {
    role.is_none_or(|role| role.allows(Right::Service, service.as_bytes()))
}

/// The key and the record of a service. Its errors are shortened.
pub fn service_record(id: &str, service: Option<Service>) -> (String, Option<Vec<u8>>) {
    let encode = |mut service: Service| {
        shorten_errors(&mut service.checks);
        json(&service)
    };
    (service_key(id), service.map(encode))
}

pub fn service_key(id: &str) -> String {
    format!("{SERVICE_PREFIX}{id}")
}

/// The key and the record of the node's checks. A node without services has this record only while a check
/// fails or is suspect, so that it normally needs no member state.
pub fn checks_record(mut checks: Vec<CheckResult>, has_services: bool) -> (String, Option<Vec<u8>>) {
    shorten_errors(&mut checks);
    let has_checks = checks.iter().any(|check| has_services || check.is_failing || check.suspicion.is_some());

    (CHECKS_KEY.to_owned(), has_checks.then(|| json(&checks)))
}

/// The records for the node itself: its checks, and the reason of its drain.
pub fn node_records(checks: Vec<CheckResult>, drain_reason: &str, has_services: bool) -> Records {
    Records::from([
        checks_record(checks, has_services),
        (DRAIN_KEY.to_owned(), (!drain_reason.is_empty()).then(|| json(&drain_reason))),
    ])
}

/// A record without what is optional: errors, suspicions, the drain reason, `weight_override`, `loopback_only`, intervals
/// and timeouts. `None` if nothing is left.
pub(super) fn without_texts(key: &str, record: &[u8]) -> Option<Vec<u8>> {
    if key == CHECKS_KEY {
        let mut checks: Vec<CheckResult> = serde_json::from_slice(record).ok()?;
        checks.iter_mut().for_each(CheckResult::clear_optional_texts);
        return Some(json(&checks));
    }

    let mut service: Service = serde_json::from_slice(record).ok()?;
    service.checks.iter_mut().for_each(CheckResult::clear_optional_texts);
    if let Some(details) = &mut service.details {
        details.drain_reason.clear();
        details.is_loopback_only = false;
        // The fields `weight` and `drained` already reflect the override.
        details.weight_override = None;
    }
    service.details.take_if(|details| **details == Details::default());
    Some(json(&service))
}

/// Whether a key is part of an [`Announcement`]: a service, the node's checks or its drain. The member state
/// can have other keys, such as those of a program that embeds the agent.
pub fn is_record(key: &str) -> bool {
    key.starts_with(SERVICE_PREFIX) || key == CHECKS_KEY || key == DRAIN_KEY
}

/// The number of the further part for a key, from 1 to 255. All versions must agree on it.
pub fn part_of(key: &str) -> u8 {
    1 + (stable_hash(&[key.as_bytes()]) % 255) as u8
}

fn record_of<'a>(state: &'a MemberState, key: &str) -> Option<&'a [u8]> {
    further_record(state, key).or_else(|| state.get(key))
}

pub fn further_record<'a>(state: &'a MemberState, key: &str) -> Option<&'a [u8]> {
    state.part(part_of(key))?.get(key)
}

/// The keys whose record may differ, each with its record in `after`. A record in a further part takes
/// precedence over its copy in part 0.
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
        let is_shown =
            check.status() != CheckStatus::Passing || check.suspicion.is_some() || check.details.is_some();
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

/// Shortens and escapes an error, because it quotes text from the peer.
fn shortened(error: &serde_json::Error) -> String {
    let text = error.to_string();
    printable(&text[..text.floor_char_boundary(ERROR_MAX)])
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all keys are strings")
}
