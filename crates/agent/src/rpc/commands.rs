//! The commands that have one response. Each function converts a request, runs its operation, and encodes the response.
//! Clients read the body of a response also after an error.

use std::fmt::Display;

use serfdom::proto::serf::Readiness;
use serfdom::{KeyReport, Name};
use serfdom_agent_core::core::catalog::{Incomplete, Published};
use serfdom_agent_core::core::info::Scripts;
use serfdom_agent_core::core::keys::{EncodedKey, KeyCommand, KeyOutcome};
use serfdom_agent_core::core::member_filter::Filter;
use serfdom_agent_core::core::{Core, Removal};
use serfdom_agent_core::operations::access::Access;
use serfdom_agent_core::operations::agent::{ChangeTags, Diagnose, ForceLeave, Join, ManageKeys};
use serfdom_agent_core::operations::error::Failure;
use serfdom_agent_core::operations::events::{FireEvent, NewEvent};
use serfdom_client::message::{
    CallEnvelope, Coordinate, DoctorRequest, DoctorResponse, EventRequest, ForceLeaveRequest,
    GetCoordinateRequest, GetCoordinateResponse, HistoryEnvelope, JoinRequest, JoinResponse, KeyRequest,
    KeyResponse, MembersResponse, TagsRequest,
};
use serfdom_client::{Text, reply, reply_with};
use serfdom_discovery::local::replies::Changed;
use serfdom_discovery::local::state::TagChange;
use serfdom_proto::wire::msgpack::{Dialect, Writer};

use super::records::{conditions_response, member_record, utf8_pairs};

/// The section of a `stats` response that has the warnings about the previous request of the same connection.
///
/// It is present, maybe empty, only directly after a change of the keys or of the tag `drained`. The responses to those
/// requests have no field for warnings, and `serf info` must keep its sections.
pub const WARNINGS_SECTION: &str = "warnings";
/// Room for a usual `stats` response, in bytes.
const STATS_SIZE: usize = 512;

/// The response to a command that can have warnings.
pub(super) struct ResponseWithWarnings {
    pub(super) response: Vec<u8>,
    /// The content of [`WARNINGS_SECTION`] for the next request.
    pub(super) warnings: Option<Vec<String>>,
}

/// Encodes a response without a body.
pub(super) fn outcome(seq: u64, result: Result<(), impl Display>) -> Vec<u8> {
    match result {
        Ok(()) => reply(seq, ""),
        Err(error) => reply(seq, error.to_string()),
    }
}

/// Encodes the response to a call.
pub(super) fn call_response(seq: u64, outcome: Result<Vec<u8>, impl Display>) -> Vec<u8> {
    let mut envelope = CallEnvelope::default();
    match outcome {
        Ok(result) => {
            envelope.result = Some(result);
            reply_with(seq, "", &envelope)
        }
        Err(error) => reply_with(seq, error.to_string(), &envelope),
    }
}

pub(super) async fn join(access: &Access, seq: u64, request: JoinRequest) -> Vec<u8> {
    let addresses: Vec<String> = request.existing.iter().flatten().map(Text::to_string).collect();
    match access.run::<Join>((addresses, request.replay)).await {
        Ok(contacted) => reply_with(seq, "", &JoinResponse { num: contacted.try_into().unwrap_or(i32::MAX) }),
        Err(error) => reply_with(seq, error.to_string(), &JoinResponse::default()),
    }
}

pub(super) async fn force_leave(access: &Access, seq: u64, request: ForceLeaveRequest) -> Vec<u8> {
    let removal = if request.prune { Removal::Prune } else { Removal::Keep };
    outcome(seq, access.run::<ForceLeave>((Name::from(request.node.as_bytes()), removal)).await)
}

pub(super) async fn user_event(access: &Access, seq: u64, request: EventRequest) -> Vec<u8> {
    let name = Name::from(request.name.as_bytes());
    let event = NewEvent { name, payload: request.payload.unwrap_or_default(), coalesce: request.coalesce };
    outcome(seq, access.run::<FireEvent>(event).await)
}

pub(super) async fn doctor(access: &Access, seq: u64, request: DoctorRequest) -> Vec<u8> {
    match access.run::<Diagnose>(request.address.to_string()).await {
        Ok(response) => reply_with(seq, "", &response),
        Err(error) => reply_with(seq, error.to_string(), &DoctorResponse::default()),
    }
}

/// Responds with the history of one member, or else of all members.
pub(super) fn history(core: &Core, seq: u64, member: Option<Name>, access: &Access) -> Vec<u8> {
    let mut body = HistoryEnvelope::default();
    match core.history(member, access.check_errors(), &access.history_reader()) {
        Ok(history) => {
            body.history = Some(history);
            reply_with(seq, "", &body)
        }
        Err(error) => reply_with(seq, error.to_string(), &body),
    }
}

pub(super) async fn service_history(core: &Core, seq: u64, service: &str, access: &Access) -> Vec<u8> {
    let mut body = HistoryEnvelope::default();
    body.history =
        Some(core.history_of_service(service, access.check_errors(), &access.history_reader()).await);
    reply_with(seq, "", &body)
}

pub(super) fn coordinate(core: &Core, seq: u64, request: &GetCoordinateRequest) -> Vec<u8> {
    let Some(found) = core.coordinate(request.node.as_bytes()) else {
        // An unknown node is not an error.
        return reply_with(seq, "", &GetCoordinateResponse::default());
    };

    let serfdom::Coordinate { vec, error, adjustment, height } = found;
    let coord = Coordinate { vec: Some(vec.to_vec()), error, adjustment, height };
    reply_with(seq, "", &GetCoordinateResponse { coord, ok: true })
}

/// Responds with the members that service discovery publishes, if they are complete.
pub(super) async fn catalog(core: &Core, seq: u64, with_conditions: bool) -> Vec<u8> {
    let catalog = core.catalog();
    match catalog.require(Readiness::HasMembers).await.map(|()| catalog.published_members()) {
        // Not even this node is verified. Clients take an empty list for that of HashiCorp's agent.
        Ok(Published { members, .. }) if members.is_empty() => {
            reply_with(seq, Incomplete::Members.to_string(), &MembersResponse::default())
        }
        Ok(Published { members, unreachable }) if with_conditions => {
            reply_with(seq, "", &conditions_response(&members, &unreachable))
        }
        Ok(Published { members, .. }) => {
            let members = members.iter().map(member_record).collect();
            reply_with(seq, "", &MembersResponse { members })
        }
        Err(error) => reply_with(seq, error.to_string(), &MembersResponse::default()),
    }
}

/// Responds with the members that match the filter, and their conditions.
pub(super) async fn conditions(core: &Core, seq: u64, filter: &Filter) -> Vec<u8> {
    match core.conditions(filter).await {
        Ok(listed) => {
            let members = listed.iter().map(|(member, _)| member);
            reply_with(seq, "", &conditions_response(members, &listed))
        }
        Err(error) => reply_with(seq, error.to_string(), &MembersResponse::default()),
    }
}

/// Writes a [`StatsResponse`](serfdom_client::message::StatsResponse) with the statistics of the agent, and
/// with [`WARNINGS_SECTION`] if there is a list of warnings.
pub(super) fn stats(core: &Core, seq: u64, scripts: Scripts, warnings: Option<Vec<String>>) -> Vec<u8> {
    let sections = core.info(scripts);
    let mut response = reply(seq, "");
    response.reserve(STATS_SIZE);

    let mut writer = Writer::new(&mut response, Dialect::Rpc);
    writer.map(sections.len() + usize::from(warnings.is_some()));
    for section in &sections {
        writer.key(section.name);
        writer.map(section.values().len());
        for (key, value) in section.values() {
            writer.str(key);
            writer.str(value);
        }
    }

    if let Some(warnings) = warnings {
        writer.key(WARNINGS_SECTION);
        writer.map(warnings.len());
        for (number, text) in warnings.iter().enumerate() {
            writer.str(number.to_string().as_bytes());
            writer.str(text.as_bytes());
        }
    }
    response
}

pub(super) async fn tags(access: &Access, seq: u64, request: TagsRequest) -> ResponseWithWarnings {
    let Some(set) = utf8_pairs(request.tags.as_ref()) else {
        return ResponseWithWarnings {
            response: reply(seq, "Failed to encode tags: invalid UTF-8"),
            warnings: None,
        };
    };
    let delete: Vec<String> = request.delete_tags.iter().flatten().map(Text::to_string).collect();

    match access.run::<ChangeTags>(TagChange { delete, set, drain_reason: None }).await {
        Ok(Changed::OtherTags) => ResponseWithWarnings { response: reply(seq, ""), warnings: None },
        Ok(Changed::Drain { warning }) => {
            ResponseWithWarnings { response: reply(seq, ""), warnings: Some(Vec::from_iter(warning)) }
        }
        Err(error) => ResponseWithWarnings { response: reply(seq, error.to_string()), warnings: None },
    }
}

pub(super) fn encoded_key(request: &KeyRequest) -> EncodedKey {
    EncodedKey::new(request.key.to_string())
}

/// The response has the report about the members even after an error.
pub(super) async fn keys(access: &Access, seq: u64, command: KeyCommand) -> ResponseWithWarnings {
    let is_change = command.is_change();
    let (error, KeyOutcome { report, warnings }) = match access.run::<ManageKeys>(command).await {
        Ok(outcome) => (outcome.report.check().err().map(|error| error.to_string()), outcome),
        Err(refusal @ Failure::Refused(_)) => {
            let response = reply_with(seq, refusal.to_string(), &KeyResponse::default());
            return ResponseWithWarnings { response, warnings: None };
        }
        Err(error) => {
            (Some(error.to_string()), KeyOutcome { report: KeyReport::new(0), warnings: Vec::new() })
        }
    };

    let messages = report.messages.iter().map(|(node, text)| (node.as_bytes(), text.as_str()));
    let keys = report.keys.iter().map(|(key, &nodes)| (key.as_str(), nodes as i64));
    let body = KeyResponse {
        keys: if is_change { None } else { Some(keys.collect()) },
        messages: Some(messages.collect()),
        num_err: report.num_err as i64,
        num_nodes: report.num_nodes as i64,
        num_resp: report.num_resp as i64,
    };

    let response = reply_with(seq, error.unwrap_or_default(), &body);
    ResponseWithWarnings { response, warnings: is_change.then_some(warnings) }
}
