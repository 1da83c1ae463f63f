//! Decides which members a batch of a rolling deploy can take out of rotation without an outage.
//!
//! Members that can replace each other form a *group*, usually because they run the same service. A batch may
//! take a member only if each protected group that the member serves keeps another one in rotation, or as many
//! instances as its minimum. Taking a member counts it as out at once, so two members of one batch can't stand in for each other.
//!
//! The agent's list can be out of date, so a replacement that looks healthy may have just failed. The deploy
//! therefore tests a few replacements directly before it relies on them, and a member that doesn't answer
//! replaces nobody.

mod batch;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::batch::{Batch, Limits, Outage};
use crate::instance::Fitness;
use crate::minimum::Minimums;

/// The number of members of a group that are tested at a time. With one, a slow member would delay each batch.
const TESTS_PER_GROUP: usize = 3;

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

/// An instance, as far as it matters for the capacity of its service.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Server {
    pub member: String,
    pub service: String,
    /// A word of [`HealthStatus`](crate::health::HealthStatus), for messages.
    pub status: String,
    pub fitness: Fitness,
}

/// What a member is to one of its groups.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Role {
    /// It can stand in for any other member, with this many instances.
    Spare { size: usize },
    /// It still serves, so the last one must not go. But it only stands in for another suspect.
    Suspect { reason: String },
    /// The group loses nothing with it.
    Out { reason: String },
}

#[derive(Clone, Debug)]
struct Member {
    /// The lowest of its own and those of its instances. A deploy takes the members in this order.
    fitness: Fitness,
    test: Test,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Test {
    Pending,
    /// It has answered, or its agent has no tests. A failure has changed its roles.
    Answered,
    /// It replaces no other member, but may still be the last one that serves.
    Unanswered {
        reason: String,
    },
}

/// The groups of a cluster at one time.
#[derive(Clone, Default)]
pub struct Capacity {
    groups: BTreeMap<Group, BTreeMap<String, Role>>,
    members: BTreeMap<String, Member>,
    pub minimums: Minimums,
}

impl Role {
    /// The role of a member with two instances of one service. A deploy takes both at once.
    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Spare { size }, Self::Spare { size: more }) => Self::Spare { size: size + more },
            (_, better @ Self::Spare { .. }) | (Self::Out { .. }, better @ Self::Suspect { .. }) => better,
            (first, _) => first,
        }
    }

    fn is_spare(&self) -> bool {
        matches!(self, Self::Spare { .. })
    }

    fn is_suspect(&self) -> bool {
        matches!(self, Self::Suspect { .. })
    }

    fn is_out(&self) -> bool {
        matches!(self, Self::Out { .. })
    }
}

// What the lists say
impl Capacity {
    /// `servers` are those of the whole cluster.
    pub fn new(servers: &[Server]) -> Self {
        let mut capacity = Self::default();
        for Server { member, service, status, fitness } in servers {
            let role = match fitness {
                Fitness::Spare => Role::Spare { size: 1 },
                Fitness::Serving => Role::Suspect { reason: "suspect".to_owned() },
                Fitness::MayServe | Fitness::Drained | Fitness::Down => Role::Out { reason: status.clone() },
            };
            capacity.lower_fitness(member, *fitness);
            capacity.add(Group::Service(service.to_ascii_lowercase()), member, role);
        }
        capacity
    }

    /// Adds a member that a rolling query is for, with its own `problem`. It joins [`Group::Selection`] if it has no
    /// service, or if `is_grouped`. There it is as fit as the worst of its instances.
    pub fn select(&mut self, member: &str, problem: Option<(Fitness, &str)>, is_grouped: bool) {
        let has_services = self.members.contains_key(member);
        let fitness = self.lower_fitness(member, problem.map_or(Fitness::Spare, |(fitness, _)| fitness));
        if has_services && !is_grouped {
            return;
        }

        let reason = match (problem, fitness) {
            (Some((_, reason)), _) => reason.to_owned(),
            (None, Fitness::Drained) => "a service is drained".to_owned(),
            (None, _) => "a service has a fault".to_owned(),
        };
        let role = match fitness {
            Fitness::Spare => Role::Spare { size: 1 },
            // A lookup by these tags may still return a suspect that has left its service.
            Fitness::Serving | Fitness::MayServe => Role::Suspect { reason },
            Fitness::Drained | Fitness::Down => Role::Out { reason },
        };
        self.add(Group::Selection, member, role);
    }

    /// Counts a member as out of service unless the member list has it as alive.
    /// An agent that is cut off lists its silent members as failed, but still reports their instances as passing.
    pub fn require_alive(&mut self, alive: &BTreeSet<String>) {
        let absent: Vec<String> =
            self.members.keys().filter(|name| !alive.contains(*name)).cloned().collect();
        for member in absent {
            self.lower_fitness(&member, Fitness::Down);
            self.count_as_out(&member, "not alive");
        }
    }

    /// The groups with a minimum, or with several members, in service or not.
    pub fn redundant_groups(&self) -> impl Iterator<Item = Group> {
        self.groups
            .iter()
            .filter(|(group, members)| members.len() > 1 || self.minimum(group) > 0)
            .map(|(group, _)| group.clone())
    }

    /// Whether only a suspicion keeps a member from being a spare in a group.
    pub fn is_suspect(&self, member: &str) -> bool {
        self.groups.values().filter_map(|roles| roles.get(member)).any(Role::is_suspect)
    }

    fn add(&mut self, group: Group, member: &str, role: Role) {
        let roles = self.groups.entry(group).or_default();
        let role = match roles.remove(member) {
            Some(first) => first.and(role),
            None => role,
        };
        roles.insert(member.to_owned(), role);
    }

    /// Returns the member's fitness afterwards.
    fn lower_fitness(&mut self, member: &str, fitness: Fitness) -> Fitness {
        let known = self.members.entry(member.to_owned()).or_insert(Member { fitness, test: Test::Pending });
        known.fitness = known.fitness.min(fitness);
        known.fitness
    }

    fn count_as_out(&mut self, member: &str, reason: &str) {
        for role in self.groups.values_mut().filter_map(|roles| roles.get_mut(member)) {
            if !role.is_out() {
                *role = Role::Out { reason: reason.to_owned() };
            }
        }
    }

    fn minimum(&self, group: &Group) -> usize {
        let Group::Service(name) = group else { return 0 };
        self.minimums.get(name).copied().unwrap_or_default()
    }

    /// Whether these members alone keep a group in service.
    fn suffice<'a>(&self, group: &Group, members: impl Iterator<Item = &'a String>) -> bool {
        let size = |name: &String| match self.groups[group][name] {
            Role::Spare { size } => size,
            Role::Suspect { .. } => 1,
            Role::Out { .. } => 0,
        };
        let needed = self.minimum(group).max(1);
        members.take(needed).map(size).sum::<usize>() >= needed
    }

    /// The members that have such a role in a group, and have not left a test unanswered.
    fn answering(&self, group: &Group, has_role: fn(&Role) -> bool) -> impl Iterator<Item = &String> {
        let names = self.groups[group].iter().filter(move |(_, role)| has_role(role)).map(|(name, _)| name);
        names.filter(|name| !matches!(self.members[*name].test, Test::Unanswered { .. }))
    }

    /// The members of a group that can replace those that are `taken`. `None` if the group loses nothing.
    fn replacements<'a>(
        &'a self,
        group: &'a Group,
        taken: &'a [&str],
    ) -> Option<impl Iterator<Item = &'a String>> {
        let roles = || taken.iter().filter_map(|name| self.groups[group].get(*name));
        if roles().all(Role::is_out) {
            return None;
        }

        // A suspect can stand in for another one, or nothing could replace a release that crashes everywhere.
        let loses_spare = roles().any(Role::is_spare);
        let suspects = self.answering(group, Role::is_suspect).filter(move |_| !loses_spare);
        let all = self.answering(group, Role::is_spare).chain(suspects);
        Some(all.filter(|name| !taken.contains(&name.as_str())))
    }
}

// What tests say
impl Capacity {
    /// The members to test next. It is empty when each `protected` group that loses a working member keeps enough tested ones.
    pub fn untested_replacements(&self, batch: &[impl ToString], protected: &BTreeSet<Group>) -> Vec<String> {
        let batch: Vec<_> = batch.iter().map(ToString::to_string).collect();
        let batch: Vec<_> = batch.iter().map(String::as_str).collect();

        let groups = self.groups.keys().filter(|group| protected.contains(group));
        groups.flat_map(|group| self.untested_in(group, &batch)).collect()
    }

    fn untested_in(&self, group: &Group, batch: &[&str]) -> Vec<String> {
        let Some(others) = self.replacements(group, batch) else { return Vec::new() };
        let has_test = |name: &str, test: Test| self.members[name].test == test;

        // The spares carry a suspect's load and might miss a test, so it first has to show that it works at all.
        let taken = batch.iter().filter_map(|name| self.groups[group].get_key_value(*name));
        let taken = taken.filter(|(_, role)| !role.is_out());
        let is_unproven =
            |(name, role): (&String, &Role)| role.is_suspect() && !has_test(name, Test::Answered);
        if taken.clone().all(is_unproven) && self.suffice(group, self.answering(group, Role::is_spare)) {
            return taken
                .map(|(name, _)| name.clone())
                .filter(|name| has_test(name, Test::Pending))
                .collect();
        }

        let (tested, others): (Vec<_>, Vec<_>) = others.partition(|name| has_test(name, Test::Answered));
        if self.suffice(group, tested.into_iter()) {
            return Vec::new();
        }
        others.into_iter().take(TESTS_PER_GROUP.max(self.minimum(group))).cloned().collect()
    }

    /// Notes that a member has not answered its test.
    pub fn record_silence(&mut self, member: &str, error: impl fmt::Display) {
        log::debug!(target: "agent", "{member:?} replaces no other member, because it has not answered its test");
        self.set_test(member, Test::Unanswered { reason: format!("not tested: {error}") });
    }

    /// Applies the result of a member's test. `problem` is that of the member, and `loss_of` gives that of a service.
    pub fn record_test(
        &mut self,
        member: &str,
        problem: Option<String>,
        loss_of: impl Fn(&str) -> Option<String>,
    ) {
        // The selection is the last group, so any earlier loss applies to it.
        let mut any_loss = problem;
        let mut has_failed = false;

        for (group, roles) in &mut self.groups {
            let Some(role) = roles.get_mut(member) else { continue };
            let loss = match group {
                Group::Service(name) => loss_of(name),
                Group::Selection => any_loss.clone(),
            };
            let Some(reason) = loss else { continue };

            any_loss = Some(reason.clone());
            if !role.is_out() {
                log::debug!(target: "agent", "{member:?} counts as out of {group}, because it has failed its test");
                *role = Role::Out { reason };
                has_failed = true;
            }
        }

        if has_failed {
            self.lower_fitness(member, Fitness::Down);
        }
        self.set_test(member, Test::Answered);
    }

    fn set_test(&mut self, member: &str, test: Test) {
        let known = self.members.get_mut(member);
        debug_assert!(known.is_some(), "only members of a group are tested");
        if let Some(known) = known {
            known.test = test;
        }
    }
}
