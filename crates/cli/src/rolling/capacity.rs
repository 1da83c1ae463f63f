//! Decides which members a batch of a rolling deploy can take out of rotation without an outage.
//!
//! Members that can replace each other form a *group*, usually because they run the same service. A batch may
//! take a member only if each protected group that the member serves keeps another one in rotation, or as many
//! instances as its minimum. Taking a member counts it as out at once, so two members of one batch can't stand in for each other.
//!
//! The agent's list can be out of date, so a replacement that looks healthy may have just failed. The deploy
//! therefore tests a few replacements directly before it relies on them, and a member that doesn't answer
//! replaces nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serfdom_client::Text;
use serfdom_client::message::{Member, Status};
use serfdom_client::remote::CallError;
use serfdom_client::remote::queries::{Availability, MemberError, MemberResult};
use serfdom_client::remote::services::InstanceDocument;

use super::NAMES_SHOWN;
use crate::command::Result;
use crate::output::first_of;
use crate::slips::{Minimums, is_spare, spares_needed};

/// The number of members of a group that are tested at a time. With one, a slow member would delay each batch.
const TESTS_PER_GROUP: usize = 3;

/// Members that can replace each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Group {
    /// All members of the cluster with this service. The name is in lower case.
    Service(String),
    /// The selected members that have no service, or all members that only tags select.
    Selection,
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(name) => write!(f, "the service '{name}'"),
            Self::Selection => f.write_str("the selection"),
        }
    }
}

/// The state of a member, in the order of a deploy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// The member is out of service, or an instance has a fault.
    Broken,
    /// An instance is drained. A failed deploy leaves it so.
    Drained,
    Healthy,
}

/// A group can't spare a member.
#[derive(Debug)]
pub(crate) struct Outage {
    member: String,
    group: Group,
    /// A phrase about the other members of the group.
    others: String,
    minimum: usize,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { member, group, others, minimum } = self;
        match minimum {
            0 | 1 => write!(f, "{member} is the last healthy member of {group}; {others}"),
            _ => write!(f, "without {member}, {group} would be below its minimum of {minimum}; {others}"),
        }
    }
}

impl std::error::Error for Outage {}

/// The groups of a cluster at one time.
#[derive(Clone, Default)]
pub(crate) struct Capacity {
    /// The members of each group, with the reason if they are out of service.
    groups: BTreeMap<Group, BTreeMap<String, Option<String>>>,
    /// The number of healthy instances that a member adds to a service.
    sizes: BTreeMap<(Group, String), usize>,
    pub(crate) minimums: Minimums,
    /// The worst state of each member.
    ranks: BTreeMap<String, Rank>,
    /// The members that have answered a test, or whose agents have no tests.
    tested: BTreeSet<String>,
    /// The error of each unanswered test. Such a member replaces no other, but may still be the last one that serves.
    unanswered: BTreeMap<String, String>,
}

impl Capacity {
    /// `instances` are those of the whole cluster.
    pub(crate) fn new(selected: &BTreeMap<String, Availability>, instances: &[InstanceDocument]) -> Self {
        let mut capacity = Self::default();
        for instance in instances {
            capacity.add_instance(instance);
        }

        for (name, availability) in selected {
            let has_services = capacity.ranks.contains_key(name);
            if !has_services {
                let reason = availability.problem().map(|problem| problem.reason.clone());
                capacity.groups.entry(Group::Selection).or_default().insert(name.clone(), reason);
            }
            if !availability.is_in_service() {
                capacity.ranks.insert(name.clone(), Rank::Broken);
            }
        }
        capacity
    }

    fn add_instance(&mut self, instance: &InstanceDocument) {
        let rank = match instance.status() {
            _ if is_spare(instance) => Rank::Healthy,
            Some(status) if status.is_intended() => Rank::Drained,
            _ => Rank::Broken,
        };
        let worst = self.ranks.entry(instance.node.clone()).or_insert(rank);
        *worst = rank.min(*worst);

        // A deploy takes all instances of its member at once.
        let group = Group::Service(instance.name.to_ascii_lowercase());
        let members = self.groups.entry(group.clone()).or_default();
        if rank == Rank::Healthy {
            *self.sizes.entry((group, instance.node.clone())).or_default() += 1;
            members.insert(instance.node.clone(), None);
        } else {
            members.entry(instance.node.clone()).or_insert_with(|| Some(instance.status.clone()));
        }
    }

    /// Puts all selected members into [`Group::Selection`]. A member is in service there if all its instances are.
    pub(crate) fn group_selection(&mut self, selected: &BTreeMap<String, Availability>) {
        // A single member gets no warning if other members have its services.
        if selected.len() < 2 {
            return;
        }

        for (name, availability) in selected {
            let reason = match (availability.problem(), self.rank(name)) {
                (Some(problem), _) => Some(problem.reason.clone()),
                (None, Rank::Broken) => Some("a service has a fault".to_owned()),
                (None, Rank::Drained) => Some("a service is drained".to_owned()),
                (None, Rank::Healthy) => None,
            };
            self.groups.entry(Group::Selection).or_default().insert(name.clone(), reason);
        }
    }

    /// Counts a member as out of service unless it is alive in this member list.
    /// An agent that is cut off lists its silent members as failed, but still reports their instances as passing.
    pub(crate) fn require_alive(&mut self, listed: &[Member]) {
        let alive = listed.iter().filter(|member| member.status() == Status::Alive);
        let alive: BTreeSet<_> = alive.map(|member| member.name.to_string()).collect();

        for (name, reason) in self.groups.values_mut().flat_map(BTreeMap::iter_mut) {
            if reason.is_none() && !alive.contains(name) {
                *reason = Some("not alive".to_owned());
                self.ranks.insert(name.clone(), Rank::Broken);
            }
        }
    }

    pub(crate) fn rank(&self, member: &str) -> Rank {
        self.ranks.get(member).copied().unwrap_or(Rank::Healthy)
    }

    /// The groups with a minimum, or with several members, in service or not.
    pub(crate) fn redundant_groups(&self) -> impl Iterator<Item = Group> {
        self.groups
            .iter()
            .filter(|(group, members)| members.len() > 1 || self.minimum(group) > 0)
            .map(|(group, _)| group.clone())
    }

    fn minimum(&self, group: &Group) -> usize {
        let Group::Service(name) = group else { return 0 };
        self.minimums.get(name).copied().unwrap_or_default()
    }

    /// Whether these members alone keep a group in service.
    fn suffice<'a>(&self, group: &Group, members: impl Iterator<Item = &'a String>) -> bool {
        let size = |name: &String| self.sizes.get(&(group.clone(), name.clone())).copied().unwrap_or(1);
        let needed = if let Group::Service(name) = group { spares_needed(name, &self.minimums) } else { 1 };
        members.take(needed).map(size).sum::<usize>() >= needed
    }

    /// Counts a member as out of service, unless a `protected` group can't spare it.
    /// Returns a warning if it is the last one of another group.
    pub(crate) fn take(
        &mut self,
        member: &str,
        protected: &BTreeSet<Group>,
    ) -> Result<Option<String>, Outage> {
        let mut unprotected = Vec::new();
        for (group, members) in &self.groups {
            let is_in_service = members.get(member).is_some_and(Option::is_none);
            if !is_in_service
                || self.suffice(group, self.replacements(members).filter(|name| *name != member))
            {
                continue;
            }
            if protected.contains(group) {
                return Err(Outage {
                    member: member.to_owned(),
                    group: group.clone(),
                    others: self.out_of_service(members, member, self.minimum(group)),
                    minimum: self.minimum(group),
                });
            }
            unprotected.push(group.to_string());
        }

        for members in self.groups.values_mut() {
            if let Some(reason) = members.get_mut(member) {
                *reason = Some("in this batch".to_owned());
            }
        }

        if unprotected.is_empty() {
            return Ok(None);
        }
        let groups = first_of(&unprotected, NAMES_SHOWN);
        Ok(Some(format!("no other member can replace {member} in {groups}, so this may cause an outage")))
    }

    /// The members to test next. It is empty when each `protected` group that loses a member keeps enough tested ones.
    pub(crate) fn untested_replacements(&self, batch: &[Text], protected: &BTreeSet<Group>) -> Vec<String> {
        let batch: BTreeSet<_> = batch.iter().map(Text::to_string).collect();

        let mut untested = Vec::new();
        for (group, members) in &self.groups {
            let loses_member = batch.iter().any(|name| members.get(name).is_some_and(Option::is_none));
            if !loses_member || !protected.contains(group) {
                continue;
            }

            let others = self.replacements(members).filter(|name| !batch.contains(*name));
            let (tested, others): (Vec<_>, Vec<_>) = others.partition(|name| self.tested.contains(*name));
            if !self.suffice(group, tested.into_iter()) {
                untested.extend(others.into_iter().take(TESTS_PER_GROUP.max(self.minimum(group))).cloned());
            }
        }
        untested
    }

    /// Applies the result of a member's availability test.
    pub(crate) fn record_test(&mut self, member: String, result: MemberResult<Availability>) {
        match result {
            Ok(Ok(now)) => {
                self.record_losses(&member, &now);
                self.tested.insert(member);
            }
            // Only the listing describes such a member.
            Ok(Err(MemberError::Unsupported)) | Err(CallError::Unsupported) => _ = self.tested.insert(member),
            Ok(Err(error)) => _ = self.unanswered.insert(member, format!("not tested: {error}")),
            Err(error) => _ = self.unanswered.insert(member, format!("not tested: {error}")),
        }
    }

    /// Counts a member as out of service in each group for which its test has failed.
    fn record_losses(&mut self, member: &str, now: &Availability) {
        // The selection is the last group, so any earlier loss applies to it.
        let mut any_loss = now.problem().cloned();

        for (group, members) in self.groups.iter_mut() {
            let Some(reason) = members.get_mut(member) else { continue };
            if reason.is_some() {
                continue;
            }

            let loss = match group {
                Group::Service(name) => {
                    let serving = Availability::new(None, std::iter::once((name.clone(), None)));
                    now.losses_since(&serving).into_iter().next()
                }
                Group::Selection => any_loss.clone(),
            };
            if let Some(problem) = loss {
                *reason = Some(problem.reason.clone());
                any_loss = Some(problem);
                self.ranks.insert(member.to_owned(), Rank::Broken);
            }
        }
    }

    /// The members of a group that can replace another one.
    fn replacements<'a>(
        &'a self,
        members: &'a BTreeMap<String, Option<String>>,
    ) -> impl Iterator<Item = &'a String> {
        let in_service = members.iter().filter(|(_, reason)| reason.is_none()).map(|(name, _)| name);
        in_service.filter(move |name| !self.unanswered.contains_key(*name))
    }

    /// A phrase about the members of a group that cannot replace the `last` one.
    fn out_of_service(
        &self,
        members: &BTreeMap<String, Option<String>>,
        last: &str,
        minimum: usize,
    ) -> String {
        let mut names = Vec::new();
        for (name, reason) in members {
            if name != last
                && let Some(reason) = reason.as_ref().or_else(|| self.unanswered.get(name))
            {
                names.push(format!("{name} ({reason})"));
            }
        }

        if names.is_empty() && minimum > 0 {
            return "it has no instance to spare, so add one or lower its minimum".to_owned();
        }
        if names.is_empty() {
            return "the other members have left it".to_owned();
        }
        format!("out of rotation: {}", first_of(&names, NAMES_SHOWN))
    }
}

#[cfg(test)]
mod tests {
    use serfdom_client::remote::health::HealthStatus;
    use serfdom_client::remote::queries::Problem;

    use super::*;

    /// Each line is a member, a service and a status.
    fn cluster(lines: &[&str]) -> Capacity {
        let mut instances = Vec::new();
        for line in lines {
            let words: Vec<_> = line.split(' ').collect();
            let mut instance = InstanceDocument::default();
            instance.node = words[0].into();
            instance.name = words[1].into();
            instance.status = words[2].into();
            instance.available = matches!(words[2], "passing" | "unreachable");
            instances.push(instance);
        }
        Capacity::new(&BTreeMap::new(), &instances)
    }

    /// The members that fit into one batch.
    fn batch(mut capacity: Capacity, members: &str) -> String {
        let protected: BTreeSet<_> = capacity.redundant_groups().collect();
        let taken: Vec<_> =
            members.split(' ').filter(|name| capacity.take(name, &protected).is_ok()).collect();
        taken.join(" ")
    }

    #[test]
    fn one_member_of_each_service_stays_in_service() {
        let lines = ["a web passing", "b WEB passing", "c web passing", "a db passing", "b db passing"];

        assert_eq!(batch(cluster(&lines[..3]), "a b c"), "a b");
        assert_eq!(batch(cluster(&lines), "a b c"), "a c");
    }

    #[test]
    fn minimum_counts_instances() {
        let with_minimum = |minimum, lines: &[&str]| Capacity {
            minimums: [("web".into(), minimum)].into(),
            ..cluster(lines)
        };
        let lines = ["a web passing", "b web passing", "c web passing", "c web passing", "d web failing"];

        assert_eq!(batch(with_minimum(3, &lines), "a b c d"), "a d");
        assert_eq!(batch(with_minimum(2, &lines), "a b c"), "a b");
        assert_eq!(batch(with_minimum(3, &lines), "c"), "");
        assert_eq!(batch(with_minimum(1, &lines[..1]), "a"), "");
    }

    #[test]
    fn member_that_is_out_of_service_goes_first_and_replaces_no_other() {
        for status in ["failing", "failed", "unreachable", "drained"] {
            let capacity = cluster(&["a web passing", &format!("b web {status}")]);

            assert!(capacity.rank("b") < capacity.rank("a"), "{status}");
            assert_eq!(batch(capacity, "a b"), "b", "{status}");
        }
    }

    #[test]
    fn service_without_an_instance_in_service_holds_back_no_member() {
        assert_eq!(batch(cluster(&["a web failing", "b web drained"]), "a b"), "a b");
    }

    #[test]
    fn only_member_of_a_service_goes_with_a_warning() {
        let mut capacity = cluster(&["a web passing", "a web passing"]);
        let protected: BTreeSet<_> = capacity.redundant_groups().collect();

        let warning = capacity.take("a", &protected).expect("no outage").expect("a warning");
        assert!(warning.contains("a in the service 'web'"), "{warning}");
    }

    #[test]
    fn selected_members_without_services_are_one_group() {
        let healthy = || Availability::new(None, std::iter::empty());
        let selected = BTreeMap::from([
            ("a".to_owned(), healthy()),
            ("b".to_owned(), healthy()),
            ("c".to_owned(), Availability::absent()),
        ]);

        assert_eq!(batch(Capacity::new(&selected, &[]), "a b c"), "a c");
    }

    #[test]
    fn passing_instance_of_a_failed_or_unlisted_member_replaces_no_other() {
        let member = |name: &str, status: &str| Member {
            name: name.into(),
            status: status.into(),
            ..Member::default()
        };
        let mut capacity = cluster(&["a web passing", "b web passing", "c web passing"]);

        capacity.require_alive(&[member("a", "alive"), member("b", "failed")]);

        assert_eq!(batch(capacity, "a b c"), "b c");
    }

    /// A cluster in which tags select these members.
    fn selection(lines: &[&str], members: &str) -> Capacity {
        let healthy = |name: &str| (name.to_owned(), Availability::new(None, std::iter::empty()));
        let selected: BTreeMap<_, _> = members.split(' ').map(healthy).collect();

        let mut capacity = cluster(lines);
        capacity.group_selection(&selected);
        capacity
    }

    #[test]
    fn selection_by_tags_keeps_one_member_whatever_its_services() {
        assert_eq!(batch(selection(&["a web passing", "b db passing"], "a b"), "a b"), "a");
        assert_eq!(batch(selection(&["a web passing", "b db failing"], "a b"), "a b"), "b");
        assert_eq!(batch(selection(&["b db drained"], "a b"), "a b"), "b");
    }

    #[test]
    fn single_selected_member_with_a_replacement_goes_without_a_warning() {
        let mut capacity = selection(&["a web passing", "b web passing"], "a");
        let protected: BTreeSet<_> = capacity.redundant_groups().collect();

        assert_eq!(capacity.take("a", &protected).expect("no outage"), None);
    }

    #[test]
    fn failed_test_counts_for_its_service_and_for_the_selection() {
        let lines = ["a web passing", "b web passing", "b db passing", "c db passing"];
        let problem = Problem::new(HealthStatus::Failing, "check 'up' fails".to_owned());
        let instances = [("web".to_owned(), Some(problem)), ("db".to_owned(), None)];
        let now = Availability::new(None, instances.into_iter());

        for (mut capacity, wanted) in [(cluster(&lines), "c"), (selection(&lines, "b c"), "")] {
            capacity.record_test("b".to_owned(), Ok(Ok(now.clone())));

            assert_eq!(capacity.rank("b"), Rank::Broken);
            assert_eq!(batch(capacity, "a c"), wanted);
        }
    }
}
