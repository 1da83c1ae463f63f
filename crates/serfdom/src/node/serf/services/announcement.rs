//! The handle of a service that this node announces.

use std::sync::Arc;

use serfdom_discovery::definition::Definition;
use serfdom_discovery::health::is_drained;
use serfdom_discovery::local::replies::ServiceResult;
use serfdom_discovery::local::services::Report;
use serfdom_discovery::local::state::Local;
use serfdom_proto::swim::Instant;
use tokio::sync::oneshot;

use super::registry::{Registry, reply};
use super::service::{Service, ServiceError};
use crate::node::error::Error;
use crate::node::serf::Serf;

/// A service that this node announces. Dropping it withdraws the service.
///
/// An operator's drain and weight stay with its ID, also if you announce that ID again later.
#[derive(derive_more::Debug)]
#[debug("Announcement({id})")]
#[must_use = "dropping it withdraws the service"]
pub struct Announcement {
    serf: Serf,
    registry: Arc<Registry>,
    id: String,
    is_withdrawn: bool,
}

impl Announcement {
    pub(super) async fn begin(
        serf: Serf,
        registry: Arc<Registry>,
        definition: Definition,
        failure: Option<String>,
    ) -> Result<Self, ServiceError> {
        let id = definition.id().to_owned();
        let registered = registry.change(|local, now| {
            if local.services().name_of(&id).is_some() {
                return Err(ServiceError::IdTaken(id.clone()));
            }
            let registered = register(local, definition, failure, now);
            registry.restore_overrides(local, &id, now);
            Ok((registered, local.services().name_of(&id).is_some()))
        });
        let (registered, is_admitted) = registered?;

        // The handle exists before the wait, so that an error or a dropped future withdraws the service.
        let handle = is_admitted.then(|| Self { serf: serf.clone(), registry, id, is_withdrawn: false });
        until_watched(&serf, registered).await?;
        Ok(handle.expect("a rejected service has an error"))
    }

    /// Replaces the description of the service, without taking it out of rotation or moving its keys. Its health stays as
    /// it is, unless the new one is [failing](Service::failing).
    ///
    /// # Errors
    /// The new service has another ID, or [`Services::announce`](super::Services::announce) would reject it. The
    /// former one then stays.
    ///
    /// # Cancel safety
    /// The change may take effect even if you drop the future.
    pub async fn update(&self, service: Service) -> Result<(), ServiceError> {
        let failure = service.failure.clone();
        let definition = self.serf.services().define(service).await?;
        if definition.id() != self.id {
            let (new, own) = (definition.id(), &self.id);
            return Err(ServiceError::Invalid(format!(
                "its ID is '{new}', but an update must keep the ID '{own}'"
            )));
        }

        let registered = self.registry.change(|local, now| {
            let checks =
                local.services().announced(&self.id).map(|service| service.checks).unwrap_or_default();
            let current = checks.into_iter().find(|check| check.is_failing).map(|check| check.error);
            register(local, definition, failure.or(current), now)
        });
        until_watched(&self.serf, registered).await
    }

    /// Withdraws the service, and waits until this node has announced that. The other members hear of it a moment later,
    /// so keep serving until your calls have ended.
    ///
    /// # Errors
    /// The node has left or shut down, which has ended the service too.
    ///
    /// # Cancel safety
    /// The service is withdrawn even if you drop the future.
    pub async fn withdraw(mut self) -> Result<(), ServiceError> {
        self.is_withdrawn = true;
        until_watched(&self.serf, self.registry.withdraw(&self.id)).await
    }

    /// Takes the service out of rotation until you call [`Self::pass`]. Operators see the first 256 bytes of the reason.
    ///
    /// # Errors
    /// The node has left or shut down.
    ///
    /// # Cancel safety
    /// The report takes effect even if you drop the future.
    pub async fn fail(&self, reason: impl Into<String>) -> Result<(), ServiceError> {
        self.report(Err(reason.into())).await
    }

    /// Reports that the service is healthy again. An operator's drain stays.
    ///
    /// # Errors
    /// The node has left or shut down.
    ///
    /// # Cancel safety
    /// The report takes effect even if you drop the future.
    pub async fn pass(&self) -> Result<(), ServiceError> {
        self.report(Ok(())).await
    }

    /// Whether an operator has drained this service or its node, or has set its weight to 0.
    pub fn is_drained(&self) -> bool {
        let service = self.registry.read(|local| local.services().announced(&self.id));
        service.is_some_and(|service| service.is_drained)
            || self.serf.local_member().is_some_and(|own| is_drained(&own))
    }

    /// Waits until [`Self::is_drained`] has this value, for example to stop taking jobs from a queue. This method is
    /// cancel safe.
    ///
    /// # Errors
    /// The node has left or shut down.
    pub async fn wait_for_drain(&self, is_drained: bool) -> Result<(), Error> {
        let updates = self.serf.member_updates();
        loop {
            let next_change = updates.next_change();
            if self.is_drained() == is_drained {
                return Ok(());
            }
            next_change.await?;
        }
    }

    async fn report(&self, result: Result<(), String>) -> Result<(), ServiceError> {
        let report = Report::OfService { id: &self.id, check: None, result };
        let reported = self.registry.change(|local, now| local.report(report, now));
        until_watched(&self.serf, reported).await
    }
}

/// Both changes are made under one lock, so a failing service is never announced as healthy.
fn register(
    local: &mut Local,
    definition: Definition,
    failure: Option<String>,
    now: Instant,
) -> oneshot::Receiver<ServiceResult> {
    let id = definition.id().to_owned();
    let wanted = definition.clone();
    let registered = local.register(Box::new(move |_| Ok(definition.clone())), now);

    if let Some(reason) = failure.filter(|_| local.services().registered(&id).is_ok_and(|it| *it == wanted)) {
        drop(local.report(Report::OfService { id: &id, check: None, result: Err(reason) }, now));
    }
    registered
}

/// Waits for the reply to a change, and until the watches of this node show it.
async fn until_watched(serf: &Serf, changed: oneshot::Receiver<ServiceResult>) -> Result<(), ServiceError> {
    reply(serf, changed).await?.map_err(ServiceError::of)?;
    serf.flush_watches().await;
    Ok(())
}

impl Drop for Announcement {
    fn drop(&mut self) {
        // The program may have announced the ID again since.
        if !self.is_withdrawn {
            drop(self.registry.withdraw(&self.id));
        }
    }
}
