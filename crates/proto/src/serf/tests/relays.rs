//! Relayed responses: asking other members to relay, and relaying for them.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use crate::swim::{Address, Delegate, Input, Machine, Notification, PeerCertificate};
use crate::wire::msgpack::Reader;
use crate::wire::serf::{self, FLAG_ACK, MessageKind, QueryResponse, RelayHeader, UdpAddr};
use crate::wire::swim::Kind;

use super::queries::{SECOND, answer_to, encode, foo, read_answer, read_query, response, wire};
use super::{Bench, message};
use crate::serf::Query;

/// The relay requests among these messages: the port of the relaying member, the header, and the response.
fn relay_requests(posts: &[(Address, Vec<u8>)]) -> Vec<(u16, RelayHeader<'_>, QueryResponse<'_>)> {
    let mut all = vec![];
    for (to, bytes) in posts {
        if let (MessageKind::Relay, body) = MessageKind::split(bytes).unwrap() {
            let r = &mut Reader::new(body);
            let header = RelayHeader::read(r).unwrap();
            all.push((to.port, header, read_answer(r.rest())));
        }
    }
    all
}

fn relay(host: &[u8], port: i64, name: &str, inner: &[u8]) -> Vec<u8> {
    let header =
        RelayHeader { addr: UdpAddr { ip: host.into(), port, zone: b"" }, dest_name: name.as_bytes() };
    let mut bytes = vec![8];
    bytes.extend(message(MessageKind::Relay, |w| header.write(w)));
    bytes.extend_from_slice(inner);
    bytes
}

impl Bench {
    /// A node with the member `foo`, and `n` members on the ports 1, 2, …. Of the latter, one third has
    /// failed and one third has left.
    fn with_members(n: u16) -> Self {
        let mut bench = Self::new();
        bench.alive("foo");
        for port in 1..=n {
            bench.alive_with(&format!("n{port}"), b"\xff\x80", port);
            match port % 3 {
                1 => bench.dead(&format!("n{port}"), "foo"),
                2 => {
                    bench.leave(&format!("n{port}"), 7);
                    bench.dead(&format!("n{port}"), "foo");
                }
                _ => {}
            }
        }
        bench.broadcasts();
        bench.posts();
        bench.events();
        bench
    }

    /// Delivers a query. Returns the ports of the members that are asked to relay the ack.
    fn relay_ports(&mut self, query: &serf::Query<'_>) -> BTreeSet<u16> {
        self.message(&encode(&serf::Query { flags: FLAG_ACK, ..query.clone() }));
        let posts = self.posts();
        assert_eq!(posts.iter().filter(|(to, _)| *to == foo()).count(), 1, "directly once");
        let mut helpers = BTreeSet::new();
        for (port, header, answer) in relay_requests(&posts) {
            assert_eq!((&*header.addr.ip, header.addr.port), (foo().host.as_bytes(), 7946));
            assert_eq!((header.addr.zone, header.dest_name), (&b""[..], &b"foo"[..]));
            assert_eq!((answer.from, answer.flags, answer.ltime), (&b"me"[..], FLAG_ACK, query.ltime));
            assert!(helpers.insert(port), "each is asked once");
        }
        helpers
    }
}

// The sender of the query is not chosen either.
#[test]
fn relays_are_random_alive_members() {
    let mut bench = Bench::with_members(90);
    let draws: Vec<BTreeSet<u16>> =
        (5..8).map(|ltime| bench.relay_ports(&serf::Query { relay_factor: 3, ..wire(ltime) })).collect();
    assert!(draws[0] != draws[1] && draws[1] != draws[2] && draws[0] != draws[2], "{draws:?}");
    for draw in &draws {
        assert_eq!(draw.len(), 3);
        assert!(draw.iter().all(|port| port % 3 == 0 && *port != 7946), "{draw:?}");
    }
    assert_eq!(bench.node.stats().relays_asked, 9);
    // In a small cluster, all suitable members are found.
    let mut bench = Bench::with_members(6);
    for ltime in 5..50 {
        let factor = 1 + (ltime % 2) as u8;
        assert_eq!(
            bench.relay_ports(&serf::Query { relay_factor: factor, ..wire(ltime) }).len(),
            usize::from(factor)
        );
    }
}

#[test]
fn relay_factor_of_at_least_the_member_count_disables_relays() {
    let mut bench = Bench::with_members(6);
    assert_eq!(bench.relay_ports(&serf::Query { relay_factor: 8, ..wire(5) }), [].into());
    assert_eq!(bench.relay_ports(&serf::Query { relay_factor: 7, ..wire(6) }), [3, 6].into());
}

#[test]
fn members_without_relay_support_are_not_asked() {
    let mut bench = Bench::with_members(3);
    let members: Vec<_> = bench.node.gossip().members().iter().cloned().collect();
    for mut member in members {
        Arc::make_mut(&mut member.identity).versions[1] = 4;
        bench.node.layer_mut().notify(bench.now, Notification::Updated(&member));
    }
    assert_eq!(bench.relay_ports(&serf::Query { relay_factor: 2, ..wire(5) }), [].into());
}

#[test]
fn response_too_long_for_relay_is_sent_directly() {
    let mut bench = Bench::with_members(6);
    for (ltime, len, relays) in [(5, 800, 1), (6, 980, 0)] {
        bench.message(&encode(&serf::Query { relay_factor: 1, ..wire(ltime) }));
        let query = bench.received_queries().remove(0);
        assert_eq!(bench.respond(&query, &vec![0; len]), Ok(()));
        let posts = bench.posts();
        assert_eq!((posts.len(), relay_requests(&posts).len()), (1 + relays, relays));
    }
    assert_eq!(bench.node.stats().dropped_relays, 1);
}

#[test]
fn relay_requests_are_rate_limited() {
    let mut bench = Bench::with_members(600);
    let mut sent = 0;
    for ltime in 5..105 {
        bench.message(&encode(&serf::Query { relay_factor: 255, flags: FLAG_ACK, ..wire(ltime) }));
        sent += bench.posts().len();
    }
    assert!(sent < 1200, "{sent} datagrams");
    assert!(bench.node.stats().dropped_relays > 0);
    bench.wait(SECOND);
    assert!(bench.relay_ports(&serf::Query { relay_factor: 255, ..wire(200) }).len() > 100);
}

#[test]
fn response_is_relayed_byte_for_byte() {
    let mut bench = Bench::of_three();
    // Contains a field of a later version.
    let answer = b"\x05\x83\xa5LTime\x01\xa4From\xa1x\xa3New\xc3";
    bench.datagram(&relay(&[10, 0, 0, 2], 7946, "foo", answer));
    assert_eq!(bench.posts(), [(foo(), answer.to_vec())]);
    assert_eq!(bench.node.stats().relayed, 1);
}

#[test]
fn response_relayed_to_local_node_is_accepted_once() {
    let mut bench = Bench::of_three();
    let query = bench.ask(Query::new("q"));
    let answer = answer_to(&read_query(&query), "foo", 0, Some(b"x"));
    for _ in 0..2 {
        bench.datagram(&relay(&[10, 0, 0, 1], 7946, "me", &answer));
    }
    assert_eq!(bench.posts(), []);
    assert_eq!(bench.received(), [response("foo", b"x")]);
}

/// The certificate of `foo`.
#[derive(Debug)]
struct OfFoo;

impl PeerCertificate for OfFoo {
    fn carries(&self, name: &[u8]) -> bool {
        name == b"foo"
    }
}

#[test]
fn response_needs_certificate_with_name_of_its_sender() {
    let mut bench = Bench::of_three();
    let query = bench.ask(Query::new("q").with_timeout(SECOND));
    for from in ["bar", "foo"] {
        let answer = answer_to(&read_query(&query), from, 0, Some(b"x"));
        for bytes in [&mut [&[8], &*answer].concat()[..], &mut relay(&[10, 0, 0, 1], 7946, "me", &answer)] {
            let (from, certificate) = (foo(), Arc::new(OfFoo));
            bench.node.handle(bench.now, Input::CertifiedDatagram { from, certificate, bytes });
        }
    }
    assert_eq!(bench.received(), [response("foo", b"x")]);
    assert_eq!(bench.node.stats().refused_answers, 2);
}

// With unrestricted relaying, peers could make this node send any data to any address.
#[test]
fn only_responses_to_valid_addresses_are_relayed() {
    let answer = answer_to(&wire(5), "foo", 0, None);
    let mut bench = Bench::of_three();
    let host = [10, 0, 0, 2];
    for (n, inner) in [&b""[..], b"\x05", b"\x05\xc1", b"\x03\x80", b"\x04\x80", b"\x09\x80", b"\xff"]
        .into_iter()
        .enumerate()
    {
        bench.datagram(&relay(&host, 7946, "foo", inner));
        assert_eq!(bench.node.stats().bad_messages, n as u64 + 1, "{inner:02x?}");
    }
    for (host, port) in
        [(&host[..], 0), (&host, -1), (&host, 65_536), (&host, i64::MAX), (b"", 7946), (b"12345", 7946)]
    {
        bench.datagram(&relay(host, port, "nobody", &answer));
    }
    assert_eq!((bench.posts(), bench.node.stats().refused_answers), (vec![], 6));
}

/// Queries and relay requests contain the address for the response. Their sender can forge it.
#[test]
fn traffic_to_addresses_without_member_is_limited() {
    let answer = answer_to(&wire(5), "foo", 0, None);
    let mut bench = Bench::of_three();
    for _ in 0..2 {
        for n in 0..255 {
            bench.datagram(&relay(&[10, 7, 7, n], 7946, "foo", &answer));
        }
        assert_eq!(bench.posts().len(), 4096 / answer.len());
        bench.wait(SECOND);
    }
    bench.datagram(&relay(&[10, 0, 0, 2], 7946, "foo", &answer));
    assert_eq!(bench.posts().len(), 1);

    // A stranger gets a response only if its query came from the address for the response.
    let mut bench = Bench::of_three();
    let mut ask = |host: [u8; 4], ltimes: core::ops::Range<u64>| {
        for ltime in ltimes {
            let query = serf::Query { source_node: b"stranger", flags: FLAG_ACK, ..wire(ltime) };
            bench.datagram_from(host, &[&[Kind::User as u8], &encode(&query)[..]].concat());
        }
        bench.posts().iter().map(|(_, message)| message.len()).sum::<usize>()
    };
    assert_eq!(ask([10, 9, 9, 9], 5..105), 0);
    let bytes = ask([10, 0, 0, 2], 105..505);
    assert!((1..=4096).contains(&bytes), "{bytes}");
    bench.message(&encode(&serf::Query { flags: FLAG_ACK, ..wire(505) }));
    assert_eq!(bench.posts().len(), 1, "members are answered all the same");
}
