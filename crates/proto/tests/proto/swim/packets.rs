//! Datagrams: their layers, what fits into them, and which members receive gossip.

use std::time::Duration;

use serfdom_proto::swim::{Address, Command, Config, KeyChange, State, StreamEvent, Topic};
use serfdom_proto::wire::encrypt::Key;

use crate::swim::net::address;
use crate::swim::rig::{
    Decoded, NodeClaim, Notified, Rig, compound, dead, ping, push_pull, rig_config, seal, suspect,
    unknown_peer, user,
};

fn config() -> Config {
    Config { push_pull_interval: Duration::ZERO, probe_interval: Duration::ZERO, ..rig_config() }
}

fn key(byte: u8) -> Key {
    Key::new(&[byte; 32]).unwrap()
}

fn answers(rig: &mut Rig, packet: &[u8]) -> bool {
    rig.forget();
    rig.receive(packet);
    !rig.sent.is_empty()
}

#[test]
fn packets_with_other_label_are_dropped() {
    let ping = ping(1, "me", None);
    for k in [None, Some(key(1))] {
        let keys: Vec<Key> = k.iter().cloned().collect();
        let mut with = Rig::with(Config { label: b"blue".to_vec(), keys: keys.clone(), ..config() });
        let mut without = Rig::with(Config { keys, ..config() });
        let packet = |label: &[u8]| seal(&ping, label, k.as_ref(), false, false);
        assert!(answers(&mut with, &packet(b"blue")));
        assert_eq!(with.raw[0].bytes[..6], [0xf4, 4, b'b', b'l', b'u', b'e']);
        for label in [&b""[..], b"green", b"blu", b"blue2"] {
            assert!(!answers(&mut with, &packet(label)), "{label:?}");
        }
        assert!(answers(&mut without, &packet(b"")));
        assert!(!answers(&mut without, &packet(b"blue")));
        assert_eq!((with.gossip.stats().bad_packets, without.gossip.stats().bad_packets), (4, 1));
    }
}

#[test]
fn packet_is_decrypted_with_any_key_until_key_is_removed() {
    let mut rig = Rig::with(Config { keys: vec![key(1), key(2)], ..config() });
    let packet = |k| seal(&ping(1, "", None), b"", Some(&key(k)), false, false);
    assert!(answers(&mut rig, &packet(1)) && answers(&mut rig, &packet(2)) && !answers(&mut rig, &packet(3)));
    rig.command(|id| Command::Keyring { id, change: KeyChange::Use(key(2)) });
    rig.command(|id| Command::Keyring { id, change: KeyChange::Remove(key(1)) });
    assert!(!answers(&mut rig, &packet(1)) && answers(&mut rig, &packet(2)));
    assert!(!answers(&mut rig, &ping(1, "", None)), "nor plainly");
}

/// The steps by which a cluster introduces encryption.
#[test]
fn plain_packets_are_accepted_unless_verify_incoming_is_set() {
    let plain = ping(1, "", None);
    let sealed = seal(&plain, b"", Some(&key(1)), false, false);
    for (verify_incoming, verify_outgoing) in [(false, false), (false, true), (true, true)] {
        let keys = vec![key(1)];
        let mut rig = Rig::with(Config { keys, verify_incoming, verify_outgoing, ..config() });
        rig.quiet_sealed(verify_incoming.then(|| key(1)));
        assert_eq!(answers(&mut rig, &plain), !verify_incoming);
        assert!(answers(&mut rig, &sealed));
        assert_eq!(rig.raw[0].bytes[0] == 1, verify_outgoing, "1 is the version of the seal, 2 an ack");
        assert_eq!(rig.gossip.stats().plaintext > 0, !verify_incoming);
    }
}

impl Rig {
    fn quiet_sealed(&mut self, key: Option<Key>) {
        while self.gossip.queued() > 0 {
            let ping = ping(1, "", Some((&address(1), "me")));
            self.receive(&seal(&ping, b"", key.as_ref(), false, false));
        }
        self.forget();
    }
}

#[test]
fn broken_packets_are_dropped_and_logged() {
    let mut rig = Rig::new();
    rig.quiet();
    let mut bad_sum = seal(&ping(1, "", None), b"", None, false, true);
    *bad_sum.last_mut().unwrap() ^= 1;
    for (packet, error) in [
        (bad_sum, "checksum"),
        (vec![], "empty message"),
        (compound(&[vec![]]), "empty message"),
        (vec![7, 0x80], "truncated"),
        (vec![7], "compound"),
        (vec![250], "unknown message type 250"),
        (vec![6, 0x80], "not allowed here"),
        (vec![4, 0x81], "ends inside"),
    ] {
        assert!(!answers(&mut rig, &packet));
        let notices = rig.notices(Topic::BadPacket);
        assert!(notices.len() == 1 && notices[0].contains(error), "{packet:?}: {notices:?}");
        assert!(notices[0].contains("from=10.9.9.9:4000"));
    }
    let stats = rig.gossip.stats();
    assert_eq!((stats.bad_packets, stats.bad_messages), (1, 7));
    // The parts before the broken one are processed.
    let mut packet = compound(&[ping(1, "", None), ping(2, "", None), ping(3, "", None)]);
    packet.pop();
    rig.forget();
    rig.receive(&packet);
    assert_eq!(rig.sent[0].1.len(), 2);
}

#[test]
fn log_of_bad_packets_is_limited() {
    let mut rig = Rig::new();
    rig.quiet();
    (0..1000).for_each(|_| rig.receive(b"\xff"));
    assert_eq!((rig.events.len(), rig.gossip.stats().bad_messages), (10, 1000));
    assert_eq!(rig.gossip.stats().notices_suppressed, 990);
}

#[test]
fn nested_compound_and_compressed_messages_are_unpacked() {
    // The source is a member, so the acks are not limited.
    let ping = |seq| ping(seq, "me", Some((&address(1), "me")));
    let plain = ping(1);
    let zip = |m: &[u8]| seal(m, b"", None, true, false);
    let long: Vec<Vec<u8>> = (0..20).map(ping).collect();
    let mut rig = Rig::new();
    rig.quiet();
    for (packet, count) in [
        (seal(&plain, b"", None, false, true), 1),
        (zip(&compound(&long)), 20),
        (compound(&[compound(&[compound(std::slice::from_ref(&plain))])]), 1),
        (compound(&[zip(&compound(&long)), plain.clone()]), 21),
        (seal(&compound(&long), b"", None, true, true), 20),
    ] {
        rig.forget();
        rig.receive(&packet);
        assert_eq!((rig.sent.len(), rig.sent[0].1.len()), (1, count));
    }
}

#[test]
fn message_is_gossiped_up_to_its_transmit_limit() {
    let mut rig = Rig::among(3, Config { gossip_nodes: 1, ..config() });
    rig.millis(1000);
    rig.wakes = 0;
    rig.receive(&NodeClaim::of(9, 3).meta(b"m").message());
    let began = rig.now;
    rig.pass(Duration::from_secs(5));
    let sent: Vec<_> = rig.sent.iter().map(|(to, decoded)| (to, decoded.len())).collect();
    assert_eq!(sent.len(), 4, "retransmit_mult times one digit");
    assert!(sent.iter().all(|(to, n)| **to != address(1) && *n == 1));
    assert_eq!(rig.wakes, 2, "one urgent round and one tick, and none in vain");
    assert!(rig.due().is_none() && rig.now.since(began) == Duration::from_secs(5));
    assert_eq!(rig.raw[0].bytes[0], 12, "with a checksum for members that verify it");
}

#[test]
fn gossip_goes_to_recently_dead_members_but_not_to_left_ones() {
    let config = || Config { gossip_to_the_dead: Duration::from_secs(30), gossip_nodes: 9, ..config() };
    let recipients = |prepare: &dyn Fn(&mut Rig)| {
        let mut rig = Rig::among(3, config());
        prepare(&mut rig);
        rig.quiet();
        rig.receive(&NodeClaim::of(3, 50).message());
        rig.receive(&NodeClaim::of(3, 51).message());
        rig.millis(200);
        let mut to: Vec<u8> = rig.sent.iter().map(|(to, _)| to.host.as_bytes()[3]).collect();
        to.sort();
        to.dedup();
        to
    };
    assert_eq!(recipients(&|_| {}), [2, 3]);
    assert_eq!(recipients(&|rig| rig.receive(&suspect("n2", 1, "x"))), [2, 3]);
    assert_eq!(recipients(&|rig| rig.receive(&dead("n2", 1, "x"))), [2, 3]);
    assert_eq!(
        recipients(&|rig| rig.receive(&dead("n2", 1, "n2"))),
        [3],
        "a member that left gets no gossip"
    );
    let long_dead = |rig: &mut Rig| {
        rig.receive(&dead("n2", 1, "x"));
        rig.pass(Duration::from_secs(31));
    };
    assert_eq!(recipients(&long_dead), [3]);
}

/// Returns the members that received gossip within 5 seconds, once for each datagram. Panics if the queue is
/// not empty then.
fn recipients_of_gossip(rig: &mut Rig) -> Vec<u8> {
    rig.sent.clear();
    rig.pass(Duration::from_secs(5));
    assert_eq!(rig.gossip.queued(), 0);
    let mut to: Vec<u8> = rig.sent.iter().map(|(to, _)| to.host.as_bytes()[3]).collect();
    to.sort();
    to
}

#[test]
fn gossip_is_not_sent_back_to_its_sender() {
    let config = || Config { gossip_nodes: 9, ..config() };
    for seed in 0..20 {
        let among = |n| Rig::among(n, Config { retransmit_mult: 2 + seed % 2, ..config() });
        let times = 2 + seed as usize % 2;
        let mut rig = among(4);
        rig.receive_from(&address(2), &NodeClaim::of(2, 2).message());
        let to = recipients_of_gossip(&mut rig);
        assert!(to.len() == times && [3, 4].iter().all(|other| to.contains(other)), "{to:?}");
        // The sender is not a member.
        rig.receive(&NodeClaim::of(2, 3).message());
        assert_eq!(recipients_of_gossip(&mut rig).len(), times);
        // The local node sends a refutation, to each member of its small cluster.
        rig.receive_from(&address(2), &suspect("me", 9, "n2"));
        assert_eq!(recipients_of_gossip(&mut rig), [2, 3, 4]);
        // Without another member the message is finished at once.
        let mut rig = among(2);
        rig.receive_from(&address(2), &NodeClaim::of(2, 2).message());
        assert!(recipients_of_gossip(&mut rig).is_empty());
        // The only other member is dead.
        let mut rig = among(3);
        rig.receive(&dead("n3", 1, "x"));
        rig.quiet();
        rig.receive_from(&address(2), &NodeClaim::of(2, 2).message());
        assert!(!recipients_of_gossip(&mut rig).contains(&2));
    }
}

/// The source address of a datagram is easily forged. The accused member must receive the accusation to
/// refute it, even if it seems to be the sender.
#[test]
fn accusation_is_sent_to_accused_member_even_if_it_is_the_sender() {
    let config = Config { gossip_nodes: 9, gossip_to_the_dead: Duration::from_secs(30), ..config() };
    for accusation in [suspect("n2", 1, "n3"), dead("n2", 1, "n3")] {
        let mut rig = Rig::among(4, Config { probe_interval: Duration::from_secs(3600), ..config.clone() });
        rig.receive_from(&address(2), &accusation);
        rig.sent.clear();
        rig.pass(Duration::from_secs(5));
        assert!(rig.sent.iter().any(|(to, _)| to.host.as_bytes()[3] == 2));
    }
}

#[test]
fn member_received_by_push_pull_is_not_gossiped_back_to_peer() {
    let mut rig = Rig::among(3, Config { gossip_nodes: 9, ..config() });
    let peers = vec![rig.unnamed_peer(2)];
    rig.command(|id| Command::Join { id, peers });
    let (stream, _) = rig.dialled()[0];
    rig.stream(stream, StreamEvent::Connected);
    rig.stream(stream, StreamEvent::Data(&push_pull(true, &[NodeClaim::of(4, 1)], b"")));
    assert!(rig.has_member("n4"));
    let to = recipients_of_gossip(&mut rig);
    assert!(to.len() == 4 && !to.contains(&2), "{to:?}");
}

#[test]
fn transmissions_to_dead_members_do_not_count() {
    let mut rig = Rig::among(3, Config { gossip_nodes: 9, ..config() });
    rig.receive(&dead("n3", 1, "x"));
    rig.quiet();
    rig.receive(&NodeClaim::of(2, 2).message());
    let to = recipients_of_gossip(&mut rig);
    let to_2 = to.iter().filter(|to| **to == 2).count();
    assert!(to_2 == 4 && to.contains(&3), "{to:?}");
    // They count if no other member is left, so that the message is finished.
    rig.receive(&dead("n2", 2, "n2"));
    assert_eq!(recipients_of_gossip(&mut rig), [3, 3, 3, 3]);
}

#[test]
fn node_does_not_wake_for_gossip_without_recipients() {
    let mut rig = Rig::among(2, config());
    rig.receive(&dead("n2", 1, "n2"));
    assert!(rig.gossip.queued() > 0);
    assert_eq!(rig.due(), None);
    rig.receive(&NodeClaim::of(3, 1).message());
    assert!(rig.due().is_some());
}

/// Nodes join and leave while the local node has no other member.
#[test]
fn messages_about_forgotten_members_are_dropped() {
    let mut rig = Rig::with(Config { probe_interval: Duration::from_secs(1), ..config() });
    rig.quiet();
    for i in 2..200 {
        rig.receive(&NodeClaim::of(i, 1).message());
        rig.receive(&dead(&format!("n{i}"), 1, &format!("n{i}")));
        rig.millis(1000);
        assert!(rig.gossip.queued() <= rig.gossip.members().known());
    }
    rig.pass(Duration::from_secs(60));
    assert_eq!((rig.gossip.members().known(), rig.gossip.queued(), rig.due()), (1, 0, None));
}

/// The messages were sent along with direct messages.
#[test]
fn gossip_round_is_cancelled_if_queue_is_empty() {
    let mut rig = Rig::among(2, config());
    rig.receive(&NodeClaim::of(2, 2).message());
    assert!(rig.due().is_some());
    rig.quiet();
    assert_eq!(rig.due(), None);
    // With all other members gone and forgotten, no probe or push/pull is due.
    let config = Config { gossip_to_the_dead: Duration::ZERO, ..Config::lan("me".into(), address(1)) };
    let mut rig = Rig::with(config);
    rig.receive(&NodeClaim::of(2, 1).message());
    rig.receive(&dead("n2", 1, "n2"));
    rig.pass(Duration::from_secs(10));
    assert_eq!((rig.gossip.members().known(), rig.due()), (1, None));
}

/// A member too large for a gossip datagram is spread by push/pulls only. Queued messages about it would keep
/// the node awake.
#[test]
fn messages_too_large_for_gossip_are_not_queued() {
    let mut rig = Rig::among(2, config());
    let mut large = NodeClaim::of(3, 1).meta(&[b'm'; 3000]);
    rig.request(&push_pull(false, &[large.clone()], b""));
    rig.millis(100);
    assert!(rig.has_member("n3"));
    assert_eq!((rig.gossip.queued(), rig.due()), (0, None));
    let named = NodeClaim { name: vec![b'x'; 5000], ..NodeClaim::of(4, 1) };
    rig.request(&push_pull(false, std::slice::from_ref(&named), b""));
    assert_eq!(rig.gossip.members().known(), 4);
    // An older message that does fit is dropped.
    large.meta = vec![];
    large.incarnation = 2;
    rig.receive(&large.message());
    assert_eq!(rig.gossip.queued(), 1);
    large.meta = vec![b'm'; 3000];
    large.incarnation = 3;
    rig.request(&push_pull(false, &[large], b""));
    assert_eq!((rig.gossip.queued(), rig.gossip.stats().oversized >= 3), (0, true));
}

/// Encryption leaves less room in a datagram.
#[test]
fn queued_messages_that_do_not_fit_after_first_key_are_dropped() {
    let mut rig = Rig::among(2, config());
    let overhead = NodeClaim::of(3, 1).meta(&[b'm'; 500]).message().len() - 500;
    let nodes =
        [(3, 1380 - overhead), (4, 1000)].map(|(id, len)| NodeClaim::of(id, 1).meta(&vec![b'm'; len]));
    rig.request(&push_pull(false, &nodes, b""));
    assert_eq!(rig.gossip.queued(), 2);
    let before = rig.gossip.stats().oversized;
    for byte in [1, 2] {
        rig.command(|id| Command::Keyring { id, change: KeyChange::Install(key(byte)) });
        assert_eq!((rig.gossip.queued(), rig.gossip.stats().oversized - before), (1, 1));
    }
}

/// Such a member cannot be probed, as a ping contains its name. It would be suspected.
#[test]
fn members_too_large_for_any_datagram_are_rejected() {
    let config = Config { probe_interval: Duration::from_secs(1), ..config() };
    let mut rig = Rig::with(config);
    for len in [16 << 10, (16 << 10) + 1, 70_000, 1 << 20] {
        for life in [
            NodeClaim { name: vec![b'n'; len], ..NodeClaim::of(2, 1) },
            NodeClaim::of(3, 1).meta(&vec![b'm'; len]),
            NodeClaim::of(4, 1).at(Address::new(&vec![9; len], 1)),
        ] {
            rig.request(&push_pull(true, &[life], b""));
        }
    }
    assert_eq!(rig.gossip.members().known(), 3, "the smallest name and meta data, and this node");
    let long = "f".repeat(1 << 17);
    rig.receive(&suspect("n3", 1, &long));
    assert_eq!(rig.state("n3"), State::Alive);
    rig.pass(Duration::from_secs(60));
    assert!(rig.raw.iter().all(|t| t.bytes.len() <= 65_507));
}

/// The size includes label, encryption and checksum.
#[test]
fn gossip_datagrams_are_filled_to_the_size_of_a_tunnel() {
    for (keys, label, checksums) in
        [(0, 0, true), (1, 0, true), (1, 20, true), (0, 200, false), (1, 0, false)]
    {
        let keys: Vec<Key> = (0..keys).map(key).collect();
        let label = vec![b'l'; label];
        let mut rig = Rig::with(Config { keys: keys.clone(), label: label.clone(), ..config() });
        let versions = [1, if checksums { 5 } else { 4 }, 2, 0, 0, 0];
        let receive = |rig: &mut Rig, m: &[u8]| rig.receive(&seal(m, &label, keys.first(), false, false));
        receive(&mut rig, &NodeClaim::of(2, 1).versions(&versions).message());
        for i in 3..200 {
            receive(&mut rig, &NodeClaim::of(i, 1).meta(&vec![0; i]).versions(&versions).message());
            rig.above.layer().broadcasts.push_back(vec![i as u8; i % 50]);
        }
        rig.forget();
        rig.pass(Duration::from_secs(3));
        receive(&mut rig, &ping(1, "", None));
        let sizes: Vec<usize> = rig.raw.iter().map(|t| t.bytes.len()).collect();
        let largest = *sizes.iter().max().unwrap();
        assert!(largest <= 1232, "{largest}");
        // The datagrams are full, as far as whole messages allow.
        assert!(largest >= 1192, "{largest}");
    }
}

/// These are more messages than one compound message can hold.
#[test]
fn thousand_delegate_broadcasts_are_delivered() {
    let config = Config { packet_size: 9000, ..config() };
    let mut rig = Rig::among(2, config.clone());
    for i in 0..1000_u16 {
        rig.above.layer().broadcasts.push_back(i.to_be_bytes().to_vec());
    }
    rig.gossip.wake(rig.now, &mut rig.above.clone());
    let mut other = Rig::with(Config { name: "n2".into(), advertise: address(2), ..config });
    other.quiet();
    rig.feed(serfdom_proto::swim::Input::Timeout);
    rig.millis(1000);
    for t in std::mem::take(&mut rig.raw) {
        let parts = t.bytes[6];
        assert!(t.bytes.len() <= 9000 && parts <= 127, "old peers cannot count further: {parts}");
        other.receive(&t.bytes);
    }
    let mut got: Vec<Vec<u8>> = other
        .above
        .notifications()
        .into_iter()
        .filter_map(|t| if let Notified::Message(m) = t { Some(m) } else { None })
        .collect();
    got.sort();
    let want: Vec<Vec<u8>> = (0..1000_u16).map(|i| i.to_be_bytes().to_vec()).collect();
    assert_eq!(got, want);
    assert_eq!(rig.due(), None, "no message is left");
}

/// Both come after the direct message, which is an ack here.
#[test]
fn membership_messages_come_before_delegate_broadcasts() {
    let mut rig = Rig::among(2, config());
    rig.above.layer().broadcasts.push_back(b"event".to_vec());
    rig.receive(&NodeClaim::of(3, 1).message());
    rig.receive_from(&address(2), &ping(1, "", Some((&address(2), "n2"))));
    let decoded = &rig.sent.last().unwrap().1;
    assert!(
        matches!(decoded[..], [Decoded::Ack { .. }, Decoded::Alive { .. }, Decoded::User(_)]),
        "{decoded:?}"
    );
}

/// Senders put the newest message first.
#[test]
fn user_messages_are_delivered_in_reverse_order() {
    let mut rig = Rig::new();
    rig.quiet();
    rig.receive(&compound(&[user(b"a"), user(b""), user(b"c")]));
    let want = [b"c".to_vec(), vec![], b"a".to_vec()].map(Notified::Message);
    assert_eq!(rig.above.notifications(), want);
}

#[test]
fn packets_are_compressed_only_if_that_saves_bytes() {
    let mut rig = Rig::among(2, Config { compression: true, ..config() });
    let send = |bytes: Vec<u8>| {
        let to = serfdom_proto::swim::Peer { addr: unknown_peer(), name: None };
        move |_| Command::Send { to, bytes }
    };
    rig.command(send(vec![b'a'; 500]));
    rig.command(send(b"short".to_vec()));
    assert!(rig.raw[0].bytes[0] == 9 && rig.raw[0].bytes.len() < 100);
    assert_eq!(rig.raw[1].bytes, b"\x08short");
    assert_eq!(rig.sent[0].1, [Decoded::User(vec![b'a'; 500])]);
}
