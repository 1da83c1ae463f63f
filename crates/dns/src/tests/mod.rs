//! Names, records, sizes and hostile queries, without sockets.

mod addresses;
mod consul;
mod services;
mod settings;
mod sites;
mod targets;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use domain::base::iana::OptRcode;
use domain::base::{Message, MessageBuilder, RecordSection};
use domain::rdata::AllRecordData;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::testing::{catalog, catalog_with_outages, member};

use super::*;
use crate::lookup::lookup;

const UDP: Transport = Transport::Udp(usize::MAX);
const SERVER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 53));

fn zone_of(catalog: Arc<Catalog>) -> Zone {
    let mut zone = Zone::new("serf".parse().expect("a name"), None);
    while !zone.step_towards(&catalog) {}
    zone
}

fn small() -> Zone {
    zone_of(catalog(&[
        "a 10.0.0.1 alive role=web dc=west port=80 port_https=443",
        "b.example.com 10.0.0.2 alive Role=Web dc=east port=x version=1.2",
        "c fd00::3 alive role=web port=8080",
        "d 10.0.0.4 alive role=web failing=web",
        "e 10.0.0.5 alive role=web drained=true",
        "f 10.0.0.6 failed role=web",
        "g 10.0.0.1 alive role=web",
    ]))
}

fn large(members: usize) -> Zone {
    let line = |n| format!("member-{n} 10.0.{}.{} alive role=web port=80", n / 256, n % 256);
    zone_of(catalog(&(0..members).map(line).collect::<Vec<_>>()))
}

/// Encodes `NAME TYPE`.
fn query(question: &str, edns_size: Option<u16>) -> Vec<u8> {
    let (name, rtype) = question.split_once(' ').expect("a type");
    let mut message = MessageBuilder::new_vec().question();
    message.header_mut().set_rd(true);
    message
        .push((Name::vec_from_str(name).expect("a name"), rtype.parse().expect("a type")))
        .expect("it fits");
    let mut message = message.additional();
    if let Some(size) = edns_size {
        let added = message.opt(|opt| {
            opt.set_udp_payload_size(size);
            opt.set_dnssec_ok(true);
            Ok(())
        });
        added.expect("it fits");
    }
    message.finish()
}

/// A resolver that has one name, and fails for another.
fn outside(name: &Name<Vec<u8>>) -> Option<Vec<IpAddr>> {
    match name.to_string().as_str() {
        "known.test" => Some(vec![[192, 0, 2, 1].into()]),
        "failing.test" => None,
        _ => Some(Vec::new()),
    }
}

fn ask(zone: &Zone, query: &[u8], transport: Transport) -> Message<Vec<u8>> {
    let round_trips =
        [("g".to_owned(), Duration::from_millis(9)), ("c".to_owned(), Duration::from_millis(1))];
    let order = zone.by_distance(&round_trips.into());
    let response = respond(zone, query, transport, SERVER, &mut scratch(), || &order, &mut outside);
    Message::from_octets(response.expect("a response")).expect("a header")
}

fn records(section: RecordSection<'_, Vec<u8>>) -> Vec<String> {
    let records = section.limit_to::<AllRecordData<_, _>>().map(|record| record.expect("a valid record"));
    records.inspect(|it| assert!(it.ttl().is_zero())).map(|it| it.data().to_string()).collect()
}

/// The response code and the sorted answers.
fn summary(zone: &Zone, question: &str) -> String {
    let response = ask(zone, &query(question, Some(1232)), UDP);
    let mut answers = records(response.answer().expect("a section"));
    answers.sort();
    assert_eq!(response.header_counts().nscount() == 1, response.header().aa() && answers.is_empty());
    format!("{} {}", response.opt_rcode(), answers.join(", ")).trim().to_owned()
}

#[test]
fn unreachable_members_leave_at_most_half_of_each_answer() {
    let members = [
        "a 10.0.0.1 alive role=web port=80",
        "b 10.0.0.2 alive role=web dc=east port=80",
        "c 10.0.0.3 alive role=web dc=east port_admin=81",
        "d 10.0.0.4 alive role=web",
        "e fd00::5 alive role=web",
        "f 10.0.0.6 alive role=web dc=east drained=true",
    ];
    let zone = zone_of(catalog_with_outages(&members, &["b 3 silent", "c 2 silent", "e 1 silent"]));

    for (question, wanted) in [
        ("web.role.serf A", "NOERROR 10.0.0.1, 10.0.0.4"),
        ("nearest.web.role.serf A", "NOERROR 10.0.0.1, 10.0.0.4"),
        ("web.role.serf AAAA", "NOERROR fd00::5"),
        ("web.role.serf SRV", "NOERROR 1 1 80 a.node.serf"),
        ("_admin._tcp.web.role.serf SRV", "NOERROR 1 1 80 a.node.serf, 1 1 80 b.node.serf"),
        ("east.dc.serf A", "NOERROR 10.0.0.2"),
        ("c.node.serf A", "NOERROR 10.0.0.3"),
        ("3.0.0.10.in-addr.arpa PTR", "NOERROR c.node.serf."),
    ] {
        assert_eq!(summary(&zone, question), wanted, "{question}");
    }
}

#[test]
fn names_resolve_to_available_members() {
    let reverse = format!("3.{}d.f.ip6.arpa PTR", "0.".repeat(29));
    for (question, wanted) in [
        ("wEb.roLE.Serf A", "NOERROR 10.0.0.1, 10.0.0.2"),
        ("web.role.serf AAAA", "NOERROR fd00::3"),
        ("web.role.east.dc.serf A", "NOERROR 10.0.0.2"),
        ("east.dc.web.role.serf A", "NOERROR 10.0.0.2"),
        (r"1\.2.version.serf A", "NOERROR 10.0.0.2"),
        ("b.example.com.node.serf A", "NOERROR 10.0.0.2"),
        ("web.role.serf SRV", "NOERROR 1 1 80 a.node.serf, 1 1 8080 c.node.serf"),
        ("_https._tcp.a.node.serf SRV", "NOERROR 1 1 443 a.node.serf"),
        ("_x._udp.nearest.web.role.serf SRV", "NOERROR 1 1 80 a.node.serf, 2 1 8080 c.node.serf"),
        ("g.node.serf TXT", r#"NOERROR "node=g" "role=web""#),
        ("1.0.0.10.in-addr.arpa PTR", "NOERROR a.node.serf., g.node.serf."),
        (&reverse, "NOERROR c.node.serf."),
        ("serf SOA", "NOERROR ns.serf. hostmaster.serf. 1 3600 60 86400 0"),
        ("a.node.serf AAAA", "NOERROR"),
        ("a.node.serf TYPE999", "NOERROR"),
        ("role.serf A", "NOERROR"),
        ("node.serf A", "NOERROR"),
        ("com.node.serf A", "NOERROR"),
        ("_tcp.web.role.serf A", "NOERROR"),
        ("serf NS", "NOERROR ns.serf."),
        ("ns.serf A", "NOERROR 10.0.0.53"),
        ("ns.serf AAAA", "NOERROR"),
        ("nearest.serf A", "NOERROR 10.0.0.1, 10.0.0.2"),
        ("d.node.serf A", "NOERROR 10.0.0.4"),
        ("5.0.0.10.in-addr.arpa PTR", "NOERROR e.node.serf."),
        ("2.0.0.10.in-addr.arpa ANY", "NOERROR b.example.com.node.serf."),
        ("_http._tcp.d.node.serf SRV", "NXDOMAIN"),
        ("true.drained.serf A", "NXDOMAIN"),
        ("f.node.serf A", "NXDOMAIN"),
        ("east.dc.west.dc.serf A", "NXDOMAIN"),
        ("nothing.serf A", "NXDOMAIN"),
        ("example.com A", "REFUSED"),
        (". NS", "REFUSED"),
        ("serf AXFR", "REFUSED"),
        ("6.0.0.10.in-addr.arpa PTR", "REFUSED"),
    ] {
        assert_eq!(summary(&small(), question), wanted, "{question}");
    }
}

#[test]
fn no_name_exists_below_one_that_does_not() {
    let labels = ["_http", "_tcp", "nearest", "node", "web", "role", "east", "dc", "a", "d", "ns"];
    assert_no_name_below_a_missing_one(&small(), &["serf"], &labels);
}

/// Tries all names with up to five of these labels before `top`.
fn assert_no_name_below_a_missing_one(zone: &Zone, top: &[&str], labels: &[&str]) {
    let mut names = vec![top.to_vec()];
    for _ in 0..5 {
        let mut children = Vec::new();
        for (parent, label) in names.iter().flat_map(|name| labels.iter().map(move |&label| (name, label))) {
            let child = [&[label], &parent[..]].concat();
            assert!(lookup(zone, parent).is_ok() || lookup(zone, &child).is_err(), "{child:?}");
            children.push(child);
        }
        names = children;
    }
}

#[test]
fn negative_answer_without_room_for_the_soa_record_is_truncated() {
    for question in ["nothing.serf A", "a.node.serf AAAA"] {
        assert!(ask(&small(), &query(question, None), Transport::Udp(0)).header().tc(), "{question}");
    }
}

#[test]
fn agent_answers_only_for_itself_before_its_join() {
    let zone = zone_of(Catalog::new("a".into(), &[member("a 10.0.0.1 alive role=web")], true));
    let answers = ["web.role.serf A", "b.node.serf A", "a.node.serf A", "node.serf A"];
    assert_eq!(answers.map(|it| summary(&zone, it)), ["SERVFAIL", "SERVFAIL", "NOERROR 10.0.0.1", "NOERROR"]);
}

#[test]
fn nearest_members_come_first() {
    let response = ask(&small(), &query("nearest.web.role.serf ANY", None), UDP);
    assert_eq!(records(response.answer().expect("a section")), ["10.0.0.1", "fd00::3", "10.0.0.2"]);
}

fn scratch() -> Scratch {
    Scratch::new(Rng::from_seed([1; 32]), Instant::now())
}

#[test]
fn members_come_in_every_order() {
    let (zone, query, mut scratch) = (large(3), query("web.role.serf A", None), scratch());
    let responses: BTreeSet<_> = (0..100)
        .map(|_| respond(&zone, &query, UDP, SERVER, &mut scratch, || &[], &mut outside).ok())
        .collect();
    assert_eq!(responses.len(), 6);
}

#[test]
fn truncation_flag_is_set_exactly_if_members_are_missing() {
    let zone = large(40);
    for size in (0..2800).step_by(7).map(Some).chain([None]) {
        for question in ["web.role.serf A", "web.role.serf SRV", "web.role.serf TXT"] {
            let response = ask(&zone, &query(question, size), UDP);
            let answers = records(response.answer().expect("a section")).len();
            assert!(answers > 0 && response.as_slice().len() <= size.unwrap_or(0).max(512).into());
            assert_eq!(response.header().tc(), answers < 40, "{question} {size:?}");
            assert_eq!(response.opt().is_some(), size.is_some());
        }
    }
}

#[test]
fn additional_addresses_are_dropped_before_members() {
    let counts = ask(&large(11), &query("web.role.serf SRV", None), UDP).header_counts();
    assert_eq!((counts.ancount(), counts.arcount()), (11, 3));
}

#[test]
fn ten_thousand_members_give_a_sample_with_addresses_over_tcp() {
    let response = ask(&large(10_000), &query("web.role.serf SRV", None), Transport::Tcp);
    let services = BTreeSet::from_iter(records(response.answer().expect("a section")));
    assert!(services.len() > 700 && !response.header().tc() && response.as_slice().len() < 1 << 16);
    assert_eq!(records(response.additional().expect("a section")).len(), services.len());
    let addresses = response.additional().expect("a section").map(|record| record.expect("a valid record"));
    let owners: BTreeSet<_> = addresses.map(|record| format!("1 1 80 {}", record.owner())).collect();
    assert_eq!(owners, services);
}

#[test]
fn unsupported_messages_get_their_error_code() {
    let valid = query("web.role.serf A", Some(1232));
    let changed = |at: usize, byte| [&valid[..at], &[byte], &valid[at + 1..]].concat();
    let cases =
        [(2, 5 << 3, OptRcode::NOTIMP), (5, 2, OptRcode::FORMERR), (valid.len() - 5, 1, OptRcode::BADVERS)];
    for (at, byte, code) in cases {
        assert_eq!(ask(&small(), &changed(at, byte), UDP).opt_rcode(), code);
    }
    let response = respond(&small(), &changed(2, 0x80), UDP, SERVER, &mut scratch(), || &[], &mut outside);
    assert_eq!(response, Err("it is a response"));
}

#[test]
fn damaged_queries_cause_no_panic_and_no_amplification() {
    let (zone, mut rng) = (small(), Rng::from_seed([2; 32]));
    let mut into_header = vec![63, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0xc0, 0, 0, 1, 0, 1];
    into_header.resize(65, 0);
    let seeds = [query("_a._tcp.web.role.serf SRV", Some(4096)), query("x.serf A", None), into_header];
    for mut query in seeds.into_iter().cycle().take(20_000) {
        for _ in 0..rng.below(4) {
            let at = rng.below(query.len());
            query[at] = [0, 0xc0, rng.next_u32() as u8][rng.below(3)];
        }
        query.truncate(rng.below(400));
        let _ = respond(&zone, &query, Transport::Tcp, SERVER, &mut scratch(), || &[], &mut outside);
        let response =
            respond(&zone, &query, Transport::Udp(0), SERVER, &mut scratch(), || &[], &mut outside);
        assert!(response.unwrap_or_default().len() <= query.len(), "{query:?}");
    }
}

#[test]
fn private_clients_and_members_have_a_budget_and_other_clients_have_none() {
    let now = Instant::now();
    let is_member = |ip| ip == Ipv4Addr::new(203, 0, 113, 2);
    for (client, wanted) in [
        ("127.0.0.1", [true; 3]),
        ("::ffff:10.0.0.1", [true, false, true]),
        ("fd00::1", [true, false, true]),
        ("::ffff:203.0.113.2", [true, false, true]),
        ("203.0.113.1", [false; 3]),
        ("2001:db8::1", [false; 3]),
    ] {
        let (mut limit, ip) = (ResponseLimit::new(now), client.parse().expect("an address"));
        let first = limit.allowed(now, ip, is_member);
        limit.spend(ip, 128 << 10);
        let later = now + Duration::from_secs(1);
        let allowed = [first, limit.allowed(now, ip, is_member), limit.allowed(later, ip, is_member)];
        assert_eq!(allowed.map(|bytes| bytes > 0), wanted, "{client}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn small_buffer_is_only_reported_once_it_has_lost_queries() {
    let socket = udp::bind((Ipv4Addr::LOCALHOST, 0).into()).await.expect("a port");
    SockRef::from(&socket).set_recv_buffer_size(4096).expect("any size");
    assert_eq!(buffer_fault(&socket), None);

    let address = socket.local_addr().expect("it is bound");
    for _ in 0..100 {
        socket.send_to(&[0; 100], address).await.expect("sent");
    }
    assert!(matches!(buffer_fault(&socket), Some(Fault::DnsBuffer { dropped: 1..100, .. })));
}
