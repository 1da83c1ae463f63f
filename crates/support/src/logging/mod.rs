//! The agent's log. It prints lines on the console, keeps the latest ones, and sends new ones to watchers.
//!
//! The rest of the program logs through the [`log`] crate. The target of a record is the subsystem that the
//! line names: `agent`, `agent.ipc`, `serf`, `memberlist`.

pub mod format;
pub mod log_limiter;
mod queue;
mod recent;
pub mod stdout;
pub mod syslog;
mod timestamp;

use std::collections::VecDeque;
use std::fmt::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chrono::{Local, Utc};
use log::Level;
use serde_json::Map;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;

use self::recent::Recent;
use self::timestamp::Timestamps;
use crate::text::printable;

/// The subsystems of the servers. Below the level of warnings, their lines report connections and requests.
const SERVERS: [&str; 3] = ["agent.ipc", "agent.http", "agent.dns"];
/// The targets whose lines may show a value or a key, or the output of a check or a deploy. `::` and what follows isn't printed.
const PRIVATE_TARGETS: [&str; 4] = ["agent::private", "serf::values", "agent.template", "agent.http"];
/// Number of lines that may wait for a slow watcher, including those for other watchers. Older ones are dropped.
const WATCHER_QUEUE_MAX: usize = 1024;
/// Number of lines that are held back during the start. Only long attempts to join at trace level reach it.
/// At the release, all of them must fit into the queue of [`stdout`].
const HELD_MAX: usize = 4 * 1024;
/// Maximum length of a text in bytes. Longer ones are cut: the log keeps many lines, and clients choose parts of them.
const LINE_MAX: usize = 32 << 10;
/// Most messages have at most this many bytes.
const USUAL_MESSAGE_SIZE: usize = 128;

/// Parses a log level: `trace`, `debug`, `info`, `warn` or `err`, in any case.
/// The error is the message for the operator.
pub fn parse_level(text: &str) -> Result<Level, String> {
    let text = text.to_uppercase();
    let invalid = || format!("Invalid log level: {text}. Valid log levels are: [TRACE DEBUG INFO WARN ERR]");
    Level::iter().find(|level| level_name(*level) == text).ok_or_else(invalid)
}

fn level_name(level: Level) -> &'static str {
    if level == Level::Error { "ERR" } else { level.as_str() }
}

/// A line of the log, without indentation and final line break.
#[derive(Clone, Debug)]
pub struct Line {
    level: Level,
    is_private: bool,
    /// `2026/11/20 23:18:11 [INFO] serf: text`. The text itself may have line breaks.
    pub text: Arc<str>,
}

/// The agent's log. Clones share it.
#[derive(Clone)]
pub struct Log(Arc<Mutex<State>>);

struct State {
    /// The lowest level that the console and syslog get.
    level: Level,
    /// Gets the lines of the console, without waiting for the release.
    syslog: Option<syslog::Syslog>,
    print: fn(&str),
    timestamps: Timestamps,
    /// Text that is held back from the console. `None` after the release.
    held: Option<VecDeque<String>>,
    recent: Recent<Line>,
    /// `None` until the first watcher, because the queue takes its memory at once.
    watchers: Option<broadcast::Sender<Line>>,
    /// The lowest level that a watcher gets. Lines below it do not fill the queues of the watchers.
    watched: Option<Level>,
}

impl Log {
    /// Creates a log that prints lines of level `Info` and above. It holds them back until [`Self::release`].
    pub fn new(print: fn(&str)) -> Self {
        let state = State {
            level: Level::Info,
            syslog: None,
            print,
            timestamps: Timestamps::default(),
            held: Some(VecDeque::new()),
            recent: Recent::new(),
            watchers: None,
            watched: None,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Sets the lowest level that the console and syslog get.
    pub fn set_level(&self, level: Level) {
        self.state().level = level;
    }

    pub fn set_syslog(&self, syslog: syslog::Syslog) {
        self.state().syslog = Some(syslog);
    }

    /// Prints the lines that were held back. From now on, new lines are printed at once.
    pub fn release(&self) {
        let mut state = self.state();
        for text in state.held.take().unwrap_or_default() {
            (state.print)(&text);
        }
    }

    /// Ends the connection to the log daemon, after a short wait for the lines that it has not received yet.
    pub fn close_syslog(&self) {
        let syslog = self.state().syslog.take();
        if let Some(syslog) = syslog {
            syslog.flush();
        }
    }

    /// Watches the log from this level up. The watcher gets the recent lines first, then each new one.
    pub fn watch(&self, level: Level) -> Watch {
        let state = &mut *self.state();
        let watchers = state.watchers.get_or_insert_with(|| broadcast::Sender::new(WATCHER_QUEUE_MAX));
        if watchers.receiver_count() == 0 {
            state.watched = None;
        }
        state.watched = state.watched.max(Some(level));

        let backlog = state.recent.lines().filter(|line| line.level <= level).cloned().collect();
        Watch { level, has_private_lines: true, backlog, lines: watchers.subscribe(), dropped: 0 }
    }

    /// Locks the log. After a panic elsewhere, a line is incomplete at worst, so poisoning is ignored.
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self, level: Level, target: &str, message: &str) {
        // A record without an explicit target has the path of its module.
        let subsystem = match target.split("::").next().unwrap_or_default() {
            name if name.starts_with("serfdom_") => "agent",
            "serfdom" => "serf",
            other => other,
        };
        let message = message[..message.floor_char_boundary(LINE_MAX)].trim_end_matches('\n');
        let state = &mut *self.state();

        let now = Utc::now();
        let time = state.timestamps.format(now);
        // Unlike `format!`, `concat` allocates only once.
        let text = [time, " [", level_name(level), "] ", subsystem, ": ", message].concat();
        let line = Line { level, is_private: PRIVATE_TARGETS.contains(&target), text: text.into() };

        if level <= state.level {
            if let Some(syslog) = &state.syslog {
                let local_time = now.with_timezone(&Local).naive_local();
                syslog.send(level, local_time, &format!("{subsystem}: {message}"));
            }
            let text = if format::is_json() {
                format::json_line(now, level, subsystem, message, Map::new())
            } else {
                ["    ", &line.text, "\n"].concat()
            };
            match &mut state.held {
                Some(held) => push_bounded(held, text, HELD_MAX),
                None => (state.print)(&text),
            }
        }

        let is_routine = level > Level::Warn && SERVERS.contains(&subsystem);
        state.recent.push(line.clone(), is_routine);
        if let Some(watchers) = &state.watchers
            && Some(level) <= state.watched
        {
            // An error means that all watchers are gone.
            let _ = watchers.send(line);
        }
    }
}

/// Adds an item to a queue. A full queue drops its oldest item.
fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, max: usize) {
    if queue.len() == max {
        queue.pop_front();
    }
    queue.push_back(item);
}

impl log::Log for Log {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        let is_ours = ["serf", "memberlist", "agent"].iter().any(|ours| metadata.target().starts_with(ours));
        // Other libraries log every socket operation, so only their warnings and errors are logged.
        is_ours || metadata.level() <= Level::Warn
    }

    fn log(&self, record: &log::Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }

        // These modules name services and checks, which can be any text. Others log the lines of commands.
        let path = record.module_path().unwrap_or_default();
        // Each request of a client gets here, and `to_string` would grow its buffer several times.
        let mut text = String::with_capacity(USUAL_MESSAGE_SIZE);
        let _ = write!(text, "{}", record.args());
        if ["serfdom_agent_core::core", "serfdom_checks", "serfdom_discovery"]
            .iter()
            .any(|it| path.starts_with(it))
        {
            text = printable(&text);
        }
        self.write(record.level(), record.target(), &text);
    }

    fn flush(&self) {}
}

/// A subscription to the log. Dropping it ends the subscription.
#[derive(Debug)]
pub struct Watch {
    level: Level,
    has_private_lines: bool,
    backlog: VecDeque<Line>,
    lines: broadcast::Receiver<Line>,
    dropped: u64,
}

impl Watch {
    /// For a watcher who may not read values.
    pub fn without_private_lines(mut self) -> Self {
        self.has_private_lines = false;
        self.backlog.retain(|line| !line.is_private);
        self
    }

    /// Returns the next line, and waits for it if necessary.
    pub async fn next(&mut self) -> Line {
        if let Some(line) = self.backlog.pop_front() {
            return line;
        }
        loop {
            match self.lines.recv().await {
                Ok(line) if line.level <= self.level && (self.has_private_lines || !line.is_private) => {
                    return line;
                }
                Ok(_) => {}
                Err(RecvError::Lagged(dropped)) => self.dropped += dropped,
                Err(RecvError::Closed) => std::future::pending().await,
            }
        }
    }

    /// Returns the number of lines dropped so far because too many were waiting.
    pub fn dropped(&self) -> u64 {
        self.dropped + self.lines.len().saturating_sub(WATCHER_QUEUE_MAX) as u64
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use log::Log as _;

    use super::recent::{RECENT_MAX, ROUTINE_MAX};
    use super::*;

    thread_local!(static OUTPUT: RefCell<String> = const { RefCell::new(String::new()) });

    /// The output of the logs of this test.
    fn output() -> String {
        OUTPUT.with_borrow(String::clone)
    }

    fn test_log() -> Log {
        Log::new(|text| OUTPUT.with_borrow_mut(|output| output.push_str(text)))
    }

    /// Returns the lines without their time.
    fn without_time(text: &str) -> Vec<&str> {
        text.lines().map(|line| line.split_once(" [").map_or(line, |(_, rest)| rest)).collect()
    }

    async fn waiting(watch: &mut Watch) -> Vec<String> {
        let mut texts = Vec::new();
        while !watch.backlog.is_empty() || !watch.lines.is_empty() {
            let line = watch.next().await;
            texts.push(line.text.split_once("agent: ").expect("a subsystem").1.to_owned());
        }
        texts
    }

    #[test]
    fn line_has_time_level_and_subsystem() {
        let log = test_log();
        log.release();
        log.write(Level::Error, "agent.ipc", "two\nlines\n");
        let text = output();
        assert_eq!(&text[23..], " [ERR] agent.ipc: two\nlines\n");
        assert!(text.starts_with("    2"));
    }

    #[test]
    fn long_line_is_cut() {
        let log = test_log();
        log.write(Level::Info, "agent", &"é".repeat(LINE_MAX));
        let kept = log.watch(Level::Info).backlog[0].text.len();
        assert!((LINE_MAX..LINE_MAX + 100).contains(&kept), "{kept}");
    }

    #[test]
    fn console_lines_are_held_until_release() {
        let log = test_log();
        log.write(Level::Info, "agent", "one");
        log.write(Level::Debug, "agent", "hidden");
        log.set_level(Level::Debug);
        log.write(Level::Debug, "agent", "two");
        assert_eq!(output(), "");
        log.release();
        log.write(Level::Trace, "agent", "hidden");
        log.write(Level::Warn, "agent", "three");
        let text = output();
        assert_eq!(without_time(&text), ["INFO] agent: one", "DEBUG] agent: two", "WARN] agent: three"]);
    }

    #[tokio::test]
    async fn watcher_gets_recent_lines_then_new_ones() {
        let log = test_log();
        for i in 0..RECENT_MAX + 10 {
            log.write(Level::Trace, "agent", &i.to_string());
        }
        log.write(Level::Info, "agent", "old");
        let mut all = log.watch(Level::Trace);
        let mut some = log.watch(Level::Info);
        log.write(Level::Debug, "agent", "new");
        log.write(Level::Error, "agent", "newest");
        let seen = waiting(&mut all).await;
        assert_eq!((seen.len(), seen[0].as_str()), (RECENT_MAX + 2, "11"));
        assert_eq!(seen[RECENT_MAX - 1..], ["old", "new", "newest"]);
        assert_eq!(waiting(&mut some).await, ["old", "newest"]);
    }

    #[test]
    fn routine_lines_about_clients_replace_only_each_other() {
        let log = test_log();
        log.write(Level::Info, "serf", "failed");
        log.write(Level::Warn, "agent.ipc", "wrong token");
        for _ in 0..RECENT_MAX {
            log.write(Level::Info, "agent.ipc", "accepted");
            log.write(Level::Debug, "agent.http", "request");
        }
        log.write(Level::Info, "serf", "joined");

        let backlog = log.watch(Level::Debug).backlog;
        let texts: Vec<_> = backlog.iter().filter_map(|line| line.text.rsplit(": ").next()).collect();
        assert_eq!(texts[..3], ["failed", "wrong token", "accepted"]);
        assert_eq!(texts[ROUTINE_MAX + 1..], ["request", "joined"]);
    }

    #[tokio::test]
    async fn full_watcher_queue_drops_and_counts_its_oldest_lines() {
        let log = test_log();
        let mut slow = log.watch(Level::Info);
        for i in 0..WATCHER_QUEUE_MAX + 7 {
            log.write(Level::Info, "agent", &i.to_string());
        }
        assert_eq!(slow.dropped(), 7);
        let left = waiting(&mut slow).await;
        assert_eq!((left.len(), &*left[0], &*left[WATCHER_QUEUE_MAX - 1]), (WATCHER_QUEUE_MAX, "7", "1030"));
    }

    #[test]
    fn log_target_is_mapped_to_its_subsystem() {
        let log = test_log();
        log.set_level(Level::Trace);
        log.release();
        for (level, target) in [
            (Level::Info, "agent"),
            (Level::Info, "agent.ipc"),
            (Level::Trace, "memberlist"),
            (Level::Debug, "serfdom_agent::config"),
            (Level::Info, "serfdom::driver"),
            (Level::Info, "mio::poll"),
            (Level::Warn, "mio::poll"),
        ] {
            let args = format_args!("text");
            log.log(&log::Record::builder().level(level).target(target).args(args).build());
        }
        let text = output();
        let expected = [
            "INFO] agent: text",
            "INFO] agent.ipc: text",
            "TRACE] memberlist: text",
            "DEBUG] agent: text",
            "INFO] serf: text",
            "WARN] mio: text",
        ];
        assert_eq!(without_time(&text), expected);
    }

    #[test]
    fn level_is_parsed_in_any_case() {
        for (text, level) in [("err", Level::Error), ("Warn", Level::Warn), ("TRACE", Level::Trace)] {
            assert_eq!(parse_level(text), Ok(level));
        }
        assert_eq!(
            parse_level("chatty").expect_err("no level"),
            "Invalid log level: CHATTY. Valid log levels are: [TRACE DEBUG INFO WARN ERR]"
        );
    }
}
