//! Runs a scenario and checks the rules, both during the run and after its last action.

pub(crate) mod admins;
pub(crate) mod lifetime;
mod outage;
mod restarts;
mod sites;
mod state;
pub(crate) mod theft;
mod unattended;
pub(crate) mod year;

use std::collections::BTreeSet;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use serfdom_proto::serf::state::Stored;
use serfdom_proto::serf::{self, Command, Event, MemberEventKind, Outcome, Status};
use serfdom_proto::swim::{CommandId, Instant, Name, Notice, Severity, Suppressed, Topic};

use self::lifetime::audit::WriteCounts;
use crate::agreement::Agreement;
use crate::check::{Checker, Verdict, Violation, ensure};
use crate::queue::Queue;
use crate::scenario::{Action, FORMED, Scenario};
use crate::{Attack, Base, Claim, Fault, NodeIndex, Number, RawMessage, Sim};

const SECOND: Duration = Duration::from_secs(1);
/// Duration of [`Action::Slow`].
const SLOW: Duration = Duration::from_secs(20);
/// Time from [`Action::Leave`] to the end of the process: 12 seconds for the leave, and 10 more.
const LEAVING: Duration = Duration::from_secs(22);
/// Time after which a join that reached no node is retried.
const REJOIN: Duration = Duration::from_secs(5);

/// The result of a scenario that broke no rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Completed {
    /// The digest of the run: see [`Sim::digest`].
    pub digest: u64,
    /// Simulated time.
    pub time: Duration,
    /// Number of processed simulation events.
    pub steps: u64,
    /// Only the scenario with disks counts its writes.
    #[doc(hidden)]
    pub writes: WriteCounts,
}

impl Completed {
    /// The result of a simulation that has ended.
    #[doc(hidden)]
    pub fn of(sim: &Sim) -> Self {
        let writes = WriteCounts::default();
        Self { digest: sim.digest(), time: sim.elapsed(), steps: sim.traffic.steps, writes }
    }
}

/// An entry in the trace of a scenario.
#[derive(Debug)]
pub enum TraceEvent<'a> {
    /// An action of the scenario.
    Action(Action),
    /// An event that a node reported.
    Event(NodeIndex, &'a Event),
    /// The last action is over. All faults end now.
    Rest,
}

/// Receives the trace, with the simulated time of each entry.
pub type Tracer<'a> = &'a mut dyn FnMut(Instant, TraceEvent<'_>);

struct Runner<'a> {
    sim: Sim,
    check: Checker,
    /// `None` if the nodes use no replicated state.
    agreement: Option<Agreement>,
    /// The site of each node. Empty in a run without sites.
    sites: Vec<usize>,
    /// Steps that follow from actions, each with its node and the node's start count at the time.
    later: Queue<(Later, NodeIndex, u32)>,
    /// The last number that made a tag, a payload or a name unique.
    serial: u32,
    /// The nodes that another name has replaced.
    replacements: usize,
    /// How often the nodes have needed an operator to agree on their values.
    decisions: usize,
    /// Whether the scenario removes a member by force. That member may be alive beyond a partition.
    has_forced_leave: bool,
    network_is_healthy: bool,
    /// When the last fault of a node ends.
    faults_end: Instant,
    /// While the cluster should be at rest: the number of nodes that may report a change, and those that have.
    quiet: Option<(usize, BTreeSet<NodeIndex>)>,
    tracer: Tracer<'a>,
}

enum Later {
    Kill,
    Join,
    EndSlow,
}

/// Runs a scenario, and checks the rules after every step. The tracer receives each action and event. A third of the
/// scenarios run once more with sites. The result describes the first run.
///
/// # Errors
///
/// The first broken rule. A panic during the run breaks a rule as well.
pub fn run_scenario(scenario: &Scenario, tracer: Option<Tracer<'_>>) -> Result<Completed, Violation> {
    let tracer: Tracer<'_> = if let Some(tracer) = tracer { tracer } else { &mut |_, _| {} };
    let completed = run_in_sites(scenario, Vec::new(), tracer)?;
    if let Some(sites) = sites::draw(scenario) {
        run_in_sites(scenario, sites, tracer)?;
    }
    Ok(completed)
}

fn run_in_sites(scenario: &Scenario, sites: Vec<usize>, tracer: Tracer<'_>) -> Result<Completed, Violation> {
    let mut runner = Runner {
        sim: Sim::new(scenario.seed),
        check: Checker::default(),
        agreement: state::uses_state(scenario.seed).then(Agreement::default),
        later: Queue::EMPTY,
        serial: 0,
        replacements: 0,
        decisions: 0,
        has_forced_leave: scenario.actions.iter().any(|(_, action)| matches!(action, Action::ForceLeave(..))),
        network_is_healthy: true,
        faults_end: Instant::ZERO,
        quiet: None,
        sites,
        tracer,
    };
    catch_panic(|| runner.run_scenario(scenario))?;
    Ok(Completed::of(&runner.sim))
}

/// Runs a scenario.
///
/// # Errors
///
/// The first broken rule. A panic breaks a rule as well.
pub fn catch_panic(run: impl FnOnce() -> Verdict) -> Verdict {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let literal = panic.downcast_ref::<&str>().map(ToString::to_string);
        let what = panic.downcast_ref().cloned().or(literal).unwrap_or_default();
        Err(Violation { rule: "nodes do not panic", what, nodes: Vec::new() })
    })
}

impl Runner<'_> {
    fn run_scenario(&mut self, scenario: &Scenario) -> Verdict {
        self.sim.network.link = scenario.link;
        for at in 0..scenario.nodes {
            let mut config = Sim::lan(at);
            config.report_transitions = true;
            config.site = self.sites.get(at).map(|site| sites::name(*site));
            config.snapshot = scenario.files.then(|| serf::snapshot::Replay::new(false).finish());
            if scenario.forgetful {
                (config.reconnect_timeout, config.tombstone_timeout) = (90 * SECOND, 60 * SECOND);
                config.recent_intent_timeout = 30 * SECOND;
            }
            config.stored_state = self.agreement.is_some().then(Stored::default);
            self.sim.add_with_clock(config, self.draw_clock(at)).expect("the LAN profile is valid");
            self.check.add_process(&self.sim, at);
        }
        self.note_sites();
        (1..scenario.nodes).try_for_each(|at| self.join(at))?;
        self.run(FORMED)?;
        let mut actions = scenario.actions.clone();
        actions.sort_by_key(|(when, _)| *when);
        if actions.iter().any(|(_, action)| matches!(action, Action::Replay(..))) {
            self.sim.record();
        }
        for (when, action) in actions {
            self.run(when)?;
            self.change_disk();
            self.write_state()?;
            self.perform(action)?;
        }
        self.recover(scenario)?;
        self.await_state()?;
        self.outages(scenario)?;
        self.cut_site(scenario)?;
        self.exercise(scenario)?;
        self.rest(scenario)?;
        if !self.sites.is_empty() {
            Ok(())
        } else if self.agreement.is_some() {
            lifetime::run(scenario, self.tracer)
        } else {
            unattended::run(scenario, self.tracer)
        }
    }

    /// Runs up to a time, with the steps that follow from earlier actions.
    fn run(&mut self, until: Instant) -> Verdict {
        while let Some((when, (what, at, start_count))) = self.later.pop(until) {
            self.step_until(when)?;
            match what {
                Later::EndSlow => self.sim.set_handling(at, Duration::ZERO),
                _ if self.sim.start_count(at) != start_count => {}
                Later::Kill => self.sim.kill(at),
                Later::Join => self.join(at)?,
            }
        }
        self.step_until(until)
    }

    /// Runs the simulation up to a time and checks the rules after every step.
    fn step_until(&mut self, until: Instant) -> Verdict {
        loop {
            while let Some((at, event)) = self.sim.take_event() {
                self.handle_event(at, &event)?;
            }
            if !self.sim.step(until) {
                return Ok(());
            }
            self.check.check_node(&self.sim, self.sim.last_recipient())?;
        }
    }

    fn handle_event(&mut self, at: NodeIndex, event: &Event) -> Verdict {
        if let (Some((most, reporting)), Event::Member(event)) = (&mut self.quiet, event) {
            let (kind, name) = (event.kind, &event.members[0].name);
            // Members that are gone are removed after a timeout, so a cluster at rest may report that.
            reporting.extend((kind != MemberEventKind::Reap && self.check.is_node(name)).then_some(at));
            ensure!(reporting.len() <= *most, [at], "{at} reports {kind} of {name}, but no node has changed");
        }
        // Member events and log lines show the same changes in fewer words.
        if !matches!(event, Event::Transition(_)) {
            (self.tracer)(self.sim.now(), TraceEvent::Event(at, event));
        }
        self.check.check_event(&self.sim, at, event)?;
        if let Some(agreement) = &mut self.agreement {
            agreement.check_event(&self.sim, at, event)?;
        }
        match event {
            Event::Done { outcome: Outcome::Joined { contacted, failed }, .. }
                if contacted.is_empty() && !failed.is_empty() =>
            {
                self.plan(REJOIN, Later::Join, at);
            }
            Event::NameLost { .. } => self.sim.kill(at),
            Event::Query(query) => {
                let (key, payload) = (query.key, self.sim.name(at).as_bytes().to_vec());
                self.command(at, |id| Command::Respond { id, key, payload })?;
            }
            _ => {}
        }
        Ok(())
    }

    fn plan(&mut self, after: Duration, what: Later, at: NodeIndex) {
        self.later.plan(self.sim.now() + after, (what, at, self.sim.start_count(at)));
    }

    /// Sends a command to a node, unless the node is down.
    fn command(&mut self, at: NodeIndex, command: impl FnOnce(CommandId) -> Command) -> Verdict {
        if self.sim.is_up(at) {
            self.sim.command(at, |id| self.check.add_command(at, id, command(id)));
        }
        self.check.check_node(&self.sim, at)
    }

    /// Makes a node join all other running nodes.
    fn join(&mut self, at: NodeIndex) -> Verdict {
        let others = (0..self.sim.node_count()).filter(|other| *other != at && self.sim.is_up(*other));
        let peers = others.map(|other| self.sim.peer(other)).collect();
        self.command(at, |id| Command::Join { id, peers, ignore_old: false })
    }

    /// Starts a node with this name. It joins the others, unless its snapshot file names some.
    fn start(&mut self, at: NodeIndex, name: Name) -> Verdict {
        self.start_alone(at, name)?;
        if self.sim.remembers_others(at) { Ok(()) } else { self.join(at) }
    }

    /// Starts a node with this name, and without a join address.
    fn start_alone(&mut self, at: NodeIndex, name: Name) -> Verdict {
        self.prepare_restart(at);
        self.sim.start_with(at, |config| config.gossip.name = name).expect("the LAN profile is valid");
        self.check.add_process(&self.sim, at);
        self.check.check_node(&self.sim, at)
    }

    fn inject(&mut self, at: NodeIndex, message: RawMessage) -> Verdict {
        self.sim.inject(at, message);
        self.check.check_node(&self.sim, at)
    }

    /// Adds a line to the trace of a node.
    fn trace_note(&mut self, at: NodeIndex, text: fmt::Arguments<'_>) {
        let notice = Notice::new(Severity::Info, Topic::Membership, text, Suppressed::default());
        (self.tracer)(self.sim.now(), TraceEvent::Event(at, &Event::Notice(notice)));
    }

    fn serial(&mut self) -> u32 {
        self.serial += 1;
        self.serial
    }

    fn perform(&mut self, action: Action) -> Verdict {
        (self.tracer)(self.sim.now(), TraceEvent::Action(action));
        let is_unavailable = |at| !self.sim.is_responsive(at);
        match action {
            // Only running nodes receive commands. Commands are not faults.
            Action::Leave(at)
            | Action::ForceLeave(at, ..)
            | Action::Tags(at)
            | Action::Event(at)
            | Action::Query(at)
                if is_unavailable(at) =>
            {
                Ok(())
            }
            Action::Leave(at) => {
                self.plan(LEAVING, Later::Kill, at);
                self.command(at, |id| Command::Leave { id })
            }
            Action::ForceLeave(at, of, prune) => {
                let name = self.sim.name(of);
                self.command(at, |id| Command::ForceLeave { id, name, prune })
            }
            Action::Tags(at) => {
                let tags = [("n".to_owned(), self.serial().to_string())].into();
                self.command(at, |id| Command::SetTags { id, tags })
            }
            Action::Event(at) => {
                let (name, payload) = ("deploy".into(), self.serial().to_string().into_bytes());
                self.command(at, |id| Command::UserEvent { id, name, payload, coalesce: false })
            }
            Action::Query(at) => {
                self.command(at, |id| Command::Query { id, query: serf::Query::new("who").with_acks() })
            }
            fault => self.perform_fault(fault),
        }
    }

    fn perform_fault(&mut self, action: Action) -> Verdict {
        let duration = match action {
            Action::Stall(_, _, time) => time,
            Action::Slow(..) => SLOW,
            _ => Duration::ZERO,
        };
        self.faults_end = self.faults_end.max(self.sim.now() + duration);
        let harms_network = matches!(
            action,
            Action::Cut(..) | Action::Split(_) | Action::Bad(..) | Action::Refuse(_) | Action::Loss(_)
        );
        self.network_is_healthy = action == Action::Heal || (self.network_is_healthy && !harms_network);
        self.check.calm_since = self.network_is_healthy.then_some(self.faults_end);
        let (nodes, network) = (0..self.sim.node_count(), &mut self.sim.network);
        match action {
            Action::Cut(from, to) => _ = network.cuts.insert((from, to)),
            Action::Split(bits) => network.partitions = nodes.map(|at| (at, bits >> (at % 32) & 1)).collect(),
            Action::Bad(at, loss_out, loss_in) => {
                network.faults.insert(at, Fault { loss_out, loss_in, refuses_streams: false });
            }
            Action::Refuse(at) => {
                _ = network.faults.insert(at, Fault { refuses_streams: true, ..Fault::default() })
            }
            Action::Loss(loss) => network.link.loss = loss,
            Action::Heal => {
                network.heal();
                network.link.loss = 0.0;
            }
            Action::Kill(at) => self.sim.kill(at),
            Action::PowerOff(at) => self.sim.power_off(at),
            // A node that is up is not started again, even if it is frozen.
            Action::Start(at) if self.sim.is_up(at) => {}
            Action::Start(at) => self.start(at, self.sim.name(at))?,
            Action::Stall(at, how, time) => self.sim.stall_for(at, how, time),
            Action::Slow(at, time) => {
                self.sim.set_handling(at, time);
                self.plan(SLOW, Later::EndSlow, at);
            }
            Action::Pace(at, ppm) => self.sim.set_pace(at, ppm),
            Action::Attack(attack) => {
                let serial = self.serial();
                let Some(forged) = attack.forge(&self.sim, serial) else { return Ok(()) };
                self.check.add_forged(attack.claim, &forged);
                for at in nodes.filter(|at| attack.to_all || *at == attack.to) {
                    self.inject(at, forged.message.clone())?;
                }
            }
            Action::Replay(at, first) => {
                let skipped = |all: &[RawMessage]| first as usize % all.len().max(1);
                let [datagrams, streams] = self.sim.recorded().map(|all| all[skipped(all)..].iter());
                let messages: Vec<_> = datagrams.take(64).chain(streams.take(1)).cloned().collect();
                messages.into_iter().try_for_each(|message| self.inject(at, message))?;
            }
            Action::Replace(at) => {
                let name = format!("r{:04}", self.serial());
                self.replacements += 1;
                self.sim.kill(at);
                self.wipe(at);
                self.start(at, name.as_str().into())?;
            }
            Action::Leave(_)
            | Action::ForceLeave(..)
            | Action::Tags(_)
            | Action::Event(_)
            | Action::Query(_) => unreachable!("not a fault"),
        }
        Ok(())
    }

    /// Ends all faults, and waits until all nodes agree.
    fn recover(&mut self, scenario: &Scenario) -> Verdict {
        (self.tracer)(self.sim.now(), TraceEvent::Rest);
        self.perform_fault(Action::Heal)?;
        self.repair_disks();
        self.check.calm_since = Some(self.sim.now());
        for at in 0..scenario.nodes {
            self.sim.resume(at);
            self.check.check_node(&self.sim, at)?;
            self.sim.set_handling(at, Duration::ZERO);
            self.sim.set_pace(at, 0);
        }
        // Operators have to join nodes that may have lost all contact. Members that were unreachable for too long are
        // removed. Members that were force-left are not contacted again. A restarted node lists no live member if it
        // could reach none, or if its snapshot file names only dead ones.
        let forced = scenario.actions.iter().any(|(_, action)| matches!(action, Action::ForceLeave(..)));
        // A forged leave has the same effect, if a forged address keeps its refutation away.
        let has_claim = |claims: &[Claim]| {
            let is_one =
                |action: &Action| matches!(action, Action::Attack(attack) if claims.contains(&attack.claim));
            scenario.actions.iter().any(|(_, action)| is_one(action))
        };
        let forced =
            forced || (has_claim(&[Claim::Elsewhere]) && has_claim(&[Claim::Left, Claim::StateOf(3)]));
        let restarted = (0..self.sim.node_count()).any(|at| self.sim.start_count(at) > 1);
        if scenario.forgetful || forced || restarted {
            self.live_nodes().into_iter().try_for_each(|at| self.join(at))?;
        }
        self.settle()
    }

    fn live_nodes(&self) -> Vec<NodeIndex> {
        (0..self.sim.node_count()).filter(|at| self.sim.is_live(*at)).collect()
    }

    /// Waits until all nodes agree, for up to 10 minutes. Push/pulls and attempts to reconnect to failed members are a
    /// minute apart, and some clusters need many of them.
    fn settle(&mut self) -> Verdict {
        let limit = self.sim.now() + 600 * SECOND;
        loop {
            self.run(self.sim.now() + 30 * SECOND)?;
            let verdict = self.check.check_at_rest(&self.sim);
            if verdict.is_ok() || self.sim.now() >= limit {
                return verdict;
            }
        }
    }

    /// Uses the recovered cluster. Everything must work as in a new cluster, and within the time limits.
    fn exercise(&mut self, scenario: &Scenario) -> Verdict {
        let live = self.live_nodes();
        let [_, _, ..] = live[..] else { return Ok(()) };
        let [a, b] = [0, 1].map(|skip| live[(scenario.seed + skip) as usize % live.len()]);

        // Gossip misses a node occasionally, so there are four attempts of 10 seconds.
        for attempt in 1.. {
            self.perform(Action::Tags(a))?;
            self.perform(Action::Event(a))?;
            self.perform(Action::Query(a))?;
            self.run(self.sim.now() + 10 * SECOND)?;
            match self.check.check_spread(&self.sim, a, &live) {
                Ok(()) => break,
                Err(late) if attempt == 4 => return Err(late),
                Err(_) => {}
            }
        }

        // Send a false accusation while `a` and `b` can reach each other only through other nodes.
        let (claim, number) = (Claim::Suspect, Number { base: Base::Seen, offset: 0 });
        let attack = Attack { to: a, to_all: false, from: None, about: Some(b), claim, number };
        self.perform(Action::Attack(attack))?;
        if live.len() > 2 {
            self.perform(Action::Cut(a, b))?;
            self.perform(Action::Cut(b, a))?;
        }
        let failed_probes = |sim: &Sim| sim.node(a).map_or(0, |node| node.gossip().stats().failed_probes);
        let before = failed_probes(&self.sim);
        // This is longer than the longest suspicion. A node that misses the refutation may believe the accusation.
        self.idle(30 * SECOND, live.len() / 3)?;
        // The network may delay an ack for too long. Reordering multiplies the delay of each of the four hops.
        let failed_max = if scenario.link.reordering > 0.0 { 2 } else { 1 };
        let reaches = live.len() <= 2 || failed_probes(&self.sim) <= before + failed_max;
        ensure!(reaches, [a, b], "{a} does not reach {b} with indirect probes");
        self.perform(Action::Heal)?;

        // A node that has stopped since the start of the exercise breaks these rules too.
        let [but_a, but_b] =
            [a, b].map(|node| live.iter().copied().filter(|at| *at != node).collect::<Vec<_>>());
        self.perform(Action::Kill(b))?;
        self.wait(30, &but_b, "has not detected the crash", |sim, at| sim.status(at, b) == Status::Failed)?;
        self.perform(Action::Start(b))?;
        let remembers = !scenario.files || self.sim.remembers_others(b);
        ensure!(remembers, [b], "the snapshot file of {b} lists no other node");
        self.wait(90, &but_b, "does not list the restarted node", |sim, at| {
            sim.status(at, b) == Status::Alive
        })?;
        self.wait(90, &but_b, "is not listed by the restarted node", |sim, at| {
            sim.status(b, at) == Status::Alive
        })?;

        self.perform(Action::Leave(a))?;
        // In some scenarios, members that left are removed within 2 minutes.
        let has_left = |status| matches!(status, Status::Left | Status::None);
        self.wait(180, &but_a, "has not learned of the leave", |sim, at| has_left(sim.status(at, a)))
    }

    /// Waits until all nodes agree. The cluster must then stay at rest for 2 minutes.
    fn rest(&mut self, scenario: &Scenario) -> Verdict {
        self.settle()?;
        self.await_state()?;
        let (before, up) = (self.sim.traffic.datagrams, self.sim.nodes().count());
        let lost =
            self.sim.nodes().map(|node| node.absent_members().len()).fold(scenario.nodes - up, usize::max);
        self.idle(120 * SECOND, 0)?;
        self.check.check_at_rest(&self.sim)?;
        let rate = (self.sim.traffic.datagrams - before) as f64 / (120 * up.max(1)) as f64;
        // A ping, an ack, and some reserve for push/pulls. All nodes together also ping each lost member 6 times.
        let rate_max = 4.0 + (6 * lost) as f64 / up.max(1) as f64;
        ensure!(rate <= rate_max, [], "each node sends {rate:.1} datagrams per second at rest");
        for node in self.sim.nodes() {
            let (name, gone) = (&node.config().gossip.name, node.gauges().failed + node.gauges().left);
            ensure!(!scenario.forgetful || gone == 0, [], "{name} still lists {gone} former members");
        }
        Ok(())
    }

    /// Waits until `done` returns true for these nodes. The rule is broken if that takes more than `secs` seconds.
    fn wait(
        &mut self,
        secs: u32,
        nodes: &[NodeIndex],
        rule: &'static str,
        done: impl Fn(&Sim, NodeIndex) -> bool,
    ) -> Verdict {
        let deadline = self.sim.now() + secs * SECOND;
        for &at in nodes {
            while !done(&self.sim, at) {
                if self.sim.now() >= deadline {
                    return Err(Violation { rule, what: format!("{at} {rule} in {secs}s"), nodes: vec![at] });
                }
                self.run(self.sim.now() + SECOND)?;
            }
        }
        Ok(())
    }

    /// Runs for this time. At most `reports_max` nodes may report a change of a member.
    fn idle(&mut self, time: Duration, reports_max: usize) -> Verdict {
        self.quiet = Some((reports_max, BTreeSet::new()));
        self.step_until(self.sim.now() + time)?;
        self.quiet = None;
        Ok(())
    }
}
