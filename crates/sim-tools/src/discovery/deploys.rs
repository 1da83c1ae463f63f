//! Operators deploy while the network splits, machines lose power and agents restart. `README.md` lists the rules.
//!
//! The agents run the real installers. The operator is a model of `serf deploy`, which uses the same rules for releases.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serfdom_discovery::catalog::survey::Survey;
use serfdom_discovery::deploy::{Deployment, Progress, Release, minimum_key, release_key};
use serfdom_discovery::problems::{Facts, assess, deploys};
use serfdom_discovery::service::placement::Layout;
use serfdom_discovery::testing::formats::SECOND;
use serfdom_proto::serf::Command;
use serfdom_proto::serf::state::Write;
use serfdom_proto::swim::Rng;
use serfdom_sim::{Completed, Link, NodeIndex, Sim, Tracer, Violation, catch_panic, random};

use super::application::{Application, BAD_VERSIONS, SERVICE, plan_of};
use super::machine::{Agent, Machine};
use super::plant::Plant;
use super::{Cluster, RECOVERY, TICK, Verdict, broken};

const ENTERS_CURRENT: &str = "no instance enters rotation with a version that it knows to be outdated";
const IS_WHOLE: &str = "an instance in rotation has the version that it announces";
const SCRIPT_IS_UNSEEN: &str = "no script runs on an instance in rotation";
const MINIMUM_HOLDS: &str = "one deploy never goes below the minimum";
const ONE_COMMAND_FINISHES: &str = "one command brings all instances to a version";

struct Scenario<'a> {
    cluster: Cluster<'a>,
    plant: Option<Plant>,
    operators: Vec<Operator>,
    in_rotation: Vec<bool>,
    /// Whether nothing but one deploy takes instances out.
    is_calm: bool,
    minimum: usize,
}

/// One run of `serf deploy`.
struct Operator {
    at: NodeIndex,
    release: Release,
    batch_size: usize,
    batch: Vec<NodeIndex>,
    finished: BTreeSet<NodeIndex>,
    has_stored: bool,
}

/// An instance as an agent lists it.
struct Listed {
    at: NodeIndex,
    deployment: Deployment,
    is_available: bool,
    /// Whether its member is alive, and not drained.
    takes_part: bool,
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
        self.deploy_everywhere("v1")?;
        self.is_calm = false;

        for _ in 0..10 + self.cluster.rng.below(20) {
            self.disturb()?;
            let longest = [SECOND / 3, 3 * SECOND, 15 * SECOND][self.cluster.rng.below(3)];
            let pause = self.cluster.rng.duration(longest);
            self.wait(pause)?;
        }
        self.operators.clear();
        self.recover()?;

        let version = ["v1", "v2", "v9"][self.cluster.rng.below(3)];
        self.deploy_everywhere(version)
    }

    fn disturb(&mut self) -> Verdict {
        let cluster = &mut self.cluster;
        let count = cluster.machines.len();
        let (at, coin) = (cluster.rng.below(count), cluster.rng.below(2) == 0);
        match cluster.rng.below(18) {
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
                let version = [&["v1", "v2", "v3", "v4"][..], &BAD_VERSIONS].concat()[cluster.rng.below(6)];
                self.begin(at, version);
            }
            15 => (0..count).try_for_each(|at| cluster.boot(at))?,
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

    fn deploy_everywhere(&mut self, version: &str) -> Verdict {
        let at = self.cluster.rng.below(self.in_rotation.len());
        self.begin(at, version);

        let end = self.cluster.sim.now() + RECOVERY;
        loop {
            self.wait(2 * SECOND)?;
            let verdict = (0..self.in_rotation.len()).try_for_each(|at| self.check_finished(at, version));
            if verdict.is_ok() || self.cluster.sim.now() >= end {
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
                if self.step(&mut operator).is_some() {
                    self.operators.push(operator);
                }
            }
        }
        Ok(())
    }

    // The operator

    fn listing(&mut self, at: NodeIndex) -> Option<Vec<Listed>> {
        let Cluster { sim, machines, .. } = &mut self.cluster;
        let count = machines.len();
        let catalog = machines[at].agent.as_mut()?.view.catalog();
        let listed = catalog.instances(|_, _| true).into_iter().filter_map(|it| {
            Some(Listed {
                at: (0..count).find(|at| sim.name(*at) == it.node.id)?,
                deployment: Deployment::of(it.service)?,
                is_available: it.is_in_service(),
                takes_part: it.node.is_alive()
                    && it.node.outage.is_none()
                    && it.node.tags.get("drained").is_none(),
            })
        });
        Some(listed.collect())
    }

    fn begin(&mut self, at: NodeIndex, version: &str) {
        let (Some(listing), Some(plan)) = (self.listing(at), self.cluster.sim.node(at).and_then(plan_of))
        else {
            return;
        };
        let announced = Vec::from_iter(listing.iter().map(|it| &it.deployment.release));
        let release = plan.begin(version, &announced, self.cluster.sim.now().as_nanos() / 1000);

        self.cluster.note(at, format_args!("deploys {release:?}"));
        let batch_size = 1 + self.cluster.rng.below(3);
        self.operators.push(Operator {
            at,
            release,
            batch_size,
            batch: Vec::new(),
            finished: BTreeSet::new(),
            has_stored: false,
        });
    }

    /// Returns `None` when the command has ended.
    fn step(&mut self, operator: &mut Operator) -> Option<()> {
        let (listing, plan) = (self.listing(operator.at)?, plan_of(self.cluster.sim.node(operator.at)?)?);
        let Operator { at, release, batch_size, batch, finished, has_stored } = operator;

        if !batch.is_empty() {
            for member in std::mem::take(batch) {
                let side = |at| self.cluster.sim.network.partitions.get(&at).copied();
                (side(member) == side(*at)).then_some(())?;
                match self.cluster.machines[member].agent.as_mut()?.local.install(SERVICE, release) {
                    Progress::Working(_) => batch.push(member),
                    Progress::Done => _ = finished.insert(member),
                    Progress::Failed(_) | Progress::Superseded(_) => return None,
                }
            }
            return Some(());
        }

        let announced = Vec::from_iter(listing.iter().map(|it| &it.deployment.release));
        if plan.latest(&announced).is_some_and(|latest| release.yields_to(latest)) {
            return None;
        }
        let is_pending = |it: &&Listed| {
            it.takes_part && !it.deployment.runs(&release.version) && !finished.contains(&it.at)
        };
        let pending = Vec::from_iter(listing.iter().filter(is_pending));
        if pending.is_empty() {
            let is_running =
                !finished.is_empty() || listing.iter().any(|it| it.deployment.runs(&release.version));
            (is_running && !std::mem::replace(has_stored, true)).then_some(())?;
            let write = Write::put(release_key(SERVICE), plan.finish(release).ok()?);
            self.cluster.sim.command(*at, |id| Command::Write { id, write });
            return Some(());
        }

        let needed = if self.plant == Some(Plant::IgnoresMinimum) { 1 } else { plan.minimum };
        let spare = listing.iter().filter(|it| it.is_available).count().saturating_sub(needed);
        let (serving, out): (Vec<&Listed>, Vec<&Listed>) =
            pending.into_iter().partition(|it| it.is_available);
        batch.extend(out.iter().chain(serving.iter().take(spare)).map(|it| it.at).take(*batch_size));
        Some(())
    }

    // Rules

    fn check_instance(&mut self, at: NodeIndex) -> Verdict {
        let Machine { agent, application, .. } = &self.cluster.machines[at];
        let serving = agent.as_ref().and_then(|Agent { local, .. }| {
            let announcement = local.announcement();
            let service = announcement.services.first().filter(|service| service.verdict().is_empty())?;
            let is_node_out =
                local.is_drained() || announcement.node_checks.iter().any(|check| check.is_failing);
            Deployment::of(service).filter(|_| !is_node_out)
        });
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
        ] {
            let is_caught =
                |seed| run(seed, Some(plant), None).is_err_and(|violation| violation.rule == rule);
            assert!((1..=100).any(is_caught), "{plant:?}");
        }
    }
}
