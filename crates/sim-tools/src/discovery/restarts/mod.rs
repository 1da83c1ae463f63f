//! Applications restart, hang and crash, while clients count the requests that they lose. `README.md` lists the rules.

pub(crate) mod cases;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::check::commands::CommandWatch;
use serfdom_discovery::check::port::WATCH_INTERVAL;
use serfdom_discovery::instance::Instance;
use serfdom_discovery::locality::Locality;
use serfdom_discovery::testing::formats::SECOND;
use serfdom_proto::swim::{Instant, Rng};
use serfdom_sim::{Completed, NodeIndex, Tracer, Violation, catch_panic, random};

use super::attempts::Condition::{self, Closed, Errors, Hung, Up};
use super::machine::Machine;
use super::plant::Plant;
use super::server::{PRIMARY, Server, Setup};
use super::{Cluster, TICK, Verdict, broken};

const NEVER_EMPTY: &str = "no suspicion empties a selection";
const LEAVES_IN_TIME: &str = "a lasting failure of one server leaves within its stated time";
const RETURNS_IN_TIME: &str = "a server returns as quickly as it has left";
const LOSES_NO_MORE: &str = "suspicions lose no more requests than they save";
const LOOP_IS_CHEAP: &str = "a crash loop changes an answer only a few times";
const RESTARTS_END: &str = "a file's command starts no cycle of restarts";

/// The time for an announcement to reach all members.
const GOSSIP_TIME: Duration = SECOND;
/// The time of a probation, after which earlier failures no longer count.
const REST: Duration = Duration::from_secs(31);
/// How long a file waits for further changes.
const FILE_WAIT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
enum Selection {
    Name,
    Tag,
    Site,
}

type Answer = BTreeSet<NodeIndex>;

/// The client on one machine. At each tick it sends a request to each selection, spread evenly over the answer.
#[derive(Default)]
struct Client {
    catalog: Option<Arc<Catalog>>,
    /// By [`Selection`].
    answers: [Answer; 3],
    /// The answers of an agent that ignores suspicions.
    patient_answers: [Answer; 3],
    /// How often the answer for the name has changed, and when it last did.
    changes: usize,
    changed_at: Option<Instant>,
    /// That of its file.
    command: CommandWatch,
}

struct Scenario<'a> {
    cluster: Cluster<'a>,
    plant: Option<Plant>,
    clients: Vec<Client>,
    /// The requests that all clients have lost in this episode, and those that they would have lost without suspicions.
    lost: f64,
    lost_if_patient: f64,
    /// The lost requests by name, in seconds of all that traffic.
    lost_seconds: f64,
    /// The share of the capacity of all servers that those requests need.
    load: f64,
}

/// Runs the scenario of a seed, and returns the first broken rule.
pub(crate) fn run(
    seed: u64,
    plant: Option<Plant>,
    tracer: Option<Tracer<'_>>,
) -> Result<Completed, Violation> {
    let mut scenario = Scenario::new(seed, None, Setup::PLAIN, plant, tracer);
    catch_panic(|| scenario.run())?;
    Ok(scenario.cluster.completed())
}

impl<'a> Scenario<'a> {
    /// Without a `count`, it has two to six servers.
    fn new(
        seed: u64,
        count: Option<usize>,
        setup: Setup,
        plant: Option<Plant>,
        tracer: Option<Tracer<'a>>,
    ) -> Self {
        let mut rng = random(seed, 0x7265_7374, 0);
        let count = count.unwrap_or_else(|| 2 + rng.below(5));
        let mut machine = |at| {
            let mut machine = Machine::new(at, Rng::from_seed(rng.seed()), plant);
            machine.server = Some(Server::new(["ams", "fra"][rng.below(2)], at == 0, setup));
            machine
        };

        let machines = (0..count).map(&mut machine).collect();
        let cluster = Cluster::new(seed, rng, machines, tracer);
        let clients = (0..count).map(|_| Client::default()).collect();
        Self { cluster, plant, clients, lost: 0.0, lost_if_patient: 0.0, lost_seconds: 0.0, load: 0.0 }
    }

    fn boot(&mut self) -> Verdict {
        self.cluster.install();
        for at in 0..self.clients.len() {
            self.cluster.boot(at)?;
            // The checks of the machines must not run in step.
            let pause = self.cluster.rng.duration(2 * SECOND);
            self.wait(pause)?;
        }
        self.wait(5 * SECOND)
    }

    fn begin_count(&mut self) {
        (self.lost, self.lost_if_patient, self.lost_seconds) = (0.0, 0.0, 0.0);
        self.clients.iter_mut().for_each(|client| (client.changes, client.changed_at) = (0, None));
    }

    fn run(&mut self) -> Verdict {
        self.boot()?;
        for episode in 0..3 {
            let pause = self.cluster.rng.duration(5 * SECOND);
            self.wait(if episode == 0 { pause } else { REST + pause })?;
            self.await_all(RETURNS_IN_TIME, TICK, |answer, count| answer.len() == count)?;

            self.begin_count();
            self.episode()?;
        }
        Ok(())
    }

    fn episode(&mut self) -> Verdict {
        let at = self.cluster.rng.below(self.clients.len());
        let (every, timeout) = (5 * SECOND, 5 * SECOND);
        match self.cluster.rng.below(10) {
            0 => self.fail_for_long(at, Closed, WATCH_INTERVAL),
            1 => self.fail_for_long(at, Errors, every + SECOND / 2),
            2 => self.fail_for_long(at, Hung, every + timeout),
            3 => self.restart_one(at),
            4 => self.restart_helpers(),
            5 => self.pause(at),
            6 => self.crash_in_a_loop(at),
            7 => self.restart_by_command(at),
            _ => self.fail_together(),
        }
    }

    // Episodes

    fn fail_for_long(&mut self, at: NodeIndex, condition: Condition, stated_time: Duration) -> Verdict {
        let length = 12 * SECOND + self.cluster.rng.duration(15 * SECOND);
        let end = self.plan(at, condition, Duration::ZERO, length);
        self.await_all(LEAVES_IN_TIME, stated_time + GOSSIP_TIME, |answer, _| !answer.contains(&at))?;
        self.wait(end.since(self.cluster.sim.now()))?;

        // Once the check has failed, only a port that opens is noticed before the next regular attempt.
        let return_time = if condition == Closed { WATCH_INTERVAL } else { 5 * SECOND };
        self.await_all(RETURNS_IN_TIME, return_time + GOSSIP_TIME, |answer, _| answer.contains(&at))?;
        self.check_losses(Duration::ZERO)
    }

    fn restart_one(&mut self, at: NodeIndex) -> Verdict {
        let length = self.cluster.rng.duration(8 * SECOND);
        self.plan(at, Closed, Duration::ZERO, length);
        self.wait(length + WATCH_INTERVAL + GOSSIP_TIME)?;
        self.await_all(RETURNS_IN_TIME, TICK, |answer, _| answer.contains(&at))?;
        self.check_losses(Duration::ZERO)
    }

    fn restart_helpers(&mut self) -> Verdict {
        let now = self.cluster.sim.now();
        self.cluster.note(0, format_args!("all helpers restart"));
        for at in 0..self.clients.len() {
            let start = now + self.cluster.rng.duration(SECOND);
            self.server(at).helper_restart = start..start + self.cluster.rng.duration(5 * SECOND);
        }

        for _ in 0..8 * SECOND.as_millis() / TICK.as_millis() {
            self.wait(TICK)?;
            self.await_all(LOSES_NO_MORE, Duration::ZERO, |answer, count| 2 * answer.len() >= count)?;
        }
        self.check_losses(Duration::ZERO)
    }

    /// A pause that is shorter than the timeout, as for a garbage collection.
    fn pause(&mut self, at: NodeIndex) -> Verdict {
        self.plan(at, Hung, Duration::ZERO, 3 * SECOND);
        self.wait(8 * SECOND)?;
        self.check_changes(LOSES_NO_MORE, 0)
    }

    fn crash_in_a_loop(&mut self, at: NodeIndex) -> Verdict {
        let life = SECOND + self.cluster.rng.duration(10 * SECOND);
        let pause = SECOND / 2 + self.cluster.rng.duration(2 * SECOND);
        for crash in 0..6 {
            self.plan(at, Closed, (life + pause) * crash, pause);
        }

        self.wait((life + pause) * 6)?;
        self.check_changes(LOOP_IS_CHEAP, 5)?;
        self.check_losses(Duration::ZERO)
    }

    fn restart_by_command(&mut self, at: NodeIndex) -> Verdict {
        let length = SECOND + self.cluster.rng.duration(3 * SECOND);
        self.follow_commands(at, length, 30 * SECOND)?;

        // The server that has begun it leaves and returns. So does each one at the first restart by its command, because
        // nothing tells that from a crash after the reload of a proxy.
        self.check_changes(RESTARTS_END, 2 + 2 * self.clients.len())
    }

    /// Most servers fail in any way, at once or in quick succession.
    fn fail_together(&mut self) -> Verdict {
        let (mut start, longest_gap) = (Duration::ZERO, [TICK, 2 * SECOND][self.cluster.rng.below(2)]);
        for at in 0..self.clients.len() {
            let condition = [Closed, Closed, Closed, Errors, Hung, Up][self.cluster.rng.below(6)];
            let length = self.cluster.rng.duration(8 * SECOND);
            self.plan(at, condition, start, length);
            start += self.cluster.rng.duration(longest_gap);
        }
        self.wait(start + 10 * SECOND)?;
        // A server that is back stays out for a moment, in which the next one may fail.
        self.check_losses(SECOND)
    }

    // Steps

    fn server(&mut self, at: NodeIndex) -> &mut Server {
        self.cluster.machines[at].server.as_mut().expect("all machines are servers")
    }

    /// Returns the end of the fault.
    fn plan(&mut self, at: NodeIndex, condition: Condition, delay: Duration, length: Duration) -> Instant {
        self.cluster.note(at, format_args!("is {condition:?} in {delay:.2?} for {length:.2?}"));
        let start = self.cluster.sim.now() + delay;
        self.server(at).faults.push((start..start + length, condition));
        start + length
    }

    /// Restarts one application. Each server lists the others in a file, whose command restarts the application for
    /// this `length`, and returns at once.
    fn follow_commands(&mut self, first: NodeIndex, length: Duration, time: Duration) -> Verdict {
        self.plan(first, Closed, Duration::ZERO, length);

        let end = self.cluster.sim.now() + time;
        while self.cluster.sim.now() < end {
            self.wait(TICK)?;
            for at in 0..self.clients.len() {
                let now = self.cluster.sim.now();
                if self.clients[at].changed_at.take_if(|time| *time + FILE_WAIT <= now).is_some() {
                    self.run_command(at);
                    self.plan(at, Closed, Duration::ZERO, length);
                }
            }
        }
        Ok(())
    }

    fn run_command(&mut self, at: NodeIndex) {
        let agent = self.cluster.machines[at].agent.as_mut().expect("all agents run");
        if self.plant != Some(Plant::HidesCommands) {
            agent.local.note_command(&mut self.clients[at].command, |_| true, self.cluster.sim.now());
        }
    }

    fn wait(&mut self, time: Duration) -> Verdict {
        let end = self.cluster.sim.now() + time;
        while self.cluster.sim.now() < end {
            self.cluster.wait(TICK)?;
            (0..self.clients.len()).try_for_each(|at| self.look_up(at))?;
            self.send_requests();
        }
        Ok(())
    }

    fn look_up(&mut self, at: NodeIndex) -> Verdict {
        let Some(agent) = &mut self.cluster.machines[at].agent else { return Ok(()) };
        let catalog = agent.view.catalog();
        if self.clients[at]
            .catalog
            .replace(catalog.clone())
            .is_some_and(|known| Arc::ptr_eq(&known, &catalog))
        {
            return Ok(());
        }

        let locality = Locality { site: Some(self.server(at).site.to_owned()), ..Locality::default() };
        let catalog = catalog.with_locality(Arc::new(locality));
        let patient = catalog.without_suspicions();
        let catalog = if self.plant == Some(Plant::IgnoresSuspicions) { patient.clone() } else { catalog };

        for selection in [Selection::Name, Selection::Tag, Selection::Site] {
            let [answer, patient_answer] =
                [&catalog, &patient].map(|catalog| self.answer(catalog, selection));
            if answer.is_empty() && !patient_answer.is_empty() {
                return broken(
                    NEVER_EMPTY,
                    at,
                    format_args!("its answer by {selection:?} lacks {patient_answer:?}"),
                );
            }

            let client = &mut self.clients[at];
            if matches!(selection, Selection::Name) && answer != client.answers[selection as usize] {
                client.changes += 1;
                client.changed_at = Some(self.cluster.sim.now());
            }
            client.answers[selection as usize] = answer;
            client.patient_answers[selection as usize] = patient_answer;
        }
        Ok(())
    }

    fn answer(&self, catalog: &Catalog, selection: Selection) -> Answer {
        let instances = match selection {
            Selection::Name => catalog.instances(|_, _| true),
            Selection::Tag => catalog.instances(|_, service| service.has_tag(PRIMARY)),
            Selection::Site => catalog.local_instances(|_, _| true),
        };
        let is_listed = if self.plant == Some(Plant::SkipsGuard) {
            Instance::is_dependable
        } else {
            Instance::is_available
        };
        let index = |instance: Instance<'_>| {
            (0..self.clients.len()).find(|&at| self.cluster.sim.name(at) == instance.node.id)
        };
        instances.into_iter().filter(is_listed).filter_map(index).collect()
    }

    fn send_requests(&mut self) {
        let now = self.cluster.sim.now();
        let count = self.clients.len();
        let mut shares = vec![0.0; count];
        for answer in self.clients.iter().map(|client| &client.answers[Selection::Name as usize]) {
            answer.iter().for_each(|&at| shares[at] += 1.0 / answer.len() as f64);
        }

        let mut losses = Vec::new();
        for (machine, share) in self.cluster.machines.iter_mut().zip(shares) {
            let server = machine.server.as_mut().expect("all machines are servers");
            server.serve(share * self.load, &mut self.cluster.rng);
            losses.push(server.loss(now));
        }

        let lost = |answer: &Answer| match answer.len() {
            0 => 1.0,
            size => answer.iter().map(|&at| losses[at]).sum::<f64>() / size as f64,
        };
        for client in &self.clients {
            self.lost += client.answers.iter().map(lost).sum::<f64>();
            self.lost_if_patient += client.patient_answers.iter().map(lost).sum::<f64>();
            self.lost_seconds +=
                lost(&client.answers[Selection::Name as usize]) * TICK.as_secs_f64() / count as f64;
        }
    }

    // Rules

    /// Waits until each client's answer for the name is right. `is_right` also gets the number of servers.
    fn await_all(
        &mut self,
        rule: &'static str,
        limit: Duration,
        is_right: impl Fn(&Answer, usize) -> bool,
    ) -> Verdict {
        let (end, count) = (self.cluster.sim.now() + limit, self.clients.len());
        while let Some(at) = self.clients.iter().position(|client| !is_right(&client.answers[0], count)) {
            if self.cluster.sim.now() >= end {
                return broken(
                    rule,
                    at,
                    format_args!("it has {:?} after {limit:?}", self.clients[at].answers[0]),
                );
            }
            self.wait(TICK)?;
        }
        Ok(())
    }

    fn check_changes(&self, rule: &'static str, max: usize) -> Verdict {
        match self.clients.iter().position(|client| client.changes > max) {
            Some(at) => {
                broken(rule, at, format_args!("its answer has changed {} times", self.clients[at].changes))
            }
            None => Ok(()),
        }
    }

    /// `allowance` is the time for which each client may lose the requests of one selection in addition.
    fn check_losses(&self, allowance: Duration) -> Verdict {
        let allowed = self.clients.len() as f64 * allowance.div_duration_f64(TICK);
        let Self { lost, lost_if_patient, .. } = self;
        // The shares of a request are fractions, whose sums can differ by rounding.
        if *lost > lost_if_patient + allowed + 1e-6 {
            return broken(
                LOSES_NO_MORE,
                0,
                format_args!("{lost:.0} requests are lost, and {lost_if_patient:.0} without them"),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::{assert_caught, assert_clean};

    #[test]
    fn seeds_break_no_rule_and_repeat_exactly() {
        assert_clean(run, 1..=10);
    }

    #[test]
    fn planted_faults_are_caught() {
        for (plant, rule) in [
            (Plant::SkipsGuard, NEVER_EMPTY),
            (Plant::IgnoresSuspicions, LEAVES_IN_TIME),
            (Plant::HidesCommands, RESTARTS_END),
        ] {
            assert_caught(run, plant, rule);
        }
    }
}
