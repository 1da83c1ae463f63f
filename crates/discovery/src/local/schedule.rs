//! When each [`Target`] is written. A target has one write at a time, which includes all earlier changes.

use std::collections::BTreeMap;
use std::mem;

use serfdom_proto::swim::Instant;

use super::actions::Target;

/// The writes of the targets that this node has. A request for another target has no effect.
pub(super) struct Schedule(BTreeMap<Target, Writes>);

#[derive(Default)]
struct Writes {
    /// The time of the next write. `None` if the last one has all changes.
    due: Option<Instant>,
    /// The number of writes that have begun.
    begun: u64,
    is_running: bool,
    /// Whether the last write has failed.
    is_failing: bool,
}

/// Identifies one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WriteId {
    pub(super) target: Target,
    number: u64,
}

/// The result of [`Schedule::end`].
pub(super) struct Ended {
    pub(super) id: WriteId,
    /// Whether the write before this one has failed.
    pub(super) was_failing: bool,
}

impl Schedule {
    pub(super) fn new(files: impl IntoIterator<Item = Target>) -> Self {
        let targets = files.into_iter().chain([Target::MemberState, Target::Tags]);
        Self(targets.map(|target| (target, Writes::default())).collect())
    }

    pub(super) fn has(&self, target: Target) -> bool {
        self.0.contains_key(&target)
    }

    pub(super) fn is_running(&self, target: Target) -> bool {
        self.0.get(&target).is_some_and(|writes| writes.is_running)
    }

    pub(super) fn is_any_running(&self) -> bool {
        self.0.values().any(|writes| writes.is_running)
    }

    /// Ends the writes of a target for good.
    pub(super) fn remove(&mut self, target: Target) {
        self.0.remove(&target);
    }

    pub(super) fn is_failing(&self, target: Target) -> bool {
        self.0.get(&target).is_some_and(|writes| writes.is_failing)
    }

    /// Whether a change waits for a write that has not begun.
    pub(super) fn is_outdated(&self, target: Target) -> bool {
        self.0.get(&target).is_some_and(|writes| writes.due.is_some())
    }

    /// Makes a delayed write due.
    pub(super) fn end_delay(&mut self, target: Target, now: Instant) {
        if self.is_outdated(target) {
            self.request(target, now);
        }
    }

    /// Requests a write at this time, unless an earlier one is due.
    pub(super) fn request(&mut self, target: Target, at: Instant) {
        if let Some(writes) = self.0.get_mut(&target) {
            writes.due = Some(writes.due.map_or(at, |due| due.min(at)));
        }
    }

    /// The write to wait for until a target has all changes but the delayed ones. `None` if it has them.
    ///
    /// A write that has failed is repeated at once, so that a client receives a current error.
    pub(super) fn flush(&mut self, target: Target, now: Instant) -> Option<WriteId> {
        if self.is_failing(target) {
            self.request(target, now);
        }

        let writes = self.0.get(&target)?;
        if writes.due.is_some_and(|due| due <= now) {
            Some(WriteId { target, number: writes.begun + 1 })
        } else if writes.is_running {
            Some(WriteId { target, number: writes.begun })
        } else {
            None
        }
    }

    /// The targets whose write can begin.
    pub(super) fn due(&self, now: Instant) -> Vec<Target> {
        self.waiting().filter(|(_, due)| *due <= now).map(|(target, _)| target).collect()
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.waiting().map(|(_, due)| due).min()
    }

    pub(super) fn begin(&mut self, target: Target) {
        if let Some(writes) = self.0.get_mut(&target) {
            debug_assert!(!writes.is_running, "{target:?} must have one write at a time");
            writes.due = None;
            writes.begun += 1;
            writes.is_running = true;
        }
    }

    /// Ends the running write of a target.
    pub(super) fn end(&mut self, target: Target, has_failed: bool) -> Option<Ended> {
        let writes = self.0.get_mut(&target)?;
        writes.is_running = false;

        let was_failing = mem::replace(&mut writes.is_failing, has_failed);
        Some(Ended { id: WriteId { target, number: writes.begun }, was_failing })
    }

    /// The targets that need a write and can begin one, each with its time.
    fn waiting(&self) -> impl Iterator<Item = (Target, Instant)> {
        // Peers see a change of the drain only when a crash cannot undo it.
        let is_storing_drain = self.is_running(Target::DrainFile) || self.is_outdated(Target::DrainFile);
        // Longer tags may leave no room for the member state, so it goes first.
        let is_state_behind = self.is_running(Target::MemberState) && self.is_outdated(Target::MemberState);

        self.0.iter().filter_map(move |(&target, writes)| {
            let is_blocked =
                writes.is_running || (target == Target::Tags && (is_storing_drain || is_state_behind));
            if is_blocked { None } else { Some((target, writes.due?)) }
        })
    }
}
