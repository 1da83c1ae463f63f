//! Which problems each command shows. The exit codes of released commands depend on these lists.

use super::checks::{CHECK_FAILING, SERVICE_FAILING};
use super::deploys::{BELOW_MINIMUM, DEPLOY_FAILED, VERSION_OUTDATED};
use super::machine::{self, ALONE, CLOCK_JUMP, OVERLOADED, REVOKED};
use super::members::{FLAPPING, FOREIGN_VALUES, MEMBER_DOWN, WRONG_CLOCK};
use super::problem::Problem;
use super::reported::{DATA_DIR, JOIN_FAILING};
use super::roles;
use super::services::{SERVICE_GONE, SERVICE_UNAVAILABLE, SERVICES_UNKNOWN};
use super::values::{self, VALUES_UNCONFIRMED, VALUES_UNKNOWN};

/// Whether a problem is about whole services.
pub fn is_about_services(code: &str) -> bool {
    [SERVICES_UNKNOWN, SERVICE_UNAVAILABLE, SERVICE_GONE, BELOW_MINIMUM, DEPLOY_FAILED, VERSION_OUTDATED]
        .contains(&code)
}

/// Whether `serf kv status` shows a problem. `is_own` is whether it is one of the agent itself.
pub fn is_about_values(code: &str, is_own: bool) -> bool {
    [WRONG_CLOCK, FOREIGN_VALUES].contains(&code)
        || (is_own && ([DATA_DIR, REVOKED].contains(&code) || values::CODES.contains(&code)))
}

/// Whether a problem from [`is_about_values`] means that the agent's values differ from those of a live member.
pub fn is_disagreement(code: &str) -> bool {
    [values::VALUES_BEHIND, values::RETAINED_VALUES, values::VALUES_INCOMPLETE, FOREIGN_VALUES, REVOKED]
        .contains(&code)
}

/// Whether a problem concerns what clients get, rather than an agent or the network. The doctor needs `-health` for it.
pub fn is_about_health(code: &str) -> bool {
    is_about_services(code) || [MEMBER_DOWN, CHECK_FAILING, SERVICE_FAILING, VALUES_UNKNOWN].contains(&code)
}

/// Whether the agent adds a problem to the results of its probes. `target` is the name or the address that it has probed,
/// or empty for all members.
pub fn is_finding(problem: &Problem, local: &str, target: &str) -> bool {
    let code = problem.code.as_str();
    // Scripts take each finding for a failure, so warnings are left out, except those that the doctor has
    // always reported.
    let counts = problem.is_error() || [OVERLOADED, CLOCK_JUMP, FLAPPING, ALONE].contains(&code);

    let own_codes = [machine::CODES, values::CODES, roles::CODES, &[DATA_DIR]];
    let is_of_agent =
        problem.node == local && code != VALUES_UNCONFIRMED && own_codes.iter().any(|it| it.contains(&code));
    let is_selected = ["", &problem.node, &problem.address].contains(&target) || is_of_agent;

    // The probes explain a failed join better.
    counts && is_selected && !is_about_health(code) && code != JOIN_FAILING
}
