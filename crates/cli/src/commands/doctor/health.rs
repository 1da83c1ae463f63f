//! The findings about checks, drains and services. They need no probes: the agent has them for all members.

use serfdom_agent::command_line::VecMap;
use serfdom_client::remote::CallError;
use serfdom_client::remote::health::{self, HealthItem};
use serfdom_client::remote::problems::Problem;
use serfdom_client::remote::services::{self, Selection, ServiceDocument};

use super::*;

/// Maximum number of lines for checks and drains, so that the other findings stay on the screen.
const LINES_MAX: usize = 20;

/// What keeps members or their services out of service, although they are alive.
#[derive(Default)]
pub(in crate::commands) struct Health {
    /// The failing checks and the drains.
    items: Vec<HealthItem>,
    /// The services without an available instance.
    unavailable: Vec<ServiceDocument>,
    are_services_unknown: bool,
}

impl Health {
    /// Examines the cluster, or only the member with this name or address.
    pub(in crate::commands) async fn request(agent: &Client, member: &str) -> Result<Self, CallError> {
        let mut health = Self { items: health::problems(agent).await?, ..Self::default() };
        if !member.is_empty() {
            health.items.retain(|item| is_member(item, member));
            return Ok(health);
        }

        match services::list(agent, &Selection::default()).await {
            Ok(all) => {
                health.unavailable = all.into_iter().filter(|service| service.available == 0).collect()
            }
            Err(CallError::Client(Error::Agent(_))) => health.are_services_unknown = true,
            Err(error) => return Err(error),
        }
        Ok(health)
    }

    /// A drain is no fault: an operator has requested it.
    pub(in crate::commands) fn has_fault(&self) -> bool {
        self.are_services_unknown
            || !self.unavailable.is_empty()
            || self
                .items
                .iter()
                .any(|item| item.status().is_some_and(|status| status.is_problem() && !status.is_intended()))
    }

    /// One finding for each check, drain and service.
    pub(in crate::commands) fn findings(&self) -> Vec<Finding> {
        let problems =
            self.items.iter().map(|item| Problem::of_item(item, "")).chain(self.service_problems());
        problems.map(|problem| problem.finding()).collect()
    }

    /// The findings as text. Members share a line if the same check fails, whatever its errors.
    pub(in crate::commands) fn lines(&self) -> Vec<String> {
        let mut groups = VecMap::<_, Vec<&HealthItem>>::new();
        for item in &self.items {
            groups.entry((item.is_drain(), &item.service, &item.check, &item.status)).or_default().push(item);
        }

        let mut lines: Vec<_> = groups.values().take(LINES_MAX).map(|group| group_line(group)).collect();
        if groups.len() > LINES_MAX {
            lines.push(
                "There are more failing checks or drains. Run `serf checks -cluster` to see them all.".into(),
            );
        }
        for Problem { code, problem, remedy, .. } in self.service_problems() {
            lines.push(format!("{code}: {problem} {remedy}"));
        }
        lines
    }

    fn service_problems(&self) -> impl Iterator<Item = Problem> {
        self.unavailable
            .iter()
            .map(Problem::unavailable)
            .chain(self.are_services_unknown.then(Problem::services_unknown))
    }
}

fn is_member(item: &HealthItem, name_or_address: &str) -> bool {
    let host = item.addr.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
    [item.node.as_str(), item.addr.as_str(), host].contains(&name_or_address)
}

/// The line for the same check or drain of several members. It has the reason of the first.
fn group_line(group: &[&HealthItem]) -> String {
    let nodes: Vec<_> =
        group.iter().map(|item| format!("{} ({})", logged_name(item.node.as_bytes()), item.addr)).collect();
    let place = if group.len() > 1 {
        format!(" on {}", logged_name(group[0].node.as_bytes()))
    } else {
        String::new()
    };

    let Problem { code, problem, remedy, .. } = Problem::of_item(group[0], &place);
    format!("{code}: {}: {problem} {remedy}", first_of(&nodes, NAMED_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failing(node: usize, check: &str) -> HealthItem {
        let mut item = HealthItem::default();
        item.node = format!("n{node}");
        item.addr = "[::1]:7946".into();
        item.check = Some(check.into());
        item.status = "failing".into();
        item.reason = format!("error {node}");
        item
    }

    #[test]
    fn failures_of_a_large_cluster_fit_on_a_screen() {
        let same = Health { items: (0..10_000).map(|n| failing(n, "disk")).collect(), ..Health::default() };
        let [line] = &same.lines()[..] else { panic!("one line") };
        assert!(line.contains(" and 9997 more: Its check 'disk' fails"), "{line}");
        assert!(line.contains("Last error on n0: error 0."), "{line}");
        assert_eq!(same.findings().len(), 10_000);

        let items = (0..10_000).map(|n| failing(n, &n.to_string())).collect();
        assert_eq!(Health { items, ..Health::default() }.lines().len(), LINES_MAX + 1);
    }

    #[test]
    fn status_of_a_later_version_is_reported_in_its_word() {
        let mut item = failing(1, "disk");
        item.status = "asleep".into();

        let finding = Problem::of_item(&item, "");
        assert_eq!(finding.code, "asleep");
        assert_eq!(finding.problem, "It is asleep. Reason: error 1.");
    }

    #[test]
    fn member_is_selected_by_name_address_or_host() {
        let selects = |text| is_member(&failing(1, "disk"), text);
        assert_eq!(
            ["n1", "[::1]:7946", "::1", "n2", "[::1]:1"].map(selects),
            [true, true, true, false, false]
        );
    }
}
