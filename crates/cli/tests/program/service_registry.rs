//! The services of an agent across reloads, crashes and faults of its data directory.

use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::process::Output;

use serde_json::{Value, json};

use crate::agents::Agent;
use crate::drains::{configured, reload, restart, started};
use crate::harness::host::Host;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Runs a command that must succeed. Returns its warnings.
fn succeed(agent: &Host, command: &str, arguments: &[&str]) -> String {
    let output = agent.cli(command, arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output));
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn assert_fails(agent: &Host, command: &str, arguments: &[&str], error: &str) {
    let output = agent.cli(command, arguments);
    assert!(!output.status.success() && text(&output).contains(error), "{arguments:?}: {}", text(&output));
}

/// The first instance of a service, or null.
pub(crate) fn instance(agent: &Host, name: &str) -> Value {
    let output = agent.cli("services", &["-format=json", "list", name]);
    serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()[0].clone()
}

fn wait_instance(agent: &Host, name: &str, pointer: &str, wanted: impl Into<Value>) {
    let wanted = wanted.into();
    let has_it = || instance(agent, name).pointer(pointer).unwrap_or(&Value::Null) == &wanted;
    until(&format!("{name}{pointer} is {wanted}"), || has_it().then_some(()));
}

/// A check that passes while the file `up` exists.
fn file_check() -> Value {
    json!({"run": "test -e $DIR/up || { echo no socket; exit 1; }", "every": "100ms", "falls": 1, "rises": 1})
}

/// A service that takes more than half of a part of the member state. The three IDs select the same part.
fn large(name: &str) -> Value {
    let id = json!({"web": "web", "api": "api-163", "db": "db-271"});
    json!({"name": name, "id": id[name], "port": 80, "meta": {"text": "x".repeat(40_000)}})
}

fn register(agent: &Agent, service: &Value) -> Output {
    agent.write("service.json", &service.to_string());
    agent.cli("services", &["register", &agent.path("service.json").to_string_lossy()])
}

#[test]
fn failing_check_takes_out_only_its_service_and_a_peer_has_the_error() {
    let services =
        json!([{"name": "web", "port": 80}, {"name": "api", "port": 81, "checks": [file_check()]}]);
    let agent = InProcess::start("a", json!({"services": services}));
    let peer = InProcess::start("b", json!({}));
    peer.join(&agent);

    wait_instance(&peer, "api", "/checks/0/error", "exit status 1: no socket");
    assert_eq!(instance(&peer, "web")["available"], true);
    agent.wait_log("check 'run' of service 'api' is failing: exit status 1: no socket");

    agent.write("up", "");
    wait_instance(&peer, "api", "/available", true);
}

#[test]
fn other_members_get_no_output_of_a_node_check_and_no_text_of_a_server() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("-http=http://user:hunter2@{}/", server.local_addr().expect("bound"));
    let agent = InProcess::start("a", json!({"checks": [{"name": "disk", "run": "echo secret; exit 3"}]}));

    succeed(&agent, "services", &["register", "-name=web", "-port=80", &url]);
    let (mut stream, _) = server.accept().expect("the check connects");
    stream.write_all(b"secret\r\n").expect("written");

    wait_instance(&agent, "web", "/checks/1/error", "no valid HTTP response");
    assert_eq!(instance(&agent, "web")["checks"][0]["error"], "exit status 3");
}

#[test]
fn first_answer_and_first_file_have_the_result_of_a_slow_check() {
    let mut agent = configured(
        "a",
        &json!({
            "services": [{"name": "web", "port": 80, "checks": [{"run": "sleep 0.3"}]}],
            "templates": [{"from": "list.j2", "to": "list", "then": "cat list >>all"}],
        }),
    );
    agent.write("list.j2", "{{ services('web') | length }};");
    agent.start(&["-profile=lan"]);

    assert_eq!(instance(&agent, "web")["available"], true);
    assert_eq!(until("the file", || Some(agent.read("all")).filter(|text| !text.is_empty())).trim(), "1;");
}

#[test]
fn registrations_drains_and_reported_failures_survive_a_reload_and_a_crash() {
    let config = |port| json!({"data_dir": "new/data", "services": [{"name": "db", "port": port}]});
    let mut agent = started("a", &config(1));
    for name in ["-name=web", "-name=api", "-name=gone"] {
        assert_eq!(succeed(&agent, "services", &["register", name, "-port=80", "-ttl=1h"]), "");
    }
    succeed(&agent, "services", &["fail", "api", "-note=no database"]);
    succeed(&agent, "services", &["deregister", "gone"]);
    assert!(
        succeed(&agent, "drain", &["-service=db", "on"]).contains("'db' has no other available instance")
    );

    let assert_kept = |agent: &Agent| {
        assert_eq!(instance(agent, "web")["available"], true);
        assert_eq!(instance(agent, "api")["checks"][0]["error"], "no database");
        assert_eq!(instance(agent, "db")["status"], "drained");
        assert_eq!(instance(agent, "gone"), Value::Null);
    };
    reload(&agent, &config(2));
    wait_instance(&agent, "db", "/port", 2);
    assert_kept(&agent);

    restart(&mut agent);
    assert_kept(&agent);
}

#[test]
fn silent_application_is_removed_for_good() {
    let agent = InProcess::start("a", json!({"data_dir": "$DIR"}));
    succeed(&agent, "services", &["register", "-name=web", "-port=80", "-ttl=100ms", "-remove-after=100ms"]);

    agent.wait_log("check 'ttl' of service 'web' is failing: no report within 100ms");
    agent.wait_log("removed service 'web': its check 'ttl' has failed for 100ms");
    wait_instance(&agent, "web", "", Value::Null);
    until("the file has no service", || (!agent.read("services.json").contains("web")).then_some(()));
}

#[test]
fn changes_warn_without_a_data_directory() {
    let agent = InProcess::start("a", json!({}));
    assert!(succeed(&agent, "services", &["register", "-name=web", "-port=80"]).contains("set data_dir"));
    assert!(succeed(&agent, "drain", &["-service=web", "on"]).contains("set data_dir"));
    assert_eq!(succeed(&agent, "drain", &["-service=web", "off"]), "");
}

#[test]
fn failing_disk_prevents_a_registration_but_no_drain_or_removal() {
    let agent = InProcess::start("a", json!({"data_dir": "$DIR"}));
    succeed(&agent, "services", &["register", "-name=web", "-port=80"]);
    succeed(&agent, "services", &["register", "-name=old", "-port=80"]);
    fs::remove_file(agent.path("services.json")).expect("it exists");
    fs::create_dir(agent.path("services.json")).expect("the name is free");

    assert_fails(&agent, "services", &["register", "-name=api", "-port=80"], "cannot store it");
    assert!(succeed(&agent, "drain", &["-service=web", "on"]).contains("will not survive"));
    assert!(succeed(&agent, "services", &["deregister", "old"]).contains("may return"));
    let statuses = ["api", "web", "old"].map(|name| instance(&agent, name)["status"].clone());
    assert_eq!(json!(statuses), json!([null, "drained", null]));

    fs::remove_dir(agent.path("services.json")).expect("it is empty");
    succeed(&agent, "drain", &["-service=web", "on"]);
    let stored: Value = serde_json::from_str(&agent.read("services.json")).expect("JSON");
    assert_eq!(
        (stored["registered"].as_array().map(Vec::len), &stored["drained"]),
        (Some(1), &json!(["web"]))
    );
}

#[test]
fn configured_service_replaces_a_registered_one() {
    let config = |names: &[&str]| {
        let services: Vec<_> = names.iter().map(|name| json!({"name": name, "port": 1})).collect();
        json!({"data_dir": ".", "services": services})
    };
    let mut agent = started("a", &config(&[]));
    succeed(&agent, "services", &["register", "-name=web", "-port=80"]);
    succeed(&agent, "services", &["register", "-name=api", "-port=80"]);

    reload(&agent, &config(&["web"]));
    wait_instance(&agent, "web", "/port", 1);
    agent.wait_log("the configuration replaces the registered service 'web'");
    assert_fails(&agent, "services", &["register", "-name=web", "-port=80"], "is in the configuration");
    assert_fails(&agent, "services", &["deregister", "web"], "is in the configuration");

    agent.write("config.json", &config(&["web", "api"]).to_string());
    restart(&mut agent);
    assert_eq!(instance(&agent, "api")["port"], 1);
    agent.wait_log("the configuration replaces the registered service 'api'");
}

#[test]
fn services_without_room_fail_a_registration_and_a_reload_but_no_start() {
    let mut agent = started("a", &json!({"data_dir": "."}));
    assert!(register(&agent, &large("web")).status.success());
    assert!(text(&register(&agent, &large("api"))).contains("the limit is 65536"));

    reload(&agent, &json!({"data_dir": ".", "tags": {"a": "1"}, "services": [large("db")]}));
    agent.wait_log("Failed to reload configs");
    assert_eq!((instance(&agent, "db"), agent.members().remove(0).2), (Value::Null, String::new()));

    restart(&mut agent);
    agent.wait_log("the registered service 'web' is not restored");
    assert_eq!(instance(&agent, "db")["available"], true);

    assert!(has_problem(&agent, "service-not-restored"));
    succeed(&agent, "services", &["register", "-name=web", "-port=80"]);
    assert!(!has_problem(&agent, "service-not-restored"));
}

fn has_problem(agent: &Agent, code: &str) -> bool {
    text(&agent.cli("status", &["-format=json"])).contains(code)
}

#[test]
fn services_and_tags_above_509_bytes_exclude_each_other() {
    let (long, tag) = ("x".repeat(503), |value: &str| format!("-set=a={value}"));
    let agent = started("a", &json!({"tags": {"a": long}}));
    assert_fails(&agent, "services", &["register", "-name=web", "-port=80"], "509 bytes");

    succeed(&agent, "tags", &[&tag(&long[1..])]);
    succeed(&agent, "services", &["register", "-name=web", "-port=80"]);
    assert_fails(&agent, "tags", &[&tag(&long)], "509 bytes");
    agent.signal("-HUP");
    agent.wait_log("Invalid services: a node with services may have 509 bytes");
    assert_eq!(instance(&agent, "web")["available"], true);
}

#[test]
fn stored_command_is_never_run() {
    let service = json!({"name": "web", "port": 80, "checks": [{"run": "touch ran"}]});
    let mut agent = configured("a", &json!({"data_dir": "."}));
    let stored = json!({"format": 1, "registered": [service], "drained": [], "failing": {}});
    agent.write("services.json", &stored.to_string());
    agent.start(&[]);

    agent.wait_log("the registered service 'web' is not restored");
    assert!(!agent.path("ran").exists() && instance(&agent, "web").is_null());

    assert!(has_problem(&agent, "service-not-restored"));
    succeed(&agent, "services", &["forget", "web"]);
    assert!(!has_problem(&agent, "service-not-restored"));
}

#[test]
fn newer_file_stops_the_start_and_is_kept() {
    let content = r#"{"format": 5}"#;
    let mut agent = configured("a", &json!({"data_dir": "."}));
    agent.write("services.json", content);
    agent.spawn(&[]);

    assert_eq!(agent.exit_code(), Some(1));
    assert!(agent.log().contains("services.json has format 5"));
    assert_eq!(agent.read("services.json"), content);
}

#[test]
fn damaged_file_does_not_stop_the_start() {
    for content in ["", r#"{"format": 0}"#, r#"{"format": 1}"#] {
        let mut agent = configured("a", &json!({"data_dir": "."}));
        agent.write("services.json", content);
        agent.start(&[]);

        agent.wait_log("services.json is damaged");
        agent.wait_log("services.json.damaged-");
        succeed(&agent, "services", &["register", "-name=web", "-port=80"]);
    }
}

#[test]
fn second_agent_on_a_data_directory_does_not_start_and_changes_nothing() {
    let first = started("a", &json!({"data_dir": "."}));
    succeed(&first, "services", &["register", "-name=web", "-port=80"]);
    let stored = first.read("services.json");

    let config = json!({"data_dir": first.path(""), "services": [{"name": "web", "port": 1}]});
    let mut second = configured("b", &config);
    second.spawn(&[]);

    assert_eq!(second.exit_code(), Some(1));
    assert!(second.log().contains("another node uses the data directory"));
    assert_eq!(first.read("services.json"), stored);
}

#[test]
fn keyring_is_created_in_a_new_data_directory() {
    let key = crate::agents::KEYS[0];
    let config = json!({"data_dir": "$DIR/d", "keyring_file": "$DIR/d/keys", "keyring_create": true, "encrypt_key": key});
    assert!(InProcess::start("a", config).read("d/keys").contains(key));
}
