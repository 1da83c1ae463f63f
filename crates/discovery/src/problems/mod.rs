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

use serfdom_proto::trees::sort_by_key;

pub use self::facts::{Facts, Incident, Roles};
pub use self::problem::{Problem, Severity};

/// The current problems. Errors are first, and a cause precedes its effects.
pub fn assess(facts: &Facts) -> Vec<Problem> {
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
    sort_by_key(&mut problems, |problem| !problem.is_error());
    problems
}
