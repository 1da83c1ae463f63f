//! Refuses a drain or the weight 0 of another member if a service would fall below its minimum.

use std::time::Duration;

use serfdom::proto::serf::Readiness;
use serfdom::{Name, StateError};
use serfdom_client::remote::maintenance::{ErrorKind, MaintenanceError};
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::minimum::{Counted, Minimums, shortfalls};
use tokio::time::timeout;

use super::Core;
use super::local::deploys::plans_of;

/// The longest wait for the catalog to list a change that the member has confirmed.
const LISTED_WAIT: Duration = Duration::from_secs(2);
const UNCHECKED: &str = "no minimum was checked, because this agent has not caught up with its cluster yet";

/// The instances that a change takes out of rotation.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) member: &'a Name,
    /// The ID of a service, or `None` for all services of the member.
    pub(super) id: Option<&'a str>,
}

impl Target<'_> {
    /// All instances of the services that have a minimum.
    fn count<'c>(self, catalog: &'c Catalog, minimums: &Minimums) -> Vec<Counted<'c>> {
        let mut counted = Vec::new();
        for instance in catalog.instances(|_, service| minimums.contains_key(&service.lower_name())) {
            let (node, service) = (instance.node, instance.service);
            let is_taken = node.id == *self.member && self.id.is_none_or(|id| id == service.id.as_str());
            counted.push(Counted { service: service.name.as_str(), fitness: instance.fitness(), is_taken });
        }
        counted
    }

    /// Whether it has an instance in rotation whose service has a minimum.
    fn serves_minimum(self, catalog: &Catalog, minimums: &Minimums) -> bool {
        self.count(catalog, minimums).iter().any(Counted::leaves_rotation)
    }
}

impl Core {
    /// Runs `change`, which takes the target out, unless a minimum forbids that. `warning_of` finds the warning in its result.
    pub(super) async fn keeping_minimums<T>(
        &self,
        target: Target<'_>,
        change: impl Future<Output = Result<T, MaintenanceError>>,
        warning_of: fn(&mut T) -> &mut Option<String>,
    ) -> Result<T, MaintenanceError> {
        // Catching up can take long, and refusing until then would block drains even in a cluster without minimums.
        let Some(minimums) = self.minimums().await else {
            let mut result = change.await?;
            let warning = warning_of(&mut result);
            let other = warning.take().map(|other| format!("; {other}")).unwrap_or_default();
            *warning = Some(format!("{UNCHECKED}{other}"));
            return Ok(result);
        };
        if minimums.is_empty() {
            return change.await;
        }

        let catalog = self.catalog().with_services().await;
        let catalog = catalog.map_err(|error| MaintenanceError::new(ErrorKind::Unanswered, error))?;
        if !target.serves_minimum(&catalog, &minimums) {
            return change.await;
        }

        let _turn = self.minimum_turn.lock().await;
        let catalog = self.catalog().current().await;
        let shortfall = shortfalls(&target.count(&catalog, &minimums), &minimums).into_iter().next();
        if let Some(shortfall) = shortfall {
            return Err(MaintenanceError::new(ErrorKind::BelowMinimum, shortfall));
        }

        let result = change.await?;
        // The next call must not count the target as a spare.
        let _ = timeout(LISTED_WAIT, self.until_listed_as_out(target, &minimums)).await;
        Ok(result)
    }

    /// `None` if the node still lacks the values of its cluster. A node that keeps no values has no minimums.
    async fn minimums(&self) -> Option<Minimums> {
        if !self.serf.knowledge().values.is_whole() {
            self.catalog().wait_for(Readiness::HasState).await;
        }

        let plans = match plans_of(&self.serf) {
            Err(StateError::NotCaughtUp) => return None,
            plans => plans.unwrap_or_default(),
        };
        let minimums = plans.into_iter().map(|(service, plan)| (service, plan.minimum));
        Some(minimums.filter(|(_, minimum)| *minimum > 0).collect())
    }

    async fn until_listed_as_out(&self, target: Target<'_>, minimums: &Minimums) {
        loop {
            let next_change = self.catalog().next_change();
            let catalog = self.catalog().current().await;
            if !target.serves_minimum(&catalog, minimums) || next_change.await.is_err() {
                return;
            }
        }
    }
}
