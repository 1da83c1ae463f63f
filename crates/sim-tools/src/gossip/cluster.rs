//! The nodes of the gossip scenario, their faults, and the rules that hold after each event.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{array, fmt};

use serfdom_proto::serf::{Command, Config, Event, MemberEventKind, Query};
use serfdom_proto::swim::{Instant, Name, Notice, Peer, Rng, Severity, Suppressed, Topic};
use serfdom_sim::{NodeIndex, Sim, Stall, TraceEvent, Tracer, Violation, random};

use crate::join_list::JoinList;

const AT_MOST_ONCE: &str = "a machine runs an event or a query at most once";
const NO_FALSE_FAILURE: &str = "no running member fails";

/// How often the conditions of a wait are checked.
const POLL: Duration = Duration::from_millis(50);
/// A version of the Serf protocol without the mark, so that peers take the node for HashiCorp's agent.
const UNMARKED_VERSION: u8 = 2;

pub(super) type Verdict = Result<(), Violation>;

/// A CPU quota: each node runs for a part of every period.
#[derive(Debug, Clone, Copy)]
pub(super) struct Quota {
    pub(super) running: Duration,
    pub(super) period: Duration,
    /// Whether all nodes run at the same moments, as in one cgroup.
    pub(super) is_shared: bool,
}

pub(super) struct Cluster<'a> {
    pub(super) sim: Sim,
    pub(super) rng: Rng,
    pub(super) allows_false_failures: bool,
    quota: Option<Quota>,
    /// When each throttled node has used up its share next.
    turn_ends: BTreeSet<(Instant, NodeIndex)>,
    /// The members that this step has stopped. Peers may report them as failed.
    victims: BTreeSet<Name>,
    /// The smaller side of a partition, which may report anyone as failed.
    cut_off: BTreeSet<NodeIndex>,
    hung: BTreeSet<NodeIndex>,
    join_lists: BTreeMap<NodeIndex, JoinList>,
    /// The nodes that are gone for good.
    retired: BTreeSet<NodeIndex>,
    /// The events and queries that each machine has run, in all of its processes.
    reported: BTreeSet<(NodeIndex, Name)>,
    serial: u32,
    tracer: Tracer<'a>,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(seed: u64, tracer: Tracer<'a>) -> Self {
        Self {
            sim: Sim::new(seed),
            rng: random(seed, 0x676f_7373, 0),
            allows_false_failures: false,
            quota: None,
            turn_ends: BTreeSet::new(),
            victims: BTreeSet::new(),
            cut_off: BTreeSet::new(),
            hung: BTreeSet::new(),
            join_lists: BTreeMap::new(),
            retired: BTreeSet::new(),
            reported: BTreeSet::new(),
            serial: 0,
            tracer,
        }
    }

    /// The nodes that belong to the cluster, also those that are down.
    pub(super) fn members(&self) -> Vec<NodeIndex> {
        (0..self.sim.node_count()).filter(|at| !self.retired.contains(at)).collect()
    }

    /// The members that are neither down nor stalled. A quota does not count as a stall.
    pub(super) fn running(&self) -> Vec<NodeIndex> {
        let is_running = |at: &NodeIndex| match self.quota {
            Some(_) => self.sim.is_up(*at) && !self.hung.contains(at),
            None => self.sim.is_responsive(*at),
        };
        self.members().into_iter().filter(is_running).collect()
    }

    pub(super) fn shuffled_members(&mut self) -> Vec<NodeIndex> {
        let mut members = self.members();
        self.rng.shuffle(&mut members);
        members
    }

    /// Different random members.
    pub(super) fn pick<const N: usize>(&mut self) -> [NodeIndex; N] {
        let members = self.shuffled_members();
        array::from_fn(|index| members[index])
    }

    pub(super) fn has_reported(&self, at: NodeIndex, message: &Name) -> bool {
        self.reported.contains(&(at, message.clone()))
    }

    pub(super) fn note(&mut self, text: fmt::Arguments<'_>) {
        let notice = Event::Notice(Notice::new(Severity::Info, Topic::Serf, text, Suppressed::default()));
        for at in self.members() {
            (self.tracer)(self.sim.now(), TraceEvent::Event(at, &notice));
        }
    }

    // Actions

    /// Starts a new node. Its name is random, because the names decide who sends to whom.
    pub(super) fn add(&mut self) -> NodeIndex {
        let at = self.sim.node_count();
        let mut config = Config { awaits_join: at > 0, ..Sim::lan(at) };
        config.gossip.name = format!("n{at}-{:x}", self.rng.next_u32()).as_str().into();
        self.sim.add(config).expect("the LAN profile is valid")
    }

    /// Joins by address, as an agent does. With a name, the node would send its state only after the seed has answered a ping.
    pub(super) fn join(&mut self, at: NodeIndex, seed: NodeIndex) {
        if at != seed {
            let peers = vec![Peer { addr: self.sim.addr(seed), name: None }];
            self.sim.command(at, |id| Command::Join { id, peers, ignore_old: true });
        }
    }

    /// Lets a name resolve to these seeds. Each running member has that name in its `retry_join`.
    pub(super) fn publish_seeds(&mut self, seeds: &[NodeIndex]) {
        self.note(format_args!("the seeds are {seeds:?}"));
        for at in self.running() {
            let list =
                self.join_lists.entry(at).or_insert_with(|| JoinList::follow(&mut self.sim, at, seeds));
            list.resolve_to(&self.sim, seeds);
        }
    }

    /// Starts a node again, without a snapshot.
    pub(super) fn restart(&mut self, at: NodeIndex, seed: Option<NodeIndex>) {
        self.restart_with(at, seed, Sim::lan(at));
    }

    /// Like HashiCorp's agent, the new process has no mark, and runs each query that reaches it.
    pub(super) fn restart_as_other_program(&mut self, at: NodeIndex, seed: NodeIndex) {
        let other = Config { protocol_version: UNMARKED_VERSION, replay_events: true, ..Sim::lan(at) };
        self.restart_with(at, Some(seed), other);
    }

    fn restart_with(&mut self, at: NodeIndex, seed: Option<NodeIndex>, program: Config) {
        self.note(format_args!(
            "{at} restarts with version {}, and joins {seed:?}",
            program.protocol_version
        ));
        self.victims.insert(self.sim.name(at));
        let change = |config: &mut Config| {
            config.protocol_version = program.protocol_version;
            config.replay_events = program.replay_events;
            config.awaits_join = seed.is_some();
        };
        self.sim.start_with(at, change).expect("the LAN profile is valid");
        self.join(at, seed.unwrap_or(at));
    }

    fn is_other_program(&self, at: NodeIndex) -> bool {
        self.sim.node(at).is_some_and(|node| node.config().protocol_version == UNMARKED_VERSION)
    }

    /// Sends an event and a query, and returns their names.
    pub(super) fn send_messages(&mut self, origin: NodeIndex) -> [Name; 2] {
        self.serial += 1;
        let [event, query] = ["event", "query"].map(|kind| format!("{kind}-{}", self.serial));

        let name = Name::from(event.as_str());
        self.sim.command(origin, |id| Command::UserEvent { id, name, payload: Vec::new(), coalesce: false });
        self.sim.command(origin, |id| Command::Query { id, query: Query::new(query.as_str()) });
        [event.as_str().into(), query.as_str().into()]
    }

    pub(super) fn change_tags(&mut self, at: NodeIndex) {
        self.serial += 1;
        let tags = [("serial".to_owned(), self.serial.to_string())].into();
        self.sim.command(at, |id| Command::SetTags { id, tags });
    }

    /// Stops a process while its host still accepts connections.
    pub(super) fn hang(&mut self, at: NodeIndex) {
        self.note(format_args!("{at} hangs"));
        self.victims.insert(self.sim.name(at));
        self.hung.insert(at);
        self.sim.stall(at, Stall::Frozen);
    }

    pub(super) fn power_off(&mut self, at: NodeIndex) {
        self.note(format_args!("{at} loses power"));
        self.victims.insert(self.sim.name(at));
        self.sim.power_off(at);
    }

    pub(super) fn cut_off(&mut self, at: NodeIndex) {
        self.note(format_args!("{at} is on the smaller side of a partition"));
        self.victims.insert(self.sim.name(at));
        self.cut_off.insert(at);
        self.sim.network.partitions.insert(at, 1);
    }

    pub(super) fn retire(&mut self, at: NodeIndex) {
        self.retired.insert(at);
        self.sim.kill(at);
    }

    pub(super) fn throttle(&mut self, quota: Quota) {
        self.note(format_args!("all nodes get {quota:?}"));
        self.quota = Some(quota);
        for at in self.members() {
            let phase = if quota.is_shared { Duration::ZERO } else { self.rng.duration(quota.period) };
            self.turn_ends.insert((self.sim.now() + phase, at));
        }
    }

    pub(super) fn end_faults(&mut self) {
        self.note(format_args!("all faults end"));
        self.quota = None;
        self.turn_ends.clear();
        self.hung.clear();
        self.sim.network.heal();
        self.sim.network.pair_link = None;
        self.members().into_iter().for_each(|at| self.sim.resume(at));
    }

    /// From now on, a report of a failure of an earlier victim is false too.
    pub(super) fn forget_victims(&mut self) {
        self.victims.clear();
        self.cut_off.clear();
    }

    // Time

    pub(super) fn run(&mut self, time: Duration) -> Verdict {
        let end = self.sim.now() + time;
        while let Some(quota) = self.quota
            && let Some(&(due, at)) = self.turn_ends.first().filter(|(due, _)| *due <= end)
        {
            self.run_until(due)?;
            self.turn_ends.pop_first();
            if !self.hung.contains(&at) {
                self.sim.stall_for(at, Stall::Frozen, quota.period - quota.running);
                // With exact periods, a node's timers would hit the same moment of each one, and might never be late.
                self.turn_ends.insert((due + quota.period.mul_f64(1.013), at));
            }
        }
        self.run_until(end)
    }

    /// Runs for a random time.
    pub(super) fn run_up_to(&mut self, longest: Duration) -> Verdict {
        let time = self.rng.duration(longest);
        self.run(time)
    }

    /// Waits until the view of each other running node on the member `of` fulfils a condition.
    pub(super) fn await_all(
        &mut self,
        rule: &'static str,
        of: NodeIndex,
        deadline: Instant,
        holds: impl Fn(&Sim, NodeIndex, NodeIndex) -> bool,
    ) -> Verdict {
        while let Some(at) = self.running().into_iter().find(|at| *at != of && !holds(&self.sim, *at, of)) {
            if self.sim.now() >= deadline {
                let what = format!("{rule}: {at} lists {of} as {}", self.sim.status(at, of));
                return Err(Violation { rule, what, nodes: vec![at, of] });
            }
            self.run(POLL)?;
        }
        Ok(())
    }

    fn run_until(&mut self, end: Instant) -> Verdict {
        while let Some((at, event)) = self.sim.advance(end) {
            (self.tracer)(self.sim.now(), TraceEvent::Event(at, &event));
            if let Some(list) = self.join_lists.get_mut(&at) {
                list.handle(&mut self.sim, &event);
            }
            self.check(at, event)?;
        }
        Ok(())
    }

    fn check(&mut self, at: NodeIndex, event: Event) -> Verdict {
        let broken = |rule, what| Err(Violation { rule, what, nodes: vec![at] });
        let is_excused = self.allows_false_failures || self.cut_off.contains(&at);
        let message = match event {
            // The other program asks for old events.
            Event::User(event) if !self.is_other_program(at) => event.name,
            Event::Query(query) => query.name,
            Event::Member(event) if event.kind == MemberEventKind::Failed && !is_excused => {
                return match event.members.iter().find(|member| !self.victims.contains(&member.name)) {
                    Some(member) => broken(NO_FALSE_FAILURE, format!("{at} lists {} as failed", member.name)),
                    None => Ok(()),
                };
            }
            _ => return Ok(()),
        };

        if self.reported.insert((at, message.clone())) {
            Ok(())
        } else {
            broken(AT_MOST_ONCE, format!("{at} runs {message} again"))
        }
    }
}
