//! Runs a scenario and checks the rules, both during the run and after its last action.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::{Command, Event, MemberEventKind, Outcome, Query, Status};
use serfdom_proto::swim::{Address, CommandId, Instant, Name, Peer};

use crate::check::{Checker, Violation, ensure};
use crate::hostile::{Attack, Base, Claim, Number};
use crate::network::{Fault, NodeIndex};
use crate::queue::Queue;
use crate::recorder::Recorded;
use crate::scenario::{Action, FORMING, Scenario};
use crate::sim::Sim;

/// How often the cluster is checked for being at rest, and how long it may take to get there. Push/pulls and
/// attempts to reconnect to failed members are a minute apart, and some clusters need many of them.
const SETTLE_STEP: Duration = Duration::from_secs(30);
const SETTLE_LIMIT: Duration = Duration::from_secs(600);
/// Number of attempts to reach all nodes by gossip.
const ATTEMPTS: u32 = 4;
/// Time in which gossip must reach all nodes, and a query must be answered.
const GOSSIP: Duration = Duration::from_secs(10);
/// Time for which a false accusation must have no effect. It is longer than the longest suspicion.
const ACCUSED: Duration = Duration::from_secs(30);
/// Time in which all nodes must detect a crash.
const CRASH: Duration = Duration::from_secs(30);
/// Time in which all nodes must list a restarted node as alive.
const BACK: Duration = Duration::from_secs(90);
/// Time in which all nodes must learn of a leave.
const LEAVE: Duration = Duration::from_secs(180);
/// Time for which the cluster must then stay at rest.
const REST_TIME: Duration = Duration::from_secs(120);
/// Time from the end of a leave to the end of the process.
const LEFT_FOR: Duration = Duration::from_secs(10);
/// Time after which a join that reached no node is retried.
const REJOIN: Duration = Duration::from_secs(5);
/// Duration of [`Action::Slow`].
const SLOW: Duration = Duration::from_secs(20);
/// Maximum number of datagrams that [`Action::Replay`] sends.
const REPLAYED: usize = 64;
/// Datagrams that a node at rest may send per second: a ping, an ack, and some reserve for push/pulls.
const REST_RATE_MAX: f64 = 4.0;

/// The result of a scenario that broke no rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Completed {
    /// The digest of the run: see [`Sim::digest`].
    pub digest: u64,
    /// Simulated time.
    pub time: Duration,
    /// Number of processed simulation events.
    pub steps: u64,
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
    /// Steps that follow from actions: processes that end, joins that are retried, and so on.
    later: Queue<Later>,
    serial: u32,
    /// Whether the network has no faults.
    network_is_healthy: bool,
    /// When the last fault of a node ends.
    faults_end: Instant,
    /// While the cluster should be at rest: the number of nodes that may report a change, and those that have.
    quiet: Option<(usize, BTreeSet<NodeIndex>)>,
    tracer: Option<Tracer<'a>>,
}

#[derive(Debug, Clone, Copy)]
enum Later {
    End(NodeIndex, u32),
    Join(NodeIndex, u32),
    EndSlow(NodeIndex),
}

/// Runs a scenario. The listener receives the trace.
///
/// # Errors
/// The first broken rule. A panic breaks a rule as well.
pub fn run_scenario(scenario: &Scenario, tracer: Option<Tracer<'_>>) -> Result<Completed, Violation> {
    let played = catch_unwind(AssertUnwindSafe(|| Runner::new(scenario, tracer).run_scenario(scenario)));
    played.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|t| (*t).to_owned()));
        Err(Violation { rule: "nodes do not panic", what: text.unwrap_or_default(), nodes: Vec::new() })
    })
}

impl<'a> Runner<'a> {
    fn new(scenario: &Scenario, tracer: Option<Tracer<'a>>) -> Self {
        let mut sim = Sim::new(scenario.seed);
        sim.network.link = scenario.link;
        for at in 0..scenario.nodes {
            let mut config = Sim::lan(at);
            config.snapshot = scenario.files.then(|| Replay::new(false).finish());
            if scenario.forgetful {
                config.reconnect_timeout = Duration::from_secs(90);
                config.tombstone_timeout = Duration::from_secs(60);
                config.recent_intent_timeout = Duration::from_secs(30);
            }
            sim.add(config).expect("settings that work");
        }
        Self {
            check: Checker::new(&sim),
            sim,
            later: Queue::default(),
            serial: 0,
            network_is_healthy: true,
            faults_end: Instant::ZERO,
            quiet: None,
            tracer,
        }
    }

    fn run_scenario(mut self, scenario: &Scenario) -> Result<Completed, Violation> {
        for at in 1..scenario.nodes {
            self.join(at)?;
        }
        self.run(Instant::ZERO + FORMING)?;
        if scenario.actions.iter().any(|(_, action)| matches!(action, Action::Replay(..))) {
            self.sim.record();
        }
        let mut actions = scenario.actions.clone();
        actions.sort_by_key(|(when, _)| *when);
        for (when, action) in actions {
            self.run(when)?;
            self.perform(action)?;
        }
        self.rest(scenario)
    }

    fn trace(&mut self, what: TraceEvent<'_>) {
        if let Some(tracer) = &mut self.tracer {
            tracer(self.sim.now(), what);
        }
    }

    /// Runs up to a time and checks the rules after every step.
    fn run(&mut self, until: Instant) -> Result<(), Violation> {
        while let Some((when, what)) = self.later.pop(until) {
            self.step_until(when)?;
            match what {
                Later::End(at, start_count) if self.sim.start_count(at) == start_count => self.sim.kill(at),
                Later::Join(at, start_count) if self.sim.start_count(at) == start_count => self.join(at)?,
                Later::EndSlow(at) => self.sim.set_handling(at, Duration::ZERO),
                _ => {}
            }
        }
        self.step_until(until)
    }

    fn step_until(&mut self, until: Instant) -> Result<(), Violation> {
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

    fn handle_event(&mut self, at: NodeIndex, event: &Event) -> Result<(), Violation> {
        // Members that are gone are removed after a timeout, so a cluster at rest may report that.
        if let (Some((reports_max, reporting)), Event::Member(event)) = (&mut self.quiet, event)
            && event.kind != MemberEventKind::Reap
            && !self.check.is_unowned(&event.members[0].name)
        {
            reporting.insert(at);
            let (kind, name) = (event.kind, &event.members[0].name);
            let few = reporting.len() <= *reports_max;
            ensure!(few, [at], "{at} reports {kind} of {name}, but no node has changed");
        }
        self.trace(TraceEvent::Event(at, event));
        self.check.check_event(&self.sim, at, event)?;
        match event {
            Event::Done { outcome: Outcome::Joined { contacted, failed }, .. }
                if contacted.is_empty() && !failed.is_empty() =>
            {
                self.plan(REJOIN, Later::Join(at, self.sim.start_count(at)));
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

    fn plan(&mut self, after: Duration, what: Later) {
        self.later.plan(self.sim.now() + after, what);
    }

    /// Sends a command to a node, unless the node is down.
    fn command(
        &mut self,
        at: NodeIndex,
        command: impl FnOnce(CommandId) -> Command,
    ) -> Result<(), Violation> {
        if !self.sim.is_up(at) {
            return Ok(());
        }
        let start_count = self.sim.start_count(at);
        self.sim.command(at, |id| {
            let command = command(id);
            self.check.add_command(at, start_count, id, &command);
            command
        });
        self.check.check_node(&self.sim, at)
    }

    /// Makes a node join all other running nodes.
    fn join(&mut self, at: NodeIndex) -> Result<(), Violation> {
        let others = (0..self.sim.node_count()).filter(|other| *other != at && self.sim.is_up(*other));
        let peer = |other| Peer { addr: self.sim.addr(other), name: Some(self.sim.name(other)) };
        let peers: Vec<Peer> = others.map(peer).collect();
        self.command(at, |id| Command::Join { id, peers, ignore_old: false })
    }

    fn perform(&mut self, action: Action) -> Result<(), Violation> {
        self.trace(TraceEvent::Action(action));
        self.note_fault(action);
        let nodes = self.sim.node_count();
        match action {
            Action::Kill(at) => self.sim.kill(at),
            Action::PowerOff(at) => self.sim.power_off(at),
            // A node that is up is not started again, even if it is frozen.
            Action::Start(at) if self.sim.is_up(at) => {}
            Action::Start(at) => {
                self.sim.start(at).expect("settings that worked");
                self.check.check_node(&self.sim, at)?;
                if !self.sim.remembers_others(at) {
                    self.join(at)?;
                }
            }
            Action::Stall(at, how, time) => self.sim.stall_for(at, how, time),
            Action::Slow(at, time) => {
                self.sim.set_handling(at, time);
                self.plan(SLOW, Later::EndSlow(at));
            }
            Action::Pace(at, ppm) => self.sim.set_pace(at, ppm),
            // Only running nodes receive commands.
            Action::Leave(at)
            | Action::ForceLeave(at, ..)
            | Action::Tags(at)
            | Action::Event(at)
            | Action::Query(at)
                if self.sim.is_stalled(at) || !self.sim.is_up(at) => {}
            Action::Leave(at) => {
                self.command(at, |id| Command::Leave { id })?;
                self.plan(2 * Duration::from_secs(6) + LEFT_FOR, Later::End(at, self.sim.start_count(at)));
            }
            Action::ForceLeave(at, of, prune) => {
                let name = self.sim.name(of);
                self.command(at, |id| Command::ForceLeave { id, name, prune })?;
            }
            Action::Tags(at) => {
                let tags = [("n".to_owned(), self.serial().to_string())].into();
                self.command(at, |id| Command::SetTags { id, tags })?;
            }
            Action::Event(at) => {
                let (name, payload) = ("deploy".into(), self.serial().to_string().into_bytes());
                self.command(at, |id| Command::UserEvent { id, name, payload, coalesce: false })?;
            }
            Action::Query(at) => {
                let query = Query::new("who").with_acks();
                self.command(at, |id| Command::Query { id, query })?;
            }
            Action::Cut(from, to) => {
                self.sim.network.cuts.insert((from, to));
            }
            Action::Split(bits) => {
                self.sim.network.partitions = (0..nodes).map(|at| (at, bits >> (at % 32) & 1)).collect();
            }
            Action::Bad(at, loss_out, loss_in) => {
                self.sim.network.faults.insert(at, Fault { loss_out, loss_in, refuses_streams: false });
            }
            Action::Refuse(at) => {
                self.sim.network.faults.insert(at, Fault { refuses_streams: true, ..Fault::default() });
            }
            Action::Loss(loss) => self.sim.network.link.loss = loss,
            Action::Heal => self.heal_network(),
            Action::Attack(attack) => {
                let serial = self.serial();
                if let Some(forged) = attack.forge(&self.sim, serial) {
                    self.check.forged(attack.claim, &forged);
                    for at in (0..nodes).filter(|at| attack.to_all || *at == attack.to) {
                        self.inject(at, forged.stream, forged.from.clone(), &forged.bytes)?;
                    }
                }
            }
            Action::Replay(at, place) => {
                let [datagrams, streams] = self.sim.recorded().map(|recorded| {
                    let place = place as usize % recorded.len().max(1);
                    recorded[place..].iter().take(REPLAYED).cloned().collect::<Vec<_>>()
                });
                for Recorded { from, bytes } in datagrams {
                    self.inject(at, false, from, &bytes)?;
                }
                if let Some(Recorded { from, bytes }) = streams.into_iter().next() {
                    self.inject(at, true, from, &bytes)?;
                }
            }
            Action::Replace(at) => {
                let name: Name = format!("r{:04}", self.serial()).as_str().into();
                self.sim.kill(at);
                self.sim.wipe(at);
                self.check.replaced(at, name.clone());
                self.sim.start_with(at, |config| config.gossip.name = name).expect("settings that worked");
                self.check.check_node(&self.sim, at)?;
                self.join(at)?;
            }
        }
        Ok(())
    }

    /// Delivers a forged or repeated message to a node.
    fn inject(&mut self, at: NodeIndex, stream: bool, from: Address, bytes: &[u8]) -> Result<(), Violation> {
        if stream {
            self.sim.inject_stream(at, from, bytes);
        } else {
            self.sim.inject_datagram(at, from, bytes.to_vec());
        }
        self.check.check_node(&self.sim, at)
    }

    /// Notes since when nodes and network have no faults. Commands are not faults.
    fn note_fault(&mut self, action: Action) {
        let mut until = self.sim.now();
        match action {
            Action::Leave(_)
            | Action::ForceLeave(..)
            | Action::Tags(_)
            | Action::Event(_)
            | Action::Query(_) => return,
            Action::Stall(_, _, time) => until += time,
            Action::Slow(..) => until += SLOW,
            Action::Cut(..) | Action::Split(_) | Action::Bad(..) | Action::Refuse(_) | Action::Loss(_) => {
                self.network_is_healthy = false;
            }
            Action::Heal => self.network_is_healthy = true,
            _ => {}
        }
        self.faults_end = self.faults_end.max(until);
        self.check.calm_since = self.network_is_healthy.then_some(self.faults_end);
    }

    fn heal_network(&mut self) {
        self.sim.network.heal();
        self.sim.network.link.loss = 0.0;
    }

    /// A number that makes tags, payloads and names unique.
    fn serial(&mut self) -> u32 {
        self.serial += 1;
        self.serial
    }

    /// Ends all faults. The cluster must then recover, work like a new one, and stay at rest.
    fn rest(mut self, scenario: &Scenario) -> Result<Completed, Violation> {
        self.trace(TraceEvent::Rest);
        let nodes = self.sim.node_count();
        self.check.calm_since = Some(self.sim.now());
        self.heal_network();
        for at in 0..nodes {
            self.sim.resume(at);
            self.check.check_node(&self.sim, at)?;
            self.sim.set_handling(at, Duration::ZERO);
            self.sim.set_pace(at, 0);
        }
        // Nodes may have lost all contact. A restarted node knows no live member if it could reach none,
        // or if its snapshot file names only dead ones. Members that were unreachable for too long are
        // removed. Members that were force-left are not contacted again. In these cases, operators have
        // to join the nodes again.
        let forced = scenario.actions.iter().any(|(_, action)| matches!(action, Action::ForceLeave(..)));
        let restarted = (0..nodes).any(|at| self.sim.start_count(at) > 1);
        if scenario.forgetful || forced || restarted {
            for at in 0..nodes {
                if self.sim.is_live(at) {
                    self.join(at)?;
                }
            }
        }
        self.settle()?;
        self.exercise(scenario)?;
        self.settle()?;
        let before = self.sim.traffic().datagrams;
        self.idle(REST_TIME, 0)?;
        self.check.check_at_rest(&self.sim)?;
        let up = (0..nodes).filter(|at| self.sim.is_up(*at)).count();
        let rate =
            (self.sim.traffic().datagrams - before) as f64 / REST_TIME.as_secs_f64() / up.max(1) as f64;
        ensure!(rate <= REST_RATE_MAX, [], "each node sends {rate:.1} datagrams per second at rest");
        for node in (0..nodes).filter_map(|at| self.sim.node(at)) {
            let (name, gone) = (&node.config().gossip.name, node.gauges().failed + node.gauges().left);
            ensure!(!scenario.forgetful || gone == 0, [], "{name} still lists {gone} former members");
        }
        Ok(Completed { digest: self.sim.digest(), time: self.sim.elapsed(), steps: self.sim.traffic().steps })
    }

    /// Waits until all nodes agree.
    fn settle(&mut self) -> Result<(), Violation> {
        let began = self.sim.now();
        loop {
            self.run(self.sim.now() + SETTLE_STEP)?;
            let verdict = self.check.check_at_rest(&self.sim);
            if verdict.is_ok() || self.sim.now().since(began) >= SETTLE_LIMIT {
                return verdict;
            }
        }
    }

    /// Uses the recovered cluster. Whatever happened before, everything must work as in a new cluster,
    /// and within the time limits.
    fn exercise(&mut self, scenario: &Scenario) -> Result<(), Violation> {
        let live: Vec<NodeIndex> = (0..self.sim.node_count()).filter(|at| self.sim.is_live(*at)).collect();
        let &[_, _, ..] = &live[..] else { return Ok(()) };
        let pick = |skip: u64| live[(scenario.seed + skip) as usize % live.len()];
        let (first, second) = (pick(0), pick(1));
        let others = |of: NodeIndex| live.iter().copied().filter(move |at| *at != of);

        // Gossip misses a node occasionally, so there are several attempts.
        for attempt in 1.. {
            self.perform(Action::Tags(first))?;
            self.perform(Action::Event(first))?;
            self.perform(Action::Query(first))?;
            self.run(self.sim.now() + GOSSIP)?;
            match self.check.check_spread(&self.sim, first, &live) {
                Err(late) if attempt == ATTEMPTS => return Err(late),
                Err(_) => {}
                Ok(()) => break,
            }
        }

        // Send a false accusation while `first` and `second` can reach each other only through other nodes.
        let (claim, number) = (Claim::Suspect, Number { base: Base::Seen, offset: 0 });
        let (from, about) = (None, Some(second));
        self.perform(Action::Attack(Attack { to: first, to_all: false, from, about, claim, number }))?;
        if live.len() > 2 {
            self.perform(Action::Cut(first, second))?;
            self.perform(Action::Cut(second, first))?;
        }
        let failed = |sim: &Sim| sim.node(first).map_or(0, |node| node.gossip().stats().failed_probes);
        let before = failed(&self.sim);
        // A node that misses the refutation may believe the accusation.
        self.idle(ACCUSED, live.len() / 3)?;
        // One failed probe is allowed, because the network may delay an ack for too long.
        ensure!(
            live.len() <= 2 || failed(&self.sim) <= before + 1,
            [first, second],
            "{first} does not reach {second} with indirect probes"
        );
        self.perform(Action::Heal)?;

        self.perform(Action::Kill(second))?;
        let sees = |status| move |sim: &Sim, at: NodeIndex| sim.status(at, second) == status;
        self.wait(CRASH, "has not detected the crash", others(second), sees(Status::Failed))?;
        self.perform(Action::Start(second))?;
        ensure!(
            !scenario.files || self.sim.remembers_others(second),
            [second],
            "the snapshot file of {second} lists no other node"
        );
        self.wait(BACK, "does not list the restarted node as alive", others(second), sees(Status::Alive))?;
        let knows = |sim: &Sim, at: NodeIndex| sim.status(second, at) == Status::Alive;
        self.wait(BACK, "is not listed as alive by the restarted node", others(second), knows)?;

        self.perform(Action::Leave(first))?;
        // In some scenarios, members that left are removed within 2 minutes.
        let sees = |sim: &Sim, at: NodeIndex| matches!(sim.status(at, first), Status::Left | Status::None);
        self.wait(LEAVE, "has not learned of the leave", others(first), sees)
    }

    /// Waits until `so` returns true for all of these nodes. If the limit is reached, a rule is broken.
    fn wait(
        &mut self,
        limit: Duration,
        rule: &'static str,
        nodes: impl Iterator<Item = NodeIndex>,
        so: impl Fn(&Sim, NodeIndex) -> bool,
    ) -> Result<(), Violation> {
        let began = self.sim.now();
        for at in nodes {
            while !so(&self.sim, at) {
                let passed = self.sim.now().since(began);
                if passed >= limit {
                    let what = format!("{at} {rule} after {passed:?}");
                    return Err(Violation { rule, what, nodes: vec![at] });
                }
                self.run(self.sim.now() + Duration::from_secs(1))?;
            }
        }
        Ok(())
    }

    /// Runs for this time. At most `reports_max` nodes may report a change of a member.
    fn idle(&mut self, time: Duration, reports_max: usize) -> Result<(), Violation> {
        self.quiet = Some((reports_max, BTreeSet::new()));
        self.step_until(self.sim.now() + time)?;
        self.quiet = None;
        Ok(())
    }
}
