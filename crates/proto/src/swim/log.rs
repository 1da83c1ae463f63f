//! Log lines, with a rate limit because peers can cause them.

use alloc::format;
use alloc::string::{String, ToString};
use core::time::Duration;
use core::{fmt, mem};

use crate::swim::time::Instant;

/// The log level of a notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// A detail that helps to find a fault.
    Debug,
    /// A normal event, such as a failed member.
    Info,
    /// A problem that the node handles by itself.
    Warn,
    /// An operation failed, or input was invalid.
    Error,
}

/// The topic of a notice. Each topic has its own rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Topic {
    /// A datagram could not be sent or read, or a message in it could not be read.
    BadPacket,
    /// A stream could not be read.
    BadStream,
    /// Something was dropped because of a limit.
    Limit,
    /// A claim about a node was rejected.
    RefusedClaim,
    /// Two addresses claim the same name.
    Conflict,
    /// Failure detection.
    Probe,
    /// The local node refutes a false claim about itself.
    Refute,
    /// A change of the membership.
    Membership,
    /// A push/pull failed.
    PushPull,
    /// A message of the layer above.
    Serf,
    /// A rejected change of the keyring.
    Keys,
    /// Replicated entries were refused or dropped. The text has their keys, which may be confidential.
    Values,
    /// A risky setting.
    Config,
}

/// A log line.
#[derive(Debug, Clone)]
pub struct Notice {
    /// The log level.
    pub severity: Severity,
    /// The topic.
    pub topic: Topic,
    /// The text. It ends with a remark about suppressed lines, if there are any.
    pub text: String,
}

/// Maximum number of lines per topic within [`WINDOW`].
pub(crate) const LOG_BURST: u32 = 10;
/// The period of the rate limit.
const WINDOW: Duration = Duration::from_secs(10);

/// Limits the number of log lines within 10 seconds, and counts the suppressed ones.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogLimiter {
    began: Instant,
    used: u32,
    suppressed: u64,
}

impl LogLimiter {
    /// Allows `max` lines within 10 seconds. Returns the line's remark about suppressed ones, or `None` to suppress it.
    pub fn admit(&mut self, now: Instant, max: u32) -> Option<Suppressed> {
        if now.since(self.began) >= WINDOW {
            self.began = now;
            self.used = 0;
        }
        if self.used >= max {
            self.suppressed += 1;
            return None;
        }
        self.used += 1;
        Some(Suppressed { suppressed: mem::take(&mut self.suppressed), last: self.used == max })
    }
}

/// What a log line reports about similar lines that are suppressed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Suppressed {
    /// Number of lines that were suppressed before this one.
    pub suppressed: u64,
    /// Whether the next lines are suppressed. Announced so that silence is not mistaken for the end of the problem.
    pub last: bool,
}

impl fmt::Display for Suppressed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.suppressed > 0 {
            write!(f, " ({} similar lines suppressed)", self.suppressed)?;
        }
        if self.last {
            write!(f, " (similar lines are suppressed for up to {WINDOW:?})")?;
        }
        Ok(())
    }
}

/// Limits the notices of each topic. The size of the array relies on `Config` being the last topic.
#[derive(Debug, Clone, Default)]
pub(crate) struct TopicLimiter([LogLimiter; Topic::Config as usize + 1]);

impl TopicLimiter {
    pub(crate) fn admit(&mut self, now: Instant, topic: Topic) -> Option<Suppressed> {
        self.0[topic as usize].admit(now, LOG_BURST)
    }
}

impl Notice {
    /// Creates a notice, and appends the remark about suppressed lines. The text is [`Escaped`].
    pub fn new(severity: Severity, topic: Topic, text: impl fmt::Display, suppressed: Suppressed) -> Self {
        Self { severity, topic, text: format!("{}{suppressed}", Escaped(text)) }
    }
}

/// Shows a text with its control characters escaped. Peers may put them into names, and a log line must be one line.
#[derive(Debug, Clone, Copy)]
pub struct Escaped<T>(pub T);

impl<T: fmt::Display> fmt::Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.0.to_string();
        if !text.contains(is_interpreted) {
            return f.write_str(&text);
        }
        text.chars().try_for_each(|c| if is_interpreted(c) { c.escape_default().fmt(f) } else { c.fmt(f) })
    }
}

/// Control characters, line separators, and characters that make a terminal show text in another order.
#[doc(hidden)]
pub fn is_interpreted(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn characters_that_break_or_reorder_a_line_are_escaped() {
        assert_eq!(Escaped("é\n\u{2028}\u{202e}\u{2066}").to_string(), r"é\n\u{2028}\u{202e}\u{2066}");
    }

    #[test]
    fn excess_lines_of_a_topic_are_suppressed_and_counted() {
        let mut l = TopicLimiter::default();
        let admitted = (0..100).filter(|_| l.admit(Instant::ZERO, Topic::BadPacket).is_some()).count();
        assert_eq!(admitted, LOG_BURST as usize);
        assert_eq!(l.admit(Instant::ZERO, Topic::BadStream), Some(Suppressed::default()));
        let others = l.admit(Instant::ZERO + WINDOW, Topic::BadPacket).unwrap();
        assert_eq!(others.to_string(), " (90 similar lines suppressed)");
        assert_eq!(l.admit(Instant::ZERO + WINDOW, Topic::BadPacket), Some(Suppressed::default()));
    }

    #[test]
    fn last_line_before_suppression_announces_it() {
        let mut l = TopicLimiter::default();
        let admitted: Vec<String> = (0..100)
            .filter_map(|_| l.admit(Instant::ZERO, Topic::BadPacket))
            .map(|others| others.to_string())
            .collect();
        assert_eq!(admitted[..LOG_BURST as usize - 1], [""; LOG_BURST as usize - 1]);
        assert_eq!(admitted[LOG_BURST as usize - 1..], [" (similar lines are suppressed for up to 10s)"]);
    }
}
