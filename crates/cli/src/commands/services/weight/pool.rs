//! The instances of a service, as they are or as a change of weights would leave them.

use std::collections::BTreeSet;

use serfdom_client::Client;
use serfdom_client::remote::health::HealthStatus::{Drained, Failing};
use serfdom_client::remote::services;
use serfdom_client::remote::services::{Fitness, InstanceDocument, Selection};

use super::{Step, Target};
use crate::command::Result;
use crate::commands::services::list::{NOT_READ, drained_members};
use crate::connect::await_call;

pub(super) struct Pool {
    pub(super) instances: Vec<InstanceDocument>,
    /// The selected members. Empty for all.
    nodes: Vec<String>,
    drained_members: BTreeSet<String>,
}

impl Pool {
    pub(super) async fn request(agent: &Client, selection: &Selection, nodes: &[String]) -> Result<Self> {
        let instances = await_call(NOT_READ, services::find(agent, selection)).await?;
        Ok(Self { instances, nodes: nodes.to_vec(), drained_members: drained_members(agent).await? })
    }

    pub(super) fn is_selected(&self, instance: &InstanceDocument) -> bool {
        self.nodes.is_empty() || self.nodes.contains(&instance.node)
    }

    pub(super) fn selected(&self) -> impl Iterator<Item = &InstanceDocument> {
        self.instances.iter().filter(|instance| self.is_selected(instance))
    }

    /// Whether an instance would get traffic with a weight above 0. The weight 0 hides a drain of the instance itself.
    pub(super) fn would_serve(&self, instance: &InstanceDocument) -> bool {
        let lacks_only_weight = instance.weight == 0
            && instance.status() == Some(Drained)
            && !self.drained_members.contains(&instance.node)
            && instance.checks.iter().all(|check| check.status() != Some(Failing));
        instance.available || lacks_only_weight
    }

    /// Whether an instance with a weight is drained here, although it was expected to be available.
    pub(super) fn has_drain_beyond(&self, expected: &Self) -> bool {
        let mut drained =
            self.selected().filter(|it| it.weight > 0 && it.status() == Some(Drained)).map(Target::of);
        drained.any(|target| expected.selected().any(|it| it.available && target.is(it)))
    }

    /// Applies a step to this copy only. Only its member knows what a reset gives an instance, but it is at least 1.
    pub(super) fn simulate(&mut self, step: &Step) {
        let mut instances = std::mem::take(&mut self.instances);
        for instance in instances.iter_mut().filter(|instance| step.covers(instance)) {
            let is_available = step.weight != Some(0) && self.would_serve(instance);
            if is_available != instance.available {
                instance.fitness = if is_available { Fitness::Spare } else { Fitness::Drained };
            }
            instance.available = is_available;
            instance.weight = step.weight.unwrap_or(1);
        }
        self.instances = instances;
    }
}
