//! Fills a batch with the members that their groups can spare.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Capacity, Group, Role, Test};
use crate::instance::Fitness;
use crate::names::{NAMES_SHOWN, first_of};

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

/// A group can't spare a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    member: String,
    group: Group,
    /// The other members of the group that are no spares, each with the reason.
    pub(in crate::deploy) missing: BTreeMap<String, String>,
    minimum: usize,
}

impl Outage {
    /// Whether this member is one of those that could be spares, but aren't.
    pub fn lacks(&self, member: &str) -> bool {
        self.missing.contains_key(member)
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { member, group, missing, minimum } = self;
        match minimum {
            0 | 1 => write!(f, "{member} is the last healthy member of {group}; ")?,
            _ => write!(f, "without {member}, {group} would be below its minimum of {minimum}; ")?,
        }

        let missing: Vec<_> = missing.iter().map(|(name, reason)| format!("{name} ({reason})")).collect();
        match (&missing[..], minimum) {
            ([], 0) => f.write_str("the other members have left it"),
            ([], _) => f.write_str("it has no instance to spare, so add one or lower its minimum"),
            _ => write!(f, "out of rotation: {}", first_of(&missing, NAMES_SHOWN)),
        }
    }
}

impl std::error::Error for Outage {}

impl Capacity {
    /// Chooses the next batch among the `remaining` members, the least fit first. Fails if each would cause an outage.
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
            let known = self.members.get(&node.to_string()).filter(|_| skip_reason(node).is_none());
            (is_last(node), known.map_or(Fitness::Spare, |member| member.fitness))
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
    pub(super) fn take(
        &mut self,
        member: &str,
        protected: &BTreeSet<Group>,
    ) -> Result<Option<String>, Outage> {
        let mut unprotected = Vec::new();
        for group in self.groups.keys() {
            if self.replacements(group, &[member]).is_none_or(|others| self.suffice(group, others)) {
                continue;
            }
            if protected.contains(group) {
                log::debug!(target: "agent", "{member:?} stays out of the batch, because {group} can't spare it");
                return Err(self.outage(group, member));
            }
            unprotected.push(group.to_string());
        }

        log::debug!(target: "agent", "{member:?} fits into the batch");
        self.count_as_out(member, "in this batch");
        if unprotected.is_empty() {
            return Ok(None);
        }
        let groups = first_of(&unprotected, NAMES_SHOWN);
        Ok(Some(format!("no other member can replace {member} in {groups}, so this may cause an outage")))
    }

    fn outage(&self, group: &Group, member: &str) -> Outage {
        let mut missing = BTreeMap::new();
        for (name, role) in self.groups[group].iter().filter(|(name, _)| *name != member) {
            if let (Role::Suspect { reason } | Role::Out { reason }, _) | (_, Test::Unanswered { reason }) =
                (role, &self.members[name].test)
            {
                missing.insert(name.clone(), reason.clone());
            }
        }
        Outage { member: member.to_owned(), group: group.clone(), missing, minimum: self.minimum(group) }
    }
}
