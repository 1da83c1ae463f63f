//! Answers the calls of agents. Agents and embedded nodes share the calls here, and each [`Host`] may add its own.
//!
//! The body of a call is its name, a line break, and JSON. The response is JSON.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom_discovery::maintenance::{self, AppliedWeight, MaintenanceError, MemberDrain, MemberWeight};
use serfdom_proto::serf::Calls;
#[cfg(feature = "trust")]
use serfdom_proto::serf::trust::{Right, Role, TrustError};
use serfdom_proto::swim::Name;
use serfdom_proto::text::{logged_name, printable};

use crate::node::serf::Serf;
use crate::node::serf::request::Request;
#[cfg(feature = "trust")]
use crate::node::serf::rotation::participant::{self, Participant};
use crate::node::subscription::Events;

/// What differs between an agent and an embedded node.
pub trait Host: Send + Sync + 'static {
    /// The node that receives the calls.
    fn node(&self) -> &Serf;

    /// Why other members may not change this node, if its settings forbid that.
    fn maintenance_ban(&self) -> Option<MaintenanceError>;

    /// Returns a warning if a restart undoes the change.
    fn drain(
        &self,
        drain: &MemberDrain,
        sender: &str,
    ) -> impl Future<Output = Maintained<Option<String>>> + Send;

    /// Sets or resets the weight of a service.
    fn set_weight(
        &self,
        change: &MemberWeight,
        sender: &Name,
    ) -> impl Future<Output = Maintained<AppliedWeight>> + Send;

    /// The node's part in key rotations.
    #[cfg(feature = "trust")]
    fn participant(&self) -> &Participant;

    /// Whether the node runs a rotation itself.
    #[cfg(feature = "trust")]
    fn is_rotating(&self) -> bool {
        false
    }

    /// See [`Participant::apply`].
    #[cfg(feature = "trust")]
    fn set_excluded(&self, _: &std::collections::BTreeSet<String>) {}

    /// Answers any other call. It must check the role of the sender itself.
    fn answer(&self, name: &str, body: &[u8], call: &Request) -> impl Future<Output = Answer> + Send;
}

/// The error is part of the response, because a rejection has only a text.
pub type Maintained<T> = Result<T, MaintenanceError>;
/// The response in JSON.
pub type Answer = Result<Vec<u8>, Rejection>;

/// Why a call is rejected, in words for its sender.
#[derive(Debug)]
#[non_exhaustive]
pub struct Rejection(String);

impl<E: ToString> From<E> for Rejection {
    fn from(reason: E) -> Self {
        Self(reason.to_string())
    }
}

/// Answers calls until the node has shut down. The node limits the number and the size of open requests.
pub fn serve(host: Arc<impl Host>, mut calls: Events<Request>) {
    host.node().clone().spawn(async move {
        while let Some(call) = calls.recv().await {
            host.node().spawn(respond(host.clone(), call));
        }
    });
}

async fn respond(host: Arc<impl Host>, call: Request) {
    let sent = match execute(&*host, &call).await {
        Ok(result) => call.respond(result).await,
        Err(Rejection(reason)) => call.reject(reason).await,
    };
    if let Err(error) = sent {
        log::debug!(target: "agent", "cannot answer '{}': {error}", logged_name(call.from.as_bytes()));
    }
}

async fn execute(host: &impl Host, call: &Request) -> Answer {
    let body = call.body.strip_prefix(Calls::PREFIX).unwrap_or(&call.body);
    let (name, body) = split(body).ok_or("an agent accepts only the calls of other agents")?;
    match name {
        maintenance::DRAIN => encode(&drain(host, call, decode(body)?).await),
        maintenance::WEIGHT => encode(&set_weight(host, call, decode(body)?).await),
        #[cfg(feature = "trust")]
        "trust-digest" => encode(&host.node().trust().settled_records_digest()),
        #[cfg(feature = "trust")]
        participant::CHECK | participant::BEGIN | participant::APPLY => {
            let (serf, keys) = (host.node(), host.participant());
            authorize_call(serf, call, None)?;
            match name {
                participant::CHECK => encode(&keys.check(serf, &decode(body)?, host.is_rotating()).await),
                participant::BEGIN => encode(&keys.begin(serf, decode(body)?).await?),
                _ => encode(&keys.apply(serf, |names| host.set_excluded(names), decode(body)?).await?),
            }
        }
        _ => host.answer(name, body, call).await,
    }
}

async fn drain(host: &impl Host, call: &Request, drain: MemberDrain) -> Maintained<Option<String>> {
    admit_maintenance(host, call)?;
    maintenance::validate_reason(&drain.reason)?;

    let sender = logged_name(call.from.as_bytes());
    let warning = host.drain(&drain, &sender).await?;
    log::info!(target: "agent", "a member has changed a drain: from={sender} drained={}", drain.drained);
    Ok(warning)
}

async fn set_weight(host: &impl Host, call: &Request, change: MemberWeight) -> Maintained<AppliedWeight> {
    admit_maintenance(host, call)?;

    let applied = host.set_weight(&change, &call.from).await?;
    let [sender, id] = [call.from.as_bytes(), change.service.as_bytes()].map(logged_name);
    log::info!(target: "agent", "a member has changed a weight: from={sender} service={id} weight={}", applied.weight);
    Ok(applied)
}

/// Checks that the sender may drain, restart or reload this node.
///
/// # Errors
/// Its role or the node's settings forbid that.
#[cfg_attr(not(feature = "trust"), expect(unused_variables))]
pub fn admit_maintenance(host: &impl Host, call: &Request) -> Maintained<()> {
    #[cfg(feature = "trust")]
    authorize_call(host.node(), call, Some(Right::Maintain))
        .map_err(|error| MaintenanceError::new(maintenance::ErrorKind::Disabled, error))?;
    host.maintenance_ban().map_or(Ok(()), Err)
}

/// Reads the body of a call.
///
/// # Errors
/// It is malformed.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Rejection> {
    serde_json::from_slice(body)
        .map_err(|error| format!("invalid request: {}", printable(&error.to_string())).into())
}

/// Writes a response.
///
/// # Errors
/// It has no form in JSON.
pub fn encode(result: &impl Serialize) -> Answer {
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
