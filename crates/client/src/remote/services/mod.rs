//! Lists the services of a cluster, and registers those of the agent's own node.
//!
//! [The parent module](super) has an example.

mod check_settings;
mod document;
mod local;
mod settings;
mod watch;

use serde::{Deserialize, Serialize};
#[doc(inline)]
pub use serfdom::duration::GoDuration;
#[doc(no_inline)]
pub use serfdom::services::{Instances, ServiceInstance, ServiceWatch};
#[doc(inline)]
pub use serfdom_discovery::instance::Fitness;

pub use self::check_settings::CheckSettings;
pub use self::document::{ChangeDocument, CheckDocument, GroupDocument, InstanceDocument, ServiceDocument};
pub use self::local::{Applied, deregister, register, report, set_drained};
#[doc(hidden)]
pub use self::local::{Deregister, DrainService, ForgetService, Register, ReportService};
pub use self::settings::{DeploySettings, ServiceSettings, WEIGHT_DEFAULT};
pub use self::watch::watch;
#[doc(hidden)]
pub use self::watch::{AwaitCandidates, AwaitInstances};
use super::call::{CallError, send};
use crate::{Client, operations};

operations! {
    pub ListServices(Selection) -> Vec<ServiceDocument> = SERVICES_LIST;
    pub ListInstances(Selection) -> Vec<InstanceDocument> = SERVICES_INSTANCES;
    pub FindInstances(Selection) -> Vec<InstanceDocument> = SERVICES_FIND;
    pub ListGroups(Selection) -> Vec<GroupDocument> = SERVICES_GROUPS;
    pub AnnouncedInstances(()) -> Vec<InstanceDocument> = SERVICES_ANNOUNCED;
    pub OpenInstances(Selection) -> super::wire::Opened = SERVICES_OPEN;
    pub NextInstances(super::wire::NextRequest) -> super::wire::Page<ChangeDocument> = VALUES_NEXT;
}

/// Selects services. Names and tags match in any case. The default selects all services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Selection {
    /// The name of the service, or `None` for all names.
    pub name: Option<String>,
    /// The tags that an instance must all have.
    pub tags: Vec<String>,
    /// Whether to select only the instances of each service that are near the agent, by zone and site. If the
    /// agent has no site, all instances are local.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
}

impl Selection {
    /// Selects the instances that have this name, if it is given, and all these tags.
    #[must_use]
    pub fn new(name: Option<String>, tags: Vec<String>) -> Self {
        Self { name, tags, local: false }
    }
}

/// Lists the selected services, sorted by name.
///
/// # Errors
///
/// The agent does not support services, or has not received the cluster's services yet. Or the connection has
/// failed.
pub async fn list(client: &Client, selection: &Selection) -> Result<Vec<ServiceDocument>, CallError> {
    send::<ListServices>(client, selection).await
}

/// Lists the selected instances with any status, sorted by member.
///
/// # Errors
///
/// The same as for [`list`].
pub async fn instances(client: &Client, selection: &Selection) -> Result<Vec<InstanceDocument>, CallError> {
    send::<ListInstances>(client, selection).await
}

/// Like [`instances`], but fails if no service has the selected name.
///
/// # Errors
///
/// The same as for [`list`]. Or no member has a service with this name; the error then suggests a similar
/// one.
pub async fn find(client: &Client, selection: &Selection) -> Result<Vec<InstanceDocument>, CallError> {
    send::<FindInstances>(client, selection).await
}

/// Lists the groups from which the agent chooses the local instances of one service, the smallest first. The list is
/// empty if the agent has no site, or the selection has no name.
///
/// # Errors
///
/// The same as for [`list`].
pub async fn groups(client: &Client, selection: &Selection) -> Result<Vec<GroupDocument>, CallError> {
    match send::<ListGroups>(client, selection).await {
        Err(error) if error.is_unknown_call() => Ok(Vec::new()),
        result => result,
    }
}

/// Like [`instances`], for the services that at least one member announces. It leaves out a service that exists only
/// through the tags `service` and `port`.
///
/// # Errors
///
/// The same as for [`list`].
pub async fn announced_instances(client: &Client) -> Result<Vec<InstanceDocument>, CallError> {
    send::<AnnouncedInstances>(client, &()).await
}
