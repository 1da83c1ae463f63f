//! Alias checks. Each has the worst status among the checks and drains of a node and of one of its services.
//!
//! An alias never quotes its target's output, because in a cycle of aliases the text would grow without end.

use std::collections::BTreeMap;

use serfdom_proto::swim::Instant;

use super::Services;
use super::running_check::RunningCheck;
use crate::catalog::Catalog;
use crate::check::Outcome;
use crate::check::service::Kind;
use crate::definition::NODE_ID;
use crate::health::HealthStatus::Drained;
use crate::local::actions::Change;
use crate::node::Node;
use crate::service::CheckResult;
use crate::service::CheckStatus::{Failing, Passing, Warning};

/// An alias check whose target is on another node.
struct RemoteAlias {
    /// The ID of the definition that has the check.
    owner: String,
    index: usize,
    node: String,
    service: String,
}

/// An alias check whose target is on this node.
struct LocalAlias<'a> {
    owner: &'a str,
    index: usize,
    outcome: Outcome,
}

impl Services {
    /// Updates the aliases of targets on this node, which has this name and drain.
    ///
    /// Each status is computed from scratch, so a cycle of aliases fails only while it depends on another
    /// check that fails.
    pub(in crate::local) fn update_local_aliases(&mut self, name: &str, is_drained: bool, now: Instant) {
        if self.checks.aliases().next().is_none() {
            return;
        }

        let other_checks = |owner: &str, is_drained| {
            let others = self.checks.of(owner).iter().filter(|running| local_target(running, name).is_none());
            outcome_of(is_drained, others.map(RunningCheck::result))
        };
        let of_node = other_checks(NODE_ID, is_drained);

        let mut aliases = Vec::new();
        let mut followers = BTreeMap::<&str, Vec<usize>>::new();
        for (owner, index, running) in self.checks.aliases() {
            let Some(target) = local_target(running, name) else { continue };
            let mut outcome = of_node.clone();
            followers.entry(NODE_ID).or_default().push(aliases.len());

            if target != NODE_ID {
                let of_service = match self.entries.get(target) {
                    Some(entry) => {
                        other_checks(target, entry.counts_as_drained() || self.deploys.is_held(target))
                    }
                    None => missing(target),
                };
                worsen(&mut outcome, &of_service);
                followers.entry(target).or_default().push(aliases.len());
            }
            aliases.push(LocalAlias { owner, index, outcome });
        }
        spread(&mut aliases, followers);

        let outcomes: Vec<_> =
            aliases.into_iter().map(|it| (it.owner.to_owned(), it.index, it.outcome)).collect();
        for (owner, index, outcome) in outcomes {
            self.record_alias(&owner, index, outcome, now);
            self.inherit_suspicion(&owner, index, name);
        }
    }

    /// Only checks that make attempts pass a suspicion on, so a cycle of aliases can't keep one alive.
    fn inherit_suspicion(&mut self, owner: &str, index: usize, name: &str) {
        let alias = &self.checks.of(owner)[index];
        let targets =
            local_target(alias, name).filter(|target| *target != NODE_ID).map(|it| self.checks.of(it));
        let suspicion =
            targets.into_iter().flatten().find_map(|it| it.state.result(&it.check.name).suspicion);
        if alias.inherited != suspicion {
            self.checks.change(owner, |checks| checks[index].inherited = suspicion);
            self.effects.announce_service(owner, Change::Status);
        }
    }

    /// `name` is that of this node.
    pub(in crate::local) fn has_remote_aliases(&self, name: &str) -> bool {
        self.checks.aliases().any(|(_, _, running)| local_target(running, name).is_none())
    }

    fn remote_aliases(&self, name: &str) -> Vec<RemoteAlias> {
        let mut aliases = Vec::new();
        for (owner, index, running) in self.checks.aliases() {
            if let Kind::Alias { node, service } = &running.check.kind
                && local_target(running, name).is_none()
            {
                aliases.push(RemoteAlias {
                    owner: owner.to_owned(),
                    index,
                    node: node.clone(),
                    service: service.clone(),
                });
            }
        }
        aliases
    }

    /// Updates the aliases of targets on other nodes. `name` is that of this node.
    pub(in crate::local) fn update_remote_aliases(&mut self, name: &str, catalog: &Catalog, now: Instant) {
        let mut nodes = BTreeMap::new();
        for RemoteAlias { owner, index, node, service } in self.remote_aliases(name) {
            let outcome = match *nodes.entry(node.clone()).or_insert_with(|| find_node(catalog, &node)) {
                Some(member) => remote_outcome(member, &service),
                None => Outcome::new(Failing, format!("the aliased node '{node}' is not a member")),
            };
            self.record_alias(&owner, index, outcome, now);
        }
    }

    /// Records an outcome only if it has changed, or the metrics would count each repeat as a failure.
    fn record_alias(&mut self, owner: &str, index: usize, outcome: Outcome, now: Instant) {
        let running = &self.checks.of(owner)[index];
        let outcome = Outcome::new(outcome.status, running.check.public_error(&outcome.output));
        if running.state.outcome() != outcome {
            self.record(owner, index, outcome, now);
        }
    }
}

/// The ID of the target, if the check is an alias on the node with this name.
fn local_target<'a>(running: &'a RunningCheck, name: &str) -> Option<&'a str> {
    match &running.check.kind {
        Kind::Alias { node, service } if node.is_empty() || node.eq_ignore_ascii_case(name) => Some(service),
        _ => None,
    }
}

/// Passes the warning or failure of each alias on to the aliases that target its service or node. The loop
/// ends because an alias can worsen at most twice.
fn spread(aliases: &mut [LocalAlias<'_>], followers: BTreeMap<&str, Vec<usize>>) {
    let mut waiting: Vec<usize> =
        (0..aliases.len()).filter(|&at| aliases[at].outcome.status != Passing).collect();
    while let Some(at) = waiting.pop() {
        let outcome = aliases[at].outcome.clone();
        for &follower in followers.get(aliases[at].owner).into_iter().flatten() {
            if worsen(&mut aliases[follower].outcome, &outcome) {
                waiting.push(follower);
            }
        }
    }
}

/// Names match in any case, unless a member has the exact one.
fn find_node<'a>(catalog: &'a Catalog, name: &str) -> Option<&'a Node> {
    catalog.nodes().filter(|node| node.name.eq_ignore_ascii_case(name)).max_by_key(|node| node.name == name)
}

/// The outcome of an alias for another member. An unreachable member counts as alive, or aliases would remove
/// instances that the [outage guard](crate::outages::withdrawn) keeps in rotation.
fn remote_outcome(node: &Node, id: &str) -> Outcome {
    if !node.is_alive() {
        return Outcome::new(Failing, format!("the aliased node has the status {}", node.status.as_str()));
    }

    let mut outcome = outcome_of(node.tagged.has(Drained), node.checks());
    if id != NODE_ID {
        let of_service = match node.services.iter().find(|service| service.id == id) {
            Some(service) => outcome_of(service.is_drained, service.checks.iter().cloned()),
            None => missing(id),
        };
        worsen(&mut outcome, &of_service);
    }
    outcome
}

fn outcome_of(is_drained: bool, checks: impl IntoIterator<Item = CheckResult>) -> Outcome {
    if is_drained {
        return Outcome::new(Failing, "the aliased service or node is drained");
    }

    let mut outcome = Outcome::new(Passing, "");
    for check in checks.into_iter().filter(|check| check.status() != Passing) {
        let output = format!("the aliased check '{}' is {}", check.name, check.status().as_str());
        worsen(&mut outcome, &Outcome::new(check.status(), output));
    }
    outcome
}

fn missing(id: &str) -> Outcome {
    Outcome::new(Failing, format!("the aliased node has no service with the ID '{id}'"))
}

/// Replaces an outcome if the other one is worse. Returns whether it is.
fn worsen(outcome: &mut Outcome, other: &Outcome) -> bool {
    let is_worse =
        matches!((outcome.status, other.status), (Passing, Warning) | (Passing | Warning, Failing));
    if is_worse {
        outcome.clone_from(other);
    }
    is_worse
}
