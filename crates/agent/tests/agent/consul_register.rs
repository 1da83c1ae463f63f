//! Consul's API: registrations and reports.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use serde_json::{Value, json};

use crate::harness::consul::{index, put, statuses, try_put};
use crate::harness::http::get;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

#[test]
fn registration_keeps_other_checks_unless_it_replaces_them() {
    let (_agent, api) = InProcess::with_consul("a", json!({}));
    let job = json!({"Name": "batch.job", "Check": {"TTL": "1h"}});
    put(&api, "service/register", &job);
    for name in ["disk/space", "memory"] {
        put(&api, "check/register", &json!({"Name": name, "ServiceID": "batch.job", "TTL": "1h"}));
    }

    put(&api, "check/update/disk/space", &json!({"Status": "passing", "Output": "fine"}));
    put(&api, "check/deregister/memory", &Value::Null);
    put(&api, "service/register", &job);
    assert_eq!(statuses(&api), ["disk/space=passing", "service:batch.job=critical"]);

    put(&api, "service/register?replace-existing-checks", &job);
    assert_eq!(statuses(&api), ["service:batch.job=critical"]);

    put(&api, "service/deregister/batch.job", &Value::Null);
    assert_eq!(get(&api, "/v1/agent/services").json(), json!({}));
}

#[test]
fn service_without_a_port_is_a_target_with_its_bare_address() {
    let (agent, api) = InProcess::with_consul("a", json!({}));
    put(&api, "service/register", &json!({"Name": "web", "ID": "job"}));
    put(&api, "service/register", &json!({"Name": "web", "Address": "web.example", "Port": 80}));

    let http = agent.http();
    let instances = get(&http, "/v1/services/web").json();
    assert_eq!((&instances[0]["port"], &instances[1]["addr"]), (&Value::Null, &json!("web.example")));

    let groups = get(&http, "/v1/sd/prometheus?service=web").json();
    assert_eq!(groups.as_array().map(Vec::len), Some(2));
    assert_eq!(groups[0]["targets"], json!([instances[0]["addr"]]));
    assert_eq!(groups[1]["targets"], json!(["web.example:80"]));
}

#[test]
fn http_check_sends_its_request_and_follows_the_rules_of_consul() {
    let (agent, api) = InProcess::with_consul("a", json!({}));
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/health", server.local_addr().expect("an address"));

    for (code, status) in [(204, "passing"), (429, "warning"), (302, "critical")] {
        let check = json!({"HTTP": format!("{url}/{code}"), "Interval": "1h", "Method": "POST", "Header": {"X-Key": ["s3cret"]}});
        put(&api, "service/register", &json!({"Name": "web", "Check": check}));

        let (mut stream, _) = server.accept().expect("an attempt");
        let lines = BufReader::new(&stream).lines().map(|line| line.expect("a line"));
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        assert!(
            head[0].starts_with("POST /health") && head.contains(&"X-Key: s3cret".to_owned()),
            "{head:?}"
        );
        write!(stream, "HTTP/1.1 {code} X\r\nContent-Length: 0\r\n\r\n").expect("written");

        let has_result = || get(&api, "/v1/agent/checks").body.contains(&format!("HTTP status {code}"));
        until(status, || has_result().then_some(()));
        assert_eq!(statuses(&api), [format!("service:web={status}")]);
    }
    assert!(!agent.log().contains("s3cret") && !get(&api, "/v1/health/service/web").body.contains("s3cret"));
}

#[test]
fn rejected_request_names_its_cause_and_changes_nothing() {
    let (_agent, api) = InProcess::with_consul("a", json!({}));
    put(&api, "service/register", &json!({"Name": "web", "Port": 80, "Check": {"TTL": "1h"}}));
    let state = || (get(&api, "/v1/agent/services").json(), statuses(&api));
    let before = state();

    let with_check = |check: Value| json!({"Name": "web", "Check": check});
    let header = json!({"HTTP": "http://127.0.0.1:1", "Interval": "1s", "Header": {"A": ["b\r\nC: d"]}});
    for (path, body, status, cause) in [
        ("service/register", json!({"Name": "web", "HealthCheck": {"TTL": "1h"}}), 400, "'HealthCheck'"),
        ("service/register", json!({"Name": "web", "Namespace": "team"}), 400, "'Namespace'"),
        ("service/register", json!({"Name": "web", "Ports": [{"Name": "a", "Port": 1}]}), 400, "'Default'"),
        ("service/register", json!({"Name": "web", "Ports": [{"Port": 1, "Default": true}]}), 400, "unique"),
        ("service/register", with_check(json!({"TTL": "-1h"})), 400, "'TTL'"),
        ("service/register", json!({"Port": 80}), 400, "'Name'"),
        ("service/register", json!({"Name": "web", "Port": 65536}), 400, "'Port'"),
        ("service/register", json!({"Name": "web", "Address": "0.0.0.0"}), 400, "no client can reach"),
        ("service/register", json!({"Name": "web", "Connect": {"SidecarService": {}}}), 501, "mesh"),
        ("service/register", with_check(json!({"Args": ["true"], "Interval": "1s"})), 400, "command"),
        ("service/register", with_check(json!({"OSService": "web", "Interval": "1s"})), 501, "'OSService'"),
        ("service/register", with_check(json!({"TTL": "10"})), 400, "unit"),
        ("service/register", with_check(header), 400, "header 'A'"),
        ("check/register", json!({"Name": "disk", "Args": ["true"], "Interval": "1s"}), 400, "command"),
        ("check/register", json!({"Name": "disk", "ServiceID": "db", "TTL": "1h"}), 404, "no service"),
        ("check/pass/other", Value::Null, 404, r#"CheckID "other" does not have associated TTL"#),
        ("reload", Value::Null, 501, "another program"),
        ("check/update/service:web", json!({"Status": "fine"}), 400, "'Status'"),
        ("maintenance", Value::Null, 400, "'enable'"),
    ] {
        let reply = try_put(&api, path, &body);
        assert!(reply.status == status && reply.body.contains(cause), "{body}: {reply:?}");
    }
    assert_eq!(state(), before);
}

#[test]
fn concurrent_change_of_a_check_does_not_bring_a_deregistered_service_back() {
    let (_agent, api) = InProcess::with_consul("a", json!({"data_dir": "$DIR/data"}));

    for round in 0..30 {
        put(&api, "service/register", &json!({"Name": "web", "Port": 80}));

        let check = json!({"Name": "extra", "ServiceID": "web", "TTL": "1h"});
        std::thread::scope(|scope| {
            scope.spawn(|| try_put(&api, "check/register", &check));
            scope.spawn(|| put(&api, "service/deregister/web", &Value::Null));
        });

        assert_eq!(get(&api, "/v1/agent/services").json(), json!({}), "round {round}");
    }
}

#[test]
fn changed_registration_keeps_its_report_and_raises_the_index_of_all_checks() {
    let (_agent, api) = InProcess::with_consul("a", json!({}));
    let current_index = || index(&get(&api, "/v1/health/state/any"));
    put(&api, "service/register", &json!({"Name": "web", "Port": 80, "Check": {"TTL": "1h"}}));
    put(&api, "check/pass/service:web", &Value::Null);
    put(&api, "service/register", &json!({"Name": "plain", "Port": 80}));
    let before = current_index();

    put(&api, "service/register", &json!({"Name": "plain", "Port": 81}));
    assert!(current_index() > before);

    put(&api, "service/register", &json!({"Name": "web", "Port": 81, "Check": {"TTL": "2h"}}));
    assert_eq!(statuses(&api), ["service:web=passing"]);
}
