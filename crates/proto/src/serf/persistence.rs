//! Records the members and the clocks of a node for its snapshot file, and requests the writes.

use alloc::vec::Vec;
use core::cmp::Reverse;

use crate::serf::absence::Absence;
use crate::serf::context::Context;
use crate::serf::delivery::cutoff::Cutoff;
use crate::serf::delivery::duplicates::Admission;
use crate::serf::event::{Event, MemberChange, MemberEventKind};
use crate::serf::keeping::Keeping;
use crate::serf::mark;
use crate::serf::member::Status;
use crate::serf::members::Members;
use crate::serf::members::table::Table;
use crate::serf::snapshot::record::Clock;
use crate::serf::snapshot::recorder::{KEPT_MAX, Recorder};
use crate::serf::snapshot::{Snapshot, Write};
use crate::swim::{Identity, Instant, LoggedName, Name, Severity, Topic};

/// The default value belongs to a node without a snapshot file, and records nothing.
#[derive(Debug, Default)]
pub(crate) struct Persistence {
    recorder: Recorder,
    /// How far the system's date is ahead of the clock of this node, in nanoseconds.
    clock_step: i64,
}

impl Persistence {
    /// Continues the file with this content.
    pub(crate) fn new(cx: &mut Context, snapshot: Snapshot) -> Self {
        if snapshot.ignored_leaves > 0 {
            cx.log(Severity::Info, format_args!("Ignoring previous leave in snapshot"));
        }

        Self { recorder: Recorder::new(cx.name().clone(), snapshot), clock_step: 0 }
    }

    /// `table` has the state right after the change.
    pub(crate) fn record_member(&mut self, cx: &mut Context, table: &Table, change: &MemberChange) {
        let name = &change.identity.name;
        match change.kind {
            MemberEventKind::Join => {
                if !self.recorder.add_member(name, &change.identity.addr) {
                    cx.stats.snapshot_refused += 1;
                    let name = LoggedName(name.as_bytes());
                    let text =
                        format_args!("the snapshot omits '{name}': its name or address cannot be stored");
                    cx.notice(Severity::Warn, Topic::Membership, text);
                }
                self.record_keeping(&change.identity);
            }
            MemberEventKind::Leave | MemberEventKind::Failed => {
                let was_present = self.recorder.remove_member(name);
                if was_present && table.present() <= 1 {
                    self.keep_failed_members(table);
                }
            }
            MemberEventKind::Update | MemberEventKind::Reap => {}
        }
    }

    pub(crate) fn record_keeping(&mut self, member: &Identity) {
        let keeping = match mark::keeping(&member.meta) {
            // A closed member is mended by a restart, which this node may miss. It may have a disk then.
            Keeping::Nowhere if mark::has_state(&member.meta) => Keeping::Disk,
            keeping => keeping,
        };
        self.recorder.set_keeping(&member.name, keeping);
    }

    pub(crate) fn record_withheld(&mut self, is_withheld: bool) {
        self.recorder.set_withheld(is_withheld);
    }

    pub(crate) fn record_own_address(&mut self, cx: &Context) {
        self.recorder.add_member(cx.name(), &cx.config().gossip.advertise);
    }

    pub(crate) fn set_clock_step(&mut self, nanos: i64) {
        self.clock_step = nanos;
    }

    pub(crate) fn record_absence(&mut self, name: &Name, absence: Option<&Absence>) {
        self.recorder.set_absence(name, absence.map(|absence| self.dated(absence)));
    }

    /// Call it before [`Persistence::record_member`] removes the member, because a power failure can cut the file
    /// between the two lines.
    pub(crate) fn record_failure(&mut self, name: &Name, absence: &Absence) {
        self.recorder.write_absence(name, self.dated(absence));
    }

    /// Converts `since` to the system's date, because the node's clock begins from that date after a restart.
    fn dated(&self, absence: &Absence) -> Absence {
        let date = absence.since.as_nanos().saturating_add_signed(self.clock_step);
        Absence { since: Instant::from_nanos(date), ..absence.clone() }
    }

    /// Records failed members again, because only the local node is still present. Those that failed last are
    /// the most likely to return.
    fn keep_failed_members(&mut self, table: &Table) {
        let mut failed: Vec<_> = table.with_status(Status::Failed).collect();
        failed.sort_by_key(|record| Reverse(record.gone_since().unwrap_or_default()));

        for record in failed.iter().take(KEPT_MAX) {
            self.recorder.keep(record.name(), record.addr());
        }
    }

    /// Records the time of a user event or a query, if the clock has followed it.
    pub(crate) fn record_message(&mut self, clock: Clock, admission: Admission) {
        if let Admission::Accepted { ltime } = admission {
            self.recorder.advance(clock, ltime);
        }
    }

    /// Records from which times on events and queries are accepted. A restarted node then ignores the same
    /// old messages.
    pub(crate) fn record_cutoff(&mut self, cutoff: &Cutoff) {
        self.record_times_before(Clock::Event, cutoff.start().event);
        self.recorder.ensure_event_clock();
        self.record_times_before(Clock::Query, cutoff.start().query);
    }

    /// Records from which time on the events of full states are accepted.
    pub(crate) fn record_replay_start(&mut self, cutoff: &Cutoff) {
        self.record_times_before(Clock::Event, cutoff.replay_start());
    }

    pub(crate) fn record_leave(&mut self, members: &Members) {
        self.record_times_before(Clock::Member, members.time());
        self.recorder.leave();
    }

    /// The file has the latest used time. A clock shows the next one, which no message has used yet.
    fn record_times_before(&mut self, clock: Clock, next: u64) {
        self.recorder.advance(clock, next.saturating_sub(1));
    }

    /// Whether the leave of this node is not on disk yet.
    pub(crate) fn is_writing_leave(&self) -> bool {
        self.recorder.is_leaving()
    }

    /// The next time at which [`Persistence::request_due_write`] requests a write.
    pub(crate) fn next_write(&self) -> Option<Instant> {
        self.recorder.due()
    }

    /// Records the member clock, and requests the next write if one is due.
    pub(crate) fn request_due_write(&mut self, cx: &mut Context, members: &Members) {
        self.record_times_before(Clock::Member, members.time());
        let write = self.recorder.poll_write(cx.now());
        self.report(cx, write);
    }

    /// Records the member clock, and requests the last write. Later changes are not recorded.
    pub(crate) fn request_last_write(&mut self, cx: &mut Context, members: &Members) {
        self.record_times_before(Clock::Member, members.time());
        let write = self.recorder.close();
        self.report(cx, write);
    }

    /// Handles [`crate::serf::Command::SnapshotWritten`].
    pub(crate) fn write_ended(&mut self, cx: &mut Context, done: bool) {
        self.recorder.write_ended(cx.now(), done, &mut cx.stats);
    }

    fn report(&self, cx: &mut Context, write: Option<Write>) {
        if let Some(write) = write {
            cx.outbox.push(Event::Snapshot(write));
        }
        cx.stats.snapshot_lines = self.recorder.line_count();
    }
}

/// Resets each clock that has the maximum. Other implementations can write it for a clock that was at 0, by
/// an integer underflow.
pub(crate) fn repair_clocks(snapshot: &mut Snapshot) {
    for recorded in [&mut snapshot.member_clock, &mut snapshot.event_clock, &mut snapshot.query_clock] {
        if *recorded == u64::MAX {
            *recorded = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::{context, members};

    #[test]
    fn only_times_that_the_clock_has_followed_are_written() {
        let cx = &mut context();
        let mut persistence = Persistence::new(cx, Snapshot::default());
        persistence.record_message(Clock::Event, Admission::TooFarAhead);
        persistence.record_message(Clock::Event, Admission::Rejected);
        assert_eq!(persistence.next_write(), None);

        persistence.record_message(Clock::Query, Admission::Accepted { ltime: 7 });
        persistence.request_due_write(cx, &members(&[]));
        let Some(Event::Snapshot(Write::Append { lines, .. })) = cx.outbox.pop() else { panic!("no append") };
        assert_eq!(*lines, *b"query-clock: 7\n");
    }
}
