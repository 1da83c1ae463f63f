//! Tests of metrics, from statistics to what Prometheus, collectors and operators get.

use std::collections::BTreeSet;

use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::catalog::survey::Survey;
use serfdom_discovery::testing::node;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::{TcpListener, UdpSocket};

use super::*;

/// A time at the start of an interval.
const START: Duration = Duration::from_secs(1_800_000_000);

fn record(telemetry: &Telemetry, at: Duration, record: impl FnOnce(&mut Reading)) {
    telemetry.state.send_modify(|state| record(state.advance(at)));
}

fn names(names: &[(&str, u64)]) -> Vec<(Name, u64)> {
    names.iter().map(|(name, n)| ((*name).into(), *n)).collect()
}

/// A reading in which every series has a value.
fn full_reading() -> Reading {
    let telemetry = Telemetry { state: watch::Sender::default(), reports: Reports::default() };
    telemetry.record_script_run("/x \"y\"", Duration::from_millis(250));
    telemetry.record_http_request("/v1/members", "GET", 200, Duration::from_micros(70));
    record(&telemetry, START, |reading| {
        add_names(&mut reading.events, &names(&[("deploy", 1)]), 1);
        add_names(&mut reading.queries, &names(&[("load \\ \"x\"\n", 1)]), 1);
    });
    telemetry.state.borrow().now.clone()
}

#[test]
fn every_statistic_of_the_node_is_exported() {
    // These repeat another statistic, or mean nothing to an operator. The history has the duration of each stall.
    const OMITTED: &[&str] = &[
        "serf.conflicts",
        "serf.state_messages",
        "serf.state_outdated",
        "serf.state_refuted",
        "driver.wakes",
        "driver.stalled_time",
        "gauges.rejoined",
        // The agent neither sends nor handles requests.
        "serf.requests_sent",
        "serf.requests_received",
        // Only the doctor needs it. The counter of conflicts is exported.
        "gauges.disputed_names",
        // It raises the problem `udp-blocked`, which has a series.
        "gauges.stream_only_probes",
    ];
    let (prometheus, statsd) = (include_str!("prometheus.rs"), include_str!("changes.rs"));
    let reading = Reading::default();
    for (part, text) in [
        ("serf", format!("{:#?}", reading.node.serf)),
        ("gossip", format!("{:#?}", reading.node.gossip)),
        ("driver", format!("{:#?}", reading.node.driver)),
        ("gauges", format!("{:#?}", reading.node.gauges)),
        ("agent", format!("{:#?}", reading.agent)),
    ] {
        let fields = text.lines().filter_map(|line| line.strip_prefix("    ")?.split_once(':'));
        for field in fields.map(|(name, _)| name).filter(|name| !name.starts_with(' ')) {
            let field = format!("{part}.{field}");
            let is_exported = prometheus.contains(&field) || statsd.contains(&format!("r.{field}"));
            assert!(is_exported != OMITTED.contains(&&*field), "{field}");
        }
    }
}

#[test]
fn names_follow_the_rules_in_the_documentation() {
    let page = prometheus::page(&full_reading(), &ClusterView::default());
    let (mut families, mut series, mut current) = (BTreeSet::new(), BTreeSet::new(), ("", ""));
    for line in page.lines() {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' ')) {
            assert!(help.ends_with('.'), "{line}");
            assert!(families.insert(name), "twice: {line}");
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
        {
            current = (name, kind);
            assert!(name.starts_with("serf_") || name.starts_with("process_"), "{line}");
            assert!(name.bytes().all(|b| b.is_ascii_lowercase() || b == b'_'), "{line}");
            assert_eq!(kind == "counter", name.ends_with("_total"), "{line}");
            assert!(kind != "histogram" || name.ends_with("_seconds"), "{line}");
            let stem = name.trim_end_matches("_total");
            for unit in ["_seconds", "_bytes"] {
                assert!(!stem.contains(unit) || stem.ends_with(unit), "the unit is not last: {line}");
            }
        } else {
            let (name, value) = line.rsplit_once(' ').expect("a value");
            assert!(series.insert(name), "twice: {line}");
            assert!(value.parse::<f64>().is_ok(), "{line}");
            let rest = name.strip_prefix(current.0).expect("the name of the family");
            let suffix = rest.split('{').next().unwrap_or(rest);
            let is_known = if current.1 == "histogram" {
                ["_bucket", "_sum", "_count"].contains(&suffix)
            } else {
                suffix.is_empty()
            };
            assert!(is_known, "{line}");
        }
    }
    assert!(families.len() > 60);
}

#[test]
fn incomplete_catalog_gives_no_series_of_services() {
    let telemetry = Telemetry { state: watch::Sender::default(), reports: Reports::default() };
    for awaits_join in [true, false] {
        let mut facts = Facts::new("a".into(), UNIX_EPOCH);
        facts.catalog = Catalog::of_nodes("a".into(), [node("a 10.0.0.1 alive | web 80")], awaits_join);
        (facts.knowledge, facts.survey) = (facts.catalog.knowledge(), Survey::of(&facts.catalog).into());
        let page = telemetry.page(ClusterView::default(), &facts);
        assert_eq!(page.contains("\nserf_service"), !awaits_join);
    }
}

#[test]
fn metrics_in_the_documentation_and_the_rules_exist() {
    let read =
        |file| std::fs::read_to_string(format!("{}/../../{file}", env!("CARGO_MANIFEST_DIR"))).expect(file);
    let docs = ["docs/reference/metrics.md", "docs/guides/alerts.md", "deploy/prometheus/serf.rules.yml"]
        .map(read)
        .concat();
    let page = prometheus::page(&full_reading(), &ClusterView::default());
    let words = docs.split(|c: char| !c.is_ascii_lowercase() && c != '_');
    for word in words.filter(|word| word.starts_with("serf_") && *word != "serf_") {
        let name = ["_bucket", "_sum", "_count"].iter().fold(word, |name, end| name.trim_end_matches(end));
        assert!(page.contains(&format!("# TYPE {name} ")), "{word}");
    }
}

#[test]
fn page_has_the_values_of_the_statistics() {
    let mut reading = full_reading();
    (reading.node.gauges.members, reading.node.gauges.leaving, reading.node.gauges.failed) = (7, 1, 2);
    reading.node.gossip.udp_sent = 1 << 60;
    reading.node.gossip.probe_time.record(Duration::from_millis(1));
    reading.node.gossip.probe_time.record(Duration::from_secs(60));
    let page = prometheus::page(&reading, &ClusterView::default());
    for line in [
        "serf_members{status=\"alive\"} 4",
        "serf_gossip_datagrams_sent_bytes_total 1152921504606846976",
        "serf_gossip_probe_duration_seconds_bucket{le=\"0.0005\"} 0",
        "serf_gossip_probe_duration_seconds_bucket{le=\"0.001\"} 1",
        "serf_gossip_probe_duration_seconds_bucket{le=\"30\"} 1",
        "serf_gossip_probe_duration_seconds_bucket{le=\"+Inf\"} 2",
        "serf_gossip_probe_duration_seconds_sum 60.001",
        "serf_gossip_probe_duration_seconds_count 2",
        "serf_user_events_total{name=\"deploy\"} 1",
        r#"serf_queries_total{name="load \\ \"x\"\n"} 1"#,
        "serf_handler_duration_seconds_sum{script=\"/x\"} 0.25",
        "serf_http_requests_total{code=\"200\",method=\"GET\",handler=\"/v1/members\"} 1",
        "serf_dropped_total{queue=\"event\",reason=\"full\"} 0",
    ] {
        assert!(page.lines().any(|it| it == line), "no {line}");
    }
}

#[test]
fn unknown_methods_and_excess_names_count_as_other() {
    let telemetry = Telemetry { state: watch::Sender::default(), reports: Reports::default() };
    telemetry.record_http_request(OTHER, "BREW", 404, Duration::ZERO);
    let many: Vec<(Name, u64)> = (0..1000).map(|n| (n.to_string().as_str().into(), 1)).collect();
    record(&telemetry, START, |reading| {
        // The node has counted 5 events whose names are not listed.
        add_names(&mut reading.events, &many, 1005);
        add_names(&mut reading.events, &many[..2], 2);
    });
    let now = telemetry.state.borrow().now.clone();
    assert_eq!(now.http_requests.keys().next(), Some(&(OTHER.to_owned(), OTHER, 404)));
    assert_eq!((now.events.len(), now.events["0"], now.events[OTHER]), (NAMES_MAX + 1, 2, 905));
}

/// The lines for statsd, without the prefix.
fn lines(before: &Reading, now: &Reading) -> Vec<String> {
    let (lines, _) = changes::statsd_lines(before, now, Some("host"));
    lines.lines().map(|line| line.strip_prefix("serf-agent.").expect("the prefix").to_owned()).collect()
}

#[test]
fn changes_become_lines_for_statsd() {
    let before = Reading { at: START, ..Reading::default() };
    let first = lines(&Reading::default(), &before);
    assert!(first.contains(&"host.memberlist.health.score:0.000000|g".to_owned()), "{first:?}");
    assert!(first.contains(&"serf.queue.Event:0.000000|ms".to_owned()), "{first:?}");
    let mut now = before.clone();
    now.node.gauges.health_score = 1;
    now.node.serf.joins = 2;
    (now.node.serf.messages_received, now.node.serf.bytes_received) = (2, 50);
    (now.node.gossip.states_sent, now.node.gossip.state_bytes_sent) = (2, 500);
    now.node.gossip.probe_time.record(Duration::from_micros(1500));
    now.events = [("a b:c|d@e\nf".to_owned(), 3)].into();
    entry(&mut now.scripts, "/x/y.sh --a=1").record(Duration::from_micros(2500));
    let mut lines = lines(&before, &now);
    // The memory in use may change at any time.
    lines.retain(|line| !line.contains(".runtime."));
    let expected = [
        "serf.member.join:2.000000|c",
        "host.memberlist.health.score:1.000000|g",
        "memberlist.probeNode:1.500000|ms",
        "host.memberlist.size.local:250.000000|g",
        "serf.msgs.received:25.000000|ms",
        "serf.msgs.received:25.000000|ms",
        "serf.events.a_b_c_d_e_f:3.000000|c",
        "agent.invoke./x/y.sh_--a=1:2.500000|ms",
    ];
    assert_eq!(lines, expected);
    assert_eq!(changes::sanitize(&"é".repeat(200)), "é".repeat(64));
}

#[test]
fn excess_samples_are_dropped_and_counted() {
    let before = Reading { at: START, ..Reading::default() };
    let mut now = before.clone();
    (now.node.serf.messages_received, now.node.serf.bytes_received) = (1_000, 5_000);
    let (lines, dropped) = changes::statsd_lines(&before, &now, None);
    assert_eq!((lines.matches("serf.msgs.received:5.000000|ms\n").count(), dropped), (100, 900));
}

#[test]
fn dump_shows_the_past_intervals_of_a_minute_in_the_format_of_hashicorps_agent() {
    let telemetry = Telemetry { state: watch::Sender::default(), reports: Reports::default() };
    let seconds = |n| START + Duration::from_secs(n);
    for (at, joins) in [(0, 1), (9, 2), (10, 4), (65, 8)] {
        record(&telemetry, seconds(at), |reading| reading.node.serf.joins += joins);
    }
    let joins = |at| {
        let dump = telemetry.state.borrow().dump(seconds(at));
        dump.lines().filter(|line| line.contains("join")).map(str::to_owned).collect::<Vec<_>>()
    };
    let line = |start, n, at| {
        format!(
            "[2027-01-15 08:{start} +0000 UTC][C] 'serf-agent.serf.member.join': Count: {n} Sum: {n}.000 \
             LastUpdated: 2027-01-15 08:{at} +0000 UTC"
        )
    };
    let [first, second, last] =
        [line("00:00", 3, "00:09"), line("00:10", 4, "00:10"), line("01:00", 8, "01:05")];
    assert_eq!(joins(69), [first.clone(), second.clone()]);
    assert_eq!(joins(70), [second.clone(), last]);
    assert_eq!(joins(1000), Vec::<String>::new());
    let idle = telemetry.state.borrow().dump(seconds(1000));
    assert!(
        idle.contains("[2027-01-15 08:01:00 +0000 UTC][G] 'serf-agent.memberlist.health.score': 0.000\n")
    );
    // The system clock is set back.
    record(&telemetry, seconds(30), |reading| reading.node.serf.joins += 5);
    assert_eq!(joins(40), [first, second, line("00:30", 5, "00:30")]);
}

#[tokio::test]
async fn collectors_receive_changes_until_the_agent_has_ended() {
    let statsd = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let statsite = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let statsd_address = statsd.local_addr().expect("bound").to_string();
    let statsite_address = statsite.local_addr().expect("bound").to_string();
    let (telemetry, collectors) = start(&statsd_address, &statsite_address);
    telemetry.count(|agent| agent.rpc_connections += 3);
    let mut datagram = vec![0; 2000];
    let n = statsd.recv(&mut datagram).await.expect("a datagram");
    let line = "serf-agent.agent.ipc.accept:3.000000|c";
    assert!(String::from_utf8_lossy(&datagram[..n]).lines().any(|it| it == line));
    // After a connection is closed, the next changes come on a new one.
    for _ in 0..2 {
        let (stream, _) = statsite.accept().await.expect("a connection");
        let first = BufReader::new(stream).lines().next_line().await.expect("readable").expect("a line");
        assert!(first.starts_with("serf-agent."), "{first}");
        telemetry.count(|agent| agent.rpc_connections += 1);
    }
    let (mut stream, _) = statsite.accept().await.expect("a connection");
    telemetry.count(|agent| agent.rpc_commands += 1);
    collectors.finish().await;
    let mut text = String::new();
    stream.read_to_string(&mut text).await.expect("text, then its end");
    assert!(text.ends_with("serf-agent.agent.ipc.command:1.000000|c\n"), "{text}");
}
