//! The order of an agent's start, and its service manager.

use std::io::{BufRead, BufReader};
use std::net::{TcpStream, UdpSocket};
use std::os::unix::net::UnixDatagram;

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::drains::{configured, started};
use crate::fake_agent;
use crate::harness::wait::{WAIT_MAX, uninterrupted, until};

/// A command that runs until the test removes the file `running`.
const HELD: &str = "echo $$ >running; while test -e running; do sleep 0.05; done";

fn wait_until_running(agent: &Agent) {
    until("the command runs", || agent.read("running").ends_with('\n').then_some(()));
}

fn release(agent: &Agent) {
    std::fs::remove_file(agent.path("running")).expect("the command runs");
}

/// The address of a listener in the text of a banner.
fn address<'a>(banner: &'a str, listener: &str) -> &'a str {
    let (_, rest) = banner.split_once(&format!("{listener} addr: '")).expect("a banner");
    rest.split('\'').next().expect("an address")
}

/// The number of addresses of `web.role.serf`.
fn web_servers(dns: &str) -> u8 {
    let query = b"\0\x07\0\0\0\x01\0\0\0\0\0\0\x03web\x04role\x04serf\0\0\x01\0\x01";
    let (socket, mut response) = (UdpSocket::bind("127.0.0.1:0").expect("a port"), [0; 512]);
    socket.set_read_timeout(Some(WAIT_MAX)).expect("it can be set");
    socket
        .send_to(query, dns)
        .and_then(|_| uninterrupted(|| socket.recv(&mut response)))
        .expect("a response");
    response[7]
}

/// A configuration with one check. Without probes no member fails, and the agent waits as long as it ever does.
fn with_check(run: &str) -> Value {
    json!({"checks": [{"name": "web", "run": run, "timeout": "1h"}], "gossip": {"probe_interval": "1h"}})
}

#[test]
fn healthy_service_stays_in_dns_while_its_agent_restarts() {
    let dns = started("dns", &json!({"dns_addr": ":0", "gossip": {"probe_interval": "1h"}}));
    let (banner, join) = (dns.log(), format!("-join={}", dns.gossip));
    let mut web = configured("web", &with_check("test ! -e slow || sleep 1.5"));
    web.start(&["-tag=role=web", &join]);
    until("the service is in DNS", || (web_servers(address(&banner, "DNS")) == 1).then_some(()));

    web.write("slow", "");
    web.kill();
    web.spawn(&["-tag=role=web", "-tag=start=2", &join]);
    until("the new agent is a member", || {
        let is_member = dns.members().iter().any(|(.., tags)| tags.contains("start=2"));
        assert_eq!(web_servers(address(&banner, "DNS")), 1);
        is_member.then_some(())
    });
}

#[test]
fn ports_are_open_and_a_reload_is_kept_during_the_first_check() {
    let mut agent = configured("a", &with_check(HELD));
    agent.spawn(&[]);
    wait_until_running(&agent);
    agent.wait_log("Serf agent running!");
    TcpStream::connect(&agent.gossip).expect("the gossip port is open");
    TcpStream::connect(&agent.rpc).expect("the RPC port is open");
    let client = fake_agent::spawn(&agent.rpc, "members", &[]);
    agent.signal("-HUP");

    release(&agent);
    let members = String::from_utf8(client.wait_with_output().expect("it ends").stdout).expect("text");
    assert!(members.contains("alive") && !members.contains("failing"), "{members}");
    agent.wait_log("Reloading configuration...");
}

#[test]
fn signal_ends_the_wait_for_the_first_check() {
    for (signal, code) in [("-TERM", 1), ("-INT", 0)] {
        let mut agent = configured("a", &with_check(HELD));
        agent.spawn(&[]);
        wait_until_running(&agent);
        agent.signal(signal);
        assert_eq!(agent.exit_code(), Some(code));
        assert!(!agent.log().contains("no result after"), "{}", agent.log());

        let process = format!("/proc/{}/exe", agent.read("running").trim());
        until("the command has ended", || std::fs::read_link(&process).err());
    }
}

#[test]
fn check_without_a_result_before_a_suspicion_ends_starts_as_failing() {
    let mut config = with_check(HELD);
    config["gossip"] = json!({"probe_interval": "100ms", "probe_timeout": "50ms"});
    let agent = started("a", &config);
    assert_eq!(agent.members()[0].2, "failing=web");

    wait_until_running(&agent);
    release(&agent);
    until("the check passes", || agent.members()[0].2.is_empty().then_some(()));
    agent.wait_log("no result after 300ms, starting as failing: checks=web");
}

#[test]
fn all_ports_accept_connections_after_the_banner() {
    for _ in 0..10 {
        let mut agent = Agent::new(Program::Ours, "a", &["-http-addr=:0", "-dns-addr=:0"]);
        let mut lines = BufReader::new(agent.spawn_unread()).lines().map(|line| line.expect("text"));
        lines.find(|line| line.contains("Serf agent running!")).expect("a banner");
        TcpStream::connect(&agent.rpc).expect("the RPC port is open");

        let banner: String = lines.take(5).collect();
        for listener in ["Bind", "HTTP", "DNS"] {
            TcpStream::connect(address(&banner, listener)).expect(listener);
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn service_manager_with_an_abstract_socket_is_notified() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::SocketAddr;

    let mut agent = Agent::new(Program::Ours, "a", &[]);
    let name = format!("serf-test-{}", agent.gossip);
    let address = SocketAddr::from_abstract_name(&name).expect("a short name");
    let manager = UnixDatagram::bind_addr(&address).expect("a free name");
    manager.set_read_timeout(Some(WAIT_MAX)).expect("it can be set");
    agent.environment.push(("NOTIFY_SOCKET", format!("@{name}")));
    agent.start(&[]);

    let mut message = [0; 1000];
    uninterrupted(|| manager.recv(&mut message)).expect("a notification");
    assert!(message.starts_with(b"READY=1\n"));
}

#[test]
fn agent_of_a_service_manager_ends_after_its_running_handlers() {
    let handler = format!("user={HELD}; echo output; echo done >result");
    let mut agent = configured("a", &json!({"event_handlers": [handler]}));
    let _manager = UnixDatagram::bind(agent.path("notify")).expect("a free path");
    agent.environment.push(("NOTIFY_SOCKET", agent.path("notify").display().to_string()));
    agent.start(&[]);
    assert!(agent.cli("event", &["-coalesce=false", "job"]).status.success());
    wait_until_running(&agent);

    agent.signal("-INT");
    until("the agent waits or ends", || {
        let log = agent.log();
        (log.contains("waiting for 1 running event handlers") || log.contains("shutdown complete"))
            .then_some(())
    });
    release(&agent);
    assert_eq!(agent.exit_code(), Some(0));
    assert_eq!(agent.read("result"), "done\n");
}
