//! Reads a snapshot file in chunks of any size. The result is the state at its end, and the skipped lines.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::{fmt, mem};

use super::record::{Clock, LINE_MAX, LineError, Record};
use crate::serf::absence::{Absence, NAME_MAX, ROSTER_MAX};
use crate::serf::keeping::Keeping;
use crate::swim::{Address, Escaped, Name};

/// Most bytes used for the members of a file. About half a million members fit, more than a cluster has.
const KNOWN_BYTES_MAX: usize = 64 << 20;
/// Approximate memory of a member, besides its name.
const MEMBER_BYTES: usize = 128;
/// Most entries of the roster that are read. The file also has dropped ones, until it is rewritten.
const ABSENCES_MAX: usize = 4 * ROSTER_MAX;
/// Most skipped lines that are stored. All others are only counted.
const SKIPPED_MAX: usize = 16;
/// Most bytes stored of a skipped line.
const EXCERPT_MAX: usize = 80;

/// The content of a snapshot file. A node with this value in [`crate::serf::Config::snapshot`] continues from it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshot {
    /// The last known members, sorted by name. Usually includes the local node.
    pub known: Vec<(Name, Address)>,
    /// The member clock at the line of each known member, unless that was 0.
    pub(crate) joined_at: BTreeMap<Name, u64>,
    /// Where the known members keep the values. One without an entry counts as a disk.
    pub(crate) keeping: BTreeMap<Name, Keeping>,
    pub(crate) lacks_withheld_values: bool,
    pub(crate) roster: BTreeMap<Name, Absence>,
    pub(crate) before_leave: BeforeLeave,
    /// The latest Lamport time of an intent, or 0.
    pub member_clock: u64,
    /// The latest Lamport time of a user event, or 0.
    pub event_clock: u64,
    /// Whether a line states that the event clock is 0. Without any such line, the node cannot tell old events from
    /// those that it has missed.
    pub(crate) has_zero_event_clock: bool,
    /// The latest Lamport time of a query, or 0.
    pub query_clock: u64,
    /// Whether records before a leave stay valid. Applies to this file, and to later leaves of the node.
    pub rejoin_after_leave: bool,
    /// Number of leaves that were ignored because of `rejoin_after_leave`.
    pub ignored_leaves: u64,
    /// Size of all complete lines, in bytes.
    pub whole: u64,
    /// Size of an ignored, incomplete last line, in bytes. The driver must cut it off before it appends a line.
    pub torn: u64,
    /// The first skipped lines, at most 16.
    pub skipped: Vec<Skipped>,
    /// Number of all skipped lines.
    pub skipped_lines: u64,
}

/// The cluster that a node has last left.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BeforeLeave {
    /// The names of its members, present or not.
    pub(crate) members: BTreeSet<Name>,
    pub(crate) roster: BTreeMap<Name, Absence>,
}

/// A skipped line of a snapshot file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skipped {
    /// Line number, from 1.
    pub line: u64,
    /// Why the line was skipped.
    pub reason: LineError,
    excerpt: Vec<u8>,
}

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rest = if self.excerpt.len() == EXCERPT_MAX { "…" } else { "" };
        write!(f, "{}: {}{rest}", self.reason, Escaped(String::from_utf8_lossy(&self.excerpt)))
    }
}

/// Parser for a snapshot file. Takes the file in chunks of any size.
///
/// ```
/// use serfdom_proto::serf::snapshot::Replay;
///
/// let mut replay = Replay::new(false);
/// replay.feed(b"alive: web-1 10.0.0.1:7946\nevent-cl");
/// replay.feed(b"ock: 7\n");
///
/// let snapshot = replay.finish();
/// assert_eq!(snapshot.known.len(), 1);
/// assert_eq!(snapshot.event_clock, 7);
/// ```
#[derive(Debug, Default)]
pub struct Replay {
    known: BTreeMap<Name, Address>,
    known_bytes: usize,
    /// The start of an incomplete line.
    line: Vec<u8>,
    /// Full length of that line. Only the first [`LINE_MAX`] + 1 bytes are stored.
    line_len: u64,
    lines: u64,
    snapshot: Snapshot,
}

impl Replay {
    /// Creates a parser. Unless `rejoin_after_leave` is set, a leave discards all records before it.
    pub fn new(rejoin_after_leave: bool) -> Self {
        Self { snapshot: Snapshot { rejoin_after_leave, ..Snapshot::default() }, ..Self::default() }
    }

    /// Parses the next chunk of the file.
    pub fn feed(&mut self, mut bytes: &[u8]) {
        while let Some(end) = bytes.iter().position(|b| *b == b'\n') {
            self.buffer(&bytes[..end]);
            let mut line = mem::take(&mut self.line);
            self.parse_line(&line);
            line.clear();
            self.line = line;
            self.snapshot.whole += mem::take(&mut self.line_len) + 1;
            bytes = &bytes[end + 1..];
        }
        self.buffer(bytes);
    }

    /// Returns the result at the end of the file.
    #[must_use]
    pub fn finish(self) -> Snapshot {
        Snapshot { known: self.known.into_iter().collect(), torn: self.line_len, ..self.snapshot }
    }

    fn buffer(&mut self, bytes: &[u8]) {
        self.line_len += bytes.len() as u64;
        let room = (LINE_MAX + 1).saturating_sub(self.line.len());
        self.line.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }

    /// If the line is too long, `line` has only its start.
    fn parse_line(&mut self, line: &[u8]) {
        self.lines += 1;
        let record = if line.len() > LINE_MAX { Err(LineError::TooLong) } else { Record::read(line) };
        let Err(reason) = record.and_then(|record| self.apply(record)) else { return };
        self.snapshot.skipped_lines += 1;
        if self.snapshot.skipped.len() < SKIPPED_MAX {
            let excerpt = line[..line.len().min(EXCERPT_MAX)].to_vec();
            self.snapshot.skipped.push(Skipped { line: self.lines, reason, excerpt });
        }
    }

    fn apply(&mut self, record: Record<'_>) -> Result<(), LineError> {
        let roster = &mut self.snapshot.roster;
        if let Record::Alive(name, _) = record {
            roster.remove(name);
            self.snapshot.keeping.remove(name);
            if self.snapshot.member_clock > 0
                && self.snapshot.joined_at.len() < ROSTER_MAX
                && name.len() <= NAME_MAX
            {
                self.snapshot.joined_at.insert(name.into(), self.snapshot.member_clock);
            }
        }

        match record {
            Record::Absent(name, _) if roster.len() >= ABSENCES_MAX && !roster.contains_key(name) => {
                return Err(LineError::TooMany);
            }
            Record::Absent(name, absence) => _ = roster.insert(name.into(), absence),
            Record::Alive(name, addr) if let Some(known) = self.known.get_mut(name) => *known = addr,
            Record::Alive(name, addr) => {
                let bytes = self.known_bytes + name.len() + MEMBER_BYTES;
                if bytes > KNOWN_BYTES_MAX {
                    return Err(LineError::TooMany);
                }
                self.known_bytes = bytes;
                self.known.insert(name.into(), addr);
            }
            Record::Keeping(name, keeping) if let Some((name, _)) = self.known.get_key_value(name) => {
                self.snapshot.keeping.insert(name.clone(), keeping);
            }
            Record::Withheld(is_withheld) => self.snapshot.lacks_withheld_values = is_withheld,
            Record::NotAlive(name) => {
                self.snapshot.keeping.remove(name);
                self.snapshot.joined_at.remove(name);
                if self.known.remove(name).is_some() {
                    self.known_bytes -= name.len() + MEMBER_BYTES;
                }
            }
            Record::Clock(Clock::Member, time) => self.snapshot.member_clock = time,
            Record::Clock(Clock::Event, time) => {
                self.snapshot.event_clock = time;
                self.snapshot.has_zero_event_clock = time == 0;
            }
            Record::Clock(Clock::Query, time) => self.snapshot.query_clock = time,
            Record::Leave if self.snapshot.rejoin_after_leave => self.snapshot.ignored_leaves += 1,
            Record::Leave => {
                let roster = mem::take(roster);
                let absent = roster.iter().filter(|(_, it)| it.addr.is_some()).map(|(name, _)| name.clone());
                let members: BTreeSet<Name> = mem::take(&mut self.known).into_keys().chain(absent).collect();
                if members.len() > 1 {
                    self.snapshot.before_leave = BeforeLeave { members, roster };
                }

                self.snapshot.joined_at.clear();
                self.snapshot.keeping.clear();
                self.known_bytes = 0;
                self.snapshot.member_clock = 0;
                self.snapshot.event_clock = 0;
                self.snapshot.has_zero_event_clock = false;
                self.snapshot.query_clock = 0;
            }
            Record::Keeping(..) | Record::Nothing => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use alloc::borrow::ToOwned as _;
    use alloc::format;
    use alloc::string::ToString;

    use super::*;

    fn replay(bytes: &[u8]) -> Snapshot {
        let mut replay = Replay::new(false);
        replay.feed(bytes);
        replay.finish()
    }

    fn names(snapshot: &Snapshot) -> Vec<String> {
        snapshot.known.iter().map(|(name, _)| name.to_string()).collect()
    }

    #[test]
    fn skipped_lines_are_reported_with_their_number_and_an_excerpt() {
        let long = "x".repeat(100_000);
        let got = replay(
            [
                &b"clock: 1\nwhat\x1b\xff\n\0\0clock: 5\nalive: "[..],
                long.as_bytes(),
                b"\nclock: abc\nclock: 2\n",
            ]
            .concat()
            .as_slice(),
        );
        assert_eq!((got.member_clock, got.skipped_lines, got.torn), (2, 4, 0));
        let lines: Vec<_> = got.skipped.iter().map(|s| (s.line, s.to_string())).collect();
        let shown = |line, text: &str| (line, text.to_owned());
        assert_eq!(
            lines,
            [
                shown(2, "Unrecognized snapshot line: what\\u{1b}\u{fffd}"),
                shown(3, "Damaged snapshot line: \\u{0}\\u{0}clock: 5"),
                shown(4, &format!("Snapshot line is too long: alive: {}…", &long[..73])),
                shown(5, "Failed to convert clock time: clock: abc"),
            ]
        );
        let many = replay("?\n".repeat(1000).as_bytes());
        assert_eq!((many.skipped.len(), many.skipped_lines), (SKIPPED_MAX, 1000));
    }

    // File systems can leave a block of zero bytes after a power failure.
    #[test]
    fn torn_and_lost_writes_only_affect_their_own_lines() {
        let got = replay(b"alive: a 1.2.3.4:5\nclock: 7\nevent-clock: 99");
        assert_eq!((names(&got), got.member_clock, got.event_clock), (Vec::from(["a".to_owned()]), 7, 0));
        assert_eq!((got.whole, got.torn, got.skipped_lines), (28, 15, 0));
        let mut holed = b"alive: a 1.2.3.4:5\nalive: b 1.2".to_vec();
        holed.extend([0; 9000]);
        holed.extend(b"clock: 3\nclock: 4\n");
        let got = replay(&holed);
        assert_eq!((names(&got), got.member_clock, got.skipped_lines), (Vec::from(["a".to_owned()]), 4, 1));
        assert_eq!((got.whole, got.torn), (holed.len() as u64, 0));
    }

    #[test]
    fn chunk_size_does_not_change_the_result() {
        let mut file = b"alive: a 1.2.3.4:5\n\nalive: b 1.2.3.4:6\nnot-alive: a\nleave\nclock: 9\n".to_vec();
        file.extend([b'y'; LINE_MAX + 5]);
        file.extend(b"\nalive: a b 1.2.3.4:5\nevent-clock: 4\nhalf");
        let whole = replay(&file);
        assert_eq!((names(&whole), whole.member_clock, whole.torn), (Vec::from(["a b".to_owned()]), 9, 4));
        for size in [1, 2, 3, 7, 64, 4096] {
            let mut pieces = Replay::new(false);
            file.chunks(size).for_each(|piece| pieces.feed(piece));
            assert_eq!(pieces.finish(), whole, "{size}");
        }
    }

    #[test]
    fn line_of_many_megabytes_uses_little_memory() {
        let mut replay = Replay::new(false);
        let piece = [b'x'; 1 << 16];
        for _ in 0..(1 << 10) {
            replay.feed(&piece);
            assert!(replay.line.capacity() < 4 * LINE_MAX);
        }
        replay.feed(b"\nclock: 5\n");
        let got = replay.finish();
        assert_eq!((got.member_clock, got.skipped_lines, got.whole), (5, 1, (1 << 26) + 10));
    }

    #[test]
    fn members_beyond_the_memory_limit_are_skipped() {
        let mut replay = Replay::new(false);
        let name = "n".repeat(16 << 10);
        let fit = KNOWN_BYTES_MAX / (name.len() + 5 + MEMBER_BYTES);
        for i in 0..fit + 3 {
            replay.feed(format!("alive: {name}{i:05} 1.2.3.4:5\n").as_bytes());
        }
        // Known members can still change, and a removed member makes room for another one.
        replay.feed(format!("alive: {name}00000 1.2.3.4:6\nnot-alive: {name}00001\n").as_bytes());
        replay.feed(format!("alive: {name}99999 1.2.3.4:7\n").as_bytes());
        let got = replay.finish();
        assert_eq!((got.known.len(), got.skipped_lines), (fit, 3));
        assert_eq!(got.skipped[0].reason, LineError::TooMany);
        assert_eq!((got.known[0].1.port, got.known[fit - 1].1.port), (6, 7));
    }
}
