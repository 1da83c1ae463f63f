//! The end of this node's leave, and the commands that wait for it.
//!
//! The operator may switch the machine off when the leave is complete. So the snapshot must be on disk
//! before, but this node waits for it only up to a timeout.

use alloc::vec::Vec;
use core::mem;

use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::persistence::Persistence;
use crate::serf::requests::Requests;
use crate::swim::{CommandId, Instant, Severity};

const HEAD_START_INTERVALS: u32 = 2;

/// Why a leave is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaveEnd {
    /// The propagation delay is over, and no write of the leave is pending.
    Propagated,
    /// The leave is still not on disk.
    SnapshotTimedOut,
}

#[derive(Debug, Default)]
pub(crate) struct PendingLeave {
    commands: Vec<CommandId>,
    /// Whether the leave intent has spread, and the gossip layer has yet to leave.
    has_intent_ended: bool,
    /// The gossip layer does not leave before this time.
    earliest: Instant,
    /// Open requests can delay the leave until then.
    responses_due: Instant,
    /// When the propagation delay is over. None until it begins.
    propagated_at: Option<Instant>,
}

impl PendingLeave {
    /// Adds a command that is completed when this node has left.
    pub(crate) fn add_command(&mut self, id: CommandId) {
        self.commands.push(id);
    }

    pub(crate) fn begin(&mut self, cx: &Context) {
        self.responses_due = cx.now() + cx.config().broadcast_timeout;
    }

    /// Gives the intent a head start. HashiCorp's agents take a member for failed if it leaves the gossip
    /// layer before they have its intent, and they pass messages on only once in each gossip interval.
    pub(crate) fn await_other_programs(&mut self, cx: &Context) {
        self.earliest = cx.now() + cx.config().gossip.gossip_interval.saturating_mul(HEAD_START_INTERVALS);
    }

    /// `None` unless the gossip layer waits for that head start, or for responses of this node.
    pub(crate) fn waits_until(&self, cx: &Context, requests: &Requests) -> Option<Instant> {
        let responses_end = requests.answered_at().unwrap_or(self.responses_due).min(self.responses_due);
        let end = responses_end.max(self.earliest);
        (self.has_intent_ended && end > cx.now()).then_some(end)
    }

    pub(crate) fn end_intent(&mut self) {
        self.has_intent_ended = true;
    }

    /// Returns true once after [`PendingLeave::end_intent`].
    pub(crate) fn take_intent_end(&mut self) -> bool {
        mem::take(&mut self.has_intent_ended)
    }

    pub(crate) fn begin_propagation(&mut self, cx: &Context) {
        self.propagated_at = Some(cx.now() + cx.config().leave_propagate_delay);
    }

    /// The end of the propagation delay. After it, the timeout for the snapshot.
    pub(crate) fn next_deadline(&self, cx: &Context) -> Option<Instant> {
        let at = self.propagated_at?;
        if at <= cx.now() { Some(at + cx.config().broadcast_timeout) } else { Some(at) }
    }

    /// None while the leave is not complete, and if this node is not leaving.
    pub(crate) fn end(&self, cx: &Context, persistence: &Persistence) -> Option<LeaveEnd> {
        if !cx.is_due(self.propagated_at) {
            return None;
        }
        if !persistence.is_writing_leave() {
            return Some(LeaveEnd::Propagated);
        }

        if cx.is_due(self.next_deadline(cx)) { Some(LeaveEnd::SnapshotTimedOut) } else { None }
    }

    pub(crate) fn complete(&mut self, cx: &mut Context, end: LeaveEnd) {
        self.propagated_at = None;
        if end == LeaveEnd::SnapshotTimedOut {
            cx.log(Severity::Warn, format_args!("timeout while recording the leave in the snapshot"));
        }

        // A caller may stop reading events once the leave is complete, so report coalesced events first.
        cx.outbox.flush();
        for id in self.commands.drain(..) {
            cx.complete(id, Outcome::Ok);
        }
    }

    pub(crate) fn cancel(&mut self, cx: &mut Context) {
        for id in self.commands.drain(..) {
            cx.fail(id, Failure::Shutdown);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::snapshot::Snapshot;
    use crate::serf::tests::{context, members, take_outcomes};

    #[test]
    fn leave_waits_for_the_snapshot_until_a_timeout() {
        let cx = &mut context();
        let mut stalled = Persistence::new(cx, Snapshot::default());
        stalled.record_leave(&members(&[]));
        let mut leave = PendingLeave::default();
        leave.add_command(CommandId(1));
        leave.begin_propagation(cx);
        assert_eq!(leave.end(cx, &Persistence::default()), None);

        cx.set_now(leave.next_deadline(cx).unwrap());
        assert_eq!(leave.end(cx, &Persistence::default()), Some(LeaveEnd::Propagated));
        assert_eq!(leave.end(cx, &stalled), None);

        cx.set_now(leave.next_deadline(cx).unwrap());
        assert_eq!(leave.end(cx, &stalled), Some(LeaveEnd::SnapshotTimedOut));
        leave.complete(cx, LeaveEnd::SnapshotTimedOut);
        assert_eq!(take_outcomes(cx), [(1, Outcome::Ok)]);
    }
}
