//! Answers must have the records of HashiCorp's Serf, hostile messages must do no harm, and members
//! must find each other. Nodes send questions directly to each other here, because not every machine's
//! network supports multicast.

use std::collections::BTreeSet;

use serfdom::{Config as Settings, Event, Events};

use simple_dns::rdata::{A, RData, SRV};
use simple_dns::{CLASS, Name, Packet, PacketFlag, QTYPE, Question, ResourceRecord, TYPE};

use super::service::Found;
use super::service::service_name;
use super::*;

/// Answers of HashiCorp's agent 0.9.4 with the name `web.1` on the host `vm`, at 127.0.0.1:7999. Each entry
/// has the question, its type, whether the sender accepts a unicast response, and the answer in hexadecimal.
const CAPTURED: &[(&str, QTYPE, bool, &str)] = &[
    (
        "_serf_prod._tcp.local",
        QTYPE::TYPE(TYPE::PTR),
        false,
        "0000840000000004000000000a5f736572665f70726f64045f746370056c6f63616c00000c00010000007800080377656201\
         31c00cc02d0021000100000078000a000a00011f3f02766d00c047000100010000007800047f000001c02d00100001000000\
         7800141353657266202770726f642720636c7573746572",
    ),
    (
        "_serf_prod._tcp.local",
        QTYPE::ANY,
        true,
        "0007840000000004000000000a5f736572665f70726f64045f746370056c6f63616c00000c00010000007800080377656201\
         31c00cc02d0021000100000078000a000a00011f3f02766d00c047000100010000007800047f000001c02d00100001000000\
         7800141353657266202770726f642720636c7573746572",
    ),
    (
        "_services._dns-sd._udp.local",
        QTYPE::TYPE(TYPE::PTR),
        false,
        "000084000000000100000000095f7365727669636573075f646e732d7364045f756470056c6f63616c00000c000100000078\
         00120a5f736572665f70726f64045f746370c023",
    ),
    (
        "web.1._serf_prod._tcp.local",
        QTYPE::ANY,
        false,
        "0000840000000003000000000377656201310a5f736572665f70726f64045f746370056c6f63616c00002100010000007800\
         0a000a00011f3f02766d00c039000100010000007800047f000001c00c001000010000007800141353657266202770726f64\
         2720636c7573746572",
    ),
    (
        "web.1._serf_prod._tcp.local",
        QTYPE::TYPE(TYPE::SRV),
        false,
        "0000840000000002000000000377656201310a5f736572665f70726f64045f746370056c6f63616c00002100010000007800\
         0a000a00011f3f02766d00c039000100010000007800047f000001",
    ),
    (
        "web.1._serf_prod._tcp.local",
        QTYPE::TYPE(TYPE::TXT),
        false,
        "0000840000000001000000000377656201310a5f736572665f70726f64045f746370056c6f63616c00001000010000007800\
         141353657266202770726f642720636c7573746572",
    ),
    ("vm", QTYPE::TYPE(TYPE::A), false, "00008400000000010000000002766d00000100010000007800047f000001"),
    ("vm", QTYPE::TYPE(TYPE::AAAA), false, ""),
    ("_serf_x._tcp.local", QTYPE::TYPE(TYPE::PTR), false, ""),
];

fn unhex(text: &str) -> Vec<u8> {
    let byte = |i| u8::from_str_radix(&text[i..i + 2], 16).expect("a number");
    (0..text.len()).step_by(2).map(byte).collect()
}

fn query(dotted: &'static str, kind: QTYPE, unicast: bool) -> Packet<'static> {
    let mut query = Packet::new_query(7);
    query.questions.push(Question::new(Name::new_unchecked(dotted), kind, CLASS::IN.into(), unicast));
    query
}

fn bytes(packet: &Packet<'_>) -> Vec<u8> {
    packet.build_bytes_vec().expect("it fits")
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
        let ours = answer(&web(), &bytes(&query(dotted, *kind, *unicast)));
        let captured = unhex(captured);
        if captured.is_empty() {
            assert!(ours.is_empty(), "{dotted} {kind:?}");
            continue;
        }
        // Only the compression of names differs.
        let (ours, captured) =
            (Packet::parse(&ours).expect("whole"), Packet::parse(&captured).expect("whole"));
        assert_eq!(ours.answers, captured.answers, "{dotted} {kind:?}");
        assert_eq!(ours.id(), captured.id(), "{dotted} {kind:?}");
        assert!(ours.has_flags(PacketFlag::RESPONSE | PacketFlag::AUTHORITATIVE_ANSWER));
    }
}

#[test]
fn repeated_questions_in_any_case_get_each_record_once() {
    let mut message = query("_SERF_Prod._TCP.local", TYPE::PTR.into(), false);
    let alone = answer(&web(), &bytes(&message));
    message.questions.extend(vec![message.questions[0].clone(); 50]);
    message.questions.extend(query("web.1._serf_prod._tcp.local", QTYPE::ANY, false).questions);
    assert_eq!(answer(&web(), &bytes(&message)), alone);
    message.set_flags(PacketFlag::RESPONSE);
    assert!(answer(&web(), &bytes(&message)).is_empty(), "it is no query");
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
    let captured = unhex(CAPTURED[0].3);
    let mut captured = Packet::parse(&captured).expect("whole");
    captured.answers.truncate(1);
    let found = members(&db(), &bytes(&captured));
    assert_eq!((found.addresses.len(), found.follow_ups.len()), (0, 1));
    assert_eq!(members(&db(), &answer(&web(), &found.follow_ups[0])).addresses.len(), 1);
}

#[test]
fn members_per_answer_are_limited() {
    let response = |n: u16| {
        let mut response = Packet::new_reply(0);
        for port in 1..=n {
            let instance = Name::new(&format!("n{port}._serf_prod._tcp.local")).expect("a name").into_owned();
            let target = Name::new_unchecked("h");
            let srv = RData::SRV(SRV { priority: 0, weight: 0, port, target: target.clone() });
            response.answers.push(ResourceRecord::new(instance, CLASS::IN, 0, srv));
            response.answers.push(ResourceRecord::new(
                target,
                CLASS::IN,
                0,
                RData::A(A { address: port.into() }),
            ));
        }
        bytes(&response)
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
fn pointer_loops_in_names_are_rejected() {
    let bytes = bytes(&query("a", TYPE::A.into(), false));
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
fn backslash_in_a_cluster_name_is_no_escape() {
    assert_eq!(service_name("a\\.b").expect("it fits").get_labels().len(), 4);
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
    Search { serf: serf.clone(), service: service(serf), replay: false }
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
            Ok((UdpSocket::from_std(socket)?, *to))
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
