//! Service discovery on the same rules as the agent. Its two tasks start at their first use.

pub(crate) mod announcement;
mod finder;
pub(crate) mod follower;
pub(super) mod registry;
pub(crate) mod service;
pub(crate) mod watch;

use std::sync::{Arc, OnceLock};

use serfdom_discovery::definition::Definition;
use serfdom_discovery::locality::Locality;
use serfdom_discovery::service::{InvalidService, Service as Record, Strictness};
use serfdom_proto::serf::NodeState;

use self::announcement::Announcement;
use self::finder::Finder;
use self::registry::Registry;
use self::service::{Service, ServiceError};
use self::watch::ServiceWatch;
use crate::config::Config;
use crate::driver::requests::Closed;
use crate::identity::{Identity, NodeAddress};
use crate::node::serf::Serf;

/// Announces the services of this node, and finds those of the cluster. Returned by [`Serf::services`].
///
/// Neither it nor what it returns keeps the node running, so keep your [`Serf`] too.
#[derive(Clone, Debug)]
pub struct Services {
    serf: Serf,
}

/// What all handles of a node share.
pub(super) struct Discovery {
    locality: Arc<Locality>,
    registry: OnceLock<Arc<Registry>>,
    finder: OnceLock<Finder>,
}

impl<I: Identity, A: NodeAddress> Serf<I, A> {
    /// Announces and finds [services](crate::services).
    ///
    /// Needs the feature `services`.
    pub fn services(&self) -> Services {
        Services { serf: self.detached() }
    }
}

impl Services {
    /// Announces a service until you drop the result. Call it when your server accepts connections, or
    /// [begin as failing](Service::failing). When it returns, the watches of this node have the service.
    ///
    /// # Errors
    /// The service is invalid, does not fit, or is beyond the node's role; its ID is taken; or the node has left.
    ///
    /// # Cancel safety
    /// Dropping the future withdraws the service.
    pub async fn announce(&self, service: Service) -> Result<Announcement, ServiceError> {
        if self.serf.read(|node| node.config().accepts_calls) {
            return Err(ServiceError::Agent);
        }
        if self.serf.state() != NodeState::Alive {
            return Err(ServiceError::Node(Closed.into()));
        }

        let failure = service.failure.clone();
        Announcement::begin(self.serf.clone(), self.registry().clone(), self.define(service).await?, failure)
            .await
    }

    #[cfg_attr(not(feature = "trust"), expect(clippy::unused_async, reason = "only the role takes a wait"))]
    async fn define(&self, service: Service) -> Result<Definition, ServiceError> {
        let definition = service.define()?;
        #[cfg(feature = "trust")]
        self.check_role(&definition.service.name).await?;
        Ok(definition)
    }

    /// Follows the instances of the service with this name, in any case, whether agents or programs announce them.
    ///
    /// Pass the plain name, such as `api`, and select by tags with [`Instances::filter`](crate::services::Instances::filter).
    /// Any other name gets a warning in the log, because only Consul's clients can register one.
    pub fn watch(&self, name: impl Into<String>) -> ServiceWatch {
        let name = name.into();
        if let Err(error @ InvalidService::Name(_)) = Record::new(&name, 1).validate(Strictness::Strict) {
            log::warn!(target: "serf", "this watch will probably stay empty: {error}");
        }

        let Discovery { finder, locality, .. } = &*self.serf.inner.discovery;
        finder.get_or_init(|| Finder::start(self.serf.clone(), locality.clone())).watch(name)
    }

    pub(super) fn registry(&self) -> &Arc<Registry> {
        self.serf.inner.discovery.registry.get_or_init(|| Registry::start(self.serf.clone()))
    }

    /// A node learns its role from its cluster. If it finds none in time, it announces anyway, and its peers apply the role.
    #[cfg(feature = "trust")]
    async fn check_role(&self, service: &str) -> Result<(), ServiceError> {
        use serfdom_proto::serf::Readiness;
        use serfdom_proto::serf::trust::Right;

        if !self.serf.trust().is_enforcing() {
            return Ok(());
        }
        self.serf.wait_for_readiness(Readiness::HasMemberStates).await;

        match self.serf.trust().member(self.serf.name()) {
            Some(Ok(own)) => Ok(own.role.require(Right::Service, service.as_bytes())?),
            Some(Err(error)) if !error.is_early() => Err(error.into()),
            _ => Ok(()),
        }
    }
}

impl Discovery {
    pub(super) fn new(config: &Config) -> Self {
        let locality = Locality {
            site: config.site.clone(),
            zone: config.zone.clone(),
            failover: config.site_failover.clone(),
            minimum: config.local_minimum.max(1),
        };
        Self { locality: Arc::new(locality), registry: OnceLock::new(), finder: OnceLock::new() }
    }

    /// Waits until the watches have all changes that the node has made so far.
    pub(super) async fn flush(&self) {
        if let Some(finder) = self.finder.get() {
            finder.flush().await;
        }
    }

    /// Whether an operator's drain of the node is in effect.
    pub(super) fn is_drained(&self) -> bool {
        self.registry.get().is_some_and(|registry| registry.read(|local| local.is_drained()))
    }
}
