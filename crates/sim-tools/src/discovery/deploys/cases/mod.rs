//! Deploys with the default settings, one case for each seed. A bad version must stop early, and a good one must not be
//! held up, because a rule that stops everything is safe but useless.

mod table;

use std::ops::Range;
use std::time::Duration;

use serfdom_discovery::deploy::turn::Timing;
use serfdom_discovery::deploy::{Deployment, Stage, minimum_key};
use serfdom_discovery::testing::formats::SECOND;
use serfdom_proto::serf::Command;
use serfdom_proto::serf::state::Write;
use serfdom_proto::swim::{Instant, Rng};
use serfdom_sim::{Completed, NodeIndex, Tracer, Violation, catch_panic, random};

use self::table::{Goal, LARGE, STORIES, Story};
use super::Fleet;
use super::operator::{Exit, Order};
use crate::discovery::application::{Application, Flaw, SERVICE, stored};
use crate::discovery::attempts::Condition;
use crate::discovery::machine::Machine;
use crate::discovery::plant::Plant;
use crate::discovery::{Cluster, TICK, Verdict, broken};

const BAD_STOPS: &str = "a failing version reaches one server going forward, and two going back";
const GOOD_FINISHES: &str = "a good version reaches all servers in time";
const STOPS_IN_TIME: &str = "a deploy that can't succeed stops in time";
const DRAIN_IS_WHOLE: &str = "a server that works gets its whole drain time";
const HEALTHY_RETURNS: &str = "no deploy keeps a server out that has its version and is healthy";

const DEFAULTS: Timing = Timing { healthy_time: Duration::from_secs(10), patience: Duration::from_secs(120) };
/// The machine that runs the commands, and no service.
const OPERATOR: NodeIndex = 0;
/// All servers begin with one version, and should get the other.
const OLD: &str = "v1";
const NEW: &str = "v2";
const DRAIN_TIME: Duration = Duration::from_secs(10);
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

struct Case<'a> {
    fleet: Fleet<'a>,
    batch_size: usize,
    /// The member that the operator leaves out after the first failure.
    skip: Option<NodeIndex>,
    timing: Timing,
    power_failure: Option<(Instant, NodeIndex)>,
    /// By machine.
    last_seen: Vec<LastSeen>,
}

/// When a server was last in each state.
#[derive(Clone, Copy, Default)]
struct LastSeen {
    in_rotation: Instant,
    broken: Instant,
}

/// Runs the case of a seed, and returns the first broken rule.
pub(crate) fn run(
    seed: u64,
    plant: Option<Plant>,
    tracer: Option<Tracer<'_>>,
) -> Result<Completed, Violation> {
    if seed.is_multiple_of(2) {
        return run_story(seed, &STORIES[(seed / 2) as usize % STORIES.len()], plant, tracer);
    }
    let mut case = Case::new(seed, [2, 5, 5, 5][(seed / 2) as usize % 4], plant, tracer);
    catch_panic(|| case.insist_on_bad_version())?;
    Ok(case.fleet.cluster.completed())
}

/// Like [`run`], for a hundred servers.
pub(crate) fn run_large(seed: u64, tracer: Option<Tracer<'_>>) -> Result<Completed, Violation> {
    run_story(seed, &LARGE[seed as usize % LARGE.len()], None, tracer)
}

fn run_story(
    seed: u64,
    story: &Story,
    plant: Option<Plant>,
    tracer: Option<Tracer<'_>>,
) -> Result<Completed, Violation> {
    let mut case = Case::new(seed, story.servers, plant, tracer);
    case.change(case.servers(), |it| {
        it.drain_time = Some(story.drain_time);
        it.is_rarely_checked = story.is_rarely_checked;
        it.cache_restart = story.has_cache.then_some(Instant::ZERO..Instant::ZERO);
    });
    catch_panic(|| case.play(story))?;
    Ok(case.fleet.cluster.completed())
}

impl<'a> Case<'a> {
    fn new(seed: u64, servers: usize, plant: Option<Plant>, tracer: Option<Tracer<'a>>) -> Self {
        let mut rng = random(seed, 0x6361_7365, 0);
        let mut machines: Vec<_> =
            (0..=servers).map(|at| Machine::new(at, Rng::from_seed(rng.seed()), plant)).collect();
        for machine in &mut machines[1..] {
            let application = machine.application.get_or_insert_with(Application::default);
            (application.drain_time, application.start_time) = (Some(DRAIN_TIME), 2 * SECOND);
            application.script_time = Some(SCRIPT_TIME);
        }

        let fleet = Fleet::new(Cluster::new(seed, rng, machines, tracer), plant);
        let last_seen = vec![LastSeen::default(); servers + 1];
        Self { fleet, batch_size: 1, skip: None, timing: DEFAULTS, power_failure: None, last_seen }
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

    fn play(&mut self, story: &Story) -> Verdict {
        self.set_up()?;
        (story.prepare)(self)?;
        (self.batch_size, self.fleet.last_exit) = (story.batch_size, None);

        let limit = SECOND * story.seconds * 6 / 5;
        match story.goal {
            Goal::Finishes { commands } => self.finish(story, commands, limit)?,
            Goal::Stops { spread } => self.stop(story, spread, limit)?,
        }
        // The rules for each moment must also hold after the command.
        self.wait(20 * SECOND)
    }

    fn stop(&mut self, story: &Story, spread: usize, limit: Duration) -> Verdict {
        let start = self.now();
        self.command(NEW, story.goes_back, limit)?;

        let (name, time, reached) = (story.name, self.now().since(start), self.reached().len());
        let result = format_args!("'{name}' took {time:.0?} and {reached} server(s)");
        self.fleet.cluster.note(OPERATOR, result);
        if self.fleet.last_exit != Some(Exit::Failure) || reached > spread {
            return broken(STOPS_IN_TIME, OPERATOR, result);
        }
        Ok(())
    }

    fn finish(&mut self, story: &Story, commands_max: usize, limit: Duration) -> Verdict {
        // The operator repeats the command half a minute after each failure.
        let (start, mut commands, mut next_command) = (self.now(), 0, Some(self.now()));
        loop {
            if next_command.take_if(|time| *time <= self.now() && commands < commands_max).is_some() {
                let skip = self.skip.filter(|_| commands > 0);
                self.fleet.start(OPERATOR, Order { skip, ..self.order(NEW, story.goes_back) });
                commands += 1;
            }
            self.wait(TICK)?;
            if self.fleet.last_exit.take() == Some(Exit::Failure) {
                next_command = Some(self.now() + 30 * SECOND);
            }

            let (time, name) = (self.now().since(start), story.name);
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
        // Of two servers, the second has no spare.
        let allowed = if goes_back && self.servers().len() > 2 { 2 } else { 1 };
        let lost = self.reached();
        if lost.len() > allowed {
            return broken(
                BAD_STOPS,
                lost[allowed],
                format_args!("{flaw:?} has reached {lost:?}; going back: {goes_back}"),
            );
        }
        Ok(())
    }

    fn reached(&mut self) -> Vec<NodeIndex> {
        self.servers().filter(|at| self.fleet.application(*at).tried_version() == Some(NEW)).collect()
    }

    fn check_server(&mut self, at: NodeIndex) -> Verdict {
        let (now, machine) = (self.now(), &self.fleet.cluster.machines[at]);
        let last = &mut self.last_seen[at];
        let (Some(agent), Some(application)) = (&machine.agent, &machine.application) else {
            last.broken = now;
            return Ok(());
        };
        if self.fleet.in_rotation[at] {
            last.in_rotation = now;
        }

        let (out_for, up_for) = (now.since(last.in_rotation), now.since(last.broken));
        let is_drained = application.drain_time.is_some_and(|time| out_for + 2 * TICK >= time);
        if application.is_script_running && !is_drained && up_for > out_for + SECOND {
            return broken(DRAIN_IS_WHOLE, at, format_args!("its script begins after {out_for:?}"));
        }
        if application.condition(now) != Condition::Up || application.is_half_installed {
            last.broken = now;
            return Ok(());
        }

        let deployment = agent.local.services().announced(SERVICE).and_then(|it| Deployment::of(&it));
        if up_for > 10 * SECOND && deployment.is_some_and(|it| it.stage == Stage::Failed) {
            return broken(HEALTHY_RETURNS, at, format_args!("it has been up for {up_for:?}"));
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
                self.check_server(at)?;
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
            timing: self.timing,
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

    /// Restarts an application for a second at each of these seconds from now.
    fn restart(&mut self, at: NodeIndex, seconds: &[u32]) -> Verdict {
        for start in Vec::from_iter(seconds.iter().map(|seconds| self.now() + SECOND * *seconds)) {
            self.fleet.application(at).outages.push((start..start + SECOND, Condition::Closed));
        }
        Ok(())
    }

    fn restart_cache(&mut self, delay: Duration) -> Verdict {
        let start = self.now() + delay;
        self.change(self.servers(), |it| it.cache_restart = Some(start..start + 6 * SECOND));
        Ok(())
    }

    fn set_minimum(&mut self, minimum: usize) -> Verdict {
        let write = Write::put(minimum_key(SERVICE), minimum.to_string());
        self.fleet.cluster.sim.command(OPERATOR, |id| Command::Write { id, write });
        self.wait(2 * SECOND)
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
        assert_clean(run, 1..=2 * STORIES.len() as u64);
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
