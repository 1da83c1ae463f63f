//! What DNS clients and resolvers expect of the DNS server. `tests/integration/discovery/resolvers.py` tests it with
//! the real ones.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};

use serde_json::json;

use crate::harness::dns::{A, FORMERR, NOERROR, NOTIMP, NS, NXDOMAIN, PTR, SRV, ask, outcome, query};
use crate::harness::http;
use crate::harness::in_process::InProcess;
use crate::harness::wait::{WAIT_MAX, uninterrupted, until};

/// An OPT record with the size 1232 and the DO bit, without options.
const OPT: [u8; 11] = [0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0, 0];

fn served(address: &str) -> (InProcess, SocketAddr) {
    let agent = InProcess::start("n", json!({"dns_addr": address, "tags": {"role": "web", "port": "80"}}));
    let server = agent.dns();
    (agent, server)
}

#[cfg(target_os = "linux")]
#[test]
fn response_comes_from_the_address_that_was_asked() {
    let (_agent, mut server) = served("0.0.0.0:0");
    for last in [2, 3] {
        server.set_ip([127, 0, 0, last].into());
        let response = ask(server, &query("ns.serf", A, &[]));
        assert!(response.ends_with(&[127, 0, 0, last]), "{response:?}");
    }
}

#[test]
fn drained_member_keeps_its_name_and_address() {
    let (agent, server) = served(":0");
    let resolve = |name: &str, rtype| outcome(&ask(server, &query(name, rtype, &[])));
    agent.drain();
    until("the member is out of service", || (resolve("web.role.serf", A) == (NXDOMAIN, 0)).then_some(()));

    let ip: Ipv4Addr = agent.gossip.split(':').next().and_then(|ip| ip.parse().ok()).expect("an address");
    let [a, b, c, d] = ip.octets();
    assert_eq!(resolve("n.node.serf", A), (NOERROR, 1));
    assert_eq!(resolve(&format!("{d}.{c}.{b}.{a}.in-addr.arpa"), PTR), (NOERROR, 1));
    assert_eq!(resolve("n.node.serf", SRV), (NOERROR, 0));
    assert_eq!(resolve("_http._tcp.n.node.serf", SRV), (NXDOMAIN, 0));
    assert_eq!(resolve("nearest.serf", A), (NXDOMAIN, 0));
}

#[test]
fn domain_has_a_name_server_with_an_address() {
    let (_agent, server) = served(":0");
    let response = ask(server, &query("serf", NS, &[]));
    assert_eq!(outcome(&response), (NOERROR, 1));
    assert!(response.ends_with(b"\x02ns\x04serf\0\0\x01\0\x01\0\0\0\0\0\x04\x7f\0\0\x01"), "{response:?}");
}

#[test]
fn do_and_cd_bits_are_copied_and_unknown_bits_are_not() {
    let (_agent, server) = served(":0");
    for (sent, returned) in [(0, 0), (0x80, 0x80), (0xff, 0x80)] {
        let mut opt = OPT;
        opt[7] = sent;
        let response = ask(server, &query("n.node.serf", A, &[&opt]));
        assert_eq!(response[response.len() - 4..], [returned, 0, 0, 0]);
    }

    let mut all_bits = query("n.node.serf", A, &[]);
    all_bits[3] = 0xf0;
    assert_eq!(ask(server, &all_bits)[3], 0x10);
}

#[test]
fn errors_have_an_opt_record_if_the_query_has_one() {
    let (_agent, server) = served(":0");
    let with = |additional: &[&[u8]]| query("n.node.serf", A, additional);
    let no_question = |flags| [&[0, 7, flags, 0, 0, 0, 0, 0, 0, 0, 0, 1], &OPT[..]].concat();
    let opt_with = |length, options: &[u8]| [&OPT[..10], &[length], options].concat();

    for (what, query, code) in [
        ("no question", no_question(0), FORMERR),
        ("unknown opcode", no_question(15 << 3), NOTIMP),
        ("two OPT records", with(&[&OPT, &OPT]), FORMERR),
        ("an option that is too long", with(&[&opt_with(4, &[0, 10, 0, 8])]), FORMERR),
        ("missing options", with(&[&opt_with(4, &[])]), FORMERR),
        ("a missing record", with(&[&OPT, &[]]), FORMERR),
    ] {
        let response = ask(server, &query);
        assert_eq!(outcome(&response), (code, 0), "{what}");
        assert!(response[11] == 1 && response.ends_with(&OPT), "{what}: {response:?}");
    }

    let response = ask(server, &with(&[&[b"\x01x", &OPT[..]].concat()]));
    assert_eq!((outcome(&response), response[11]), ((FORMERR, 0), 1), "the owner is not the root");
}

#[test]
fn padded_query_is_answered() {
    let (_agent, server) = served(":0");
    let padding = [&OPT[..9], &[8, 4, 0, 12, 8, 0], &[0; 2048]].concat();
    let response = ask(server, &query("n.node.serf", A, &[&padding]));
    assert!(outcome(&response) == (NOERROR, 1) && response.ends_with(&OPT), "{response:?}");
}

#[test]
fn dns_answers_over_udp_and_tcp_after_invalid_input() {
    let config = json!({"dns_addr": ":0", "dns_domain": "X.y.", "tags": {"role": "web", "port": "http"}});
    let (agent, http) = InProcess::with_http("my server", config);
    let query = b"\0\x07\0\0\0\x01\0\0\0\0\0\0\x03web\x04role\x01x\x01y\0\0\x01\0\x01";
    let (udp, mut response) = (UdpSocket::bind("127.0.0.1:0").unwrap(), [0; 512]);
    udp.connect(agent.dns()).and_then(|()| udp.set_read_timeout(Some(WAIT_MAX))).unwrap();
    let len = udp
        .send(b"x")
        .and_then(|_| udp.send(query))
        .and_then(|_| uninterrupted(|| udp.recv(&mut response)))
        .unwrap();
    assert_eq!(response[..8], [0, 7, 0x84, 0, 0, 1, 0, 1]);

    let framed = |message: &[u8]| [&[0, message.len() as u8], message].concat();
    let (mut tcp, mut responses) = (TcpStream::connect(agent.dns()).unwrap(), Vec::new());
    tcp.write_all(&[framed(query), framed(query), vec![0xff; 2]].concat()).unwrap();
    tcp.read_to_end(&mut responses).unwrap();
    assert_eq!(responses, framed(&response[..len]).repeat(2));
    http::wait_metric(&http, r#"serf_dropped_total{queue="dns_query",reason="invalid"} 2"#);
    http::wait_metric(&http, "serf_member_unusable_values 2");
    agent.wait_log("member 'my server': tag 'port' is \"http\", which is not a port");
}
