//! Joins at the start of the agent, and repeated ones while it runs.

use std::net::TcpListener;

use crate::agents::{Agent, Program};
use crate::harness::host::converge;

fn started(name: &str, addresses: &[&str]) -> Agent {
    let flags: Vec<String> = addresses.iter().map(|address| format!("-retry-join={address}")).collect();
    let flags: Vec<&str> = flags.iter().map(String::as_str).chain(["-retry-interval=1s"]).collect();
    Agent::started(Program::Ours, name, &flags)
}

#[test]
fn node_that_reached_only_itself_joins_the_others_later() {
    let mut b = Agent::new(Program::Ours, "b", &[]);
    let mut a = Agent::new(Program::Ours, "a", &["-retry-interval=1s", "-retry-max=1"]);
    let own = format!("-retry-join={}", a.gossip);
    a.start(&[&own, &format!("-retry-join={}", b.gossip)]);
    a.wait_log("only this node itself answered, retrying in ");
    b.start(&[]);
    converge(&[&a, &b]);
}

#[test]
fn node_that_lost_all_others_joins_again() {
    let mut b = Agent::started(Program::Ours, "b", &[]);
    let mut c = Agent::new(Program::Ours, "c", &[]);
    let a = started("a", &[&b.gossip, &c.gossip]);
    converge(&[&a, &b]);
    b.kill();
    a.wait_status("b", "failed");
    a.wait_log("Join failed: 2 errors occurred");
    c.start(&[]);
    converge(&[&a, &c]);
}

/// After a restart during a partition, the two parts of a cluster do not know each other's members.
#[test]
fn configured_address_that_did_not_answer_is_joined_later() {
    for flag in ["-join", "-retry-join"] {
        let b = Agent::started(Program::Ours, "b", &[]);
        let mut c = Agent::new(Program::Ours, "c", &[]);
        let addresses = [&b, &c].map(|agent| format!("{flag}={}", agent.gossip));
        let a = Agent::started(Program::Ours, "a", &[&addresses[0], &addresses[1], "-retry-interval=1s"]);
        converge(&[&a, &b]);
        c.start(&[]);
        converge(&[&a, &b, &c]);
        a.wait_log("in the background");
        assert!(!a.log().contains("[WARN] agent: "), "{}", a.log());
    }
}

#[test]
fn reload_replaces_the_addresses_while_old_ones_are_tried() {
    // Accepts connections but never responds.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let b = Agent::started(Program::Ours, "b", &[]);
    let mut a = Agent::new(Program::Ours, "a", &["-config-file=a.json", "-retry-interval=1h"]);
    a.write("a.json", &format!(r#"{{"retry_join": ["{}"]}}"#, silent.local_addr().expect("bound")));
    a.start(&[]);
    a.wait_log("Joining cluster...");
    a.write("a.json", &format!(r#"{{"retry_join": ["{}"]}}"#, b.gossip));
    a.signal("-HUP");
    converge(&[&a, &b]);
    assert!(!a.log().contains("Restart the agent"), "{}", a.log());
}

#[test]
fn address_added_by_a_reload_is_joined_although_other_members_are_alive() {
    let [b, c] = ["b", "c"].map(|name| Agent::started(Program::Ours, name, &[]));
    let mut a = Agent::new(Program::Ours, "a", &["-config-file=a.json", "-retry-interval=1s"]);
    a.write("a.json", &format!(r#"{{"retry_join": ["{}"]}}"#, b.gossip));
    a.start(&[]);
    converge(&[&a, &b]);
    a.write("a.json", &format!(r#"{{"retry_join": ["{}", "{}"]}}"#, b.gossip, c.gossip));
    a.signal("-HUP");
    converge(&[&a, &b, &c]);
}

#[test]
fn signal_is_handled_during_first_join() {
    // The system accepts connections to this listener, but no process responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let join = format!("-join={}", silent.local_addr().unwrap());
    for (signal, name, code) in [("-INT", "interrupt", 0), ("-TERM", "terminated", 1)] {
        let mut agent = Agent::new(Program::Ours, "hasty", &[&join, "-profile=wan"]);
        agent.spawn(&[]);
        agent.wait_log("==> Joining cluster...(replay: false)\n");
        agent.signal("-HUP");
        agent.wait_log("==> Reloading configuration...\n");
        agent.signal(signal);
        assert_eq!(agent.exit_code(), Some(code), "{}", agent.log());
        let log = agent.log();
        assert!(log.contains(&format!("==> Caught signal: {name}\n")), "{log}");
        assert!(log.contains("agent: shutdown complete"), "{log}");
        assert!(!log.contains("error occurred"), "{log}");
    }
}

#[test]
fn leave_is_handled_during_first_join() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let join = format!("-join={}", silent.local_addr().unwrap());
    let mut agent = Agent::new(Program::Ours, "hasty", &[&join, "-profile=wan"]);
    agent.start(&[]);
    assert_eq!(agent.cli("leave", &[]).stdout, b"Graceful leave complete\n");
    assert_eq!(agent.exit_code(), Some(0), "{}", agent.log());
}

#[test]
fn failed_member_that_answers_a_join_is_not_logged_as_this_node() {
    let mut b = Agent::started(Program::Ours, "b", &[]);
    let flags = ["-config-file=config.json", "-retry-interval=1s", &format!("-retry-join={}", b.gossip)];
    let mut a = Agent::new(Program::Ours, "a", &flags);
    a.write("config.json", r#"{"gossip": {"cidrs_allowed": ["127.64.0.0/10", "127.128.0.0/10"]}}"#);
    a.start(&[]);
    b.kill_after_probe_by(&a);
    a.wait_status("b", "failed");

    // The new address is not allowed, so the member stays failed.
    b.start(&["-advertise=127.1.2.3:7946"]);

    a.wait_log(" answered, ");
    assert!(a.log().contains("the address of 'b' answered, but that member is still failed, retrying in "));
}
