//! How an agent tells the others of its problems: as a JSON list in its member state. A healthy agent has no such record.

use std::collections::BTreeSet;

use serfdom_proto::text::printable;

use super::facts::Facts;
use super::problem::Problem;
use super::reported::Fault;

/// Every member stores the record, so it is small. `serf status` on the agent itself has the rest.
const RECORD_BYTES_MAX: usize = 4096;
/// The room kept for a last entry, which counts the problems that don't fit.
const REST_BYTES: usize = 256;
const CODE_BYTES_MAX: usize = 32;

/// What the other members say about themselves, unless they are down.
pub(super) fn assess(facts: &Facts) -> Vec<Problem> {
    let down: BTreeSet<_> = facts.down.iter().map(|(name, _)| name).collect();

    let mut problems = Vec::new();
    for node in facts.catalog.nodes() {
        if let Some(remarks) = &node.remarks
            && node.is_alive()
            && node.id != facts.local
            && !down.contains(&&node.id)
        {
            // A member can only speak of itself.
            problems.extend(decode(&remarks.problems).into_iter().map(|problem| problem.on(node)));
        }
    }
    problems
}

pub fn encode(problems: Vec<Problem>) -> Option<Vec<u8>> {
    let problems = problems.into_iter().map(|problem| problem.at("", ""));
    let (mut problems, warnings): (Vec<_>, Vec<_>) = problems.partition(Problem::is_error);
    problems.extend(warnings);

    let mut bytes = REST_BYTES;
    let is_beyond = |problem: &Problem| {
        bytes += json(std::slice::from_ref(problem)).len();
        bytes > RECORD_BYTES_MAX
    };
    if let Some(end) = problems.iter().position(is_beyond) {
        let mut rest = Fault::MoreProblems { count: problems.len() - end }.problem();
        rest.severity = problems[end].severity;
        problems.truncate(end);
        problems.push(rest);
    }
    (!problems.is_empty()).then(|| json(&problems))
}

pub fn decode(record: &[u8]) -> Vec<Problem> {
    if record.len() > RECORD_BYTES_MAX {
        return Vec::new();
    }

    let is_code = |code: &str| {
        code.len() <= CODE_BYTES_MAX && code.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let mut problems: Vec<Problem> = serde_json::from_slice(record).unwrap_or_default();
    problems.retain(|problem| is_code(&problem.code));
    for problem in &mut problems {
        problem.problem = printable(&problem.problem);
        problem.remedy = printable(&problem.remedy);
        // Not every client can convert a later time to a date.
        problem.since = problem.since.filter(|seconds| u32::try_from(*seconds).is_ok());
    }
    problems
}

fn json(problems: &[Problem]) -> Vec<u8> {
    serde_json::to_vec(problems).expect("all keys are strings")
}
