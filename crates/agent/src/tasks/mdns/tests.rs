//! Answers must have the records of HashiCorp's Serf, hostile messages must do no harm, and members
//! must find each other. Nodes send questions directly to each other here, because not every machine's
//! network supports multicast.

use std::collections::BTreeSet;

use domain::base::iana::Class;
use domain::base::{Header, HeaderCounts, Message, MessageBuilder, Name, Rtype};
use domain::rdata::{A, AllRecordData, Srv};
use serfdom::{Config as Settings, Event, Events};

use super::service::{Found, service_name};
use super::*;

/// Answers of HashiCorp's agent 0.9.4 with the name `web.1` on the host `vm`, at 127.0.0.1:7999. Each entry
/// has the question, its type, whether the sender accepts a unicast response, and the answer in hexadecimal.
const CAPTURED: &[(&str, Rtype, bool, &str)] = &[
    (
        "_serf_prod._tcp.local",
        Rtype::PTR,
        false,
        "0000840000000004000000000a5f736572665f70726f64045f746370056c6f63616c00000c00010000007800080377656201\
         31c00cc02d0021000100000078000a000a00011f3f02766d00c047000100010000007800047f000001c02d00100001000000\
         7800141353657266202770726f642720636c7573746572",
    ),
    (
        "_serf_prod._tcp.local",
        Rtype::ANY,
        true,
        "0007840000000004000000000a5f736572665f70726f64045f746370056c6f63616c00000c00010000007800080377656201\
         31c00cc02d0021000100000078000a000a00011f3f02766d00c047000100010000007800047f000001c02d00100001000000\
         7800141353657266202770726f642720636c7573746572",
    ),
    (
        "_services._dns-sd._udp.local",
        Rtype::PTR,
        false,
        "000084000000000100000000095f7365727669636573075f646e732d7364045f756470056c6f63616c00000c000100000078\
         00120a5f736572665f70726f64045f746370c023",
    ),
    (
        "web.1._serf_prod._tcp.local",
        Rtype::ANY,
        false,
        "0000840000000003000000000377656201310a5f736572665f70726f64045f746370056c6f63616c00002100010000007800\
         0a000a00011f3f02766d00c039000100010000007800047f000001c00c001000010000007800141353657266202770726f64\
         2720636c7573746572",
    ),
    (
        "web.1._serf_prod._tcp.local",
        Rtype::SRV,
        false,
        "0000840000000002000000000377656201310a5f736572665f70726f64045f746370056c6f63616c00002100010000007800\
         0a000a00011f3f02766d00c039000100010000007800047f000001",
    ),
    (
        "web.1._serf_prod._tcp.local",
        Rtype::TXT,
        false,
        "0000840000000001000000000377656201310a5f736572665f70726f64045f746370056c6f63616c00001000010000007800\
         141353657266202770726f642720636c7573746572",
    ),
    ("vm", Rtype::A, false, "00008400000000010000000002766d00000100010000007800047f000001"),
    ("vm", Rtype::AAAA, false, ""),
    ("_serf_x._tcp.local", Rtype::PTR, false, ""),
];

fn unhex(text: &str) -> Vec<u8> {
    let byte = |i| u8::from_str_radix(&text[i..i + 2], 16).expect("a number");
    (0..text.len()).step_by(2).map(byte).collect()
}

fn dns_name(dotted: &str) -> Name<Vec<u8>> {
    dotted.parse().expect("a name")
}

/// A query with the ID 7.
fn query(questions: &[(&str, Rtype)], unicast: bool) -> Vec<u8> {
    let class = if unicast { Class::from_int(0x8001) } else { Class::IN };
    let mut query = MessageBuilder::new_vec().question();
    query.header_mut().set_id(7);
    for &(dotted, kind) in questions {
        query.push((dns_name(dotted), kind, class)).expect("it fits");
    }
    query.finish()
}

/// The answer section as text, which does not show the compression of names.
fn answer_records(message: &[u8]) -> Vec<String> {
    let message = Message::from_slice(message).expect("a header");
    let records = message.answer().expect("a section").limit_to::<AllRecordData<_, _>>();
    records.map(|record| record.expect("a valid record").to_string()).collect()
}

/// The first captured answer, with one additional record in hexadecimal.
fn captured_with(record: &str) -> Vec<u8> {
    let mut message = unhex(CAPTURED[0].3);
    message.extend(unhex(&record.replace(' ', "")));
    HeaderCounts::for_message_slice_mut(&mut message).set_arcount(1);
    message
}

fn web() -> Service {
    let address = "127.0.0.1:7999".parse().expect("an address");
    Service::new("prod", "web.1", "vm", address).expect("a name")
}

/// Another member of the same cluster.
fn db() -> Service {
    let address = "[2001:db8::7]:7946".parse().expect("an address");
    Service::new("prod", "db", "vm", address).expect("a name")
}

fn answer(service: &Service, query: &[u8]) -> Vec<u8> {
    service.answer(query).expect("well formed").unwrap_or_default()
}

fn members(service: &Service, response: &[u8]) -> Found {
    service.members(response).expect("well formed")
}

#[test]
fn answers_equal_those_of_hashicorp_serf() {
    for (dotted, kind, unicast, captured) in CAPTURED {
        let ours = answer(&web(), &query(&[(dotted, *kind)], *unicast));
        let captured = unhex(captured);
        if captured.is_empty() {
            assert!(ours.is_empty(), "{dotted} {kind:?}");
            continue;
        }
        // Only the compression of names differs.
        assert_eq!(answer_records(&ours), answer_records(&captured), "{dotted} {kind:?}");
        assert_eq!(ours[..12], captured[..12], "the header for {dotted} {kind:?}");
    }
}

#[test]
fn names_are_compressed_except_for_the_target_of_the_srv_record() {
    // HashiCorp's Serf refers to that target for the owner of the address.
    let wanted = CAPTURED[0].3.replace("c047", "02766d00");
    assert_eq!(answer(&web(), &web().query()), unhex(&wanted));
}

#[test]
fn compression_keeps_the_case_of_names() {
    let address = "127.0.0.1:1".parse().expect("an address");
    let service = Service::new("prod", "Web", "vm.LOCAL", address).expect("a name");
    let records = answer_records(&answer(&service, &service.query()));
    assert_eq!(records[2], "vm.LOCAL. 120 IN A 127.0.0.1");
}

#[test]
fn repeated_questions_in_any_case_get_each_record_once() {
    let question = ("_SERF_Prod._TCP.local", Rtype::PTR);
    let alone = answer(&web(), &query(&[question], false));
    assert_eq!(answer_records(&alone).len(), 4);

    let mut questions = vec![question; 51];
    questions.push(("web.1._serf_prod._tcp.local", Rtype::ANY));
    let mut message = query(&questions, false);
    assert_eq!(answer(&web(), &message), alone);

    Header::for_message_slice_mut(&mut message).set_qr(true);
    assert!(answer(&web(), &message).is_empty(), "it is no query");
}

#[test]
fn member_address_is_read_from_an_answer() {
    let captured = unhex(CAPTURED[0].3);
    let found =
        |address: &str| Found { addresses: vec![address.parse().expect("an address")], ..Found::default() };
    assert_eq!(members(&db(), &captured), found("127.0.0.1:7999"));
    assert_eq!(members(&web(), &captured), Found::default(), "it is this node");
    assert_eq!(members(&web(), &answer(&db(), &web().query())), found("[2001:db8::7]:7946"));
    let stage = Service::new("stage", "x", "vm", "127.0.0.1:1".parse().expect("an address")).expect("a name");
    assert_eq!(members(&stage, &captured), Found::default(), "another cluster");
}

#[test]
fn missing_address_causes_a_follow_up_query() {
    let mut captured = unhex(CAPTURED[0].3);
    HeaderCounts::for_message_slice_mut(&mut captured).set_ancount(1);
    let found = members(&db(), &captured);
    assert_eq!((found.addresses.len(), found.follow_ups.len()), (0, 1));
    assert_eq!(members(&db(), &answer(&web(), &found.follow_ups[0])).addresses.len(), 1);
}

#[test]
fn members_per_answer_are_limited() {
    let response = |n: u16| {
        let mut response = MessageBuilder::new_vec().answer();
        response.header_mut().set_qr(true);
        for port in 1..=n {
            let instance = dns_name(&format!("n{port}._serf_prod._tcp.local"));
            let target = dns_name("h");
            response.push((instance, 0, Srv::new(0, 0, port, &target))).expect("it fits");
            response.push((target, 0, A::new(u32::from(port).into()))).expect("it fits");
        }
        response.finish()
    };
    assert_eq!(members(&web(), &response(60)).addresses.len(), 32);
    assert!(web().members(&response(65)).is_err(), "too many entries");
}

#[test]
fn truncated_messages_are_rejected_and_corrupt_ones_do_not_panic() {
    for (_, _, _, hex) in CAPTURED.iter().filter(|(_, _, _, hex)| !hex.is_empty()) {
        let bytes = unhex(hex);
        for len in 0..bytes.len() {
            assert!(db().members(&bytes[..len]).is_err(), "{len}");
        }
        for at in 0..bytes.len() {
            for value in [0, 1, 12, 63, 64, 0x7f, 0x80, 0xc0, 0xff] {
                let mut bytes = bytes.clone();
                bytes[at] = value;
                let _ = (web().answer(&bytes), db().members(&bytes));
            }
        }
    }
}

#[test]
fn one_invalid_record_rejects_the_whole_message() {
    for (record, problem) in [
        ("00 0001 0001 00000000 0003 7f0000", "a short address"),
        ("00 0010 0001 00000000 0002 0561", "a short text"),
        ("00 000f 0001 00000000 0004 0001c0ff", "a pointer beyond an MX record"),
        ("00 0001 0007 00000000 0004 7f000001", "an unknown class"),
    ] {
        assert!(db().members(&captured_with(record)).is_err(), "{problem}");
    }
}

#[test]
fn unusual_records_do_not_reject_the_message() {
    for (record, oddity) in [
        ("00 0021 0001 00000000 0000", "no data"),
        ("00 0001 0001 00000000 0005 7f00000100", "a byte after the address"),
        ("00 0001 8001 00000000 0004 7f000001", "the flag that flushes caches"),
        ("00 ff00 0001 00000000 0001 ff", "an unknown type"),
        ("00 0029 05a0 00001194 0000", "an OPT record"),
        ("c02d 002f 8001 00000078 0009 c02d 0005 0000800040", "an NSEC record with a compressed name"),
    ] {
        assert_eq!(members(&db(), &captured_with(record)).addresses.len(), 1, "{oddity}");
    }
}

#[test]
fn pointer_loops_in_names_are_rejected() {
    let bytes = query(&[("a", Rtype::A)], false);
    let (header, question) = bytes.split_at(12);
    for name in [&[0xc0, 12][..], &[1, b'a', 0xc0, 12], &[0xc0, 200]] {
        let message = [header, name, &question[3..]].concat();
        assert!(web().answer(&message).is_err(), "{name:?}");
    }
}

#[test]
fn unusual_node_and_host_names_are_shortened() {
    let address = "127.0.0.1:1".parse().expect("an address");
    for name in ["", "...", &"x".repeat(1000), &"é.".repeat(300), "a..b", "\n", "\\"] {
        let service = Service::new("prod", name, name, address).expect("a name");
        let answer = answer(&service, &service.query());
        assert_eq!(members(&web(), &answer).addresses, [address], "{name:?}");
    }
    assert!(Service::new(&"x".repeat(57), "n", "h", address).is_some());
    for invalid in [&"x".repeat(58), "a..b", &"x.".repeat(200)] {
        assert!(Service::new(invalid, "n", "h", address).is_none(), "{invalid:?}");
    }
}

#[test]
fn node_name_is_shortened_to_fit_before_a_long_cluster_name() {
    let cluster = "cluster.".repeat(20) + "x";
    let address = "127.0.0.1:1".parse().expect("an address");
    let long = Service::new(&cluster, &"node.".repeat(30), "h", address).expect("a name");
    let other = Service::new(&cluster, "n", "h", "127.0.0.1:2".parse().expect("an address")).expect("a name");

    assert_eq!(members(&other, &answer(&long, &other.query())).addresses, [address]);
}

#[test]
fn longest_cluster_name_starts_without_announcing_the_node() {
    let cluster = "cluster.".repeat(29) + "last";
    assert!(service_name(&cluster).is_some() && service_name(&format!("{cluster}x")).is_none());
    let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let one = Service::new(&cluster, "one", "h", at(1)).expect("the configuration accepts this name");
    let other = Service::new(&cluster, "other", "h", at(2)).expect("the configuration accepts this name");

    assert!(!one.has_instance_name() && web().has_instance_name());
    assert_eq!(members(&other, &answer(&one, &other.query())).addresses, []);
}

#[test]
fn backslash_in_a_cluster_name_is_no_escape() {
    let name = service_name("a\\.b").expect("it fits");
    assert_eq!(name.iter().filter(|label| !label.is_root()).count(), 4);
}

#[test]
fn answers_per_second_are_limited() {
    let mut rate_limit = RateLimit::default();
    let now = Instant::now();
    let sent = (0..1000).filter(|_| rate_limit.allows(now)).count();
    assert_eq!(sent as u32, ANSWERS_PER_SECOND);
    assert!(rate_limit.allows(now + Duration::from_secs(1)));
}

async fn node(name: &str) -> (Serf, Events) {
    let bind = "127.0.0.1:0".parse().expect("an address");
    Serf::start(Settings { bind, ..Settings::local(name) }).await.expect("it starts")
}

fn service(serf: &Serf) -> Arc<Service> {
    let name = serf.name().to_string();
    Arc::new(Service::new("prod", &name, "vm", serf.local_addr()).expect("a name"))
}

fn search(serf: &Serf) -> Search {
    Search { serf: serf.clone(), service: service(serf), replay: false, reports: Reports::default() }
}

async fn local_socket() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").await.expect("a port")
}

/// Sends questions to these addresses instead of the multicast groups.
fn sockets(targets: Vec<SocketAddr>) -> impl Fn() -> io::Result<Vec<QuerySocket>> {
    move || {
        let one = |to: &SocketAddr| {
            let socket = std::net::UdpSocket::bind("127.0.0.1:0")?;
            socket.set_nonblocking(true)?;
            Ok(QuerySocket { socket: UdpSocket::from_std(socket)?, group: *to })
        };
        targets.iter().map(one).collect()
    }
}

/// Waits until `n` members have joined, including the node itself.
async fn joined(events: &mut Events, n: usize) {
    let mut names = BTreeSet::new();
    while names.len() < n {
        if let Event::Member(event) = events.recv().await.expect("it lives") {
            names.extend(event.members.iter().map(|m| m.name.clone()));
        }
    }
}

#[tokio::test]
async fn search_finds_other_members_and_joins_them() {
    let ((a, _), (b, _), (c, mut events)) = (node("a").await, node("b").await, node("c").await);
    let mut targets = Vec::new();
    for other in [&a, &b] {
        let socket = local_socket().await;
        targets.push(socket.local_addr().expect("bound"));
        tokio::spawn(respond(socket::allowed_senders(&socket), socket, service(other)));
    }
    tokio::spawn(search(&c).run(sockets(targets)));
    joined(&mut events, 3).await;
}

#[tokio::test]
async fn answers_and_search_continue_after_malformed_messages() {
    let ((a, _), (b, mut events)) = (node("a").await, node("b").await);
    let socket = local_socket().await;
    let target = socket.local_addr().expect("bound");
    tokio::spawn(respond(socket::allowed_senders(&socket), socket, service(&a)));
    let hostile = local_socket().await;
    for n in 0..300_u32 {
        let garbage: Vec<u8> = (0..n).map(|i| (i * 7 + n) as u8).collect();
        let _ = hostile.send_to(&garbage, target).await;
    }
    // The search also asks a node that sends malformed answers.
    let malicious = hostile.local_addr().expect("bound");
    tokio::spawn(async move {
        let mut buffer = [0; 100];
        while let Ok((_, from)) = hostile.recv_from(&mut buffer).await {
            for len in 0..50 {
                let _ = hostile.send_to(&[0x84; 50][..len], from).await;
            }
        }
    });
    tokio::spawn(search(&b).run(sockets(vec![malicious, target])));
    joined(&mut events, 2).await;
}

#[tokio::test]
async fn questions_from_other_networks_are_not_answered() {
    let (socket, outsider) = (local_socket().await, local_socket().await);
    let allows = |ip: &str| {
        let ip: std::net::IpAddr = ip.parse().expect("an address");
        socket::allowed_senders(&socket).iter().any(|network| network.contains(&ip))
    };
    assert_eq!(
        ["127.0.0.2", "fe80::1", "203.0.113.9", "2001:db8::9"].map(allows),
        [true, true, false, false]
    );
    let (target, question) = (socket.local_addr().expect("bound"), web().query());
    tokio::spawn(respond(vec!["127.0.0.2/32".parse().expect("a network")], socket, Arc::new(web())));
    let neighbour = UdpSocket::bind("127.0.0.2:0").await.expect("a port");
    outsider.send_to(&question, target).await.expect("sent");
    neighbour.send_to(&question, target).await.expect("sent");
    neighbour.recv(&mut [0; DATAGRAM_MAX]).await.expect("an answer");
    let outsider = outsider.into_std().expect("a socket");
    assert_eq!(outsider.recv(&mut [0]).map_err(|error| error.kind()), Err(io::ErrorKind::WouldBlock));
}

#[tokio::test]
async fn members_are_not_joined_again() {
    let ((a, _), (b, _)) = (node("a").await, node("b").await);
    b.join([a.local_addr().to_string()]).await.expect("joined");
    let before = b.stats().gossip.streams_dialled;
    search(&b).join(&[a.local_addr()]).await;
    assert_eq!(b.stats().gossip.streams_dialled, before);
}

#[tokio::test]
async fn search_ends_after_the_node_has_left() {
    let (a, _) = node("a").await;
    a.leave().await.expect("it left");
    search(&a).run(|| panic!("it asks")).await;
}
