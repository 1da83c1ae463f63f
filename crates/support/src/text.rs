//! Helpers for text that people read: quoting, escaping, errors of the operating system, and similar words.

use std::time::SystemTime;

use chrono::{DateTime, SecondsFormat, Utc};
use serfdom::proto::serf::USER_EVENT_MAX;
pub use serfdom::text::nearest;
pub use serfdom_client::os_error;
pub use serfdom_proto::text::{list, logged_name, lossy, printable, quote};

/// Formats the payload of an event or query for the log. A client can send a longer payload than the node
/// accepts, so it is cut before it is escaped.
pub fn logged_payload(payload: &[u8]) -> String {
    let len = payload.len().min(USER_EVENT_MAX);
    quote(&payload[..len])
}

/// Joins the lines of a message, for a place that has room for only one.
pub fn joined_lines(text: &str) -> String {
    text.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}

/// Formats a date by RFC 3339, in UTC and with milliseconds: `2026-11-20T23:38:04.061Z`.
pub fn rfc3339(time: SystemTime) -> String {
    DateTime::<Utc>::from(time).to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_joined_with_commas_and_a_final_and() {
        assert_eq!(list([""; 0]), "none");
        assert_eq!(list(["lo"]), "lo");
        assert_eq!(list(["lo", "eth0", "eth1"]), "lo, eth0 and eth1");
    }

    #[test]
    fn misspelt_word_finds_similar_candidate() {
        let keys = ["bind", "node_name", "retry_join", "start_join", "tags"];
        for (word, meant) in [
            ("node_nmae", Some("node_name")),
            ("nodename", Some("node_name")),
            ("Retry-Join", Some("retry_join")),
            ("tag", Some("tags")),
            ("bnid", Some("bind")),
            ("zz", None),
            ("no_such_key", None),
        ] {
            assert_eq!(nearest(word, keys), meant, "{word}");
        }
    }
}
