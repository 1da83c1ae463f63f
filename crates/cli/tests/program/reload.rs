//! `serf reload`: what it prints, and how a service manager's command line finds the agent.

use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::fake_agent::output_and_code;

fn started(settings: &Value) -> Agent {
    let mut agent = Agent::new(Program::Ours, "a", &["-config-file=agent.json"]);
    agent.before = "echo $$ >pid; ";
    agent.write("agent.json", &settings.to_string());
    agent.start(&[]);
    agent
}

fn reload(agent: &Agent, settings: &Value) -> String {
    agent.write("agent.json", &settings.to_string());
    output_and_code(&agent.cli("reload", &[]))
}

/// The command of the systemd unit. Returns its exit code, and whether it has fallen back to the signal.
#[cfg(target_os = "linux")]
fn reload_as_unit(agent: &Agent, content: &str) -> (Option<i32>, bool) {
    agent.write("agent.json", content);
    let mut command = Command::new(Program::Ours.path());
    command.args(["reload", "-pid", agent.read("pid").trim(), "-config-file"]).arg(agent.path("agent.json"));
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).contains("sent SIGHUP"))
}

#[test]
fn reload_prints_what_differs_from_the_settings_in_effect() {
    let agent = started(&json!({"tags": {"a": "1", "b": "1"}}));
    let next = json!({"tags": {"a": "2", "c": "1"}, "services": [{"name": "web", "port": 80}]});

    let rejected = reload(&agent, &json!({"tags": {"a": "2"}, "services": [{"name": "web", "prot": 80}]}));
    assert!(rejected.contains("prot") && rejected.ends_with("keeps its old settings.\n(1)"), "{rejected}");
    assert_eq!(agent.cli("status", &[]).status.code(), Some(2));

    let changes = "Changed tags: changed a, added c, removed b\nChanged services: added web\nReloaded.\n(0)";
    assert_eq!(reload(&agent, &next), changes);
    assert_eq!(reload(&agent, &next), "Reloaded. The agent's settings are the same as before.\n(0)");
    assert_eq!(agent.cli("status", &[]).status.code(), Some(0));
}

#[test]
fn tags_that_are_too_long_are_not_listed_as_changed() {
    let agent = started(&json!({}));
    let output = reload(&agent, &json!({"tags": {"a": "x".repeat(600)}, "event_handlers": ["true"]}));
    assert!(output.starts_with("Changed event_handlers\n") && !output.contains("Changed tags"), "{output}");
    assert!(output.ends_with("partly rejected.\n(1)"), "{output}");
}

#[cfg(target_os = "linux")]
#[test]
fn unit_reloads_its_own_agent_even_if_the_file_names_another() {
    let (own, other) = (started(&json!({})), started(&json!({})));
    let at = |agent: &Agent, profile| json!({"rpc_addr": agent.rpc, "profile": profile}).to_string();

    assert_eq!(reload_as_unit(&own, &at(&other, "lan")), (Some(0), true));
    own.wait_log("Reloading configuration");
    assert_eq!(reload_as_unit(&own, &at(&own, "lan")), (Some(0), false));
    assert_eq!(reload_as_unit(&own, &at(&other, "moon")), (Some(1), true));
    assert!(!other.log().contains("Reloading configuration"));
}

#[test]
fn stale_process_id_gets_no_signal() {
    let agent = started(&json!({}));
    let mut other = Command::new("sleep").arg("600").spawn().unwrap();
    let output = output_and_code(&agent.cli("reload", &[&format!("-pid={}", other.id())]));

    other.kill().unwrap();
    assert_eq!(other.wait().unwrap().signal(), Some(9));
    assert!(output.ends_with("no signal.\n(1)"), "{output}");
}
