//! All calls of clients, decoded.

use std::collections::BTreeSet;

use serfdom_client::remote::keys::Options;
use serfdom_client::remote::services::{Selection, ServiceSettings};
use serfdom_client::remote::trust::{self, Publication};
use serfdom_client::remote::values::Change;
use serfdom_client::remote::wire::{
    CopiesRequest, Drain, JobRequest, KeyRequest, MaintenanceCall, MemberCall, MemberDrain, MemberWeight,
    NextRequest, OpenRequest, PrefixRequest, Report, RestartRequest, RevertRequest, WaitRequest,
    WatchRequest, WriteRequest, name,
};

use crate::api::call::{InvalidCall, decode};
use crate::core::values::Decision;
use crate::templates::failures;

/// A call, by the way in which it runs.
#[derive(Debug)]
pub(in crate::api::rpc) enum Call {
    /// It completes even if the connection closes. The next request waits for it.
    Agent(AgentCall),
    /// It may wait for another member, so other requests go on in the meantime. It ends with the connection.
    Query(QueryCall),
    /// Opens a list or a watch of shared values, which belongs to the connection.
    OpenReader(OpenRequest),
    /// Requests the next page of such a reader. Other requests go on in the meantime.
    NextPage(NextRequest),
}

/// A call that reads or changes the agent.
#[derive(Debug)]
pub(in crate::api::rpc) enum AgentCall {
    /// Of the member with this name, or else of this node.
    MemberHealth(Option<String>),
    Problems,
    CompleteProblems,

    ChooseForJob(JobRequest),

    RotateKey(Options),
    WaitForRotation(WaitRequest),

    MemberStatus(MaintenanceCall<()>),
    RestartMember(MaintenanceCall<RestartRequest>),
    DrainMember(MaintenanceCall<MemberDrain>),
    SetWeight(MaintenanceCall<MemberWeight>),
    MemberVersions,

    ListServices(Selection),
    ListInstances(Selection),
    FindInstances(Selection),
    ListGroups(Selection),
    AnnouncedInstances,
    /// The services of all members, for a template.
    Announcements,
    /// Where the agent is, for a template.
    Locality,
    ReportTemplate(failures::Report),

    Register(ServiceSettings),
    /// The service with this ID.
    Deregister(String),
    Report(Report),
    Drain(Drain),

    GetValue(KeyRequest),
    WriteValues(WriteRequest<Change>),
    DeleteValues(PrefixRequest),
    GetVersion(KeyRequest),
    ValueHistory(KeyRequest),
    RestoreValues(WriteRequest<Change>),
    RevertValues(RevertRequest),
    CheckCopies(CopiesRequest),
    FlushValues(CopiesRequest),
    ValueStatus,
    Decide(Decision),
    TrustStatus,
    ClusterAccess,
    MembersWithUnsignedValues,
    Admin(trust::Request),
}

/// A call that follows the handlers of a query, or the return of members to service.
#[derive(Debug)]
pub(in crate::api::rpc) enum QueryCall {
    Watch(MemberCall<WatchRequest>),
    /// Of the watch with this ID.
    Progress(MemberCall<u64>),
    Test(MemberCall<()>),
    /// Of the members with these names.
    Availability(BTreeSet<String>),
}

impl Call {
    /// A call without arguments ignores its body.
    pub(in crate::api::rpc) fn decode(name: &str, body: &[u8]) -> Result<Self, InvalidCall> {
        Ok(match name {
            name::HEALTH_MEMBER => Self::Agent(AgentCall::MemberHealth(decode(body)?)),
            name::HEALTH_PROBLEMS => Self::Agent(AgentCall::Problems),
            name::HEALTH_COMPLETE_PROBLEMS => Self::Agent(AgentCall::CompleteProblems),

            name::JOBS_CHOOSE => Self::Agent(AgentCall::ChooseForJob(decode(body)?)),

            name::KEYS_ROTATE => Self::Agent(AgentCall::RotateKey(decode(body)?)),
            name::KEYS_WAIT => Self::Agent(AgentCall::WaitForRotation(decode(body)?)),

            name::MAINTENANCE_STATUS => Self::Agent(AgentCall::MemberStatus(decode(body)?)),
            name::MAINTENANCE_RESTART => Self::Agent(AgentCall::RestartMember(decode(body)?)),
            name::MAINTENANCE_DRAIN => Self::Agent(AgentCall::DrainMember(decode(body)?)),
            name::MAINTENANCE_WEIGHT => Self::Agent(AgentCall::SetWeight(decode(body)?)),
            name::MAINTENANCE_VERSIONS => Self::Agent(AgentCall::MemberVersions),

            name::QUERIES_WATCH => Self::Query(QueryCall::Watch(decode(body)?)),
            name::QUERIES_PROGRESS => Self::Query(QueryCall::Progress(decode(body)?)),
            name::QUERIES_TEST => Self::Query(QueryCall::Test(decode(body)?)),
            name::QUERIES_AVAILABILITY => Self::Query(QueryCall::Availability(decode(body)?)),

            name::SERVICES_LIST => Self::Agent(AgentCall::ListServices(decode(body)?)),
            name::SERVICES_INSTANCES => Self::Agent(AgentCall::ListInstances(decode(body)?)),
            name::SERVICES_FIND => Self::Agent(AgentCall::FindInstances(decode(body)?)),
            name::SERVICES_GROUPS => Self::Agent(AgentCall::ListGroups(decode(body)?)),
            name::SERVICES_ANNOUNCED => Self::Agent(AgentCall::AnnouncedInstances),
            name::SNAPSHOT_SERVICES => Self::Agent(AgentCall::Announcements),
            name::SNAPSHOT_LOCALITY => Self::Agent(AgentCall::Locality),
            name::TEMPLATES_REPORT => Self::Agent(AgentCall::ReportTemplate(decode(body)?)),

            name::SERVICES_REGISTER => Self::Agent(AgentCall::Register(decode(body)?)),
            name::SERVICES_DEREGISTER => Self::Agent(AgentCall::Deregister(decode(body)?)),
            name::SERVICES_REPORT => Self::Agent(AgentCall::Report(decode(body)?)),
            name::SERVICES_DRAIN => Self::Agent(AgentCall::Drain(decode(body)?)),

            name::TRUST_STATUS => Self::Agent(AgentCall::TrustStatus),
            name::TRUST_ACCESS => Self::Agent(AgentCall::ClusterAccess),
            name::TRUST_UNSIGNED => Self::Agent(AgentCall::MembersWithUnsignedValues),
            name::TRUST_ADD => {
                // A client of version 0.2 has no way to pass -force on.
                let publication = Publication::new(decode(body)?, None, true);
                Self::Agent(AgentCall::Admin(trust::Request::Publish(publication)))
            }
            name::TRUST_ADMIN => Self::Agent(AgentCall::Admin(decode(body)?)),

            name::VALUES_GET => Self::Agent(AgentCall::GetValue(decode(body)?)),
            name::VALUES_WRITE => Self::Agent(AgentCall::WriteValues(decode(body)?)),
            name::VALUES_DELETE_PREFIX => Self::Agent(AgentCall::DeleteValues(decode(body)?)),
            name::VALUES_OPEN => Self::OpenReader(decode(body)?),
            name::VALUES_NEXT => Self::NextPage(decode(body)?),

            name::VALUES_GET_VERSION => Self::Agent(AgentCall::GetVersion(decode(body)?)),
            name::VALUES_OPEN_VERSIONS => {
                let request: OpenRequest = decode(body)?;
                Self::OpenReader(OpenRequest { has_versions: true, ..request })
            }
            name::VALUES_HISTORY => Self::Agent(AgentCall::ValueHistory(decode(body)?)),
            name::VALUES_RESTORE => Self::Agent(AgentCall::RestoreValues(decode(body)?)),
            name::VALUES_REVERT_PREFIX => Self::Agent(AgentCall::RevertValues(decode(body)?)),
            name::VALUES_CHECK_COPIES => Self::Agent(AgentCall::CheckCopies(decode(body)?)),
            name::VALUES_FLUSH => Self::Agent(AgentCall::FlushValues(decode(body)?)),

            name::VALUES_STATUS => Self::Agent(AgentCall::ValueStatus),
            name::VALUES_ACCEPT => Self::Agent(AgentCall::Decide(Decision::Accept)),
            name::VALUES_MERGE => Self::Agent(AgentCall::Decide(Decision::Merge)),
            name::VALUES_DISCARD => Self::Agent(AgentCall::Decide(Decision::Discard)),
            name::VALUES_FORGET => Self::Agent(AgentCall::Decide(Decision::Forget)),

            _ => return Err(InvalidCall::Unknown(name.to_owned())),
        })
    }
}
