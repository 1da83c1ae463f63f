//! The findings of the probes together with the listed problems, as text and as JSON.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use serfdom::text::{logged_name, printable};
use serfdom_client::message::{DoctorResponse, Finding};
use serfdom_client::remote::health::HealthItem;
use serfdom_client::remote::problems::Problem;
use serfdom_discovery::problems::deploys::DEPLOY_FAILED;
use serfdom_discovery::problems::members::MEMBER_DOWN;
use serfdom_discovery::problems::probes::Fault;
use serfdom_discovery::problems::reported::JOIN_FAILING;
use serfdom_discovery::problems::sites::SITE_LOST;

use crate::connect;
use crate::flags::Flags;
use crate::output::{counted, first_of};

/// Maximum number of nodes that one line names.
const NAMED_MAX: usize = 3;
/// Maximum number of lines for checks and drains, so that the other findings stay on the screen.
const CHECK_LINES_MAX: usize = 20;

#[derive(Default)]
pub(in crate::commands) struct Report {
    examined: u64,
    skipped: u64,
    pub(in crate::commands) findings: Vec<Problem>,
}

impl From<DoctorResponse> for Report {
    fn from(DoctorResponse { examined, skipped, findings }: DoctorResponse) -> Self {
        let convert = |it: &Finding| {
            let mut problem =
                Problem::new(&it.code.to_string(), it.problem.to_string(), it.remedy.to_string());
            (problem.node, problem.address) = (it.node.to_string(), it.address.to_string());
            problem
        };
        Self { examined, skipped, findings: findings.iter().map(convert).collect() }
    }
}

impl Report {
    /// An agent that does not respond is a finding.
    pub(in crate::commands) fn of_agent(fault: &Fault, flags: &Flags) -> Self {
        Self {
            findings: vec![fault.problem().at("", connect::agent_address(flags)).into()],
            ..Self::default()
        }
    }

    /// The problems that no finding repeats or explains better.
    pub(in crate::commands) fn unexplained(&self, listed: Vec<Problem>) -> impl Iterator<Item = Problem> {
        let explains = |finding: &Problem, problem: &Problem| match problem.code.as_str() {
            MEMBER_DOWN => finding.node == problem.node || finding.code == SITE_LOST,
            JOIN_FAILING => true,
            _ => is_same(finding, problem),
        };
        listed
            .into_iter()
            .filter(move |problem| !self.findings.iter().any(|finding| explains(finding, problem)))
    }

    /// `count` is the number of lines, and `has_warned` whether the reader has seen warnings above them.
    pub(in crate::commands) fn summary(&self, count: usize, has_warned: bool) -> String {
        let found = match count {
            0 if has_warned => "Nothing else to report",
            0 => "Nothing to report",
            _ => &counted(count as u64, "finding"),
        };
        let peers = match (self.examined, self.skipped) {
            (0, _) if count == 0 => "There are no members or join addresses; run `serf doctor ADDRESS`",
            (examined, 0) => &format!("Examined {}", counted(examined, "peer")),
            (examined, skipped) => &format!("Examined {examined} peers, and skipped {skipped}"),
        };
        format!("{found}. {peers}.")
    }

    pub(in crate::commands) fn document(&self, is_healthy: bool) -> Value {
        let finding = |it: &Problem| json!({"code": it.code, "node": it.node, "address": it.address, "problem": it.problem, "remedy": it.remedy});
        let findings: Vec<_> = self.findings.iter().map(finding).collect();
        json!({"healthy": is_healthy, "examined": self.examined, "skipped": self.skipped, "findings": findings})
    }
}

/// The texts can differ, because some have a time in them.
pub(in crate::commands) fn is_same(one: &Problem, other: &Problem) -> bool {
    (&one.code, &one.node) == (&other.code, &other.node)
}

pub(in crate::commands) fn drains(items: &[HealthItem], listed: &[Problem]) -> impl Iterator<Item = Problem> {
    let has_failed = |item: &HealthItem| {
        listed
            .iter()
            .any(|it| it.code == DEPLOY_FAILED && it.node == item.node && it.service_id == item.service_id)
    };
    items
        .iter()
        .filter(move |item| item.is_drain() && !(item.is_held && has_failed(item)))
        .map(|item| Problem::of_item(item, ""))
}

/// One line for each fault. Nodes with the same fault share a line, and so do those with the same check or drain.
pub(in crate::commands) fn lines(problems: &[Problem]) -> Vec<String> {
    let (mut positions, mut groups) = (BTreeMap::new(), Vec::<Vec<&Problem>>::new());
    for problem in problems {
        let texts = (!is_of_check(problem)).then_some((&problem.problem, &problem.remedy));
        let key = (&problem.code, &problem.service, &problem.check, texts);
        match *positions.entry(key).or_insert(groups.len()) {
            position if position < groups.len() => groups[position].push(problem),
            _ => groups.push(vec![problem]),
        }
    }

    let mut checks = 0;
    groups.retain(|group| {
        checks += usize::from(is_of_check(group[0]));
        checks <= CHECK_LINES_MAX || !is_of_check(group[0])
    });
    let more = "There are more failing checks or drains. Run `serf checks -cluster` to see them all.";
    groups
        .iter()
        .map(|group| line(group))
        .chain((checks > CHECK_LINES_MAX).then(|| more.to_owned()))
        .collect()
}

fn is_of_check(problem: &Problem) -> bool {
    serfdom_discovery::problems::checks::CODES.contains(&problem.code.as_str())
}

fn line(group: &[&Problem]) -> String {
    let Problem { code, problem, remedy, .. } = group[0];
    let place = |it: &&Problem| match (logged_name(it.node.as_bytes()), it.address.as_str()) {
        (name, "") => name,
        (name, address) if name.is_empty() => address.to_owned(),
        (name, address) => format!("{name} ({address})"),
    };
    let places: Vec<String> = group.iter().map(place).filter(|place| !place.is_empty()).collect();

    printable(&match &places[..] {
        [] => format!("{code}: {problem} {remedy}"),
        [first, others @ ..] if group.iter().any(|it| (&it.problem, &it.remedy) != (problem, remedy)) => {
            format!("{code}: {first}: {problem} {remedy} Likewise: {}.", first_of(others, NAMED_MAX))
        }
        _ => format!("{code}: {}: {problem} {remedy}", first_of(&places, NAMED_MAX)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::doctor;
    use crate::testing;

    fn blocked(node: &str) -> Problem {
        Fault::UdpBlocked.problem().at(node, "10.0.0.2:7946").into()
    }

    fn failing(node: usize, check: &str) -> Problem {
        let mut item = HealthItem::default();
        (item.node, item.check, item.reason) =
            (format!("n{node}"), Some(check.into()), format!("error {node}"));
        Problem::of_item(&item, "")
    }

    #[test]
    fn document_matches_the_example() {
        let report = Report { examined: 2, skipped: 0, findings: vec![blocked("n2")] };
        assert_eq!(report.document(false), testing::example(&doctor::COMMAND));
        assert_eq!(report.summary(1, false), "1 finding. Examined 2 peers.");
    }

    #[test]
    fn nodes_with_the_same_fault_share_one_printable_line() {
        let [line] = &lines(&["a\n\x1b", "b", "", "d", "e"].map(blocked))[..] else { panic!("one line") };
        assert!(line.contains(", b (10.0.0.2:7946), 10.0.0.2:7946 and 2 more: It answers"), "{line}");
        assert!(!line.contains(char::is_control));
    }

    #[test]
    fn failures_of_a_large_cluster_fit_on_a_screen() {
        let [line] = &lines(&Vec::from_iter((0..10_000).map(|n| failing(n, "disk"))))[..] else {
            panic!("one line")
        };
        assert!(line.starts_with("check-failing: n0: Its check 'disk' fails"), "{line}");
        assert!(line.contains("error 0.") && line.ends_with("Likewise: n1, n2, n3 and 9996 more."), "{line}");

        let mut distinct = Vec::from_iter((0..10_000).map(|n| failing(n, &n.to_string())));
        distinct.push(blocked("a"));
        assert_eq!(lines(&distinct).len(), CHECK_LINES_MAX + 2);
    }
}
