//! Configuration files: validation, reload, and effect.

use crate::agents::{Agent, Program};
use crate::harness::host::converge;
use crate::harness::wait::until;

#[test]
fn check_config_validates_without_starting_agent() {
    let mut agent = Agent::new(Program::Ours, "checked", &[]);
    agent.write("good.json", r#"{"gossip": {"probe_interval": "300ms"}, "rpc_auth": "sixteen-s3crets!"}"#);
    agent.write("bad.json", "{\n \"gosip\": {},\n \"protocol\": 1}");
    agent.before = "chmod 600 good.json && ";
    // The address is in use. Validation must not bind it.
    let taken = std::net::TcpListener::bind(&agent.rpc).expect("a free port");
    agent.spawn(&["-check-config", "-config-file=good.json"]);
    assert_eq!(agent.exit_code(), Some(0));
    let log = agent.log();
    assert!(log.starts_with("Configuration is valid!\n"), "{log}");
    assert!(log.contains("\n    gossip.probe_interval = \"300ms\"  (good.json:1:31)\n"), "{log}");
    assert!(log.contains("\n    profile = \"local\"  (-profile)\n") && !log.contains("s3cret"), "{log}");
    agent.spawn(&["-check-config", "-config-file=good.json", "-config-file=bad.json"]);
    assert_eq!(agent.exit_code(), Some(1));
    assert_eq!(
        agent.log(),
        "bad.json:2:2: 'gosip' is not a known key; did you mean 'gossip'?\n\
         bad.json:3:14: 'protocol': Protocol version '1' too low. Must be in range: [2, 5]\n\
         Configuration is not valid: 2 problems\n"
    );
    drop(taken);
}

#[test]
fn reload_logs_changes_that_need_a_restart() {
    let mut agent = Agent::new(Program::Ours, "reloaded", &["-config-file=a.json"]);
    agent.write("a.json", r#"{"tags": {"a": "1"}, "retry_join": [], "rpc_auth": ""}"#);
    agent.start(&[]);
    agent.write("a.json", r#"{"tags": {"a": "2"}, "snapshot_path": "s", "gossip": {"gossip_nodes": 4}}"#);
    agent.signal("-HUP");
    agent.wait_log("==> Restart the agent to apply changes to: gossip.gossip_nodes, snapshot_path\n");
    agent.write("a.json", r#"{"tags": {"a": "3"}}"#);
    agent.signal("-HUP");
    until("the second reload", || {
        let log = agent.log();
        (log.matches("agent: applying the tags of the configuration").count() == 2).then_some(())
    });
    assert_eq!(agent.log().matches("Restart the agent").count(), 1);
}

#[test]
fn reload_keeps_the_tags_file_when_its_key_is_removed() {
    let mut agent = Agent::new(Program::Ours, "kept", &["-config-file=a.json"]);
    agent.write("a.json", r#"{"tags_file": "tags"}"#);
    agent.start(&[]);
    assert!(agent.cli("tags", &["-set", "role=web"]).status.success());
    let file = agent.read("tags");
    agent.write("a.json", r#"{"tags": {"a": "1"}}"#);
    agent.signal("-HUP");
    agent.wait_log("==> Restart the agent to apply changes to: tags_file\n");
    assert_eq!((agent.members()[0].2.as_str(), agent.read("tags")), ("role=web", file));
}

#[test]
fn reload_rejects_settings_with_which_the_agent_cannot_start() {
    let mut agent = Agent::new(Program::Ours, "checked", &["-config-file=a.json"]);
    agent.write("a.json", "{}");
    agent.start(&[]);
    for (config, error) in [
        (r#"{"gossip": {"probe_interval": "10ms"}}"#, "(a.json:1:31: 'gossip.probe_interval')"),
        (r#"{"encrypt_key": "x"}"#, "(a.json:1:17: 'encrypt_key')"),
        (r#"{"tags_file": "tags", "tags": {"a": "1"}}"#, "(a.json:1:15: 'tags_file': "),
    ] {
        agent.write("a.json", config);
        agent.signal("-HUP");
        agent.wait_log(error);
    }
    until("all reloads", || (agent.log().matches("Failed to reload configs").count() == 3).then_some(()));
    assert_eq!(agent.members()[0].2, "");
}

#[test]
fn reload_works_although_an_unchanged_setting_has_become_invalid() {
    let mut agent = Agent::new(Program::Ours, "kept", &["-config-file=a.json", "-keyring-file=ring"]);
    agent.write("a.json", "{}");
    agent.write("ring", r#"["MDEyMzQ1Njc4OWFiY2RlZg=="]"#);
    agent.start(&[]);
    agent.write("ring", "damaged");
    // Setting a default explicitly changes nothing.
    agent.write("a.json", r#"{"tags": {"a": "1"}, "syslog_facility": "LOCAL0"}"#);
    agent.signal("-HUP");
    agent.wait_log("==> Warning: the next start of the agent will fail: -keyring-file: Failed to decode ");
    until("the new tags", || (agent.members()[0].2 == "a=1").then_some(()));
    assert!(!agent.log().contains("Restart the agent"), "{}", agent.log());
}

#[test]
fn reload_skips_unknown_log_level_and_long_tags() {
    let mut agent = Agent::new(Program::Ours, "skipped", &["-config-file=a.json", "-log-level="]);
    agent.write("a.json", "{}");
    agent.start(&[]);
    let long = "x".repeat(600);
    agent.write(
        "a.json",
        &format!(r#"{{"log_level": "loud", "tags": {{"a": "{long}"}}, "leave_on_terminate": true}}"#),
    );
    agent.signal("-HUP");
    agent.wait_log("==> Invalid log level: LOUD.");
    agent.wait_log("==> Failed to update tags: Encoded length of tags exceeds limit of 512 bytes");
    agent.signal("-TERM");
    assert_eq!(agent.exit_code(), Some(0), "the agent leaves");
}

#[test]
fn pipe_as_configuration_file_delays_only_the_reload() {
    let mut agent = Agent::new(Program::Ours, "piped", &["-config-file=a.json"]);
    agent.write("a.json", "{}");
    agent.before = "rm -f pipe && mkfifo pipe && ";
    agent.start(&[]);
    let file = agent.path("a.json");
    std::fs::rename(agent.path("pipe"), &file).expect("the pipe replaces the file");
    agent.signal("-HUP");
    agent.wait_log("==> Reloading configuration...\n");
    agent.signal("-HUP");
    agent.wait_log("==> The configuration is still being read.");
    assert_eq!(agent.members()[0].2, "");
    for tag in ["1", "2"] {
        std::fs::write(&file, format!("{{\"tags\": {{\"a\": \"{tag}\"}}}}"))
            .expect("the agent reads the pipe");
        until("the new tags", || (agent.members()[0].2 == format!("a={tag}")).then_some(()));
    }
}

#[test]
fn gossip_options_take_effect() {
    let labelled = |name: &str, flags: &[&str]| {
        let flags = [&["-config-file=a.json", "-profile=fast"], flags].concat();
        let mut agent = Agent::new(Program::Ours, name, &flags);
        agent.write("a.json", r#"{"gossip": {"label": "blue", "udp_buffer_size": 1200}}"#);
        agent.start(&[]);
        agent
    };
    let a = labelled("a", &[]);
    let mut b = labelled("b", &[&format!("-join={}", a.gossip)]);
    converge(&[&a, &b]);
    let outsider = Agent::started(Program::Ours, "outsider", &[]);
    assert_eq!(outsider.cli("join", &[&a.gossip]).status.code(), Some(1));
    assert_eq!(a.members().len(), 2);
    b.kill();
    a.wait_status("b", "failed");
}

/// The place is on a second line, because scripts may match the first.
#[test]
fn startup_error_names_file_and_line() {
    for (text, lines) in [
        (
            r#"{"gossip": {"probe_interval": "200ms"}}"#,
            "==> Invalid gossip settings: 'gossip.probe_timeout' must be shorter than 'gossip.probe_interval', but 500ms \
             is not shorter than 200ms; 'probe_timeout' has the profile's value; set both\n    \
             (a.json:1:31: 'gossip.probe_interval')\n",
        ),
        (r#"{"bind": "1", "log_format": "x", "encrypt_key": "foo"}"#, "    (a.json:1:29: 'log_format')\n"),
        (
            r#"{"encrypt_key": "foo"}"#,
            "==> Invalid encryption key: illegal base64 data at input byte 0\n    (a.json:1:17: 'encrypt_key')",
        ),
        (r#"{"profile": "lan", "log_level": "loud"}"#, "    (a.json:1:33: 'log_level')\n"),
        (r#"{"keyring_file": "none"}"#, "    (a.json:1:18: 'keyring_file': "),
    ] {
        let mut agent =
            Agent::new(Program::Ours, "torn", &["-config-file=a.json", "-profile=lan", "-log-level="]);
        agent.write("a.json", text);
        agent.spawn(&[]);
        assert_eq!(agent.exit_code(), Some(1));
        let log = agent.log();
        assert!(log.contains(lines), "{log}");
    }
}
