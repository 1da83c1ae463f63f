//! The changes that Consul's clients make. They name a check by an ID that is unique on the node.

use tokio::time::Instant;

use super::Registry;
use super::error::RegistryError;
use super::table::Table;
use crate::checks::outcome::Outcome;
use crate::config::consul::check::ConsulCheck;
use crate::config::consul::definition::ConsulService;
use crate::config::service::Written;

/// What a registration does with the checks that the service has, and that it does not list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OtherChecks {
    Kept,
    Removed,
}

impl Registry {
    /// Like [`Self::register`].
    pub(crate) async fn register_consul(
        &self,
        mut service: ConsulService,
        other_checks: OtherChecks,
    ) -> Result<(), RegistryError> {
        self.add(move |table| {
            if other_checks == OtherChecks::Kept
                && let Ok(earlier) = registered(table, &service.id)
            {
                service.keep_checks_of(earlier);
            }
            Ok(Written::Consul(service))
        })
        .await
    }

    /// Adds a check to a registered service, or replaces the one with its ID.
    pub(crate) async fn register_check(
        &self,
        service: String,
        check: ConsulCheck,
    ) -> Result<(), RegistryError> {
        self.add(move |table| {
            let mut service = registered(table, &service)?.clone();
            service.set_check(check);
            Ok(Written::Consul(service))
        })
        .await
    }

    pub(crate) async fn deregister_check(&self, id: String) -> Result<(), RegistryError> {
        self.add(move |table| {
            let (service, index) = table.find_check(&id)?;
            let mut service = registered(table, &service)?.clone();
            service.checks.remove(index);
            Ok(Written::Consul(service))
        })
        .await
    }

    /// Records the report of an application for the `ttl` check with this ID.
    pub(crate) async fn report_check(&self, id: &str, outcome: Outcome) -> Result<(), RegistryError> {
        self.shared.check_running()?;

        let (service, _) = self.shared.state().table.find_check(id)?;
        self.shared.change(Some(&service), |table| table.report_check(id, outcome, Instant::now()))?;
        self.announce().await
    }
}

/// The definition of a service that a client has registered through Consul's API.
fn registered<'a>(table: &'a Table, id: &str) -> Result<&'a ConsulService, RegistryError> {
    let entry = table.entry(id)?;
    match &entry.definition.written {
        _ if !entry.is_registered() => Err(RegistryError::Configured(id.to_owned())),
        Written::Consul(service) => Ok(service),
        Written::Native(_) => Err(RegistryError::Invalid(format!(
            "the service '{id}' is not registered through Consul's API; register it again with all its checks"
        ))),
    }
}
