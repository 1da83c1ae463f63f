//! `exec=COMMAND` in `retry_join`. `tests/integration/membership/seeds.py` has the time limit, and `dnssrv+NAME`.

use std::process::{Command, Output};

use serde_json::json;

use crate::agents::{Agent, Program};
use crate::harness::host::converge;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

/// An agent whose command prints the file `seeds`, and adds a line to the file `runs`.
fn reading_a_file(name: &str, seeds: &str) -> Agent {
    let command = "-retry-join=exec=echo s3cret, a b >>runs; cat seeds";
    let mut agent = Agent::new(Program::Ours, name, &[command, "-retry-interval=1s"]);
    agent.write("seeds", seeds);
    agent.start(&[]);
    agent
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn is_running(pid: &str) -> bool {
    let state = Command::new("ps").args(["-o", "stat=", "-p", pid]).output().expect("ps runs");
    !matches!(state.stdout.trim_ascii().first(), None | Some(b'Z'))
}

#[test]
fn nothing_is_published_until_the_command_prints_a_member() {
    let b = Agent::started(Program::Ours, "b", &[]);
    let a = reading_a_file("a", "\n");
    a.wait_log("[WARN] agent: seed source exec=echo ... failed: the command printed no address");
    a.wait_log(
        "Join failed: 1 error occurred: failed to resolve exec=echo ...: the command printed no address",
    );
    assert!(!a.cli("inventory", &[]).status.success());
    assert!(text(&a.cli("doctor", &[])).contains("seed-source: exec=echo ...: Its last run"));

    a.write("seeds", &format!("\u{feff}\r\nexec=touch started\r\n{}\r\n", b.gossip));
    converge(&[&a, &b]);
    a.wait_log("line 2 has 'exec=touch', which is not HOST or HOST:PORT; ignored_lines=1");
    assert!(a.cli("inventory", &[]).status.success());
    assert!(!a.path("started").exists());
    assert!(a.read("runs").starts_with("s3cret, a b\n"));
    assert!(!a.log().contains("s3cret"), "{}", a.log());
}

#[test]
fn node_that_lost_all_others_runs_the_command_again() {
    let mut b = Agent::started(Program::Ours, "b", &[]);
    let c = Agent::started(Program::Ours, "c", &[]);
    let a = reading_a_file("a", &b.gossip);
    converge(&[&a, &b]);

    b.kill();
    a.wait_log("no other member is alive, joining again");
    a.write("seeds", &c.gossip);
    converge(&[&a, &c]);
}

#[test]
fn groups_that_started_from_different_lists_merge() {
    let [b, c] = ["b", "c"].map(|name| Agent::started(Program::Ours, name, &[]));
    let a = reading_a_file("a", &b.gossip);
    converge(&[&a, &b]);

    a.write("seeds", &format!("{} {} {}", a.gossip, b.gossip, c.gossip));
    converge(&[&a, &b, &c]);
    a.wait_log("joined exec=echo ... in the background");
}

#[test]
fn hung_command_delays_no_address_and_is_killed_by_a_reload() {
    let mut b = Agent::new(Program::Ours, "b", &[]);
    let c = Agent::started(Program::Ours, "c", &[]);
    let mut a = Agent::new(Program::Ours, "a", &["-config-file=a.json", "-retry-interval=1h"]);
    a.write("pid", "");
    a.write(
        "a.json",
        &format!(r#"{{"retry_join": ["exec=sleep 600 & echo $! >pid; wait", "{}"]}}"#, b.gossip),
    );
    a.start(&[]);
    let pid = until("the command", || Some(a.read("pid").strip_suffix('\n')?.to_owned()));

    b.start(&[]);
    converge(&[&a, &b]);
    assert!(is_running(&pid));

    a.write("a.json", &format!(r#"{{"retry_join": ["exec=echo {}"]}}"#, c.gossip));
    a.signal("-HUP");
    converge(&[&a, &b, &c]);
    until("the end of the command", || (!is_running(&pid)).then_some(()));
    assert!(!a.log().contains("timed out after"), "{}", a.log());
}

#[test]
fn failed_command_is_logged_although_another_one_succeeds() {
    let b = InProcess::start("b", json!({}));
    let working = format!("exec=echo {}", b.gossip);
    let a = InProcess::start("a", json!({"retry_join": ["exec=echo denied >&2; exit 3", working]}));

    converge(&[&a, &b]);
    a.wait_log("[WARN] agent: seed source exec=echo ... failed: exit status 3: denied");
}

#[test]
fn agent_gives_up_a_failing_command_after_the_last_retry() {
    let command = "-retry-join=exec=echo run >>runs; false";
    let mut a = Agent::new(Program::Ours, "a", &[command, "-retry-interval=1s", "-retry-max=1"]);
    a.spawn(&[]);

    assert_eq!(a.exit_code(), Some(1));
    assert!(a.log().contains("failed to resolve exec=echo ...: exit status 1"), "{}", a.log());
    assert!(a.read("runs").starts_with("run\nrun\n"), "the retry has not run the command");
}

#[test]
fn clients_and_checks_of_the_configuration_run_no_command() {
    let a = Agent::started(Program::Ours, "a", &[]);
    let entry = format!("exec=touch {} # s3cret", a.path("started").display());
    a.write("other.json", &format!(r#"{{"bind": "{}", "retry_join": ["{entry}"]}}"#, a.gossip));
    let file = format!("-config-file={}", a.path("other.json").display());

    for (command, args, code, message) in [
        ("join", &[entry.as_str()][..], 1, "a client cannot join exec= or dnssrv+"),
        ("doctor", &[entry.as_str()], 1, "`serf doctor` does not run seed commands"),
        ("doctor", &[file.as_str()], 1, "`serf doctor` does not run seed commands"),
        ("agent", &["-check-config", file.as_str()], 0, r#"retry_join = ["exec=touch ..."]"#),
    ] {
        let output = a.cli(command, args);
        let text = text(&output);
        assert!(text.contains(message) && !text.contains("s3cret"), "{command}: {text}");
        assert_eq!(output.status.code(), Some(code), "{command}: {text}");
    }
    assert!(!a.path("started").exists());
    assert!(!a.log().contains("s3cret"), "{}", a.log());
}
