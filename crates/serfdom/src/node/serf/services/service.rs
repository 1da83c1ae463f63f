//! What a program announces, and why that can fail.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use serfdom_discovery::check::service::{Kind, OnRegistration, Origin, ServiceCheck};
use serfdom_discovery::definition::{Definition, Json, Source, default_check_id};
use serfdom_discovery::local::error::{InvalidChange, RegistryError};
use serfdom_discovery::service::{self, CheckStatus, Strictness};
use serfdom_proto::serf::trust::TrustError;

use crate::driver::requests::Closed;
use crate::node::error::Error;

/// The name of the check that has the program's reports.
const CHECK: &str = "health";
/// A report need not be renewed, because the node ends with its program.
const REPORT_TTL: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The description of a service for [`Services::announce`](super::Services::announce), which validates it.
#[derive(Clone, Debug)]
#[must_use]
pub struct Service {
    record: service::Service,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    pub(super) failure: Option<String>,
}

/// Why a service or its health was not announced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ServiceError {
    /// A field of the service is invalid. The text names it and its rule.
    #[error("invalid service: {0}")]
    Invalid(String),
    /// The node's services would exceed a limit, which the text names.
    #[error("{0}")]
    TooLarge(String),
    /// This node already announces a service with this ID.
    #[error("this node already announces a service with the ID '{0}'; drop that one, or set another ID")]
    IdTaken(String),
    /// The node's role does not allow the service, or its invitation is revoked.
    #[error(transparent)]
    Refused(#[from] TrustError),
    /// The node belongs to an agent, which manages its services.
    #[error("this node belongs to an agent; register the service with that agent")]
    Agent,
    /// The node has left or shut down, or it exchanges no state.
    #[error(transparent)]
    Node(#[from] Error),
}

impl Service {
    /// A service at this port of the node's advertised address. The name must be one DNS label, such as `api`.
    pub fn new(name: impl AsRef<str>, port: u16) -> Self {
        Self {
            record: service::Service::new(name.as_ref(), port),
            tags: Vec::new(),
            meta: BTreeMap::new(),
            failure: None,
        }
    }

    /// Sets the ID, which tells several instances on one node apart. By default, it is the name.
    pub fn with_id(mut self, id: impl AsRef<str>) -> Self {
        self.record.id = id.as_ref().into();
        self
    }

    /// Sets the address at which clients reach the service, if that is not the node's.
    pub fn with_address(mut self, address: IpAddr) -> Self {
        self.record.address = Some(address);
        self
    }

    /// Sets the share of the traffic, from 1 to 65535. Default: 1. An operator can override it.
    pub fn with_weight(mut self, weight: u16) -> Self {
        self.record.weight = weight;
        self
    }

    /// Adds a tag, such as `v2`.
    pub fn with_tag(mut self, tag: impl Into<String>) -> Self {
        self.tags.push(tag.into());
        self
    }

    /// Adds or replaces one entry of the metadata.
    pub fn with_meta(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.meta.insert(key.into(), value.into());
        self
    }

    /// Announces the service out of rotation, as [`Announcement::fail`](super::Announcement::fail) leaves it. Operators
    /// see the reason, such as `warming up`.
    pub fn failing(mut self, reason: impl Into<String>) -> Self {
        self.failure = Some(reason.into());
        self
    }

    pub(super) fn define(self) -> Result<Definition, ServiceError> {
        let Self { mut record, tags, meta, .. } = self;
        record.tags = tags.into_iter().map(Into::into).collect();
        record.meta = meta.into();
        record.validate(Strictness::Strict).map_err(|error| ServiceError::Invalid(error.to_string()))?;

        let kind = Kind::Reports {
            ttl: REPORT_TTL,
            first_status: CheckStatus::Passing,
            on_registration: OnRegistration::Passes,
        };
        let check =
            ServiceCheck { name: CHECK.into(), kind, remove_after: None, output_max: None, details: None };
        let check_ids = vec![default_check_id(&record.id, 0, 1)];
        Ok(Definition {
            check_ids,
            ..Definition::new(record, vec![check], Source::Native(Json::of(&())), Origin::Client)
        })
    }
}

impl ServiceError {
    pub(super) fn of(error: RegistryError) -> Self {
        match error {
            RegistryError::Invalid(InvalidChange::NotAdmitted(cause)) => Self::TooLarge(cause.to_string()),
            RegistryError::NotAnnounced(cause) => {
                Self::Node(cause.downcast_ref().cloned().unwrap_or(Error::Closed(Closed)))
            }
            RegistryError::ShuttingDown => Self::Node(Closed.into()),
            other => Self::Invalid(other.to_string()),
        }
    }
}
