//! A drain across reloads and restarts.

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::harness::host::Host;
use crate::harness::in_process::{InProcess, with_writes};
use crate::harness::wait::until;

/// An agent with the configuration file `config.json`.
pub(crate) fn configured(name: &str, config: &Value) -> Agent {
    let agent = Agent::new(Program::Ours, name, &["-config-file=config.json"]);
    agent.write("config.json", &with_writes(config).to_string());
    agent
}

pub(crate) fn started(name: &str, config: &Value) -> Agent {
    let mut agent = configured(name, config);
    agent.start(&[]);
    agent
}

pub(crate) fn reload(agent: &Agent, config: &Value) {
    agent.write("config.json", &config.to_string());
    agent.signal("-HUP");
}

pub(crate) fn restart(agent: &mut Agent) {
    agent.kill();
    agent.start(&[]);
}

/// Runs `serf drain`, which must succeed. Returns its standard error.
fn drain(agent: &Host, word: &str) -> String {
    let out = agent.cli("drain", &[word]);
    assert!(out.status.success() && out.stdout.starts_with(b"This node is "), "{out:?}");
    String::from_utf8_lossy(&out.stderr).into_owned()
}

fn tags(agent: &Agent) -> String {
    agent.members().remove(0).2
}

fn wait_tags(agent: &Agent, wanted: &str) {
    until(&format!("the tags are {wanted}"), || (tags(agent) == wanted).then_some(()));
}

#[test]
fn drain_survives_a_crash_and_a_leave_until_it_is_ended() {
    for key in ["snapshot_path", "tags_file", "data_dir"] {
        // The first event is the node's own join, with the tags of its first announcement.
        let handler = "member-join=cut -f4 >joined";
        let mut agent = started("a", &json!({key: "state", "event_handlers": [handler]}));
        until("the first join", || (agent.read("joined") == "\n").then_some(()));
        assert_eq!(drain(&agent, "on"), "");

        restart(&mut agent);
        assert_eq!(tags(&agent), "drained=true", "{key}");
        until("the drained join", || (agent.read("joined") == "drained=true\n").then_some(()));

        agent.signal("-INT");
        assert_eq!(agent.exit_code(), Some(0));
        agent.start(&[]);
        assert_eq!(tags(&agent), "drained=true", "{key}");
        assert!(key == "tags_file" || !agent.read("state").contains("drained"));

        assert_eq!(drain(&agent, "off"), "");
        restart(&mut agent);
        assert_eq!(tags(&agent), "", "{key}");
    }
}

#[test]
fn drain_without_a_place_for_state_causes_a_warning() {
    let agent = InProcess::start("a", json!({}));
    let warning = "Warning: the drain will not survive a restart of the agent: set data_dir, snapshot_path or tags_file";
    assert!(drain(&agent, "on").starts_with(warning));
    assert_eq!(drain(&agent, "off"), "");
    assert!(!String::from_utf8_lossy(&agent.cli("info", &[]).stdout).contains("warnings"));
}

#[test]
fn drain_that_cannot_be_stored_is_applied_with_a_warning() {
    let agent = started("a", &json!({"snapshot_path": "state"}));
    std::fs::create_dir(agent.path("state.drained")).expect("a directory");
    let warning = drain(&agent, "on");
    assert!(warning.contains("will not survive a restart of the agent: write state.drained: "), "{warning}");
    assert_eq!(tags(&agent), "drained=true");
}

#[test]
fn configured_drain_applies_at_each_start_and_is_not_stored() {
    let mut agent = started("a", &json!({"snapshot_path": "state", "tags": {"drained": "true"}}));
    assert!(drain(&agent, "off").contains("will be drained again after a restart"));
    restart(&mut agent);
    assert_eq!(tags(&agent), "drained=true");

    assert!(agent.cli("tags", &["-set=v=1"]).status.success());
    agent.write("config.json", r#"{"snapshot_path": "state"}"#);
    restart(&mut agent);
    assert_eq!(tags(&agent), "");
}

#[test]
fn stored_drain_ends_only_at_a_reload_that_changes_its_tag() {
    let config = |tags| json!({"snapshot_path": "state", "tags": tags});
    let mut agent = started("a", &config(json!({})));
    drain(&agent, "on");
    reload(&agent, &config(json!({"v": "2"})));
    wait_tags(&agent, "drained=true,v=2");
    restart(&mut agent);
    assert_eq!(tags(&agent), "drained=true,v=2");

    reload(&agent, &config(json!({"drained": "false"})));
    wait_tags(&agent, "drained=false");
    restart(&mut agent);
    assert_eq!(tags(&agent), "drained=false");
}

#[test]
fn agent_does_not_start_in_service_if_its_drain_has_no_room() {
    let mut agent = started("a", &json!({"snapshot_path": "state"}));
    drain(&agent, "on");
    agent.kill();
    agent.spawn(&[&format!("-tag=x={}", "x".repeat(500))]);
    assert_eq!(agent.exit_code(), Some(1));
    assert!(agent.log().contains("delete state.drained to start in rotation"), "{}", agent.log());
}

#[test]
fn drain_of_a_failed_reload_is_applied_by_the_corrected_one() {
    let agent = started("a", &json!({}));
    reload(&agent, &json!({"tags": {"drained": "true", "x": "x".repeat(600)}}));
    agent.wait_log("Failed to update tags");
    reload(&agent, &json!({"tags": {"drained": "true", "x": "y"}}));
    until("the reload", || tags(&agent).contains("x=y").then_some(()));
    assert_eq!(tags(&agent), "drained=true,x=y");
}

#[test]
fn reload_whose_tags_have_no_room_keeps_the_checks_and_their_room() {
    let agent = started("a", &json!({}));
    drain(&agent, "on");
    // These fit together, but not with the drain.
    let check = json!({"name": "c".repeat(50), "run": "false"});
    reload(&agent, &json!({"tags": {"x": "x".repeat(438)}, "checks": [check]}));
    agent.wait_log("Failed to update tags");

    let long = format!("y={}", "y".repeat(480));
    assert!(agent.cli("tags", &["-set", &long]).status.success());
    assert_eq!(tags(&agent), format!("drained=true,{long}"));
}
