//! Clients change services while applications fail, disks fill up, the network splits and machines lose power.
//! `README.md` lists the rules.

mod application;
mod attempts;
mod client;
pub(crate) mod deploys;
mod judgement;
mod machine;
mod plant;
pub(crate) mod restarts;
mod server;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serfdom_discovery::health::{DRAINED, DRAINED_TAG};
use serfdom_discovery::instance::Instance;
use serfdom_discovery::local::state::TagChange;
use serfdom_discovery::service::placement::Layout;
use serfdom_discovery::testing::formats::SECOND;
use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::state::{Stored, Write};
use serfdom_proto::serf::trust::{AdminKey, Right, Role};
use serfdom_proto::serf::{Command, Config, Event, Node, Status};
use serfdom_proto::swim::{Name, Notice, Rng, Severity, Suppressed, Topic};
use serfdom_sim::{
    Completed, Link, ModelSignatures, NodeIndex, Sim, TraceEvent, Tracer, Violation, catch_panic, random,
};

use self::client::{Client, Request, SERVICES};
use self::machine::Machine;
use self::plant::Plant;

const VIEWS_AGREE: &str = "all views agree at rest";
const CHANGES_SURVIVE: &str = "a confirmed change survives a power failure";
const RESTART_IS_UNSEEN: &str = "a restart changes no answer";
const PROBLEMS_ARE_TRUE: &str = "the list of problems is true";
const ROLES_HOLD: &str = "no answer exceeds a role";

/// The agents work once in this time.
const TICK: Duration = Duration::from_millis(50);
/// Time in which the views must agree. It covers the longest pause between repairs.
const RECOVERY: Duration = Duration::from_secs(120);
/// Longer than a `ttl`, and than the delay of the tag `failing`.
const SETTLING: Duration = Duration::from_secs(12);
const ADMIN: NodeIndex = 0;

/// The instances that receive traffic, each as its member, ID, port and weight.
type Answer = BTreeSet<(String, String, u16, u16)>;
type Verdict = Result<(), Violation>;

struct Cluster<'a> {
    sim: Sim,
    rng: Rng,
    /// `None` in a cluster without roles.
    key: Option<AdminKey>,
    machines: Vec<Machine>,
    clients: Vec<Client>,
    /// What all agents must answer while one of them restarts.
    steady_answer: Option<Answer>,
    tracer: Option<Tracer<'a>>,
}

/// Runs the scenario of a seed, and returns the first broken rule.
pub(crate) fn run(
    seed: u64,
    plant: Option<Plant>,
    tracer: Option<Tracer<'_>>,
) -> Result<Completed, Violation> {
    let mut rng = random(seed, 0x6469_7363, 0);
    let count = 2 + rng.below(5);
    let key = (rng.below(2) == 0).then(|| AdminKey::new(&ModelSignatures, &[0; 32]));
    let machines = (0..count).map(|at| Machine::new(at, Rng::from_seed(rng.seed()), plant)).collect();
    let clients = (0..count).flat_map(|at| SERVICES.map(|id| Client::new(at, id))).collect();

    let mut cluster = Cluster { key, clients, ..Cluster::new(seed, rng, machines, tracer) };
    catch_panic(|| cluster.run())?;
    Ok(cluster.completed())
}

impl<'a> Cluster<'a> {
    fn new(seed: u64, rng: Rng, machines: Vec<Machine>, tracer: Option<Tracer<'a>>) -> Self {
        Self {
            sim: Sim::new(seed),
            rng,
            key: None,
            machines,
            clients: Vec::new(),
            steady_answer: None,
            tracer,
        }
    }

    fn completed(&self) -> Completed {
        Completed::of(&self.sim)
    }

    fn trace(&mut self, event: TraceEvent<'_>) {
        if let Some(tracer) = &mut self.tracer {
            tracer(self.sim.now(), event);
        }
    }

    fn run(&mut self) -> Verdict {
        self.install();
        self.recover()?;
        self.define_role("*");

        for _ in 0..2 {
            for _ in 0..10 + self.rng.below(20) {
                for _ in 0..self.rng.below(5) {
                    self.send_request();
                }
                let longest = [TICK, SECOND / 3, SECOND, 8 * SECOND][self.rng.below(4)];
                let pause = self.rng.duration(longest);
                self.wait(pause)?;
                self.disturb()?;
            }
            self.recover()?;
            self.restart()?;
        }
        self.judge_faults()
    }

    fn install(&mut self) {
        for at in 0..self.machines.len() {
            let (lan, role) = (Sim::lan(at), if at == ADMIN { Role::ADMIN } else { "app" });
            let invite = |key: &AdminKey| {
                key.invite(&lan.gossip.name.to_string(), role, &[at as u8 + 1; 32])
                    .expect("the names are valid")
            };
            let config = Config {
                credential: self.key.as_ref().map(invite),
                stored_state: Some(Stored::default()),
                store_member_state: false,
                snapshot: Some(Replay::new(false).finish()),
                awaits_join: at != ADMIN,
                ..lan
            };
            self.sim.add(config).expect("the invitation fits");
        }
    }

    fn wait(&mut self, time: Duration) -> Verdict {
        let end = self.sim.now() + time;
        while self.sim.now() < end {
            self.machines.iter_mut().for_each(|machine| machine.work(&mut self.sim));

            let until = end.min(self.sim.now() + TICK);
            while let Some((at, event)) = self.sim.advance(until) {
                self.trace(TraceEvent::Event(at, &event));
                self.machines[at].handle(&mut self.sim, event);
            }

            self.clients.iter_mut().for_each(Client::receive);
            for at in 0..self.machines.len() {
                self.machines[at].update_view(&mut self.sim);
                self.check_roles(at)?;
            }
            if let Some(answer) = self.steady_answer.clone() {
                self.check_answers(RESTART_IS_UNSEEN, &answer)?;
            }
        }
        Ok(())
    }

    fn note(&mut self, at: NodeIndex, text: fmt::Arguments<'_>) {
        let notice = Notice::new(Severity::Info, Topic::Membership, text, Suppressed::default());
        self.trace(TraceEvent::Event(at, &Event::Notice(notice)));
    }

    // Actions

    fn send_request(&mut self) {
        let number = 1 + self.rng.below(3) as u16;
        let request = match self.rng.below(7) {
            0 => Request::Deregister,
            1 => Request::Drain(number == 1),
            2 => Request::Weight(number),
            _ => Request::Register(number),
        };

        let index = self.rng.below(self.clients.len());
        let client = &mut self.clients[index];
        let (at, id) = (client.at, client.id);
        if let Some(agent) = self.machines[at].agent.as_mut().filter(|_| !client.is_waiting()) {
            client.send(request, &mut agent.local, self.sim.now());
            self.note(at, format_args!("{id}: {request:?}"));
        }
    }

    fn disturb(&mut self) -> Verdict {
        let count = self.machines.len();
        let (at, coin) = (self.rng.below(count), self.rng.below(2) == 0);
        match self.rng.below(16) {
            0 => {
                let bits = self.rng.next_u32();
                self.note(at, format_args!("the cluster splits: {:06b}", bits % 64));
                self.sim.network.partitions = (0..count).map(|at| (at, bits >> at & 1)).collect();
            }
            1 => self.sim.network.link = Link::lossy(0.2),
            2 | 3 => self.heal_network(),
            4 | 5 => self.power_off(at),
            6 if coin => (0..count).for_each(|at| self.power_off(at)),
            7 => {
                self.note(at, format_args!("the disk is full: {coin}"));
                self.machines[at].disk.is_full = coin;
            }
            8 | 9 => {
                let id = SERVICES.get(self.rng.below(SERVICES.len() + 1)).copied().unwrap_or_default();
                let broken = &mut self.machines[at].broken;
                let is_broken = !broken.remove(id) && broken.insert(id.to_owned());
                self.note(at, format_args!("'{id}' is broken: {is_broken}"));
            }
            10 => self.define_role(if coin { "*" } else { "app-*" }),
            11 => self.drain_node(at, coin),
            12 => (0..count).try_for_each(|at| self.boot(at))?,
            _ => self.boot(at)?,
        }
        Ok(())
    }

    fn heal_network(&mut self) {
        self.note(ADMIN, format_args!("the network heals"));
        self.sim.network.heal();
        self.sim.network.link = Link::lan();
    }

    fn define_role(&mut self, services: &str) {
        let Some(key) = &self.key else { return };
        let role = Role::new("app").with(Right::Service, services);
        let write =
            Write::record(key.define_role(&role, self.sim.now().as_nanos()).expect("the role is valid"));
        self.sim.command(ADMIN, |id| Command::Write { id, write });
        self.note(ADMIN, format_args!("allows the services {services}"));
    }

    fn drain_node(&mut self, at: NodeIndex, is_drained: bool) {
        let Some(agent) = &mut self.machines[at].agent else { return };
        let set = is_drained.then(|| (DRAINED_TAG.to_owned(), DRAINED.to_owned())).into_iter().collect();
        agent.local.change_tags(
            TagChange { delete: vec![DRAINED_TAG.into()], set, drain_reason: None },
            self.sim.now(),
        );
        self.note(at, format_args!("is drained: {is_drained}"));
    }

    fn power_off(&mut self, at: NodeIndex) {
        self.note(at, format_args!("loses power"));
        self.sim.power_off(at);
        self.machines[at].crash(self.sim.now());
    }

    fn boot(&mut self, at: NodeIndex) -> Verdict {
        if self.machines[at].agent.is_some() {
            return Ok(());
        }

        self.note(at, format_args!("starts"));
        self.machines[at].start(&mut self.sim, None);
        self.check_services()
    }

    /// Ends the faults of machines and of the network, and waits until all views are right.
    fn recover(&mut self) -> Verdict {
        self.trace(TraceEvent::Rest);
        self.heal_network();
        for at in 0..self.machines.len() {
            self.machines[at].disk.is_full = false;
            self.boot(at)?;
        }

        let end = self.sim.now() + RECOVERY;
        loop {
            self.wait(SETTLING)?;
            self.check_services()?;
            let verdict =
                self.check_rest().and_then(|()| self.check_answers(VIEWS_AGREE, &self.right_answer()));
            let verdict = verdict.and_then(|()| self.check_problems(None));
            if verdict.is_ok() || self.sim.now() >= end {
                return verdict;
            }
        }
    }

    /// Replaces an agent with a handover, as `serf restart` does.
    fn restart(&mut self) -> Verdict {
        let (at, closed_at) = (self.rng.below(self.machines.len()), self.sim.now());
        self.note(at, format_args!("restarts"));
        self.steady_answer = Some(self.right_answer());

        self.sim.command(at, |id| Command::Pause { id, duration: 15 * SECOND });
        self.machines[at].agent.as_mut().expect("all agents run").local.close(closed_at);
        self.wait(SECOND)?;

        let layout = Layout::of(&self.sim.node(at).expect("all nodes run").local_state());
        let handover =
            self.machines[at].agent.take().map(|mut agent| agent.local.handover(layout, closed_at));
        self.sim.suspend(at);
        let pause = self.rng.duration(8 * SECOND);
        self.wait(pause)?;

        self.machines[at].start(&mut self.sim, handover);
        self.wait(3 * SECOND)?;
        self.steady_answer = None;
        Ok(())
    }

    // Rules

    /// Each client has its reply, and all nodes reach each other and have the same roles.
    fn check_rest(&self) -> Verdict {
        if let Some(Client { at, id, .. }) = self.clients.iter().find(|client| client.is_waiting()) {
            return broken(VIEWS_AGREE, *at, format_args!("the client of {id} has no reply"));
        }

        let (sim, all) = (&self.sim, 0..self.machines.len());
        let roles = |at| sim.node(at).map(Node::records_digest);
        for at in all.clone() {
            if roles(at) != roles(ADMIN)
                || all.clone().any(|of| sim.status(at, of) != Status::Alive || sim.is_unreachable(at, of))
            {
                return broken(VIEWS_AGREE, at, format_args!("it lacks a member or a role"));
            }
        }
        Ok(())
    }

    /// What follows from the registrations, the applications and the admin's roles. It reads no view and no check.
    fn right_answer(&self) -> Answer {
        let mut answer = Answer::new();
        let judge = self.machines.iter().position(|machine| machine.agent.is_some()).unwrap_or(ADMIN);
        for client in &self.clients {
            let (machine, name) = (&self.machines[client.at], self.sim.name(client.at));
            let Some(service) = machine.agent.as_ref().and_then(|agent| client.read(&agent.local)) else {
                continue;
            };

            let is_drained = service.is_drained
                || self.sim.node(client.at).is_some_and(|node| node.tags().contains_key(DRAINED_TAG));
            let is_broken = machine.broken.contains(client.id) || machine.broken.contains("");
            if !is_drained && !is_broken && self.allows(judge, &name, client.id) {
                answer.insert((name.to_string(), client.id.to_owned(), service.port, service.weight));
            }
        }
        answer
    }

    fn check_answers(&mut self, rule: &'static str, wanted: &Answer) -> Verdict {
        for (at, machine) in self.machines.iter_mut().enumerate() {
            let Some(agent) = &mut machine.agent else { continue };
            let catalog = agent.view.catalog();
            let available = catalog.instances(|_, _| true).into_iter().filter(Instance::is_available);
            let found: Answer = available
                .map(|it| (it.node.name.clone(), it.service.id.to_string(), it.service.port, it.weight()))
                .collect();
            if found != *wanted {
                return broken(
                    rule,
                    at,
                    format_args!("it lacks {:?}, and has {:?}", wanted - &found, &found - wanted),
                );
            }
        }
        Ok(())
    }

    fn check_services(&self) -> Verdict {
        for client @ Client { at, id, possible, .. } in &self.clients {
            let Some(agent) = &self.machines[*at].agent else { continue };
            let found = client.read(&agent.local);
            if !possible.contains(&found) {
                return broken(
                    CHANGES_SURVIVE,
                    *at,
                    format_args!("{id} is {found:?}, and none of {possible:?}"),
                );
            }
        }
        Ok(())
    }

    fn check_roles(&mut self, at: NodeIndex) -> Verdict {
        let Some(agent) = &mut self.machines[at].agent else { return Ok(()) };
        for node in agent.view.catalog().nodes() {
            // Only the last service is beyond the narrow role.
            if let Some(service) = node.services.last().filter(|it| !self.allows(at, &node.id, &it.name)) {
                return broken(ROLES_HOLD, at, format_args!("it lists {} on {}", service.name, node.name));
            }
        }
        Ok(())
    }

    /// Whether the roles that the node `at` has received allow a member this service.
    fn allows(&self, at: NodeIndex, member: &Name, service: &str) -> bool {
        let verified = || self.sim.node(at)?.verify_member(member.as_bytes())?.ok();
        self.key.is_none() || verified().is_some_and(|it| it.role.allows(Right::Service, service.as_bytes()))
    }
}

fn broken(rule: &'static str, at: NodeIndex, observation: fmt::Arguments<'_>) -> Verdict {
    Err(Violation { rule, what: format!("{at} breaks \"{rule}\": {observation}"), nodes: vec![at] })
}

#[cfg(test)]
type Run = fn(u64, Option<Plant>, Option<Tracer<'_>>) -> Result<Completed, Violation>;

/// Also checks that the first seed repeats exactly.
#[cfg(test)]
fn assert_clean(run: Run, seeds: std::ops::RangeInclusive<u64>) {
    let digest = |seed| run(seed, None, None).unwrap_or_else(|error| panic!("seed {seed}: {error}")).digest;
    let digests: Vec<_> = seeds.clone().map(digest).collect();
    assert_eq!(digests[0], digest(*seeds.start()));
}

#[cfg(test)]
fn assert_caught(run: Run, plant: Plant, rule: &str) {
    let is_caught = |seed| run(seed, Some(plant), None).is_err_and(|violation| violation.rule == rule);
    assert!((1..=100).any(is_caught), "{plant:?}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_break_no_rule_and_repeat_exactly() {
        assert_clean(run, 1..=10);
    }

    #[test]
    fn members_meet_after_power_failures_and_a_join_that_timed_out() {
        run(1_799_808_442, None, None).unwrap_or_else(|error| panic!("{error}"));
    }

    #[test]
    fn each_rule_catches_a_planted_fault() {
        for (plant, rule) in [
            (Plant::MissesStateChanges, VIEWS_AGREE),
            (Plant::HidesFullDisk, CHANGES_SURVIVE),
            (Plant::DropsHandover, RESTART_IS_UNSEEN),
            (Plant::IgnoresRoles, ROLES_HOLD),
            (Plant::OverlooksFailures, PROBLEMS_ARE_TRUE),
        ] {
            assert_caught(run, plant, rule);
        }
    }
}
