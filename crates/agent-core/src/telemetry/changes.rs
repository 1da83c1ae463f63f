//! The changes between two readings, with the names of HashiCorp's agent: as lines for statsd, and as text.

use std::time::UNIX_EPOCH;

use chrono::{DateTime, Utc};
use serfdom::proto::swim::Histogram;
use serfdom_support::platform::process::resident_bytes;

use self::Kind::{Counter, Gauge, Sample};
use self::Source::{Bytes, Count, Durations, Level};
use super::prometheus::present;
use super::{INTERVAL, Reading, interval, tasks};

/// Maximum length of the name of an event, query or script in bytes. Longer names are cut.
const NAME_MAX: usize = 128;
/// Maximum number of samples of a metric in the lines for a collector.
const SAMPLES_MAX: u64 = 100;

/// What a collector keeps of a metric: the latest value, the sum, or the distribution.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Gauge,
    Counter,
    Sample,
}

/// Where the values of a metric come from.
enum Source {
    Count(fn(&Reading) -> u64),
    /// Reported when it changes, and once in each interval.
    Level(fn(&Reading) -> usize),
    /// The number of messages, and their total size.
    Bytes(fn(&Reading) -> (u64, u64)),
    /// Reported in milliseconds.
    Durations(fn(&Reading) -> &Histogram),
}

#[rustfmt::skip]
static METRICS: &[(&str, Kind, Source)] = &[
    ("runtime.sys_bytes", Gauge, Level(|_| resident_bytes() as usize)),
    ("runtime.num_goroutines", Gauge, Level(|_| tasks())),
    ("memberlist.node.instances.left", Gauge, Level(|r| r.gauges.left)),
    ("memberlist.node.instances.dead", Gauge, Level(|r| r.gauges.failed)),
    ("memberlist.node.instances.suspect", Gauge, Level(|r| r.gauges.suspected)),
    ("memberlist.node.instances.alive", Gauge, Level(|r| present(&r.gauges).saturating_sub(r.gauges.suspected))),
    ("serf.member.join", Counter, Count(|r| r.serf.joins)),
    ("serf.member.flap", Counter, Count(|r| r.serf.flaps)),
    ("serf.member.left", Counter, Count(|r| r.serf.left)),
    ("serf.member.failed", Counter, Count(|r| r.serf.failed)),
    ("serf.member.update", Counter, Count(|r| r.serf.updates)),
    ("serf.events", Counter, Count(|r| r.serf.events)),
    ("serf.queries", Counter, Count(|r| r.serf.queries)),
    ("serf.query_acks", Counter, Count(|r| r.serf.query_acks)),
    ("serf.query_responses", Counter, Count(|r| r.serf.query_responses)),
    ("serf.coordinate.rejected", Counter, Count(|r| r.serf.rejected_coordinates)),
    ("serf.query_duplicate_acks", Counter, Count(|r| r.serf.query_duplicate_acks)),
    ("serf.query_duplicate_responses", Counter, Count(|r| r.serf.query_duplicate_responses)),
    ("agent.ipc.accept", Counter, Count(|r| r.agent.rpc_connections)),
    ("agent.ipc.command", Counter, Count(|r| r.agent.rpc_commands)),
    ("memberlist.health.score", Gauge, Level(|r| r.gauges.health_score as usize)),
    ("serf.queue.Event", Sample, Level(|r| r.gauges.event_queue)),
    ("serf.queue.Intent", Sample, Level(|r| r.gauges.intent_queue)),
    ("memberlist.queue.broadcasts", Sample, Level(|r| r.gauges.gossip_queue)),
    ("serf.queue.Query", Sample, Level(|r| r.gauges.query_queue)),
    ("memberlist.probeNode", Sample, Durations(|r| &r.gossip.probe_time)),
    ("memberlist.degraded.probe", Counter, Count(|r| r.gossip.degraded_probes)),
    ("memberlist.degraded.timeout", Counter, Count(|r| r.gossip.degraded_timeouts)),
    ("memberlist.msg.alive", Counter, Count(|r| r.gossip.alive)),
    ("memberlist.msg.dead", Counter, Count(|r| r.gossip.dead)),
    ("memberlist.msg.suspect", Counter, Count(|r| r.gossip.suspect)),
    ("memberlist.gossip", Sample, Durations(|r| &r.driver.round_time)),
    ("memberlist.pushPullNode", Sample, Durations(|r| &r.gossip.push_pull_time)),
    ("memberlist.size.local", Gauge, Bytes(|r| (r.gossip.states_sent, r.gossip.state_bytes_sent))),
    ("memberlist.size.remote", Sample, Bytes(|r| (r.gossip.states_received, r.gossip.state_bytes_received))),
    ("memberlist.udp.sent", Counter, Bytes(|r| (r.gossip.packets_sent, r.gossip.udp_sent))),
    ("memberlist.udp.received", Counter, Bytes(|r| (r.gossip.packets_received, r.gossip.udp_received))),
    ("memberlist.tcp.accept", Counter, Count(|r| r.gossip.streams_accepted)),
    ("memberlist.tcp.connect", Counter, Count(|r| r.gossip.streams_dialled)),
    ("memberlist.tcp.sent", Counter, Count(|r| r.gossip.stream_sent)),
    ("serf.msgs.received", Sample, Bytes(|r| (r.serf.messages_received, r.serf.bytes_received))),
    ("serf.msgs.sent", Sample, Bytes(|r| (r.serf.messages_sent, r.serf.bytes_sent))),
    ("serf.coordinate.adjustment-ms", Sample, Durations(|r| &r.serf.coordinate_adjustment)),
    ("serf.coordinate.zero-rtt", Counter, Count(|r| r.serf.zero_rtts)),
    ("serf.snapshot.appendLine", Sample, Durations(|r| &r.serf.snapshot_append_time)),
    ("serf.snapshot.compact", Sample, Durations(|r| &r.serf.snapshot_rewrite_time)),
];

/// The new values of a metric. Only their number and sum are known, so all are assumed to be equal.
struct Change {
    name: String,
    kind: Kind,
    count: u64,
    sum: f64,
}

/// Formats the changes as lines for statsd. Also returns the number of samples that were left out.
pub(super) fn statsd_lines(before: &Reading, now: &Reading, host: Option<&str>) -> (String, u64) {
    let (mut lines, mut dropped) = (String::new(), 0);
    for Change { name, kind, count, sum } in changes(before, now, host) {
        let mean = sum / count as f64;
        lines += &match kind {
            Gauge => format!("{name}:{mean:.6}|g\n"),
            Counter => format!("{name}:{sum:.6}|c\n"),
            Sample => {
                dropped += count.saturating_sub(SAMPLES_MAX);
                format!("{name}:{mean:.6}|ms\n").repeat(count.min(SAMPLES_MAX) as usize)
            }
        };
    }
    (lines, dropped)
}

/// Formats the changes in an interval as HashiCorp's agent does.
pub(super) fn dump(before: &Reading, now: &Reading, host: Option<&str>) -> String {
    let time = |since_1970| DateTime::<Utc>::from(UNIX_EPOCH + since_1970).format("%F %T%.f +0000 UTC");
    let (start, updated) = (time(INTERVAL * interval(now.at) as u32), time(now.at));
    let line = |Change { name, kind, count, sum }| match kind {
        Gauge => format!("[{start}][G] '{name}': {:.3}\n", sum / count as f64),
        Counter => format!("[{start}][C] '{name}': Count: {count} Sum: {sum:.3} LastUpdated: {updated}\n"),
        Sample => format!("[{start}][S] '{name}': Count: {count} Sum: {sum:.3} LastUpdated: {updated}\n"),
    };
    changes(before, now, host).into_iter().map(line).collect()
}

fn changes(before: &Reading, now: &Reading, host: Option<&str>) -> Vec<Change> {
    // Gauges contain the host name, because machines may share a collector.
    let host = host.map(|host| format!("{host}.")).unwrap_or_default();
    let mut changes = Vec::new();
    let mut add = |name: &str, kind, (count, sum)| {
        let host = if kind == Gauge { &*host } else { "" };
        if count > 0 {
            changes.push(Change { name: format!("serf-agent.{host}{name}"), kind, count, sum });
        }
    };
    let counted = |before: u64, now: u64| (now.saturating_sub(before), now.saturating_sub(before) as f64);
    let timed = |before: &Histogram, now: &Histogram| {
        (
            now.count().saturating_sub(before.count()),
            now.sum().saturating_sub(before.sum()).as_secs_f64() * 1e3,
        )
    };
    let is_new_interval = interval(before.at) != interval(now.at);
    for (name, kind, source) in METRICS {
        let values = match source {
            Count(of) => counted(of(before), of(now)),
            Level(of) => (u64::from(is_new_interval || of(before) != of(now)), of(now) as f64),
            Bytes(of) => {
                (of(now).0.saturating_sub(of(before).0), of(now).1.saturating_sub(of(before).1) as f64)
            }
            Durations(of) => timed(of(before), of(now)),
        };
        add(name, *kind, values);
    }
    let named = [("events", &before.events, &now.events), ("queries", &before.queries, &now.queries)];
    for (what, before, now) in named {
        for (name, n) in now {
            let before = before.get(name).copied().unwrap_or(0);
            add(&format!("serf.{what}.{}", sanitize(name)), Counter, counted(before, *n));
        }
    }
    for (script, runs) in &now.scripts {
        let before = before.scripts.get(script).copied().unwrap_or_default();
        add(&format!("agent.invoke.{}", sanitize(script)), Sample, timed(&before, runs));
    }
    changes
}

/// Cuts a name, and replaces characters that are not printable or that collectors interpret.
pub(super) fn sanitize(name: &str) -> String {
    let is_special = |c: char| c.is_control() || c.is_whitespace() || ":|@\u{fffd}".contains(c);
    name[..name.floor_char_boundary(NAME_MAX)].replace(is_special, "_")
}
