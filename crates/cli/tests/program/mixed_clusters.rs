//! Clusters with HashiCorp's agent: what the conformance suite does not cover.

use std::sync::Arc;
use std::time::Duration;

use crate::agents::{Agent, KEYS, Program, hashicorp_serf_is_installed};
use crate::harness::host::converge;
use crate::harness::wait::{WAIT_MAX, until};

/// A package upgrade: a program of the other kind takes over the arguments and files of an agent. The other
/// members must not see the node fail or leave.
#[test]
fn agent_is_replaced_by_other_program_without_member_events() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    let agent = |program, name| {
        // With the WAN profile, a restart may take half a minute before the member is declared failed.
        let flags = ["-profile=wan", "-keyring-file=keyring", "-snapshot=snap", "-tags-file=tags"];
        let mut agent = Agent::new(program, name, &flags);
        agent.write("keyring", &format!("[\"{}\"]", KEYS[0]));
        agent.start(&[]);
        agent
    };
    let others = [agent(Program::Go, "one"), agent(Program::Ours, "other")];
    let mut node = agent(Program::Go, "node");
    others[0].join(&others[1]);
    node.join(&others[0]);
    converge(&[&others[0], &others[1], &node]);
    assert!(node.cli("tags", &["-set", "role=web"]).status.success());
    for program in [Program::Ours, Program::Go] {
        node.signal("-TERM");
        assert_eq!(node.exit_code(), Some(1));
        node.program = program;
        node.start(&[]);
        node.wait_log("serf: Re-joined to previously known node: o");
        let event = format!("from-{program:?}");
        assert!(node.cli("event", &["-coalesce=false", &event]).status.success());
        for other in &others {
            other.wait_log(&format!("Received event: user-event: {event}"));
            let member = ("node".into(), "alive".into(), "role=web".into());
            until("its tags are known", || other.members().contains(&member).then_some(()));
            for event in ["EventMemberFailed", "EventMemberLeave", "EventMemberReap"] {
                assert!(!other.log().contains(event), "{program:?}: {} sees {event}", other.name);
            }
        }
    }
}

/// Adds a payload of the maximum length to each ack.
struct MaximumPingPayload;

impl serfdom::PingPolicy for MaximumPingPayload {
    fn payload(&self, out: &mut Vec<u8>) {
        out.resize(serfdom::proto::serf::PING_PAYLOAD_MAX, 0xc1);
    }
}

#[test]
fn hashicorp_agent_accepts_acks_with_ping_payload() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    // HashiCorp's agent learns coordinates from its pings.
    let theirs = Agent::started(Program::Go, "theirs", &[]);
    let test = async {
        let bind = "127.0.0.1:0".parse().unwrap();
        let mut config = serfdom::Config { bind, ..serfdom::Config::local("ours") };
        config.policies.ping = Some(Arc::new(MaximumPingPayload));
        let (ours, _) = serfdom::Serf::start(config).await.unwrap();
        ours.join([&theirs.gossip]).await.unwrap();
        while !theirs.cli("rtt", &["ours"]).status.success() || ours.cached_coordinate("theirs").is_none() {
            tokio::time::sleep(Duration::from_millis(50)).await; // between polls
        }
        assert_eq!(ours.stats().serf.dropped_ping_payloads, 0);
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async { tokio::time::timeout(WAIT_MAX, test).await }).expect("both know a coordinate");
    let log = theirs.log();
    let mut lines = log.lines().filter(|line| line.contains("oordinate") || line.contains("ping"));
    assert!(lines.all(|line| !line.contains("[ERR]") && !line.contains("[WARN]")), "{log}");
}
