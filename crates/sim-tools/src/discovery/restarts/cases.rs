//! Everyday faults, one for each seed. Each rule of checks has a case here that gets clearly worse without it.

use std::ops::Range;
use std::time::Duration;

use serfdom_discovery::local::actions::CheckKey;
use serfdom_discovery::testing::formats::SECOND;
use serfdom_sim::{Completed, NodeIndex, Tracer, Violation, catch_panic};

use super::Scenario;
use crate::discovery::application::SERVICE;
use crate::discovery::attempts::Condition::{self, Closed, Errors, Hung};
use crate::discovery::plant::Plant;
use crate::discovery::server::{Layout, Setup};
use crate::discovery::{Verdict, broken};

const COSTS_LITTLE: &str = "an everyday fault costs few requests and few changes of the answer";

/// Clients go on for this long after a case, because a server may leave late or return slowly.
const AFTERMATH: Duration = Duration::from_secs(40);

const PLAIN: Setup = Setup::PLAIN;
const PROXIED: Setup = Setup { layout: Layout::Proxied, ..PLAIN };
const FORWARDED: Setup = Setup { layout: Layout::Forwarded, ..PLAIN };
const SIDECAR: Setup = Setup { layout: Layout::Sidecar, ..PLAIN };
const SHEDDING: Setup = Setup { sheds_load: true, ..PLAIN };
const LEISURELY: Setup = Setup { every: 10, ..PLAIN };
const IMPATIENT: Setup = Setup { every: 10, timeout: 1, ..SHEDDING };

struct Case {
    name: &'static str,
    servers: usize,
    setup: Setup,
    /// The share of the capacity of all servers that the clients need.
    load: f64,
    /// The limit of the lost requests, in seconds of all traffic.
    lost_max: f64,
    changes_max: usize,
    play: fn(&mut Scenario<'_>) -> Verdict,
}

const fn case(
    name: &'static str,
    (servers, setup, load): (usize, Setup, f64),
    (lost_max, changes_max): (f64, usize),
    play: fn(&mut Scenario<'_>) -> Verdict,
) -> Case {
    Case { name, servers, setup, load, lost_max, changes_max, play }
}

/// Each has its servers, their setup and their load, and then its limits. Those leave room for the luck of a seed.
const CASES: &[Case] = &[
    case("one keeps stalling", (3, PLAIN, 0.0), (12.0, 8), |it| it.repeat(0..1, Hung, 22.0, 1.0, 8)),
    case("two crash behind a proxy", (3, PROXIED, 0.0), (1.0, 6), |it| it.repeat(0..2, Closed, 20.0, 0.0, 1)),
    case("a sidecar restarts everywhere", (6, SIDECAR, 0.45), (0.5, 12), |it| it.restart_most_helpers()),
    case("a helper restarts everywhere", (6, SHEDDING, 0.45), (0.5, 12), |it| it.restart_most_helpers()),
    case("two of three crash in a loop", (3, PLAIN, 0.3), (1.0, 16), |it| {
        it.repeat(0..2, Closed, 0.8, 3.0, 24)
    }),
    case("three of four crash in a loop", (4, PLAIN, 0.2), (1.0, 24), |it| {
        it.repeat(0..3, Closed, 0.8, 3.0, 24)
    }),
    case("all crash in a loop, and recover", (6, SHEDDING, 0.5), (3.0, 60), |it| {
        it.repeat(0..6, Closed, 0.8, 3.0, 4)
    }),
    case("three rolling restarts", (4, SHEDDING, 0.5), (2.8, 30), |it| it.repeat(0..4, Closed, 1.0, 11.0, 3)),
    case("three of four warm up with errors", (4, PLAIN, 0.2), (1.0, 8), |it| {
        (0..3).for_each(|at| _ = it.plan(at, Errors, SECOND, 8 * SECOND));
        (0..3).for_each(|at| _ = it.plan(at, Closed, Duration::ZERO, SECOND));
        Ok(())
    }),
    case("the only server starts slowly", (1, LEISURELY, 0.0), (41.0, 2), |it| {
        it.plan(0, Closed, Duration::ZERO, 30 * SECOND);
        it.plan(0, Errors, 30 * SECOND, 10 * SECOND);
        it.wait(40 * SECOND)
    }),
    case("short pauses just as the check comes", (2, IMPATIENT, 0.7), (6.0, 12), |it| {
        (0..6).try_for_each(|_| it.pause_at_check(0))
    }),
    case("one of two fails half of its requests", (2, PLAIN, 0.4), (45.0, 24), |it| it.fail_half(0)),
    case("one of four fails half of its requests", (4, PLAIN, 0.4), (30.0, 20), |it| it.fail_half(0)),
    case("rare errors on all", (4, SHEDDING, 0.9), (9.0, 8), |it| {
        (0..4).for_each(|at| it.server(at).error_rate = 0.05);
        it.wait(120 * SECOND)
    }),
    case("a shared database has blips", (4, SHEDDING, 0.7), (33.0, 22), |it| {
        for blip in 0..5 {
            (0..4).for_each(|at| _ = it.plan(at, Errors, 20 * SECOND * blip, 6 * SECOND));
        }
        it.wait(100 * SECOND)
    }),
    case("an overload fills the queues", (4, PLAIN, 0.9), (9.0, 90), |it| it.peak(1.1)),
    case("an overload fills the queues of two", (2, PLAIN, 0.9), (7.0, 38), |it| it.peak(1.1)),
    case("four shed load", (4, SHEDDING, 0.9), (55.0, 50), |it| it.peak(1.3)),
    case("two shed load", (2, SHEDDING, 0.9), (55.0, 20), |it| it.peak(1.3)),
    case("one of two busy servers restarts", (2, SHEDDING, 0.9), (4.2, 4), |it| {
        it.repeat(0..1, Closed, 8.0, 0.0, 1)
    }),
    case("one crashes right after the reload of its proxy", (4, PLAIN, 0.0), (0.5, 2), |it| {
        it.reload_and_crash(0, 10 * SECOND)
    }),
    case("the same again, after a clean reload", (4, PLAIN, 0.0), (0.5, 4), |it| {
        it.reload_and_crash(0, SECOND)?;
        it.run_command(0);
        it.wait(10 * SECOND)?;
        it.reload_and_crash(0, 10 * SECOND)
    }),
    case("all recover from a crash loop within 8 s", (4, SHEDDING, 0.5), (5.0, 40), |it| {
        (0..4).for_each(|at| _ = it.plan(at, Closed, 11 * SECOND, SECOND + 5 * SECOND * at as u32 / 2));
        it.repeat(0..4, Closed, 0.8, 3.0, 3)?;
        it.wait(10 * SECOND)
    }),
    case("one restarts three times in a drain", (3, SHEDDING, 0.6), (1.0, 6), |it| {
        it.cluster.drain_node(0, true);
        it.repeat(0..1, Closed, 1.0, 4.0, 3)?;
        it.cluster.drain_node(0, false);
        it.cluster.drain_node(1, true);
        Ok(())
    }),
    case("a command restarts each server", (3, PLAIN, 0.0), (9.0, 10), |it| {
        it.follow_commands(0, 2 * SECOND, 90 * SECOND)
    }),
    case("the same with forwarded ports", (3, FORWARDED, 0.0), (60.0, 16), |it| {
        it.follow_commands(0, 6 * SECOND, 90 * SECOND)
    }),
];

/// Runs the case of a seed, and returns the first broken rule.
pub(crate) fn run(
    seed: u64,
    plant: Option<Plant>,
    tracer: Option<Tracer<'_>>,
) -> Result<Completed, Violation> {
    let case = &CASES[seed as usize % CASES.len()];
    let mut scenario = Scenario::new(seed, Some(case.servers), case.setup, plant, tracer);
    catch_panic(|| scenario.play(case))?;
    Ok(scenario.cluster.completed())
}

impl Scenario<'_> {
    fn play(&mut self, case: &Case) -> Verdict {
        self.boot()?;
        let pause = self.cluster.rng.duration(10 * SECOND);
        self.wait(pause)?;

        self.begin_count();
        self.load = case.load;
        (case.play)(self)?;
        self.wait(AFTERMATH)?;

        let changes = self.clients.iter().map(|client| client.changes).max().unwrap_or_default();
        let (name, lost) = (case.name, self.lost_seconds);
        let cost = format_args!("'{name}' has cost {lost:.1} s of the traffic, and {changes} changes");
        self.cluster.note(0, cost);
        if lost > case.lost_max || changes > case.changes_max {
            return broken(COSTS_LITTLE, 0, cost);
        }
        Ok(())
    }

    /// Each of these servers has a fault for `length` seconds, and then runs for `life`. They are evenly out of step.
    fn repeat(
        &mut self,
        servers: Range<NodeIndex>,
        fault: Condition,
        length: f64,
        life: f64,
        count: u32,
    ) -> Verdict {
        let [length, life] = [length, life].map(Duration::from_secs_f64);
        let step = life / servers.len() as u32;
        for at in servers {
            for round in 0..count {
                self.plan(at, fault, step * at as u32 + (length + life) * round, length);
            }
        }
        self.wait((length + life) * count)
    }

    /// All but one, because an answer is never emptied anyway.
    fn restart_most_helpers(&mut self) -> Verdict {
        let now = self.cluster.sim.now();
        for at in 1..self.clients.len() {
            self.server(at).helper_restart = now..now + 8 * SECOND;
        }
        self.wait(8 * SECOND)
    }

    fn pause_at_check(&mut self, at: NodeIndex) -> Verdict {
        let agent = self.cluster.machines[at].agent.as_ref().expect("all agents run");
        let key = CheckKey { service: Some(SERVICE.to_owned()), name: "http".to_owned() };
        let due = agent.local.next_attempt(&key).expect("it has had a result");
        let delay = due.since(self.cluster.sim.now());
        self.plan(at, Hung, delay, 3 * SECOND / 2);
        self.wait(delay + 15 * SECOND)
    }

    fn fail_half(&mut self, at: NodeIndex) -> Verdict {
        self.server(at).error_rate = 0.5;
        self.wait(240 * SECOND)?;
        self.server(at).error_rate = 0.0;
        Ok(())
    }

    fn peak(&mut self, load: f64) -> Verdict {
        let usual = std::mem::replace(&mut self.load, load);
        self.wait(120 * SECOND)?;
        self.load = usual;
        self.wait(120 * SECOND)
    }

    fn reload_and_crash(&mut self, at: NodeIndex, length: Duration) -> Verdict {
        self.run_command(at);
        self.plan(at, Closed, SECOND, length);
        self.wait(length + 40 * SECOND)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::{assert_caught, assert_clean};

    #[test]
    fn each_case_breaks_no_rule() {
        assert_clean(run, 1..=CASES.len() as u64);
    }

    #[test]
    fn planted_fault_is_caught() {
        assert_caught(run, Plant::IgnoresSuspicions, COSTS_LITTLE);
    }
}
