//! Work that takes more than one step. Each step is a task: a command to the gossip layer, or a broadcast.

pub(super) mod leave;

use alloc::collections::BTreeMap;
use core::mem;

use crate::serf::command::Failure;
use crate::serf::context::Context;
use crate::serf::joins::Joiner;
use crate::serf::output::streams::OpenStream;
use crate::swim::{Callee, CommandId, Instant};

/// The purpose of a task. An id is that of the caller's command.
#[derive(Debug)]
pub(crate) enum Task {
    Join(Joiner),
    /// A push/pull with a failed or missing member.
    Reconnect,
    /// A ping to a lost member or a seed.
    PingContact(Callee),
    /// A push/pull with a member of the snapshot.
    Rejoin,
    /// A push/pull for the first full state.
    Fetch,
    /// A ping to the node that has won the vote on this node's name.
    PingWinner,
    /// A ping to the member with the name that this node had before.
    PingFormerName,
    /// The broadcast of this node's leave intent.
    LeaveIntent,
    /// The leave message of this node in the gossip layer.
    GossipLeave,
    ForceLeave(CommandId),
    SetTags(CommandId),
    Ping(CommandId),
    /// A message on a stream of its own.
    Stream(OpenStream),
}

#[derive(Debug)]
struct RunningTask {
    task: Task,
    /// Only a broadcast has one. The gossip layer ends its commands itself.
    timeout: Option<Instant>,
}

/// The running tasks. Their ids are separate from those that the caller chooses.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    running: BTreeMap<CommandId, RunningTask>,
    last_id: u64,
}

impl Tasks {
    pub(crate) fn insert(&mut self, task: Task, timeout: Option<Instant>) -> CommandId {
        self.last_id += 1;
        let id = CommandId(self.last_id);
        self.running.insert(id, RunningTask { task, timeout });
        id
    }

    /// None if the task has ended before.
    pub(crate) fn remove(&mut self, id: CommandId) -> Option<Task> {
        self.running.remove(&id).map(|running| running.task)
    }

    /// The task of a join command that is running.
    pub(crate) fn of_join(&self, command: CommandId) -> Option<CommandId> {
        let is_its = |task: &Task| matches!(task, Task::Join(Joiner::Command(id)) if *id == command);
        self.running.iter().find(|(_, running)| is_its(&running.task)).map(|(id, _)| *id)
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.running.values().filter_map(|running| running.timeout).min()
    }

    /// Removes the oldest task whose timeout has expired.
    pub(crate) fn remove_expired(&mut self, cx: &Context) -> Option<Task> {
        let (&id, _) = self.running.iter().find(|(_, running)| cx.is_due(running.timeout))?;
        self.remove(id)
    }

    /// Removes all tasks, and fails the commands that wait for them.
    pub(crate) fn cancel(&mut self, cx: &mut Context) {
        for running in mem::take(&mut self.running).into_values() {
            if let Task::Join(Joiner::Command(id))
            | Task::ForceLeave(id)
            | Task::SetTags(id)
            | Task::Ping(id) = running.task
            {
                cx.fail(id, Failure::Shutdown);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::serf::command::Outcome;
    use crate::serf::tests::{context, take_outcomes};

    #[test]
    fn task_ends_once_at_its_timeout() {
        let cx = &mut context();
        let mut tasks = Tasks::default();
        let timeout = cx.now() + Duration::from_secs(1);
        tasks.insert(Task::Fetch, None);
        let id = tasks.insert(Task::LeaveIntent, Some(timeout));
        assert_eq!(tasks.next_timeout(), Some(timeout));
        assert!(tasks.remove_expired(cx).is_none());

        cx.set_now(timeout);
        assert!(matches!(tasks.remove_expired(cx), Some(Task::LeaveIntent)));
        assert!(tasks.remove(id).is_none() && tasks.next_timeout().is_none());
    }

    #[test]
    fn cancel_fails_only_commands_of_the_caller() {
        let cx = &mut context();
        let mut tasks = Tasks::default();
        tasks.insert(Task::Reconnect, None);
        tasks.insert(Task::Ping(CommandId(9)), None);

        tasks.cancel(cx);
        assert_eq!(take_outcomes(cx), [(9, Outcome::Failed(Failure::Shutdown))]);
    }
}
