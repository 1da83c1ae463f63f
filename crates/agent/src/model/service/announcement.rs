//! What an agent announces in its member state. `src/README.md` describes the format.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serfdom::MemberState;
use serfdom::proto::serf::state::MEMBER_STATE_BYTES_MAX;

use super::details::Details;
use super::{CheckResult, CheckStatus, InvalidService, Service, Strictness};
use crate::support::text::{logged_name, printable};

/// The key of a service is this prefix and its ID.
const SERVICE_PREFIX: &str = "serfdom:service:";
/// The key of the checks of the node.
const CHECKS_KEY: &str = "serfdom:checks";
/// The key of the reason why the node is drained.
const DRAIN_KEY: &str = "serfdom:drain";
/// Maximum length of the error of a check in bytes. With it, most services still fit into one datagram.
pub(crate) const ERROR_MAX: usize = 256;

/// The keys and values of a member state.
pub(crate) type Records = BTreeMap<String, Vec<u8>>;

/// The services of a member, and the results of the checks of its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Announcement {
    /// Sorted by ID.
    pub(crate) services: Vec<Service>,
    pub(crate) node_checks: Vec<CheckResult>,
    /// Why the node is drained. It may be empty.
    pub(crate) drain_reason: String,
}

/// The services of a node do not fit into its member state.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the services of this node would take {0} bytes, and the limit is {MEMBER_STATE_BYTES_MAX}; shorten their tags \
     and metadata, or remove services"
)]
pub(crate) struct TooLarge(usize);

/// Why the record of a member's service is left out.
#[derive(Debug, thiserror::Error)]
enum InvalidRecord {
    #[error("{}", shortened(.0))]
    Malformed(serde_json::Error),
    #[error("its record has another ID")]
    OtherId,
    #[error(transparent)]
    Service(#[from] InvalidService),
}

impl Announcement {
    /// Reads the state of a member. Also returns what is wrong with each record that it leaves out.
    pub(crate) fn decode(state: &MemberState) -> (Self, Vec<String>) {
        let mut announcement = Self::default();
        let mut problems = Vec::new();

        for (key, value) in state.iter() {
            if let Some(id) = key.strip_prefix(SERVICE_PREFIX) {
                match decode_service(id, value) {
                    Ok(service) => announcement.services.push(service),
                    Err(problem) => {
                        problems
                            .push(format!("service '{}' is ignored: {problem}", logged_name(id.as_bytes())));
                    }
                }
            } else if key == CHECKS_KEY {
                match serde_json::from_slice(value) {
                    Ok(checks) => announcement.node_checks = checks,
                    Err(_) => problems.push("the results of its checks are malformed".to_owned()),
                }
            } else if key == DRAIN_KEY {
                match serde_json::from_slice(value) {
                    Ok(reason) => announcement.drain_reason = reason,
                    Err(_) => problems.push("the reason of its drain is malformed".to_owned()),
                }
            }
        }
        (announcement, problems)
    }

    /// Checks that the announcement fits in each state of its checks and drains.
    pub(crate) fn check_size(&self) -> Result<(), TooLarge> {
        let mut largest = self.without_errors();
        for service in &mut largest.services {
            service.is_drained = true;
        }
        for check in largest.checks_mut() {
            check.is_failing = true;
        }

        let bytes = size(&largest.records());
        if bytes > MEMBER_STATE_BYTES_MAX { Err(TooLarge(bytes)) } else { Ok(()) }
    }

    /// The records of the member state. Errors are shortened. They and reasons are left out if it has no room.
    pub(crate) fn encode(&self) -> Records {
        let mut fitting = self.without_errors();
        if size(&fitting.records()) > MEMBER_STATE_BYTES_MAX {
            fitting.remove_reasons();
        }
        let mut room = MEMBER_STATE_BYTES_MAX.saturating_sub(size(&fitting.records()));

        for (check, original) in fitting.checks_mut().zip(self.checks()) {
            if original.status() == CheckStatus::Passing && original.details.is_none() {
                continue;
            }
            let error = &original.error[..original.error.floor_char_boundary(ERROR_MAX)];
            let complete = CheckResult { error: error.to_owned(), ..check.clone() };

            if let Some(left) = room.checked_sub(json(&complete).len() - json(check).len()) {
                room = left;
                *check = complete;
            }
        }
        fitting.records()
    }

    /// The part of the announcement that decides which instances are available.
    pub(crate) fn without_errors(&self) -> Self {
        let mut copy = self.clone();
        for check in copy.checks_mut() {
            check.error.clear();
        }
        copy
    }

    fn remove_reasons(&mut self) {
        self.drain_reason.clear();
        for service in &mut self.services {
            let Some(details) = &mut service.details else { continue };
            details.drain_reason.clear();
            if **details == Details::default() {
                service.details = None;
            }
        }
    }

    /// A node without services announces its checks only while one fails, so it has no state at rest.
    fn records(&self) -> Records {
        let record = |service: &Service| (format!("{SERVICE_PREFIX}{}", service.id), json(service));
        let mut records: Records = self.services.iter().map(record).collect();

        let is_failing = self.node_checks.iter().any(|check| check.is_failing);
        if !self.node_checks.is_empty() && (is_failing || !records.is_empty()) {
            records.insert(CHECKS_KEY.to_owned(), json(&self.node_checks));
        }
        if !self.drain_reason.is_empty() {
            records.insert(DRAIN_KEY.to_owned(), json(&self.drain_reason));
        }
        records
    }

    fn checks(&self) -> impl Iterator<Item = &CheckResult> {
        self.node_checks.iter().chain(self.services.iter().flat_map(|service| &service.checks))
    }

    fn checks_mut(&mut self) -> impl Iterator<Item = &mut CheckResult> {
        self.node_checks.iter_mut().chain(self.services.iter_mut().flat_map(|service| &mut service.checks))
    }
}

/// Whether a key of the member state is one of [`Announcement::encode`]. A program that embeds the agent may set others.
pub(crate) fn is_record(key: &str) -> bool {
    key.starts_with(SERVICE_PREFIX) || key == CHECKS_KEY || key == DRAIN_KEY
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

fn size(records: &Records) -> usize {
    records.iter().map(|(key, value)| key.len() + value.len()).sum()
}
