//! Files, variables and requests that releases 0.1.0 and 0.2.0 read differently, and the way back to 0.1.0.

use std::fs;

use serde_json::{Value, json};

use crate::agents::Agent;
use crate::consul_register::backdate;
use crate::drains::configured;
use crate::harness::consul::{put, statuses, try_put};
use crate::harness::http::{get, send};
use crate::harness::wait::until;
use crate::service_discovery::{address, run};

/// An agent that has not started, with these files of Consul.
fn with_files(files: &[(&str, &str)]) -> Agent {
    let agent =
        configured("a", &json!({"consul_addr": ":0", "consul_config_dir": "consul.d", "data_dir": "."}));
    fs::create_dir(agent.path("consul.d")).expect("a new directory");
    for (name, text) in files {
        agent.write(&format!("consul.d/{name}"), text);
    }
    agent
}

/// Returns the address of Consul's API.
fn start(agent: &mut Agent) -> String {
    agent.start(&[]);
    address(agent, "Consul")
}

/// Asserts that the configuration is valid, and that the output of its check has these texts.
#[track_caller]
fn check_config(agent: &mut Agent, texts: &[&str]) -> String {
    agent.spawn(&["-check-config"]);
    let (code, output) = (agent.exit_code(), agent.log());

    assert_eq!(code, Some(0), "{output}");
    for text in texts {
        assert!(output.contains(text), "{text}: {output}");
    }
    output
}

/// The service `app`, with a `ttl` check under `check` and another one under `checks`.
fn app_with(other: &Value) -> Agent {
    let file = json!({"service": {"name": "app", "check": {"ttl": "1h"}, "checks": [other]}});
    with_files(&[("app.json", &file.to_string())])
}

fn status_of(api: &str, check: &str) -> Value {
    get(api, "/v1/agent/checks").json()[check]["Status"].take()
}

#[test]
fn ttl_check_takes_reports_under_the_ids_of_both_releases() {
    for other in [json!({"args": ["true"], "interval": "1h"}), json!({"id": "named", "ttl": "1h"})] {
        let mut agent = app_with(&other);
        let api = start(&mut agent);

        for (path, status) in [
            ("pass/service:app:1", "passing"),
            ("fail/service:app:2", "critical"),
            ("update/service:app:1", "warning"),
        ] {
            put(&api, &format!("check/{path}"), &json!({"Status": status}));
            assert_eq!(status_of(&api, "service:app:2"), status);
        }
        assert_eq!(try_put(&api, "check/pass/service:app:3", &Value::Null).status, 404);
    }
}

#[test]
fn stored_report_follows_its_check_to_the_new_id() {
    let mut agent = app_with(&json!({"args": ["true"], "interval": "1h"}));
    let reports = json!({"app": {"service:app:1": {"status": "passing", "output": ""}}});
    let stored = json!({"format": 1, "registered": [], "drained": [], "failing": {}, "reports": reports});
    agent.write("services.json", &stored.to_string());

    assert_eq!(status_of(&start(&mut agent), "service:app:2"), "passing");
}

#[test]
fn ttl_checks_that_have_swapped_their_ids_cause_a_warning() {
    let mut agent = app_with(&json!({"ttl": "1h"}));
    check_config(&mut agent, &["the check 'service:app:2' was 'service:app:1' in Serfdom 0.1.0"]);

    let api = start(&mut agent);
    put(&api, "check/pass/service:app:1", &Value::Null);
    assert_eq!(statuses(&api), ["service:app:1=passing", "service:app:2=critical"]);
}

#[test]
fn warnings_name_what_a_leftover_hcl_file_still_does() {
    let db = r#"service { name = "db" port = 8080 check { ttl = "1h" } }
        check { id = "beside" service_id = "db" ttl = "1h" }"#;
    let mut agent = with_files(&[
        ("db.hcl", db),
        ("db.json", r#"{"service": {"name": "db", "port": 9000}}"#),
        ("more.hcl", r#"check { id = "intended" service_id = "db" ttl = "1h" }"#),
        ("services.json", r#"{"service": {"name": "web", "port": 81}}"#),
        ("web.hcl", r#"service { name = "web" port = 80 }"#),
    ]);

    let output = check_config(
        &mut agent,
        &[
            "the check 'service:db' still runs, and can take the service at consul.d/db.json",
            "the check 'beside' still runs",
            "'web' is replaced by the one at consul.d/web.hcl:1:1; Serfdom 0.1.0 skipped HCL, so delete the HCL file",
        ],
    );
    assert!(!output.contains("intended"), "{output}");
}

#[test]
fn key_with_two_slashes_is_written_read_and_deleted_without_a_redirect() {
    let mut agent = with_files(&[]);
    let api = start(&mut agent);

    for key in ["app//x%20y", "/app/x%20y", "app/./x%20y"] {
        assert_eq!(send(&api, &format!("PUT /v1/kv/{key}"), &[], "1").status, 200);
        assert_eq!(get(&api, &format!("/v1/kv/{key}?raw")).body, "1");
        assert_eq!(get(&api, "/v1/kv/app//?keys").json(), json!(["app/x y"]));

        assert_eq!(send(&api, &format!("DELETE /v1/kv/{key}"), &[], "").status, 200);
        assert_eq!(get(&api, "/v1/kv/?keys").json(), json!([]));
    }
    agent.wait_log("in a key count as one '/'");

    assert_eq!(send(&api, "PUT /v1/kv/app/../x", &[], "1").status, 301);
    agent.wait_log("this write will be lost unless the client follows the redirect");
}

#[test]
fn parameters_with_a_new_meaning_keep_it_and_are_logged_once() {
    let mut agent = with_files(&[("web.hcl", r#"service { name = "web" }"#)]);
    let api = start(&mut agent);
    send(&api, "PUT /v1/kv/ab", &[], "1");

    for (url, pointer, wanted, warning) in [
        ("kv/ab?raw=false", "", json!(1), "'raw=false' counts as true"),
        ("kv/ab?raw=0", "", json!(1), "'raw=false' counts as true"),
        ("kv/a?keys=false", "", json!(["ab"]), "'keys=false' counts as true"),
        ("kv/a?recurse=False", "/0/Key", json!("ab"), "'recurse=false' counts as true"),
        ("agent/members?wan=0", "/0/Name", json!("a.dc1"), "'wan=false' counts as true"),
        ("health/service/web?tag=", "", json!([]), "an empty 'tag'"),
        ("catalog/nodes?node-meta=", "", json!([]), "an empty 'node-meta'"),
        ("catalog/services?tag=v2", "", json!({"web": []}), "'tag' has no effect"),
    ] {
        assert_eq!(get(&api, &format!("/v1/{url}")).json().pointer(pointer), Some(&wanted), "{url}");
        agent.wait_log(warning);
    }
    assert_eq!(agent.log().matches("'raw=false'").count(), 1);
}

#[test]
fn only_stale_contradicts_consistent() {
    let mut agent = with_files(&[]);
    let api = start(&mut agent);

    for (query, status) in [
        ("cached&consistent", 200),
        ("max_stale=1s&consistent", 200),
        ("max_stale=5", 200),
        ("stale&consistent", 400),
    ] {
        assert_eq!(get(&api, &format!("/v1/catalog/nodes?{query}")).status, status, "{query}");
    }
}

#[test]
fn unusable_variable_for_a_site_or_zone_is_only_a_warning() {
    for (name, value) in [("SERF_ZONE", "eu-1a"), ("SERF_ZONE", "example.com"), ("SERF_SITE", "New York")] {
        let mut agent = with_files(&[]);
        agent.environment = vec![("SERF_CONFIG_ENV", "true".into()), (name, value.into())];
        check_config(&mut agent, &[&format!("{name}: warning"), "is ignored"]);

        agent.start(&[]);
        assert_eq!(agent.members()[0].2, "");
    }
}

#[test]
fn time_of_the_last_report_does_not_count_after_a_run_of_0_1() {
    let format = |number: u8| {
        let path = format!("{}/../../compatibility/formats/state-{number}.bin", env!("CARGO_MANIFEST_DIR"));
        fs::read(path).expect("a sample")
    };

    for (state, minutes_ago, status) in [
        (format(1), 90, "passing"),
        (Vec::new(), 90, "passing"),
        (format(1), 150, "critical"),
        (format(2), 90, "critical"),
    ] {
        let mut agent = with_files(&[]);
        let web = json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}});
        put(&start(&mut agent), "service/register", &web);
        until("the time of the report is stored", || agent.path("last-report").exists().then_some(()));
        agent.kill();

        fs::write(agent.path("state.log"), state).expect("written");
        backdate(&agent.path("state.log"), minutes_ago);
        backdate(&agent.path("last-report"), 120);

        assert_eq!(status_of(&start(&mut agent), "service:web"), status);
    }
}

#[test]
fn check_config_names_the_registrations_that_0_1_would_refuse_or_lose() {
    let mut agent = with_files(&[]);
    let api = start(&mut agent);
    for service in [
        // Its size makes the later changes go to services.log.
        json!({"Name": "Plain.one", "Address": "host.example", "Check": {"TTL": "1h", "Notes": "n".repeat(5000)}}),
        json!({"Name": "api", "Locality": {"Region": "eu"}}),
        json!({"Name": "db", "Locality": {"Region": "eu"}, "Check": {"TTL": "1h", "OutputMaxSize": 9}}),
        json!({"Name": "my app"}),
    ] {
        put(&api, "service/register", &service);
    }
    put(&api, "check/register", &json!({"Name": "disk", "TTL": "1h"}));
    assert!(run(&agent, "services", "weight api 5").0);
    agent.kill();

    let output = check_config(
        &mut agent,
        &[
            "Serfdom 0.1.0 would not start with 'locality' in the service 'api' and the service 'db'",
            "'output_max_size' in the service 'db'",
            "the checks that clients have added to the node",
            "the weight that is set for the service 'api'",
            "drop the service 'my app'",
            "would lose the changes in services.log",
        ],
    );
    assert!(!output.contains("Plain.one"), "{output}");
}
