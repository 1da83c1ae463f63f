//! A rate limiter for log lines that clients and other nodes can cause at will.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Number of lines of one kind that are logged per [`WINDOW`]. Enough to show the problem and its source.
const LINES_MAX: u32 = 10;
/// Period for which lines are counted. It begins with the first line.
const WINDOW: Duration = Duration::from_secs(10);

/// A limiter for log lines of one kind, with one target and one level. Clones share the limit.
#[derive(Clone, Debug)]
pub struct LogLimiter {
    target: &'static str,
    level: log::Level,
    window: Arc<Mutex<Window>>,
}

#[derive(Debug, Default)]
struct Window {
    end: Option<Instant>,
    logged: u32,
    suppressed: Option<Suppressed>,
}

/// The lines beyond the limit of a window.
#[derive(Debug, PartialEq, Eq)]
struct Suppressed {
    first: String,
    /// The number of lines after the first.
    others: u64,
}

impl LogLimiter {
    pub fn new(target: &'static str, level: log::Level) -> Self {
        Self { target, level, window: Arc::default() }
    }

    /// Logs the line, or counts it. After the window, one suppressed line is logged with the number of the
    /// others.
    pub fn log(&self, line: impl fmt::Display) {
        let now = Instant::now();
        let mut window = self.lock();
        if window.end.is_none_or(|end| end <= now) {
            window.end = Some(now + WINDOW);
            window.logged = 0;
        }

        if window.logged < LINES_MAX {
            window.logged += 1;
            log::log!(target: self.target, self.level, "{line}");
        } else if let Some(suppressed) = &mut window.suppressed {
            suppressed.others += 1;
        } else {
            window.suppressed = Some(Suppressed { first: line.to_string(), others: 0 });
            let end = window.end.unwrap_or(now);
            tokio::spawn(self.clone().log_suppressed_at(end));
        }
    }

    async fn log_suppressed_at(self, end: Instant) {
        sleep_until(end).await;

        let Some(Suppressed { first, others }) = self.lock().suppressed.take() else { return };
        if others == 0 {
            log::log!(target: self.target, self.level, "{first}");
        } else {
            let note = format!("{others} similar lines suppressed in {WINDOW:?}");
            log::log!(target: self.target, self.level, "{first} ({note})");
        }
    }

    fn lock(&self) -> MutexGuard<'_, Window> {
        self.window.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn first_lines_are_logged_and_the_others_counted() {
        let limiter = LogLimiter::new("agent.ipc", log::Level::Warn);
        for line in 0..LINES_MAX + 6 {
            limiter.log(line);
        }
        assert_eq!(limiter.lock().logged, LINES_MAX);
        assert_eq!(limiter.lock().suppressed, Some(Suppressed { first: LINES_MAX.to_string(), others: 5 }));
        limiter.lock().end = Some(Instant::now());
        limiter.log("in a new window");
        assert_eq!(limiter.lock().logged, 1);
    }
}
