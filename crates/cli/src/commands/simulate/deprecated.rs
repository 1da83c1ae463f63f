//! The deprecated keys of the JSON document. Each one is computed from the current keys.

use serde_json::Value;

use super::rounded;

/// The deprecated keys of `rest`, with the keys whose values they repeat.
const REST_KEYS: [(&str, &str); 5] = [
    ("probe_bytes_per_second", "bytes_per_second"),
    ("state_exchange_bytes", "push_pull_bytes"),
    ("state_exchange_interval_seconds", "push_pull_interval_seconds"),
    ("told_failed", "false_failure_reports"),
    ("members_told_failed", "members_reported_failed"),
];

pub(super) fn add_keys(document: &mut Value) {
    for change in ["crash", "event"] {
        let shares = &mut document[change];
        for share in ["first", "half", "p99", "all"] {
            let times = &mut shares[share];
            if times.is_object() {
                times["least"] = times["min"].clone();
                times["most"] = times["max"].clone();
            }
        }
        shares["most"] = shares["p99"].clone();
    }

    let rest = &mut document["rest"];
    for (deprecated, current) in REST_KEYS {
        rest[deprecated] = rest[current].clone();
    }

    let number = |key: &str| rest[key].as_f64().unwrap_or_default();
    let (bytes, interval) = (number("push_pull_bytes"), number("push_pull_interval_seconds"));
    let rate = if interval > 0.0 { rounded(bytes / interval) } else { 0.0 };
    rest["state_bytes_per_second"] = rate.into();
}
