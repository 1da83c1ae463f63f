//! The connection to the system's log daemon: one datagram per line, in the format of RFC 3164.
//!
//! Sending never blocks. Lines that the daemon does not take at once are dropped and counted. After a restart
//! of the daemon, the connection is restored.

use std::io::ErrorKind::WouldBlock;
use std::path::{Path, PathBuf};

use chrono::NaiveDateTime;
use log::Level;
use socket2::{Domain, SockAddr, Socket, Type};

use crate::text::printable;

/// Sockets of log daemons on Linux, macOS and the BSDs.
pub(crate) const SOCKETS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];
/// Maximum size of a datagram. Daemons cut or drop longer ones.
const DATAGRAM_MAX: usize = 8 << 10;
/// The names of all facilities by code. Codes 12 to 15 have no common names.
#[rustfmt::skip]
pub(crate) const FACILITIES: [&str; 24] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP",
    "", "", "", "", "LOCAL0", "LOCAL1", "LOCAL2", "LOCAL3", "LOCAL4", "LOCAL5", "LOCAL6", "LOCAL7",
];

/// Why the agent cannot send its log to the log daemon.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SyslogError {
    #[error("Syslog setup failed: invalid syslog facility: {0}")]
    Facility(String),
    #[error("Syslog setup failed: Unix syslog delivery error")]
    NoDaemon,
}

/// A connection to the log daemon.
#[derive(Debug)]
pub(crate) struct Syslog {
    facility: usize,
    paths: Vec<PathBuf>,
    /// `None` while no daemon listens.
    socket: Option<Socket>,
    dropped: u64,
}

impl Syslog {
    /// Connects to the first of these paths at which a daemon listens. The case of the facility does not matter.
    pub(crate) fn connect(facility: &str, paths: &[impl AsRef<Path>]) -> Result<Self, SyslogError> {
        let name = facility.to_uppercase();
        let code = FACILITIES.iter().position(|known| !name.is_empty() && *known == name);
        let facility = code.ok_or(SyslogError::Facility(name))?;
        let paths: Vec<_> = paths.iter().map(|path| path.as_ref().to_owned()).collect();
        let socket = Some(connect_any(&paths).ok_or(SyslogError::NoDaemon)?);
        Ok(Self { facility, paths, socket, dropped: 0 })
    }

    /// Sends a line, or counts it as lost. After a loss the daemon first receives the number of lost lines.
    pub(super) fn send(&mut self, level: Level, at: NaiveDateTime, text: &str) {
        let note = |count| format!("agent: dropped {count} lines: the log daemon did not accept them");
        if self.dropped > 0 && self.deliver(&self.datagram(Level::Warn, at, &note(self.dropped))) {
            self.dropped = 0;
        }
        if self.dropped > 0 || !self.deliver(&self.datagram(level, at, text)) {
            self.dropped += 1;
        }
    }

    fn datagram(&self, level: Level, at: NaiveDateTime, text: &str) -> String {
        let severity = match level {
            Level::Error => 3,
            Level::Warn => 4,
            // A notice, as in HashiCorp's agent.
            Level::Info => 5,
            Level::Debug | Level::Trace => 7,
        };
        let (time, pid, text) = (at.format("%b %e %H:%M:%S"), std::process::id(), printable(text));
        let mut line = format!("<{}>{time} serf[{pid}]: {text}", self.facility << 3 | severity);
        line.truncate(line.floor_char_boundary(DATAGRAM_MAX));
        line
    }

    fn deliver(&mut self, line: &str) -> bool {
        match self.socket.as_ref().map(|socket| socket.send(line.as_bytes())) {
            Some(Ok(_)) => return true,
            // The daemon is there, but slow.
            Some(Err(error)) if error.kind() == WouldBlock => return false,
            // The daemon has gone. A new one may listen.
            _ => self.socket = connect_any(&self.paths),
        }
        self.socket.as_ref().is_some_and(|socket| socket.send(line.as_bytes()).is_ok())
    }
}

fn connect_any(paths: &[PathBuf]) -> Option<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::DGRAM, None).ok()?;
    socket.set_nonblocking(true).ok()?;
    let connect = |path| socket.connect(&SockAddr::unix(path)?);
    paths.iter().any(|path| connect(path).is_ok()).then_some(socket)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::net::UnixDatagram;

    use super::*;
    use crate::files::testing::Directory;
    use crate::logging::Log;

    fn daemon(path: &Path) -> UnixDatagram {
        let socket = UnixDatagram::bind(path).expect("a free path");
        socket.set_nonblocking(true).expect("possible");
        socket
    }

    /// The received lines, without time and process id.
    fn received(daemon: &UnixDatagram) -> Vec<String> {
        let mut buffer = vec![0; DATAGRAM_MAX + 1];
        let mut lines = Vec::new();
        while let Ok(n) = daemon.recv(&mut buffer) {
            let line = String::from_utf8(buffer[..n].to_vec()).expect("text");
            let (priority, rest) = line.split_once('>').expect("a priority");
            assert_eq!(rest.as_bytes()[15], b' ', "{line}");
            let text = rest[16..].strip_prefix(&format!("serf[{}]: ", std::process::id())).expect("a tag");
            lines.push(format!("{priority}>{text}"));
        }
        lines
    }

    #[test]
    fn daemon_receives_the_lines_of_the_console() {
        let directory = Directory::new();
        let path = directory.path().join("log");
        let daemon = daemon(&path);
        let log = Log::new(|_| {});
        let paths = [directory.path().join("none"), path];
        log.state().syslog = Some(Syslog::connect("local0", &paths).expect("a daemon"));
        let log_line = |level, text: &str| {
            let args = format_args!("{text}");
            log::Log::log(&log, &log::Record::builder().level(level).target("agent").args(args).build());
        };
        log_line(Level::Error, "failed\n");
        log_line(Level::Warn, "[odd] sign");
        log_line(Level::Info, "two\nlines");
        log_line(Level::Debug, "hidden");
        let lines = ["<131>agent: failed", "<132>agent: [odd] sign", "<133>agent: two\\nlines"];
        assert_eq!(received(&daemon), lines);
        log.state().level = Level::Trace;
        log_line(Level::Trace, "shown");
        assert_eq!(received(&daemon), ["<135>agent: shown"]);
    }

    #[test]
    fn restarted_daemon_receives_the_number_of_dropped_lines() {
        let directory = Directory::new();
        let path = directory.path().join("log");
        let first = daemon(&path);
        let mut syslog = Syslog::connect("daemon", &[&path]).expect("a daemon");
        let at = NaiveDateTime::default();
        drop(first);
        fs::remove_file(&path).expect("its socket");
        syslog.send(Level::Info, at, "one");
        syslog.send(Level::Info, at, "two");
        let second = daemon(&path);
        syslog.send(Level::Info, at, "three");
        let expected = ["<28>agent: dropped 2 lines: the log daemon did not accept them", "<29>three"];
        assert_eq!(received(&second), expected);
        // If the daemon restarts between two lines, nothing is lost.
        drop(second);
        fs::remove_file(&path).expect("its socket");
        let third = daemon(&path);
        syslog.send(Level::Info, at, "four");
        assert_eq!(received(&third), ["<29>four"]);
    }

    #[test]
    fn slow_daemon_does_not_block_the_sender() {
        let directory = Directory::new();
        let path = directory.path().join("log");
        let daemon = daemon(&path);
        let mut syslog = Syslog::connect("USER", &[path]).expect("a daemon");
        let at = NaiveDateTime::default();
        // More than any system buffers.
        let long = "x".repeat(DATAGRAM_MAX);
        let sent = 1 << 12;
        (0..sent).for_each(|_| syslog.send(Level::Info, at, &long));
        let taken = received(&daemon).len() as u64;
        assert!(taken > 0 && syslog.dropped == sent - taken, "{taken} taken, {} lost", syslog.dropped);
        syslog.send(Level::Info, at, "last");
        assert_eq!(received(&daemon).last().map(String::as_str), Some("<13>last"));
        assert_eq!(syslog.dropped, 0);
    }

    #[test]
    fn lines_have_the_format_of_rfc_3164() {
        let directory = Directory::new();
        let path = directory.path().join("log");
        let _daemon = daemon(&path);
        let syslog = Syslog::connect("kern", &[path]).expect("a daemon");
        let day = |day| chrono::NaiveDate::from_ymd_opt(2026, 2, day).and_then(|d| d.and_hms_opt(3, 4, 5));
        let pid = std::process::id();
        for (at, shown) in [(day(1), "Feb  1 03:04:05"), (day(11), "Feb 11 03:04:05")] {
            let line = syslog.datagram(Level::Error, at.expect("a day"), "agent: text");
            assert_eq!(line, format!("<3>{shown} serf[{pid}]: agent: text"));
        }
        let long = syslog.datagram(Level::Error, NaiveDateTime::default(), &"é".repeat(DATAGRAM_MAX));
        assert!((DATAGRAM_MAX - 1..=DATAGRAM_MAX).contains(&long.len()));
    }

    #[test]
    fn unknown_facility_and_missing_daemon_are_reported() {
        let error = Syslog::connect("local9", &[""; 0]).expect_err("no such facility").to_string();
        assert_eq!(error, "Syslog setup failed: invalid syslog facility: LOCAL9");
        let error = Syslog::connect("mail", &[""; 0]).expect_err("no daemon").to_string();
        assert_eq!(error, "Syslog setup failed: Unix syslog delivery error");
    }
}
