//! Calls: requests that HashiCorp's protocol does not have, such as those for services and shared values.
//!
//! A call has a name and a JSON body, and travels in the command `members-filtered`. [`serfdom_client::remote`] sends
//! it, [`call`] decodes it, and the other files execute it.

pub(super) mod call;
mod error;
mod health;
pub(super) mod queries;
pub(super) mod reader;
mod services;
mod values;

use serfdom_client::remote::trust::Request;

use self::call::AgentCall;
use self::error::{CallFailure, Outcome};
use crate::api::call::encode;
use crate::core::Core;
use crate::core::local::handle::LocalNode;
use crate::history::CheckErrors;
use crate::templates::failures::Renderer;

/// What a call keeps of its client, because it completes even if the connection closes.
pub(super) struct Caller {
    /// This node with the rights of the client.
    pub(super) local: LocalNode,
    pub(super) errors: CheckErrors,
    /// The name of its token, unless it has all rights.
    pub(super) token: Option<String>,
}

pub(super) async fn execute(core: &Core, caller: Caller, call: AgentCall) -> Outcome {
    let (local, errors, token) = (&caller.local, caller.errors, caller.token.as_deref());

    match call {
        AgentCall::MemberHealth(name) => health::of_member(core, name, errors).await,
        AgentCall::Problems => health::problems(core, errors).await,
        AgentCall::CompleteProblems => health::complete_problems(core, errors).await,

        AgentCall::ChooseForJob(job) => Ok(encode(&core.choose_for_job(job, token).await?)),

        AgentCall::RotateKey(options) => Ok(encode(&core.rotations().start(options)?)),
        AgentCall::WaitForRotation(last) => Ok(encode(&core.rotations().wait(last.id, last.steps).await?)),

        AgentCall::MemberStatus(call) => Ok(encode(&core.member_status(call.member.as_deref()).await)),
        AgentCall::RestartMember(call) => {
            Ok(encode(&core.restart_member(call.member.as_deref(), &call.body).await))
        }
        AgentCall::DrainMember(call) => {
            Ok(encode(&core.drain_member(local, call.member.as_deref(), &call.body).await))
        }
        AgentCall::SetWeight(call) => {
            Ok(encode(&core.set_member_weight(local, call.member.as_deref(), &call.body).await))
        }
        AgentCall::MemberVersions => Ok(encode(&core.member_versions())),

        AgentCall::ListServices(selection) => services::list(core, selection).await,
        AgentCall::ListInstances(selection) => services::instances(core, selection).await,
        AgentCall::FindInstances(selection) => services::find(core, selection).await,
        AgentCall::ListGroups(selection) => services::groups(core, selection).await,
        AgentCall::AnnouncedInstances => services::announced_instances(core).await,
        AgentCall::Announcements => services::announcements(core).await,
        AgentCall::Locality => Ok(encode(&*core.catalog().locality())),
        AgentCall::ReportTemplate(report) => {
            let renderer = Renderer::Client { token: token.map(str::to_owned) };
            Ok(encode(&core.template_failures().record(renderer, report)))
        }

        AgentCall::Register(settings) => services::register(local, settings).await,
        AgentCall::Deregister(id) => services::deregister(local, id).await,
        AgentCall::Report(report) => services::report(local, report).await,
        AgentCall::Drain(drain) => services::drain(local, drain).await,

        AgentCall::GetValue(request) => values::get(core, &request.key).await,
        AgentCall::WriteValues(request) => Ok(encode(&values::write_all(core, request, token).await)),
        AgentCall::DeleteValues(request) => Ok(encode(&core.delete_values(&request.prefix, token).await?)),
        AgentCall::GetVersion(request) => values::get_version(core, &request.key).await,
        AgentCall::ValueHistory(request) => Ok(encode(&core.value_history(&request.key).await?)),
        AgentCall::RestoreValues(request) => Ok(encode(&values::restore_all(core, request, token).await)),
        AgentCall::RevertValues(request) => values::revert_prefix(core, request, token).await,
        AgentCall::CheckCopies(request) => {
            values::confirmation(core.values().check_copies(request.copies).await)
        }
        AgentCall::FlushValues(request) => values::confirmation(core.values().flush(request.copies).await),
        AgentCall::ValueStatus => Ok(encode(&core.value_status().await)),
        AgentCall::Decide(decision) => values::confirmation(core.values().decide(decision).await),

        AgentCall::TrustStatus => Ok(encode(&core.trust_status().await)),
        AgentCall::ClusterAccess => Ok(encode(&core.cluster_access())),
        AgentCall::MembersWithUnsignedValues => Ok(encode(&core.members_with_unsigned_values().await)),
        AgentCall::Admin(request) => execute_for_admin(core, request).await,
    }
}

async fn execute_for_admin(core: &Core, request: Request) -> Outcome {
    Ok(match request {
        Request::Publish(publication) => encode(&core.add_record(&publication).await?),
        Request::PlanCollection => encode(&core.plan_collection()),
        Request::Confirm(members) => encode(&core.await_records(members).await),
        Request::Export => encode(&core.export_records().await?),
        Request::Import(records) => encode(&core.import_records(&records).await?),
        Request::Adopt { member, is_dry_run } => encode(&core.adopt(member, is_dry_run).await?),
        _ => return Err(CallFailure::UnknownRequest),
    })
}
