//! Deploys with the default settings, one case for each seed. A bad version must stop early, and a good one must not be
//! held up, because a rule that stops everything is safe but useless.

use std::ops::Range;
use std::time::Duration;

use serfdom_discovery::deploy::turn::Timing;
use serfdom_discovery::testing::formats::SECOND;
use serfdom_proto::swim::{Instant, Rng};
use serfdom_sim::{Completed, NodeIndex, Tracer, Violation, catch_panic, random};

use super::Fleet;
use super::operator::{Exit, Order};
use crate::discovery::application::{Application, Flaw, stored};
use crate::discovery::attempts::Condition;
use crate::discovery::machine::Machine;
use crate::discovery::plant::Plant;
use crate::discovery::{Cluster, TICK, Verdict, broken};

const BAD_STOPS: &str = "a failing version reaches one server going forward, and two going back";
const GOOD_FINISHES: &str = "a good version reaches all servers in time";

const DEFAULTS: Timing = Timing { healthy_time: Duration::from_secs(10), patience: Duration::from_secs(120) };
/// The machine that runs the commands, and no service.
const OPERATOR: NodeIndex = 0;
/// All servers begin with one version, and should get the other.
const OLD: &str = "v1";
const NEW: &str = "v2";
const SCRIPT_TIME: Duration = Duration::from_millis(5500);
const FOREVER: Duration = Duration::from_secs(86_400);

const fn crashes(seconds: u64, pause_millis: u64) -> Flaw {
    Flaw::Crashes { after: Duration::from_secs(seconds), pause: Duration::from_millis(pause_millis) }
}

const FLAWS: [Flaw; 8] = [
    Flaw::NoDownload,
    Flaw::ScriptHangs,
    Flaw::NeverStarts,
    Flaw::Dies { after: Duration::from_secs(15) },
    Flaw::KillsMachine { after: Duration::from_secs(5) },
    crashes(3, 100),
    crashes(15, 100),
    crashes(15, 5000),
];

/// A deploy that has to finish.
struct Good {
    name: &'static str,
    servers: usize,
    goes_back: bool,
    batch_size: usize,
    /// What an ideal run of the rule takes on average, without any delay for gossip or calls. A fifth more is allowed.
    seconds: u32,
    prepare: fn(&mut Case<'_>) -> Verdict,
}

const fn forward(
    name: &'static str,
    servers: usize,
    seconds: u32,
    prepare: fn(&mut Case<'_>) -> Verdict,
) -> Good {
    Good { name, servers, goes_back: false, batch_size: 1, seconds, prepare }
}

const fn back(
    name: &'static str,
    servers: usize,
    seconds: u32,
    prepare: fn(&mut Case<'_>) -> Verdict,
) -> Good {
    Good { goes_back: true, ..forward(name, servers, seconds, prepare) }
}

const GOOD: &[Good] = &[
    forward("one server", 1, 28, |_| Ok(())),
    forward("two servers", 2, 55, |_| Ok(())),
    forward("five servers", 5, 138, |_| Ok(())),
    forward("a stumble in each warm-up", 5, 152, |case| {
        case.change(1..6, |it| it.stumbles = true);
        Ok(())
    }),
    forward("the spare is slow during a drain", 2, 55, |case| {
        let start = case.now() + SECOND;
        case.fleet.application(2).outages.push((start..start + 12 * SECOND, Condition::Hung));
        Ok(())
    }),
    forward("an updated machine dies", 5, 747, |case| {
        case.power_failure = Some((case.now() + 60 * SECOND, 1));
        Ok(())
    }),
    forward("an updated machine dies, and is skipped", 5, 297, |case| {
        case.power_failure = Some((case.now() + 60 * SECOND, 1));
        case.skip = Some(1);
        Ok(())
    }),
    forward("a canary has been down for a long time", 5, 85, |case| {
        case.deploy_to(1..3, NEW)?;
        case.fleet.cluster.power_off(1);
        case.wait(660 * SECOND)
    }),
    forward("a full disk, which is then drained", 5, 82, |case| {
        case.change(2..3, |it| it.is_broken = true);
        case.command(NEW, false, FOREVER)?;
        case.fleet.cluster.drain_node(2, true);
        case.wait(SECOND)
    }),
    forward("after a failed download", 5, 127, |case| {
        case.set_flaw(NEW, Some(Flaw::NoDownload));
        case.command(NEW, false, FOREVER)?;
        case.set_flaw(NEW, None);
        Ok(())
    }),
    forward("a fix for a broken canary", 5, 138, |case| {
        case.set_flaw("v9", Some(crashes(3, 100)));
        case.command("v9", false, 40 * SECOND)
    }),
    forward("a fix for a crash loop on all servers", 5, 138, |case| {
        case.change(1..6, |it| it.flaw = Some(crashes(15, 5000)));
        case.wait(60 * SECOND)
    }),
    forward("the database fails for 30 s", 5, 181, |case| case.fail(1..6, 60 * SECOND, 30 * SECOND)),
    forward("the database fails for 200 s", 5, 351, |case| case.fail(1..6, 60 * SECOND, 200 * SECOND)),
    back("five servers", 5, 138, |_| Ok(())),
    back("a total outage", 20, 21, |case| {
        case.change(1..21, |it| it.flaw = Some(Flaw::NeverStarts));
        case.wait(20 * SECOND)
    }),
    back("two with the target have long been off", 5, 82, |case| {
        case.deploy_to(4..6, NEW)?;
        (4..6).for_each(|at| case.fleet.cluster.power_off(at));
        case.deploy_to(1..2, OLD)?;
        case.wait(20 * SECOND)
    }),
    back("two were broken before", 5, 83, |case| {
        case.change(1..3, |it| it.is_broken = true);
        case.fail(1..3, Duration::ZERO, FOREVER)?;
        case.wait(20 * SECOND)
    }),
    back("two that have always had the target fall ill", 10, 82, |case| {
        case.deploy_to(1..11, NEW)?;
        case.deploy_to(1..4, OLD)?;
        case.fail(9..11, 5 * SECOND, FOREVER)
    }),
    // The servers try again by themselves, after pauses that double.
    back("the database fails throughout", 5, 320, |case| {
        case.fail(1..6, Duration::ZERO, 300 * SECOND)?;
        case.commands_max = 1;
        case.wait(20 * SECOND)
    }),
];

/// These take minutes to simulate.
const LARGE: &[Good] = &[
    forward("a blip a day on each server", 100, 3170, |case| case.add_slow_starts_and_blips(1)),
    forward("twelve blips a day on each server", 100, 3251, |case| case.add_slow_starts_and_blips(12)),
    Good { batch_size: 10, ..back("ten at a time", 100, 327, |_| Ok(())) },
    back("24 blips a day on each server", 100, 2606, |case| case.add_blips(24)),
    back("three full disks", 100, 2708, |case| {
        [7, 40, 41].into_iter().for_each(|at| case.fleet.application(at).is_broken = true);
        Ok(())
    }),
];

struct Case<'a> {
    fleet: Fleet<'a>,
    batch_size: usize,
    /// The member that the operator leaves out after the first failure.
    skip: Option<NodeIndex>,
    commands_max: usize,
    power_failure: Option<(Instant, NodeIndex)>,
}

/// Runs the case of a seed, and returns the first broken rule.
pub(crate) fn run(
    seed: u64,
    plant: Option<Plant>,
    tracer: Option<Tracer<'_>>,
) -> Result<Completed, Violation> {
    if seed.is_multiple_of(2) {
        return run_good(seed, &GOOD[(seed / 2) as usize % GOOD.len()], plant, tracer);
    }
    let mut case = Case::new(seed, [2, 5, 5, 5][(seed / 2) as usize % 4], plant, tracer);
    catch_panic(|| case.insist_on_bad_version())?;
    Ok(case.fleet.cluster.completed())
}

/// Like [`run`], for a hundred servers.
pub(crate) fn run_large(seed: u64, tracer: Option<Tracer<'_>>) -> Result<Completed, Violation> {
    run_good(seed, &LARGE[seed as usize % LARGE.len()], None, tracer)
}

fn run_good(
    seed: u64,
    good: &Good,
    plant: Option<Plant>,
    tracer: Option<Tracer<'_>>,
) -> Result<Completed, Violation> {
    let mut case = Case::new(seed, good.servers, plant, tracer);
    catch_panic(|| case.finish(good))?;
    Ok(case.fleet.cluster.completed())
}

impl<'a> Case<'a> {
    fn new(seed: u64, servers: usize, plant: Option<Plant>, tracer: Option<Tracer<'a>>) -> Self {
        let mut rng = random(seed, 0x6361_7365, 0);
        let mut machines: Vec<_> =
            (0..=servers).map(|at| Machine::new(at, Rng::from_seed(rng.seed()), plant)).collect();
        for machine in &mut machines[1..] {
            let application = machine.application.get_or_insert_with(Application::default);
            (application.has_defaults, application.start_time) = (true, 2 * SECOND);
            application.script_time = Some(SCRIPT_TIME);
        }

        let fleet = Fleet::new(Cluster::new(seed, rng, machines, tracer), plant);
        Self { fleet, batch_size: 1, skip: None, commands_max: 6, power_failure: None }
    }

    fn set_up(&mut self) -> Verdict {
        self.fleet.cluster.install();
        for at in 0..self.servers().end {
            self.fleet.cluster.boot(at)?;
            // The checks of the machines must not run in step.
            let pause = self.fleet.cluster.rng.duration(SECOND / 2);
            self.wait(pause)?;
        }
        self.wait(5 * SECOND)?;
        self.deploy_to(self.servers(), OLD)
    }

    fn finish(&mut self, good: &Good) -> Verdict {
        self.set_up()?;
        (good.prepare)(self)?;
        (self.batch_size, self.fleet.last_exit) = (good.batch_size, None);

        // The operator repeats the command half a minute after each failure.
        let (start, mut commands, mut next_command) = (self.now(), 0, Some(self.now()));
        let limit = SECOND * good.seconds * 6 / 5;
        loop {
            if next_command.take_if(|time| *time <= self.now() && commands < self.commands_max).is_some() {
                let skip = self.skip.filter(|_| commands > 0);
                self.fleet.start(OPERATOR, Order { skip, ..self.order(NEW, good.goes_back) });
                commands += 1;
            }
            self.wait(TICK)?;
            if self.fleet.last_exit.take() == Some(Exit::Failure) {
                next_command = Some(self.now() + 30 * SECOND);
            }

            let (time, name) = (self.now().since(start), good.name);
            if self.is_done() {
                self.fleet
                    .cluster
                    .note(OPERATOR, format_args!("'{name}' took {time:.0?} and {commands} command(s)"));
                return Ok(());
            }
            if time > limit {
                return broken(GOOD_FINISHES, OPERATOR, format_args!("'{name}' is not done after {limit:?}"));
            }
        }
    }

    /// Whether the version is stored, and in rotation on each server that can have it.
    fn is_done(&self) -> bool {
        let Cluster { sim, machines, .. } = &self.fleet.cluster;
        let has_version = |at: NodeIndex| {
            let (Some(agent), Some(application)) = (&machines[at].agent, &machines[at].application) else {
                return true;
            };
            let is_lost =
                application.is_broken || application.condition(sim.now() + FOREVER / 2) != Condition::Up;
            let is_lost = is_lost && application.flaw.is_none();
            is_lost || agent.local.is_drained() || (self.fleet.in_rotation[at] && application.version == NEW)
        };
        let plan = || sim.node(OPERATOR).and_then(stored).and_then(|(plan, _)| plan.release);
        self.servers().all(has_version) && plan().is_some_and(|release| release.version == NEW)
    }

    /// Interrupts the command, runs it twice at once and repeats it. Then all other servers restart or reboot.
    fn insist_on_bad_version(&mut self) -> Verdict {
        self.set_up()?;
        let rng = &mut self.fleet.cluster.rng;
        let (flaw, goes_back, how) = (FLAWS[rng.below(FLAWS.len())], rng.below(2) == 0, rng.below(3));
        self.fleet.cluster.note(OPERATOR, format_args!("{NEW} has the flaw {flaw:?}"));
        self.set_flaw(NEW, Some(flaw));
        for at in self.servers() {
            self.fleet.application(at).script_time = Some(self.fleet.cluster.rng.duration(2 * SCRIPT_TIME));
        }

        for _ in 0..[0, 1, 12][how] {
            let time = 2 * SECOND + self.fleet.cluster.rng.duration(23 * SECOND);
            self.fleet.start(OPERATOR, self.order(NEW, goes_back));
            self.wait(time)?;
            if how == 2 {
                self.fleet.operators.clear();
            }
        }
        for _ in 0..2 {
            self.command(NEW, goes_back, FOREVER)?;
            if self.fleet.last_exit != Some(Exit::Failure) {
                return broken(BAD_STOPS, OPERATOR, format_args!("{flaw:?} has succeeded"));
            }
        }
        self.check_spread(flaw, goes_back)?;

        // A new agent never learns the services of a member that was down before it, so it can't count that one.
        let reboots = self.fleet.cluster.rng.below(2) == 0 && !matches!(flaw, Flaw::KillsMachine { .. });
        for at in self.servers().filter(|at| self.fleet.application(*at).version == OLD).collect::<Vec<_>>() {
            if reboots {
                self.fleet.cluster.power_off(at);
                self.wait(2 * SECOND)?;
                self.fleet.cluster.boot(at)?;
            } else {
                self.fail(at..at + 1, Duration::ZERO, 20 * SECOND)?;
            }
            self.wait(25 * SECOND)?;
        }
        self.check_spread(flaw, goes_back)
    }

    fn check_spread(&mut self, flaw: Flaw, goes_back: bool) -> Verdict {
        // Of two servers, the second only goes while the first can replace it, as between two crashes.
        let has_spare = self.servers().len() > 2 || matches!(flaw, Flaw::Crashes { .. });
        let allowed = if goes_back && has_spare { 2 } else { 1 };
        let lost: Vec<_> =
            self.servers().filter(|at| self.fleet.application(*at).tried_version() == Some(NEW)).collect();
        if lost.len() > allowed {
            return broken(
                BAD_STOPS,
                lost[allowed],
                format_args!("{flaw:?} has reached {lost:?}; going back: {goes_back}"),
            );
        }
        Ok(())
    }

    // Steps

    fn now(&self) -> Instant {
        self.fleet.cluster.sim.now()
    }

    fn servers(&self) -> Range<NodeIndex> {
        1..self.fleet.cluster.machines.len()
    }

    fn wait(&mut self, time: Duration) -> Verdict {
        let end = self.now() + time;
        while self.now() < end {
            self.fleet.wait(TICK)?;
            let now = self.now();
            for at in self.servers() {
                let is_due = self.power_failure.is_some_and(|(time, of)| time <= now && of == at);
                if self.fleet.cluster.machines[at].agent.is_some()
                    && (is_due || self.fleet.application(at).kills_machine(now))
                {
                    self.fleet.cluster.power_off(at);
                }
            }
        }
        Ok(())
    }

    fn order(&self, version: &'static str, goes_back: bool) -> Order {
        Order {
            version: Some(version),
            goes_back,
            batch_size: self.batch_size,
            timing: DEFAULTS,
            ..Order::default()
        }
    }

    /// Runs a command, and interrupts it at the limit.
    fn command(&mut self, version: &'static str, goes_back: bool, limit: Duration) -> Verdict {
        self.run(self.order(version, goes_back), limit)
    }

    fn run(&mut self, order: Order, limit: Duration) -> Verdict {
        self.fleet.start(OPERATOR, order);
        let end = self.now() + limit;
        while !self.fleet.operators.is_empty() && self.now() < end {
            self.wait(TICK)?;
        }
        self.fleet.operators.clear();
        Ok(())
    }

    /// Gives some servers a version before the case begins.
    fn deploy_to(&mut self, servers: Range<NodeIndex>, version: &'static str) -> Verdict {
        let timing = Timing { healthy_time: Duration::ZERO, ..DEFAULTS };
        let order = Order { batch_size: servers.len(), timing, ..self.order(version, false) };
        if servers == self.servers() {
            self.run(order, FOREVER)?;
        } else {
            servers
                .into_iter()
                .try_for_each(|at| self.run(Order { node: Some(at), ..order.clone() }, FOREVER))?;
        }
        self.wait(2 * SECOND)
    }

    fn change(&mut self, servers: Range<NodeIndex>, change: impl Fn(&mut Application)) {
        servers.for_each(|at| change(self.fleet.application(at)));
    }

    fn set_flaw(&mut self, version: &'static str, flaw: Option<Flaw>) {
        self.change(self.servers(), |it| it.flaws = flaw.map(|flaw| (version, flaw)).into_iter().collect());
    }

    /// Lets the applications answer with errors, whatever their version.
    fn fail(&mut self, servers: Range<NodeIndex>, delay: Duration, length: Duration) -> Verdict {
        let start = self.now() + delay;
        self.change(servers, |it| it.outages.push((start..start + length, Condition::Errors)));
        Ok(())
    }

    fn add_slow_starts_and_blips(&mut self, per_day: usize) -> Verdict {
        self.servers().step_by(10).for_each(|at| self.fleet.application(at).start_time = 40 * SECOND);
        self.add_blips(per_day)
    }

    /// Routine restarts, in the next two hours.
    fn add_blips(&mut self, per_day: usize) -> Verdict {
        let (now, count) = (self.now(), self.servers().len());
        for _ in 0..per_day * count / 12 {
            let rng = &mut self.fleet.cluster.rng;
            let (at, start) = (1 + rng.below(count), now + rng.duration(FOREVER / 12));
            let length = SECOND * [1, 1, 2, 5, 15][rng.below(5)];
            self.fleet.application(at).outages.push((start..start + length, Condition::Closed));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::{assert_caught, assert_clean};

    #[test]
    fn each_case_breaks_no_rule() {
        assert_clean(run, 1..=2 * GOOD.len() as u64);
    }

    #[test]
    fn planted_faults_are_caught() {
        for (plant, rule) in [
            (Plant::ForgetsEarlierRuns, BAD_STOPS),
            (Plant::IgnoresIntents, BAD_STOPS),
            (Plant::WaitsTooLong, GOOD_FINISHES),
        ] {
            assert_caught(run, plant, rule);
        }
    }
}
