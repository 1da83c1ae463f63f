//! What a node needs to have a valid service: a member state, room in it, and free IDs.

use serfdom::Tags;
use serfdom::proto::serf::{META_MAX, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
use serfdom_proto::wire::tags::encode_pairs;

use super::Definition;
use crate::checks::Check;
use crate::checks::service::ServiceCheck;
use crate::model::health::with_failing;
use crate::model::service::announcement::{Announcement, TooLarge};
use crate::model::service::{CheckResult, Service};
use crate::support::text::logged_name;

/// Maximum size of the tags of a node with services, in bytes. Three bytes after them announce that it has a state.
const TAGS_MAX: usize = META_MAX - 3;

/// Why a node cannot have a service, and what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AdmissionError {
    #[error("a node with protocol 2 cannot announce services; start it without 'protocol'")]
    OldProtocol,
    #[error(
        "a node with services may have {TAGS_MAX} bytes of tags, with the names of its checks; shorten the tags"
    )]
    LongTags,
    #[error(
        "a check of the service '{service}' has the ID '{}' too; set another one",
        logged_name(.check.as_bytes())
    )]
    CheckIdTaken { service: String, check: String },
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
}

/// Checks that a node can announce services. `has_room` is the result of [`allow_services`].
pub(crate) fn check_node(protocol: u8, has_room: bool) -> Result<(), AdmissionError> {
    if protocol == PROTOCOL_VERSION_MIN {
        return Err(AdmissionError::OldProtocol);
    }
    if has_room { Ok(()) } else { Err(AdmissionError::LongTags) }
}

/// Whether tags are within [`TAGS_MAX`], also while the checks with these names fail.
pub(crate) fn allow_services(tags: &Tags, checks: &str) -> bool {
    let fit = |tags: &Tags| encode_pairs(PROTOCOL_VERSION_MAX, tags.iter()).len() <= TAGS_MAX;
    fit(tags) && fit(&with_failing(tags, checks))
}

/// Checks that a service shares no ID of a check with another one, if one of them reserves it.
pub(crate) fn check_ids_are_free<'a>(
    definition: &Definition,
    others: impl IntoIterator<Item = &'a Definition>,
) -> Result<(), AdmissionError> {
    for other in others.into_iter().filter(|other| definition.reserves_check_ids || other.reserves_check_ids)
    {
        if let Some(id) = other.check_ids.iter().find(|id| definition.check_ids.contains(id)) {
            return Err(AdmissionError::CheckIdTaken { service: other.id().to_owned(), check: id.clone() });
        }
    }
    Ok(())
}

/// Checks that these services, and the checks of the node, fit into its member state.
pub(crate) fn check_size<'a>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    node_checks: Vec<CheckResult>,
) -> Result<(), TooLarge> {
    let announced = |definition: &Definition| {
        let result =
            |check: &ServiceCheck| CheckResult { details: check.details.clone(), ..passing(&check.name) };
        let checks = definition.checks.iter().map(result).collect();
        Service { checks, ..definition.service.clone() }
    };

    let announcement = Announcement {
        services: definitions.into_iter().map(announced).collect(),
        node_checks,
        ..Announcement::default()
    };
    announcement.check_size()
}

/// The results of these checks while they pass.
pub(crate) fn all_passing(checks: &[Check]) -> Vec<CheckResult> {
    checks.iter().map(|check| passing(&check.name)).collect()
}

fn passing(name: &str) -> CheckResult {
    CheckResult { name: name.into(), ..CheckResult::default() }
}
