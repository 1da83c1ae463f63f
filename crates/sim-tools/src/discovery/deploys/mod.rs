//! Operators deploy and roll back. The rules in this file hold at every moment of both scenarios, and `README.md` lists
//! them all.

pub(crate) mod cases;
pub(crate) mod faults;
mod operator;

use std::collections::BTreeMap;
use std::time::Duration;

use serfdom_discovery::deploy::{Deployment, Kind, Plan, Release};
use serfdom_proto::swim::Instant;
use serfdom_sim::NodeIndex;

use self::operator::{Exit, Operator, Order, listing};
use super::application::{Application, SERVICE};
use super::machine::Agent;
use super::plant::Plant;
use super::{Cluster, TICK, Verdict, broken};

const ENTERS_CURRENT: &str = "no instance enters rotation with a version that it knows to be outdated";
const IS_WHOLE: &str = "an instance in rotation has the version that it announces";
const SCRIPT_IS_UNSEEN: &str = "no script runs on an instance in rotation";
const BAD_IS_NOT_STORED: &str = "a failing version never becomes the service's by going forward";
const ROLLBACK_IS_WHOLE: &str = "a finished rollback leaves no reachable instance on another version";

/// After a partition, an agent needs up to this time to learn what has happened on the other side.
const HEALING: Duration = Duration::from_secs(2);

/// A cluster, and the commands that run in it.
struct Fleet<'a> {
    cluster: Cluster<'a>,
    plant: Option<Plant>,
    operators: Vec<Operator>,
    /// How the latest command has ended.
    last_exit: Option<Exit>,
    in_rotation: Vec<bool>,
    /// The release that each instance had at the last tick.
    releases: Vec<Option<Release>>,
    /// The partitions of the last ticks, each with the end of its [`HEALING`].
    recent_partitions: Vec<(BTreeMap<NodeIndex, u32>, Instant)>,
}

impl<'a> Fleet<'a> {
    fn new(cluster: Cluster<'a>, plant: Option<Plant>) -> Self {
        let in_rotation = vec![false; cluster.machines.len()];
        let releases = vec![None; cluster.machines.len()];
        let (operators, recent_partitions) = (Vec::new(), Vec::new());
        Self { cluster, plant, operators, last_exit: None, in_rotation, releases, recent_partitions }
    }

    fn start(&mut self, at: NodeIndex, order: Order) {
        self.operators.extend(Operator::start(&mut self.cluster, at, order, self.plant));
    }

    fn wait(&mut self, time: Duration) -> Verdict {
        let end = self.cluster.sim.now() + time;
        while self.cluster.sim.now() < end {
            self.cluster.wait(TICK)?;
            let now = self.cluster.sim.now();
            self.recent_partitions.retain(|(_, healed)| now < *healed);
            self.recent_partitions.push((self.cluster.sim.network.partitions.clone(), now + HEALING));
            (0..self.in_rotation.len()).try_for_each(|at| self.check_instance(at))?;

            for mut operator in std::mem::take(&mut self.operators) {
                let Some(exit) = operator.step(&mut self.cluster) else {
                    self.operators.push(operator);
                    continue;
                };
                self.last_exit = Some(exit);
                if exit == Exit::Success {
                    self.check_rollback(&operator)?;
                }
            }
        }
        Ok(())
    }

    fn application(&mut self, at: NodeIndex) -> &mut Application {
        self.cluster.machines[at].application.as_mut().expect("it is a server")
    }

    fn count_in_rotation(&self) -> usize {
        self.in_rotation.iter().filter(|it| **it).count()
    }

    // Rules

    /// What an instance announces, if it is in rotation.
    fn serving(&self, at: NodeIndex) -> Option<Deployment> {
        let Agent { local, .. } = self.cluster.machines[at].agent.as_ref()?;
        let announcement = local.announcement();
        let service = announcement.services.first().filter(|service| service.verdict().is_empty())?;
        let is_node_out = local.is_drained() || announcement.node_checks.iter().any(|check| check.is_failing);
        Deployment::of(service).filter(|_| !is_node_out)
    }

    /// Whether two machines reach each other, but have only just come out of a partition.
    fn have_just_met(&self, a: NodeIndex, b: NodeIndex) -> bool {
        let separates = |partitions: &BTreeMap<NodeIndex, u32>| partitions.get(&a) != partitions.get(&b);
        !separates(&self.cluster.sim.network.partitions)
            && self.recent_partitions.iter().any(|(partitions, _)| separates(partitions))
    }

    fn check_rollback(&mut self, operator: &Operator) -> Verdict {
        let release = &operator.intent.release;
        if operator.intent.kind != Kind::Rollback || operator.order.node.is_some() {
            return Ok(());
        }

        // A member counts as reachable until the operator's agent lists it as failed. One that returns as the command
        // ends is like one that returns a moment later, and installs the stored version by itself.
        let listing = listing(&mut self.cluster, operator.at).map(|it| it.listed).unwrap_or_default();
        let finished = Plan { release: Some(release.clone()), ..Plan::default() };
        for at in (0..self.in_rotation.len()).filter(|at| Some(*at) != operator.order.skip) {
            let name = self.cluster.sim.name(at).to_string();
            let is_reachable = listing.iter().any(|it| it.member == name && it.presence.is_alive())
                && !self.have_just_met(at, operator.at);

            // A later deploy is entitled to another version.
            if let Some(own) = self.serving(at).filter(|it| is_reachable && finished.outdates(&it.release)) {
                return broken(ROLLBACK_IS_WHOLE, at, format_args!("it serves {:?}", own.release));
            }
        }
        Ok(())
    }

    fn check_instance(&mut self, at: NodeIndex) -> Verdict {
        let (serving, application) = (self.serving(at), &self.cluster.machines[at].application);
        let was_in_rotation = std::mem::replace(&mut self.in_rotation[at], serving.is_some());
        let Some(application) = application else { return Ok(()) };

        let agent = self.cluster.machines[at].agent.as_ref();
        let announced = agent.and_then(|it| Deployment::of(&it.local.services().announced(SERVICE)?));
        let before = std::mem::replace(&mut self.releases[at], announced.map(|it| it.release));

        let (wanted, intent) = (application.plan.release.as_ref(), application.intent.as_ref());
        if let Some(intent) = intent.filter(|it| it.kind == Kind::Forward && Some(&it.release) == wanted)
            && application.flaw_of(&intent.release.version).is_some()
        {
            return broken(BAD_IS_NOT_STORED, at, format_args!("it knows of {:?}", intent.release));
        }

        let Some(Deployment { release, .. }) = serving else { return Ok(()) };
        if application.is_script_running {
            return broken(SCRIPT_IS_UNSEEN, at, format_args!("it announces {release:?}"));
        }
        if application.is_half_installed || application.version != release.version {
            return broken(
                IS_WHOLE,
                at,
                format_args!("it announces {release:?}, and has '{}'", application.version),
            );
        }

        // It keeps its version if a rollback has only failed, or if it has put off a deploy.
        let has_put_off = before.is_some_and(|before| before.order > release.order);
        let may_keep = has_put_off || intent.is_some_and(|intent| intent.doubts(wanted));
        match wanted {
            Some(wanted) if !was_in_rotation && !may_keep && application.plan.outdates(&release) => {
                broken(ENTERS_CURRENT, at, format_args!("it has {release:?}, and knows of {wanted:?}"))
            }
            _ => Ok(()),
        }
    }
}
