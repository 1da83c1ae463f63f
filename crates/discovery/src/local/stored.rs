//! What must survive a restart: the registered services as they were written, drains, weights and reports.

use std::collections::BTreeMap;

use crate::check::Outcome;
use crate::check::service::Origin;
use crate::definition::{Definition, Json, Source};

/// The stored state of the node, or a change of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The registered and the configured services by ID, and the node under the empty ID. In a change, an
    /// empty value removes the service.
    pub services: BTreeMap<String, StoredService>,
    pub node_drain_reason: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredService {
    /// What a client has registered.
    pub registration: Option<Source>,
    /// The checks that clients have added to a configured service or to the node.
    pub added_checks: Vec<Json>,
    pub is_drained: bool,
    pub drain_reason: String,
    /// The weight that an operator has set.
    pub weight: Option<u16>,
    /// The last reports of `ttl` checks, by name, because the agent can't repeat them like attempts. A
    /// success is left out if a registration implies it.
    pub reports: BTreeMap<String, Outcome>,
}

impl Stored {
    /// Applies a change, as the file does.
    #[cfg(any(test, feature = "testing"))]
    pub fn apply(&mut self, change: Self) {
        self.node_drain_reason = change.node_drain_reason;
        self.services.extend(change.services);
        self.services.retain(|_, service| *service != StoredService::default());
    }
}

impl StoredService {
    /// Copies the parts of a definition that come from clients: the registration and the added checks.
    pub(super) fn set_definition(&mut self, definition: &Definition) {
        if definition.origin == Origin::Client {
            self.registration = Some(definition.source.clone());
        }
        self.added_checks = definition.added.iter().map(|added| added.source.clone()).collect();
    }

    /// Whether it has a drain, a weight, a report or an added check.
    pub(super) fn has_state(&self) -> bool {
        self.is_drained || self.weight.is_some() || !self.reports.is_empty() || !self.added_checks.is_empty()
    }
}
