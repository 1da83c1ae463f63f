//! Parses and writes the lines of a snapshot file.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::serf::absence::{Absence, AbsenceKind, NAME_MAX};
use crate::serf::keeping::Keeping;
use crate::swim::{Address, Instant, Name};

/// Longest line that is read or written, without its line end. The gossip layer rejects names above 16 KiB.
pub(super) const LINE_MAX: usize = 32 << 10;
/// The start of an entry of the roster, with the number of its format. Other programs take the line for a comment.
const ROSTER_PREFIX: &str = "# roster 1: ";
/// The starts of the lines about shared values, which are comments too. `roster/README.md` describes them.
const KEEPING_PREFIX: &str = "# values 1: member ";
const WITHHELD_PREFIX: &str = "# values 1: withheld ";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Record<'a> {
    Alive(&'a [u8], Address),
    NotAlive(&'a [u8]),
    Absent(&'a [u8], Absence),
    /// Where a live member keeps the values.
    Keeping(&'a [u8], Keeping),
    /// Whether this node waits for values that their holders don't send.
    Withheld(bool),
    Clock(Clock, u64),
    Leave,
    /// A comment, or a coordinate as written by old versions of HashiCorp's Serf.
    Nothing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clock {
    Member,
    Event,
    Query,
}

impl Clock {
    fn prefix(self) -> &'static str {
        match self {
            Self::Member => "clock: ",
            Self::Event => "event-clock: ",
            Self::Query => "query-clock: ",
        }
    }
}

/// Why a line was skipped. The messages are those of HashiCorp's Serf, where it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LineError {
    /// The line does not begin like any known record.
    #[error("Unrecognized snapshot line")]
    Unrecognized,
    /// The address of a member is missing, or is not an IP address with a port.
    #[error("Failed to parse address")]
    Address,
    /// The time of the member clock is not a number of 64 bits.
    #[error("Failed to convert clock time")]
    MemberClock,
    /// The time of the event clock is not a number of 64 bits.
    #[error("Failed to convert event clock time")]
    EventClock,
    /// The time of the query clock is not a number of 64 bits.
    #[error("Failed to convert query clock time")]
    QueryClock,
    /// A crash left zero bytes in place of a lost write. The rest of the line could look like another record.
    #[error("Damaged snapshot line")]
    Damaged,
    /// The line is longer than 32 KiB.
    #[error("Snapshot line is too long")]
    TooLong,
    /// The members before this one already use 64 MiB of memory, or the roster is full.
    #[error("Too many members in snapshot")]
    TooMany,
}

impl<'a> Record<'a> {
    /// Parses a line without its line end.
    pub(super) fn read(line: &'a [u8]) -> Result<Self, LineError> {
        if line.contains(&0) {
            return Err(LineError::Damaged);
        }
        if let Some(rest) = line.strip_prefix(b"alive: ") {
            // Names may contain spaces, addresses do not.
            let space = rest.iter().rposition(|b| *b == b' ').ok_or(LineError::Address)?;
            let addr = str::from_utf8(&rest[space + 1..]).ok().and_then(|text| text.parse().ok());
            let addr: SocketAddr = addr.ok_or(LineError::Address)?;
            return Ok(Self::Alive(&rest[..space], addr.into()));
        }
        if let Some(name) = line.strip_prefix(b"not-alive: ") {
            return Ok(Self::NotAlive(name));
        }
        if let Some(rest) = line.strip_prefix(ROSTER_PREFIX.as_bytes()) {
            return read_absence(rest).ok_or(LineError::Unrecognized);
        }
        if let Some(rest) = line.strip_prefix(KEEPING_PREFIX.as_bytes()) {
            return read_keeping(rest).ok_or(LineError::Unrecognized);
        }
        if let Some(digits) = line.strip_prefix(WITHHELD_PREFIX.as_bytes()) {
            return number(digits).map(|flag| Self::Withheld(flag != 0)).ok_or(LineError::Unrecognized);
        }
        for (clock, fault) in [
            (Clock::Member, LineError::MemberClock),
            (Clock::Event, LineError::EventClock),
            (Clock::Query, LineError::QueryClock),
        ] {
            if let Some(digits) = line.strip_prefix(clock.prefix().as_bytes()) {
                return number(digits).map(|time| Self::Clock(clock, time)).ok_or(fault);
            }
        }
        let is_ignored = line.starts_with(b"#") || line.starts_with(b"coordinate: ");
        let record = if line == b"leave" { Some(Self::Leave) } else { is_ignored.then_some(Self::Nothing) };
        record.ok_or(LineError::Unrecognized)
    }

    /// Appends the line with its line end.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let (prefix, name, suffix) = match *self {
            Self::Alive(name, ref addr) => ("alive: ", name, format!(" {addr}\n")),
            Self::NotAlive(name) => ("not-alive: ", name, "\n".into()),
            Self::Absent(name, ref absence) => {
                out.extend_from_slice(absence_prefix(absence).as_bytes());
                ("", name, "\n".into())
            }
            Self::Keeping(name, keeping) => {
                out.extend_from_slice(format!("{KEEPING_PREFIX}{} ", keeping as u8).as_bytes());
                ("", name, "\n".into())
            }
            Self::Withheld(is_withheld) => (WITHHELD_PREFIX, &[][..], format!("{}\n", u8::from(is_withheld))),
            Self::Clock(clock, time) => (clock.prefix(), &[][..], format!("{time}\n")),
            Self::Leave => ("leave", &[][..], "\n".into()),
            Self::Nothing => return,
        };
        [prefix.as_bytes(), name, suffix.as_bytes()].iter().for_each(|part| out.extend_from_slice(part));
    }
}

/// The name and the address in each `alive` line of a snapshot file, even if a later line removes that member.
#[doc(hidden)]
pub fn ever_alive(file: &[u8]) -> impl Iterator<Item = (&[u8], Address)> {
    file.split(|byte| *byte == b'\n').filter_map(|line| match Record::read(line) {
        Ok(Record::Alive(name, addr)) => Some((name, addr)),
        _ => None,
    })
}

fn read_absence(line: &[u8]) -> Option<Record<'_>> {
    let mut words = line.splitn(6, |byte| *byte == b' ');
    let kind = AbsenceKind::parse(words.next()?)?;
    let since = Instant::ZERO + Duration::from_secs(number(words.next()?)?);
    let ltime = number(words.next()?)?;
    let keeping = Keeping::from_number(number(words.next()?)?);
    let addr = match str::from_utf8(words.next()?).ok()? {
        "-" => None,
        text => Some(text.parse::<SocketAddr>().ok()?.into()),
    };

    // An editor may have removed the space before an empty name, or have added a carriage return.
    let name = words.next().unwrap_or_default();
    let name = name.strip_suffix(b"\r").unwrap_or(name);
    (name.len() <= NAME_MAX).then_some(Record::Absent(name, Absence { kind, since, ltime, keeping, addr }))
}

fn read_keeping(line: &[u8]) -> Option<Record<'_>> {
    let mut words = line.splitn(2, |byte| *byte == b' ');
    let keeping = Keeping::from_number(number(words.next()?)?);
    Some(Record::Keeping(words.next().unwrap_or_default(), keeping))
}

/// The line of an entry of the roster, up to its name.
fn absence_prefix(absence: &Absence) -> String {
    let kind = absence.kind.as_str();
    let since = absence.since.since(Instant::ZERO).as_secs();
    let addr = absence.addr.as_ref().and_then(Address::socket_addr);
    let addr = addr.map_or_else(|| "-".into(), |addr| addr.to_string());
    format!("{ROSTER_PREFIX}{kind} {since} {} {} {addr} ", absence.ltime, absence.keeping as u8)
}

/// Parses decimal digits. Signs and spaces are invalid.
fn number(digits: &[u8]) -> Option<u64> {
    digits.first().filter(|b| b.is_ascii_digit())?;
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Whether a line can store this name.
pub(super) fn can_hold(name: &Name) -> bool {
    let name = name.as_bytes();
    name.len() <= LINE_MAX - 128 && !name.iter().any(|b| matches!(b, b'\n' | 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(record: &Record<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        record.write(&mut out);
        out
    }

    #[test]
    fn written_records_are_read_unchanged() {
        let addr = |text: &str| text.parse::<SocketAddr>().unwrap().into();
        let in_memory =
            Absence { keeping: Keeping::Memory, ..Absence::new(AbsenceKind::Failed, Instant::ZERO, None) };
        for (record, line) in [
            (Record::Alive(b"a", addr("1.2.3.4:7946")), &b"alive: a 1.2.3.4:7946\n"[..]),
            (Record::Alive(b" a b ", addr("[fd00::1]:0")), b"alive:  a b  [fd00::1]:0\n"),
            (Record::Alive(b"", addr("1.2.3.4:5")), b"alive:  1.2.3.4:5\n"),
            (Record::Alive(b"\xff\r", addr("1.2.3.4:5")), b"alive: \xff\r 1.2.3.4:5\n"),
            (Record::NotAlive(b"alive: a 1.2.3.4:5"), b"not-alive: alive: a 1.2.3.4:5\n"),
            (Record::NotAlive(b""), b"not-alive: \n"),
            (Record::Clock(Clock::Member, 0), b"clock: 0\n"),
            (Record::Clock(Clock::Event, 7), b"event-clock: 7\n"),
            (Record::Clock(Clock::Query, u64::MAX), b"query-clock: 18446744073709551615\n"),
            (Record::Leave, b"leave\n"),
            (Record::Absent(b"a", in_memory), b"# roster 1: failed 0 0 2 - a\n"),
        ] {
            assert_eq!(written(&record), line);
            assert_eq!(Record::read(line.strip_suffix(b"\n").unwrap()), Ok(record));
        }
    }

    #[test]
    fn invalid_lines_return_their_fault() {
        for (line, fault) in [
            (&b""[..], LineError::Unrecognized),
            (b"leave ", LineError::Unrecognized),
            (b"alive:a 1.2.3.4:5", LineError::Unrecognized),
            (b"alive: a", LineError::Address),
            (b"alive: a 1.2.3.4", LineError::Address),
            (b"alive: a 1.2.3.4:5\r", LineError::Address),
            (b"alive: a example.com:5", LineError::Address),
            (b"clock: +5", LineError::MemberClock),
            (b"clock: ", LineError::MemberClock),
            (b"event-clock: 18446744073709551616", LineError::EventClock),
            (b"query-clock: 1.5", LineError::QueryClock),
            (b"\0\0clock: 5", LineError::Damaged),
            (b"clock: 5\0", LineError::Damaged),
        ] {
            assert_eq!(Record::read(line), Err(fault), "{}", line.escape_ascii());
        }
        for line in [&b"# anything"[..], b"#", b"coordinate: {}"] {
            assert_eq!(Record::read(line), Ok(Record::Nothing));
        }
    }

    #[test]
    fn names_with_line_breaks_or_zero_bytes_cannot_be_stored() {
        for (name, fits) in [("", true), ("a b", true), ("a\r", true), ("a\nleave", false), ("a\0", false)] {
            assert_eq!(can_hold(&name.into()), fits);
        }
        assert!(can_hold(&Name::from(&[b'a'; 16 << 10][..])));
        assert!(!can_hold(&Name::from(&[b'a'; LINE_MAX][..])));
    }
}
