//! Operators deploy while the network splits, machines lose power and agents restart. `README.md` lists the rules.

use std::time::{Duration, SystemTime};

use serfdom_discovery::catalog::survey::Survey;
use serfdom_discovery::deploy::run::Presence;
use serfdom_discovery::deploy::{Deployment, Kind, minimum_key};
use serfdom_discovery::problems::{Facts, assess, deploys};
use serfdom_discovery::service::placement::Layout;
use serfdom_discovery::testing::formats::SECOND;
use serfdom_proto::serf::Command;
use serfdom_proto::serf::state::Write;
use serfdom_proto::swim::Rng;
use serfdom_sim::{Completed, Link, NodeIndex, Sim, Tracer, Violation, catch_panic, random};

use super::application::{Application, BAD_VERSIONS, SERVICE, intent_of};
use super::machine::{Agent, Machine};
use super::operator::{Exit, Operator, Order, listing};
use super::plant::Plant;
use super::{Cluster, RECOVERY, TICK, Verdict, broken};

const ENTERS_CURRENT: &str = "no instance enters rotation with a version that it knows to be outdated";
const IS_WHOLE: &str = "an instance in rotation has the version that it announces";
const SCRIPT_IS_UNSEEN: &str = "no script runs on an instance in rotation";
const MINIMUM_HOLDS: &str = "one deploy never goes below the minimum";
const BAD_IS_NOT_STORED: &str = "a failing version never becomes the service's";
const BAD_DOES_NOT_SPREAD: &str = "a failing version takes out one server, however often it is tried";
const ROLLBACK_IS_WHOLE: &str = "a finished rollback leaves no reachable instance on another version";
const ONE_COMMAND_FINISHES: &str = "one command brings all instances to a version";

struct Scenario<'a> {
    cluster: Cluster<'a>,
    plant: Option<Plant>,
    operators: Vec<Operator>,
    /// The last command line, which an operator may repeat.
    last_order: Order,
    in_rotation: Vec<bool>,
    /// Whether nothing but one deploy takes instances out.
    is_calm: bool,
    minimum: usize,
}

/// Runs the scenario of a seed, and returns the first broken rule.
pub(crate) fn run(
    seed: u64,
    plant: Option<Plant>,
    tracer: Option<Tracer<'_>>,
) -> Result<Completed, Violation> {
    let mut rng = random(seed, 0x6465_706c, 0);
    let count = 2 + rng.below(4);
    let mut machines =
        Vec::from_iter((0..count).map(|at| Machine::new(at, Rng::from_seed(rng.seed()), plant)));
    machines.iter_mut().for_each(|machine| machine.application = Some(Application::default()));

    let minimum = 1 + rng.below(count - 1);
    let cluster = Cluster {
        sim: Sim::new(seed),
        key: None,
        machines,
        clients: Vec::new(),
        rng,
        steady_answer: None,
        tracer: if let Some(tracer) = tracer { tracer } else { &mut |_, _| {} },
    };
    let mut scenario = Scenario {
        cluster,
        plant,
        operators: Vec::new(),
        last_order: Order { batch_size: 1, ..Order::default() },
        in_rotation: vec![false; count],
        is_calm: false,
        minimum,
    };
    catch_panic(|| scenario.run())?;

    let sim = scenario.cluster.sim;
    Ok(Completed { digest: sim.digest(), time: sim.elapsed(), steps: sim.traffic.steps })
}

impl Scenario<'_> {
    fn run(&mut self) -> Verdict {
        self.cluster.install();
        self.recover()?;
        let write = Write::put(minimum_key(SERVICE), self.minimum.to_string());
        self.cluster.sim.command(0, |id| Command::Write { id, write });
        self.wait(2 * SECOND)?;

        self.is_calm = true;
        self.deploy_everywhere(Some("v1"), "v1")?;
        self.is_calm = false;
        if self.cluster.rng.below(3) == 0 {
            self.insist_on_bad_version()?;
        }

        for _ in 0..10 + self.cluster.rng.below(20) {
            self.disturb()?;
            let longest = [SECOND / 3, 3 * SECOND, 15 * SECOND][self.cluster.rng.below(3)];
            let pause = self.cluster.rng.duration(longest);
            self.wait(pause)?;
        }
        self.operators.clear();
        self.recover()?;

        let version = ["v1", "v2", "v9"][self.cluster.rng.below(3)];
        self.deploy_everywhere(Some(version), version)
    }

    /// Tries a bad version three times, as a job with retries does, and then rolls back.
    fn insist_on_bad_version(&mut self) -> Verdict {
        let version = BAD_VERSIONS[self.cluster.rng.below(BAD_VERSIONS.len())];
        for _ in 0..3 {
            let at = self.cluster.rng.below(self.in_rotation.len());
            self.begin(at, Some(version));

            // The job may be killed at any moment.
            let longest = [10 * SECOND, RECOVERY][self.cluster.rng.below(2)];
            let end = self.cluster.sim.now() + self.cluster.rng.duration(longest);
            while !self.operators.is_empty() && self.cluster.sim.now() < end {
                self.wait(TICK)?;
            }
            self.operators.clear();
            self.wait(SECOND)?;

            if self.in_rotation.iter().filter(|it| !**it).count() > 1 {
                return broken(
                    BAD_DOES_NOT_SPREAD,
                    at,
                    format_args!("in rotation are {:?}", self.in_rotation),
                );
            }
        }
        self.deploy_everywhere(None, "v1")
    }

    fn disturb(&mut self) -> Verdict {
        let cluster = &mut self.cluster;
        let count = cluster.machines.len();
        let (at, coin) = (cluster.rng.below(count), cluster.rng.below(2) == 0);
        match cluster.rng.below(24) {
            0 => {
                let bits = cluster.rng.next_u32();
                cluster.note(at, format_args!("the cluster splits: {:06b}", bits % 64));
                cluster.sim.network.partitions = (0..count).map(|at| (at, bits >> at & 1)).collect();
            }
            1 => cluster.sim.network.link = Link::lossy(0.2),
            2 | 3 => cluster.heal_network(),
            4 | 5 => cluster.power_off(at),
            6 if coin => (0..count).for_each(|at| cluster.power_off(at)),
            7 => cluster.machines[at].disk.is_full = coin,
            8 => cluster.drain_node(at, coin),
            9 => _ = self.operators.pop(),
            10 => self.restart(at)?,
            11..=14 => {
                let versions = [["v1", "v2", "v3", "v4"], BAD_VERSIONS].concat();
                let order = Order {
                    version: Some(versions[cluster.rng.below(versions.len())]),
                    is_forced: cluster.rng.below(5) == 0,
                    node: (cluster.rng.below(5) == 0).then(|| cluster.rng.below(count)),
                    batch_size: 1 + cluster.rng.below(3),
                };
                self.start(at, order);
            }
            15..=17 => self.begin(at, None),
            18 | 19 => self.start(at, self.last_order.clone()),
            20 => cluster.machines[at].application.iter_mut().for_each(|it| it.is_broken = coin),
            21 => (0..count).try_for_each(|at| cluster.boot(at))?,
            _ => cluster.boot(at)?,
        }
        Ok(())
    }

    /// Replaces an agent with a handover, as `serf restart` does.
    fn restart(&mut self, at: NodeIndex) -> Verdict {
        let closed_at = self.cluster.sim.now();
        let Some(agent) = &mut self.cluster.machines[at].agent else { return Ok(()) };
        agent.local.close(closed_at);
        self.cluster.note(at, format_args!("restarts"));
        self.cluster.sim.command(at, |id| Command::Pause { id, duration: 15 * SECOND });
        self.wait(SECOND)?;

        let Cluster { sim, machines, .. } = &mut self.cluster;
        let layout = Layout::of(&sim.node(at).expect("it runs").local_state());
        let handover = machines[at].agent.take().map(|mut agent| agent.local.handover(layout, closed_at));
        sim.suspend(at);
        machines[at].start(sim, handover);
        Ok(())
    }

    fn recover(&mut self) -> Verdict {
        self.cluster.heal_network();
        for at in 0..self.in_rotation.len() {
            self.cluster.machines[at].disk.is_full = false;
            self.cluster.machines[at].application.iter_mut().for_each(|it| it.is_broken = false);
            self.cluster.boot(at)?;
            self.cluster.drain_node(at, false);
        }

        let end = self.cluster.sim.now() + RECOVERY;
        while self.cluster.check_rest().is_err() && self.cluster.sim.now() < end {
            self.wait(SECOND)?;
        }
        self.cluster.check_rest()?;
        self.wait(40 * SECOND)
    }

    /// Runs one command, which names a version or rolls back.
    fn deploy_everywhere(&mut self, named: Option<&'static str>, version: &str) -> Verdict {
        let at = self.cluster.rng.below(self.in_rotation.len());
        self.begin(at, named);

        let end = self.cluster.sim.now() + RECOVERY;
        loop {
            self.wait(2 * SECOND)?;
            let verdict = (0..self.in_rotation.len()).try_for_each(|at| self.check_finished(at, version));
            if (verdict.is_ok() && self.operators.is_empty()) || self.cluster.sim.now() >= end {
                self.operators.clear();
                return verdict;
            }
        }
    }

    fn wait(&mut self, time: Duration) -> Verdict {
        let end = self.cluster.sim.now() + time;
        while self.cluster.sim.now() < end {
            self.cluster.wait(TICK)?;
            (0..self.in_rotation.len()).try_for_each(|at| self.check_instance(at))?;
            if self.is_calm && self.in_rotation.iter().filter(|it| **it).count() < self.minimum {
                return broken(MINIMUM_HOLDS, 0, format_args!("in rotation are {:?}", self.in_rotation));
            }

            for mut operator in std::mem::take(&mut self.operators) {
                match operator.step(&mut self.cluster) {
                    None => self.operators.push(operator),
                    Some(Exit::Success) => self.check_rollback(&operator)?,
                    Some(Exit::Failure) => {}
                }
            }
        }
        Ok(())
    }

    fn begin(&mut self, at: NodeIndex, version: Option<&'static str>) {
        let batch_size = 1 + self.cluster.rng.below(3);
        self.start(at, Order { version, batch_size, ..Order::default() });
    }

    fn start(&mut self, at: NodeIndex, order: Order) {
        self.operators.extend(Operator::start(&mut self.cluster, at, order.clone(), self.plant));
        self.last_order = order;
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

    /// A member counts as reachable until the operator's agent lists it as failed.
    fn check_rollback(&mut self, operator: &Operator) -> Verdict {
        if operator.intent.kind != Kind::Rollback || !operator.is_for_all() {
            return Ok(());
        }

        let listing = listing(&mut self.cluster, operator.at, None).unwrap_or_default();
        for at in 0..self.in_rotation.len() {
            let name = self.cluster.sim.name(at).to_string();
            let is_reachable = listing.iter().any(|it| it.member == name && it.presence != Presence::Failed);
            let Some(Deployment { release, .. }) = self.serving(at).filter(|_| is_reachable) else {
                continue;
            };

            // A later deploy is entitled to another version.
            if release.is_outdated_by(&operator.intent.release) {
                return broken(ROLLBACK_IS_WHOLE, at, format_args!("it serves {release:?}"));
            }
        }
        Ok(())
    }

    fn check_instance(&mut self, at: NodeIndex) -> Verdict {
        let (serving, application) = (self.serving(at), &self.cluster.machines[at].application);
        let stored = application.as_ref().and_then(|it| it.plan.release.as_ref());
        if let Some(release) = stored.filter(|it| BAD_VERSIONS.contains(&it.version.as_str())) {
            return broken(BAD_IS_NOT_STORED, at, format_args!("it knows of {release:?}"));
        }

        let was_in_rotation = std::mem::replace(&mut self.in_rotation[at], serving.is_some());
        let (Some(Deployment { release, .. }), Some(application)) = (serving, application) else {
            return Ok(());
        };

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
        match &application.plan.release {
            Some(wanted) if !was_in_rotation && release.is_outdated_by(wanted) => {
                broken(ENTERS_CURRENT, at, format_args!("it has {release:?}, and knows of {wanted:?}"))
            }
            _ => Ok(()),
        }
    }

    fn check_finished(&mut self, at: NodeIndex, version: &str) -> Verdict {
        let Machine { agent, application, .. } = &mut self.cluster.machines[at];
        let (agent, application) = agent.as_mut().zip(application.as_ref()).expect("all agents run");

        let mut facts = Facts::new("".into(), SystemTime::UNIX_EPOCH);
        facts.survey = Survey::of(&agent.view.catalog()).into();
        facts.plans.insert(SERVICE.to_owned(), application.plan.clone());
        let intent = self.cluster.sim.node(at).and_then(intent_of);
        facts.intents.extend(intent.map(|intent| (SERVICE.to_owned(), intent)));
        let mut problems = assess(&facts);
        problems.retain(|problem| deploys::CODES.contains(&problem.code.as_str()));

        let has_plan = application.plan.release.as_ref().is_some_and(|release| release.version == version);
        if self.in_rotation[at] && application.version == version && has_plan && problems.is_empty() {
            return Ok(());
        }
        broken(
            ONE_COMMAND_FINISHES,
            at,
            format_args!("it has '{}' with {:?}: {problems:?}", application.version, application.plan),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_break_no_rule() {
        for seed in 1..=10 {
            run(seed, None, None).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }

    #[test]
    fn each_rule_catches_a_planted_fault() {
        for (plant, rule) in [
            (Plant::IgnoresPlans, ENTERS_CURRENT),
            (Plant::ForgetsFailedDeploy, IS_WHOLE),
            (Plant::RunsScriptEarly, SCRIPT_IS_UNSEEN),
            (Plant::IgnoresMinimum, MINIMUM_HOLDS),
            (Plant::StoresVersionFirst, BAD_IS_NOT_STORED),
            (Plant::SkipsHealthyTime, BAD_DOES_NOT_SPREAD),
            (Plant::RollsBackTooFew, ROLLBACK_IS_WHOLE),
        ] {
            let is_caught =
                |seed| run(seed, Some(plant), None).is_err_and(|violation| violation.rule == rule);
            assert!((1..=100).any(is_caught), "{plant:?}");
        }
    }
}
