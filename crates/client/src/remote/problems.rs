//! The list of problems that `serf status`, the doctor, the HTTP API and the metrics show.

use serde::{Deserialize, Serialize};
#[doc(inline)]
pub use serfdom_discovery::problems::Severity;
use serfdom_discovery::problems::{self as rules, checks, services};
use serfdom_discovery::shell::shell_argument;

use super::call::{CallError, if_supported, send};
use super::health::HealthItem;
use super::services::ServiceDocument;
use crate::message::Finding;
use crate::{Client, operations};

operations! {
    pub ListProblems(()) -> Vec<Problem> = PROBLEMS_LIST;
    /// Tells the agent the problems of `serf containers`. Returns false if the client's token has already
    /// reported on too many container engines.
    pub ReportContainers(ContainerReport) -> bool = PROBLEMS_REPORT_CONTAINERS;
}

/// Something that is wrong now, and what to do about it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema), schema(as = ClusterProblem))]
#[non_exhaustive]
pub struct Problem {
    /// The kind of problem, such as `reload-rejected`. Later versions may add codes.
    pub code: String,
    /// A heading in words for that kind, such as "Reload was rejected". Missing if the agent doesn't know the code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    pub severity: Severity,
    /// Name of the member that has the problem. Empty for a problem of a whole service.
    pub node: String,
    /// Gossip address of that member. Empty if it is unknown.
    pub address: String,
    /// Name of the service, if the problem concerns one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// ID of that service on its member, if the problem concerns one instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_id: Option<String>,
    /// Name of the check, if the problem concerns one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    /// When the problem began, in seconds since 1970, if the agent knows that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// What is wrong. In this text, "it" refers to the member in `node`.
    pub problem: String,
    /// What you can do about the problem.
    pub remedy: String,
}

/// The current problems of `serf containers`, each as `SUBJECT: CAUSE`. The agent forgets them unless they are repeated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ContainerReport {
    /// The socket of the container engine. A report replaces the previous one for the same engine.
    pub engine: String,
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
}

/// Lists the problems of the cluster, the worst first. `None` if the agent is too old to keep such a list.
///
/// # Errors
///
/// The connection has failed.
pub async fn list(client: &Client) -> Result<Option<Vec<Problem>>, CallError> {
    if_supported(send::<ListProblems>(client, &()).await)
}

impl From<rules::Problem> for Problem {
    fn from(judged: rules::Problem) -> Self {
        let rules::Problem {
            code,
            title,
            severity,
            node,
            address,
            service,
            service_id,
            check,
            since,
            problem,
            remedy,
        } = judged;
        let title = title.or_else(|| rules::title(&code)).map(str::to_owned);
        Self { code, title, severity, node, address, service, service_id, check, since, problem, remedy }
    }
}

impl Problem {
    pub fn new(code: &str, problem: String, remedy: String) -> Self {
        Self { code: code.to_owned(), problem, remedy, ..Self::default() }
    }

    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    pub fn finding(&self) -> Finding {
        let [code, node, address, problem, remedy] =
            [&self.code, &self.node, &self.address, &self.problem, &self.remedy]
                .map(|text| text.as_str().into());
        Finding { code, node, address, problem, remedy }
    }

    pub fn unavailable(service: &ServiceDocument) -> Self {
        services::Fault::unavailable(&service.name, service.instances).into()
    }

    pub fn services_unknown() -> Self {
        services::Fault::ServicesUnknown.problem().into()
    }

    /// The problem for a failing check or a drain. `place` is appended to the label "Last error" or "Reason",
    /// to say which member the text comes from. It may be empty.
    pub fn of_item(item: &HealthItem, place: &str) -> Self {
        let HealthItem { service, service_id, check, .. } = item.clone();
        let node = shell_argument(&item.node, "NODE").to_owned();
        let id = shell_argument(service_id.as_deref().unwrap_or_default(), "ID").to_owned();

        let fault = match (service.clone(), check.clone()) {
            (None, Some(check)) => checks::Fault::CheckFailing { check, node },
            (Some(service), Some(check)) => checks::Fault::ServiceFailing { check, service, node },
            (None, None) => checks::Fault::Drained { node },
            (Some(service), None) if item.is_held => {
                checks::Fault::Held { word: shell_argument(&service, "NAME").to_owned(), service }
            }
            (Some(service), None) if item.weight_override == Some(0) => {
                checks::Fault::Standby { service, id, node }
            }
            (Some(service), None) => checks::Fault::ServiceDrained { service, id, node },
        };
        let label = format!("{}{place}", if check.is_some() { "Last error" } else { "Reason" });
        let problem = checks::with_reason(fault.problem(), &label, &item.reason).at(&item.node, &item.addr);
        Self { service, service_id, check, ..problem.into() }
    }
}
