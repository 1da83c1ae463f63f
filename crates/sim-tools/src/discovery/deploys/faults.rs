//! Operators deploy while the network splits, machines lose power and agents restart. `README.md` lists the rules.

use std::time::{Duration, SystemTime};

use serfdom_discovery::catalog::survey::Survey;
use serfdom_discovery::deploy::minimum_key;
use serfdom_discovery::deploy::turn::Timing;
use serfdom_discovery::problems::{Facts, assess, deploys};
use serfdom_discovery::service::placement::Layout;
use serfdom_discovery::testing::formats::SECOND;
use serfdom_proto::serf::Command;
use serfdom_proto::serf::state::Write;
use serfdom_proto::swim::Rng;
use serfdom_sim::{Completed, Link, NodeIndex, Tracer, Violation, catch_panic, random};

use super::Fleet;
use super::operator::Order;
use crate::discovery::application::{Application, Flaw, SERVICE};
use crate::discovery::machine::Machine;
use crate::discovery::plant::Plant;
use crate::discovery::{Cluster, RECOVERY, TICK, Verdict, broken};

const MINIMUM_HOLDS: &str = "one deploy never goes below the minimum";
const BAD_DOES_NOT_SPREAD: &str = "a failing version takes out one server, however often it is tried";
const ONE_COMMAND_FINISHES: &str = "one command brings all instances to a version";

/// Each fails within the healthy time, so that not even the only server that is left can let it pass.
const FLAWS: [(&str, Flaw); 4] = [
    ("bad-script", Flaw::NoDownload),
    ("bad-hang", Flaw::ScriptHangs),
    ("bad-start", Flaw::NeverStarts),
    ("bad-later", Flaw::Dies { after: Duration::from_secs(3) }),
];
const TIMING: Timing = Timing { healthy_time: Duration::from_secs(4), patience: Duration::from_secs(20) };

struct Scenario<'a> {
    fleet: Fleet<'a>,
    /// The last command line, which an operator may repeat.
    last_order: Order,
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
    let mut machines: Vec<_> =
        (0..count).map(|at| Machine::new(at, Rng::from_seed(rng.seed()), plant)).collect();
    for machine in &mut machines {
        machine.application.get_or_insert_with(Application::default).flaws = FLAWS.into();
    }

    let minimum = 1 + rng.below(count - 1);
    let mut scenario = Scenario {
        fleet: Fleet::new(Cluster::new(seed, rng, machines, tracer), plant),
        last_order: Order { batch_size: 1, timing: TIMING, ..Order::default() },
        is_calm: false,
        minimum,
    };
    catch_panic(|| scenario.run())?;
    Ok(scenario.fleet.cluster.completed())
}

impl Scenario<'_> {
    fn run(&mut self) -> Verdict {
        self.fleet.cluster.install();
        self.recover()?;
        let write = Write::put(minimum_key(SERVICE), self.minimum.to_string());
        self.fleet.cluster.sim.command(0, |id| Command::Write { id, write });
        self.wait(2 * SECOND)?;

        self.is_calm = true;
        self.deploy_everywhere(Some("v1"), "v1")?;
        self.is_calm = false;
        if self.fleet.cluster.rng.below(3) == 0 {
            self.insist_on_bad_version()?;
        }

        for _ in 0..10 + self.fleet.cluster.rng.below(20) {
            self.disturb()?;
            let longest = [SECOND / 3, 3 * SECOND, 15 * SECOND][self.fleet.cluster.rng.below(3)];
            let pause = self.fleet.cluster.rng.duration(longest);
            self.wait(pause)?;
        }
        self.fleet.operators.clear();
        self.recover()?;

        let version = ["v1", "v2", "v9"][self.fleet.cluster.rng.below(3)];
        self.deploy_everywhere(Some(version), version)
    }

    /// Tries a bad version three times, as a job with retries does, and then rolls back.
    fn insist_on_bad_version(&mut self) -> Verdict {
        let version = FLAWS[self.fleet.cluster.rng.below(FLAWS.len())].0;
        for _ in 0..3 {
            let at = self.fleet.cluster.rng.below(self.fleet.in_rotation.len());
            self.begin(at, Some(version));

            // The job may be killed at any moment.
            let longest = [10 * SECOND, RECOVERY][self.fleet.cluster.rng.below(2)];
            let end = self.fleet.cluster.sim.now() + self.fleet.cluster.rng.duration(longest);
            while !self.fleet.operators.is_empty() && self.fleet.cluster.sim.now() < end {
                self.wait(TICK)?;
            }
            self.fleet.operators.clear();
            self.wait(SECOND)?;

            if self.fleet.in_rotation.iter().filter(|it| !**it).count() > 1 {
                return broken(
                    BAD_DOES_NOT_SPREAD,
                    at,
                    format_args!("in rotation are {:?}", self.fleet.in_rotation),
                );
            }
        }
        self.deploy_everywhere(None, "v1")
    }

    fn disturb(&mut self) -> Verdict {
        let cluster = &mut self.fleet.cluster;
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
            9 => _ = self.fleet.operators.pop(),
            10 => self.restart(at)?,
            11..=14 => {
                let versions = [["v1", "v2", "v3", "v4"], FLAWS.map(|(version, _)| version)].concat();
                let order = Order {
                    version: Some(versions[cluster.rng.below(versions.len())]),
                    goes_back: cluster.rng.below(5) == 0,
                    is_forced: cluster.rng.below(5) == 0,
                    node: (cluster.rng.below(5) == 0).then(|| cluster.rng.below(count)),
                    skip: (cluster.rng.below(8) == 0).then(|| cluster.rng.below(count)),
                    batch_size: 1 + cluster.rng.below(3),
                    timing: TIMING,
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
        let closed_at = self.fleet.cluster.sim.now();
        let Some(agent) = &mut self.fleet.cluster.machines[at].agent else { return Ok(()) };
        agent.local.close(closed_at);
        self.fleet.cluster.note(at, format_args!("restarts"));
        self.fleet.cluster.sim.command(at, |id| Command::Pause { id, duration: 15 * SECOND });
        self.wait(SECOND)?;

        let Cluster { sim, machines, .. } = &mut self.fleet.cluster;
        let layout = Layout::of(&sim.node(at).expect("it runs").local_state());
        let handover = machines[at].agent.take().map(|mut agent| agent.local.handover(layout, closed_at));
        sim.suspend(at);
        machines[at].start(sim, handover);
        Ok(())
    }

    fn recover(&mut self) -> Verdict {
        self.fleet.cluster.heal_network();
        for at in 0..self.fleet.in_rotation.len() {
            self.fleet.cluster.machines[at].disk.is_full = false;
            self.fleet.cluster.machines[at].application.iter_mut().for_each(|it| it.is_broken = false);
            self.fleet.cluster.boot(at)?;
            self.fleet.cluster.drain_node(at, false);
        }

        let end = self.fleet.cluster.sim.now() + RECOVERY;
        while self.fleet.cluster.check_rest().is_err() && self.fleet.cluster.sim.now() < end {
            self.wait(SECOND)?;
        }
        self.fleet.cluster.check_rest()?;
        self.wait(40 * SECOND)
    }

    /// Runs one command, which names a version or rolls back.
    fn deploy_everywhere(&mut self, named: Option<&'static str>, version: &str) -> Verdict {
        let at = self.fleet.cluster.rng.below(self.fleet.in_rotation.len());
        self.begin(at, named);

        let end = self.fleet.cluster.sim.now() + RECOVERY;
        loop {
            self.wait(2 * SECOND)?;
            let verdict =
                (0..self.fleet.in_rotation.len()).try_for_each(|at| self.check_finished(at, version));
            if (verdict.is_ok() && self.fleet.operators.is_empty()) || self.fleet.cluster.sim.now() >= end {
                self.fleet.operators.clear();
                return verdict;
            }
        }
    }

    fn wait(&mut self, time: Duration) -> Verdict {
        let end = self.fleet.cluster.sim.now() + time;
        while self.fleet.cluster.sim.now() < end {
            self.fleet.wait(TICK)?;
            if self.is_calm && self.fleet.count_in_rotation() < self.minimum {
                return broken(
                    MINIMUM_HOLDS,
                    0,
                    format_args!("in rotation are {:?}", self.fleet.in_rotation),
                );
            }
        }
        Ok(())
    }

    fn begin(&mut self, at: NodeIndex, version: Option<&'static str>) {
        let batch_size = 1 + self.fleet.cluster.rng.below(3);
        self.start(at, Order { version, batch_size, timing: TIMING, ..Order::default() });
    }

    fn start(&mut self, at: NodeIndex, order: Order) {
        self.fleet.start(at, order.clone());
        self.last_order = order;
    }

    fn check_finished(&mut self, at: NodeIndex, version: &str) -> Verdict {
        let Machine { agent, application, .. } = &mut self.fleet.cluster.machines[at];
        let (agent, application) = agent.as_mut().zip(application.as_ref()).expect("all agents run");

        let mut facts = Facts::new("".into(), SystemTime::UNIX_EPOCH);
        facts.survey = Survey::of(&agent.view.catalog()).into();
        facts.plans.insert(SERVICE.to_owned(), application.plan.clone());
        facts.intents.extend(application.intent.clone().map(|intent| (SERVICE.to_owned(), intent)));
        let mut problems = assess(&facts);
        problems.retain(|problem| deploys::CODES.contains(&problem.code.as_str()));

        let has_plan = application.plan.release.as_ref().is_some_and(|release| release.version == version);
        if self.fleet.in_rotation[at] && application.version == version && has_plan && problems.is_empty() {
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
    use super::super::{BAD_IS_NOT_STORED, ENTERS_CURRENT, IS_WHOLE, ROLLBACK_IS_WHOLE, SCRIPT_IS_UNSEEN};
    use super::*;
    use crate::discovery::{assert_caught, assert_clean};

    #[test]
    fn seeds_break_no_rule() {
        assert_clean(run, 1..=10);
    }

    #[test]
    fn rollback_does_not_trust_what_a_member_announced_before_its_reboot() {
        run(1_799_074_905, None, None).unwrap_or_else(|error| panic!("{error}"));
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
            assert_caught(run, plant, rule);
        }
    }
}
