//! The connection to the system's log daemon: one datagram per line, in the format of RFC 3164.
//!
//! Sending never blocks. Lines that the daemon does not take at once are dropped and counted. After a restart
//! of the daemon, the connection is restored.

use std::io;
use std::path::PathBuf;

use chrono::NaiveDateTime;
use log::Level;
use socket2::{Domain, SockAddr, Socket, Type};
use thiserror::Error;

use crate::text::printable;

/// Sockets of log daemons on Linux, macOS and the BSDs.
const SOCKETS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];
/// Maximum size of a datagram. Daemons cut or drop longer ones.
const DATAGRAM_MAX: usize = 8 << 10;
/// The program name in each line.
const TAG: &str = "serf";
/// The names of all facilities by code. Codes 12 to 15 have no common names.
#[rustfmt::skip]
const FACILITIES: [&str; 24] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP",
    "", "", "", "", "LOCAL0", "LOCAL1", "LOCAL2", "LOCAL3", "LOCAL4", "LOCAL5", "LOCAL6", "LOCAL7",
];

/// Why the agent cannot send its log to the log daemon.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SyslogError {
    /// The value of `syslog_facility` is not a known facility.
    #[error("Syslog setup failed: invalid syslog facility: {0}")]
    Facility(String),
    /// No daemon listens on any of the known sockets.
    #[error("Syslog setup failed: Unix syslog delivery error")]
    NoDaemon,
}

/// A connection to the log daemon.
#[derive(Debug)]
pub struct Syslog {
    facility: u8,
    paths: Vec<PathBuf>,
    /// `None` while no daemon listens.
    socket: Option<Socket>,
    dropped: u64,
}

impl Syslog {
    /// Connects to the log daemon of this machine.
    pub fn connect(facility: &str) -> Result<Self, SyslogError> {
        Self::connect_to(facility, SOCKETS.map(PathBuf::from).to_vec())
    }

    /// Connects to the first of these paths at which a daemon listens. The case of the facility does not matter.
    pub fn connect_to(facility: &str, paths: Vec<PathBuf>) -> Result<Self, SyslogError> {
        let name = facility.to_uppercase();
        let code = (0..).zip(FACILITIES).find(|(_, known)| !name.is_empty() && *known == name);
        let (facility, _) = code.ok_or(SyslogError::Facility(name))?;
        let socket = Some(connect_any(&paths).ok_or(SyslogError::NoDaemon)?);
        Ok(Self { facility, paths, socket, dropped: 0 })
    }

    /// Sends a line, or counts it as lost. After a loss the daemon first receives the number of lost lines.
    pub(crate) fn send(&mut self, level: Level, at: NaiveDateTime, text: &str) {
        if self.dropped > 0 {
            let note = format!("agent: dropped {} lines: the log daemon did not accept them", self.dropped);
            if !self.deliver(&self.datagram(Level::Warn, at, &note)) {
                self.dropped += 1;
                return;
            }
            self.dropped = 0;
        }
        if !self.deliver(&self.datagram(level, at, text)) {
            self.dropped += 1;
        }
    }

    fn datagram(&self, level: Level, at: NaiveDateTime, text: &str) -> String {
        let priority = self.facility << 3 | severity(level);
        let (time, pid, text) = (at.format("%b %e %H:%M:%S"), std::process::id(), printable(text));
        let mut line = format!("<{priority}>{time} {TAG}[{pid}]: {text}");
        line.truncate(line.floor_char_boundary(DATAGRAM_MAX));
        line
    }

    fn deliver(&mut self, line: &str) -> bool {
        let send = |socket: &Socket| socket.send(line.as_bytes()).map(drop);
        match self.socket.as_ref().map_or_else(|| Err(io::ErrorKind::NotConnected.into()), send) {
            Ok(()) => return true,
            // The daemon is there, but slow.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
            Err(_) => {}
        }
        // The daemon has gone. A new one may listen.
        self.socket = connect_any(&self.paths);
        self.socket.as_ref().is_some_and(|socket| send(socket).is_ok())
    }
}

fn connect_any(paths: &[PathBuf]) -> Option<Socket> {
    paths.iter().find_map(|path| {
        let socket = Socket::new(Domain::UNIX, Type::DGRAM, None).ok()?;
        socket.set_nonblocking(true).ok()?;
        socket.connect(&SockAddr::unix(path).ok()?).ok()?;
        Some(socket)
    })
}

/// The names of all facilities.
pub(crate) fn facilities() -> impl Iterator<Item = &'static str> {
    FACILITIES.into_iter().filter(|name| !name.is_empty())
}

/// The syslog severity of a level. `Info` becomes a notice, as in HashiCorp's agent.
fn severity(level: Level) -> u8 {
    match level {
        Level::Error => 3,
        Level::Warn => 4,
        Level::Info => 5,
        Level::Debug | Level::Trace => 7,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::net::UnixDatagram;
    use std::path::Path;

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
            let text = rest[16..].strip_prefix(&format!("{TAG}[{}]: ", std::process::id())).expect("a tag");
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
        let paths = vec![directory.path().join("none"), path];
        log.set_syslog(Syslog::connect_to("local0", paths).expect("a daemon"));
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
        log.set_level(Level::Trace);
        log_line(Level::Trace, "shown");
        assert_eq!(received(&daemon), ["<135>agent: shown"]);
    }

    #[test]
    fn restarted_daemon_receives_the_number_of_dropped_lines() {
        let directory = Directory::new();
        let path = directory.path().join("log");
        let first = daemon(&path);
        let mut syslog = Syslog::connect_to("daemon", vec![path.clone()]).expect("a daemon");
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
        let mut syslog = Syslog::connect_to("USER", vec![path]).expect("a daemon");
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
        let syslog = Syslog::connect_to("kern", vec![path]).expect("a daemon");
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
        let error = Syslog::connect_to("local9", Vec::new()).expect_err("no such facility").to_string();
        assert_eq!(error, "Syslog setup failed: invalid syslog facility: LOCAL9");
        let error = Syslog::connect_to("mail", Vec::new()).expect_err("no daemon").to_string();
        assert_eq!(error, "Syslog setup failed: Unix syslog delivery error");
    }
}
