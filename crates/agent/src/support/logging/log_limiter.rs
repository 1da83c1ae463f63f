//! A rate limiter for log lines that clients and other nodes can cause at will.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Number of lines of one kind that are logged per [`WINDOW`]. Enough to show the problem and its source.
const LINES_MAX: u32 = 10;
/// Period for which lines are counted. It begins with the first line.
const WINDOW: Duration = Duration::from_secs(10);

/// A limiter for log lines of one kind, with one target and one level. Clones share the limit.
#[derive(Clone, Debug)]
pub(crate) struct LogLimiter {
    target: &'static str,
    level: log::Level,
    window: Arc<Mutex<Window>>,
}

#[derive(Debug, Default)]
struct Window {
    end: Option<Instant>,
    logged: u32,
    /// The first suppressed line, and the number of the others.
    suppressed: Option<(String, u64)>,
}

impl LogLimiter {
    pub(crate) fn new(target: &'static str, level: log::Level) -> Self {
        Self { target, level, window: Arc::default() }
    }

    /// Logs the line, or counts it. After the window, one suppressed line is logged with the number of the others.
    pub(crate) fn log(&self, line: impl fmt::Display) {
        let (now, mut window) = (Instant::now(), self.lock());
        if window.end.is_none_or(|end| end <= now) {
            (window.end, window.logged) = (Some(now + WINDOW), 0);
        }
        if window.logged < LINES_MAX {
            window.logged += 1;
            log::log!(target: self.target, self.level, "{line}");
        } else if let Some((_, others)) = &mut window.suppressed {
            *others += 1;
        } else {
            window.suppressed = Some((line.to_string(), 0));
            let (this, end) = (self.clone(), window.end.unwrap_or(now));
            tokio::spawn(async move {
                sleep_until(end).await;
                let Some((line, others)) = this.lock().suppressed.take() else { return };
                let note = format!(" ({others} similar lines suppressed in {WINDOW:?})");
                log::log!(target: this.target, this.level, "{line}{}", if others > 0 { &note } else { "" });
            });
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Window> {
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
        assert_eq!(limiter.lock().suppressed, Some((LINES_MAX.to_string(), 5)));
        limiter.lock().end = Some(Instant::now());
        limiter.log("in a new window");
        assert_eq!(limiter.lock().logged, 1);
    }
}
