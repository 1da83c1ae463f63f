//! Commands that take more than one step. Each step is a task: a command to the gossip layer, or a broadcast.

use crate::prelude::*;
use crate::serf::{Failure, Node, NodeState, Outcome, QueueKind, Tags, tags};
use crate::swim::{self, Address, CommandId, ExchangeError, Instant, Name, Origin, Peer, Severity, Topic};

/// Most joins that wait for the running one. Without a limit, a program that repeats joins to unreachable
/// addresses would keep this node busy for hours after the program has given up.
const JOINS_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct JoinRequest {
    pub(crate) id: CommandId,
    pub(crate) peers: Vec<Peer>,
    pub(crate) ignore_old: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Task {
    Join(CommandId),
    /// A call to a failed or missing member.
    Reconnect,
    /// A ping to a member that this node has lost recently.
    Recall,
    /// A call to a member of the snapshot.
    Rejoin,
    /// A push/pull for the first full state.
    Fetch,
    /// A ping to the node that has won the vote on this node's name.
    PingWinner,
    LeaveIntent,
    /// The leave message of this node in the gossip layer.
    GossipLeave,
    ForceLeave(CommandId),
    SetTags(CommandId),
    Ping(CommandId),
}

#[derive(Debug, Default)]
pub(crate) struct Tasks {
    /// Each with a timeout if it waits for a broadcast. The ids are separate from those that the caller chooses.
    running: BTreeMap<CommandId, (Task, Option<Instant>)>,
    last_id: u64,
    /// Joins that wait until the running one ends.
    joins: VecDeque<JoinRequest>,
    /// Leave commands that are completed when this node has left.
    leaves: Vec<CommandId>,
    /// When the propagation delay of the leave is over.
    leave_at: Option<Instant>,
}

impl Node {
    pub(crate) fn join(&mut self, request: JoinRequest) {
        match self.serf.join_ignores_old {
            Some(_) if self.tasks.joins.len() < JOINS_MAX => self.tasks.joins.push_back(request),
            Some(_) => self.fail(request.id, Failure::TooManyJoins),
            None if self.state() != NodeState::Alive => self.fail(request.id, Failure::CannotJoin),
            None => {
                self.serf.join_ignores_old = Some(request.ignore_old);
                self.gossip_join(Task::Join(request.id), request.peers);
            }
        }
    }

    pub(crate) fn gossip_join(&mut self, task: Task, peers: Vec<Peer>) {
        self.gossip_command(task, |id| swim::Command::Join { id, peers });
    }

    /// Leaves in three steps. The leave intent comes first, so that other members do not treat this node as failed. The
    /// gossip layer's leave message follows. Then this node still answers peers for `leave_propagate_delay`.
    pub(crate) fn leave(&mut self, id: CommandId) {
        match self.state() {
            NodeState::Left => self.done(id, Outcome::Ok),
            NodeState::Shutdown => self.fail(id, Failure::CannotLeave),
            NodeState::Leaving => self.tasks.leaves.push(id),
            NodeState::Alive => {
                self.tasks.leaves.push(id);
                self.serf.state = NodeState::Leaving;
                self.rejoin = None;
                self.serf.record_member_clock();
                self.serf.recorder.leave();
                let me = self.name().clone();
                let message = self.serf.declare_leave(me.as_bytes(), false);
                if !self.serf.has_alive_peers() || !self.broadcast(&message, Task::LeaveIntent) {
                    self.gossip_leave();
                }
            }
        }
    }

    fn gossip_leave(&mut self) {
        let timeout = self.serf.config.broadcast_timeout;
        self.gossip_command(Task::GossipLeave, |id| swim::Command::Leave { id, timeout });
    }

    /// Completes the leave when its propagation delay is over. The operator may switch the machine off then. So
    /// the snapshot must be on disk before, but this node waits for it only up to a timeout.
    pub(crate) fn end_leave(&mut self) {
        let Some(at) = self.tasks.leave_at.filter(|at| *at <= self.serf.now) else { return };
        if self.serf.recorder.is_leaving() {
            if self.serf.now < at + self.serf.config.broadcast_timeout {
                return;
            }
            self.serf.log(Severity::Warn, format_args!("timeout while recording the leave in the snapshot"));
        }
        self.tasks.leave_at = None;
        self.serf.state = NodeState::Left;
        // A caller may stop reading events once the leave is complete, so report coalesced events first.
        self.serf.outbox.flush();
        for id in mem::take(&mut self.tasks.leaves) {
            self.done(id, Outcome::Ok);
        }
    }

    /// The next time to call [`Node::end_leave`] or [`Node::end_due_broadcasts`].
    pub(crate) fn tasks_due(&self) -> Option<Instant> {
        let (now, timeout) = (self.serf.now, self.serf.config.broadcast_timeout);
        let leave = self.tasks.leave_at.map(|at| if at <= now { at + timeout } else { at });
        self.tasks.running.values().filter_map(|(_, timeout)| *timeout).chain(leave).min()
    }

    pub(crate) fn force_leave(&mut self, id: CommandId, name: &Name, prune: bool) {
        // The member itself is a recipient: if it is alive, it refutes the leave.
        let has_recipients =
            self.serf.has_alive_peers() || (name != self.name() && self.serf.is_present(name.as_bytes()));
        let message = self.serf.declare_leave(name.as_bytes(), prune);
        if !has_recipients {
            self.done(id, Outcome::Ok);
        } else if !self.broadcast(&message, Task::ForceLeave(id)) {
            self.fail(id, Failure::NameTooLong(name.as_bytes().len()));
        }
    }

    pub(crate) fn set_tags(&mut self, id: CommandId, tags: Tags) {
        let meta = match tags::encode(self.serf.config.protocol_version, &tags) {
            Ok(meta) => meta,
            Err(too_long) => return self.fail(id, too_long.into()),
        };
        let (new, timeout) = (meta.clone(), self.serf.config.broadcast_timeout);
        self.gossip_command(Task::SetTags(id), |id| swim::Command::UpdateMeta { id, meta: new, timeout });
        // The gossip layer rejects new tags if the local policy does, or if this node has left.
        if *self.gossip.local().meta == *meta {
            self.serf.config.tags = tags;
        }
    }

    pub(crate) fn ping(&mut self, id: CommandId, peer: Peer) {
        self.gossip_command(Task::Ping(id), |id| swim::Command::Ping { id, peer });
    }

    pub(crate) fn shutdown(&mut self, id: CommandId) {
        if self.state() < NodeState::Left {
            self.serf.log(Severity::Warn, format_args!("Shutdown without a Leave"));
        }
        self.stop();
        self.done(id, Outcome::Ok);
    }

    /// Ignores all further input, and fails all commands that still wait.
    pub(crate) fn stop(&mut self) {
        self.serf.state = NodeState::Shutdown;
        self.serf.join_ignores_old = None;
        self.serf.finish();
        self.serf.close_queries();
        for (task, _) in mem::take(&mut self.tasks.running).into_values() {
            if let Task::Join(id) | Task::ForceLeave(id) | Task::SetTags(id) | Task::Ping(id) = task {
                self.fail(id, Failure::Shutdown);
            }
        }
        let joins = mem::take(&mut self.tasks.joins).into_iter().map(|join| join.id);
        for id in joins.chain(mem::take(&mut self.tasks.leaves)) {
            self.fail(id, Failure::Shutdown);
        }
    }

    pub(crate) fn add_task(&mut self, task: Task, timeout: Option<Instant>) -> CommandId {
        self.tasks.last_id += 1;
        self.tasks.running.insert(CommandId(self.tasks.last_id), (task, timeout));
        CommandId(self.tasks.last_id)
    }

    /// Starts a task with a command to the gossip layer.
    fn gossip_command(&mut self, task: Task, command: impl FnOnce(CommandId) -> swim::Command) {
        let id = self.add_task(task, None);
        self.gossip.handle(self.serf.now, swim::Input::Command(command(id)), &mut self.serf);
    }

    /// Starts a task with the broadcast of an intent. Returns false if the intent does not fit in a datagram.
    fn broadcast(&mut self, message: &[u8], task: Task) -> bool {
        if message.len() > self.serf.queues.room {
            return false;
        }
        let id = self.add_task(task, Some(self.serf.now + self.serf.config.broadcast_timeout));
        let dropped = self.serf.queues.push(QueueKind::OwnIntent, message, None, Origin::UNKNOWN, Some(id));
        self.serf.count_dropped(QueueKind::OwnIntent, dropped);
        true
    }

    pub(crate) fn end_due_broadcasts(&mut self) {
        let now = self.serf.now;
        let is_due = |timeout: Option<Instant>| timeout.is_some_and(|at| at <= now);
        while let Some((&id, _)) = self.tasks.running.iter().find(|(_, (_, timeout))| is_due(*timeout)) {
            self.broadcast_ended(id, false);
        }
    }

    /// Handles a broadcast that was sent often enough or dropped, or that timed out.
    pub(crate) fn broadcast_ended(&mut self, id: CommandId, in_time: bool) {
        match self.tasks.running.remove(&id) {
            Some((Task::ForceLeave(id), _)) if in_time => self.done(id, Outcome::Ok),
            Some((Task::ForceLeave(id), _)) => self.fail(id, Failure::ForceLeaveTimeout),
            Some((Task::LeaveIntent, _)) => {
                if !in_time {
                    self.serf.log(Severity::Warn, format_args!("timeout while waiting for graceful leave"));
                }
                self.gossip_leave();
            }
            _ => {}
        }
    }

    pub(crate) fn gossip_command_ended(&mut self, id: CommandId, outcome: swim::Outcome) {
        use swim::Outcome::{Failed, Joined, Pong};
        let Some((task, _)) = self.tasks.running.remove(&id) else { return };
        match (task, outcome) {
            (Task::Join(id), Joined { contacted, failed }) => self.join_ended(id, contacted, failed),
            (Task::Rejoin, Joined { contacted, .. }) => self.rejoin_call_ended(!contacted.is_empty()),
            (Task::Reconnect, Joined { failed, .. }) => self.reconnect_failed(&failed),
            (Task::Recall, outcome) => self.recall_ping_ended(id, matches!(outcome, Pong(_))),
            (Task::PingWinner, outcome) => self.serf.winner_pinged(matches!(outcome, Pong(_))),
            (Task::GossipLeave, outcome) => {
                if let Failed(err) = outcome {
                    let text = format_args!("timeout waiting for leave broadcast: {err}");
                    self.serf.notice(Severity::Warn, Topic::Membership, text);
                }
                self.tasks.leave_at = Some(self.serf.now + self.serf.config.leave_propagate_delay);
            }
            (Task::SetTags(id), Failed(swim::Failure::Timeout)) => self.fail(id, Failure::TagsTimeout),
            (Task::Ping(id), Pong(time)) => self.done(id, Outcome::Pong(time)),
            (Task::SetTags(id) | Task::Ping(id), Failed(err)) => self.fail(id, Failure::Gossip(err)),
            (Task::SetTags(id), _) => self.done(id, Outcome::Ok),
            _ => {}
        }
    }

    fn join_ended(&mut self, id: CommandId, contacted: Vec<Address>, failed: Vec<(Address, ExchangeError)>) {
        self.serf.join_ignores_old = None;
        self.serf.has_joined |= !contacted.is_empty();
        // A join intent would cancel a leave that has begun in the meantime.
        if !contacted.is_empty() && self.state() == NodeState::Alive {
            self.serf.announce_join();
        }
        self.done(id, Outcome::Joined { contacted, failed });
        while self.serf.join_ignores_old.is_none()
            && let Some(next) = self.tasks.joins.pop_front()
        {
            self.join(next);
        }
    }
}
