//! The two formats of the output of the process: text, or one JSON object per line.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use chrono::{DateTime, SecondsFormat, Utc};
use log::Level;
use serde_json::{Map, Value};

static IS_JSON: AtomicBool = AtomicBool::new(false);

pub fn set_json(is_json: bool) {
    IS_JSON.store(is_json, Relaxed);
}

pub(super) fn is_json() -> bool {
    IS_JSON.load(Relaxed)
}

/// Formats a line outside the log. `prefix` is only part of the text format, and `level` only part of the JSON format.
pub fn console_line(level: Level, prefix: &str, text: &str) -> String {
    if is_json() {
        json_line(Utc::now(), level, "console", text, Map::new())
    } else {
        format!("{prefix}{text}\n")
    }
}

/// Formats a JSON line. The time is in UTC, with microseconds. The fields of `more` are the last ones.
pub fn json_line(
    at: DateTime<Utc>,
    level: Level,
    target: &str,
    message: &str,
    more: Map<String, Value>,
) -> String {
    let mut object = Map::new();
    object.insert("time".into(), at.to_rfc3339_opts(SecondsFormat::Micros, true).into());
    object.insert("level".into(), level.as_str().to_lowercase().into());
    object.insert("target".into(), target.into());
    object.insert("message".into(), message.into());
    object.extend(more);

    format!("{}\n", Value::Object(object))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_line_escapes_its_message() {
        let at = DateTime::from_timestamp(1_795_250_405, 123_456_789).expect("a moment");
        assert_eq!(
            json_line(at, Level::Error, "agent.ipc", "two\nlines of \"text\" \u{1b}[31m\u{e9}", Map::new()),
            concat!(
                r#"{"time":"2026-11-21T08:40:05.123456Z","level":"error","target":"agent.ipc","#,
                r#""message":"two\nlines of \"text\" \u001b[31mé"}"#,
                "\n"
            )
        );
    }
}
