//! Addresses have the same forms in every setting and flag.

use std::io::Read;
use std::net::{TcpListener, UdpSocket};

use serde_json::json;

use crate::agents::{Agent, Program, cli};
use crate::harness::in_process::InProcess;
use crate::harness::wait::{WAIT_MAX, uninterrupted, until};
use crate::text_input::{check_file, expect};

#[test]
fn metrics_for_a_port_without_host_go_to_this_machine() {
    let statsd = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let statsite = TcpListener::bind("127.0.0.1:0").expect("a port");
    let [udp, tcp] = [statsd.local_addr(), statsite.local_addr()].map(|it| it.expect("bound").port());
    let settings = json!({"statsd_addr": format!(":{udp}"), "statsite_addr": format!(" :{tcp}")});
    let _agent = InProcess::start("measured", settings);

    let mut start = [0; 1500];
    statsd.set_read_timeout(Some(WAIT_MAX)).expect("a timeout");
    uninterrupted(|| statsd.recv(&mut start)).expect("a datagram");
    assert!(start.starts_with(b"serf"));

    statsite.set_nonblocking(true).expect("a socket");
    let (mut stream, _) = until("a connection", || statsite.accept().ok());
    stream.set_nonblocking(false).expect("a socket");
    let mut start = [0; 4];
    stream.read_exact(&mut start).expect("a line");
    assert_eq!(&start, b"serf");
}

#[test]
fn spaces_and_quotes_around_addresses_are_ignored() {
    let seed = Agent::started(Program::Ours, "seed", &[]);
    let mut agent = Agent::new(Program::Ours, "spaced", &[]);
    let flags = [
        format!("-bind= {}\r", agent.gossip),
        format!("-advertise=\"{}\"", agent.gossip),
        format!("-rpc-addr={}\u{a0}", agent.rpc),
        format!("-join={} ", seed.gossip),
        "-http-addr= :0 ".to_owned(),
        "-dns-addr='127.0.0.1: 0'".to_owned(),
    ];
    agent.start(&flags.each_ref().map(String::as_str));
    seed.wait_status("spaced", "alive");
    assert!(cli(Program::Ours, "members", &format!(" {}\r", agent.rpc), &[]).status.success());
}

#[test]
fn url_is_named_in_every_setting() {
    let url = "http://127.0.0.1:7946";
    for key in ["bind", "advertise", "rpc_addr", "http_addr", "dns_addr"] {
        expect(check_file(format!(r#"{{"{key}": "{url}"}}"#)), 1, "a URL is not an address");
    }
    for key in ["statsd_addr", "statsite_addr"] {
        expect(check_file(format!(r#"{{"{key}": "{url}"}}"#)), 0, "a URL is not an address");
    }
    for key in ["start_join", "retry_join"] {
        expect(check_file(format!(r#"{{"{key}": ["{url}"]}}"#)), 0, "a URL is not an address");
    }
    let out = cli(Program::Ours, "members", url, &[]);
    assert!(String::from_utf8_lossy(&out.stdout).contains("a URL is not an address"), "{out:?}");
}

#[test]
fn text_that_cannot_be_a_host_is_named() {
    for (text, code, cause) in [
        (r#"{"bind": "10.0.0.7/24"}"#, 1, "prefix length"),
        (r#"{"advertise": "10.0.0.7,10.0.0.8"}"#, 1, "one address"),
        (r#"{"http_addr": "*:7374"}"#, 1, "0.0.0.0"),
        (r#"{"rpc_addr": "${HOST}:7373"}"#, 1, "placeholder"),
        (r#"{"retry_join": ["10.0.0.7/24"]}"#, 0, "prefix length"),
        (r#"{"retry_join": ["{{ seed }}"]}"#, 0, "placeholder"),
        (r#"{"advertise": "0.0.0.0"}"#, 0, "other members cannot reach"),
    ] {
        expect(check_file(text), code, cause);
    }
}

#[test]
fn advertised_port_without_host_keeps_the_bound_address() {
    let agent = InProcess::start("mapped", json!({"advertise": ":17946"}));
    let (host, _) = agent.gossip.split_once(':').expect("a port");
    let members = String::from_utf8_lossy(&agent.cli("members", &[]).stdout).into_owned();
    assert!(members.contains(&format!("{host}:17946")), "{members}");
}

#[test]
fn check_of_a_port_without_host_connects_to_this_machine() {
    let service = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = service.local_addr().expect("bound").port();
    let _agent =
        InProcess::start("checked", json!({"checks": [{"name": "web", "tcp": format!(":{port} ")}]}));
    service.set_nonblocking(true).expect("a socket");
    until("a connection", || service.accept().ok());
    expect(check_file(r#"{"checks": [{"name": "web", "tcp": "tcp://a:1"}]}"#), 1, "a URL is not an address");
}
