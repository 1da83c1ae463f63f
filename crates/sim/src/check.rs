//! The rules for a cluster. Some are checked after every event of the simulation. The others must hold at the
//! end, when there have been no faults for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serfdom_proto::serf::QueryReply::{Ack, Response};
use serfdom_proto::serf::{
    Cause, Command, Event, MemberEvent, MemberEventKind as Kind, NodeState, Status, Transition,
    TransitionKind,
};
use serfdom_proto::swim::{CommandId, Instant, Name, State};

use crate::hostile::{Claim, Counter, EVENT, Forged, MEMBER, QUERY};
use crate::network::NodeIndex;
use crate::sim::Sim;

/// Time in which all nodes should receive a refutation.
const REFUTATION_TIME: Duration = Duration::from_secs(3);

/// Time after a fault in which an inquiry may still confirm it, and its report may spread.
const VERDICT_TIME: Duration = Duration::from_secs(3);

/// A broken rule.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{what} (nodes {nodes:?})")]
pub struct Violation {
    /// The rule: the text of `what` without its values. A shrunk scenario must break the same rule.
    pub rule: &'static str,
    /// What was observed.
    pub what: String,
    /// The nodes whose traces help to find the cause.
    pub nodes: Vec<NodeIndex>,
}

pub(crate) type Verdict<T = ()> = Result<T, Violation>;

/// Checks a rule: returns a [`Violation`] with these nodes and this observation, unless the condition is true.
macro_rules! ensure {
    ($condition:expr, $nodes:expr, $what:literal) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::Violation { rule: $what, nodes: $nodes.to_vec(), what: format!($what) });
        }
    };
}
pub(crate) use ensure;

/// Checks the rules for one simulation.
#[derive(Debug, Default)]
pub(crate) struct Checker {
    members: BTreeMap<Name, MemberHistory>,
    processes: Vec<ProcessHistory>,
    /// How far commands, refutations and name conflicts may have advanced each Lamport clock.
    ticks: [u64; 3],
    /// The highest time that hostile messages claimed for each Lamport clock.
    claimed_clocks: [u64; 3],
    /// The Lamport time of each user event, real or forged, by payload. `None` until a node reports a real one.
    event_times: BTreeMap<Vec<u8>, Option<u64>>,
    /// The payloads of the real user events, oldest first.
    fired: Vec<Vec<u8>>,
    /// The replies to each query: the sender, and whether it is an acknowledgement.
    replies: BTreeMap<CommandId, BTreeSet<(Name, bool)>>,
    /// The time since which nodes and network have had no faults. `None` while there are faults.
    pub(crate) calm_since: Option<Instant>,
}

/// What has happened to the member with one name.
#[derive(Debug, Default)]
struct MemberHistory {
    /// `None` for an invented member and for a replaced node.
    node: Option<NodeIndex>,
    /// The highest incarnation that the member has announced, or that a hostile message has claimed.
    incarnation: u32,
    /// Whether a hostile message has claimed another address.
    moved: bool,
    /// Its last incarnation and state at each node. They stay after a removal: nodes keep the incarnation for a day.
    listed: BTreeMap<NodeIndex, (u32, State)>,
    /// Number of refutations by its process, the time of the last one, and the nodes that have declared it dead since.
    refutations: (u64, Instant, BTreeSet<NodeIndex>),
}

/// What a node has shown since it was last started.
#[derive(Debug, Default)]
struct ProcessHistory {
    clocks: [u64; 3],
    /// The part of [`Checker::ticks`] that comes from refutations and name conflicts of this process.
    ticks: [u64; 3],
    reported: BTreeMap<Name, Status>,
    events: BTreeSet<Vec<u8>>,
    pending: BTreeSet<CommandId>,
}

impl Checker {
    /// Registers a process that has just started. With a new name, it replaces the former node at this index.
    pub(crate) fn add_process(&mut self, sim: &Sim, at: NodeIndex) {
        self.processes.resize_with(sim.node_count(), ProcessHistory::default);
        self.processes[at] = ProcessHistory::default();
        for member in self.members.values_mut() {
            member.node.take_if(|node| *node == at);
            member.listed.remove(&at);
        }
        self.members.entry(sim.name(at)).or_default().node = Some(at);
    }

    /// Registers a process that continues from the resumption of its predecessor. Only its counters begin again.
    pub(crate) fn resume_process(&mut self, sim: &Sim, at: NodeIndex) {
        self.processes[at].ticks = [0; 3];
        self.processes[at].pending.clear();
        self.members.entry(sim.name(at)).or_default().refutations = Default::default();
    }

    /// Registers a hostile message before it is sent.
    pub(crate) fn add_forged(&mut self, claim: Claim, Forged { name, value, payload, .. }: &Forged) {
        let member = self.members.entry(name.clone()).or_default();
        member.moved |= matches!(claim, Claim::Elsewhere | Claim::Here);
        match claim.counter() {
            Counter::Incarnation => member.incarnation = member.incarnation.max(*value as u32),
            Counter::Sequence => {}
            Counter::Clock(clock) => {
                self.claimed_clocks[clock] = self.claimed_clocks[clock].max(*value);
                self.event_times.insert(payload.clone(), Some(*value));
            }
        }
    }

    /// Registers a command before it is sent to a node, and returns it. The payload of a user event must be unique.
    pub(crate) fn add_command(&mut self, at: NodeIndex, id: CommandId, command: Command) -> Command {
        self.processes[at].pending.insert(id);
        match &command {
            Command::UserEvent { payload, .. } => {
                self.ticks[EVENT] += 1;
                self.event_times.insert(payload.clone(), None);
                self.fired.push(payload.clone());
            }
            Command::Query { .. } => {
                self.ticks[QUERY] += 1;
                self.replies.insert(id, BTreeSet::new());
            }
            Command::Join { .. } | Command::Leave { .. } | Command::ForceLeave { .. } => {
                self.ticks[MEMBER] += 1;
            }
            _ => {}
        }
        command
    }

    /// Whether the name belongs to a current node, not to an invented member or a replaced node.
    pub(crate) fn is_node(&self, name: &Name) -> bool {
        self.members.get(name).is_some_and(|member| member.node.is_some())
    }

    /// Checks a node after it received an input.
    pub(crate) fn check_node(&mut self, sim: &Sim, at: NodeIndex) -> Verdict {
        let Some(node) = sim.node(at) else { return Ok(()) };
        let (gossip, own) = (node.gossip(), self.members.entry(sim.name(at)).or_default());
        own.incarnation = own.incarnation.max(gossip.local().incarnation);
        if gossip.stats().refuted != own.refutations.0 {
            // Without live peers, no node receives the refutation. The time zero exempts it from the rules.
            let time = if gossip.members().present() > 1 { sim.now() } else { Instant::ZERO };
            own.refutations = (gossip.stats().refuted, time, BTreeSet::new());
        }
        for member in gossip.members().iter() {
            let (name, now, state) = (&member.name, member.incarnation, member.state);
            let history = self.members.get_mut(name);
            ensure!(history.is_some(), [at], "{at} lists unknown {name}");
            let Some(history @ &mut MemberHistory { node: Some(of), .. }) = history else { continue };
            let most = history.incarnation;
            ensure!(now <= most, [at, of], "{at} has incarnation {now} of {of}, the maximum is {most}");
            let Some((before, was)) = history.listed.insert(at, (now, state)) else { continue };
            ensure!(now >= before, [at, of], "{at} had incarnation {before} of {of}, now {now}");
            let valid = !was.is_gone() || state.is_gone() || now > before || of == at;
            ensure!(valid, [at, of], "{at} changed {of} from {was:?} to {state:?}, incarnation {before}");
        }
        let (state, status) = (gossip.local().state, sim.status(at, at));
        let valid = node.state() != NodeState::Alive || (!state.is_gone() && status == Status::Alive);
        ensure!(valid, [at], "{at} lists itself as {state:?}, {status}");
        // The gossip layer queues at most one message per member.
        let (queued, known) = (gossip.queued(), gossip.members().iter().count());
        ensure!(queued <= known, [at], "{at} has {queued} messages queued for {known} members");
        // A name conflict makes a node send a query, which advances the query clock by 1. A refuted leave advances the
        // member clock by up to 2: the node adds 1 to the time of a leave from a push/pull, and its join is 1 later.
        let ticks = [0, node.stats().conflicts, 2 * node.stats().refuted];
        let (gauges, process) = (node.gauges(), &mut self.processes[at]);
        let clocks = [gauges.event_time, gauges.query_time, gauges.member_time];
        for (i, what) in ["event", "query", "member"].into_iter().enumerate() {
            self.ticks[i] += ticks[i] - process.ticks[i];
            let (time, before) = (clocks[i], process.clocks[i]);
            ensure!(time >= before, [at], "the {what} clock of {at}: {time} < {before}");
            let most = self.claimed_clocks[i].saturating_add(1 + self.ticks[i]);
            ensure!(time <= most, [at], "the {what} clock of {at} is at {time}, the maximum is {most}");
        }
        (process.clocks, process.ticks) = (clocks, ticks);
        Ok(())
    }

    /// Checks an event that a node reports.
    pub(crate) fn check_event(&mut self, sim: &Sim, at: NodeIndex, event: &Event) -> Verdict {
        let process = &mut self.processes[at];
        match event {
            Event::Member(MemberEvent { kind, members, .. }) => {
                members.iter().try_for_each(|member| self.check_change(sim, at, *kind, &member.name))?;
            }
            Event::User(event) => {
                let mut time = self.event_times.get_mut(&event.payload[..]);
                let valid = time.as_mut().is_some_and(|time| *time.get_or_insert(event.ltime) == event.ltime);
                ensure!(valid, [at], "{at} reports {event:?}, which was not sent, or with the time {time:?}");
                ensure!(process.events.insert(event.payload.to_vec()), [at], "{at} reports {event:?} again");
            }
            Event::Transition(transition) => self.check_verdict(sim, at, transition)?,
            Event::NameLost { ours, all } => {
                let moved = self.members[&sim.name(at)].moved;
                ensure!(moved, [at], "{at} shuts down: only {ours} of {all} votes confirm its name");
            }
            Event::Done { id, .. } => {
                ensure!(process.pending.remove(id), [at], "{at} completes {id:?}, which is not pending");
            }
            Event::QueryReply { id, answer: answer @ (Ack { from } | Response { from, .. }) } => {
                let reply = (from.clone(), matches!(answer, Ack { .. }));
                let is_new = self.replies.get_mut(id).is_some_and(|replies| replies.insert(reply));
                let valid = is_new && self.members.contains_key(from);
                ensure!(valid, [at], "{at} has an invalid answer to {id:?} from {from}");
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that no running member becomes unreachable in a cluster without faults.
    fn check_verdict(&self, sim: &Sim, at: NodeIndex, transition: &Transition) -> Verdict {
        let Transition { kind, member, condition, .. } = transition;
        let is_verdict =
            *kind == TransitionKind::State && condition.is_unreachable && condition.cause != Cause::Flapping;
        let is_calm = self.calm_since.is_some_and(|calm| calm + VERDICT_TIME <= sim.now());
        let Some(&MemberHistory { node: Some(of), moved: false, .. }) = self.members.get(&member.name) else {
            return Ok(());
        };

        ensure!(
            !(is_verdict && is_calm && sim.is_up(of)),
            [at, of],
            "{at} lists {of} as unreachable without a fault"
        );
        Ok(())
    }

    /// Checks that a member event follows from the previous one, and that a failure does not ignore a refutation.
    fn check_change(&mut self, sim: &Sim, at: NodeIndex, kind: Kind, name: &Name) -> Verdict {
        let status = self.processes[at].reported.entry(name.clone()).or_insert(Status::None);
        let next = match (kind, *status) {
            (Kind::Join, Status::None | Status::Left | Status::Failed) => Some(Status::Alive),
            (Kind::Leave, Status::Alive | Status::Failed) => Some(Status::Left),
            (Kind::Failed, Status::Alive) => Some(Status::Failed),
            (Kind::Update, Status::Alive) => Some(Status::Alive),
            (Kind::Reap, Status::Left | Status::Failed) => Some(Status::None),
            _ => None,
        };
        ensure!(next.is_some(), [at], "{at} reports {kind} of {name}, which was {status}");
        *status = next.unwrap_or(*status);

        // If a hostile message moved the member to another address, no node answers probes there.
        let member = self.members.get_mut(name).filter(|member| kind == Kind::Failed && !member.moved);
        let Some(member @ &mut MemberHistory { node: Some(of), .. }) = member else { return Ok(()) };
        let (count, when, ref mut accusers) = member.refutations;
        let refuted_in_calm = count > 0 && self.calm_since.is_some_and(|calm| calm <= when);
        // If `at` has the current incarnation, it received the refutation. Then it acts on a later accusation.
        let incarnation = |at| sim.gossip_member(at, of).map(|member| member.incarnation);
        if refuted_in_calm && sim.now().since(when) >= REFUTATION_TIME && incarnation(at) < incarnation(of) {
            accusers.insert(at);
            // One or two nodes may miss the refutation by chance.
            let are_few = accusers.len() <= 2 || accusers.len() * 2 < sim.nodes().count();
            ensure!(are_few, [at, of], "{accusers:?} declare {of} dead, which refuted that at {when:?}");
        }
        Ok(())
    }

    /// Checks that all live nodes received the last tags and the last event of a node, and answered its last query.
    pub(crate) fn check_spread(&self, sim: &Sim, from: NodeIndex, live: &[NodeIndex]) -> Verdict {
        let tags = sim.node(from).map(|node| node.config().announced_tags(node.tags()));
        for &at in live {
            let member = sim.node(at).and_then(|node| node.member(sim.name(from).as_bytes()));
            let listed = member.map(|member| member.tags());
            ensure!(listed == tags, [from, at], "{at} has not received the new tags of {from}");
            let received = self.fired.last().is_none_or(|event| self.processes[at].events.contains(event));
            ensure!(received, [from, at], "{at} has not received the event of {from}");
            let expected = BTreeSet::from([(sim.name(at), true), (sim.name(at), false)]);
            let replied = self.replies.values().last().is_none_or(|replies| replies.is_superset(&expected));
            ensure!(replied, [from, at], "{at} has not answered the query of {from}");
        }
        Ok(())
    }

    /// Checks the rules for a cluster that has had no faults for a while.
    pub(crate) fn check_at_rest(&self, sim: &Sim) -> Verdict {
        let (live, gone): (Vec<_>, Vec<_>) = (0..sim.node_count()).partition(|at| sim.is_live(*at));
        for (at, node) in live.iter().filter_map(|at| Some((*at, sim.node(*at)?))) {
            for &of in &live {
                let (status, member) = (sim.status(at, of), node.member(sim.name(of).as_bytes()));
                ensure!(status == Status::Alive, [at, of], "{at} lists {of} as {status}, but it is running");
                ensure!(!sim.is_unreachable(at, of), [at, of], "{at} still lists {of} as unreachable");
                let actual =
                    sim.node(of).map(|node| (node.config().announced_tags(node.tags()), sim.addr(of)));
                let is_current = member.map(|member| (member.tags(), member.addr.clone())) == actual;
                ensure!(is_current, [at, of], "{at} has outdated tags or an outdated address of {of}");
            }
            for &of in &gone {
                let status = sim.status(at, of);
                let valid = !matches!(status, Status::Alive | Status::Leaving);
                ensure!(valid, [at, of], "{at} lists {of} as {status}, but it is not running");
                for &other in live.iter().filter(|_| status == Status::Left) {
                    let agree = sim.status(other, of) != Status::Failed;
                    ensure!(agree, [at, other, of], "{at} lists {of} as left, {other} lists it as failed");
                }
            }
            let (gossip, gauges) = (node.gossip(), node.gauges());
            for (name, state) in gossip.members().iter().map(|member| (&member.name, member.state)) {
                let valid = state.is_gone() || self.is_node(name);
                ensure!(valid, [at], "{at} lists {name} as {state:?}, which does not exist");
                ensure!(state != State::Suspect, [at], "{at} still suspects {name}");
            }
            let queued = gauges.intent_queue + gauges.event_queue + gauges.query_queue + gossip.queued();
            // The health score recovers only with successful probes, which need a live peer.
            let is_idle = (gauges.health_score == 0 && queued == 0) || gossip.members().present() <= 1;
            ensure!(
                is_idle,
                [at],
                "{at} has {queued} messages queued, or a health score above 0: {gauges:?}"
            );
            // Nodes that were stopped may have missed events.
            for payload in self.fired.iter().filter(|_| sim.start_count(at) == 1) {
                let reported = |at: &NodeIndex| self.processes[*at].events.contains(payload);
                let Some(other) = live.iter().copied().find(reported) else { continue };
                // A hostile message may have advanced the node's clock so far that it drops the event as too old.
                let oldest = gauges.event_time.saturating_sub(node.config().event_buffer as u64);
                let valid = reported(&at) || self.event_times[payload].is_some_and(|time| time < oldest);
                let payload = payload.escape_ascii();
                ensure!(valid, [other, at], "{other} reported event {payload}, {at} did not");
            }
        }
        for (at, ProcessHistory { pending, .. }) in self.processes.iter().enumerate() {
            ensure!(pending.is_empty() || !sim.is_up(at), [at], "{at} has not completed {pending:?}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serfdom_proto::serf::Outcome;

    use super::*;
    use crate::Link;

    const SECOND: Duration = Duration::from_secs(1);

    fn cluster(nodes: usize) -> (Sim, Checker) {
        let sim = Sim::converged(1, nodes, &Sim::lan(0), Link::lan()).unwrap();
        let mut check = Checker::default();
        (0..nodes).for_each(|at| check.add_process(&sim, at));
        // The nodes were introduced without messages, so the checker has not seen their first incarnations.
        for node in sim.nodes().map(|node| node.gossip().local()) {
            check.members.get_mut(&node.name).unwrap().incarnation = node.incarnation;
        }
        (sim, check)
    }

    fn check_nodes(sim: &Sim, check: &mut Checker) -> Verdict {
        (0..sim.node_count()).try_for_each(|at| check.check_node(sim, at))
    }

    fn fire(id: CommandId) -> Command {
        Command::UserEvent { id, name: "deploy".into(), payload: vec![1], coalesce: false }
    }

    #[track_caller]
    fn assert_broken(verdict: Verdict, text: &str) {
        let violation = verdict.expect_err(text);
        assert!(violation.what.contains(text), "{violation}");
    }

    #[test]
    fn unregistered_event_breaks_the_rules_for_events_and_clocks() {
        let (mut sim, mut check) = cluster(3);
        check_nodes(&sim, &mut check).unwrap();
        sim.command(0, fire);
        assert_broken(check.check_node(&sim, 0), "the event clock of 0 is at 2, the maximum is 1");
        let events: Vec<_> = std::iter::from_fn(|| sim.take_event()).collect();
        let mut verdicts = events.iter().map(|(at, event)| check.check_event(&sim, *at, event));
        assert!(verdicts.any(|verdict| verdict.is_err_and(|broken| broken.what.contains("was not sent"))));
    }

    #[test]
    fn events_and_completions_must_be_reported_once() {
        let (mut sim, mut check) = cluster(3);
        let id = sim.command(0, |id| check.add_command(0, id, fire(id)));
        assert_broken(check.check_spread(&sim, 0, &[1]), "1 has not received the event of 0");
        let until = sim.now() + 10 * SECOND;
        while let Some((at, event)) = sim.advance(until) {
            if let Event::User(_) = event {
                check.check_event(&sim, at, &event).unwrap();
                assert_broken(check.check_event(&sim, at, &event), "again");
            }
        }
        assert_broken(check.check_at_rest(&sim), "0 has not completed");
        let done = Event::Done { id, outcome: Outcome::Ok };
        assert_broken(check.check_event(&sim, 1, &done), "not pending");
        check.check_event(&sim, 0, &done).unwrap();
        assert_broken(check.check_event(&sim, 0, &done), "not pending");
        check.check_at_rest(&sim).unwrap();
        check.processes[2].events.clear();
        assert_broken(check.check_at_rest(&sim), "2 did not");
    }

    #[test]
    fn incarnation_must_not_decrease_or_exceed_the_announced_one() {
        let (mut sim, mut check) = cluster(2);
        check_nodes(&sim, &mut check).unwrap();
        sim.command(1, |id| Command::SetTags { id, tags: [("a".to_owned(), "b".to_owned())].into() });
        sim.run(SECOND);
        assert_broken(check.check_node(&sim, 0), "the maximum is");
        check.check_node(&sim, 1).unwrap();
        check.check_node(&sim, 0).unwrap();
        check.members.get_mut(&sim.name(1)).unwrap().listed.insert(0, (9, State::Alive));
        assert_broken(check.check_node(&sim, 0), "0 had incarnation 9 of 1");
    }

    #[test]
    fn undetected_crash_breaks_the_rules_at_rest() {
        let (mut sim, check) = cluster(3);
        sim.kill(2);
        assert_broken(check.check_at_rest(&sim), "0 lists 2 as alive, but it is not running");
    }

    #[test]
    fn failure_must_follow_a_join_and_respect_a_refutation() {
        let (mut sim, mut check) = cluster(5);
        let name = sim.name(4);
        assert_broken(check.check_change(&sim, 0, Kind::Failed, &name), "0 reports member-failed of n0004");
        // Node 4 raises its incarnation, as in a refutation, but no other node receives that.
        sim.network.partitions.insert(4, 1);
        sim.command(4, |id| Command::SetTags { id, tags: [("a".to_owned(), "b".to_owned())].into() });
        check.calm_since = Some(sim.now());
        check.members.get_mut(&name).unwrap().refutations = (1, sim.now(), BTreeSet::new());
        sim.run(REFUTATION_TIME);
        let mut fail = |at| {
            check.check_change(&sim, at, Kind::Join, &name)?;
            check.check_change(&sim, at, Kind::Failed, &name)
        };
        assert_eq!((fail(0), fail(1)), (Ok(()), Ok(())));
        assert_broken(fail(2), "{0, 1, 2} declare 4 dead");
    }
}
