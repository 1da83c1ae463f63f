//! A service as the rules for deploys see it. `serf deploy` builds the same from its agent's documents.

use std::time::Duration;

use serfdom_proto::serf::Status;
use serfdom_proto::swim::Name;

use super::Catalog;
use crate::deploy::capacity::{Capacity, Selected, Server};
use crate::deploy::listing::{Listed, Presence, describe_failure};
use crate::deploy::{Deployment, Standing};
use crate::health::HealthStatus;
use crate::instance::{Fitness, Instance};
use crate::service::CheckResult;

impl Catalog {
    /// The instances of a service that have a `deploy` command.
    ///
    /// `down_for` tells how long a member has been failed, if it is. It has the last word, because the catalog of an
    /// agent that is cut off keeps its silent members.
    pub fn deploy_listing(&self, service: &str, down_for: impl Fn(&Name) -> Option<Duration>) -> Vec<Listed> {
        let listed = |instance @ Instance { node, service, .. }| {
            let presence = match down_for(&node.id) {
                Some(time) => Presence::after_failure(time),
                None if node.status == Status::Failed => Presence::Down,
                None if !node.is_alive() => Presence::Gone,
                None if node.verdict().has(HealthStatus::Drained) => Presence::Drained,
                None if node.verdict().has(HealthStatus::Unreachable) => Presence::Unreachable,
                None => Presence::Up,
            };
            let failing = service.checks.iter().find(|check| check.counts_as_failure());
            let of_node = node.checks().find(CheckResult::counts_as_failure);
            Some(Listed {
                member: node.name.clone(),
                presence,
                deployment: Deployment::of(service)?,
                standing: Standing::of(service),
                is_in_rotation: instance.is_available(),
                may_serve: instance.fitness() >= Fitness::MayServe,
                is_selected: true,
                failing_check: failing.map(|check| describe_failure(&check.name, &check.error)),
                failing_node_check: of_node.map(|check| describe_failure(&check.name, &check.error)),
            })
        };
        self.instances(|_, it| it.has_name(service)).into_iter().filter_map(listed).collect()
    }

    /// The capacity of one service, whose name is in lower case. `is_spare` tells which instances can stand in.
    pub fn capacity(
        &self,
        service: &str,
        minimum: usize,
        is_spare: impl Fn(&Instance<'_>) -> bool,
    ) -> Capacity {
        let instances = self.instances(|_, it| it.has_name(service));
        let is_serving = |it: &Instance<'_>| it.is_available() && it.node.outage.is_none();
        let servers = instances.iter().map(|it: &Instance<'_>| Server {
            member: &it.node.name,
            service,
            status: it.status().as_str(),
            is_spare: is_spare(it),
            is_serving: is_serving(it),
            may_serve: it.fitness() >= Fitness::MayServe,
        });
        let mut capacity = Capacity::new(&Selected::new(), servers);
        capacity.minimums.insert(service.to_owned(), minimum);
        capacity
    }
}
