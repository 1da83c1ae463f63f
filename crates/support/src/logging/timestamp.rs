//! The local time at the start of a log line.

use chrono::{DateTime, Local, Utc};

/// Formats times. It keeps the text of the latest second, because formatting costs more than the rest of a line.
#[derive(Debug, Default)]
pub(super) struct Timestamps {
    /// The second of `text`, since the Unix epoch.
    second: Option<i64>,
    text: String,
}

impl Timestamps {
    /// Returns the time in the local zone, such as `2026/11/20 23:18:11`.
    pub(super) fn format(&mut self, time: DateTime<Utc>) -> &str {
        let second = Some(time.timestamp());
        if self.second != second {
            self.second = second;
            self.text = time.with_timezone(&Local).format("%Y/%m/%d %H:%M:%S").to_string();
        }
        &self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_follows_the_clock_in_both_directions() {
        let mut timestamps = Timestamps::default();

        for (millis, end) in [(0, ":00"), (999, ":00"), (1000, ":01"), (500, ":00")] {
            let time = DateTime::from_timestamp_millis(1_795_250_400_000 + millis).expect("a valid time");
            let text = timestamps.format(time);
            assert!(text.starts_with("2026/11/2") && text.ends_with(end), "{text}");
        }
    }
}
