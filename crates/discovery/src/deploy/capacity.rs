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

use crate::health::HealthStatus;
use crate::names::{NAMES_SHOWN, first_of};

/// The number of members of a group that are tested at a time. With one, a slow member would delay each batch.
const TESTS_PER_GROUP: usize = 3;

/// By the name of the service, in lower case.
pub type Minimums = BTreeMap<String, usize>;
/// The selected members, each with the reason if it is out of service.
pub type Selected = BTreeMap<String, Option<String>>;

/// Members that can replace each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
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
enum Rank {
    /// The member is out of service, or an instance has a fault.
    Broken,
    /// An instance is drained. A failed deploy leaves it so.
    Drained,
    Healthy,
}

/// A group can't spare a member.
#[derive(Debug)]
pub struct Outage {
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

/// An instance, as far as it matters for the capacity of its service.
pub struct Server<'a> {
    pub member: &'a str,
    pub service: &'a str,
    /// A word of [`HealthStatus`], which may be that of a later version.
    pub status: &'a str,
    /// Whether it can stand in for any other one. A suspect only can for another suspect.
    pub is_spare: bool,
    /// Whether it is reachable and in rotation, as a spare or as a suspect.
    pub is_serving: bool,
    /// Whether it is serving, or a suspect that a lookup without better ones would return.
    pub may_serve: bool,
}

/// What limits a batch. `T` is the name of a member.
pub struct Limits<T> {
    pub size: usize,
    /// A member that goes after all others, in a batch of its own.
    pub last: Option<T>,
    /// The groups that must keep a member in service. A group stays here if it shrinks to one member during the deploy.
    pub protected: BTreeSet<Group>,
}

pub struct Batch<T> {
    /// Empty only if all remaining members are skipped.
    pub nodes: Vec<T>,
    /// The reason for each member that is skipped.
    pub skipped: BTreeMap<T, &'static str>,
    pub warnings: Vec<String>,
}

/// The number of spare instances that drains, weights and deploys must leave a service.
pub fn spares_needed(service: &str, minimums: &Minimums) -> usize {
    minimums.get(&service.to_ascii_lowercase()).map_or(1, |minimum| 1.max(*minimum))
}

/// The groups of a cluster at one time.
#[derive(Clone, Default)]
pub struct Capacity {
    /// The members of each group, with the reason if they are out of service.
    groups: BTreeMap<Group, BTreeMap<String, Option<String>>>,
    /// The members of each group that are no spares, but still serve. The last of them must not go either.
    suspects: BTreeMap<Group, BTreeSet<String>>,
    /// The members with an instance that serves no lookup.
    down: BTreeSet<String>,
    /// The number of healthy instances that a member adds to a service.
    sizes: BTreeMap<(Group, String), usize>,
    pub minimums: Minimums,
    /// The worst state of each member.
    ranks: BTreeMap<String, Rank>,
    /// The members that have answered a test, or whose agents have no tests.
    tested: BTreeSet<String>,
    /// The error of each unanswered test. Such a member replaces no other, but may still be the last one that serves.
    unanswered: BTreeMap<String, String>,
}

impl Capacity {
    /// `servers` are those of the whole cluster.
    pub fn new<'a>(selected: &Selected, servers: impl IntoIterator<Item = Server<'a>>) -> Self {
        let mut capacity = Self::default();
        for server in servers {
            capacity.add(&server);
        }

        for (name, problem) in selected {
            let has_services = capacity.ranks.contains_key(name);
            if !has_services {
                capacity.groups.entry(Group::Selection).or_default().insert(name.clone(), problem.clone());
            }
            if problem.is_some() {
                capacity.ranks.insert(name.clone(), Rank::Broken);
            }
        }
        capacity
    }

    fn add(&mut self, server: &Server<'_>) {
        let member = server.member.to_owned();
        let rank = match HealthStatus::from_word(server.status) {
            _ if server.is_spare => Rank::Healthy,
            Some(status) if status.is_intended() => Rank::Drained,
            _ => Rank::Broken,
        };
        let worst = self.ranks.entry(member.clone()).or_insert(rank);
        *worst = rank.min(*worst);
        if !server.may_serve {
            self.down.insert(member.clone());
        }

        // A deploy takes all instances of its member at once.
        let group = Group::Service(server.service.to_ascii_lowercase());
        let members = self.groups.entry(group.clone()).or_default();
        if rank == Rank::Healthy {
            *self.sizes.entry((group, member.clone())).or_default() += 1;
            members.insert(member, None);
        } else if server.is_serving {
            members.entry(member.clone()).or_insert_with(|| Some("suspect".to_owned()));
            self.suspects.entry(group).or_default().insert(member);
        } else {
            members.entry(member).or_insert_with(|| Some(server.status.to_owned()));
        }
    }

    /// Puts all selected members into [`Group::Selection`]. A member is in service there if all its instances are.
    pub fn group_selection(&mut self, selected: &Selected) {
        // A single member gets no warning if other members have its services.
        if selected.len() < 2 {
            return;
        }

        for (name, problem) in selected {
            let reason = match (problem, self.rank(name)) {
                (Some(problem), _) => Some(problem.clone()),
                (None, Rank::Broken) => Some("a service has a fault".to_owned()),
                (None, Rank::Drained) => Some("a service is drained".to_owned()),
                (None, Rank::Healthy) => None,
            };
            self.groups.entry(Group::Selection).or_default().insert(name.clone(), reason);
            if problem.is_none() && self.rank(name) == Rank::Broken {
                self.note_suspect(name);
            }
        }
    }

    /// Counts a member as a suspect of the selection, unless one of its instances is down.
    pub fn note_suspect(&mut self, member: &str) {
        if !self.down.contains(member) {
            self.suspects.entry(Group::Selection).or_default().insert(member.to_owned());
        }
    }

    /// Whether only a suspicion keeps a member from counting as in service in a group.
    pub fn is_suspect(&self, member: &str) -> bool {
        self.suspects.values().any(|suspects| suspects.contains(member))
    }

    fn is_suspect_in(&self, group: &Group, member: &str) -> bool {
        let is_out = self.groups[group].get(member).is_some_and(Option::is_some);
        is_out && self.suspects.get(group).is_some_and(|suspects| suspects.contains(member))
    }

    /// Counts a member as out of service unless the member list has it as alive.
    /// An agent that is cut off lists its silent members as failed, but still reports their instances as passing.
    pub fn require_alive(&mut self, alive: &BTreeSet<String>) {
        self.suspects.values_mut().for_each(|suspects| suspects.retain(|name| alive.contains(name)));
        for (name, reason) in self.groups.values_mut().flat_map(BTreeMap::iter_mut) {
            if reason.is_none() && !alive.contains(name) {
                *reason = Some("not alive".to_owned());
                self.ranks.insert(name.clone(), Rank::Broken);
            }
        }
    }

    fn rank(&self, member: &str) -> Rank {
        self.ranks.get(member).copied().unwrap_or(Rank::Healthy)
    }

    /// The groups with a minimum, or with several members, in service or not.
    pub fn redundant_groups(&self) -> impl Iterator<Item = Group> {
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

    /// Whether the other members keep each redundant group in service without this one.
    pub(super) fn can_spare(&self, member: &str) -> bool {
        self.redundant_groups()
            .all(|group| self.suffice(&group, self.in_service(&group).filter(|name| *name != member)))
    }

    /// Chooses the next batch among the `remaining` members, the broken ones first. Fails if each would cause an outage.
    pub fn choose<T: Clone + Ord + ToString>(
        mut self,
        remaining: &[T],
        limits: &Limits<T>,
        skip_reason: impl Fn(&T) -> Option<&'static str>,
    ) -> Result<Batch<T>, Outage> {
        let is_last = |node: &T| limits.last.as_ref() == Some(node);
        let mut order = remaining.to_vec();
        order.sort_by_cached_key(|node| {
            // A node that would be skipped keeps its place, because it may return before its turn.
            let rank = if skip_reason(node).is_some() { Rank::Healthy } else { self.rank(&node.to_string()) };
            (is_last(node), rank)
        });

        let mut batch = Batch { nodes: Vec::new(), skipped: BTreeMap::new(), warnings: Vec::new() };
        let mut first_outage: Option<Outage> = None;
        for node in order {
            if batch.nodes.len() == limits.size {
                break;
            }
            if let Some(reason) = skip_reason(&node) {
                batch.skipped.insert(node, reason);
                continue;
            }
            if is_last(&node) && (!batch.nodes.is_empty() || first_outage.is_some()) {
                break;
            }

            match self.take(&node.to_string(), &limits.protected) {
                Ok(warning) => {
                    batch.nodes.push(node);
                    batch.warnings.extend(warning);
                }
                Err(outage) => first_outage = first_outage.or(Some(outage)),
            }
        }

        match first_outage {
            Some(outage) if batch.nodes.is_empty() => Err(outage),
            _ => Ok(batch),
        }
    }

    /// Counts a member as out of service, unless a `protected` group can't spare it.
    /// Returns a warning if it is the last one of another group.
    fn take(&mut self, member: &str, protected: &BTreeSet<Group>) -> Result<Option<String>, Outage> {
        let mut unprotected = Vec::new();
        for (group, members) in &self.groups {
            if self.replacements(group, &[member]).is_none_or(|others| self.suffice(group, others)) {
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

        self.suspects.values_mut().for_each(|suspects| _ = suspects.remove(member));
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

    /// The members to test next. It is empty when each `protected` group that loses a working member keeps enough tested ones.
    pub fn untested_replacements(&self, batch: &[impl ToString], protected: &BTreeSet<Group>) -> Vec<String> {
        let batch: Vec<_> = batch.iter().map(ToString::to_string).collect();
        let batch: Vec<_> = batch.iter().map(String::as_str).collect();

        let mut untested = Vec::new();
        for (group, members) in self.groups.iter().filter(|(group, _)| protected.contains(group)) {
            let Some(others) = self.replacements(group, &batch) else { continue };

            // The spares carry a suspect's load and might miss a test, so it first has to show that it works at all.
            let suspects = batch.iter().filter(|name| self.is_suspect_in(group, name));
            let loses_working_member =
                batch.iter().any(|name| members.get(*name).is_some_and(Option::is_none))
                    || suspects.clone().any(|name| self.tested.contains(*name));
            if !loses_working_member && self.suffice(group, self.in_service(group)) {
                untested.extend(
                    suspects
                        .filter(|name| !self.unanswered.contains_key(**name))
                        .map(|&name| name.to_owned()),
                );
                continue;
            }

            let (tested, others): (Vec<_>, Vec<_>) = others.partition(|name| self.tested.contains(*name));
            if !self.suffice(group, tested.into_iter()) {
                untested.extend(others.into_iter().take(TESTS_PER_GROUP.max(self.minimum(group))).cloned());
            }
        }
        untested
    }

    /// Notes that a member has not answered its test.
    pub fn record_silence(&mut self, member: String, error: impl fmt::Display) {
        self.unanswered.insert(member, format!("not tested: {error}"));
    }

    /// Applies the result of a member's test. `problem` is that of the member, and `loss_of` gives that of a service.
    pub fn record_test(
        &mut self,
        member: String,
        problem: Option<String>,
        loss_of: impl Fn(&str) -> Option<String>,
    ) {
        // The selection is the last group, so any earlier loss applies to it.
        let mut any_loss = problem;

        for (group, members) in self.groups.iter_mut() {
            let Some(reason) = members.get_mut(&member) else { continue };
            let loss = match group {
                Group::Service(name) => loss_of(name),
                Group::Selection => any_loss.clone(),
            };
            let Some(loss) = loss else { continue };

            let was_suspect = self.suspects.get_mut(group).is_some_and(|all| all.remove(&member));
            if reason.is_none() || was_suspect {
                *reason = Some(loss.clone());
                self.ranks.insert(member.clone(), Rank::Broken);
            }
            any_loss = Some(loss);
        }
        self.tested.insert(member);
    }

    /// The members of a group that can replace any other one.
    fn in_service(&self, group: &Group) -> impl Iterator<Item = &String> {
        let in_service = self.groups[group].iter().filter(|(_, reason)| reason.is_none());
        in_service.map(|(name, _)| name).filter(|name| !self.unanswered.contains_key(*name))
    }

    /// The members of a group that can replace those that are `taken`. `None` if the group loses nothing.
    fn replacements<'a>(
        &'a self,
        group: &'a Group,
        taken: &'a [&str],
    ) -> Option<impl Iterator<Item = &'a String>> {
        let members = &self.groups[group];
        let loses_spare = taken.iter().any(|name| members.get(*name).is_some_and(Option::is_none));
        if !loses_spare && !taken.iter().any(|name| self.is_suspect_in(group, name)) {
            return None;
        }

        // A suspect can stand in for another one, or nothing could replace a release that crashes everywhere.
        let suspects = self.suspects.get(group).filter(|_| !loses_spare).into_iter().flatten();
        let suspects =
            suspects.filter(|name| self.is_suspect_in(group, name) && !self.unanswered.contains_key(*name));
        Some(self.in_service(group).chain(suspects).filter(|name| !taken.contains(&name.as_str())))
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
    use super::*;

    /// Each line is a member, a service and a status.
    fn cluster(lines: &[&str]) -> Capacity {
        let servers = lines.iter().map(|line| {
            let words: Vec<_> = line.split(' ').collect();
            let (status, is_spare) = (words[2], words[2] == "passing");
            Server {
                member: words[0],
                service: words[1],
                status,
                is_spare,
                is_serving: is_spare || status == "suspect",
                may_serve: is_spare || status == "suspect" || status == "withdrawn",
            }
        });
        Capacity::new(&Selected::new(), servers)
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
    fn suspect_only_stands_in_for_another_one_and_the_last_one_stays() {
        assert_eq!(batch(cluster(&["a web passing", "b web suspect"]), "a b"), "b");
        assert_eq!(batch(cluster(&["a web suspect", "b web drained"]), "a b"), "b");
        assert_eq!(batch(cluster(&["a web suspect", "b web suspect", "c web suspect"]), "a b c"), "a b");
    }

    #[test]
    fn suspect_only_stands_in_after_its_test() {
        let mut capacity = cluster(&["a web suspect", "b web suspect"]);
        let protected: BTreeSet<_> = capacity.redundant_groups().collect();
        assert_eq!(capacity.untested_replacements(&["a"], &protected), ["b"]);

        let mut silent = capacity.clone();
        silent.record_silence("b".to_owned(), "lost");
        assert_eq!(batch(silent, "a b"), "b");

        let mut working = capacity.clone();
        working.record_test("b".to_owned(), None, |_| None);
        assert!(working.untested_replacements(&["a"], &protected).is_empty());
        assert_eq!(batch(working, "a b"), "a");

        capacity.record_test("b".to_owned(), None, |_| Some("check 'up' fails".to_owned()));
        assert_eq!(batch(capacity, "a b"), "b");
    }

    /// The members that are tested, in this order, and then the one of `a` and `b` that goes first.
    fn plan(mut capacity: Capacity, failing: &str) -> (String, String) {
        let limits = Limits { size: 1, last: None, protected: capacity.redundant_groups().collect() };
        let mut tested = String::new();
        loop {
            let batch = capacity.clone().choose(&["a", "b"], &limits, |_| None).expect("no outage").nodes;
            let Some(member) = capacity.untested_replacements(&batch, &limits.protected).pop() else {
                return (tested, batch.concat());
            };
            let loss = failing.contains(&member).then(|| "check 'up' fails".to_owned());
            tested += &member;
            capacity.record_test(member, loss.clone(), |_| loss.clone());
        }
    }

    #[test]
    fn suspect_that_works_needs_a_tested_spare_and_a_broken_one_goes_at_once() {
        let selected = Selected::from([("a".into(), Some("check 'up' fails".into())), ("b".into(), None)]);
        let mut of_node = Capacity::new(&selected, []);
        of_node.note_suspect("a");
        let of_service = cluster(&["a web suspect", "b web passing"]);
        let of_shard = selection(&["a web withdrawn", "b web passing", "c web passing"], "a b");

        for mut capacity in [of_node, of_service, of_shard] {
            assert_eq!(plan(capacity.clone(), ""), ("ab".into(), "a".into()));
            assert_eq!(plan(capacity.clone(), "b").1, "b");
            // The spare carries all the load, so it might miss a test.
            assert_eq!(plan(capacity.clone(), "a b"), ("a".into(), "a".into()));

            capacity.record_silence("a".to_owned(), "no answer in time");
            assert_eq!(plan(capacity, "b"), (String::new(), "a".into()));
        }
    }

    #[test]
    fn minimum_holds_back_no_withdrawn_suspect() {
        let mut capacity = cluster(&["a web withdrawn", "b web passing"]);
        capacity.minimums.insert("web".into(), 2);

        assert_eq!(plan(capacity, ""), (String::new(), "a".into()));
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
        let selected =
            Selected::from([("a".into(), None), ("b".into(), None), ("c".into(), Some("not listed".into()))]);

        assert_eq!(batch(Capacity::new(&selected, []), "a b c"), "a c");
    }

    #[test]
    fn passing_instance_of_a_failed_or_unlisted_member_replaces_no_other() {
        let mut capacity = cluster(&["a web passing", "b web passing", "c web passing"]);

        capacity.require_alive(&["a".to_owned()].into());

        assert_eq!(batch(capacity, "a b c"), "b c");
    }

    /// A cluster in which tags select these members.
    fn selection(lines: &[&str], members: &str) -> Capacity {
        let selected: Selected = members.split(' ').map(|name| (name.to_owned(), None)).collect();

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
    fn selection_by_tags_keeps_its_last_suspect() {
        let lines = ["a web withdrawn", "b web drained", "c web passing"];
        assert_eq!(batch(selection(&lines, "a b"), "a b"), "b");

        let selected = ["a", "b"].map(|name| (name.to_owned(), Some("check 'up' fails".to_owned())));
        let mut capacity = Capacity::new(&selected.into(), []);
        capacity.note_suspect("a");
        assert_eq!(batch(capacity, "a b"), "b");
    }

    #[test]
    fn suspect_with_a_failing_service_stands_in_for_no_member_of_a_selection() {
        let lines = ["a web withdrawn", "b web withdrawn", "c web passing", "b db failing"];
        assert_eq!(batch(selection(&lines, "a b"), "a b"), "b");

        let mut capacity = selection(&lines[..3], "a b");
        assert_eq!(batch(capacity.clone(), "a b"), "a");
        capacity.record_test("b".to_owned(), None, |_| Some("check 'up' fails".to_owned()));
        assert_eq!(batch(capacity, "a b"), "b");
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
        let loss_of = |service: &str| (service == "web").then(|| "check 'up' fails".to_owned());

        for (mut capacity, wanted) in [(cluster(&lines), "c"), (selection(&lines, "b c"), "")] {
            capacity.record_test("b".to_owned(), None, loss_of);

            assert_eq!(capacity.rank("b"), Rank::Broken);
            assert_eq!(batch(capacity, "a c"), wanted);
        }
    }
}
