//! Whether a node can take a valid service. It needs a member state, room in that state, and free check IDs.

use std::collections::{BTreeMap, BTreeSet};

use serfdom_proto::serf::state::MEMBER_STATE_BYTES_MAX;
use serfdom_proto::serf::{META_MAX, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, Tags};
use serfdom_proto::text::{logged_name, printable};
use serfdom_proto::wire::tags::encode_pairs;

use super::{Definition, NODE_ID, owner_name};
use crate::check::Check;
use crate::check::service::ServiceCheck;
use crate::health::with_failing;
use crate::service::announcement::{checks_record, node_records, part_of, service_record};
use crate::service::{CheckResult, Service};

/// Maximum size of the tags of a node with services, in bytes. The node needs three more bytes after them, to
/// announce that it has a member state.
const TAGS_MAX: usize = META_MAX - 3;
/// Maximum number of the services of a node.
const SERVICES_MAX: usize = 10_000;

/// Why a node cannot have a service, and what to do.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AdmissionError {
    #[error("a node with protocol 2 cannot announce services; start it without 'protocol'")]
    OldProtocol,
    #[error(
        "a node with services may have {TAGS_MAX} bytes of tags, with the names of its checks; shorten the tags"
    )]
    LongTags,
    #[error(
        "a check of {} has the ID '{}' too; set another one",
        owner_name(.service),
        logged_name(.check.as_bytes())
    )]
    CheckIdTaken { service: String, check: String },
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
}

/// The services of a node do not fit into its member state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooLarge {
    #[error("the node would have more than {SERVICES_MAX} services; remove some, or run a second agent")]
    Count,
    #[error(
        "the service would take {0} bytes, and the limit is {MEMBER_STATE_BYTES_MAX}; shorten its tags and metadata"
    )]
    Service(usize),
    #[error(
        "the service '{id}' and those that share its part of the member state would take {bytes} bytes, and the limit \
         is {MEMBER_STATE_BYTES_MAX}; give it another ID, shorten tags and metadata, or remove services"
    )]
    Part { id: String, bytes: usize },
    #[error(
        "the checks of the node and the services that share their part of the member state would take {0} bytes, and \
         the limit is {MEMBER_STATE_BYTES_MAX}; shorten their notes, or remove checks"
    )]
    NodeChecks(usize),
}

/// The room that services take in the member state, in the worst case of their checks, drains and weights.
#[derive(Default)]
pub struct Room {
    services: usize,
    /// The bytes taken in each part of the member state, by the part's number.
    parts: BTreeMap<u8, usize>,
}

/// The [`Definition::check_ids`] of some services.
#[derive(Default)]
pub struct CheckIds {
    /// For each check ID, the IDs of the services that have it, each with whether it forbids sharing.
    owners: BTreeMap<String, BTreeSet<(String, bool)>>,
}

/// The ID of a check, and the ID of the service that has it already.
pub struct Conflict<'a> {
    pub service: &'a str,
    pub check: &'a str,
}

/// Checks that a node can announce services. `has_room` is the result of [`allow_services`].
pub fn check_node(protocol: u8, has_room: bool) -> Result<(), AdmissionError> {
    if protocol == PROTOCOL_VERSION_MIN {
        return Err(AdmissionError::OldProtocol);
    }
    if has_room { Ok(()) } else { Err(AdmissionError::LongTags) }
}

/// Whether tags are within `TAGS_MAX`, also while the checks with these names fail.
pub fn allow_services(tags: &Tags, checks: &str) -> bool {
    let fit = |tags: &Tags| encode_pairs(PROTOCOL_VERSION_MAX, tags.iter()).len() <= TAGS_MAX;
    fit(tags) && fit(&with_failing(tags, checks))
}

/// Checks that none of the node's checks in Consul's format is named like one from the setting `checks`,
/// because both kinds are announced in one list.
pub fn check_names(definition: &Definition, node_checks: &[CheckResult]) -> Result<(), AdmissionError> {
    if definition.is_node()
        && let Some(id) = definition.check_ids.iter().find(|id| node_checks.iter().any(|it| it.name == **id))
    {
        return Err(AdmissionError::CheckIdTaken { service: NODE_ID.to_owned(), check: id.clone() });
    }
    Ok(())
}

impl CheckIds {
    pub fn add(&mut self, definition: &Definition) {
        for check in &definition.check_ids {
            let owner = (definition.id().to_owned(), definition.reserves_check_ids());
            self.owners.entry(check.clone()).or_default().insert(owner);
        }
    }

    pub fn remove(&mut self, definition: &Definition) {
        for check in &definition.check_ids {
            let Some(owners) = self.owners.get_mut(check) else { continue };
            owners.retain(|(service, _)| service != definition.id());
            if owners.is_empty() {
                self.owners.remove(check);
            }
        }
    }

    /// The ID of the first service that has this check.
    pub fn owner(&self, check: &str) -> Option<&str> {
        self.owners.get(check)?.first().map(|(service, _)| service.as_str())
    }

    /// The check IDs that this service may not share with another one, each with that other service. An ID
    /// can only be shared if neither service reserves it.
    pub fn conflicts<'a>(&'a self, definition: &'a Definition) -> Vec<Conflict<'a>> {
        let mut conflicts = Vec::new();
        for check in &definition.check_ids {
            for (service, reserves) in self.owners.get(check).into_iter().flatten() {
                if service != definition.id() && (*reserves || definition.reserves_check_ids()) {
                    conflicts.push(Conflict { service, check });
                }
            }
        }
        conflicts
    }

    /// Checks that a service has no [conflicts](Self::conflicts).
    pub fn check(&self, definition: &Definition) -> Result<(), AdmissionError> {
        self.conflicts(definition).first().map_or(Ok(()), |conflict| Err(conflict.error()))
    }
}

impl Conflict<'_> {
    pub fn error(&self) -> AdmissionError {
        AdmissionError::CheckIdTaken { service: self.service.to_owned(), check: self.check.to_owned() }
    }
}

impl Room {
    pub fn add(&mut self, definition: &Definition) {
        let (part, bytes) = need_of(definition);
        *self.parts.entry(part).or_default() += bytes;
        self.services += usize::from(!definition.is_node());
    }

    pub fn remove(&mut self, definition: &Definition) {
        let (part, bytes) = need_of(definition);
        *self.parts.entry(part).or_default() -= bytes;
        self.services -= usize::from(!definition.is_node());
    }

    /// Checks that a service fits, in place of the one with its ID.
    pub fn check(
        &self,
        definition: &Definition,
        replaced: Option<&Definition>,
        node_checks: &[CheckResult],
    ) -> Result<(), TooLarge> {
        if replaced.is_none() && !definition.is_node() && self.services >= SERVICES_MAX {
            return Err(TooLarge::Count);
        }
        let (part, own) = need_of(definition);
        if own > MEMBER_STATE_BYTES_MAX && !definition.is_node() {
            return Err(TooLarge::Service(own));
        }

        let mut bytes = own + self.parts.get(&part).copied().unwrap_or_default();
        bytes -= replaced.map_or(0, |replaced| need_of(replaced).1);
        for (key, record) in node_records(node_checks.iter().map(largest).collect(), "", true) {
            if let Some(record) = record
                && part_of(&key) == part
            {
                bytes += key.len() + record.len();
            }
        }

        if bytes <= MEMBER_STATE_BYTES_MAX {
            Ok(())
        } else if definition.is_node() {
            Err(TooLarge::NodeChecks(bytes))
        } else {
            Err(TooLarge::Part { id: printable(definition.id()), bytes })
        }
    }
}

/// The part of the member state that a service goes into, and the most bytes that it takes there without the
/// optional texts: errors, reasons, intervals and timeouts.
fn need_of(definition: &Definition) -> (u8, usize) {
    let result = |check: &ServiceCheck| {
        largest(&CheckResult { details: check.details.clone(), ..passing(&check.name) })
    };
    let checks = definition.checks.iter().map(result).collect();

    let service = Service { checks, is_drained: true, weight: u16::MAX, ..definition.service.clone() };
    let (key, record) = if definition.is_node() {
        checks_record(service.checks.into(), true)
    } else {
        service_record(definition.id(), Some(service))
    };
    (part_of(&key), key.len() + record.map_or(0, |record| record.len()))
}

fn largest(check: &CheckResult) -> CheckResult {
    let mut largest = CheckResult { is_failing: true, ..check.clone() };
    largest.clear_optional_texts();
    largest
}

/// Checks that these services, and the checks of the node, fit into its member state. The error has the position of the
/// first service that does not.
pub fn check_size<'a>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    node_checks: &[CheckResult],
) -> Result<(), (usize, TooLarge)> {
    let mut room = Room::default();
    for (position, definition) in definitions.into_iter().enumerate() {
        room.check(definition, None, node_checks).map_err(|error| (position, error))?;
        room.add(definition);
    }
    Ok(())
}

/// The results of these checks while they pass.
pub fn all_passing(checks: &[Check]) -> Vec<CheckResult> {
    checks.iter().map(|check| passing(&check.name)).collect()
}

fn passing(name: &str) -> CheckResult {
    CheckResult { name: name.into(), ..CheckResult::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::formats::registration;

    #[test]
    fn full_node_takes_only_a_replacement() {
        let web = registration("web", 80, json!([]));
        let mut room = Room { services: SERVICES_MAX - 1, ..Room::default() };
        assert_eq!(room.check(&web, None, &[]), Ok(()));

        room.add(&web);

        assert_eq!(room.check(&web, None, &[]), Err(TooLarge::Count));
        assert_eq!(room.check(&web, Some(&web), &[]), Ok(()));
    }
}
