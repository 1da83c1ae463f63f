//! The snapshot file. With its members and Lamport clocks, a restarted node rejoins and recognizes old messages.
//!
//! This module defines the format, and when records are written. The driver accesses the file: it reads it
//! with [`Replay`] before it creates the node, and runs the writes of [`crate::serf::Event::Snapshot`].

mod record;
mod recorder;
mod replay;

use core::cmp::Reverse;

use crate::prelude::*;
use crate::serf::{Cutoff, Event, MemberEventKind, Serf, Status};
use crate::swim::{LoggedName, Severity, Topic};

pub(crate) use record::Clock;
pub use record::LineError;
pub(crate) use recorder::Recorder;
pub use recorder::Write;
pub use replay::{Replay, Skipped, Snapshot};

/// Most members of the snapshot by which a node recognizes its cluster.
const FORMER_PEERS_MAX: usize = 16;

impl Serf {
    /// Restores the clocks. Messages from before the restart are not reported again.
    pub(crate) fn restore_from(&mut self, mut snapshot: Snapshot) {
        if snapshot.ignored_leaves > 0 {
            self.log(Severity::Info, format_args!("Ignoring previous leave in snapshot"));
        }
        for (clock, recorded) in [
            (&mut self.member_clock, &mut snapshot.member_clock),
            (&mut self.event_clock, &mut snapshot.event_clock),
            (&mut self.query_clock, &mut snapshot.query_clock),
        ] {
            // Other implementations can write the maximum for a clock that was at 0, by an integer underflow.
            if *recorded == u64::MAX {
                *recorded = 0;
            }
            clock.witness_clock(recorded.saturating_add(1), true);
        }
        self.seen_events.start = self.event_clock.time();
        self.seen_queries.start = self.query_clock.time();
        // A file without other members and without messages belongs to a node that is new, or that has left.
        if snapshot.has_zero_event_clock || snapshot.event_clock > 0 {
            let others = snapshot.known.iter().map(|(name, _)| name).filter(|name| *name != self.name());
            self.former_peers = others.take(FORMER_PEERS_MAX).cloned().collect();
        }
        if !self.former_peers.is_empty() || snapshot.event_clock > 0 {
            self.cutoff = Cutoff::Final;
        }
        self.recorder = Recorder::new(self.name().clone(), snapshot);
    }

    pub(crate) fn record_member(&mut self, kind: MemberEventKind, at: usize) {
        let Self { recorder, table, .. } = self;
        let record = &table[at];
        if kind == MemberEventKind::Join && !recorder.add_member(&record.name, &record.addr) {
            self.stats.snapshot_refused += 1;
            let name = record.name.clone();
            let name = LoggedName(name.as_bytes());
            let text = format_args!("the snapshot omits '{name}': its name or address cannot be stored");
            return self.notice(Severity::Warn, Topic::Membership, text);
        }
        let is_gone = matches!(kind, MemberEventKind::Leave | MemberEventKind::Failed);
        if is_gone && recorder.remove_member(&record.name) && table.present() <= 1 {
            // Only the local node is still present. Members that failed last are the most likely to return.
            let mut failed: Vec<_> = table.with(Status::Failed).collect();
            failed.sort_by_key(|record| Reverse(record.gone_since()));
            for record in failed.iter().take(recorder::KEPT_MAX) {
                recorder.keep(&record.name, &record.addr);
            }
        }
    }

    pub(crate) fn record_member_clock(&mut self) {
        // The clock shows a time that no message has used yet.
        self.recorder.advance(Clock::Member, self.member_clock.time().saturating_sub(1));
    }

    /// Records from which times on events and queries are accepted. A restarted node ignores the same old ones.
    pub(crate) fn record_cutoff(&mut self) {
        self.recorder.advance(Clock::Event, self.seen_events.start.saturating_sub(1));
        self.recorder.ensure_event_clock();
        self.recorder.advance(Clock::Query, self.seen_queries.start.saturating_sub(1));
    }

    /// Requests the next write, if one is due.
    pub(crate) fn record(&mut self) {
        self.record_member_clock();
        self.outbox.events.extend(self.recorder.poll_write(self.now).map(Event::Snapshot));
        self.stats.snapshot_lines = self.recorder.line_count;
    }

    /// Reports the coalesced events, and requests the last write.
    pub(crate) fn finish(&mut self) {
        self.outbox.flush();
        self.record_member_clock();
        self.outbox.events.extend(self.recorder.close().map(Event::Snapshot));
        self.stats.snapshot_lines = self.recorder.line_count;
    }
}
