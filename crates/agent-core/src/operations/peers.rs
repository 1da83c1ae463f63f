//! The server for the [calls of other agents](crate::core::peers).

use std::collections::BTreeSet;
use std::sync::Arc;

use serfdom::internal::rotation::participant;
use serfdom::internal::rotation::participant::{Order, Rejection};
use serfdom::internal::{authorize_call, authorize_role, split};
use serfdom::trust::{Right, TrustError};
use serfdom::{Events, Request};
use serfdom_client::remote::deploys::{Failure, Progress, ServiceRelease, check_version};
use serfdom_client::remote::maintenance::{ErrorKind, MaintenanceError};
use serfdom_client::remote::queries::Watch;
use serfdom_client::remote::wire::{
    MemberDrain, MemberWeight, PROGRESS_WAIT, RestartRequest, WatchRequest, name,
};
use serfdom_support::task::spawn;
use serfdom_support::text::logged_name;
use tokio::time::timeout_at;

use super::call::{InvalidCall, decode, encode};
use crate::core::Core;

/// A call of another agent.
enum PeerCall {
    /// Whether this agent can take part in a rotation that excludes these members.
    CheckKeys(BTreeSet<String>),
    /// Locks the keys for such a rotation.
    BeginRotation(BTreeSet<String>),
    ApplyOrder(Order),

    AgentStatus,
    Restart(RestartRequest),
    Reload,
    Drain(MemberDrain),
    SetWeight(MemberWeight),
    Install(ServiceRelease),

    /// Keeps the result of the caller's next query.
    WatchQuery(WatchRequest),
    /// Of the watch with this ID.
    QueryProgress(u64),
    /// Attempts all checks once more.
    TestAvailability,
    /// A hash of the roles and invitations that this agent has.
    RecordsDigest,
    /// The number of values that this agent keeps only because of `trust_audit`.
    UnsignedValues,
    /// The values after this key that this agent keeps although their writer has lost its right.
    RetainedValues(String),
}

/// Why a call is rejected. The text is the message for the caller.
#[derive(Debug, thiserror::Error)]
enum PeerCallFailure {
    #[error("an agent accepts only the calls of other agents")]
    NoCall,
    #[error(transparent)]
    Invalid(#[from] InvalidCall),
    #[error(transparent)]
    Keys(#[from] Rejection),
    #[error("the checks have not ended in time")]
    SlowChecks,
    #[error(transparent)]
    Trust(#[from] TrustError),
}

impl PeerCall {
    fn decode(name: &str, body: &[u8]) -> Result<Self, InvalidCall> {
        Ok(match name {
            participant::CHECK => Self::CheckKeys(decode(body)?),
            participant::BEGIN => Self::BeginRotation(decode(body)?),
            participant::APPLY => Self::ApplyOrder(decode(body)?),

            name::MAINTENANCE_STATUS => Self::AgentStatus,
            name::MAINTENANCE_RESTART => Self::Restart(decode(body)?),
            name::MAINTENANCE_RELOAD => Self::Reload,
            name::MAINTENANCE_DRAIN => Self::Drain(decode(body)?),
            name::MAINTENANCE_WEIGHT => Self::SetWeight(decode(body)?),
            name::DEPLOYS_INSTALL => Self::Install(decode(body)?),

            name::QUERIES_WATCH => Self::WatchQuery(decode(body)?),
            name::QUERIES_PROGRESS => Self::QueryProgress(decode(body)?),
            name::QUERIES_TEST => Self::TestAvailability,

            name::TRUST_DIGEST => Self::RecordsDigest,
            name::TRUST_UNSIGNED => Self::UnsignedValues,
            name::TRUST_RETAINED => Self::RetainedValues(decode(body)?),
            _ => return Err(InvalidCall::Unknown(name.to_owned())),
        })
    }

    /// Checks the role of the sender. The match has no default, so a new call must be added.
    fn authorize(&self, core: &Core, request: &Request) -> Result<(), TrustError> {
        match self {
            Self::CheckKeys(_)
            | Self::BeginRotation(_)
            | Self::ApplyOrder(_)
            | Self::UnsignedValues
            | Self::RetainedValues(_) => authorize_call(core.node(), request, None),
            Self::Restart(_) | Self::Reload | Self::Drain(_) | Self::SetWeight(_) => {
                authorize_call(core.node(), request, Some(Right::Maintain))
            }
            Self::Install(install) => authorize_role(core.node(), request, |role| {
                role.require(Right::Deploy, install.service.as_bytes())
            }),
            // A watch has only the results of its sender's own query, which needs its right.
            Self::WatchQuery(_) | Self::QueryProgress(_) => Ok(()),
            Self::AgentStatus | Self::TestAvailability | Self::RecordsDigest => Ok(()),
        }
    }
}

/// Answers calls until the node has shut down. The node limits the number and the size of open requests.
pub async fn serve(core: Arc<Core>, mut requests: Events<Request>) {
    while let Some(request) = requests.recv().await {
        spawn(answer(core.clone(), request));
    }
}

async fn answer(core: Arc<Core>, request: Request) {
    let sent = match execute(&core, &request).await {
        Ok(result) => request.respond(result).await,
        Err(failure) => request.reject(failure.to_string()).await,
    };
    if let Err(error) = sent {
        log::debug!(target: "agent", "cannot answer '{}': {error}", logged_name(request.from.as_bytes()));
    }
}

/// Returns the result in JSON.
async fn execute(core: &Core, request: &Request) -> Result<Vec<u8>, PeerCallFailure> {
    let (name, body) = split(&request.body).ok_or(PeerCallFailure::NoCall)?;
    let call = PeerCall::decode(name, body)?;
    match (call.authorize(core, request), &call) {
        (
            Err(error),
            PeerCall::Restart(_) | PeerCall::Reload | PeerCall::Drain(_) | PeerCall::SetWeight(_),
        ) => {
            return Ok(encode(&Err::<(), _>(MaintenanceError::new(ErrorKind::Disabled, error))));
        }
        (Err(error), PeerCall::Install(_)) => {
            return Ok(encode(&Progress::Failed(Failure::new(error.to_string()))));
        }
        (result, _) => result?,
    }

    Ok(match call {
        PeerCall::CheckKeys(excluded) => encode(&core.rotations().check(&excluded).await),
        PeerCall::BeginRotation(excluded) => encode(&core.rotations().begin(excluded).await?),
        PeerCall::ApplyOrder(order) => {
            core.rotations().apply(order).await?;
            encode(&())
        }

        // Their errors are part of the result, because a rejection has only a text.
        PeerCall::AgentStatus => encode(&Ok::<_, MaintenanceError>(core.agent_status())),
        PeerCall::Restart(restart) => encode(&core.restart_for_peer(&request.from, &restart).await),
        PeerCall::Reload => encode(&core.reload_for_peer(&request.from).await),
        PeerCall::Drain(drain) => encode(&core.drain_for_peer(&request.from, &drain).await),
        PeerCall::SetWeight(change) => encode(&core.set_weight_for_peer(&request.from, &change).await),
        PeerCall::Install(ServiceRelease { service, release }) => {
            encode(&match check_version(&release.version) {
                Ok(()) => core.local().install(&service, &release),
                Err(error) => Progress::Failed(Failure::new(error.to_string())),
            })
        }

        PeerCall::WatchQuery(query) => {
            let id = core.query_results().watch(&request.from, &query.name, &query.payload);
            encode(&Watch::new(id, core.availability().current().with_run_id(core.run_id())))
        }
        PeerCall::QueryProgress(id) => {
            encode(&core.query_results().progress(&request.from, id, PROGRESS_WAIT).await)
        }
        PeerCall::UnsignedValues => encode(&core.unsigned_values()),
        PeerCall::RetainedValues(after) => encode(&core.retained_values(&after)),
        PeerCall::RecordsDigest => encode(&core.node().trust().settled_records_digest()),
        PeerCall::TestAvailability => {
            let tested = timeout_at(request.deadline.into(), core.availability().test()).await;
            encode(&tested.map_err(|_| PeerCallFailure::SlowChecks)?.with_run_id(core.run_id()))
        }
    })
}
