//! `serf status`: its parts and its exit codes.

use std::process::Command;

use serde_json::{Value, json};

use crate::agents::{Agent, Program, cli, hashicorp_serf_is_installed};
use crate::fake_agent::output_and_code;
use crate::harness::host::{Host, form_cluster, free_address};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

fn wait_text(agent: &Host, text: &str, code: u8) -> String {
    until(&format!("the status has {text:?} and the exit code {code}"), || {
        let output = output_and_code(&agent.cli("status", &[]));
        (output.contains(text) && output.ends_with(&format!("({code})"))).then_some(output)
    })
}

fn document(agent: &Host, flags: &[&str]) -> Value {
    let output = agent.cli("status", &[&["-format=json"], flags].concat());
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

#[test]
fn drain_is_shown_and_a_failing_check_or_an_outage_is_a_problem() {
    let services =
        json!([{"name": "web", "id": "one", "port": 80}, {"name": "web", "id": "two", "port": 81}]);
    let a = InProcess::start("a", json!({"services": services}));
    let run = |command, arguments: &[&str]| assert!(a.cli(command, arguments).status.success());

    run("kv", &["put", "k", "v"]);
    wait_text(
        &a,
        "Members:  1 member: 1 alive.\nServices: 1 service, all instances available.\nValues:   1 key, in",
        0,
    );
    let expected = json!({
        "healthy": true, "node": "a", "problems": [], "problem_list": [], "not_examined": {},
        "members": {"total": 1, "states": {"alive": 1}, "down": []},
        "services": {"total": 1, "short": []},
        "values": {"state": "confirmed", "agree": true, "keys": 1, "problems": []},
        "doctor": {"healthy": true, "examined": 0, "skipped": 0, "findings": []},
    });
    // A busy machine adds a warning about a stall.
    let mut found = document(&a, &[]);
    found["problem_list"].as_array_mut().expect("a list").retain(|problem| problem["severity"] == "error");
    assert_eq!(found, expected);

    run("drain", &["-service=one", "on"]);
    wait_text(&a, "1 short: web 1 of 2.", 0);

    run("services", &["register", "-name=web", "-port=82", "-ttl=1h"]);
    run("services", &["fail", "web", "-note=no database"]);
    wait_text(&a, "Last error: no database.", 2);

    run("drain", &["-service=two", "on"]);
    wait_text(&a, "1 short: web 0 of 3.", 2);
    assert_eq!(document(&a, &[])["problems"], json!(["services", "doctor"]));
}

#[test]
fn failed_member_is_a_problem_and_a_missing_agent_is_an_error() {
    let [a, b] = ["a", "b"].map(|name| InProcess::start(name, json!({})));
    form_cluster(&[&a, &b]);
    let rpc_of_b = b.rpc.clone();
    drop(b);
    a.wait_status("b", "failed");

    let output = wait_text(&a, "2 members: 1 alive, 1 failed.\n          Down: b.", 2);
    assert!(output.contains("\nProblems: members"), "{output}");
    assert_eq!(cli(Program::Ours, "status", &rpc_of_b, &[]).status.code(), Some(1));
}

#[test]
fn service_that_is_down_precedes_the_findings_about_agents() {
    let services = json!([{"name": "api", "port": 9, "checks": [{"tcp": free_address()}]}]);
    let a = InProcess::start("a", json!({"services": services}));
    let b = InProcess::start("b", json!({}));
    form_cluster(&[&a, &b]);
    drop(b);
    a.wait_status("b", "failed");

    let output = wait_text(&a, "service-unavailable: ", 2);
    assert!(output.find("service-unavailable: ") < output.find("member-down: "), "{output}");
}

#[test]
fn agent_that_has_not_joined_is_not_healthy() {
    let a = InProcess::start("a", json!({"retry_join": [free_address()]}));

    let status = document(&a, &[]);
    assert_eq!(status["problems"], json!(["services", "values", "doctor"]));
    assert_eq!(status["values"]["agree"], false);
}

#[test]
fn token_that_only_reads_gets_all_but_the_probes() {
    let output = Command::new(Program::Ours.path()).args(["token", "reader", "-format=json"]).output();
    let token: Value = serde_json::from_slice(&output.expect("it runs").stdout).expect("JSON");
    let a = InProcess::start("a", json!({"rpc_auth": "0123456789abcdef", "tokens": [token["entry"]]}));

    let status = document(&a, &["-rpc-auth", token["secret"].as_str().expect("a secret")]);
    assert_eq!(status["not_examined"], json!({"doctor": "the network probes need 'rpc_auth'"}));
    assert_eq!(status["members"]["total"], 1);
}

#[test]
fn hashicorp_agent_reports_only_its_members() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    let theirs = Agent::started(Program::Go, "theirs", &[]);

    let output = wait_text(&theirs, "1 member: 1 alive.", 0);
    assert_eq!(output.matches("Not examined").count(), 3, "{output}");
}
