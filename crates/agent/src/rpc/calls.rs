//! Calls: requests that HashiCorp's protocol does not have, such as those for services and shared values.
//!
//! A call has a name and a JSON body, and travels in the command `members-filtered`. This module translates it into an
//! [operation](serfdom_agent_core::operations).

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom_agent_core::core::subscription::Subscription;
use serfdom_agent_core::core::values::Decision;
use serfdom_agent_core::operations::access::Access;
use serfdom_agent_core::operations::call::{InvalidCall, decode, encode};
use serfdom_agent_core::operations::entrance::Execute;
use serfdom_agent_core::operations::error::Outcome;
use serfdom_agent_core::operations::templates::{Ask, AwaitChange, BeginRendering, NoteCommand};
use serfdom_agent_core::operations::values::Decide;
use serfdom_client::remote::wire::{NextRequest, OpenRequest, name};
use serfdom_client::remote::{
    Call, deploys, health, keys, maintenance, problems, queries, reload, services, trust, values,
};
use serfdom_templates::reporter::{ForgetTemplate, ReportTemplate};
use serfdom_templates::state_reader::{GetLocality, ListAnnouncements};
use tokio::task::spawn_blocking;

use super::reader::Subject;

/// Runs an operation, and returns its response in JSON.
pub(super) type Work = BoxFuture<'static, Outcome<Vec<u8>>>;

/// A call, by the way in which it runs.
pub(super) enum Started {
    /// It completes even if the connection closes. The next request waits for it.
    Ordered(Work),
    /// It may wait for long, so other requests go on in the meantime. It ends with the connection.
    Waiting(Work),
    /// Opens a list or a watch, which belongs to the connection.
    OpenReader(Subject),
    /// Requests the next page of such a reader. That needs no right, because the token of a connection never changes.
    NextPage(NextRequest),
}

type Route = (&'static str, fn(&Access, &[u8]) -> Result<Started, InvalidCall>);

/// The calls whose body is the request of their operation.
const ROUTES: &[Route] = &[
    ordered::<health::MemberHealth>(),
    large::<health::Problems>(),
    large::<health::CompleteProblems>(),
    large::<problems::ListProblems>(),
    ordered::<problems::ReportContainers>(),
    ordered::<reload::Reload>(),
    ordered::<reload::ReloadMember>(),
    ordered::<queries::CheckMessage>(),
    ordered::<queries::ChooseForJob>(),
    ordered::<deploys::GetPlan>(),
    large::<deploys::ListDeploy>(),
    ordered::<deploys::CheckDeploy>(),
    ordered::<deploys::BeginDeploy>(),
    waiting::<deploys::Install>(),
    waiting::<deploys::Reinstall>(),
    waiting::<deploys::Reject>(),
    ordered::<deploys::FinishDeploy>(),
    ordered::<deploys::SetMinimum>(),
    ordered::<deploys::RecordOutcome>(),
    ordered::<keys::RotateKey>(),
    ordered::<keys::WaitForRotation>(),
    ordered::<maintenance::MemberStatus>(),
    ordered::<maintenance::RestartMember>(),
    ordered::<maintenance::DrainMember>(),
    ordered::<maintenance::SetWeight>(),
    ordered::<maintenance::MemberVersions>(),
    waiting::<queries::WatchQuery>(),
    waiting::<queries::QueryProgress>(),
    waiting::<queries::TestMember>(),
    waiting::<queries::ListAvailability>(),
    large::<services::ListServices>(),
    large::<services::ListInstances>(),
    large::<services::FindInstances>(),
    ordered::<services::ListGroups>(),
    large::<services::AnnouncedInstances>(),
    waiting::<services::AwaitInstances>(),
    waiting::<services::AwaitCandidates>(),
    ordered::<services::Register>(),
    ordered::<services::Deregister>(),
    ordered::<services::ForgetService>(),
    ordered::<services::ReportService>(),
    ordered::<services::DrainService>(),
    ordered::<trust::TrustStatus>(),
    ordered::<trust::ClusterAccess>(),
    ordered::<trust::MembersWithUnsignedValues>(),
    ordered::<trust::AddRecord>(),
    ordered::<trust::Administer>(),
    ordered::<values::GetValue>(),
    ordered::<values::GetVersion>(),
    ordered::<values::ListVersions>(),
    ordered::<values::BeginRevert>(),
    ordered::<values::WriteValues>(),
    ordered::<values::RestoreValues>(),
    ordered::<values::DeleteValues>(),
    ordered::<values::RevertValues>(),
    ordered::<values::CheckCopies>(),
    ordered::<values::FlushValues>(),
    ordered::<values::ValueStatus>(),
    large::<ListAnnouncements>(),
    ordered::<GetLocality>(),
    ordered::<ReportTemplate>(),
    ordered::<ForgetTemplate>(),
];

pub(super) fn start(
    access: &Access,
    subscription: &Arc<Subscription>,
    name: &str,
    body: &[u8],
) -> Result<Started, InvalidCall> {
    if let Some((_, start)) = ROUTES.iter().find(|(own, _)| *own == name) {
        return start(access, body);
    }

    let decide = |decision| Started::Ordered(work::<Decide>(access, decision));
    let subscription = subscription.clone();
    Ok(match name {
        name::VALUES_ACCEPT => decide(Decision::Accept),
        name::VALUES_MERGE => decide(Decision::Merge),
        name::VALUES_DISCARD => decide(Decision::Discard),
        name::VALUES_FORCE_DISCARD => decide(Decision::ForceDiscard),
        name::VALUES_FORGET => decide(Decision::Forget),

        name::SERVICES_OPEN => Started::OpenReader(Subject::Instances(decode(body)?)),
        name::VALUES_OPEN => Started::OpenReader(Subject::Values(decode(body)?)),
        name::VALUES_OPEN_VERSIONS => {
            Started::OpenReader(Subject::Values(OpenRequest { has_versions: true, ..decode(body)? }))
        }
        name::VALUES_NEXT => Started::NextPage(decode(body)?),

        name::TEMPLATES_BEGIN => {
            Started::Ordered(work::<BeginRendering>(access, (subscription, decode(body)?)))
        }
        name::TEMPLATES_ASK => Started::Ordered(work::<Ask>(access, (subscription, decode(body)?))),
        name::TEMPLATES_COMMAND => Started::Ordered(work::<NoteCommand>(access, subscription)),
        name::TEMPLATES_WAIT => Started::Waiting(work::<AwaitChange>(access, subscription)),
        _ => return Err(InvalidCall::Unknown(name.to_owned())),
    })
}

const fn ordered<O: Execute + Call<Request: DeserializeOwned, Response: Serialize>>() -> Route {
    (O::NAME, |access, body| Ok(Started::Ordered(work::<O>(access, request(body)?))))
}

const fn waiting<O: Execute + Call<Request: DeserializeOwned, Response: Serialize>>() -> Route {
    (O::NAME, |access, body| Ok(Started::Waiting(work::<O>(access, request(body)?))))
}

/// Like [`ordered`], for a response that grows with the cluster. Encoding it here would pause the node.
const fn large<O: Execute + Call<Request: DeserializeOwned, Response: Serialize>>() -> Route {
    (O::NAME, |access, body| {
        let response = access.run::<O>(request(body)?);
        Ok(Started::Ordered(Box::pin(async {
            let response = response.await?;
            Ok(spawn_blocking(move || encode(&response)).await?)
        })))
    })
}

fn work<O: Execute<Response: Serialize>>(access: &Access, request: O::Request) -> Work {
    let response = access.run::<O>(request);
    Box::pin(async { Ok(encode(&response.await?)) })
}

/// A call without arguments ignores its body.
fn request<T: DeserializeOwned>(body: &[u8]) -> Result<T, InvalidCall> {
    decode(if size_of::<T>() == 0 { b"null" } else { body })
}

#[cfg(test)]
mod tests {
    use serfdom_client::remote::wire::KeyRequest;

    use super::*;

    #[test]
    fn call_without_arguments_needs_no_body() {
        assert!(request::<()>(b"").is_ok() && request::<KeyRequest>(b"").is_err());
    }

    #[test]
    fn invalid_call_is_an_error_without_control_characters() {
        let unknown = InvalidCall::Unknown("x\n".into()).to_string();
        assert_eq!(unknown, r"this agent does not have the call 'x\n'; upgrade it");

        let text = request::<KeyRequest>(br#"{"\u001b": 1}"#).expect_err("an unknown field").to_string();
        assert!(text.starts_with(r"invalid request: unknown field `\x1b`"), "{text}");
    }
}
