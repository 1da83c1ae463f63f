//! The join commands of this node. One runs at a time, and the others wait.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::delivery::cutoff::OldEvents;
use crate::swim::{CommandId, Instant, ListId, Peer};

/// Most joins that wait for the running one. Without a limit, a program that repeats joins to unreachable
/// addresses would keep this node busy for hours after the program has given up.
const WAITING_MAX: usize = 64;

/// What waits for a join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Joiner {
    Command(CommandId),
    /// An attempt to reach the seeds of this join list. Such attempts have their own limit in the contacts.
    Seeds(ListId),
}

impl Joiner {
    pub(crate) fn fail(self, cx: &mut Context, failure: Failure) {
        if let Self::Command(id) = self {
            cx.fail(id, failure);
        }
    }
}

#[derive(Debug)]
pub(crate) struct JoinRequest {
    pub(crate) joiner: Joiner,
    pub(crate) peers: Vec<Peer>,
    pub(crate) old_events: OldEvents,
}

#[derive(Debug, Default)]
pub(crate) struct Joins {
    running: Option<OldEvents>,
    waiting: VecDeque<JoinRequest>,
    has_joined: bool,
    /// The task of the running join, if its caller is gone. It is ended as soon as another join waits.
    abandoned: Option<CommandId>,
    /// How a join that has ended early treats old events, and until when its push/pulls may still be running.
    lingering: Option<(OldEvents, Instant)>,
}

impl Joins {
    /// What the running join does with old events. None if no join is running.
    pub(crate) fn running(&self) -> Option<OldEvents> {
        self.running
    }

    #[cfg(test)]
    pub(crate) fn set_running(&mut self, running: Option<OldEvents>) {
        self.running = running;
    }

    /// Whether a join or a rejoin that this node started has reached a member.
    pub(crate) fn has_joined(&self) -> bool {
        self.has_joined
    }

    pub(crate) fn mark_joined(&mut self) {
        self.has_joined = true;
    }

    /// Returns the request if it runs at once. Otherwise it waits or fails.
    pub(crate) fn request(&mut self, cx: &mut Context, request: JoinRequest) -> Option<JoinRequest> {
        let has_room = self.waiting.len() < WAITING_MAX || matches!(request.joiner, Joiner::Seeds(_));
        match self.running {
            Some(_) if has_room => self.waiting.push_back(request),
            Some(_) => request.joiner.fail(cx, Failure::TooManyJoins),
            None if !cx.is_alive() => request.joiner.fail(cx, Failure::CannotJoin),
            None => {
                self.running = Some(request.old_events);
                return Some(request);
            }
        }
        None
    }

    /// Prepares an early end of the running join.
    pub(crate) fn linger(&mut self, cx: &Context) {
        if let Some(old_events) = self.running {
            self.lingering = Some((old_events, cx.now() + cx.config().gossip.stream_timeout));
        }
    }

    /// Like [`Self::running`], and also for a join that has ended early.
    pub(crate) fn old_events(&self, now: Instant) -> Option<OldEvents> {
        self.running
            .or_else(|| self.lingering.filter(|(_, end)| now <= *end).map(|(old_events, _)| old_events))
    }

    /// Drops a waiting join. `task` is present if the join is running instead.
    pub(crate) fn abandon(&mut self, cx: &mut Context, id: CommandId, task: Option<CommandId>) {
        self.abandoned = task.or(self.abandoned);
        if let Some(at) = self.waiting.iter().position(|request| request.joiner == Joiner::Command(id)) {
            self.waiting.remove(at);
            cx.complete(id, Outcome::Joined { contacted: Vec::new(), failed: Vec::new() });
        }
    }

    /// The task of an abandoned join that holds up another one.
    pub(crate) fn take_obstacle(&mut self) -> Option<CommandId> {
        self.abandoned.take_if(|_| !self.waiting.is_empty())
    }

    /// Ends the running join. Returns the one that runs next.
    pub(crate) fn advance(&mut self, cx: &mut Context) -> Option<JoinRequest> {
        self.running = None;
        self.abandoned = None;
        while let Some(waiting) = self.waiting.pop_front() {
            if let Some(next) = self.request(cx, waiting) {
                return Some(next);
            }
        }
        None
    }

    /// Forgets the running join, and fails the waiting ones.
    pub(crate) fn cancel(&mut self, cx: &mut Context) {
        self.running = None;
        for request in self.waiting.drain(..) {
            request.joiner.fail(cx, Failure::Shutdown);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::command::Outcome;
    use crate::serf::member::NodeState;
    use crate::serf::tests::{context, take_outcomes};

    fn request(id: u64) -> JoinRequest {
        JoinRequest {
            joiner: Joiner::Command(CommandId(id)),
            peers: Vec::new(),
            old_events: OldEvents::Ignore,
        }
    }

    #[test]
    fn joins_run_in_order_and_fail_after_a_leave() {
        let cx = &mut context();
        let mut joins = Joins::default();
        assert!(joins.request(cx, request(1)).is_some());
        assert!(joins.request(cx, request(2)).is_none());
        assert!(joins.request(cx, request(3)).is_none());
        assert_eq!(joins.advance(cx).unwrap().joiner, Joiner::Command(CommandId(2)));

        cx.set_state(NodeState::Leaving);
        assert!(joins.advance(cx).is_none());
        assert_eq!(take_outcomes(cx), [(3, Outcome::Failed(Failure::CannotJoin))]);
        assert_eq!(joins.running(), None);
    }
}
