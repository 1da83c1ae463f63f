use std::fs;
use std::path::MAIN_SEPARATOR;

use serfdom_testing::Directory;

use super::{Definitions, read};
use crate::collector::Collector;
use crate::consul::check::ConsulCheck;

/// Reads these files, and asserts that each diagnostic begins with the expected text.
#[track_caller]
fn load(files: &[(&str, &str)], expected: &[&str]) -> Definitions {
    let directory = Directory::new();
    fs::create_dir(directory.path().join("sub")).expect("created");
    for (name, text) in files {
        directory.write(name, text);
    }

    let mut collector = Collector::default();
    let definitions = read(&mut collector, directory.path(), &["native"].into());

    let prefix = format!("{}{MAIN_SEPARATOR}", directory.path().display());
    let lines: Vec<_> = collector
        .into_diagnostics()
        .iter()
        .map(|it| it.to_string().replace(&prefix, "").replace('\\', "/"))
        .collect();
    assert_eq!(lines.len(), expected.len(), "{lines:#?}");
    for (line, start) in lines.iter().zip(expected) {
        assert!(line.starts_with(start), "{line}");
    }
    definitions
}

fn ids(checks: &[ConsulCheck]) -> Vec<&str> {
    checks.iter().map(|check| check.id.as_str()).collect()
}

#[test]
fn hcl_json_and_converted_hcl_define_the_same_service() {
    let hcl = r#"service { name = "web" port = 80.0 meta { check = "a" } weights { passing = 5 } check { ttl = "1m" } }"#;
    let json = r#"{"service": {"name": "web", "port": 80, "meta": {"check": "a"},
        "weights": {"passing": 5, "warning": 1}, "checks": [{"ttl": "1m"}]}}"#;
    let converted = r#"{"service": [{"name": "web", "port": 80, "meta": [{"check": "a"}], "tagged_addresses": [],
        "weights": [{"passing": 5}], "check": [{"ttl": "1m"}]}]}"#;

    let expected = load(&[("a.json", json)], &[]).services.remove(0).1;
    for file in [("a.hcl", hcl), ("a.hcl", json), ("a.json", converted)] {
        assert_eq!(load(&[file], &[]).services[0].1, expected);
    }
}

#[test]
fn check_joins_its_service_in_a_later_file_or_else_the_node() {
    let checks = r#"checks = [{ id = "extra" service_id = "web" ttl = "1m" }, { name = "disk" ttl = "1m" }]"#;
    let web = r#"{"service": {"name": "web", "check": {"ttl": "1m"}}}"#;

    let found = load(&[("a.hcl", checks), ("b.json", web)], &[]);
    assert_eq!(ids(&found.services[0].1.checks), ["service:web", "extra"]);
    assert_eq!(found.node_checks[0].1.id, "disk");

    load(
        &[("a.hcl", checks)],
        &["a.hcl:1:11: Invalid check: no service in 'consul_config_dir' has the ID 'web'"],
    );
}

#[test]
fn errors_of_all_files_have_line_and_column() {
    load(
        &[
            ("a.hcl", "service {\n  ä = web\n}"),
            ("b.hcl", "services = [\n {port = 1}]\ncheck { id = \"c\" }"),
        ],
        &["a.hcl:2:7: expected a value", "b.hcl:2:2: Invalid service", "b.hcl:3:1: Invalid check"],
    );
}

#[test]
fn services_of_the_mesh_are_named_and_the_others_load() {
    let text = r#"services { name = "web" connect { sidecar_service {} } }
services { name = "edge" kind = "mesh-gateway" }
check { id = "up" service_id = "edge" ttl = "1m" }"#;

    let found = load(
        &[("a.hcl", text)],
        &[
            "a.hcl:1:1: warning: service 'web': its sidecar 'web-sidecar-proxy' is missing",
            "a.hcl:2:1: warning: the service 'edge' is missing",
            "a.hcl:3:1: warning: the check 'up' is missing",
        ],
    );
    assert!(found.services.len() == 1 && found.node_checks.is_empty());
}

#[test]
fn last_definition_of_an_id_holds() {
    let web = |port| format!(r#"service {{ name = "web" port = {port} check {{ ttl = "1m" }} }}"#);
    let found = load(
        &[("a.hcl", &web(1)), ("b.hcl", &web(2))],
        &[
            "a.hcl:1:1: warning: the service 'web' is replaced by the one at b.hcl:1:1",
            "a.hcl:1:1: warning: the check 'service:web' is replaced",
        ],
    );

    let [(_, web)] = &found.services[..] else { panic!("one service") };
    assert_eq!((web.port, ids(&web.checks)), (2, vec!["service:web"]));
}

#[test]
fn warning_for_an_unused_file_names_what_is_missing() {
    let web = r#"service { name = "web" }"#;
    load(
        &[
            ("README", "One service in each file."),
            ("db.JSON", r#"{"service": {"name": "db"}, "check": {"id": "disk"}}"#),
            ("mail.yml", "service:\n  name: mail"),
            ("sub/jobs.hcl", r#"service { name = "jobs" }"#),
            ("web.hcl", web),
            ("web.hcl.bak", web),
        ],
        &[
            "db.JSON: warning: the service 'db' and the check 'disk' are missing",
            "mail.yml: warning: all services and checks in it are missing",
            "sub/jobs.hcl: warning: the service 'jobs' is missing: the file is skipped, because it is in a subdirectory",
        ],
    );
}

#[test]
fn hcl_that_an_operator_has_rewritten_is_no_error() {
    let files = [
        ("a.hcl", r#"service { name = "native" }"#),
        (
            "b.hcl",
            r#"service { name = "db" check { docker_container_id = "c" args = ["true"] interval = "1s" } }"#,
        ),
        ("b.json", r#"{"service": {"name": "db"}}"#),
    ];
    let warnings = [
        "a.hcl:1:1: warning: the service 'native' is replaced",
        "b.hcl:1:1: warning: the service 'db' of this file is missing",
    ];

    assert_eq!(load(&files, &warnings).services.len(), 1);
}

#[cfg(unix)]
#[test]
fn unreadable_file_is_an_error_only_in_json() {
    for (name, is_error) in [("consul.hcl", false), ("web.json", true)] {
        let directory = Directory::new();
        std::os::unix::fs::symlink("missing", directory.path().join(name)).expect("created");

        let mut collector = Collector::default();
        read(&mut collector, directory.path(), &[].into());

        assert_eq!(collector.is_complete(), !is_error);
        assert!(collector.into_diagnostics()[0].to_string().contains(name));
    }
}

#[test]
fn time_without_a_unit_gets_a_warning() {
    let hcl = r#"service { name = "web" check { tcp = ":80" interval = 10 timeout = 0.5 } }"#;
    let json = r#"{"check": {"id": "job", "ttl": 30000000000, "deregister_critical_service_after": 90, "timeout": 0}}"#;
    let found = load(
        &[("a.hcl", hcl), ("b.json", json)],
        &[
            "a.hcl:1:1: warning: service 'web': 'Interval' is 10 nanoseconds, because it has no unit",
            "a.hcl:1:1: warning: service 'web': 'Timeout' is 0.5 nanoseconds",
            "b.json:1:11: warning: check 'job': 'TTL' is 30000000000 nanoseconds",
            "b.json:1:11: warning: check 'job': 'DeregisterCriticalServiceAfter' is 90 nanoseconds",
        ],
    );
    assert_eq!(found.node_checks[0].1.ttl.to_std().as_secs(), 30);
}

#[test]
fn only_a_tiny_time_without_a_unit_gets_a_remark_in_a_request() {
    let check =
        serde_json::json!({"Name": "a", "TCP": ":80", "Interval": 10_000_000_000_u64, "Timeout": 5000});
    let mut remarks = Vec::new();
    super::json::check_of_service(check, &mut remarks).expect("valid");
    assert_eq!(remarks, [super::Remark::NoUnit { key: "Timeout", number: 5000.into() }]);
}

#[test]
fn error_names_the_label_of_a_block() {
    for (text, error) in [
        (r#"service "web" { name = "web" }"#, "Invalid service: the service has the label 'web'"),
        (
            r#"service { name = "a" check "up" { ttl = "1m" } }"#,
            "Invalid service: the check has the label 'up'",
        ),
        (r#"check "disk" { ttl = "1m" }"#, "Invalid check: the check has the label 'disk'"),
        (r#"service { check { ttl = "1m" } }"#, "Invalid service: the service has no name"),
    ] {
        load(&[("a.hcl", text)], &[&format!("a.hcl:1:1: {error}")]);
    }
    let by_name = r#"{"services": {"db": {"port": 1}, "web": {"port": 2}}}"#;
    load(&[("a.json", by_name)], &["a.json:1:14: Invalid service: the service has the label 'db'"]);
}

#[test]
fn oversized_hcl_is_an_error_at_any_size() {
    load(&[("a.hcl", &"#".repeat(5 << 20))], &["a.hcl:1:1: the file has more than"]);
    load(&[("a.hcl", &"#".repeat(17 << 20))], &["a.hcl: read a.hcl: the file is larger than"]);
}
