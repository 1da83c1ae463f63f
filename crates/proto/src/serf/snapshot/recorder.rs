//! Decides what is written to the snapshot file, and when.
//!
//! One write runs at a time. Records that arrive meanwhile, or while the disk fails, wait in memory. If they become too
//! many, a rewrite of the file replaces them. So no record is lost, and the node never blocks on the disk.
//!
//! The first record after a pause is written at once, later ones [`FLUSH_INTERVAL`] after the previous write.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use super::record::{self, Clock, Record};
use super::replay::Snapshot;
use crate::serf::absence::{Absence, AbsenceKind};
use crate::serf::keeping::Keeping;
use crate::serf::stats::Stats;
use crate::swim::{Address, Instant, Name};

/// Minimum time between two writes. A process that is killed loses the records of this time.
const FLUSH_INTERVAL: Duration = Duration::from_millis(50);
/// Time between two attempts to recover from an error by a rewrite, or to rewrite a file that is too long.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// The file is rewritten when it exceeds this size, [`BYTES_PER_MEMBER`], and twice its size after the last rewrite.
const REWRITE_MIN: u64 = 128 << 10;
/// Size of the file that is tolerated for each member in it.
const BYTES_PER_MEMBER: u64 = 256;
/// Most bytes of waiting lines. Above it they are dropped, and the next write replaces the whole file.
const WAITING_MAX: usize = 1 << 20;
/// Most failed members that stay in the file while no other member is present, see [`Recorder::keep`].
pub(crate) const KEPT_MAX: usize = 128;

/// A write of complete lines to the snapshot file. Report its result with [`crate::serf::Command::SnapshotWritten`].
///
/// The next write follows only after that, except for the last one when the node ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Append lines, if possible all of them or none.
    Append {
        /// The lines, each with its line end. Empty if only a sync is needed.
        lines: Arc<[u8]>,
        /// Whether these lines and all earlier ones must be on disk before the result is reported.
        sync: bool,
    },
    /// Replace the whole file atomically, and sync it to disk.
    Replace {
        /// The new content of the file.
        content: Arc<[u8]>,
    },
}

/// The state of the snapshot file, and the lines that are not written yet.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    me: Name,
    rejoin_after_leave: bool,
    /// The members in the file once all lines are written. Includes the local node.
    known: BTreeMap<Name, Address>,
    /// The failed members among them that are kept because no other member is present.
    kept: BTreeSet<Name>,
    /// Where the known members keep the values, if a line says so.
    keeping: BTreeMap<Name, Keeping>,
    lacks_withheld_values: bool,
    /// The roster in the file once all lines are written.
    roster: BTreeMap<Name, Absence>,
    /// The clocks in the file once all lines are written, indexed by [`Clock`].
    clocks: [u64; 3],
    /// Whether the file states that the event clock is 0.
    has_zero_event_clock: bool,
    /// The recorded member clock when this node left. None if it has not left.
    left: Option<u64>,
    is_open: bool,
    lines: Vec<u8>,
    /// Number of all lines recorded so far.
    line_count: u64,
    /// Whether waiting lines were dropped, so that the next write must be a rewrite.
    overflowed: bool,
    /// Whether the next write must be synced to disk.
    sync: bool,
    running: Option<Job>,
    last_write: Option<Instant>,
    /// After a failure: the kind of the next write.
    retry: Option<Kind>,
    /// Earliest time of the next rewrite, if it is only needed because of a failure or the length of the file.
    rewrite_after: Instant,
    /// Current length of the file.
    size: u64,
    /// Length of the file after the last rewrite.
    rewritten: u64,
    rewrite_min: u64,
}

/// A write without a result yet.
#[derive(Debug)]
struct Job {
    kind: Kind,
    began: Instant,
    /// The lines to write again if it fails.
    lines: Arc<[u8]>,
    overflowed: bool,
    /// Number of bytes written.
    len: u64,
    sync: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Append,
    Replace,
}

impl Recorder {
    /// Creates a recorder for the file with this content. The default one has no file, and records nothing.
    pub(crate) fn new(me: Name, snapshot: Snapshot) -> Self {
        Self {
            me,
            rejoin_after_leave: snapshot.rejoin_after_leave,
            known: snapshot.known.into_iter().collect(),
            keeping: snapshot.keeping,
            lacks_withheld_values: snapshot.lacks_withheld_values,
            roster: snapshot.roster,
            clocks: [snapshot.member_clock, snapshot.event_clock, snapshot.query_clock],
            has_zero_event_clock: snapshot.has_zero_event_clock,
            is_open: true,
            size: snapshot.whole,
            rewrite_min: REWRITE_MIN,
            ..Self::default()
        }
    }

    /// Number of all lines recorded so far.
    pub(crate) fn line_count(&self) -> u64 {
        self.line_count
    }

    fn is_recording(&self) -> bool {
        self.left.is_none() && self.is_open
    }

    /// Records a present member. Returns false if the file cannot store it.
    pub(crate) fn add_member(&mut self, name: &Name, addr: &Address) -> bool {
        if !self.is_recording() {
            return true;
        }
        if !record::can_hold(name) || addr.socket_addr().is_none() {
            return false;
        }
        if *name != self.me {
            // Another member is present, so the kept failed members are no longer needed.
            mem::take(&mut self.kept).iter().filter(|kept| *kept != name).for_each(|kept| self.forget(kept));
        }
        self.remember(name, addr);
        true
    }

    /// Records where a present peer keeps the values. Without a line, it counts as a disk.
    pub(crate) fn set_keeping(&mut self, name: &Name, keeping: Keeping) {
        let is_news = self.keeping.get(name).copied().unwrap_or(Keeping::Disk) != keeping;
        if is_news && self.is_recording() && self.known.contains_key(name) && *name != self.me {
            self.keeping.insert(name.clone(), keeping);
            self.write(&Record::Keeping(name.as_bytes(), keeping));
        }
    }

    pub(crate) fn set_withheld(&mut self, is_withheld: bool) {
        if self.is_recording() && mem::replace(&mut self.lacks_withheld_values, is_withheld) != is_withheld {
            self.write(&Record::Withheld(is_withheld));
        }
    }

    /// Records that a member left or failed. Returns whether it was recorded as present.
    pub(crate) fn remove_member(&mut self, name: &Name) -> bool {
        if !self.is_recording() || !record::can_hold(name) {
            return false;
        }
        let was_present = !self.kept.remove(name) && self.known.contains_key(name);
        self.forget(name);
        was_present
    }

    /// Records a failed member again, because no other member is present. Otherwise the file would contain no
    /// member to contact after a restart. The record is removed when another member joins.
    pub(crate) fn keep(&mut self, name: &Name, addr: &Address) {
        if record::can_hold(name) && addr.socket_addr().is_some() {
            let absence = self.roster.get(name).cloned();
            self.remember(name, addr);
            self.kept.insert(name.clone());
            self.set_absence(name, absence);
        }
    }

    /// Records an entry of the roster. Removing one needs no line, as the member is then alive or the entry too old.
    pub(crate) fn set_absence(&mut self, name: &Name, absence: Option<Absence>) {
        if !self.is_recording() || !record::can_hold(name) {
            return;
        }
        let Some(absence) = absence else { return drop(self.roster.remove(name)) };

        if self.known.contains_key(name) {
            match absence.kind {
                AbsenceKind::Unheard => {}
                AbsenceKind::Left => _ = self.remove_member(name),
                _ => _ = self.kept.insert(name.clone()),
            }
        }
        self.write_absence(name, absence);
    }

    /// Writes an entry of the roster, unless the file has it already.
    pub(crate) fn write_absence(&mut self, name: &Name, absence: Absence) {
        if !self.is_recording() || !record::can_hold(name) {
            return;
        }

        let stored = self.roster.insert(name.clone(), absence.clone());
        if stored.as_ref() != Some(&absence) {
            // The decision of an operator must survive a power failure.
            self.sync |= absence.kind >= AbsenceKind::Dismissed && stored.is_some_and(|it| it.kind.counts());
            self.write(&Record::Absent(name.as_bytes(), absence));
        }
    }

    /// Records the latest Lamport time of an intent, a user event or a query.
    pub(crate) fn advance(&mut self, clock: Clock, ltime: u64) {
        let is_recorded = self.is_recording() || (clock == Clock::Member && self.is_open);
        if is_recorded && ltime > self.clocks[clock as usize] {
            self.clocks[clock as usize] = ltime;
            self.write(&Record::Clock(clock, ltime));
        }
    }

    /// Records the event clock even if it is 0. That shows that all events of the cluster are later than the join.
    pub(crate) fn ensure_event_clock(&mut self) {
        let is_missing = !self.has_zero_event_clock && self.clocks[Clock::Event as usize] == 0;
        if is_missing && self.is_recording() {
            self.has_zero_event_clock = true;
            self.write(&Record::Clock(Clock::Event, 0));
        }
    }

    /// Records the leave of this node. Afterwards only the member clock is still recorded.
    pub(crate) fn leave(&mut self) {
        if !self.is_recording() {
            return;
        }
        self.left = Some(self.clocks[Clock::Member as usize]);
        if !self.rejoin_after_leave {
            self.known = BTreeMap::new();
        }
        self.kept = BTreeSet::new();
        self.write(&Record::Leave);
        self.sync = true;
    }

    /// Whether the leave is not on disk yet.
    pub(crate) fn is_leaving(&self) -> bool {
        self.left.is_some() && (self.sync || self.running.as_ref().is_some_and(|job| job.sync))
    }

    /// Returns the last write. It does not wait for the running write, but repeats its lines in case that fails.
    pub(crate) fn close(&mut self) -> Option<Write> {
        if !mem::take(&mut self.is_open) {
            return None;
        }
        if let Some(job) = self.running.take() {
            self.restore(&job);
        }
        let kind = if self.overflowed { Kind::Replace } else { self.retry.unwrap_or(Kind::Append) };
        let write = self.begin(Instant::ZERO, kind, true);
        self.running = None;
        Some(write)
    }

    /// Returns the next write, if one is due.
    pub(crate) fn poll_write(&mut self, now: Instant) -> Option<Write> {
        if self.due().is_none_or(|due| due > now) {
            return None;
        }
        let shorten = self.is_too_long() && self.rewrite_after <= now && !self.sync;
        let kind = if self.overflowed || shorten { Kind::Replace } else { Kind::Append };
        self.last_write = Some(now);
        let sync = mem::take(&mut self.sync);
        Some(self.begin(now, self.retry.unwrap_or(kind), sync))
    }

    /// When [`Recorder::poll_write`] returns the next write. None while nothing waits.
    pub(crate) fn due(&self) -> Option<Instant> {
        if self.running.is_some() || !self.is_open {
            return None;
        }
        if self.sync || self.retry.is_some() {
            let is_delayed = self.retry == Some(Kind::Replace) && !self.sync;
            return Some(if is_delayed { self.rewrite_after } else { Instant::ZERO });
        }
        let next = self.last_write.map_or(Instant::ZERO, |last| last + FLUSH_INTERVAL);
        let flush = (!self.lines.is_empty() || self.overflowed).then_some(next);
        let rewrite = self.is_too_long().then_some(self.rewrite_after);
        [flush, rewrite].into_iter().flatten().min()
    }

    pub(crate) fn write_ended(&mut self, now: Instant, done: bool, stats: &mut Stats) {
        let Some(job) = self.running.take() else { return };
        if !done {
            stats.snapshot_failures += 1;
            self.restore(&job);
            // A rewrite works even if the file is damaged by a partial write. An append works even if the
            // directory is read-only. The two alternate, with a pause before each further rewrite.
            self.retry = match (job.kind, self.retry) {
                (Kind::Append, _) => Some(Kind::Replace),
                (Kind::Replace, _) if self.overflowed => Some(Kind::Replace),
                // The rewrite was only needed to shorten the file.
                (Kind::Replace, None) => None,
                (Kind::Replace, _) if self.lines.is_empty() => Some(Kind::Replace),
                (Kind::Replace, _) => Some(Kind::Append),
            };
            return;
        }
        self.retry = None;
        let took = now.since(job.began);
        match job.kind {
            Kind::Append => {
                stats.snapshot_append_time.record(took);
                self.size += job.len;
            }
            Kind::Replace => {
                stats.snapshot_rewrite_time.record(took);
                (self.size, self.rewritten) = (job.len, job.len);
                self.rewrite_after = now;
            }
        }
    }

    /// Queues the lines of a failed write again, before the lines that were recorded since.
    fn restore(&mut self, job: &Job) {
        self.overflowed |= job.overflowed;
        self.lines = [&job.lines, &self.lines[..]].concat();
        self.limit_lines();
    }

    fn is_too_long(&self) -> bool {
        let limit = self.rewrite_min.max(self.known.len() as u64 * BYTES_PER_MEMBER).max(2 * self.rewritten);
        // The members from before a leave stay in the file, because the next start may need them.
        self.size > limit && self.left.is_none()
    }

    fn begin(&mut self, now: Instant, kind: Kind, sync: bool) -> Write {
        let lines: Arc<[u8]> = mem::take(&mut self.lines).into();
        let (write, len, overflowed) = if kind == Kind::Append {
            (Write::Append { lines: lines.clone(), sync }, lines.len(), false)
        } else {
            let content: Arc<[u8]> = self.content().into();
            self.rewrite_after = now + RETRY_INTERVAL;
            (Write::Replace { content: content.clone() }, content.len(), mem::take(&mut self.overflowed))
        };
        let sync = sync || kind == Kind::Replace;
        self.running = Some(Job { kind, began: now, lines, overflowed, len: len as u64, sync });
        write
    }

    /// The shortest file with the current state.
    fn content(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let mut put = |record: Record<'_>| record.write(&mut out);
        for (name, addr) in &self.known {
            put(Record::Alive(name.as_bytes(), addr.clone()));
            if let Some(keeping) = self.keeping.get(name) {
                put(Record::Keeping(name.as_bytes(), *keeping));
            }
        }
        if self.lacks_withheld_values {
            put(Record::Withheld(true));
        }
        for (name, absence) in &self.roster {
            put(Record::Absent(name.as_bytes(), absence.clone()));
        }
        let [member_clock, event_clock, query_clock] = self.clocks;
        if self.left.is_none() || self.rejoin_after_leave {
            put(Record::Clock(Clock::Member, member_clock));
            put(Record::Clock(Clock::Event, event_clock));
            put(Record::Clock(Clock::Query, query_clock));
        }
        if let Some(then) = self.left {
            put(Record::Leave);
            if member_clock > then {
                put(Record::Clock(Clock::Member, member_clock));
            }
        }
        out
    }

    fn remember(&mut self, name: &Name, addr: &Address) {
        self.roster.remove(name);
        self.keeping.remove(name);
        self.known.insert(name.clone(), addr.clone());
        self.write(&Record::Alive(name.as_bytes(), addr.clone()));
    }

    fn forget(&mut self, name: &Name) {
        self.known.remove(name);
        self.keeping.remove(name);
        self.write(&Record::NotAlive(name.as_bytes()));
    }

    fn write(&mut self, record: &Record<'_>) {
        self.line_count += 1;
        record.write(&mut self.lines);
        self.limit_lines();
    }

    /// Drops the waiting lines if they are too many, or incomplete anyway.
    fn limit_lines(&mut self) {
        if self.overflowed || self.lines.len() > WAITING_MAX {
            self.overflowed = true;
            self.lines = Vec::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;
    use alloc::string::String;

    use super::*;
    use crate::serf::snapshot::Replay;
    use crate::swim::Rng;

    /// A recorder with a simulated file.
    struct Rig {
        recorder: Recorder,
        stats: Stats,
        now: Instant,
        file: Vec<u8>,
        pending: Option<Write>,
    }

    fn addr(port: u16) -> Address {
        Address::new(&[127, 0, 0, 1], port)
    }

    fn replayed(file: &[u8], rejoin: bool) -> Snapshot {
        let mut replay = Replay::new(rejoin);
        replay.feed(file);
        replay.finish()
    }

    impl Rig {
        fn new(file: &str, rejoin: bool) -> Self {
            let recorder = Recorder::new("me".into(), replayed(file.as_bytes(), rejoin));
            let now = Instant::from_nanos(1 << 40);
            Self { recorder, stats: Stats::default(), now, file: file.as_bytes().to_vec(), pending: None }
        }

        fn joined(&mut self, name: &str, port: u16) {
            self.recorder.add_member(&name.into(), &addr(port));
        }

        fn gone(&mut self, name: &str) -> bool {
            self.recorder.remove_member(&name.into())
        }

        /// Starts the next write, if one is due.
        fn poll_write(&mut self) -> Option<Write> {
            self.pending = self.recorder.poll_write(self.now);
            self.pending.clone()
        }

        fn answer(&mut self, done: bool) {
            match self.pending.take() {
                Some(Write::Append { lines, .. }) if done => self.file.extend_from_slice(&lines),
                Some(Write::Replace { content }) if done => self.file = content.to_vec(),
                _ => {}
            }
            self.recorder.write_ended(self.now, done, &mut self.stats);
        }

        /// Completes all writes that are due.
        fn write(&mut self) {
            while self.poll_write().is_some() {
                self.answer(true);
            }
        }

        /// Advances the time and completes all writes, until none is left.
        fn rest(&mut self) {
            while let Some(due) = self.recorder.due() {
                self.now = self.now.max(due);
                self.write();
            }
        }

        fn text(&self) -> String {
            String::from_utf8_lossy(&self.file).into_owned()
        }

        /// The shortest file with the same content.
        fn short(&self) -> Vec<u8> {
            let rejoin = self.recorder.rejoin_after_leave;
            Recorder::new("me".into(), replayed(&self.file, rejoin)).content()
        }
    }

    fn is_append(write: Option<Write>) -> bool {
        matches!(write, Some(Write::Append { .. }))
    }

    fn is_replace(write: Option<Write>) -> bool {
        matches!(write, Some(Write::Replace { .. }))
    }

    // A waiting record must not depend on a later one to be written.
    #[test]
    fn first_record_is_written_at_once_and_later_ones_after_the_flush_interval() {
        let mut rig = Rig::new("", false);
        assert_eq!(rig.recorder.due(), None);
        rig.joined("me", 1);
        rig.write();
        assert_eq!((rig.text(), rig.recorder.due()), ("alive: me 127.0.0.1:1\n".into(), None));
        rig.recorder.advance(Clock::Event, 1);
        let due = rig.now + FLUSH_INTERVAL;
        assert_eq!((rig.poll_write(), rig.recorder.due()), (None, Some(due)));
        rig.recorder.advance(Clock::Query, 3);
        rig.now = due;
        let lines = Arc::from(&b"event-clock: 1\nquery-clock: 3\n"[..]);
        assert_eq!(rig.poll_write(), Some(Write::Append { lines, sync: false }));
        // New records wait until the write has a result.
        rig.recorder.advance(Clock::Event, 2);
        assert_eq!(rig.recorder.due(), None);
        rig.answer(true);
        assert_eq!(rig.recorder.due(), Some(due + FLUSH_INTERVAL));
        rig.rest();
        assert!(rig.text().ends_with("query-clock: 3\nevent-clock: 2\n"));
    }

    #[test]
    fn clocks_are_recorded_only_if_they_increase() {
        let mut rig = Rig::new("clock: 5\nevent-clock: 5\nquery-clock: 5\n", false);
        for time in [5, 3, 0] {
            rig.recorder.advance(Clock::Event, time);
            rig.recorder.advance(Clock::Query, time);
            rig.recorder.advance(Clock::Member, time);
        }
        assert_eq!((rig.recorder.due(), rig.recorder.line_count), (None, 0));
        rig.recorder.advance(Clock::Member, 6);
        rig.rest();
        assert!(rig.text().ends_with("query-clock: 5\nclock: 6\n"));
    }

    #[test]
    fn overlong_file_is_rewritten() {
        let mut rig = Rig::new("", false);
        rig.recorder.rewrite_min = 1024;
        rig.joined("me", 1);
        for time in 0..1024 {
            rig.recorder.advance(Clock::Event, time);
            rig.recorder.advance(Clock::Query, time);
            rig.now += FLUSH_INTERVAL;
            rig.write();
            // The limit, and the append that exceeded it.
            assert!(rig.file.len() < 1200, "{}", rig.file.len());
        }
        assert!(rig.stats.snapshot_rewrite_time.count() > 20);
        let got = replayed(&rig.file, false);
        assert_eq!((got.event_clock, got.query_clock, got.known.len()), (1023, 1023, 1));
        assert_eq!((got.skipped_lines, got.torn), (0, 0));
    }

    #[test]
    fn file_with_many_members_is_not_rewritten_repeatedly() {
        let long = "n".repeat(2000);
        let mut rig = Rig::new("", false);
        rig.recorder.rewrite_min = 1024;
        for i in 0..50 {
            rig.joined(&format!("{long}{i}"), 1);
            rig.rest();
        }
        let rewrites = rig.stats.snapshot_rewrite_time.count();
        assert!((2..10).contains(&rewrites), "{rewrites}");
        assert_eq!(replayed(&rig.file, false).known.len(), 50);
    }

    #[test]
    fn appends_continue_after_a_failed_rewrite() {
        let mut rig = Rig::new("", false);
        rig.recorder.rewrite_min = 100;
        for time in 1..10 {
            rig.recorder.advance(Clock::Event, time);
        }
        assert!(is_append(rig.poll_write()));
        rig.answer(true);
        rig.recorder.advance(Clock::Event, 10);
        let due = rig.now;
        assert!(is_replace(rig.poll_write()));
        rig.answer(false);
        assert_eq!(rig.recorder.due(), Some(due + FLUSH_INTERVAL));
        rig.now += FLUSH_INTERVAL;
        assert!(is_append(rig.poll_write()));
        rig.answer(true);
        // The rewrite is tried again later.
        assert_eq!(rig.recorder.due(), Some(due + RETRY_INTERVAL));
        rig.rest();
        assert_eq!(
            (rig.text(), rig.stats.snapshot_failures),
            ("clock: 0\nevent-clock: 10\nquery-clock: 0\n".into(), 1)
        );
    }

    #[test]
    fn failed_writes_alternate_between_append_and_rewrite_with_a_pause() {
        let mut rig = Rig::new("", false);
        rig.joined("a", 1);
        let began = rig.now;
        for (kind, at) in [
            (Kind::Append, began),
            (Kind::Replace, began),
            (Kind::Append, began),
            (Kind::Replace, began + RETRY_INTERVAL),
            (Kind::Append, began + RETRY_INTERVAL),
            (Kind::Replace, began + RETRY_INTERVAL * 2),
        ] {
            assert!(rig.recorder.due().unwrap() <= at);
            rig.now = rig.now.max(rig.recorder.due().unwrap());
            assert_eq!(rig.now, at);
            assert_eq!(is_append(rig.poll_write()), kind == Kind::Append);
            // Records during a write are not lost.
            rig.joined("b", 2);
            rig.answer(false);
        }
        rig.rest();
        assert_eq!(replayed(&rig.file, false).known.len(), 2);
        assert_eq!((rig.stats.snapshot_failures, rig.recorder.due()), (6, None));
    }

    #[test]
    fn unresponsive_disk_loses_no_record_and_uses_bounded_memory() {
        let mut rig = Rig::new("", false);
        rig.joined("me", 1);
        assert!(is_append(rig.poll_write()));
        for time in 1..200_000 {
            rig.recorder.advance(Clock::Event, time);
            assert!(rig.recorder.lines.len() <= WAITING_MAX);
        }
        rig.gone("nobody");
        rig.joined("late", 2);
        rig.answer(true);
        rig.now = rig.recorder.due().unwrap();
        assert!(is_replace(rig.poll_write()));
        // A failed rewrite loses no record either.
        rig.answer(false);
        rig.recorder.advance(Clock::Event, 200_000);
        rig.rest();
        let got = replayed(&rig.file, false);
        assert_eq!((got.event_clock, got.known.len()), (200_000, 2));
    }

    #[test]
    fn leave_discards_earlier_records_unless_rejoin_is_enabled() {
        for rejoin in [false, true] {
            let mut rig = Rig::new("", rejoin);
            rig.joined("me", 1);
            rig.joined("a", 2);
            rig.recorder.advance(Clock::Event, 42);
            rig.recorder.advance(Clock::Query, 50);
            rig.recorder.advance(Clock::Member, 100);
            rig.rest();
            rig.recorder.leave();
            assert!(rig.recorder.is_leaving());
            let lines = Arc::from(&b"leave\n"[..]);
            assert_eq!(rig.poll_write(), Some(Write::Append { lines, sync: true }));
            assert!(rig.recorder.is_leaving());
            rig.answer(true);
            assert!(!rig.recorder.is_leaving());
            // Later changes are not recorded.
            rig.recorder.leave();
            rig.joined("b", 3);
            rig.gone("a");
            rig.recorder.advance(Clock::Event, 43);
            assert_eq!(rig.recorder.due(), None);
            let got = replayed(&rig.file, rejoin);
            let clocks = (got.member_clock, got.event_clock, got.query_clock);
            if rejoin {
                assert_eq!((clocks, got.known.len(), got.ignored_leaves), ((100, 42, 50), 2, 1));
            } else {
                assert_eq!((clocks, got.known.len(), got.ignored_leaves), ((0, 0, 0), 0, 0));
            }
            // A rewrite has the same content.
            assert_eq!(replayed(&rig.recorder.content(), rejoin).known, got.known);
            assert_eq!(replayed(&rig.recorder.content(), rejoin).member_clock, got.member_clock);
            // The member clock is still recorded after the leave.
            rig.recorder.advance(Clock::Member, 102);
            rig.rest();
            assert!(rig.text().ends_with("leave\nclock: 102\n"));
            assert_eq!(replayed(&rig.recorder.content(), rejoin).member_clock, 102);
        }
    }

    #[test]
    fn leave_is_retried_but_not_waited_for_after_a_failed_write() {
        let mut rig = Rig::new("", false);
        rig.joined("a", 1);
        rig.poll_write();
        rig.answer(false);
        rig.poll_write();
        rig.answer(false);
        rig.poll_write();
        rig.answer(false);
        assert!(rig.poll_write().is_none());
        rig.recorder.leave();
        assert!(rig.recorder.is_leaving());
        assert!(is_replace(rig.poll_write()));
        rig.answer(false);
        assert!(!rig.recorder.is_leaving());
        rig.rest();
        assert_eq!(replayed(&rig.file, false).known.len(), 0);
        assert!(rig.text().contains("leave\n"));
    }

    #[test]
    fn last_write_contains_all_waiting_records_without_a_delay() {
        let mut rig = Rig::new("", false);
        rig.joined("a", 1);
        assert!(is_append(rig.poll_write()));
        rig.recorder.advance(Clock::Event, 7);
        rig.recorder.advance(Clock::Member, 2);
        let lines = Arc::from(&b"alive: a 127.0.0.1:1\nevent-clock: 7\nclock: 2\n"[..]);
        assert_eq!(rig.recorder.close(), Some(Write::Append { lines, sync: true }));
        assert_eq!(rig.recorder.close(), None);
        rig.joined("b", 1);
        rig.recorder.write_ended(rig.now, false, &mut rig.stats);
        assert_eq!((rig.recorder.due(), rig.poll_write()), (None, None));
    }

    #[test]
    fn names_and_addresses_that_a_line_cannot_store_are_refused() {
        let mut rig = Rig::new("", false);
        for name in ["a\nleave", "a\0b", "\n"] {
            assert!(!rig.recorder.add_member(&name.into(), &addr(1)));
            assert!(!rig.gone(name));
        }
        let nowhere = Address::new(b"?", 1);
        assert!(!rig.recorder.add_member(&"b".into(), &nowhere));
        rig.recorder.keep(&"b".into(), &nowhere);
        assert_eq!(rig.recorder.due(), None);
    }

    #[test]
    fn failed_members_are_recorded_again_while_no_other_member_is_present() {
        let mut rig = Rig::new("alive: old 127.0.0.1:9\n", false);
        rig.joined("me", 1);
        rig.joined("a", 2);
        rig.joined("b", 3);
        assert!(rig.gone("a") && rig.gone("b"));
        for (name, port) in [("a", 2), ("b", 3)] {
            rig.recorder.keep(&name.into(), &addr(port));
        }
        assert!(!rig.gone("b"), "declared to have left: not called any more");
        rig.rest();
        assert!(rig.text().ends_with(
            "not-alive: a\nnot-alive: b\nalive: a 127.0.0.1:2\nalive: b 127.0.0.1:3\nnot-alive: b\n"
        ));
        rig.joined("c", 4);
        rig.rest();
        assert!(rig.text().ends_with("not-alive: a\nalive: c 127.0.0.1:4\n"));
        assert!(rig.gone("c"));
        rig.recorder.keep(&"a".into(), &addr(2));
        rig.joined("a", 5);
        rig.rest();
        assert!(rig.text().ends_with("not-alive: c\nalive: a 127.0.0.1:2\nalive: a 127.0.0.1:5\n"));
        assert!(rig.gone("a"));
    }

    /// Runs random operations where every third write fails. At the end, the file must match the recorder.
    #[test]
    fn file_matches_the_recorder_after_random_failures() {
        let mut seed = [0; 32];
        for story in 0..200 {
            seed[0] = story;
            let mut rng = Rng::from_seed(seed);
            let mut rig = Rig::new("alive: old 127.0.0.1:9\nclock: 3\n", story % 2 == 0);
            rig.recorder.rewrite_min = 400;
            for _ in 0..300 {
                let name = format!("n{}", rng.below(6));
                match rng.below(9) {
                    0..3 => rig.joined(&name, rng.below(5) as u16),
                    3 => {
                        if rig.gone(&name) {
                            rig.recorder.keep(&name.as_str().into(), &addr(1));
                        }
                    }
                    4 => rig.recorder.advance(Clock::Event, rng.below(1000) as u64),
                    5 => rig.recorder.advance(Clock::Member, rng.below(1000) as u64),
                    6 => rig.now += Duration::from_millis(rng.below(2000) as u64),
                    _ if rig.pending.is_some() => rig.answer(rng.below(3) > 0),
                    _ => {
                        rig.poll_write();
                    }
                }
            }
            if rig.pending.is_some() {
                rig.answer(true);
            }
            if story % 3 == 0 {
                rig.recorder.leave();
            }
            rig.rest();
            let rejoin = rig.recorder.rejoin_after_leave;
            let again = replayed(&rig.recorder.content(), rejoin);
            let expected = Recorder::new("me".into(), again).content();
            assert_eq!(rig.short(), expected, "story {story}");
        }
    }
}
