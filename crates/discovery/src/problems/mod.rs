//! What is wrong with the cluster. [`assess`] turns [`Facts`] into problems, and every command, page and metric only
//! selects from its result.
//!
//! Each subject has one file, with a table of its faults and the rules that find them. To add a kind of problem, add a
//! row and its rule there. The comments of the rows become the table of codes in the manual.

pub mod agent;
pub mod announcement;
pub mod checks;
pub mod deploys;
mod facts;
pub mod findings;
pub mod machine;
pub mod members;
pub mod probes;
mod problem;
pub mod reported;
pub mod roles;
pub mod services;
pub mod sites;
#[cfg(test)]
mod tests;
pub mod values;

pub use self::facts::{Facts, Incident, Roles};
pub use self::problem::{Problem, Severity};

/// The current problems, the worst first.
pub fn assess(facts: &Facts) -> Vec<Problem> {
    // To a revoked node, everybody else seems to be at fault.
    if facts.is_revoked {
        return facts.own([machine::Fault::Revoked.problem()]);
    }

    let rules = [
        machine::assess,
        sites::assess,
        members::assess,
        deploys::assess,
        services::assess,
        checks::assess,
        values::assess,
        roles::assess,
        agent::assess,
        announcement::assess,
    ];
    let mut problems: Vec<Problem> = rules.into_iter().flat_map(|rule| rule(facts)).collect();
    problems.sort_by_key(|problem| (!problem.is_error(), rank(&problem.code)));
    problems
}

/// The heading of a kind of problem. `None` for a code that a later release has announced, and for the findings of probes.
pub fn title(code: &str) -> Option<&'static str> {
    let subjects = [
        machine::TITLES,
        sites::TITLES,
        members::TITLES,
        services::TITLES,
        deploys::TITLES,
        checks::TITLES,
        values::TITLES,
        roles::TITLES,
        reported::TITLES,
    ];
    subjects.into_iter().flatten().find(|(known, _)| *known == code).map(|(_, title)| *title)
}

/// What distorts this node's whole view comes first, and then what clients notice.
pub fn rank(code: &str) -> u8 {
    match code {
        _ if machine::CODES.contains(&code) || code == sites::SITE_LOST => 0,
        services::SERVICE_UNAVAILABLE | services::SERVICE_GONE => 1,
        deploys::BELOW_MINIMUM => 2,
        _ => 3,
    }
}
