//! A service of this node with its checks, independent of the format that it was written in.

pub mod admission;

use std::error::Error;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serfdom_proto::text::{logged_name, printable};

use crate::check::service::{Kind, OnRegistration, Origin, ServiceCheck};
use crate::deploy;
use crate::service::{InvalidService, Service};

/// Maximum number of checks of a service. Each one takes a task, and room in the member state.
pub const CHECKS_MAX: usize = 64;
/// Maximum number of the node's checks in Consul's format. A change of one announces them all again.
const NODE_CHECKS_MAX: usize = 256;
/// The ID of the definition that has Consul's checks of the node. No service has it.
pub const NODE_ID: &str = "";

/// A service with valid settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// The service as it is defined, without a drain or the results of checks.
    pub service: Service,
    pub checks: Vec<ServiceCheck>,
    /// For each check, the ID by which a client can name it without its service.
    pub check_ids: Vec<String>,
    pub origin: Origin,
    /// The IDs that release 0.1.0 gave some `ttl` checks, each with the current ID. Applications may still report to them.
    pub renamed_checks: Vec<(String, String)>,
    pub source: Source,
    /// The checks that clients have added to a definition of the configuration. They are the last of `checks`.
    pub added: Vec<AddedCheck>,
}

/// A service as it was written. A restart stores this, and [`Formats`] turns it into a definition again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Native(Json),
    /// Clients can add and remove the checks of such a service one by one.
    Consul(Json),
}

/// A check that a client has registered without a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddedCheck {
    /// The name of this check is also its ID.
    pub check: ServiceCheck,
    pub source: Json,
}

/// JSON text that this crate stores and compares, but leaves to [`Formats`] to interpret.
#[derive(Clone, derive_more::Debug, PartialEq, Eq)]
#[debug("Json")] // URLs, headers and arguments may be secret.
pub struct Json(Arc<str>);

/// Parses services and checks as users write them. The caller implements it, because this crate knows neither
/// the formats nor how to run a check.
pub trait Formats: Send + Sync {
    fn service(&self, source: &Source, origin: Origin) -> Result<Definition, InvalidDefinition>;

    fn check(&self, source: &Json) -> Result<AddedCheck, InvalidDefinition>;

    /// Adds, replaces or removes the check with this ID in a registered [`Source::Consul`].
    fn edit(&self, service: &Json, id: &str, check: Option<&Json>) -> Result<Definition, InvalidDefinition>;

    /// The `deploy` setting of a service, if it has one.
    fn deploy(&self, _: &Definition) -> Option<deploy::Settings> {
        None
    }

    /// The `root_script` of that setting, if it has one.
    #[doc(hidden)]
    fn root_script(&self, _: &Definition) -> Option<String> {
        None
    }
}

/// What is wrong with a service, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum InvalidDefinition {
    #[error(transparent)]
    Service(#[from] InvalidService),
    #[error("it has {count} checks, and the limit is {max}; remove some")]
    TooManyChecks { count: usize, max: usize },
    #[error("two checks have the ID '{}'; change one of them", logged_name(.0.as_bytes()))]
    CheckIdTaken(String),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// A check breaks a rule of its format.
    #[error(transparent)]
    Check(Box<dyn Error + Send + Sync>),
}

impl Json {
    /// # Panics
    ///
    /// The value has a map whose keys are not strings.
    pub fn of(value: &impl Serialize) -> Self {
        Self(serde_json::to_string(value).expect("all keys are strings").into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn decode<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_str(&self.0)
    }
}

impl AddedCheck {
    pub fn id(&self) -> &String {
        &self.check.name
    }
}

impl Definition {
    /// A definition in which the name of each check is also its ID.
    pub fn new(service: Service, checks: Vec<ServiceCheck>, source: Source, origin: Origin) -> Self {
        Self {
            service,
            check_ids: checks.iter().map(|check| check.name.clone()).collect(),
            checks,
            origin,
            renamed_checks: Vec::new(),
            source,
            added: Vec::new(),
        }
    }

    /// The definition that holds the node's own checks from configuration files in Consul's format.
    pub fn of_node(checks: Vec<ServiceCheck>, source: Json) -> Result<Self, InvalidDefinition> {
        let mut node = Self { source: Source::Consul(source), ..Self::bare_node() };
        node.append(checks)?;
        Ok(node)
    }

    /// The definition for the node itself, without checks.
    pub(super) fn bare_node() -> Self {
        Self::new(
            Service::new(NODE_ID, 0),
            Vec::new(),
            Source::Consul(Json("{}".into())),
            Origin::Configuration,
        )
    }

    pub fn id(&self) -> &str {
        &self.service.id
    }

    pub fn is_node(&self) -> bool {
        self.id() == NODE_ID
    }

    /// Whether the service is removed when its client stops reporting. Such a client must be prepared to
    /// register it again anyway.
    pub(crate) fn is_leased(&self) -> bool {
        self.checks.iter().any(|check| {
            let is_renewed =
                matches!(check.kind, Kind::Reports { on_registration: OnRegistration::Passes, .. });
            is_renewed && check.remove_after.is_some()
        })
    }

    /// The IDs of its checks, without the added ones.
    pub fn written_check_ids(&self) -> &[String] {
        &self.check_ids[..self.check_ids.len() - self.added.len()]
    }

    /// Whether no other service may have one of its check IDs, because clients name these checks by ID alone.
    fn reserves_check_ids(&self) -> bool {
        matches!(self.source, Source::Consul(_)) || !self.added.is_empty()
    }

    /// Replaces the checks that clients have added.
    pub(super) fn with_added(mut self, added: Vec<AddedCheck>) -> Result<Self, InvalidDefinition> {
        let count = self.written_check_ids().len();
        self.checks.truncate(count);
        self.check_ids.truncate(count);

        self.append(added.iter().map(|added| added.check.clone()).collect())?;
        self.added = added;
        Ok(self)
    }

    fn append(&mut self, checks: Vec<ServiceCheck>) -> Result<(), InvalidDefinition> {
        let max = if self.is_node() { NODE_CHECKS_MAX } else { CHECKS_MAX };
        check_count(self.checks.len() + checks.len(), max)?;

        for mut check in checks {
            if self.check_ids.contains(&check.name) || self.checks.iter().any(|own| own.name == check.name) {
                return Err(InvalidDefinition::CheckIdTaken(check.name));
            }
            // The node cannot be removed, and a client must not remove a service of the configuration.
            check.remove_after = None;

            self.check_ids.push(check.name.clone());
            self.checks.push(check);
        }
        Ok(())
    }
}

/// How a message names the owner of a check: `the node` or `the service 'ID'`.
pub fn owner_name(id: &str) -> String {
    if id == NODE_ID { "the node".to_owned() } else { format!("the service '{}'", printable(id)) }
}

pub fn check_count(count: usize, max: usize) -> Result<usize, InvalidDefinition> {
    if count > max { Err(InvalidDefinition::TooManyChecks { count, max }) } else { Ok(count) }
}

/// The ID that Consul's clients compute for the check at `index` of the `count` checks of a service.
pub fn default_check_id(service: &str, index: usize, count: usize) -> String {
    if count == 1 { format!("service:{service}") } else { format!("service:{service}:{}", index + 1) }
}
