//! The list of problems that `serf status`, the doctor, the HTTP API and the metrics show.

use serde::{Deserialize, Serialize};
use serfdom_discovery::shell::shell_argument;

use super::call::{CallError, send};
use super::health::HealthItem;
use super::health::HealthStatus::{Drained, Failing};
use super::services::ServiceDocument;
use crate::message::Finding;
use crate::{Client, operations};

operations! {
    pub ListProblems(()) -> Vec<Problem> = PROBLEMS_LIST;
    /// Returns false if the agent has too many reports.
    pub ReportContainers(ContainerReport) -> bool = PROBLEMS_REPORT_CONTAINERS;
}

/// Something that is wrong now, and what to do about it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema), schema(as = ClusterProblem))]
#[non_exhaustive]
pub struct Problem {
    /// The kind of problem, such as `reload-rejected`. Later versions may add codes.
    pub code: String,
    pub severity: Severity,
    /// Name of the member that has the problem. Empty for a problem of a whole service.
    pub node: String,
    /// Gossip address of that member. Empty if it is unknown.
    pub address: String,
    /// Name of the service, if the problem concerns one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// What is wrong. "It" stands for the member.
    pub problem: String,
    /// The next step.
    pub remedy: String,
}

/// An `error` makes `serf status` exit with 2, and a `warning` doesn't.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "utoipa", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Severity {
    #[default]
    Error,
    #[serde(other)]
    Warning,
}

/// The current problems of `serf containers`, each as `SUBJECT: CAUSE`. The agent forgets them unless they are repeated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ContainerReport {
    /// The socket of the engine. A report replaces the last one for it.
    pub engine: String,
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
}

/// Lists the problems of the cluster, errors first. `None` if the agent is too old to keep such a list.
///
/// # Errors
///
/// The connection has failed.
pub async fn list(client: &Client) -> Result<Option<Vec<Problem>>, CallError> {
    match send::<ListProblems>(client, &()).await {
        Err(error) if matches!(error, CallError::Unsupported) || error.is_unknown_call() => Ok(None),
        result => result.map(Some),
    }
}

impl Severity {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
        }
    }
}

// The command line builds the problems below too, because older agents only have their facts.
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

    pub fn unavailable(ServiceDocument { name, instances, .. }: &ServiceDocument) -> Self {
        let problem = format!("The service '{name}' has no available instance (0 of {instances}).");
        let remedy = format!("`serf services {}` shows why each one is out.", shell_argument(name, "NAME"));
        Self { service: Some(name.clone()), ..Self::new("service-unavailable", problem, remedy) }
    }

    pub fn services_unknown() -> Self {
        let problem = "The agent has not received the services of its cluster yet.".into();
        let remedy = "Correct the other findings, or try again in a moment.".into();
        Self::new("services-unknown", problem, remedy)
    }

    /// `place` says which member the reason is from, if that is not clear.
    pub fn of_item(item: &HealthItem, place: &str) -> Self {
        let check = item.check.as_deref().unwrap_or_default();
        let node = shell_argument(&item.node, "NODE");
        let shows = format!("`serf checks {node}` shows its state");
        let repair = format!("Repair what it tests; {shows}.");

        let (code, mut problem, remedy) = match (&item.service, item.status()) {
            (None, Some(Failing)) => (
                "check-failing",
                format!("Its check '{check}' fails, so its services get no traffic."),
                repair,
            ),
            (Some(service), Some(Failing)) => {
                ("service-failing", format!("The check '{check}' of its service '{service}' fails."), repair)
            }
            (None, Some(Drained)) => (
                "drained",
                "It is drained.".into(),
                format!("Run `serf drain -node={node} off` to put it back."),
            ),
            (Some(service), Some(Drained)) => {
                let id = shell_argument(item.service_id.as_deref().unwrap_or_default(), "ID");
                let command = if item.weight_override == Some(0) {
                    format!("serf services weight -node={node} {id} reset")
                } else {
                    format!("serf drain -node={node} -service={id} off")
                };
                let remedy = format!("Run `{command}` to put it back.");
                ("service-drained", format!("Its service '{service}' is drained."), remedy)
            }
            (service, _) => {
                let subject =
                    service.as_ref().map_or_else(|| "It".into(), |name| format!("Its service '{name}'"));
                (item.status.as_str(), format!("{subject} is {}.", item.status), format!("{shows}."))
            }
        };
        if !item.reason.is_empty() {
            let kind = if item.is_failing() { "Last error" } else { "Reason" };
            problem += &format!(" {kind}{place}: {}.", item.reason.trim_end_matches('.'));
        }

        Self {
            node: item.node.clone(),
            address: item.addr.clone(),
            service: item.service.clone(),
            ..Self::new(code, problem, remedy)
        }
    }
}
