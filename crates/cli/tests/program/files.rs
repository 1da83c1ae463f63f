//! Files that the agent writes: snapshot, keyring and tags.

use serde_json::json;

use crate::agents::{Agent, KEYS, Program};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::service_discovery::run;

/// A number that `serf info` prints.
fn info(agent: &Agent, key: &str) -> u64 {
    let out = agent.cli("info", &[]).stdout;
    let text = String::from_utf8_lossy(&out).into_owned();
    let line =
        text.lines().find_map(|line| line.trim().strip_prefix(&format!("{key} = ")).map(str::to_owned));
    line.unwrap_or_else(|| panic!("{key}: {text}")).parse().expect("a number")
}

#[test]
fn damaged_snapshot_lines_are_skipped_and_logged() {
    let mut agent = Agent::new(Program::Ours, "a", &["-snapshot=snap"]);
    agent.write(
        "snap",
        "clock: 41\n\u{0}\u{0}alive: x\nwhat: ever\nevent-clock: 7\nquery-clock: 9\nclock: 99",
    );
    agent.start(&[]);
    assert_eq!(
        [info(&agent, "member_time"), info(&agent, "event_time"), info(&agent, "query_time")],
        [42, 8, 10]
    );
    for line in [
        "[WARN] serf: Damaged snapshot line: \\u{0}\\u{0}alive: x (snap:2)",
        "[WARN] serf: Unrecognized snapshot line: what: ever (snap:3)",
        "[WARN] serf: ignored the incomplete last line of snapshot snap (9 bytes)",
    ] {
        agent.wait_log(line);
    }
    agent.signal("-TERM");
    assert_eq!(agent.exit_code(), Some(1));
    let lines = agent.read("snap");
    assert!(lines.contains(&format!("\nquery-clock: 9\nalive: a {}\n", agent.gossip)), "{lines}");
}

// Exceeding the file size limit also raises SIGXFSZ, which kills a process that does not handle it.
#[test]
fn snapshot_at_the_file_size_limit_is_rewritten() {
    let mut agent = Agent::new(Program::Ours, "a", &["-snapshot=snap"]);
    // In blocks of 512 bytes, or 1024 in some shells.
    agent.before = "ulimit -f 64 && ";
    agent.write("snap", &"event-clock: 12345\n".repeat(5000));
    agent.start(&[]);
    agent.wait_log("[ERR] serf: failed to write snapshot");
    let alive = format!("alive: a {}\n", agent.gossip);
    until("the file is short", || {
        let file = agent.read("snap");
        (file.starts_with(&alive) && file.len() < 200 && file.contains("event-clock: 12345\n")).then_some(())
    });
    agent.signal("-TERM");
    assert_eq!(agent.exit_code(), Some(1));
}

// A new machine needs no keyring file. An existing file takes precedence over `encrypt_key`, so that later
// key changes survive a restart.
#[test]
fn missing_keyring_file_is_created_with_the_configured_key() {
    let [first, second] = KEYS;
    let mut agent =
        Agent::new(Program::Ours, "lone", &["-config-file=config.json", "-keyring-file=ring.json"]);
    agent.write("config.json", &format!(r#"{{"encrypt_key": "{first}"}}"#));
    agent.spawn(&[]);
    assert_eq!(agent.exit_code(), Some(1));
    assert!(agent.log().contains("Encryption key not allowed while using a keyring"), "{}", agent.log());
    assert_eq!(agent.read("ring.json"), "", "no file is created");

    agent.write("config.json", &format!(r#"{{"encrypt_key": "{first}", "keyring_create": true}}"#));
    agent.start(&[]);
    agent.wait_log("[INFO] agent: Created keyring with the configured key in ring.json");
    assert_eq!(agent.read("ring.json"), format!("[\n  \"{first}\"\n]"));
    for flag in [format!("-install={second}"), format!("-use={second}"), format!("-remove={first}")] {
        // On a slow machine the node may respond after the timeout, so retry.
        until(&format!("keys {flag}"), || agent.cli("keys", &[&flag]).status.success().then_some(()));
    }
    for action in ["key installation", "primary key change", "key removal"] {
        agent.wait_log(&format!("[INFO] agent: Initiating {action}\n"));
    }
    assert!(!KEYS.iter().any(|key| agent.log().contains(key)), "the log contains a key");
    agent.kill();
    agent.start(&[]);
    agent.wait_log("[INFO] agent: Restored keyring with 1 keys from ring.json");
    assert_eq!(agent.read("ring.json"), format!("[\n  \"{second}\"\n]"));
}

#[test]
fn keyring_file_with_a_wrong_first_key_is_named_at_the_start_and_by_the_doctor() {
    let [wrong, right] = KEYS;
    let peer = InProcess::start("peer", json!({"encrypt_key": right}));
    let mut agent =
        Agent::new(Program::Ours, "new", &["-config-file=config.json", "-keyring-file=ring.json"]);
    agent.write("config.json", &json!({"encrypt_key": right, "keyring_create": true}).to_string());
    agent.write("ring.json", &json!([wrong]).to_string());

    agent.start(&[]);
    agent.wait_log("The configured key is not in use, because ring.json overrides it");
    until("the doctor names the file", || {
        run(&agent, "doctor", &peer.gossip).1.contains("whose file ring.json overrides").then_some(())
    });

    agent.kill();
    agent.write("ring.json", &json!([right]).to_string());
    agent.start(&[]);
    agent.join(&peer);
    peer.wait_status("new", "alive");
}

#[test]
fn doctor_finds_the_other_key_of_the_seeds_although_the_node_has_a_peer() {
    let [old, new] = KEYS;
    let seeds = ["a", "b", "c"].map(|name| InProcess::start(name, json!({"encrypt_key": new})));
    let settings = json!({"encrypt_key": old, "retry_join": seeds.each_ref().map(|seed| &seed.gossip)});
    let [first, second] = ["d", "e"].map(|name| InProcess::start(name, settings.clone()));
    first.join(&second);
    first.wait_status("e", "alive");

    until("the doctor probes the seeds", || {
        run(&first, "doctor", "-format=text").1.contains("wrong-key").then_some(())
    });
}

/// Runs `serf tags -set`.
fn set_tag(agent: &Agent, tag: &str) -> std::process::Output {
    agent.cli("tags", &["-set", tag])
}

/// HashiCorp's agent deletes the tags and empties their file.
#[test]
fn tags_from_a_file_survive_a_reload() {
    let mut agent = Agent::new(Program::Ours, "kept", &["-config-file=config.json", "-tags-file=tags"]);
    agent.write("config.json", "{}");
    agent.start(&[]);
    assert!(set_tag(&agent, "role=web").status.success());
    let file = agent.read("tags");
    agent.write("config.json", r#"{"event_handlers": ["user:reloaded=true"]}"#);
    agent.signal("-HUP");
    until("the new handler is shown", || {
        String::from_utf8_lossy(&agent.cli("info", &[]).stdout).contains("user:reloaded").then_some(())
    });
    assert_eq!(agent.members()[0].2, "role=web");
    assert_eq!((agent.read("tags"), file.contains("web")), (file, true));
}

/// HashiCorp's agent writes the tags to the file before it checks them, and then fails to start.
#[test]
fn tags_over_the_size_limit_are_not_written_to_the_file() {
    let mut agent = Agent::started(Program::Ours, "long", &["-tags-file=tags"]);
    assert!(set_tag(&agent, "a=1").status.success());
    assert_eq!(set_tag(&agent, &format!("b={}", "x".repeat(600))).status.code(), Some(1));
    agent.kill();
    agent.start(&[]);
    assert_eq!(agent.members()[0].2, "a=1");
}

/// HashiCorp's agent does not log this.
#[test]
fn tags_that_a_reload_resets_are_logged() {
    let agent = Agent::started(Program::Ours, "plain", &["-tag=a=1"]);
    assert!(set_tag(&agent, "b=2").status.success());
    agent.signal("-HUP");
    agent.wait_log("[INFO] agent: applying the tags of the configuration");
    until("the tag is gone", || (agent.members()[0].2 == "a=1").then_some(()));
}
