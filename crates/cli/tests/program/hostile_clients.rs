//! The RPC service with hostile clients, and with clients that disconnect early.

use std::io::{Read, Write};

use serde_json::json;
use serfdom_client::{Request, reply};

use crate::agents::{Agent, Program};
use crate::harness::in_process::InProcess;
use crate::harness::rpc::{
    HANDSHAKE, assert_serves, connect, connect_with_handshake, encode, fire, read_to_end,
};
use crate::harness::wait::until;

#[test]
fn agent_leaves_even_if_the_client_disconnects() {
    let mut agent = Agent::started(Program::Ours, "obedient", &[]);
    let mut stream = connect(&agent);
    stream.write_all(HANDSHAKE).expect("written");
    stream.write_all(&encode(2, &Request::Leave)).expect("written");
    agent.wait_log("Graceful leave triggered");
    // The response to the handshake is unread, so this resets the connection. The agent cannot write the next
    // response.
    drop(stream);
    assert_eq!(agent.exit_code(), Some(0));
}

#[test]
fn each_client_that_requests_a_leave_gets_one_response() {
    let mut agent = Agent::started(Program::Ours, "wanted", &[]);
    let streams: Vec<_> = (0..3)
        .map(|_| {
            let mut stream = connect_with_handshake(&agent);
            stream.write_all(&encode(2, &Request::Leave)).expect("written");
            stream
        })
        .collect();
    agent.wait_log("Graceful leave triggered");
    agent.signal("-INT");
    assert_eq!(agent.exit_code(), Some(0));
    for stream in streams {
        assert_eq!(read_to_end(stream), reply(2, ""));
    }
}

#[test]
fn newlines_from_clients_are_escaped_in_the_log() {
    let agent = Agent::started(Program::Ours, "tidy", &[]);
    let forged = "a\n    2026/01/01 00:00:00 [ERR] agent: forged";
    for command in [&["force-leave"][..], &["event", "-coalesce=false"], &["query", "-timeout=1ms"]] {
        assert!(agent.cli(command[0], &[&command[1..], &[forged]].concat()).status.success());
    }
    agent.cli("join", &["a/\nb:1", "c/\rd:1"]);
    for line in [
        "Force leaving node: ",
        "Requesting user event send: ",
        "Received event: user-event: ",
        "Requesting query send: ",
        "Received event: query: ",
    ] {
        agent.wait_log(&format!(r"{line}a\n    2026/01/01"));
    }
    agent.wait_log(r"joining: [a/\nb:1 c/\rd:1]");
    assert!(!agent.log().lines().any(|line| line.trim_start().starts_with("2026/01/01 00:00:00 [ERR]")));
}

#[test]
fn agent_keeps_running_when_its_output_is_not_read() {
    let mut agent = Agent::new(Program::Ours, "unheard", &[]);
    let mut output = agent.spawn_unread();
    until("it answers", || agent.cli("info", &[]).status.success().then_some(()));
    // The log lines of these events exceed the capacity of the pipe.
    fire(&agent, "x", 300, 400);
    assert_serves(&agent);
    agent.signal("-INT");
    let mut text = String::new();
    output.read_to_string(&mut text).expect("it can be read");
    assert_eq!(agent.exit_code(), Some(0));
    assert_eq!(text.matches("Requesting user event send: x").count(), 300);
    assert!(text.ends_with("agent: shutdown complete\n"), "{}", &text[text.len() - 200..]);
}

/// The agent runs one join at a time, so a join that takes hours would block all others.
#[test]
fn join_with_too_many_addresses_is_rejected() {
    let agent = InProcess::start("picky", json!({}));
    let out = agent.cli("join", &["127.0.0.1:1"; 257]);
    let text = String::from_utf8_lossy(&out.stdout);
    assert_eq!(out.status.code(), Some(1));
    assert_eq!(text, "Error joining the cluster: too many addresses for one join: 257; the limit is 256\n");
    assert!(agent.cli("join", &[&agent.gossip]).status.success());
}
