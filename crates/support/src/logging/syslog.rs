//! The connection to the system's log daemon: one message per line, in the format of RFC 3164.
//!
//! Sending never blocks. Lines wait in a [`Queue`] while the daemon is slow or restarts.

use std::io;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use chrono::NaiveDateTime;
use log::Level;
use socket2::{Domain, SockAddr, Socket, Type};

use crate::logging::queue::Queue;
use crate::text::printable;

/// Sockets of log daemons on Linux, macOS and the BSDs.
pub const SOCKETS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];
/// Maximum size of a message. Daemons cut or drop longer ones.
const MESSAGE_MAX: usize = 8 << 10;
/// Pause before a new attempt to connect.
const RECONNECT_PAUSE: Duration = Duration::from_millis(250);
/// A message is dropped after this many failed sends, each on a new connection. It may be too long for the
/// system.
const ATTEMPTS_MAX: usize = 3;
/// How long an agent that ends waits for the daemon to take the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The names of all facilities by code. Codes 12 to 15 have no common names.
#[rustfmt::skip]
pub const FACILITIES: [&str; 24] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV", "FTP",
    "", "", "", "", "LOCAL0", "LOCAL1", "LOCAL2", "LOCAL3", "LOCAL4", "LOCAL5", "LOCAL6", "LOCAL7",
];

/// Why the agent cannot send its log to the log daemon.
#[derive(Debug, thiserror::Error)]
pub enum SyslogError {
    #[error("Syslog setup failed: invalid syslog facility: {0}")]
    Facility(String),
    #[error("Syslog setup failed: Unix syslog delivery error")]
    NoDaemon,
}

/// Sends lines to the log daemon.
#[derive(Debug)]
pub struct Syslog {
    facility: usize,
    queue: Queue,
}

impl Syslog {
    /// Connects to the first of these paths at which a daemon listens. The case of the facility does not
    /// matter.
    pub fn connect(facility: &str, paths: &[impl AsRef<Path>]) -> Result<Self, SyslogError> {
        let name = facility.to_uppercase();
        let code = FACILITIES.iter().position(|known| !name.is_empty() && *known == name);
        let facility = code.ok_or(SyslogError::Facility(name))?;

        let paths: Vec<_> = paths.iter().map(|path| path.as_ref().to_owned()).collect();
        let connection = Connection::to_any(&paths).ok_or(SyslogError::NoDaemon)?;
        let mut daemon = Daemon { paths, connection: Some(connection) };

        let queue = Queue::to("syslog", move |message, _| daemon.deliver(message));
        Ok(Self { facility, queue })
    }

    /// Queues a line, or counts it as lost. After a loss the daemon first receives the number of lost lines.
    pub(super) fn send(&self, level: Level, at: NaiveDateTime, text: &str) {
        let note = |count| {
            let text = format!("agent: dropped {count} lines: the log daemon did not accept them");
            self.message(Level::Warn, at, &text)
        };
        self.queue.write(self.message(level, at, text), note);
    }

    /// Waits until the daemon has received all lines, but not longer than [`FLUSH_TIMEOUT`].
    pub(super) fn flush(&self) {
        self.queue.flush(FLUSH_TIMEOUT);
    }

    fn message(&self, level: Level, at: NaiveDateTime, text: &str) -> String {
        let severity = match level {
            Level::Error => 3,
            Level::Warn => 4,
            // A notice, as in HashiCorp's agent.
            Level::Info => 5,
            Level::Debug | Level::Trace => 7,
        };
        let priority = (self.facility << 3) | severity;
        let time = at.format("%b %e %H:%M:%S");
        let pid = std::process::id();

        let mut line = format!("<{priority}>{time} serf[{pid}]: {}", printable(text));
        line.truncate(line.floor_char_boundary(MESSAGE_MAX));
        line
    }
}

/// The log daemon, as the thread of the queue sees it.
struct Daemon {
    paths: Vec<PathBuf>,
    /// `None` after a failure.
    connection: Option<Connection>,
}

impl Daemon {
    /// Sends a message. Blocks while the daemon is slow or absent. Returns false if the message was rejected.
    fn deliver(&mut self, message: &str) -> bool {
        for attempt in 0..ATTEMPTS_MAX {
            // The first failure usually means that a new daemon listens.
            if attempt > 1 {
                sleep(RECONNECT_PAUSE);
            }

            let mut connection = self.connection.take().unwrap_or_else(|| self.reconnect());
            if connection.send(message).is_ok() {
                self.connection = Some(connection);
                return true;
            }
        }
        false
    }

    fn reconnect(&self) -> Connection {
        loop {
            match Connection::to_any(&self.paths) {
                Some(connection) => return connection,
                None => sleep(RECONNECT_PAUSE),
            }
        }
    }
}

struct Connection {
    socket: Socket,
    kind: Type,
}

impl Connection {
    fn to_any(paths: &[PathBuf]) -> Option<Self> {
        for path in paths {
            for kind in [Type::DGRAM, Type::STREAM] {
                if let Ok(connection) = Self::to(path, kind) {
                    return Some(connection);
                }
            }
        }
        None
    }

    fn to(path: &Path, kind: Type) -> io::Result<Self> {
        let socket = Socket::new(Domain::UNIX, kind, None)?;

        // A daemon that accepts no connections must not block the start or a reload.
        socket.set_nonblocking(true)?;
        socket.connect(&SockAddr::unix(path)?)?;
        socket.set_nonblocking(false)?;
        Ok(Self { socket, kind })
    }

    fn send(&mut self, message: &str) -> io::Result<()> {
        // In a stream, a line break ends the message. The message itself has none.
        let end = if self.kind == Type::STREAM { "\n" } else { "" };
        self.socket.write_all([message, end].concat().as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::{BufRead, BufReader};
    use std::os::unix::net::{UnixDatagram, UnixListener};

    use serfdom_testing::Directory;

    use super::*;
    use crate::logging::Log;

    fn daemon(path: &Path) -> UnixDatagram {
        let socket = UnixDatagram::bind(path).expect("a free path");
        socket.set_read_timeout(Some(Duration::from_secs(90))).expect("possible");
        socket
    }

    /// A message without time and process id.
    fn shortened(message: &str) -> String {
        let (priority, rest) = message.split_once('>').expect("a priority");
        assert_eq!(rest.as_bytes()[15], b' ', "{message}");
        let text = rest[16..].strip_prefix(&format!("serf[{}]: ", std::process::id())).expect("a tag");
        format!("{priority}>{text}")
    }

    /// Waits for the next messages.
    fn received(daemon: &UnixDatagram, count: usize) -> Vec<String> {
        let mut buffer = vec![0; MESSAGE_MAX + 1];
        let receive = |_| {
            // The end of another test's child process interrupts a read with a timeout.
            let len = loop {
                match daemon.recv(&mut buffer) {
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    result => break result.expect("a message"),
                }
            };
            shortened(str::from_utf8(&buffer[..len]).expect("text"))
        };
        (0..count).map(receive).collect()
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
        assert_eq!(received(&daemon, 3), lines);
        log.state().level = Level::Trace;
        log_line(Level::Trace, "shown");
        assert_eq!(received(&daemon, 1), ["<135>agent: shown"]);
    }

    #[test]
    fn restarted_daemon_receives_the_lines_of_its_absence() {
        let directory = Directory::new();
        let path = directory.path().join("log");
        let first = daemon(&path);
        let syslog = Syslog::connect("daemon", &[&path]).expect("a daemon");
        drop(first);
        fs::remove_file(&path).expect("its socket");

        syslog.send(Level::Info, NaiveDateTime::default(), "one");
        syslog.send(Level::Info, NaiveDateTime::default(), "two");
        assert_eq!(received(&daemon(&path), 2), ["<29>one", "<29>two"]);
    }

    #[test]
    fn stream_socket_receives_one_line_for_each_message() {
        let directory = Directory::new();
        let path = directory.path().join("log");
        let listener = UnixListener::bind(&path).expect("a free path");
        let syslog = Syslog::connect("user", &[&path]).expect("a daemon");
        syslog.send(Level::Info, NaiveDateTime::default(), "two\nlines");
        syslog.send(Level::Error, NaiveDateTime::default(), "last");
        drop(syslog);

        let lines = BufReader::new(listener.accept().expect("a connection").0).lines();
        let lines: Vec<_> = lines.map(|line| shortened(&line.expect("text"))).collect();
        assert_eq!(lines, ["<13>two\\nlines", "<11>last"]);
    }

    #[test]
    fn slow_daemon_does_not_block_the_sender_and_receives_the_whole_burst() {
        let directory = Directory::new();
        let path = directory.path().join("log");
        let daemon = daemon(&path);
        let syslog = Syslog::connect("USER", &[path]).expect("a daemon");

        // More than the socket buffers.
        (0..2000).for_each(|n| syslog.send(Level::Info, NaiveDateTime::default(), &n.to_string()));
        assert_eq!(received(&daemon, 2000), Vec::from_iter((0..2000).map(|n| format!("<13>{n}"))));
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
            let line = syslog.message(Level::Error, at.expect("a day"), "agent: text");
            assert_eq!(line, format!("<3>{shown} serf[{pid}]: agent: text"));
        }
        let long = syslog.message(Level::Error, NaiveDateTime::default(), &"é".repeat(MESSAGE_MAX));
        assert!((MESSAGE_MAX - 1..=MESSAGE_MAX).contains(&long.len()));
    }

    #[test]
    fn unknown_facility_and_missing_daemon_are_reported() {
        let error = Syslog::connect("local9", &[""; 0]).expect_err("no such facility").to_string();
        assert_eq!(error, "Syslog setup failed: invalid syslog facility: LOCAL9");
        let error = Syslog::connect("mail", &[""; 0]).expect_err("no daemon").to_string();
        assert_eq!(error, "Syslog setup failed: Unix syslog delivery error");
    }
}
