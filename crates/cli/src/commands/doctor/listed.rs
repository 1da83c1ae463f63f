//! Adds the agent's list of problems to what the probes have found.

use serfdom_client::remote::problems::Problem;

use super::*;

/// [`Health`] has these too, and groups them by check.
const HEALTH_CODES: [&str; 4] =
    ["check-failing", "service-failing", "service-unavailable", "services-unknown"];

/// Whether a problem concerns what is in rotation, rather than an agent or the network.
pub(super) fn is_about_health(problem: &Problem) -> bool {
    HEALTH_CODES.contains(&problem.code.as_str())
        || matches!(problem.code.as_str(), "member-down" | "service-gone")
}

/// Adds the errors that the report lacks. Returns the warnings that it lacks.
pub(in crate::commands) fn merge(report: &mut DoctorResponse, list: &[Problem]) -> Vec<Finding> {
    let is_explained = |problem: &Problem| match problem.code.as_str() {
        "member-down" => {
            report.findings.iter().any(|it| it.node == problem.node.as_str() || it.code == "site-lost")
        }
        "join-failing" => !report.findings.is_empty(),
        code => {
            HEALTH_CODES.contains(&code) || report.findings.iter().any(|finding| is_same(finding, problem))
        }
    };
    let (errors, warnings): (Vec<_>, Vec<_>) =
        list.iter().filter(|it| !is_explained(it)).partition(|it| it.is_error());

    report.findings.extend(errors.into_iter().map(Problem::finding));
    warnings.into_iter().map(Problem::finding).collect()
}

/// The texts can differ, because some have a time in them.
pub(in crate::commands) fn is_same(finding: &Finding, problem: &Problem) -> bool {
    finding.code == problem.code.as_str() && finding.node.to_string() == problem.node
}
