//! What DNS clients and resolvers expect of the DNS server. `tests/integration/resolvers.py` tests it with
//! the real ones.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

use crate::agents::{Agent, Program, WAIT_MAX, until};
use crate::service_discovery::address;

const A: u8 = 1;
const NS: u8 = 2;
const PTR: u8 = 12;
const SRV: u8 = 33;
const NOERROR: u8 = 0;
const FORMERR: u8 = 1;
const NXDOMAIN: u8 = 3;
const NOTIMP: u8 = 4;
/// An OPT record with the size 1232 and the DO bit, without options.
const OPT: [u8; 11] = [0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0, 0];

fn served(flag: &str) -> (Agent, SocketAddr) {
    let agent = Agent::started(Program::Ours, "n", &[flag, "-tag=role=web", "-tag=port=80"]);
    agent.wait_log("DNS addr: '");
    let server = address(&agent, "DNS").parse().expect("an address");
    (agent, server)
}

pub(crate) fn query(name: &str, rtype: u8, additional: &[&[u8]]) -> Vec<u8> {
    let mut query = vec![0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, additional.len() as u8];
    for label in name.split('.') {
        query.push(label.len() as u8);
        query.extend(label.as_bytes());
    }
    query.extend([0, 0, rtype, 0, 1]);
    query.extend(additional.concat());
    query
}

/// Returns the response, which must come from the address that was asked.
pub(crate) fn ask(server: SocketAddr, query: &[u8]) -> Vec<u8> {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
    socket.set_read_timeout(Some(WAIT_MAX)).expect("a timeout can be set");
    socket.send_to(query, server).expect("sent");

    let mut response = [0; 4096];
    let (len, from) = socket.recv_from(&mut response).expect("a response");
    assert_eq!(from, server);
    response[..len].to_vec()
}

/// The response code and the number of answers.
pub(crate) fn outcome(response: &[u8]) -> (u8, u8) {
    (response[3] & 0xf, response[7])
}

#[cfg(target_os = "linux")]
#[test]
fn response_comes_from_the_address_that_was_asked() {
    let (_agent, mut server) = served("-dns-addr=0.0.0.0:0");
    for last in [2, 3] {
        server.set_ip([127, 0, 0, last].into());
        let response = ask(server, &query("ns.serf", A, &[]));
        assert!(response.ends_with(&[127, 0, 0, last]), "{response:?}");
    }
}

#[test]
fn drained_member_keeps_its_name_and_address() {
    let (agent, server) = served("-dns-addr=:0");
    let resolve = |name: &str, rtype| outcome(&ask(server, &query(name, rtype, &[])));
    assert!(agent.cli("drain", &["on"]).status.success());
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
    let (_agent, server) = served("-dns-addr=:0");
    let response = ask(server, &query("serf", NS, &[]));
    assert_eq!(outcome(&response), (NOERROR, 1));
    assert!(response.ends_with(b"\x02ns\x04serf\0\0\x01\0\x01\0\0\0\0\0\x04\x7f\0\0\x01"), "{response:?}");
}

#[test]
fn do_and_cd_bits_are_copied_and_unknown_bits_are_not() {
    let (_agent, server) = served("-dns-addr=:0");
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
    let (_agent, server) = served("-dns-addr=:0");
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
    let (_agent, server) = served("-dns-addr=:0");
    let padding = [&OPT[..9], &[8, 4, 0, 12, 8, 0], &[0; 2048]].concat();
    let response = ask(server, &query("n.node.serf", A, &[&padding]));
    assert!(outcome(&response) == (NOERROR, 1) && response.ends_with(&OPT), "{response:?}");
}
