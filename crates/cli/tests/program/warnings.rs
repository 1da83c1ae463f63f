//! Commands that warn of members that they missed.

use std::process::Output;

use serde_json::json;

use crate::agents::{Agent, KEYS, Program, hashicorp_serf_is_installed};
use crate::fake_agent::output_and_code;
use crate::harness::host::form_cluster;
use crate::harness::in_process::InProcess;

fn with_keyring_file(program: Program, name: &str) -> Agent {
    let mut agent = Agent::new(program, name, &["-keyring-file=keyring", "-event-handler=query=echo >ran"]);
    agent.write("keyring", &format!("[\"{}\"]", KEYS[0]));
    agent.start(&[]);
    agent
}

fn stderr(out: &Output) -> String {
    String::from_utf8_lossy(&out.stderr).into_owned()
}

#[test]
fn key_change_names_members_that_miss_it_or_do_not_store_it() {
    let [a, mut crashed, stopped] =
        ["a", "crashed", "stopped"].map(|name| with_keyring_file(Program::Ours, name));
    let forgetful = Agent::started(Program::Ours, "forgetful", &["-encrypt", KEYS[0]]);
    form_cluster(&[&a, &crashed, &stopped, &forgetful]);
    crashed.kill();
    assert!(stopped.cli("leave", &[]).status.success());
    a.wait_status("crashed", "failed");
    a.wait_status("stopped", "left");

    let warnings = "Warning: these members have missed the key change: crashed (failed), stopped (left); they need \
        the new keys before they return.\n\
        Warning: these members have no keyring_file, and lose the key change at a restart: forgetful; change their \
        configuration too.\n";
    for (flag, key, output) in [
        ("-install", KEYS[1], "==> Installing key on all members...\n==> Successfully installed key!\n(0)"),
        (
            "-use",
            KEYS[1],
            "==> Changing primary key on all members...\n==> Successfully changed primary key!\n(0)",
        ),
        ("-remove", KEYS[0], "==> Removing key on all members...\n==> Successfully removed key!\n(0)"),
    ] {
        let out = a.cli("keys", &[flag, key]);
        assert_eq!((output_and_code(&out), stderr(&out)), (output.into(), warnings.into()));
    }
    assert_eq!(stderr(&a.cli("keys", &["-list"])), "");
}

#[test]
fn key_change_names_a_member_that_does_not_respond() {
    let mut a = Agent::new(Program::Ours, "a", &["-keyring-file=keyring", "-config-file=config.json"]);
    a.write("keyring", &format!("[\"{}\"]", KEYS[0]));
    a.write("config.json", r#"{"gossip": {"probe_interval": "1h"}}"#);
    a.start(&[]);
    let frozen = with_keyring_file(Program::Ours, "frozen");
    form_cluster(&[&a, &frozen]);
    let out = a.cli("keys", &["-install", KEYS[1]]);
    assert_eq!((out.status.code(), stderr(&out)), (Some(0), String::new()));

    frozen.signal("-STOP");
    let out = a.cli("keys", &["-format=json", "-use", KEYS[1]]);
    assert_eq!(out.status.code(), Some(1));
    assert!(stderr(&out).contains("may have missed the key change: frozen; repeat the command"), "{out:?}");
}

#[test]
fn key_change_in_a_mixed_cluster_reports_what_is_unknown() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    let (ours, theirs) = (with_keyring_file(Program::Ours, "ours"), with_keyring_file(Program::Go, "theirs"));
    let stopped = with_keyring_file(Program::Ours, "stopped");
    form_cluster(&[&ours, &theirs, &stopped]);
    assert!(stopped.cli("leave", &[]).status.success());

    for (agent, unknown) in [
        (&ours, "do not report whether they have a keyring_file: theirs;"),
        (&theirs, "this agent does not report which members have a keyring_file"),
    ] {
        agent.wait_status("stopped", "left");
        let out = agent.cli("keys", &["-install", KEYS[1]]);
        assert!(out.status.success() && stderr(&out).contains(unknown), "{out:?}");
        assert!(stderr(&out).contains("have missed the key change: stopped (left);"), "{out:?}");
    }
    let log = theirs.log();
    assert!(!log.contains("[WARN] serf") && !log.contains("[ERR] serf"), "{log}");
    assert!(!theirs.path("ran").exists());
}

#[test]
fn query_with_a_repeated_unicode_class_is_answered() {
    let agent = InProcess::start("a", json!({"tags": {"city": "Zürich"}}));
    for (filter, acks) in [(r"city=^\pL{1,20}$", "Total Acks: 1"), (r"city=^\p{Ll}{1,64}$", "Total Acks: 0")]
    {
        let output = output_and_code(&agent.cli("query", &["-timeout=500ms", "-tag", filter, "load"]));
        assert!(output.contains(acks) && output.ends_with("(0)"), "{filter}: {output}");
    }
    assert!(!agent.log().contains("query not answered"));
}

#[test]
fn query_with_filters_that_agents_ignore_is_reported() {
    let agent = InProcess::start("a", json!({}));
    let many = |count, expression| Vec::from_iter((0..count).map(|n| format!("-tag={n}={expression}")));
    for (filters, reason) in [
        (many(1, "x{"), "`x{` (tag \"0\")"),
        (many(1, r"(?i)\pL\pL\pL"), "expression is too complex"),
        (many(5, r"(?i)\pL*"), "expression is too complex"),
        (many(17, r"\pL{0,20}"), "expression is too complex"),
    ] {
        let arguments: Vec<_> = filters.iter().map(String::as_str).chain(["-timeout=1ms", "load"]).collect();
        let out = agent.cli("query", &arguments);
        assert!(stderr(&out).contains(reason) && output_and_code(&out).ends_with("(1)"), "{out:?}");
    }
}

#[test]
fn query_with_a_malformed_filter_is_sent_with_a_warning_and_fails() {
    let agent = InProcess::start("a", json!({}));
    for filter in ["-tag=role=(", "-tag=role=*web"] {
        let out = agent.cli("query", &["-timeout=1ms", filter, "load"]);
        assert_eq!(output_and_code(&out), "Query 'load' dispatched\nTotal Acks: 0\nTotal Responses: 0\n(1)");
        assert!(stderr(&out).contains("ignore this query: error parsing regexp: "), "{out:?}");
    }
}

#[test]
fn query_through_a_hashicorp_agent_warns_of_a_filter_that_ours_ignore() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    let agent = Agent::started(Program::Go, "a", &["-tag=a=x{"]);
    let out = agent.cli("query", &["-timeout=500ms", "-tag=a=x{", "load"]);
    assert!(output_and_code(&out).ends_with("Total Acks: 1\nTotal Responses: 0\n(0)"), "{out:?}");
    assert!(stderr(&out).starts_with("Warning: members that run Serfdom ignore this query: "), "{out:?}");
}
