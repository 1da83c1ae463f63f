//! A cluster without an operator: machines vanish for good, new ones arrive, and the rest reboot or lose their power.
//!
//! It follows each scenario without replicated state, in a cluster of its own. Nobody types `force-leave`, `accept` or
//! `merge`, and only a new machine has a join address. After each fault, all machines must serve all values again.

use std::fmt;
use std::time::Duration;

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::state::{Stored, Write};
use serfdom_proto::serf::{Command, Config, Event, Node, Status};
use serfdom_proto::swim::{Notice, Rng, Severity, Suppressed, Topic};

use super::{SECOND, TraceEvent, Tracer};
use crate::check::{Verdict, Violation, ensure};
use crate::{NodeIndex, Scenario, Sim, random};

/// The `reconnect_timeout`, which stands for a day.
const DAY: Duration = Duration::from_secs(120);
/// Time in which all machines must serve again. It covers `stale_after`, and a call to a member that has expired.
const RECOVERY: Duration = Duration::from_secs(90);
/// Time after which the operating system has written the snapshot file to the disk.
const WRITE_OUT: Duration = Duration::from_secs(31);
const FAULTS: usize = 4;

struct Fleet<'a> {
    sim: Sim,
    rng: Rng,
    /// The machines that exist.
    machines: Vec<NodeIndex>,
    /// The number of keys that have been written.
    keys: usize,
    tracer: Tracer<'a>,
}

/// Runs the faults that belong to the seed of a scenario.
pub(super) fn run(scenario: &Scenario, tracer: Tracer<'_>) -> Verdict {
    let mut fleet = Fleet::new(scenario.seed, tracer);
    fleet.sim.network.link = scenario.link;
    fleet.grow(scenario.nodes)?;

    for _ in 0..FAULTS {
        fleet.write()?;
        fleet.disturb()?;
        fleet.await_service()?;
    }
    fleet.await_rest()
}

impl<'a> Fleet<'a> {
    fn new(seed: u64, tracer: Tracer<'a>) -> Self {
        Self { sim: Sim::new(seed), rng: random(seed, 0x756e_6174, 0), machines: Vec::new(), keys: 0, tracer }
    }

    fn note(&mut self, at: NodeIndex, text: fmt::Arguments<'_>) {
        let notice = Notice::new(Severity::Info, Topic::Membership, text, Suppressed::default());
        (self.tracer)(self.sim.now(), TraceEvent::Event(at, &Event::Notice(notice)));
    }

    fn wait(&mut self, time: Duration) {
        let until = self.sim.now() + time;
        while let Some((at, event)) = self.sim.advance(until) {
            (self.tracer)(self.sim.now(), TraceEvent::Event(at, &event));
        }
    }

    /// Waits until all machines meet a condition.
    fn await_all(
        &mut self,
        limit: Duration,
        rule: &'static str,
        holds: impl Fn(&Self, NodeIndex, &Node) -> bool,
    ) -> Verdict {
        let end = self.sim.now() + limit;
        loop {
            let is_late = |at: &&NodeIndex| self.sim.node(**at).is_none_or(|node| !holds(self, **at, node));
            let Some(&late) = self.machines.iter().find(is_late) else { return Ok(()) };
            if self.sim.now() >= end {
                let status = self.sim.node(late).map(Node::values_status);
                return Err(Violation {
                    rule,
                    what: format!("{late} {rule}: {status:?}"),
                    nodes: vec![late],
                });
            }
            self.wait(SECOND);
        }
    }

    fn await_service(&mut self) -> Verdict {
        self.await_all(RECOVERY, "does not serve without an operator", |fleet, at, node| {
            let lists_all = fleet.machines.iter().all(|of| fleet.sim.status(at, *of) == Status::Alive);
            let has_members = node.member_states().is_ok() || fleet.machines.len() == 1;
            let has_values = node.values("").is_ok_and(|values| values.count() == fleet.keys);
            lists_all && has_members && has_values && node.serves_values()
        })
    }

    /// Once the vanished machines have expired, nothing may be left of the faults.
    fn await_rest(&mut self) -> Verdict {
        // A last survivor probes slowly, so it takes more than one of these short days to see all failures.
        self.await_all(3 * DAY, "still waits for machines that have expired", |_, _, node| {
            node.absent_members().is_empty() && !node.awaits_values() && !node.gauges().possibly_stale
        })
    }

    /// Writes a new key, and waits until all disks have it. So any machine may be the only one that is left.
    fn write(&mut self) -> Verdict {
        let at = self.machines[self.rng.below(self.machines.len())];
        let key = format!("k{}", self.keys);
        self.keys += 1;
        self.sim.command(at, |id| Command::Write { id, write: Write::put(&key, "v") });

        self.await_all(RECOVERY, "does not store a write", |fleet, at, _| {
            let disk = fleet.sim.state_disk(at);
            disk.entry(&key).is_some() && disk.is_complete()
        })
    }

    fn disturb(&mut self) -> Verdict {
        let some = self.rng.below(self.machines.len());
        match self.rng.below(6) {
            0 => self.lose(some),
            1 => return self.grow(1 + some % 3),
            2 => self.reboot_in_turn(),
            3 => self.lose_power(0),
            4 => self.lose_power(some),
            _ => {
                self.note(0, format_args!("the cluster splits"));
                self.sim.network.partitions.extend(self.machines[..some].iter().map(|at| (*at, 1)));
                self.wait(20 * SECOND);
                self.reboot_in_turn();
                self.note(0, format_args!("the network heals"));
                self.sim.network.heal();
            }
        }
        Ok(())
    }

    fn grow(&mut self, count: usize) -> Verdict {
        for _ in 0..count {
            let config = Config {
                stored_state: Some(Stored::default()),
                snapshot: Some(Replay::new(false).finish()),
                awaits_join: true,
                reconnect_timeout: DAY,
                reconnect_interval: 2 * SECOND,
                ..Sim::lan(self.sim.node_count())
            };
            let at = self.sim.add(config).expect("the LAN profile is valid");
            self.note(at, format_args!("is a new machine"));
            self.machines.push(at);

            // As `retry_join` does.
            let end = self.sim.now() + RECOVERY;
            while self.sim.status(at, self.machines[0]) != Status::Alive {
                ensure!(self.sim.now() < end, [at], "{at} cannot join");
                self.sim.join(at, self.machines[0]);
                self.wait(SECOND);
            }
        }

        self.await_service()?;
        self.wait(WRITE_OUT);
        Ok(())
    }

    fn lose(&mut self, count: usize) {
        self.rng.shuffle(&mut self.machines);
        for at in self.machines.split_off(self.machines.len() - count) {
            self.note(at, format_args!("vanishes"));
            self.sim.power_off(at);
        }
    }

    fn reboot_in_turn(&mut self) {
        for at in self.machines.clone() {
            self.sim.kill(at);
            self.start_soon(at);
            self.wait(SECOND);
        }
    }

    /// The power fails everywhere, and this many machines never start again.
    fn lose_power(&mut self, lost: usize) {
        self.note(0, format_args!("the power fails"));
        self.lose(lost);
        self.machines.iter().for_each(|at| self.sim.power_off(*at));
        for at in self.machines.clone() {
            self.start_soon(at);
        }
    }

    fn start_soon(&mut self, at: NodeIndex) {
        let pause = self.rng.duration(3 * SECOND);
        self.wait(pause);
        self.note(at, format_args!("starts"));
        self.sim.start(at).expect("the LAN profile is valid");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn year_of_daily_replacements_and_monthly_power_failures_needs_no_operator() {
        let tracer: Tracer<'_> = &mut |_, _| {};
        let mut fleet = Fleet::new(1, tracer);
        fleet.grow(10).unwrap();

        let mut most_absent = 0;
        for day in 1..=365 {
            let evening = fleet.sim.now() + DAY;
            fleet.write().unwrap();
            fleet.lose(1);
            fleet.grow(1).unwrap();
            if day % 30 == 0 {
                fleet.lose_power(0);
            }
            fleet.await_service().unwrap();
            fleet.wait(evening.since(fleet.sim.now()));

            assert!(fleet.sim.nodes().all(|node| !node.awaits_values()), "day {day}");
            most_absent =
                fleet.sim.nodes().map(|node| node.absent_members().len()).fold(most_absent, usize::max);
        }

        assert!((1..=2).contains(&most_absent), "{most_absent}");
        fleet.await_rest().unwrap();
    }

    #[test]
    fn possibly_stale_ends_after_a_day_although_machines_keep_vanishing() {
        let tracer: Tracer<'_> = &mut |_, _| {};
        let mut fleet = Fleet::new(3, tracer);
        fleet.grow(8).unwrap();
        fleet.write().unwrap();
        fleet.lose_power(6);
        fleet.await_service().unwrap();

        let (survivor, start) = (fleet.machines[0], fleet.sim.now());
        while fleet.sim.node(survivor).is_some_and(|node| node.values_status().is_possibly_stale) {
            assert!(fleet.sim.now().since(start) < 2 * DAY);
            fleet.grow(2).unwrap();
            fleet.machines.split_off(2).into_iter().for_each(|at| fleet.sim.power_off(at));
        }
        assert!(
            fleet.sim.now().since(start) > DAY / 2,
            "the state has ended before the absent machines expired"
        );
    }

    #[test]
    fn quarter_of_64_nodes_on_a_busy_core_serves_after_a_power_failure() {
        let tracer: Tracer<'_> = &mut |_, _| {};
        let mut fleet = Fleet::new(2, tracer);
        fleet.sim.share_cores(0.1);
        fleet.grow(64).unwrap();
        fleet.write().unwrap();
        fleet.reboot_in_turn();
        fleet.await_service().unwrap();

        fleet.lose_power(48);

        fleet.await_service().unwrap();
        assert!(fleet.sim.nodes().all(|node| node.values_status().is_possibly_stale));
        fleet.await_rest().unwrap();
    }
}
