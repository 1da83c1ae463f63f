//! The table of all metrics: their names, labels and help texts for Prometheus, and their values. Metrics that
//! HashiCorp's agent has too also have its name, for statsd, statsite and SIGUSR1.

use std::collections::BTreeMap;
use std::time::Duration;

use serfdom::proto::swim::Histogram;

use super::Kind::{Counter, Gauge, Sample};
use super::{Attempts, Kind, Reading, process};
use crate::event_handlers::program;
use crate::platform::open_files;

/// A metric with one set of labels. Series with the same name follow one another in [`SERIES`].
pub(super) struct Series {
    /// Name for Prometheus. Empty if Prometheus does not get this series.
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) labels: [Option<(&'static str, &'static str)>; 2],
    pub(super) value: Value,
    /// Kind and name for statsd.
    pub(super) statsd: Option<(Kind, &'static str)>,
    /// Number of messages whose bytes are counted, to compute their mean size.
    pub(super) messages: Option<fn(&Reading) -> u64>,
}

/// How to get the value of a series.
pub(super) enum Value {
    Counter(fn(&Reading) -> u64),
    /// A counter of seconds.
    Seconds(fn(&Reading) -> Duration),
    Gauge(fn(&Reading) -> u64),
    Histogram(fn(&Reading) -> &Histogram),
    /// Counters with labels that are only known at run time.
    Counters(fn(&Reading) -> Vec<(Labels, u64)>),
    /// Gauges with such labels.
    Gauges(fn(&Reading) -> Vec<(Labels, u64)>),
    /// Histograms with such labels.
    Histograms(fn(&Reading) -> Vec<(Labels, Histogram)>),
}

pub(super) type Labels = Vec<(&'static str, String)>;

impl Series {
    const fn new(name: &'static str, help: &'static str, value: Value) -> Self {
        Self { name, help, labels: [None; 2], value, statsd: None, messages: None }
    }

    const fn label(mut self, name: &'static str, value: &'static str) -> Self {
        self.labels[0] = Some((name, value));
        self
    }

    const fn statsd(mut self, kind: Kind, name: &'static str) -> Self {
        self.statsd = Some((kind, name));
        self
    }

    const fn messages(mut self, messages: fn(&Reading) -> u64) -> Self {
        self.messages = Some(messages);
        self
    }
}

const fn counter(name: &'static str, help: &'static str, value: fn(&Reading) -> u64) -> Series {
    Series::new(name, help, Value::Counter(value))
}

const fn gauge(name: &'static str, help: &'static str, value: fn(&Reading) -> u64) -> Series {
    Series::new(name, help, Value::Gauge(value))
}

const fn histogram(name: &'static str, help: &'static str, value: fn(&Reading) -> &Histogram) -> Series {
    Series::new(name, help, Value::Histogram(value))
}

const fn members(status: &'static str, value: fn(&Reading) -> u64) -> Series {
    gauge("serf_members", "Members by status, as in 'serf members'.", value).label("status", status)
}

const fn queue(queue: &'static str, value: fn(&Reading) -> u64) -> Series {
    gauge("serf_queue_length", "Messages queued for gossip.", value).label("queue", queue)
}

const fn clock(clock: &'static str, value: fn(&Reading) -> u64) -> Series {
    gauge("serf_lamport_time", "Lamport clocks of this node.", value).label("clock", clock)
}

const fn report(state: &'static str, value: fn(&Reading) -> u64) -> Series {
    let help = "Accepted messages that a member is alive, suspect or dead.";
    counter("serf_gossip_member_reports_total", help, value).label("state", state)
}

const fn refutation(claim: &'static str, value: fn(&Reading) -> u64) -> Series {
    let help = "Messages that this node has failed or left, which it refuted.";
    counter("serf_refutations_total", help, value).label("claim", claim)
}

const fn socket_error(operation: &'static str, value: fn(&Reading) -> u64) -> Series {
    let help = "Errors that the system reported for the gossip sockets.";
    counter("serf_gossip_socket_errors_total", help, value).label("operation", operation)
}

/// A series of the family that counts everything that is dropped.
const fn dropped(queue: &'static str, reason: &'static str, value: fn(&Reading) -> u64) -> Series {
    let help = "Messages, connections and other items that were dropped, by reason.";
    let labels = [Some(("queue", queue)), Some(("reason", reason))];
    Series { labels, ..counter("serf_dropped_total", help, value) }
}

#[rustfmt::skip]
pub(super) static SERIES: &[Series] = &[
    // The process
    gauge("serf_build_info", "Always 1. The label is the version of the agent.", |_| 1)
        .label("version", env!("CARGO_PKG_VERSION")),
    gauge("process_start_time_seconds", "Start time of the agent, in seconds since 1970.", |r| r.started),
    Series::new("process_cpu_seconds_total", "CPU time of the agent.", Value::Seconds(|_| process::cpu_time())),
    gauge("process_resident_memory_bytes", "Memory in use.", |_| process::resident_bytes())
        .statsd(Gauge, "runtime.sys_bytes"),
    gauge("process_open_fds", "Open files and sockets.", |_| process::open_files()),
    gauge("process_max_fds", "Limit for open files and sockets.", |_| open_files::limit() as u64),
    gauge("serf_tasks", "Concurrent tasks of the agent.", |_| process::tasks())
        .statsd(Gauge, "runtime.num_goroutines"),

    // Members
    members("alive", |r| present(r).saturating_sub(r.gauges.leaving) as u64),
    members("leaving", |r| r.gauges.leaving as u64),
    members("left", |r| r.gauges.left as u64).statsd(Gauge, "memberlist.node.instances.left"),
    members("failed", |r| r.gauges.failed as u64).statsd(Gauge, "memberlist.node.instances.dead"),
    gauge("serf_suspected_members", "Members that may have failed and can still refute it.",
        |r| r.gauges.suspected as u64).statsd(Gauge, "memberlist.node.instances.suspect"),
    gauge("", "", |r| present(r).saturating_sub(r.gauges.suspected) as u64)
        .statsd(Gauge, "memberlist.node.instances.alive"),
    counter("serf_member_joins_total", "Members that joined or rejoined.", |r| r.serf.joins)
        .statsd(Counter, "serf.member.join"),
    counter("serf_member_flaps_total", "Members that rejoined shortly after a failure.", |r| r.serf.flaps)
        .statsd(Counter, "serf.member.flap"),
    counter("serf_member_leaves_total", "Members that left.", |r| r.serf.left)
        .statsd(Counter, "serf.member.left"),
    counter("serf_member_failures_total", "Members that failed.", |r| r.serf.failed)
        .statsd(Counter, "serf.member.failed"),
    counter("serf_member_updates_total", "Members that changed their tags, address or versions.", |r| r.serf.updates)
        .statsd(Counter, "serf.member.update"),
    counter("serf_member_invalid_tags_total", "Joins and updates with unreadable tags.", |r| r.serf.bad_tags),
    counter("serf_member_policy_rejections_total", "Members and member lists rejected by a policy.",
        |r| r.serf.refused_claims),
    counter("serf_name_conflicts_total", "Messages with another address for a known name.", |r| r.gossip.conflicts),
    gauge("serf_rejoining", "1 while the agent tries to rejoin the members of its snapshot, otherwise 0.",
        |r| r.gauges.rejoining.into()),
    counter("serf_reconnects_total", "Attempts to reconnect to a failed member.", |r| r.serf.reconnects),
    refutation("failed", |r| r.gossip.refuted),
    refutation("left", |r| r.serf.refuted),

    // Events and queries
    Series::new("serf_user_events_total", "New user events by name.", Value::Counters(|r| by_name(&r.events))),
    counter("", "", |r| r.serf.events).statsd(Counter, "serf.events"),
    Series::new("serf_queries_total", "New queries by name.", Value::Counters(|r| by_name(&r.queries))),
    counter("", "", |r| r.serf.queries).statsd(Counter, "serf.queries"),
    counter("serf_query_acks_total", "Acks to queries of this node.", |r| r.serf.query_acks)
        .statsd(Counter, "serf.query_acks"),
    counter("serf_query_responses_total", "Responses to queries of this node.", |r| r.serf.query_responses)
        .statsd(Counter, "serf.query_responses"),
    counter("serf_query_relay_requests_total", "Requests to relay an ack or response of this node.",
        |r| r.serf.relays_asked),
    counter("serf_query_relayed_responses_total", "Acks and responses relayed for other nodes.", |r| r.serf.relayed),
    Series::new("serf_handler_duration_seconds", "Duration of event handlers by program.",
        Value::Histograms(|r| by_program(&r.scripts))),

    // Checks, templates and DNS
    Series::new("serf_check_failing", "1 while a check of this node fails, otherwise 0.",
        Value::Gauges(|r| attempts("check", &r.agent.checks, |it| it.is_failing.into()))),
    Series::new("serf_check_failures_total", "Failed attempts of a check.",
        Value::Counters(|r| attempts("check", &r.agent.checks, |it| it.failures))),
    Series::new("serf_template_failing", "1 if the last update of a file failed, otherwise 0.",
        Value::Gauges(|r| attempts("file", &r.agent.templates, |it| it.is_failing.into()))),
    Series::new("serf_template_failures_total", "Failed updates of a file.",
        Value::Counters(|r| attempts("file", &r.agent.templates, |it| it.failures))),
    Series::new("serf_template_updates_total", "Successful updates that changed a file.",
        Value::Counters(|r| attempts("file", &r.agent.templates, |it| it.updates))),
    Series::new("serf_dns_responses_total", "DNS responses by code.", Value::Counters(dns_responses)),
    counter("serf_dns_truncated_responses_total", "UDP responses that make the client use TCP.",
        |r| r.agent.truncated_dns_responses),
    gauge("serf_member_unusable_values", "Names and tags of live members that DNS or templates cannot use.",
        |r| r.agent.unusable_member_values),

    // Everything that was dropped
    dropped("coordinate", "invalid", |r| r.serf.rejected_coordinates).statsd(Counter, "serf.coordinate.rejected"),
    dropped("datagram", "full", |r| r.driver.datagrams_dropped),
    dropped("datagram", "invalid", |r| r.gossip.bad_packets),
    dropped("dns_connection", "full", |r| r.agent.dropped_dns_connections),
    dropped("dns_query", "invalid", |r| r.agent.invalid_dns_queries),
    dropped("dns_query", "rate_limit", |r| r.agent.limited_dns_responses),
    dropped("event", "full", |r| r.serf.dropped_events),
    dropped("gossip_connection", "full", |r| r.gossip.dropped_streams),
    dropped("gossip_connection", "invalid", |r| r.gossip.bad_streams),
    dropped("gossip_connection", "timeout", |r| r.gossip.slow_streams),
    dropped("handler", "no_majority", |r| r.agent.handler_runs_without_majority),
    dropped("handler", "slow", |r| r.agent.dropped_handler_events),
    dropped("http_connection", "full", |r| r.agent.dropped_http_connections),
    dropped("http_connection", "invalid", |r| r.agent.invalid_http_connections),
    dropped("http_event", "slow", |r| r.agent.dropped_http_events),
    dropped("intent", "full", |r| r.serf.dropped_intents),
    dropped("log", "rate_limit", |r| r.gossip.notices_suppressed),
    dropped("member_report", "rejected", |r| r.gossip.refused_claims),
    dropped("member_report", "unverified", |r| r.gossip.unverified_claims),
    dropped("message", "full", |r| r.serf.dropped_broadcasts),
    dropped("message", "invalid", |r| r.gossip.bad_messages + r.serf.bad_messages),
    dropped("message", "too_long", |r| r.gossip.oversized),
    dropped("ping", "rate_limit", |r| r.gossip.dropped_answers),
    dropped("ping_payload", "too_long", |r| r.serf.dropped_ping_payloads),
    dropped("query", "invalid", |r| r.serf.bad_filters),
    dropped("query_ack", "duplicate", |r| r.serf.query_duplicate_acks).statsd(Counter, "serf.query_duplicate_acks"),
    dropped("query_relay", "rate_limit", |r| r.serf.dropped_relays),
    dropped("query_response", "duplicate", |r| r.serf.query_duplicate_responses)
        .statsd(Counter, "serf.query_duplicate_responses"),
    dropped("query_response", "late", |r| r.serf.late_answers),
    dropped("query_response", "rate_limit", |r| r.serf.dropped_answers),
    dropped("query_response", "rejected", |r| r.serf.refused_answers),
    dropped("rpc_connection", "full", |r| r.agent.dropped_rpc_connections),
    dropped("rpc_connection", "invalid", |r| r.agent.invalid_rpc_connections),
    dropped("rpc_message", "slow", |r| r.agent.dropped_rpc_messages),
    dropped("snapshot", "invalid", |r| r.serf.snapshot_refused),
    dropped("statsd", "full", |r| r.agent.dropped_samples),

    // Clients
    counter("serf_rpc_connections_total", "RPC connections accepted.", |r| r.agent.rpc_connections)
        .statsd(Counter, "agent.ipc.accept"),
    counter("serf_rpc_commands_total", "Commands of RPC clients.", |r| r.agent.rpc_commands)
        .statsd(Counter, "agent.ipc.command"),
    counter("serf_http_connections_total", "HTTP connections accepted.", |r| r.agent.http_connections),
    Series::new("serf_http_requests_total", "HTTP requests by status code, method and path.",
        Value::Counters(http_requests)),
    Series::new("serf_http_request_duration_seconds", "Time until the response to an HTTP request began, by path.",
        Value::Histograms(http_durations)),

    // Gossip
    gauge("serf_health_score", "Health score of this node; 0 is healthy.", |r| r.gauges.health_score.into())
        .statsd(Gauge, "memberlist.health.score"),
    gauge("serf_encrypted", "1 if gossip is encrypted, otherwise 0.", |r| r.gauges.encrypted.into()),
    queue("event", |r| r.gauges.event_queue as u64).statsd(Sample, "serf.queue.Event"),
    queue("intent", |r| r.gauges.intent_queue as u64).statsd(Sample, "serf.queue.Intent"),
    queue("member_report", |r| r.gauges.gossip_queue as u64).statsd(Sample, "memberlist.queue.broadcasts"),
    queue("query", |r| r.gauges.query_queue as u64).statsd(Sample, "serf.queue.Query"),
    clock("event", |r| r.gauges.event_time),
    clock("member", |r| r.gauges.member_time),
    clock("query", |r| r.gauges.query_time),
    histogram("serf_gossip_probe_duration_seconds", "Duration of probes, with or without a response.",
        |r| &r.gossip.probe_time).statsd(Sample, "memberlist.probeNode"),
    counter("serf_gossip_probe_failures_total", "Probes without a response.", |r| r.gossip.failed_probes),
    counter("serf_gossip_delayed_probes_total", "Probes delayed because of the health score of this node.",
        |r| r.gossip.degraded_probes).statsd(Counter, "memberlist.degraded.probe"),
    counter("serf_gossip_unconfirmed_failures_total", "Failures declared with fewer confirmations than expected.",
        |r| r.gossip.degraded_timeouts).statsd(Counter, "memberlist.degraded.timeout"),
    counter("serf_gossip_stalls_total", "Times that this node was more than 500 ms late for a timer.", |r| r.driver.stalls),
    report("alive", |r| r.gossip.alive).statsd(Counter, "memberlist.msg.alive"),
    report("dead", |r| r.gossip.dead).statsd(Counter, "memberlist.msg.dead"),
    report("suspect", |r| r.gossip.suspect).statsd(Counter, "memberlist.msg.suspect"),
    histogram("serf_gossip_round_duration_seconds", "Duration of gossip rounds.", |r| &r.driver.round_time)
        .statsd(Sample, "memberlist.gossip"),
    histogram("serf_gossip_push_pull_duration_seconds", "Duration of push/pulls that this node started.",
        |r| &r.gossip.push_pull_time).statsd(Sample, "memberlist.pushPullNode"),
    counter("serf_gossip_push_pulls_total", "Completed push/pulls, started by either side.", |r| r.gossip.push_pulls),
    counter("serf_gossip_states_sent_total", "Full states sent.", |r| r.gossip.states_sent),
    counter("serf_gossip_states_sent_bytes_total", "Bytes of full states sent, before compression and encryption.",
        |r| r.gossip.state_bytes_sent).statsd(Gauge, "memberlist.size.local").messages(|r| r.gossip.states_sent),
    counter("serf_gossip_states_received_total", "Full states received.", |r| r.gossip.states_received),
    counter("serf_gossip_states_received_bytes_total", "Bytes of full states received.",
        |r| r.gossip.state_bytes_received)
        .statsd(Sample, "memberlist.size.remote").messages(|r| r.gossip.states_received),
    counter("serf_gossip_datagrams_sent_total", "Datagrams sent.", |r| r.gossip.packets_sent),
    counter("serf_gossip_datagrams_sent_bytes_total", "Bytes of datagrams sent.", |r| r.gossip.udp_sent)
        .statsd(Counter, "memberlist.udp.sent").messages(|r| r.gossip.packets_sent),
    counter("serf_gossip_datagrams_received_total", "Datagrams received.", |r| r.gossip.packets_received),
    counter("serf_gossip_datagrams_received_bytes_total", "Bytes of datagrams received.", |r| r.gossip.udp_received)
        .statsd(Counter, "memberlist.udp.received").messages(|r| r.gossip.packets_received),
    counter("serf_gossip_plaintext_datagrams_total", "Plaintext datagrams accepted although there is a key.",
        |r| r.gossip.plaintext),
    counter("serf_gossip_connections_accepted_total", "Connections accepted from members.",
        |r| r.gossip.streams_accepted).statsd(Counter, "memberlist.tcp.accept"),
    counter("serf_gossip_connections_opened_total", "Connections opened to members.",
        |r| r.gossip.streams_dialled).statsd(Counter, "memberlist.tcp.connect"),
    counter("serf_gossip_connections_sent_bytes_total", "Bytes sent on connections.", |r| r.gossip.stream_sent)
        .statsd(Counter, "memberlist.tcp.sent"),
    socket_error("accept", |r| r.driver.accept_errors),
    socket_error("receive", |r| r.driver.receive_errors),
    socket_error("send", |r| r.driver.send_errors),
    counter("serf_gossip_additional_codec_messages_total",
        "Datagrams and full states sent with a compression or checksum that HashiCorp's agent lacks.",
        |r| r.gossip.additional_codec_sent),
    counter("serf_messages_received_total", "Joins, leaves, events and queries received.",
        |r| r.serf.messages_received),
    counter("serf_messages_received_bytes_total", "Bytes of joins, leaves, events and queries received.",
        |r| r.serf.bytes_received).statsd(Sample, "serf.msgs.received").messages(|r| r.serf.messages_received),
    counter("serf_messages_sent_total", "Joins, leaves, events and queries sent. Each transmission counts.",
        |r| r.serf.messages_sent),
    counter("serf_messages_sent_bytes_total", "Bytes of joins, leaves, events and queries sent.",
        |r| r.serf.bytes_sent).statsd(Sample, "serf.msgs.sent").messages(|r| r.serf.messages_sent),

    // Coordinates and the snapshot file
    histogram("serf_coordinate_adjustment_seconds", "Distance by which round trips moved the coordinate of this node.",
        |r| &r.serf.coordinate_adjustment).statsd(Sample, "serf.coordinate.adjustment-ms"),
    counter("serf_coordinate_resets_total", "Resets of the coordinate of this node.",
        |r| r.gauges.coordinate_resets.unwrap_or(0)),
    counter("serf_zero_round_trips_total", "Round trips that were measured as zero.",
        |r| r.serf.zero_rtts).statsd(Counter, "serf.coordinate.zero-rtt"),
    counter("serf_snapshot_lines_total", "Lines for the snapshot file.", |r| r.serf.snapshot_lines),
    counter("serf_snapshot_failures_total", "Failed writes to the snapshot file.", |r| r.serf.snapshot_failures),
    histogram("serf_snapshot_append_duration_seconds", "Duration of appends to the snapshot file.",
        |r| &r.serf.snapshot_append_time).statsd(Sample, "serf.snapshot.appendLine"),
    histogram("serf_snapshot_rewrite_duration_seconds", "Duration of rewrites of the snapshot file.",
        |r| &r.serf.snapshot_rewrite_time).statsd(Sample, "serf.snapshot.compact"),
];

/// Members that are alive or leaving.
fn present(reading: &Reading) -> usize {
    reading.gauges.members.saturating_sub(reading.gauges.failed + reading.gauges.left)
}

fn by_name(values: &BTreeMap<String, u64>) -> Vec<(Labels, u64)> {
    values.iter().map(|(name, n)| (vec![("name", name.clone())], *n)).collect()
}

fn attempts(
    label: &'static str,
    all: &BTreeMap<String, Attempts>,
    value: fn(&Attempts) -> u64,
) -> Vec<(Labels, u64)> {
    all.iter().map(|(name, attempts)| (vec![(label, name.clone())], value(attempts))).collect()
}

fn dns_responses(reading: &Reading) -> Vec<(Labels, u64)> {
    let codes = ["NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED"];
    codes.into_iter().map(|code| vec![("code", code.to_owned())]).zip(reading.agent.dns_responses).collect()
}

/// Combines scripts that run the same program. Arguments may contain secrets, so they are left out.
fn by_program(scripts: &BTreeMap<String, Histogram>) -> Vec<(Labels, Histogram)> {
    let mut programs = BTreeMap::<&str, Histogram>::new();
    for (script, times) in scripts {
        programs.entry(program(script)).or_default().merge(times);
    }
    programs.into_iter().map(|(name, times)| (vec![("script", name.to_owned())], times)).collect()
}

fn http_requests(reading: &Reading) -> Vec<(Labels, u64)> {
    let labels = |(path, method, code): &(String, &str, u16)| {
        vec![("code", code.to_string()), ("method", (*method).to_owned()), ("handler", path.clone())]
    };
    reading.http_requests.iter().map(|(request, n)| (labels(request), *n)).collect()
}

fn http_durations(reading: &Reading) -> Vec<(Labels, Histogram)> {
    let labels = |path: &str| vec![("handler", path.to_owned())];
    reading.http_durations.iter().map(|(path, times)| (labels(path), *times)).collect()
}
