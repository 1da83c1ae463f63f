//! What each command and each call needs from a token. The matches have no default, so a new request must be added.

use serfdom_client::message::{DoctorResponse, JoinResponse, KeyResponse};
use serfdom_client::remote::values::Change;
use serfdom_client::{Command, Request, reply, reply_with};
use serfdom_discovery::local::error::RegistryError;

use super::calls::call::{AgentCall, Call, QueryCall};
use super::members_request::MembersRequest;
use crate::api::access::Access;
use crate::history::ServiceAction;
use crate::model::tokens::{Need, Refusal, Right};

pub(super) fn check_command(access: &Access, request: &Request) -> Result<(), Refusal> {
    match request {
        Request::Handshake(_)
        | Request::Auth(_)
        | Request::Members
        | Request::GetCoordinate(_)
        | Request::Stats
        | Request::Stop(_) => access.require(Need::AnyToken),
        // The session passes the decoded request to `check_members_request`.
        Request::MembersFiltered(_) => Ok(()),

        Request::Event(event) => {
            access.require_write("event", Need::Name(Right::Event, &event.name.to_string()))
        }
        Request::Query(query) => {
            access.require_write("query", Need::Name(Right::Query, &query.name.to_string()))
        }

        Request::Tags(request) => {
            access.require_tags(request.tags.iter().flatten().map(|(key, value)| (key, value)))
        }

        Request::Join(_)
        | Request::Leave
        | Request::ForceLeave(_)
        | Request::Stream(_)
        | Request::Respond(_)
        | Request::Monitor(_)
        | Request::Doctor(_)
        | Request::InstallKey(_)
        | Request::UseKey(_)
        | Request::RemoveKey(_)
        | Request::ListKeys => access.require(Need::RpcAuth),
    }
}

/// Encodes the response to a refused command. Clients read the body of a command also after an error.
pub(super) fn refusal_response(seq: u64, command: Command, refusal: &Refusal) -> Vec<u8> {
    let error = refusal.to_string();
    match command {
        Command::Join => reply_with(seq, error, &JoinResponse::default()),
        Command::Doctor => reply_with(seq, error, &DoctorResponse::default()),
        Command::InstallKey | Command::UseKey | Command::RemoveKey | Command::ListKeys => {
            reply_with(seq, error, &KeyResponse::default())
        }
        _ => reply(seq, error),
    }
}

/// The error is a refusal, or an unknown ID of a service.
pub(super) fn check_members_request(access: &Access, request: &MembersRequest) -> Result<(), RegistryError> {
    let need = match request {
        MembersRequest::Members(_)
        | MembersRequest::Conditions(_)
        | MembersRequest::Catalog { .. }
        | MembersRequest::History(_) => Need::AnyToken,

        MembersRequest::Call(Call::Agent(call)) => return check_agent_call(access, call),
        MembersRequest::Call(Call::Query(call)) => need_of_query_call(call),
        MembersRequest::Call(Call::OpenReader(reader)) => Need::Prefix(Right::ReadValue, &reader.prefix),
        // A reader belongs to its connection, whose token never changes.
        MembersRequest::Call(Call::NextPage(_)) => Need::AnyToken,
    };
    Ok(access.require(need)?)
}

fn need_of_query_call(call: &QueryCall) -> Need<'_> {
    match call {
        QueryCall::Availability(_) => Need::AnyToken,
        QueryCall::Watch(watch) => Need::Name(Right::Query, &watch.body.name),
        // `Progress` needs the ID of a watch, which only its client has. Members on 0.1.0 issue guessable IDs.
        // A deploy needs `Test`, so any right for queries can run the checks of any member.
        QueryCall::Progress(_) | QueryCall::Test(_) => Need::AnyPattern(Right::Query),
    }
}

fn check_agent_call(access: &Access, call: &AgentCall) -> Result<(), RegistryError> {
    match call {
        AgentCall::MemberHealth(_)
        | AgentCall::Problems
        | AgentCall::CompleteProblems
        | AgentCall::MemberStatus(_)
        | AgentCall::ChooseForJob(_)
        | AgentCall::MemberVersions
        | AgentCall::ListServices(_)
        | AgentCall::ListInstances(_)
        | AgentCall::FindInstances(_)
        | AgentCall::ListGroups(_)
        | AgentCall::AnnouncedInstances
        | AgentCall::Announcements
        | AgentCall::Locality
        | AgentCall::ReportTemplate(_)
        | AgentCall::ValueStatus => access.require(Need::AnyToken)?,

        AgentCall::Register(service) => access.require_registration(service.effective_id(), &service.name)?,
        AgentCall::Deregister(id) => access.require_service_change(ServiceAction::Deregister, id)?,
        AgentCall::Report(report) => access.require_service(&report.id)?,
        AgentCall::Drain(drain) => access.require_service_drain(&drain.id, drain.drained)?,
        AgentCall::DrainMember(drain) => access.require_drain(drain.member.as_deref(), &drain.body)?,
        AgentCall::SetWeight(call) => access.require_weight(call.member.as_deref(), &call.body.service)?,

        AgentCall::GetValue(read) | AgentCall::GetVersion(read) | AgentCall::ValueHistory(read) => {
            access.require(Need::Name(Right::ReadValue, &read.key))?;
        }
        AgentCall::WriteValues(write) | AgentCall::RestoreValues(write) => {
            let keys: Vec<&str> = write.changes.iter().map(Change::key).collect();
            access.require(Need::AnyPattern(Right::Value))?;
            access.require_keys(&keys)?;
        }
        AgentCall::DeleteValues(delete) => {
            access.require_write("delete-prefix", Need::Prefix(Right::Value, &delete.prefix))?;
        }
        AgentCall::RevertValues(revert) if revert.is_dry_run => {
            access.require(Need::Prefix(Right::Value, &revert.prefix))?;
        }
        AgentCall::RevertValues(revert) => {
            access.require_write("revert-prefix", Need::Prefix(Right::Value, &revert.prefix))?;
        }
        AgentCall::CheckCopies(_) | AgentCall::FlushValues(_) => {
            access.require(Need::AnyPattern(Right::Value))?
        }

        AgentCall::RotateKey(_)
        | AgentCall::WaitForRotation(_)
        | AgentCall::RestartMember(_)
        | AgentCall::TrustStatus
        | AgentCall::ClusterAccess
        | AgentCall::MembersWithUnsignedValues
        | AgentCall::Admin(_)
        | AgentCall::Decide(_) => access.require(Need::RpcAuth)?,
    }
    Ok(())
}
