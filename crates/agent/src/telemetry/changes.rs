//! The changes between two readings, with the names of HashiCorp's agent: as lines for statsd, and as text.

use std::borrow::Cow;
use std::fmt::Write;
use std::time::{Duration, UNIX_EPOCH};

use chrono::{DateTime, Utc};
use serfdom::proto::swim::Histogram;

use super::table::{SERIES, Value};
use super::{INTERVAL, Kind, Reading, interval};

/// Prefix of the name of every metric.
const PREFIX: &str = "serf-agent";
/// Maximum length of the name of an event, query or script in bytes. Longer names are cut.
const NAME_MAX: usize = 128;
/// Maximum number of samples of a metric in the lines for a collector.
const SAMPLES_MAX: u64 = 100;

/// The change of a metric between two readings.
struct Change {
    kind: Kind,
    name: Cow<'static, str>,
    /// Number of values. Only their sum is known, so all are assumed to be equal.
    count: u64,
    sum: f64,
}

impl Change {
    /// The full name. Gauges contain the host name, because machines may share a collector.
    fn name(&self, host: Option<&str>) -> String {
        match host {
            Some(host) if self.kind == Kind::Gauge => format!("{PREFIX}.{host}.{}", self.name),
            _ => format!("{PREFIX}.{}", self.name),
        }
    }

    fn mean(&self) -> f64 {
        self.sum / self.count as f64
    }
}

/// Formats the changes as lines for statsd. Also returns the number of samples that were left out.
pub(super) fn statsd_lines(before: &Reading, now: &Reading, host: Option<&str>) -> (String, u64) {
    let (mut lines, mut dropped) = (String::new(), 0);
    for change in changes(before, now) {
        let (value, kind, times) = match change.kind {
            Kind::Gauge => (change.mean(), "g", 1),
            Kind::Counter => (change.sum, "c", 1),
            Kind::Sample => (change.mean(), "ms", change.count.min(SAMPLES_MAX)),
        };
        if change.kind == Kind::Sample {
            dropped += change.count - times;
        }
        lines += &format!("{}:{value:.6}|{kind}\n", change.name(host)).repeat(times as usize);
    }
    (lines, dropped)
}

/// Formats the changes in an interval as HashiCorp's agent does.
pub(super) fn dump(before: &Reading, now: &Reading, host: Option<&str>) -> String {
    let time = |since_1970| DateTime::<Utc>::from(UNIX_EPOCH + since_1970).format("%F %T%.f +0000 UTC");
    let start = time(INTERVAL * interval(now.at) as u32);
    let mut text = String::new();
    for change in changes(before, now) {
        let (name, count, sum) = (change.name(host), change.count, change.sum);
        // Writing to a string does not fail.
        let _ = match change.kind {
            Kind::Gauge => writeln!(text, "[{start}][G] '{name}': {:.3}", change.mean()),
            Kind::Counter | Kind::Sample => {
                let kind = if change.kind == Kind::Counter { 'C' } else { 'S' };
                let updated = time(now.at);
                writeln!(
                    text,
                    "[{start}][{kind}] '{name}': Count: {count} Sum: {sum:.3} LastUpdated: {updated}"
                )
            }
        };
    }
    text
}

/// Returns the changes of all metrics that HashiCorp's agent has too, and once in each interval all gauges.
fn changes(before: &Reading, now: &Reading) -> Vec<Change> {
    let is_new_interval = interval(before.at) != interval(now.at);
    let more = |of: fn(&Reading) -> u64| of(now).saturating_sub(of(before));
    let mut changes = Vec::new();
    let mut add = |kind, name, count, sum| {
        if count > 0 {
            changes.push(Change { kind, name, count, sum });
        }
    };
    for series in SERIES {
        let Some((kind, name)) = series.statsd else { continue };
        let (count, sum) = match series.value {
            Value::Counter(of) => (more(series.messages.unwrap_or(of)), more(of) as f64),
            Value::Gauge(of) => (u64::from(is_new_interval || of(before) != of(now)), of(now) as f64),
            Value::Histogram(of) => times(of(before), of(now)),
            Value::Seconds(_) | Value::Counters(_) | Value::Gauges(_) | Value::Histograms(_) => continue,
        };
        add(kind, name.into(), count, sum);
    }
    for (prefix, before, now) in
        [("serf.events", &before.events, &now.events), ("serf.queries", &before.queries, &now.queries)]
    {
        for (name, n) in now {
            let count = n - before.get(name).unwrap_or(&0);
            add(Kind::Counter, format!("{prefix}.{}", sanitize(name)).into(), count, count as f64);
        }
    }
    for (script, runs) in &now.scripts {
        let (count, sum) = times(&before.scripts.get(script).copied().unwrap_or_default(), runs);
        add(Kind::Sample, format!("agent.invoke.{}", sanitize(script)).into(), count, sum);
    }
    changes
}

/// Returns the number of new durations and their sum in milliseconds.
fn times(before: &Histogram, now: &Histogram) -> (u64, f64) {
    let sum: Duration = now.sum().saturating_sub(before.sum());
    (now.count().saturating_sub(before.count()), sum.as_secs_f64() * 1e3)
}

/// Cuts a name, and replaces characters that are not printable or that collectors interpret.
pub(super) fn sanitize(name: &str) -> String {
    let is_allowed =
        |c: char| !(c.is_control() || c.is_whitespace() || matches!(c, ':' | '|' | '@' | '\u{fffd}'));
    name[..name.floor_char_boundary(NAME_MAX)].chars().map(|c| if is_allowed(c) { c } else { '_' }).collect()
}
