//! What the history, the doctor, the metrics and the summary report about sites.

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::harness::host::{Host, form_cluster};
use crate::harness::http::{get, wait_metric};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::unreachable::relay;

/// A list in the JSON output of a command.
fn list(agent: &Host, command: &str, arguments: &[&str], key: &str) -> Vec<Value> {
    let out = agent.cli(command, &[arguments, &["-format=json"]].concat());
    let document: Value = serde_json::from_slice(&out.stdout).unwrap_or_else(|_| panic!("{out:?}"));
    document[key].as_array().expect("a list").clone()
}

/// The code and the node of each finding, without those that depend on the load of the machine.
fn findings(agent: &Host) -> Vec<String> {
    let mut findings = list(agent, "doctor", &[], "findings");
    findings.retain(|finding| finding["code"] != "overloaded" && finding["code"] != "values-unconfirmed");

    let line = |finding: &Value| ["code", "node"].map(|key| finding[key].as_str().expect("text")).join(" ");
    findings.iter().map(line).collect()
}

fn wait_findings(agent: &Host, expected: &[&str]) {
    until(&format!("the doctor reports {expected:?}"), || (findings(agent) == expected).then_some(()));
}

fn wait_entry(agent: &Host, change: &str) -> Value {
    until(change, || list(agent, "history", &[], "entries").into_iter().find(|it| it["change"] == change))
}

/// An agent that advertises a relay without a TCP port. While it is stopped, it is as silent as a host behind a cut.
fn behind_relay(name: &str, settings: &Value) -> Agent {
    let mut agent = Agent::new(Program::Ours, name, &["-config-file=config.json"]);
    agent.write("config.json", &settings.to_string());

    let advertised = relay(agent.gossip.clone());
    agent.start(&[&format!("-advertise={advertised}")]);
    agent
}

#[test]
fn lost_site_is_reported_once_and_not_for_each_member() {
    // The suspicion outlasts the test, so that no member fails.
    let gossip = json!({"suspicion_mult": 100, "probe_interval": "300ms", "probe_timeout": "150ms"});
    let [ams, fra] = ["ams", "fra"].map(|site| json!({"site": site, "gossip": gossip}));
    let (a, http) = InProcess::with_http("a", ams.clone());
    let b = InProcess::start("b", ams);
    let [c, d] = ["c", "d"].map(|name| behind_relay(name, &fra));
    form_cluster(&[&a, &b, &c, &d]);
    wait_metric(&http, "serf_lost_sites 0");

    c.signal("-STOP");
    d.signal("-STOP");
    wait_metric(&http, "serf_lost_sites 1");
    assert_eq!(get(&http, "/v1/summary").json()["lost_sites"], json!(["fra"]));
    assert_eq!(wait_entry(&a, "site-lost")["site"], "fra");
    assert!(list(&a, "history", &[], "entries").iter().all(|entry| entry["cause"] != "site"));
    let of_members = ["c", "d"].map(|name| list(&a, "history", &[name], "entries")).concat();
    assert!(of_members.iter().any(|entry| entry["cause"] == "site"), "{of_members:?}");
    wait_findings(&a, &["site-lost a"]);

    c.signal("-CONT");
    d.signal("-CONT");
    assert_eq!(wait_entry(&a, "site-returned")["site"], "fra");
    wait_metric(&http, "serf_lost_sites 0");
}

#[test]
fn doctor_reports_wrong_sites_only_on_an_agent_with_a_site() {
    let a = InProcess::start("a", json!({"site": "ams", "site_failover": ["fra"]}));
    let b = InProcess::start("b", json!({"tags": {"site": "eu.west"}}));
    let c = InProcess::start("c", json!({}));
    form_cluster(&[&a, &b, &c]);

    wait_findings(&a, &["unknown-site a", "invalid-site b", "no-site c"]);
    wait_findings(&c, &[]);
}
