//! A service as the rules for deploys see it.

use std::time::Duration;

use serfdom_proto::serf::Status;
use serfdom_proto::swim::Name;

use super::Catalog;
use crate::deploy::capacity::Server;
use crate::deploy::listing::{Listed, Listing, Presence, describe_failure};
use crate::deploy::{Deployment, Intent, Plan, Standing};
use crate::health::HealthStatus;
use crate::instance::{Fitness, Instance};
use crate::node::Node;
use crate::service::CheckResult;

impl Catalog {
    /// `down_for` tells how long a member has been failed, if it is. It has the last word, because the catalog of an
    /// agent that is cut off keeps its silent members.
    pub fn deploy_listing(
        &self,
        service: &str,
        plan: Plan,
        intent: Option<Intent>,
        down_for: impl Fn(&Name) -> Option<Duration>,
    ) -> Listing {
        let name = service.to_ascii_lowercase();
        let (mut listed, mut servers) = (Vec::new(), Vec::new());
        for instance @ Instance { node, service, .. } in self.instances(|_, it| it.has_name(&name)) {
            let down_for = down_for(&node.id);
            let (status, fitness) = match down_for {
                Some(_) => (HealthStatus::Failed, Fitness::Down),
                None => (instance.status(), instance.fitness()),
            };
            servers.push(Server {
                member: node.name.clone(),
                service: name.clone(),
                status: status.to_string(),
                fitness,
            });

            let Some(deployment) = Deployment::of(service) else { continue };
            let failing = service.checks.iter().find(|check| check.counts_as_failure());
            let of_node = node.checks().find(CheckResult::counts_as_failure);
            listed.push(Listed {
                member: node.name.clone(),
                presence: down_for.map_or_else(|| presence_of(node), Presence::after_failure),
                deployment,
                standing: Standing::of(service),
                fitness,
                is_selected: true,
                failing_check: failing.map(|check| describe_failure(&check.name, &check.error)),
                failing_node_check: of_node.map(|check| describe_failure(&check.name, &check.error)),
            });
        }
        Listing { service: name, plan, intent, listed, servers }
    }

    /// Whether a service can still do without the local node, while that drains for a deploy. The batch was chosen
    /// with spares. If each timeout of one ended a drain, busy servers would never get through it.
    pub(crate) fn can_spare_local(&self, service: &str, minimum: usize) -> bool {
        let mut others = self.instances(|_, it| it.has_name(service));
        others.retain(|it| it.node.name != self.local);

        let serving = others.iter().filter(|it| it.fitness() >= Fitness::MayServe && !it.is_closed());
        (others.is_empty() && minimum == 0) || serving.count() >= minimum.max(1)
    }
}

fn presence_of(node: &Node) -> Presence {
    if node.status == Status::Failed {
        Presence::Down
    } else if !node.is_alive() {
        Presence::Gone
    } else if node.verdict().has(HealthStatus::Drained) {
        Presence::Drained
    } else if node.outage.is_some() {
        Presence::Unreachable
    } else {
        Presence::Up
    }
}
