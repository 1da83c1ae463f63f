//! All metrics as a page for Prometheus, in its text format 0.0.4.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use serfdom::Stats;
use serfdom::proto::serf::Gauges;
use serfdom::proto::swim::Histogram;
use serfdom_support::platform::{open_files, process};
use serfdom_support::shell::program;

use super::cluster::ClusterView;
use super::{Attempts, Reading, tasks};

pub(super) fn page(reading: &Reading, cluster: &ClusterView) -> String {
    let mut page = Page::default();
    table(&mut page, reading, cluster);
    page.text
}

#[rustfmt::skip]
fn table(p: &mut Page, reading: &Reading, cluster: &ClusterView) {
    let Reading { node: Stats { gauges, serf, gossip, driver, .. }, agent, .. } = reading;

    // The process. Values from `/proc` are 0 on systems without it.
    p.gauge("serf_build_info", "Always 1. The label is the version of the agent.")
        .by("version", [(env!("CARGO_PKG_VERSION"), 1)]);
    p.gauge("process_start_time_seconds", "Start time of the agent, in seconds since 1970.").value(reading.started);
    p.counter("process_cpu_seconds_total", "CPU time of the agent.").value(process::cpu_time().as_secs_f64());
    p.gauge("process_resident_memory_bytes", "Memory in use.").value(process::resident_bytes());
    // One of the files is the directory itself.
    let files = std::fs::read_dir("/proc/self/fd").map_or(0, |files| files.count().saturating_sub(1));
    p.gauge("process_open_fds", "Open files and sockets.").value(files);
    p.gauge("process_max_fds", "Limit for open files and sockets.").value(open_files::limit());
    p.gauge("serf_tasks", "Concurrent tasks of the agent.").value(tasks());

    // Members
    let alive = present(gauges).saturating_sub(gauges.leaving);
    p.gauge("serf_members", "Members by status, as in 'serf members'.").by("status",
        [("alive", alive), ("leaving", gauges.leaving), ("left", gauges.left), ("failed", gauges.failed)]);
    p.gauge("serf_suspected_members", "Members that may have failed and can still refute it.").value(gauges.suspected);
    p.gauge("serf_unreachable_members", "Members that are unreachable or flapping, and have not failed.")
        .value(gauges.unreachable);
    let errors = cluster.problems.iter().filter(|problem| problem.is_error()).count();
    p.gauge("serf_problems", "Problems of the cluster, as in 'serf status'.")
        .by("level", [("error", errors), ("warning", cluster.problems.len() - errors)]);
    p.gauge("serf_problem", "1 for each of the first 100 problems.");
    cluster.problem_labels().iter().for_each(|labels| p.sample("", labels, 1));
    p.gauge("serf_tls_certificate_expiry_timestamp_seconds", "When the certificate of the HTTP listeners expires.")
        .optional(agent.certificate_expiry);
    p.gauge("serf_lost_sites", "Other sites that this agent cannot reach.").value(cluster.lost_sites);
    p.gauge("serf_flapping_member_outages", "Recent outages of a member that flaps. Other members have no series.")
        .by("member", cluster.flapping.iter().cloned());
    p.counter("serf_member_joins_total", "Members that joined or rejoined.").value(serf.joins);
    p.counter("serf_member_flaps_total", "Members that rejoined shortly after a failure.").value(serf.flaps);
    p.counter("serf_member_leaves_total", "Members that left.").value(serf.left);
    p.counter("serf_member_failures_total", "Members that failed.").value(serf.failed);
    p.counter("serf_member_outages_total", "Members that became unreachable.").value(serf.unreachable);
    p.counter("serf_member_updates_total", "Members that changed their tags, address or versions.").value(serf.updates);
    p.counter("serf_member_invalid_tags_total", "Joins and updates with unreadable tags.").value(serf.bad_tags);
    p.counter("serf_member_policy_rejections_total", "Members and member lists rejected by a policy.")
        .value(serf.refused_claims);
    p.counter("serf_name_conflicts_total", "Messages with another address for a known name.").value(gossip.conflicts);
    p.gauge("serf_rejoining", "1 while the agent tries to rejoin the members of its snapshot, otherwise 0.")
        .value(u8::from(gauges.rejoining));
    p.counter("serf_reconnects_total", "Attempts to reconnect to a failed member.").value(serf.reconnects);
    p.counter("serf_refutations_total", "Messages that this node has failed or left, which it refuted.")
        .by("claim", [("failed", gossip.refuted), ("left", serf.refuted)]);

    // The services of the cluster
    p.gauge("serf_services", "Services of the cluster that have an instance.").optional(cluster.service_total);
    p.gauge("serf_service_instances", "Instances of a service in the cluster, with any status.")
        .by("service", cluster.services.iter().map(|service| (&service.name, service.instances)));
    p.gauge("serf_service_available_instances", "Instances of a service that service discovery publishes.")
        .by("service", cluster.services.iter().map(|service| (&service.name, service.available)));
    p.gauge("serf_service_standby_instances", "Instances of a service that have the weight 0.")
        .by("service", cluster.services.iter().map(|service| (&service.name, service.standby)));
    p.gauge("serf_service_minimum_instances", "Instances of a service that should be available, if an operator has set that.")
        .by("service", cluster.minimums.iter().map(|(name, minimum)| (name, *minimum)));

    // Agreement
    p.gauge("serf_members_digest", "Equal on agents that list the same members as alive.")
        .optional(cluster.members_digest);
    p.gauge("serf_services_digest", "Equal on agents that have the same instances in rotation.")
        .optional(cluster.services_digest);
    p.gauge("serf_values_digest", "Equal on agents with the same key-value store.").optional(cluster.values_digest);

    // Events and queries
    p.counter("serf_user_events_total", "New user events by name.").by("name", &reading.events);
    p.counter("serf_queries_total", "New queries by name.").by("name", &reading.queries);
    p.counter("serf_query_acks_total", "Acks to queries of this node.").value(serf.query_acks);
    p.counter("serf_query_responses_total", "Responses to queries of this node.").value(serf.query_responses);
    p.counter("serf_query_relay_requests_total", "Requests to relay an ack or response of this node.")
        .value(serf.relays_asked);
    p.counter("serf_query_relayed_responses_total", "Acks and responses relayed for other nodes.").value(serf.relayed);
    p.histogram("serf_handler_duration_seconds", "Duration of event handlers by program.")
        .durations_by("script", &by_program(&reading.scripts));

    // Replicated state
    p.gauge("serf_shared_keys", "Keys in the key-value store, including deleted ones.").value(gauges.shared_keys);
    p.gauge("serf_shared_bytes", "Size of the key-value store's keys and values.").value(gauges.shared_bytes);
    p.gauge("serf_deleted_keys", "Deleted keys that are not forgotten yet.").value(gauges.deleted_keys);
    p.gauge("serf_deleted_bytes", "Size of the deleted keys that are not forgotten yet.").value(gauges.deleted_bytes);
    p.counter("serf_deletions_forgotten_total", "Deleted keys that this node has forgotten.")
        .value(serf.deletions_forgotten);
    p.gauge("serf_values_confirmed", "1 if the node has caught up with the key-value store, or that is off and empty; otherwise 0.")
        .value(u8::from(gauges.values_confirmed));
    p.gauge("serf_values_lag_seconds", "Time for which the node has failed to fetch newer values.")
        .value(gauges.values_lag.as_secs_f64());
    p.counter("serf_values_dropped_total", "Live values that this node has dropped.").value(serf.values_dropped);
    p.gauge("serf_foreign_members", "Live members with the key-value store of another cluster.")
        .value(gauges.foreign_members);
    p.gauge("serf_wrong_clocks", "Members whose clock differs from those of the cluster.").value(gauges.wrong_clocks);
    p.gauge("serf_member_states", "Live members that have set a state.").value(gauges.member_states);
    p.counter("serf_state_writes_total", "Writes of this node to the key-value store and to its services' state.")
        .value(serf.state_writes);
    p.counter("serf_state_store_failures_total", "Failed writes of the key-value store to the data directory.")
        .value(serf.state_store_failures);
    p.counter("serf_state_repairs_total", "Repairs of replicated state that this node has begun.")
        .value(serf.state_repairs);
    p.counter("serf_state_repair_failures_total", "Repairs whose peer failed or was too slow.")
        .value(serf.state_repairs_failed);

    // Checks, templates and DNS
    let checks = |value: fn(&Attempts) -> u64| agent.checks.iter().map(move |(name, it)| (name, value(it)));
    let files = |value: fn(&Attempts) -> u64| agent.templates.iter().map(move |(name, it)| (name, value(it)));
    p.gauge("serf_check_failing", "1 while a check of this node fails, otherwise 0.")
        .by("check", checks(|it| it.is_failing.into()));
    p.counter("serf_check_failures_total", "Failed attempts of a check.").by("check", checks(|it| it.failures));
    p.gauge("serf_local_services", "Services of this node, configured and registered.").value(agent.services);
    p.gauge("serf_service_check_failing", "1 while a check of a service of this node fails, otherwise 0.")
        .by_service_check(&agent.service_checks, |it| it.is_failing.into());
    p.counter("serf_service_check_failures_total", "Failed attempts, failure reports and expiries of a service's check.")
        .by_service_check(&agent.service_checks, |it| it.failures);
    p.gauge("serf_template_failing", "1 if the last update of a file failed, otherwise 0.")
        .by("file", files(|it| it.is_failing.into()).filter(|(file, _)| !cluster.failing_files.contains(file)));
    p.by("file", cluster.failing_files.iter().map(|file| (file, 1)));
    p.counter("serf_template_failures_total", "Failed updates of a file.").by("file", files(|it| it.failures));
    p.counter("serf_template_updates_total", "Successful updates that changed a file.")
        .by("file", files(|it| it.updates));
    let codes = ["NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED"].into_iter();
    p.counter("serf_dns_responses_total", "DNS responses by code.").by("code", codes.zip(agent.dns_responses));
    p.counter("serf_dns_truncated_responses_total", "UDP responses that make the client use TCP.")
        .value(agent.truncated_dns_responses);
    p.gauge("serf_member_unusable_values", "Names and tags of live members that DNS or templates cannot use.")
        .value(agent.unusable_member_values);

    // Consul's API
    p.counter("serf_consul_requests_total", "Requests to Consul's API by status code.")
        .by("code", agent.consul_requests.iter().map(|(code, count)| (code.to_string(), count)));
    p.gauge("serf_consul_blocking_queries", "Open blocking queries of Consul's clients.")
        .value(agent.consul_blocking_queries);
    p.counter("serf_consul_wakeups_total", "Blocking queries that a change has ended.").value(agent.consul_wakeups);

    p.counter("serf_dropped_total", "Messages, connections and other items that were dropped, by reason.");
    p.dropped("coordinate", [("invalid", serf.rejected_coordinates)]);
    p.dropped("datagram", [("full", driver.datagrams_dropped), ("invalid", gossip.bad_packets)]);
    p.dropped("dns_connection", [("full", agent.dropped_dns_connections)]);
    p.dropped("dns_query", [("invalid", agent.invalid_dns_queries), ("rate_limit", agent.limited_dns_responses)]);
    p.dropped("event", [("full", serf.dropped_events)]);
    p.dropped("gossip_connection",
        [("full", gossip.dropped_streams), ("invalid", gossip.bad_streams), ("timeout", gossip.slow_streams)]);
    p.dropped("handler",
        [("no_majority", agent.handler_runs_without_majority), ("slow", agent.dropped_handler_events)]);
    p.dropped("http_connection",
        [("full", agent.dropped_http_connections), ("invalid", agent.invalid_http_connections)]);
    p.dropped("http_event", [("slow", agent.dropped_http_events)]);
    p.dropped("intent", [("full", serf.dropped_intents)]);
    p.dropped("log", [("rate_limit", gossip.notices_suppressed)]);
    p.dropped("member_report", [("rejected", gossip.refused_claims), ("unverified", gossip.unverified_claims)]);
    p.dropped("message", [("full", serf.dropped_broadcasts), ("invalid", gossip.bad_messages + serf.bad_messages),
        ("too_long", gossip.oversized)]);
    p.dropped("ping", [("rate_limit", gossip.dropped_answers)]);
    p.dropped("ping_payload", [("too_long", serf.dropped_ping_payloads)]);
    p.dropped("query", [("invalid", serf.bad_filters)]);
    p.dropped("query_ack", [("duplicate", serf.query_duplicate_acks)]);
    p.dropped("query_relay", [("rate_limit", serf.dropped_relays)]);
    p.dropped("query_response", [("duplicate", serf.query_duplicate_responses), ("late", serf.late_answers),
        ("rate_limit", serf.dropped_answers), ("rejected", serf.refused_answers)]);
    p.dropped("request", [("full", serf.requests_refused)]);
    p.dropped("rpc_connection", [("full", agent.dropped_rpc_connections), ("invalid", agent.invalid_rpc_connections)]);
    p.dropped("rpc_message", [("slow", agent.dropped_rpc_messages)]);
    p.dropped("snapshot", [("invalid", serf.snapshot_refused)]);
    p.dropped("state", [("full", serf.dropped_stream_messages), ("invalid", serf.state_refused)]);
    p.dropped("statsd", [("full", agent.dropped_samples)]);
    p.dropped("trust", [("invalid", serf.trust_refused)]);

    // Clients
    p.counter("serf_rpc_connections_total", "RPC connections accepted.").value(agent.rpc_connections);
    p.counter("serf_rpc_commands_total", "Commands of RPC clients.").value(agent.rpc_commands);
    p.counter("serf_http_connections_total", "HTTP connections accepted.").value(agent.http_connections);
    p.counter("serf_http_requests_total", "HTTP requests by status code, method and path.");
    for ((path, method, code), n) in &reading.http_requests {
        p.sample("", &[("code", &code.to_string()), ("method", method), ("handler", path)], n);
    }
    p.histogram("serf_http_request_duration_seconds", "Time until the response to an HTTP request began, by path.")
        .durations_by("handler", &reading.http_durations);

    // Gossip
    p.gauge("serf_health_score", "Health score of this node; 0 is healthy.").value(gauges.health_score);
    p.gauge("serf_awaits_state", "1 while the member list is incomplete, otherwise 0.")
        .value(u8::from(gauges.awaits_state));
    p.gauge("serf_cut_off", "1 while service discovery keeps members that are silent, otherwise 0.")
        .value(u8::from(gauges.cut_off));
    p.gauge("serf_possibly_stale", "1 while the agent serves without having caught up with its cluster, otherwise 0.")
        .value(u8::from(gauges.possibly_stale));
    p.gauge("serf_absent_members", "Members that have failed, or have not answered since the agent started.")
        .value(gauges.absent);
    p.gauge("serf_encrypted", "1 if gossip is encrypted, otherwise 0.").value(u8::from(gauges.encrypted));
    p.gauge("serf_queue_length", "Messages queued for gossip.").by("queue", [("event", gauges.event_queue),
        ("intent", gauges.intent_queue), ("member_report", gauges.gossip_queue), ("query", gauges.query_queue)]);
    p.gauge("serf_lamport_time", "Lamport clocks of this node.")
        .by("clock", [("event", gauges.event_time), ("member", gauges.member_time), ("query", gauges.query_time)]);
    p.histogram("serf_gossip_probe_duration_seconds", "Duration of probes, with or without a response.")
        .durations(&[], &gossip.probe_time);
    p.counter("serf_gossip_probe_failures_total", "Probes without a response.").value(gossip.failed_probes);
    p.counter("serf_gossip_delayed_probes_total", "Probes delayed because of the health score of this node.")
        .value(gossip.degraded_probes);
    p.counter("serf_gossip_unconfirmed_failures_total", "Failures declared with fewer confirmations than expected.")
        .value(gossip.degraded_timeouts);
    p.counter("serf_gossip_stalls_total", "Times that this node was more than 500 ms late for a timer.")
        .value(driver.stalls);
    p.counter("serf_gossip_member_reports_total", "Accepted messages that a member is alive, suspect or dead.")
        .by("state", [("alive", gossip.alive), ("dead", gossip.dead), ("suspect", gossip.suspect)]);
    p.histogram("serf_gossip_round_duration_seconds", "Duration of gossip rounds.").durations(&[], &driver.round_time);
    p.histogram("serf_gossip_push_pull_duration_seconds", "Duration of push/pulls that this node started.")
        .durations(&[], &gossip.push_pull_time);
    p.counter("serf_gossip_push_pulls_total", "Completed push/pulls, started by either side.").value(gossip.push_pulls);
    p.counter("serf_gossip_states_sent_total", "Full states sent.").value(gossip.states_sent);
    p.counter("serf_gossip_states_sent_bytes_total", "Bytes of full states sent, before compression and encryption.")
        .value(gossip.state_bytes_sent);
    p.counter("serf_gossip_states_received_total", "Full states received.").value(gossip.states_received);
    p.counter("serf_gossip_states_received_bytes_total", "Bytes of full states received.")
        .value(gossip.state_bytes_received);
    p.counter("serf_gossip_datagrams_sent_total", "Datagrams sent.").value(gossip.packets_sent);
    p.counter("serf_gossip_datagrams_sent_bytes_total", "Bytes of datagrams sent.").value(gossip.udp_sent);
    p.counter("serf_gossip_datagrams_received_total", "Datagrams received.").value(gossip.packets_received);
    p.counter("serf_gossip_datagrams_received_bytes_total", "Bytes of datagrams received.").value(gossip.udp_received);
    p.counter("serf_gossip_plaintext_datagrams_total", "Plaintext datagrams accepted although there is a key.")
        .value(gossip.plaintext);
    p.counter("serf_gossip_connections_accepted_total", "Connections accepted from members.")
        .value(gossip.streams_accepted);
    p.counter("serf_gossip_connections_opened_total", "Connections opened to members.").value(gossip.streams_dialled);
    p.counter("serf_gossip_connections_sent_bytes_total", "Bytes sent on connections.").value(gossip.stream_sent);
    p.counter("serf_gossip_socket_errors_total", "Errors that the system reported for the gossip sockets.")
        .by("operation", [("accept", driver.accept_errors), ("receive", driver.receive_errors),
            ("send", driver.send_errors)]);
    p.counter("serf_gossip_additional_codec_messages_total",
        "Datagrams and full states sent with a compression or checksum that HashiCorp's agent lacks.")
        .value(gossip.additional_codec_sent);
    p.counter("serf_messages_received_total", "Joins, leaves, events and queries received.")
        .value(serf.messages_received);
    p.counter("serf_messages_received_bytes_total", "Bytes of joins, leaves, events and queries received.")
        .value(serf.bytes_received);
    p.counter("serf_messages_sent_total", "Joins, leaves, events and queries sent. Each transmission counts.")
        .value(serf.messages_sent);
    p.counter("serf_messages_sent_bytes_total", "Bytes of joins, leaves, events and queries sent.")
        .value(serf.bytes_sent);

    // Coordinates and the snapshot file
    p.histogram("serf_coordinate_adjustment_seconds",
        "Distance by which round trips moved the coordinate of this node.").durations(&[], &serf.coordinate_adjustment);
    p.counter("serf_coordinate_resets_total", "Resets of the coordinate of this node.")
        .value(gauges.coordinate_resets.unwrap_or(0));
    p.counter("serf_zero_round_trips_total", "Round trips that were measured as zero.").value(serf.zero_rtts);
    p.counter("serf_snapshot_lines_total", "Lines for the snapshot file.").value(serf.snapshot_lines);
    p.counter("serf_snapshot_failures_total", "Failed writes to the snapshot file.").value(serf.snapshot_failures);
    p.histogram("serf_snapshot_append_duration_seconds", "Duration of appends to the snapshot file.")
        .durations(&[], &serf.snapshot_append_time);
    p.histogram("serf_snapshot_rewrite_duration_seconds", "Duration of rewrites of the snapshot file.")
        .durations(&[], &serf.snapshot_rewrite_time);
}

/// Number of members that are alive or leaving.
pub(super) fn present(gauges: &Gauges) -> usize {
    gauges.members.saturating_sub(gauges.failed + gauges.left)
}

/// Combines scripts that run the same program. Arguments may contain secrets, so they are left out.
fn by_program(scripts: &BTreeMap<String, Histogram>) -> BTreeMap<String, Histogram> {
    let mut programs = BTreeMap::<_, Histogram>::new();
    for (script, times) in scripts {
        programs.entry(program(script).to_owned()).or_default().merge(times);
    }
    programs
}

/// The text of the page. Writing to it does not fail. Values belong to the metric that was begun last.
#[derive(Default)]
struct Page {
    text: String,
    metric: &'static str,
}

impl Page {
    fn counter(&mut self, name: &'static str, help: &str) -> &mut Self {
        self.begin("counter", name, help)
    }

    fn gauge(&mut self, name: &'static str, help: &str) -> &mut Self {
        self.begin("gauge", name, help)
    }

    fn histogram(&mut self, name: &'static str, help: &str) -> &mut Self {
        self.begin("histogram", name, help)
    }

    fn begin(&mut self, kind: &str, name: &'static str, help: &str) -> &mut Self {
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        self.metric = name;
        self
    }

    fn value(&mut self, value: impl Display) {
        self.sample("", &[], value);
    }

    fn optional(&mut self, value: Option<impl Display>) {
        if let Some(value) = value {
            self.value(value);
        }
    }

    /// Writes one value for each value of a label.
    fn by(&mut self, label: &str, values: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>) {
        values.into_iter().for_each(|(key, value)| self.sample("", &[(label, key.as_ref())], value));
    }

    fn by_service_check(
        &mut self,
        checks: &BTreeMap<(String, String), Attempts>,
        value: fn(&Attempts) -> u64,
    ) {
        for ((id, check), attempts) in checks {
            self.sample("", &[("service_id", id), ("check", check)], value(attempts));
        }
    }

    fn dropped(&mut self, queue: &str, reasons: impl IntoIterator<Item = (&'static str, u64)>) {
        reasons
            .into_iter()
            .for_each(|(reason, n)| self.sample("", &[("queue", queue), ("reason", reason)], n));
    }

    fn durations_by(&mut self, label: &str, histograms: &BTreeMap<String, Histogram>) {
        histograms.iter().for_each(|(key, histogram)| self.durations(&[(label, key)], histogram));
    }

    fn durations(&mut self, labels: &[(&str, &str)], histogram: &Histogram) {
        let bounds = Histogram::BOUNDS.iter().map(|micros| (*micros as f64 / 1e6).to_string());
        let mut count = 0;
        for (bound, n) in bounds.chain(["+Inf".to_owned()]).zip(histogram.buckets()) {
            count += n;
            self.sample("_bucket", &[labels, &[("le", &bound)]].concat(), count);
        }
        self.sample("_sum", labels, histogram.sum().as_secs_f64());
        self.sample("_count", labels, count);
    }

    fn sample(&mut self, suffix: &str, labels: &[(&str, &str)], value: impl Display) {
        self.text.extend([self.metric, suffix]);
        for (n, (label, value)) in labels.iter().enumerate() {
            let value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            let _ = write!(self.text, "{}{label}=\"{value}\"", if n == 0 { '{' } else { ',' });
        }
        let _ = writeln!(self.text, "{} {value}", if labels.is_empty() { "" } else { "}" });
    }
}
