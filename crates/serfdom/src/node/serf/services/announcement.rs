//! The handle of a service that this node announces.

use std::sync::Arc;

use serfdom_discovery::definition::Definition;
use serfdom_discovery::health::is_drained;
use serfdom_discovery::local::services::Report;

use super::registry::{Registry, reply};
use super::service::ServiceError;
use crate::node::error::Error;
use crate::node::serf::Serf;

/// A service that this node announces. Dropping it withdraws the service.
///
/// To change a service, drop this and announce it again. An operator's drain and weight stay with its ID.
#[derive(derive_more::Debug)]
#[debug("Announcement({id})")]
#[must_use = "dropping it withdraws the service"]
pub struct Announcement {
    serf: Serf,
    registry: Arc<Registry>,
    id: String,
}

impl Announcement {
    pub(super) async fn begin(
        serf: Serf,
        registry: Arc<Registry>,
        definition: Definition,
    ) -> Result<Self, ServiceError> {
        let id = definition.id().to_owned();
        let registered = registry.change(|local, now| {
            if local.services().name_of(&id).is_some() {
                return Err(ServiceError::IdTaken(id.clone()));
            }
            let registered = local.register(Box::new(move |_| Ok(definition.clone())), now);
            registry.restore_overrides(local, &id, now);
            Ok((registered, local.services().name_of(&id).is_some()))
        });
        let (registered, is_admitted) = registered?;

        // The handle exists before the wait, so that an error or a dropped future withdraws the service.
        let handle = is_admitted.then(|| Self { serf: serf.clone(), registry, id });
        reply(&serf, registered).await?.map_err(ServiceError::of)?;
        Ok(handle.expect("a rejected service has an error"))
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
    /// The node has shut down.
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
        reply(&self.serf, reported).await?.map(drop).map_err(ServiceError::of)
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        self.registry.withdraw(&self.id);
    }
}
