//! Follows which members the nodes have taken out of rotation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serfdom_proto::serf::{Event, Status};
use serfdom_proto::swim::{Instant, Name};

use crate::NodeIndex;

/// An outage of a member lasts from the first node that takes it out of rotation until the last one has put it back.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    running: BTreeMap<Name, Outage>,
    ended: u64,
    /// The sum of the durations of those that have ended.
    ended_time: Duration,
}

#[derive(Debug)]
struct Outage {
    since: Instant,
    /// The nodes that have the member out of rotation.
    nodes: BTreeSet<NodeIndex>,
}

impl Outages {
    /// Follows the events of nodes that report their transitions.
    pub(crate) fn record(&mut self, now: Instant, at: NodeIndex, event: &Event) {
        let Some((name, is_out)) = rotation_change(event) else { return };
        if is_out {
            let outage = Outage { since: now, nodes: BTreeSet::new() };
            self.running.entry(name.clone()).or_insert(outage).nodes.insert(at);
        } else if let Some(outage) = self.running.get_mut(name) {
            outage.nodes.remove(&at);
            if outage.nodes.is_empty() {
                self.ended += 1;
                self.ended_time += now.since(outage.since);
                self.running.remove(name);
            }
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.ended + self.running.len() as u64
    }

    /// The sum of the durations of all outages until `now`.
    pub(crate) fn time(&self, now: Instant) -> Duration {
        self.ended_time + self.running.values().map(|outage| now.since(outage.since)).sum::<Duration>()
    }
}

/// The member of a transition, and whether it is out of rotation afterwards.
pub(crate) fn rotation_change(event: &Event) -> Option<(&Name, bool)> {
    let Event::Transition(transition) = event else { return None };
    let is_out = transition.condition.is_unreachable || transition.member.status != Status::Alive;
    Some((&transition.member.name, is_out))
}
