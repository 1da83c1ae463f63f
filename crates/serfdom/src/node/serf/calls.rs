//! Answers the calls of agents on an embedded node, so that an operator's commands work without help from the program.

use std::sync::Arc;

use serde::Serialize;
use serfdom_discovery::local::state::TagChange;
use serfdom_discovery::maintenance::{
    self, AppliedWeight, ErrorKind, MaintenanceError, MemberDrain, MemberWeight, service_error,
};
#[cfg(feature = "trust")]
use serfdom_proto::serf::trust::{Right, Role, TrustError};
use serfdom_proto::serf::{Calls, META_MAX};
use serfdom_proto::text::logged_name;

use crate::config::Config;
use crate::node::error::StartError;
use crate::node::serf::Serf;
use crate::node::serf::request::{self, Request};
#[cfg(feature = "trust")]
use crate::node::serf::rotation::participant::{self, Participant};
use crate::node::serf::services::registry::reply;

/// The bytes that the tag of a drain can add to the meta data.
const DRAIN_TAG_BYTES: usize = 15;

pub(super) struct CallServer {
    is_maintenance_disabled: bool,
    #[cfg(feature = "trust")]
    participant: Participant,
}

/// The text is the message for the caller.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    /// Agents recognize these words.
    #[error("this agent does not have the call: it is an embedded node")]
    Unknown,
    #[error("invalid request: {0}")]
    Body(#[from] serde_json::Error),
    #[cfg(feature = "trust")]
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[cfg(feature = "trust")]
    #[error(transparent)]
    Keys(#[from] participant::Rejection),
}

impl CallServer {
    /// A node that has stopped during a rotation must start with locked keys.
    pub(super) fn prepare(config: &mut Config) -> Result<Self, StartError> {
        Ok(Self {
            is_maintenance_disabled: config.disable_remote_maintenance,
            #[cfg(feature = "trust")]
            participant: {
                let mut participant = Participant::restore(config).map_err(|error| {
                    StartError::Exclusion { path: error.path, reason: error.reason.to_string() }
                })?;
                config.keys_locked |= participant.starts_locked();
                participant
            },
        })
    }

    /// `serf` must not keep the node running.
    pub(super) fn serve(self, serf: Serf) {
        let (recipient, mut calls) = request::queue();
        serf.inner.driver.subscribe(|handler| handler.set_call_recipient(recipient));

        let server = Arc::new(self);
        serf.clone().spawn(async move {
            while let Some(call) = calls.recv().await {
                serf.spawn(server.clone().answer(serf.clone(), call));
            }
        });
    }

    async fn answer(self: Arc<Self>, serf: Serf, call: Request) {
        // A caller that has stopped waiting reports that itself.
        let _ = match self.execute(&serf, &call).await {
            Ok(result) => call.respond(result).await,
            Err(rejection) => call.reject(rejection.to_string()).await,
        };
    }

    async fn execute(&self, serf: &Serf, call: &Request) -> Result<Vec<u8>, Rejection> {
        let (name, body) = call.body.strip_prefix(Calls::PREFIX).and_then(split).ok_or(Rejection::Unknown)?;
        match name {
            maintenance::DRAIN => encode(&self.drain(serf, call, serde_json::from_slice(body)?).await),
            maintenance::WEIGHT => encode(&self.set_weight(serf, call, serde_json::from_slice(body)?).await),
            #[cfg(feature = "trust")]
            "trust-digest" => encode(&serf.trust().settled_records_digest()),
            #[cfg(feature = "trust")]
            participant::CHECK | participant::BEGIN | participant::APPLY => {
                authorize_call(serf, call, None)?;
                self.take_key_step(serf, name, body).await
            }
            _ => Err(Rejection::Unknown),
        }
    }

    #[cfg(feature = "trust")]
    async fn take_key_step(&self, serf: &Serf, name: &str, body: &[u8]) -> Result<Vec<u8>, Rejection> {
        let keys = &self.participant;
        match name {
            participant::CHECK => encode(&keys.check(serf, &serde_json::from_slice(body)?, false).await),
            participant::BEGIN => encode(&keys.begin(serf, serde_json::from_slice(body)?).await?),
            _ => {
                keys.apply(serf, |_| {}, serde_json::from_slice(body)?).await?;
                encode(&())
            }
        }
    }

    /// Returns the name of the sender for the log.
    fn admit_maintenance(&self, serf: &Serf, call: &Request) -> Result<String, MaintenanceError> {
        #[cfg(feature = "trust")]
        authorize_call(serf, call, Some(Right::Maintain))
            .map_err(|error| MaintenanceError::new(ErrorKind::Disabled, error))?;
        if self.is_maintenance_disabled {
            let message = format!(
                "the member '{}' is an embedded node with the setting 'disable_remote_maintenance', so only its program can change it",
                logged_name(serf.name().as_bytes())
            );
            return Err(MaintenanceError::new(ErrorKind::Disabled, message));
        }
        Ok(logged_name(call.from.as_bytes()))
    }

    /// Returns the warning for the operator.
    async fn drain(
        &self,
        serf: &Serf,
        call: &Request,
        drain: MemberDrain,
    ) -> Result<Option<String>, MaintenanceError> {
        let sender = self.admit_maintenance(serf, call)?;
        maintenance::validate_reason(&drain.reason)?;
        let registry = serf.services().registry().clone();

        // A drain without a text keeps the current reason.
        let mut reason = registry.read(|local| match &drain.service {
            Some(id) => local.services().drain_reason(id).to_owned(),
            None => local.announcement().drain_reason,
        });
        if reason.is_empty() || !drain.reason.trim().is_empty() {
            reason = maintenance::with_sender(&drain.reason, &sender);
        }

        if let Some(id) = &drain.service {
            let changed = registry.change(|local, now| local.set_drain(id, drain.drained, &reason, now));
            reply(serf, changed)
                .await
                .map_err(unanswered)?
                .map_err(|error| service_error(serf.name(), &error))?;
        } else {
            if drain.drained && !registry.read(|local| local.is_drained()) {
                check_room_for_drain(serf)?;
            }
            let change = if drain.drained { TagChange::drain(&reason) } else { TagChange::end_of_drain() };
            let changed = registry.change(|local, now| local.change_tags(change, now));
            reply(serf, changed).await.map_err(unanswered)?.map_err(unanswered)?;
        }

        log::info!(target: "serf", "a member has changed a drain: from={sender} drained={}", drain.drained);
        Ok(drain.drained.then(|| ends_at_restart("drain")))
    }

    async fn set_weight(
        &self,
        serf: &Serf,
        call: &Request,
        change: MemberWeight,
    ) -> Result<AppliedWeight, MaintenanceError> {
        let sender = self.admit_maintenance(serf, call)?;
        let registry = serf.services().registry().clone();

        let (changed, service) = registry.change(|local, now| {
            (
                local.set_weight(&change.service, change.weight, now),
                local.services().announced(&change.service),
            )
        });
        reply(serf, changed)
            .await
            .map_err(unanswered)?
            .map_err(|error| service_error(serf.name(), &error))?;

        let mut applied = AppliedWeight::default();
        applied.weight = service.map_or(0, |service| service.listed_weight());
        applied.warning = change.weight.map(|_| ends_at_restart("weight"));
        log::info!(target: "serf", "a member has changed a weight: from={sender} service={} weight={}", change.service, applied.weight);
        Ok(applied)
    }
}

/// Longer tags would displace the mark that lets agents call this node, so nobody could end the drain.
fn check_room_for_drain(serf: &Serf) -> Result<(), MaintenanceError> {
    if serf.local_member().is_some_and(|own| own.meta.len() + DRAIN_TAG_BYTES > META_MAX) {
        let message = "the tags of the member leave no room for a drain; shorten them, or drain its services";
        return Err(MaintenanceError::new(ErrorKind::Invalid, message));
    }
    Ok(())
}

fn ends_at_restart(subject: &str) -> String {
    format!("the member is an embedded node, so the {subject} ends when its program restarts")
}

fn unanswered(error: impl ToString) -> MaintenanceError {
    MaintenanceError::new(ErrorKind::Unanswered, error)
}

fn encode(result: &impl Serialize) -> Result<Vec<u8>, Rejection> {
    Ok(serde_json::to_vec(result)?)
}

/// Splits the body of a request into the name of its call and the JSON.
pub fn split(body: &[u8]) -> Option<(&str, &[u8])> {
    let end = body.iter().position(|&byte| byte == b'\n')?;
    let name = str::from_utf8(&body[..end]).ok()?;
    Some((name, &body[end + 1..]))
}

/// Checks that the sender of a call has the role `admin`, or else `right` for the name of this node.
///
/// # Errors
/// It has not, and this node enforces roles.
#[cfg(feature = "trust")]
pub fn authorize_call(serf: &Serf, request: &Request, right: Option<Right>) -> Result<(), TrustError> {
    authorize_role(serf, request, |role| match right {
        Some(right) => role.require(right, serf.name().as_bytes()),
        None => role.require_admin(),
    })
}

/// Like [`authorize_call`], with any check of the sender's role.
///
/// # Errors
/// The check fails, and this node enforces roles.
#[cfg(feature = "trust")]
pub fn authorize_role(
    serf: &Serf,
    request: &Request,
    check: impl FnOnce(&Role) -> Result<(), TrustError>,
) -> Result<(), TrustError> {
    let Some(Err(error)) = request.role.as_ref().map(check) else { return Ok(()) };
    serf.trust().record_refusal(request.from.clone(), error.clone());
    if serf.trust().is_enforcing() { Err(error) } else { Ok(()) }
}
