//! Compression algorithms and checksums that HashiCorp's Serf does not have. A node uses them only for
//! members that have announced them, so that each member can read what it receives.

use std::time::Duration;

use serfdom_proto::swim::{Address, Config, ConfigError, Gossip, Instant};
use serfdom_proto::wire::checksum::Checksum;
use serfdom_proto::wire::codecs::Codecs;
use serfdom_proto::wire::compress::Compression;
use serfdom_proto::wire::msgpack::Reader;
use serfdom_proto::wire::swim::{Ack, Kind, Ping, Source};

use crate::swim::net::address;
use crate::swim::rig::{Decoded, Rig, message, rig_config};

/// Every codec that a peer can announce. No cargo feature is needed to announce one.
fn all() -> Codecs {
    Codecs::of(&Compression::ALL, &Checksum::ALL)
}

/// A ping from `n{i}` that announces `codecs`.
fn ping_of(i: usize, codecs: Codecs) -> Vec<u8> {
    let (Address { host, port }, node) = (address(i), format!("n{i}"));
    let source = Source { addr: host.as_bytes().into(), port, node: node.as_bytes() };
    message(Kind::Ping, |w| Ping { seq: 77, node: b"me", source, codecs }.write(w))
}

fn ack_with(seq: u32, codecs: Codecs) -> Vec<u8> {
    message(Kind::Ack, |w| Ack { seq, payload: None, codecs }.write(w))
}

/// The codecs that the first message of a plain datagram announces.
fn announced(bytes: &[u8]) -> Codecs {
    let part = match bytes {
        // A compound message: take its first part.
        [7, count, rest @ ..] => &rest[2 * usize::from(*count)..],
        _ => bytes,
    };
    let r = &mut Reader::new(&part[1..]);
    match part[0] {
        0 => Ping::read(r).unwrap().codecs,
        2 => Ack::read(r).unwrap().codecs,
        kind => panic!("message of type {kind}"),
    }
}

/// Answers the next probe with `codecs`. Returns the codecs that the ping announced.
fn answer_probe(rig: &mut Rig, from: &Address, codecs: Codecs) -> Codecs {
    let (seq, _) = rig.next_probe();
    let asked = announced(&rig.raw.last().unwrap().bytes);
    rig.receive_from(from, &ack_with(seq, codecs));
    asked
}

/// The checksum (type byte or number, 0 for none) and the number of the compression algorithm (`None` if
/// uncompressed).
type Form = (u8, Option<u8>);

const COMMON: Form = (0x0c, Some(0));

fn form(bytes: &[u8]) -> Form {
    let (checksum, rest) = match bytes {
        [0x0c, rest @ ..] => (0x0c, &rest[4..]),
        [0xf0, number @ (1 | 4), rest @ ..] => (*number, &rest[4..]),
        [0xf0, number, rest @ ..] => (*number, &rest[8..]),
        _ => (0, bytes),
    };
    (checksum, rest.strip_prefix(b"\x09\x82\xa4Algo").map(|rest| rest[0]))
}

/// Returns the form in which the node gossips a user message to `n2`.
fn gossip_form(rig: &mut Rig) -> Form {
    rig.forget();
    rig.above.layer().broadcasts.push_back(b"news ".repeat(200));
    for _ in 0..20 {
        rig.millis(200);
        let at = rig.sent.iter().position(|(_, decoded)| matches!(decoded[0], Decoded::User(_)));
        if let Some(at) = at {
            assert!(rig.raw[at].bytes.len() <= rig.gossip.config().packet_size);
            return form(&rig.raw[at].bytes);
        }
        // The message went with a ping. Queue another one.
        if rig.above.layer().broadcasts.is_empty() {
            rig.above.layer().broadcasts.push_back(b"news ".repeat(200));
        }
    }
    panic!("no gossip");
}

#[test]
fn codec_missing_from_build_is_rejected_in_config() {
    let new = |config: Config| Gossip::new(config, [0; 32], Instant::ZERO, &mut ()).map(|_| ());
    for algorithm in Compression::ALL {
        let config = Config { algorithms: vec![Compression::Lzw, algorithm], ..rig_config() };
        let expected =
            if algorithm.is_built() { Ok(()) } else { Err(ConfigError::AlgorithmNotBuilt(algorithm)) };
        assert_eq!(new(config), expected);
    }
    for checksum in Checksum::ALL {
        let config = Config { checksums: vec![checksum], ..rig_config() };
        let expected =
            if checksum.is_built() { Ok(()) } else { Err(ConfigError::ChecksumNotBuilt(checksum)) };
        assert_eq!(new(config), expected);
    }
    assert_eq!(
        ConfigError::AlgorithmNotBuilt(Compression::Zstd).to_string(),
        "compression zstd is unavailable: this build lacks the feature 'zstd'"
    );
    assert_eq!(
        ConfigError::ChecksumNotBuilt(Checksum::Xxh64).to_string(),
        "checksum xxh64 is unavailable: this build lacks the feature 'xxhash'"
    );
}

/// Without further codecs in its configuration, a node behaves like HashiCorp's Serf.
#[test]
fn node_without_further_codecs_announces_none() {
    let config = Config { compression: true, ..rig_config() };
    for config in [
        config.clone(),
        Config { algorithms: vec![Compression::Lzw], checksums: vec![Checksum::Crc32], ..config },
    ] {
        let mut rig = Rig::among(2, config);
        assert_eq!(rig.gossip.config().codecs(), Codecs::NONE);
        rig.receive_from(&address(2), &ping_of(2, all()));
        assert!(matches!(rig.sent[0].1[0], Decoded::Ack { seq: 77, .. }));
        assert_eq!(announced(&rig.raw[0].bytes), Codecs::NONE);
        assert_eq!(answer_probe(&mut rig, &address(2), all()), Codecs::NONE);
        assert_eq!(gossip_form(&mut rig), COMMON);
        rig.pass(Duration::from_secs(10));
        assert_eq!(rig.gossip.stats().additional_codec_sent, 0);
    }
}

#[cfg(all(feature = "lz4", feature = "zstd", feature = "xxhash"))]
mod with_them {
    use serfdom_proto::swim::{Command, Peer, StreamEvent, Topic};
    use serfdom_proto::wire::packet::Inbound;
    use serfdom_proto::wire::stream::{StreamMessage, StreamReader};
    use serfdom_proto::wire::swim::PushPullHeader;

    use super::*;
    use crate::swim::net::{Net, config as node, name, secs};
    use crate::swim::process::additional_codec_at;
    use crate::swim::rig::{NodeClaim, ping, push_pull, suspect};

    /// The form of a message to an address that is not a member's.
    const BARE: Form = (0, Some(0));

    fn config() -> Config {
        Config {
            compression: true,
            algorithms: vec![Compression::Zstd, Compression::Lz4],
            checksums: vec![Checksum::Xxh3, Checksum::Xxh32],
            push_pull_interval: Duration::ZERO,
            ..rig_config()
        }
    }

    fn local_codecs() -> Codecs {
        config().codecs()
    }

    #[test]
    fn pings_announce_codecs_and_acks_answer_announcements() {
        let mut rig = Rig::among(2, config());
        assert_eq!(answer_probe(&mut rig, &address(2), Codecs::NONE), local_codecs());
        for (asking, answer) in
            [(Codecs::NONE, Codecs::NONE), (Codecs::from_wire(1), local_codecs()), (all(), local_codecs())]
        {
            rig.forget();
            rig.receive_from(&address(2), &ping_of(2, asking));
            assert_eq!(announced(&rig.raw[0].bytes), answer);
        }
        // Pings on request announce them too: a ping without codecs would mean that the node has none.
        rig.forget();
        let peer = rig.peer(2);
        rig.command(|id| Command::Ping { id, peer });
        assert_eq!(announced(&rig.raw[0].bytes), local_codecs());
    }

    #[test]
    fn first_configured_codec_that_member_supports_is_used() {
        let cases: &[(&[Compression], &[Checksum], Form)] = &[
            (&[], &[], COMMON),
            (&[Compression::Lz4], &[], (0x0c, Some(b'L'))),
            (&[Compression::Lz4, Compression::Zstd], &[], (0x0c, Some(b'Z'))),
            (&[Compression::Brotli, Compression::Snappy], &[Checksum::Murmur3, Checksum::Xxh64], COMMON),
            (&[], &[Checksum::Xxh32], (1, Some(0))),
            (&[Compression::Lz4], &[Checksum::Xxh32, Checksum::Xxh3], (3, Some(b'L'))),
        ];
        for (algorithms, checksums, expected) in cases {
            let mut rig = Rig::among(2, config());
            answer_probe(&mut rig, &address(2), Codecs::of(algorithms, checksums));
            assert_eq!(gossip_form(&mut rig), *expected, "{algorithms:?} {checksums:?}");
            assert_eq!(rig.gossip.stats().additional_codec_sent > 0, *expected != COMMON);
        }
        // With compression off, no algorithm is used, whatever the member supports.
        let mut rig = Rig::among(2, Config { compression: false, ..config() });
        assert_eq!(answer_probe(&mut rig, &address(2), all()), Codecs::of(&[], &config().checksums));
        assert_eq!(gossip_form(&mut rig), (3, None));
        // Every member supports LZW. Algorithms after it in the list are accepted but never sent.
        let algorithms = vec![Compression::Lzw, Compression::Lz4];
        let mut rig = Rig::among(2, Config { algorithms, checksums: vec![], ..config() });
        assert!(answer_probe(&mut rig, &address(2), all()).compress(Compression::Lz4));
        assert_eq!(gossip_form(&mut rig), COMMON);
    }

    /// A member's codecs are learned from acks that come from its own address. A ping from there can only
    /// remove some of them. A higher incarnation or a suspicion removes all.
    #[test]
    fn codecs_are_learned_only_from_acks_of_the_member() {
        type Receive = fn(&mut Rig);
        let special = (3, Some(b'Z'));
        fn next_probe_from(rig: &mut Rig, from: &Address, codecs: Codecs) {
            answer_probe(rig, from, codecs);
        }
        let unknown: &[(&str, Receive)] = &[
            ("an ack from elsewhere", |rig| next_probe_from(rig, &address(3), all())),
            ("an ack from another port", |rig| {
                next_probe_from(rig, &Address { port: 4000, ..address(2) }, all())
            }),
            ("an ack with another number", |rig| {
                let (seq, _) = rig.next_probe();
                rig.receive_from(&address(2), &ack_with(seq ^ 1, all()));
                rig.receive_from(&address(2), &ack_with(seq, Codecs::NONE));
            }),
            ("a ping", |rig| rig.receive_from(&address(2), &ping_of(2, all()))),
        ];
        for (case, receive) in unknown {
            let mut rig = Rig::among(2, config());
            receive(&mut rig);
            assert_eq!(gossip_form(&mut rig), COMMON, "{case}");
        }
        let known: &[(&str, Receive, Form)] = &[
            ("nothing more", |_| (), special),
            ("a ping with the same codecs", |rig| rig.receive_from(&address(2), &ping_of(2, all())), special),
            (
                "a ping that says less",
                |rig| rig.receive_from(&address(2), &ping_of(2, Codecs::from_wire(0x11))),
                (1, Some(b'L')),
            ),
            (
                "a ping that says nothing",
                |rig| rig.receive_from(&address(2), &ping_of(2, Codecs::NONE)),
                COMMON,
            ),
            (
                "the same from elsewhere",
                |rig| rig.receive_from(&address(3), &ping_of(2, Codecs::NONE)),
                special,
            ),
            (
                "a ping from another address",
                |rig| rig.receive_from(&address(2), &ping(1, "me", None)),
                special,
            ),
            (
                "an ack that says less",
                |rig| next_probe_from(rig, &address(2), Codecs::from_wire(1)),
                (0x0c, Some(b'L')),
            ),
            ("an ack that says nothing", |rig| next_probe_from(rig, &address(2), Codecs::NONE), COMMON),
            ("the same from elsewhere", |rig| next_probe_from(rig, &address(3), Codecs::NONE), special),
            ("another life", |rig| rig.receive(&NodeClaim::of(2, 2).message()), COMMON),
            ("the same life again", |rig| rig.receive(&NodeClaim::of(2, 1).message()), special),
            ("silence", |rig| rig.receive(&suspect("n2", 1, "n3")), COMMON),
        ];
        for (case, receive, expected) in known {
            let mut rig = Rig::among(2, config());
            answer_probe(&mut rig, &address(2), all());
            receive(&mut rig);
            assert_eq!(gossip_form(&mut rig), *expected, "{case}");
        }
    }

    /// Failure detection must not depend on learned codecs.
    #[test]
    fn probes_and_acks_use_common_codecs() {
        let mut rig = Rig::among(3, config());
        let mut answered = 0;
        for _ in 0..40 {
            rig.above.layer().broadcasts.push_back(b"news ".repeat(100));
            rig.receive_from(&address(2), &ping_of(2, all()));
            // One member does not answer, so that the node sends indirect pings.
            let pings: Vec<u32> = rig.sent[answered..]
                .iter()
                .filter_map(|(to, decoded)| match decoded[0] {
                    Decoded::Ping { seq, .. } if *to == address(2) => Some(seq),
                    _ => None,
                })
                .collect();
            answered = rig.sent.len();
            for seq in pings {
                rig.receive_from(&address(2), &ack_with(seq, all()));
            }
            rig.millis(400);
        }
        let mut kinds = [0; 3];
        for (transmit, (_, decoded)) in rig.raw.iter().zip(&rig.sent) {
            let kind = match decoded[0] {
                Decoded::Ping { .. } => 0,
                Decoded::IndirectPing { .. } => 1,
                Decoded::Ack { .. } => 2,
                _ => continue,
            };
            kinds[kind] += 1;
            assert_eq!(additional_codec_at(&transmit.bytes), None, "{decoded:?}");
        }
        assert!(kinds.iter().all(|&n| n > 0), "{kinds:?}");
        assert!(rig.gossip.stats().additional_codec_sent > 0);
    }

    /// These messages include query responses. If one is unreadable, only its requester notices.
    #[test]
    fn direct_user_messages_use_common_codecs() {
        let mut rig = Rig::among(2, config());
        answer_probe(&mut rig, &address(2), all());
        let bytes = vec![b'q'; 600];
        let known = rig.peer(2);
        let nameless = Peer { addr: address(2), name: None };
        let elsewhere = Peer { addr: address(3), ..known.clone() };
        for (to, expected) in [(known, (12, Some(0))), (nameless, BARE), (elsewhere, BARE)] {
            rig.forget();
            rig.command(|_| Command::Send { to, bytes: bytes.clone() });
            assert_eq!(form(&rig.raw[0].bytes), expected);
        }
    }

    /// The algorithm of a stream, and the codecs that its push/pull announces.
    fn state(bytes: &[u8], request: bool) -> (u8, Codecs) {
        let rules = Inbound { label: b"", keys: &[], verify_incoming: false };
        let mut reader = StreamReader::new(request);
        match reader.push(bytes, &rules, &mut Default::default()) {
            Ok(Some(StreamMessage::PushPull(state))) => (bytes[7], state.codecs),
            other => panic!("{other:?}"),
        }
    }

    /// A push/pull from a node that lists `n2` and announces `codecs`.
    fn state_of(codecs: Codecs) -> Vec<u8> {
        let header = PushPullHeader { nodes: 1, codecs, ..PushPullHeader::default() };
        let mut out = message(Kind::PushPull, |w| header.write(w));
        out.extend_from_slice(&push_pull(false, &[NodeClaim::of(2, 1)], b"")[1 + 28..]);
        out
    }

    #[test]
    fn push_pull_reply_uses_codecs_announced_in_request() {
        let cases = [
            (Codecs::NONE, 0, Codecs::NONE),
            (Codecs::of(&[Compression::Lz4], &[]), b'L', local_codecs()),
            (Codecs::of(&[Compression::Brotli], &[]), 0, local_codecs()),
            (all(), b'Z', local_codecs()),
        ];
        for (remote_codecs, algorithm, announced) in cases {
            let mut rig = Rig::among(2, config());
            let id = rig.accept();
            rig.stream(id, StreamEvent::Data(&state_of(remote_codecs)));
            assert_eq!(state(&rig.written(id).unwrap(), false), (algorithm, announced));
        }
    }

    #[test]
    fn push_pull_uses_learned_codecs_until_one_fails() {
        let mut rig = Rig::among(2, Config { push_pull_interval: secs(30.0), ..config() });
        // The acks come from another address. They keep the member alive without changing its codecs.
        fn next_stream(rig: &mut Rig) -> serfdom_proto::swim::StreamId {
            rig.forget();
            for _ in 0..200 {
                let (seq, _) = rig.next_probe();
                rig.receive_from(&address(9), &ack_with(seq, Codecs::NONE));
                if let Some((id, to)) = rig.dialled().first().cloned() {
                    assert_eq!(to, address(2));
                    rig.stream(id, StreamEvent::Connected);
                    return id;
                }
                rig.actions.clear();
            }
            panic!("no push/pull");
        }
        let id = next_stream(&mut rig);
        assert_eq!(state(&rig.written(id).unwrap(), true), (0, local_codecs()));
        rig.stream(id, StreamEvent::Data(&state_of(Codecs::of(&[Compression::Lz4], &[]))));
        assert_eq!(rig.member("n2").codecs, Codecs::of(&[Compression::Lz4], &[]));
        let id = next_stream(&mut rig);
        assert_eq!(state(&rig.written(id).unwrap(), true), (b'L', local_codecs()));
        let refusal = message(Kind::Err, |w| {
            serfdom_proto::wire::swim::ErrReply { error: b"cannot decompress unknown algorithm 76" }.write(w)
        });
        rig.stream(id, StreamEvent::Data(&refusal));
        assert_eq!(rig.notices(Topic::PushPull).len(), 1);
        assert_eq!(rig.member("n2").codecs, Codecs::NONE);
        let id = next_stream(&mut rig);
        assert_eq!(state(&rig.written(id).unwrap(), true), (0, local_codecs()));
    }

    /// A joining node does not have the codecs of its peer. A reliable message has no reply that reports an
    /// error, so the first attempt must be readable.
    #[test]
    fn joins_and_reliable_messages_use_common_codecs() {
        let mut rig = Rig::among(2, config());
        answer_probe(&mut rig, &address(2), all());
        rig.forget();
        let peer = rig.peer(2);
        rig.command(|id| Command::Join { id, peers: vec![peer.clone()] });
        rig.command(|id| Command::SendReliable { id, to: peer, bytes: vec![b'r'; 900] });
        for (id, _) in rig.dialled() {
            rig.stream(id, StreamEvent::Connected);
            let bytes = rig.written(id).unwrap();
            assert_eq!((additional_codec_at(&bytes), bytes[0]), (None, 9));
        }
    }

    fn mixed() -> Net {
        let mut net = Net::new();
        for i in 0..2 {
            net.add(Config {
                compression: true,
                algorithms: vec![Compression::Lz4],
                checksums: vec![Checksum::Xxh3],
                ..node(i)
            });
        }
        net.add(Config { compression: true, ..node(2) });
        net
    }

    /// Sends messages and meta data that are large enough to be compressed, for this many seconds.
    fn chatter(net: &mut Net, seconds: u32) {
        for round in 0..seconds {
            for i in 0..net.node_count() {
                let peer = Peer { addr: address((i + 1) % 3), name: Some(name((i + 1) % 3)) };
                let bytes = format!("what {i} says in round {round}, ").repeat(20).into_bytes();
                net.command(i, |_| Command::Send { to: peer, bytes });
                let meta = format!("{i} in round {round}; ").repeat(18).into_bytes();
                if round % 10 == 0 {
                    net.command(i, |id| Command::UpdateMeta { id, meta, timeout: secs(5.0) });
                }
            }
            net.pass(secs(1.0));
        }
    }

    fn bad(net: &Net) -> u64 {
        net.nodes().map(Gossip::stats).map(|s| s.bad_packets + s.bad_messages + s.bad_streams).sum()
    }

    /// Lets a node stand for another implementation, until it restarts.
    fn make_foreign(net: &mut Net, node: usize) {
        net.testbed.with_machine(node, |process, _| process.is_foreign = true);
    }

    /// Number of datagrams and pieces of streams with an additional codec that a node has received.
    fn additional(net: &Net, node: usize) -> usize {
        net.process(node).additional_codecs
    }

    #[test]
    fn node_of_other_implementation_receives_only_common_codecs() {
        let mut net = mixed();
        make_foreign(&mut net, 2);
        for i in [0, 1] {
            net.join(i, 2).unwrap();
        }
        chatter(&mut net, 120);
        assert_eq!((additional(&net, 2), bad(&net)), (0, 0));
        let special = additional(&net, 0) + additional(&net, 1);
        assert!(special > 10, "{special} special");
        let sent = |i: usize| net.node(i).stats().additional_codec_sent;
        assert!(sent(0) > 0 && sent(1) > 0 && sent(2) == 0);
        let believed = |at: usize, of: usize| net.node(at).members().get(name(of).as_bytes()).unwrap().codecs;
        assert_eq!(believed(0, 1), believed(1, 0));
        assert_eq!((believed(0, 2), believed(1, 2), believed(2, 0)), Default::default());
    }

    /// The node restarts before its failure is detected, with the same incarnation but without its codecs.
    #[test]
    fn codecs_of_restarted_member_are_updated_within_one_probe_cycle() {
        let mut net = mixed();
        for i in [0, 1] {
            net.join(i, 2).unwrap();
        }
        net.pass(secs(20.0));
        let believed = |net: &Net, at: usize| net.node(at).members().get(b"n1").unwrap().codecs;
        assert_ne!(believed(&net, 0), Codecs::NONE);
        net.restart(1, Config { compression: true, ..node(1) });
        make_foreign(&mut net, 1);
        // Messages that use the old codecs are lost until the node sends its first message.
        chatter(&mut net, 1);
        net.join(1, 2).unwrap();
        net.until(secs(6.0), "nothing more is believed", |net| believed(net, 0) == Codecs::NONE);
        let (lost, refused) = (additional(&net, 1), bad(&net));
        assert!(lost > 0 && refused as usize >= lost, "{lost} {refused}");
        chatter(&mut net, 60);
        assert_eq!((additional(&net, 1), bad(&net)), (lost, refused));
        for at in 0..3 {
            for of in 0..3 {
                assert_eq!(net.state(at, of), Some(serfdom_proto::swim::State::Alive), "{at} of {of}");
            }
        }
        let failed: u64 = net.nodes().map(|node| node.stats().failed_probes).sum();
        assert_eq!(failed, 0);
        // The codecs are used again as soon as the node announces them again.
        let config = Config { compression: true, algorithms: vec![Compression::Lz4], ..node(1) };
        net.restart(1, config);
        net.join(1, 2).unwrap();
        net.until(secs(60.0), "it is believed again", |net| believed(net, 0).compress(Compression::Lz4));
        assert!(matches!(net.join(0, 1), Ok(1)));
    }
}
