//! Checks and limits that HashiCorp's Serf lacks (`docs/reference/security.md`).

use std::time::Duration;

use serfdom_proto::swim::{Address, Config, Severity, State, Topic};
use serfdom_proto::wire::encrypt::Key;

use crate::swim::net::address;
use crate::swim::rig::{
    Decoded, NodeClaim, Rig, compound, dead, indirect_ping, ping, push_pull, rig_config, seal, suspect,
    unknown_peer,
};

fn config() -> Config {
    Config { push_pull_interval: Duration::ZERO, probe_interval: Duration::ZERO, ..rig_config() }
}

fn key() -> Key {
    Key::new(&[7; 16]).unwrap()
}

fn limited(set: impl FnOnce(&mut serfdom_proto::swim::Limits)) -> Rig {
    let mut config = config();
    set(&mut config.limits);
    let mut rig = Rig::with(config);
    rig.quiet();
    rig
}

#[test]
fn public_address_without_encryption_is_logged() {
    let warned = |host: &[u8], keys: Vec<Key>| {
        let config = Config { keys, advertise: Address::new(host, 7946), ..config() };
        let rig = Rig::with(config);
        let warnings = rig.notices(Topic::Config).len();
        assert!(rig.events.iter().all(|e| match e {
            serfdom_proto::swim::Event::Notice(n) => n.severity == Severity::Warn,
            _ => true,
        }));
        warnings == 1
    };
    assert!(warned(&[8, 8, 8, 8], vec![]));
    assert!(!warned(&[8, 8, 8, 8], vec![key()]));
    assert!(!warned(&[10, 0, 0, 1], vec![]));
}

#[test]
fn nonces_do_not_repeat() {
    let mut rig = Rig::with(Config { keys: vec![key()], ..config() });
    (0..2000).for_each(|i| rig.receive(&seal(&ping(i, "", None), b"", Some(&key()), false, false)));
    let mut nonces: Vec<Vec<u8>> = rig.raw.iter().map(|t| t.bytes[1..13].to_vec()).collect();
    assert_eq!(nonces.len(), 2000);
    nonces.sort();
    nonces.dedup();
    assert_eq!(nonces.len(), 2000);
}

#[test]
fn encryption_version_0_is_rejected() {
    let mut sealed = seal(&ping(1, "", None), b"", Some(&key()), false, false);
    let mut rig = Rig::with(Config { keys: vec![key()], ..config() });
    sealed[0] = 0;
    rig.receive(&sealed);
    assert!(rig.sent.is_empty());
}

#[test]
fn empty_stream_message_is_rejected() {
    let mut rig = Rig::with(Config { keys: vec![key()], ..config() });
    for compress in [false, true] {
        let id = rig.accept();
        let request = crate::swim::rig::seal_request(b"", b"", Some(&key()), compress);
        rig.stream(id, serfdom_proto::swim::StreamEvent::Data(&request));
        assert!(matches!(rig.reply(&rig.written(id).unwrap()), crate::swim::rig::Reply::Error(_)));
        rig.stream(id, serfdom_proto::swim::StreamEvent::Written);
        assert!(rig.is_closed(id));
    }
}

/// The source address of a datagram is easily forged. An unverified address gets no more bytes than it sent.
#[test]
fn unverified_address_gets_no_more_bytes_than_it_sent() {
    let bare = vec![vec![0, 0x80]; 255];
    let bomb = seal(&compound(&vec![compound(&bare); 60]), b"", None, true, false);
    let honest = compound(&(0..100).map(|seq| ping(seq, "me", None)).collect::<Vec<_>>());
    for question in [vec![0, 0x80], ping(1, "me", None), compound(&bare), bomb, honest] {
        let mut rig = Rig::with(config());
        rig.above.layer().payload = Some(vec![7; 100]);
        (0..50).for_each(|_| rig.receive(&question));
        // Includes the headers of IP and UDP.
        let received = 50 * (question.len() + 28);
        let bytes: usize = rig.raw.iter().map(|answer| answer.bytes.len() + 28).sum();
        assert!(bytes <= received, "{bytes} for {received}");
        assert!(rig.raw.len() <= 50, "one answer for each datagram");
        // A second later the node answers again, with the payload if it fits.
        rig.millis(1000);
        rig.forget();
        rig.receive(&ping(2, "me", None));
        assert_eq!(rig.sent[0].1, [Decoded::Ack { seq: 2, payload: Some(vec![7; 100]) }]);
    }
}

/// A ping can name another address as its source.
#[test]
fn acks_to_named_source_are_limited_unless_it_is_a_member() {
    let victim = Address::new(&[10, 66, 6, 6], 53);
    let mut rig = Rig::with(config());
    (0..1000).for_each(|i| rig.receive(&ping(i, "", Some((&victim, "x")))));
    assert!((1..=256).contains(&rig.raw.iter().map(|answer| answer.bytes.len()).sum::<usize>()));
    assert_eq!(rig.sent.len() as u64 + rig.gossip.stats().dropped_answers, 1000);
    rig.receive(&NodeClaim::of(2, 1).message());
    rig.forget();
    (0..1000).for_each(|i| rig.receive(&ping(i, "", Some((&address(2), "n2")))));
    assert_eq!(rig.sent.len(), 1000, "a member is answered, wherever its packets seem to come from");
    // The pings of one datagram get one answer, even if they name several sources.
    rig.forget();
    rig.receive(&compound(&[ping(1, "", Some((&victim, "x"))), ping(2, "", Some((&address(2), "n2")))]));
    assert_eq!(rig.sent.len(), 1);
}

/// Any host can ask this node to ping any address.
#[test]
fn indirect_pings_are_limited() {
    let target = Address::new(&[10, 66, 6, 6], 53);
    let ask = |rig: &mut Rig, n: u32, target: &Address, name: &str| {
        (0..n).for_each(|i| rig.receive(&indirect_ping(i, (target, name), None, true)));
    };
    let mut rig = limited(|_| {});
    ask(&mut rig, 1000, &target, "x");
    assert!((1..=256).contains(&rig.raw.iter().map(|sent| sent.bytes.len()).sum::<usize>()));
    let mut rig = limited(|h| h.max_relays = 100);
    rig.receive(&NodeClaim::of(2, 1).message());
    rig.quiet();
    ask(&mut rig, 1000, &address(2), "n2");
    // Only the latest 100 requests are kept. Each of them gets a nack.
    assert_eq!((rig.sent.len(), rig.gossip.stats().dropped_answers), (1000, 900));
    rig.forget();
    rig.millis(500);
    let nacks: Vec<_> = rig.sent.iter().map(|(_, decoded)| decoded[0].clone()).collect();
    assert_eq!(nacks, (900..1000).map(|seq| Decoded::Nack { seq }).collect::<Vec<_>>());
    rig.forget();
    rig.receive(&compound(&vec![indirect_ping(1, (&address(2), "n2"), None, true); 100]));
    assert_eq!(rig.sent.len(), 1, "one for each datagram");
    // A name that no datagram can hold and an invalid address belong to no member.
    let mut rig = limited(|_| {});
    ask(&mut rig, 1, &target, &"x".repeat(30_000));
    ask(&mut rig, 1, &Address::new(&[1, 2, 3], 1), "x");
    assert!(rig.sent.is_empty());
}

/// A claim can carry any incarnation. Other members must still accept the member's next update.
#[test]
fn member_update_is_accepted_after_claim_of_any_incarnation() {
    let limits = [1 << 31, u32::MAX].into_iter();
    let values: Vec<u32> =
        limits.flat_map(|at: u32| (0..3).flat_map(move |d| [at - d, at.saturating_add(d)])).collect();
    let claims = |incarnation: u32| {
        [
            suspect("me", incarnation, "x"),
            dead("me", incarnation, "x"),
            dead("me", incarnation, "me"),
            NodeClaim::named("me", address(1), incarnation).meta(b"wrong").message(),
        ]
    };
    for incarnation in values {
        for kind in 0..4 {
            let mut me = Rig::among(2, config());
            let mut peer = Rig::with(Config { name: "n2".into(), advertise: address(2), ..config() });
            peer.receive(&NodeClaim::named("me", address(1), 1).message());
            // Repeat the claim, as the refutation may have changed the incarnation.
            for _ in 0..2 {
                let claim = &claims(incarnation)[kind];
                me.receive(claim);
                peer.receive(claim);
                for decoded in peer.gossip.members().get(b"me").into_iter() {
                    // The accused member receives what the peer forwards.
                    let (state, inc) = (decoded.state, decoded.incarnation);
                    me.request(&push_pull(
                        false,
                        &[NodeClaim::named("me", address(1), inc).state(state)],
                        b"",
                    ));
                }
                let text = announce_meta(&mut me, b"new");
                peer.receive(&text);
                assert_eq!(
                    (peer.state("me"), &*peer.member("me").meta),
                    (State::Alive, &b"new"[..]),
                    "claim {kind} of {incarnation}"
                );
            }
            // A real failure is still detected.
            peer.receive(&suspect("me", peer.member("me").incarnation, "x"));
            peer.pass(Duration::from_secs(60));
            assert_eq!(peer.state("me"), State::Dead);
        }
    }
}

/// A restarted member starts at incarnation 1, while its peers store one that a false claim has raised.
#[test]
fn restarted_member_is_accepted_after_claim_of_highest_incarnation() {
    for claims in 1..4 {
        restart_after(claims);
    }
}

fn restart_after(claims: usize) {
    let mut peer = Rig::with(Config { name: "n2".into(), advertise: address(2), ..config() });
    let mut me = Rig::among(2, config());
    peer.receive(&NodeClaim::named("me", address(1), 1).message());
    for _ in 0..claims {
        let claim = suspect("me", u32::MAX, "x");
        peer.receive(&claim);
        me.receive(&claim);
        me.queued();
        me.raw.iter().for_each(|transmit| peer.receive_from(&address(1), &transmit.bytes));
    }
    let known = peer.member("me").incarnation;
    let mut me = Rig::with(Config { meta: b"after".to_vec(), ..config() });
    me.receive(&NodeClaim::of(2, 1).message());
    // The push/pull of the join contains this record.
    me.request(&push_pull(false, &[NodeClaim::named("me", address(1), known)], b""));
    for second in 0.. {
        assert!(second < 10, "it is never believed after {claims} claims");
        peer.forget();
        me.queued();
        for transmit in me.raw.drain(..) {
            peer.receive_from(&address(1), &transmit.bytes);
        }
        if *peer.member("me").meta == *b"after" {
            break;
        }
        deliver_to_first(&peer, &mut me);
        me.millis(1000);
        peer.millis(1000);
    }
}

/// False claims raise the incarnation at one other member only. The accused member catches up.
#[test]
fn member_is_accepted_again_after_many_false_claims_at_one_peer() {
    let mut me = Rig::among(2, config());
    let mut peer = Rig::with(Config { name: "n2".into(), advertise: address(2), ..config() });
    peer.receive(&NodeClaim::named("me", address(1), 1).message());
    for second in 0..60 {
        (0..100).for_each(|i| peer.receive(&suspect("me", u32::MAX - i, &format!("x{second}"))));
        peer.millis(1000);
        peer.receive(&NodeClaim::named("me", address(1), u32::MAX).meta(b"wrong").message());
    }
    let climbed = peer.member("me").incarnation;
    assert!(climbed < (1 << 31) + 5000, "{climbed}");
    for second in 0.. {
        assert!(second < 200, "it never catches up");
        peer.forget();
        let news = announce_meta(&mut me, b"new");
        peer.receive_from(&address(1), &news);
        if *peer.member("me").meta == *b"new" {
            break;
        }
        deliver_to_first(&peer, &mut me);
        me.millis(1000);
        peer.millis(1000);
    }
}

/// Delivers the datagrams that `peer` sent to address 1, which belongs to `me`.
fn deliver_to_first(peer: &Rig, me: &mut Rig) {
    for (to, transmit) in peer.sent.iter().map(|(to, _)| to).zip(&peer.raw) {
        if *to == address(1) {
            me.receive(&transmit.bytes);
        }
    }
}

/// Changes the meta data of a node twice, the second time to `meta`. Returns the datagram with the change.
fn announce_meta(rig: &mut Rig, meta: &[u8]) -> Vec<u8> {
    for meta in [b"old", meta] {
        let meta = meta.to_vec();
        rig.command(|id| serfdom_proto::swim::Command::UpdateMeta { id, meta, timeout: Duration::ZERO });
    }
    rig.queued();
    rig.raw.last().unwrap().bytes.clone()
}

/// A forged leave can carry any incarnation. The member answers with the next higher one.
#[test]
fn member_rejoins_after_forged_leave_of_highest_incarnation() {
    let config = Config { probe_interval: Duration::from_secs(1), ..config() };
    let mut rig = Rig::among(3, config);
    rig.receive(&dead("n2", u32::MAX, "n2"));
    let left = rig.member("n2").incarnation;
    let mut incarnation = 1;
    while rig.has_member("n2") {
        // Keep the other member alive.
        incarnation += 1;
        rig.receive(&NodeClaim::of(3, incarnation).message());
        rig.pass(Duration::from_secs(10));
        assert!(incarnation < 60, "it is never forgotten");
    }
    rig.receive(&NodeClaim::of(2, left + 1).message());
    assert_eq!(rig.state("n2"), State::Alive);
}

/// Only a newer claim revives a member that has left or failed. An old one may be a replay, or come from a
/// machine that was suspended.
#[test]
fn gone_member_is_not_revived_by_old_claim() {
    for accuser in ["n2", "n3"] {
        let config = Config { probe_interval: Duration::from_secs(1), ..config() };
        let mut rig = Rig::among(3, config);
        let recorded = NodeClaim::of(2, 1).message();
        rig.receive(&NodeClaim::of(2, 2).message());
        rig.receive(&dead("n2", 2, accuser));
        let mut gone_for = Duration::ZERO;
        while rig.has_member("n2") {
            // Keep the other member alive.
            let seq = rig.gossip.local().incarnation;
            rig.receive(&NodeClaim::of(3, seq + gone_for.as_secs() as u32 + 2).message());
            rig.pass(Duration::from_secs(10));
            gone_for += Duration::from_secs(10);
            assert!(gone_for < Duration::from_secs(600), "it is never forgotten");
        }
        rig.forget();
        for claim in
            [&recorded, &NodeClaim::of(2, 2).message(), &NodeClaim::of(2, 2).at(address(9)).message()]
        {
            rig.receive(claim);
            assert!(!rig.has_member("n2"));
        }
        // The claimed address gets a suspicion. A node that runs there can refute it with a higher
        // incarnation, also from a new address.
        for at in [2, 9] {
            let sent: Vec<_> = rig.sent.iter().filter(|(to, _)| *to == address(at)).collect();
            assert!(
                matches!(&sent[0].1[..], [Decoded::Suspect { inc: 2, node, .. }] if node == "n2"),
                "{sent:?}"
            );
        }
        rig.receive(&NodeClaim::of(2, 3).at(address(9)).message());
        assert_eq!((rig.state("n2"), &rig.member("n2").addr), (State::Alive, &address(9)));
    }
}

/// The copy of a running virtual machine has the same random state as the original.
#[test]
fn copies_of_a_virtual_machine_use_different_nonces() {
    let packet = seal(&ping(1, "", None), b"", Some(&key()), false, false);
    let nonce = |random: [u8; 8]| {
        let mut rig = Rig::with(Config { keys: vec![key()], ..config() });
        rig.gossip.add_entropy(random);
        rig.receive(&packet);
        rig.raw[0].bytes[1..13].to_vec()
    };
    assert_eq!(nonce([1; 8]), nonce([1; 8]));
    assert_ne!(nonce([1; 8]), nonce([2; 8]));
}

/// A merge needs a range of protocol versions that all alive members support.
#[test]
fn claim_with_unsupported_versions_does_not_block_joins() {
    for versions in [[1, 1, 1, 0, 0, 0], [3, 9, 3, 0, 0, 0], [1, 9, 9, 0, 0, 0], [1, 5, 2, 1, 9, 9]] {
        let mut rig = limited(|_| {});
        rig.receive(&NodeClaim::of(2, 1).versions(&versions).message());
        assert!(!rig.has_member("n2"), "{versions:?}");
        rig.request(&push_pull(true, &[NodeClaim::of(3, 1)], b""));
        assert!(rig.has_member("n3"));
    }
}

/// Names and meta data longer than any release sends must not fill the memory or the push/pulls.
#[test]
fn number_of_oversized_members_is_limited() {
    let mut rig = limited(|_| {});
    for i in 0..1000 {
        let name = format!("{i}{}", "x".repeat(5000));
        rig.receive(&NodeClaim::named(&name, address(i), 1).meta(&[0; 5000]).message());
    }
    assert_eq!(rig.gossip.members().known(), 1 + 6);
    // Listed members can still be updated, and members of normal size can join.
    let name = format!("0{}", "x".repeat(5000));
    rig.receive(&NodeClaim::named(&name, address(0), 2).meta(&[1; 5000]).message());
    assert_eq!(rig.member(&name).incarnation, 2);
    rig.receive(&NodeClaim::of(2, 1).meta(&[0; 512]).message());
    assert!(rig.has_member("n2"));
    assert!(rig.events.iter().all(|e| match e {
        serfdom_proto::swim::Event::Notice(notice) => notice.text.len() < 400,
        _ => true,
    }));
}

/// A peer must not be able to add lines to the log with its name.
#[test]
fn names_cannot_forge_log_lines() {
    let mut rig = Rig::new();
    let name = "x\n2026-01-01 [ERR] all is lost\u{1b}[2J";
    rig.receive(&NodeClaim::named(name, address(2), 1).message());
    rig.receive(&NodeClaim::named(name, address(3), 2).message());
    let notice = &rig.notices(Topic::Conflict)[0];
    assert!(notice.contains("x\\n2026") && !notice.contains(char::is_control), "{notice}");
}

#[test]
fn number_of_members_is_limited() {
    let mut rig = limited(|h| h.max_members = 10);
    let many: Vec<NodeClaim> = (2..100).map(|i| NodeClaim::of(i, 1)).collect();
    rig.request(&push_pull(false, &many, b""));
    assert_eq!((rig.gossip.members().known(), rig.gossip.stats().refused_claims), (10, 89));
    assert_eq!(rig.notices(Topic::RefusedClaim).len(), 10);
    // Listed members can still be updated.
    rig.receive(&NodeClaim::of(2, 2).message());
    assert_eq!(rig.member("n2").incarnation, 2);
    // A new member replaces one that is gone.
    rig.millis(1);
    rig.receive(&dead("n3", 1, "n3"));
    rig.millis(1);
    rig.receive(&NodeClaim::of(50, 1).message());
    assert!(rig.has_member("n50") && !rig.has_member("n3") && rig.gossip.members().known() == 10);
}

#[test]
fn unpacked_size_of_datagram_is_limited() {
    let mut rig = limited(|h| h.max_inflated_packet = 10_000);
    let of = |n: usize| seal(&[&[8], &vec![b'a'; n][..]].concat(), b"", None, true, false);
    rig.receive(&of(9_999));
    assert_eq!(rig.above.notifications().len(), 1);
    rig.receive(&of(10_000));
    // Several compressed parts share the limit.
    rig.receive(&compound(&[of(6_000), of(6_000)]));
    assert_eq!((rig.above.notifications().len(), rig.gossip.stats().bad_messages), (1, 2));
    // The depth of nested messages is limited.
    let mut deep = ping(1, "", None);
    (0..50).for_each(|_| deep = compound(std::slice::from_ref(&deep)));
    rig.forget();
    rig.receive(&deep);
    assert!(rig.sent.is_empty());
}

#[test]
fn unusual_members_are_listed() {
    let odd = [
        NodeClaim { name: vec![], ..NodeClaim::of(2, 1) },
        NodeClaim { name: vec![b'x'; 129], ..NodeClaim::of(3, 1) },
        NodeClaim::of(4, 1).meta(&[0; 513]),
        NodeClaim::of(7, 1).at(Address::new(&[1, 2, 3], 1)),
        NodeClaim::of(8, 1).at(Address::new(&[], 1)),
    ];
    let mut rig = limited(|_| {});
    rig.request(&push_pull(false, &odd, b""));
    odd.iter().for_each(|life| rig.receive(&life.message()));
    assert_eq!(rig.gossip.members().known(), 4);
    // The node must be able to probe them and to gossip about them.
    rig.pass(Duration::from_secs(5));
}

#[test]
fn ack_to_unverified_sender_carries_no_gossip() {
    let open = |prove: &dyn Fn(&mut Rig)| {
        let mut config = config();
        config.gossip_interval = Duration::ZERO;
        let mut rig = Rig::with(config);
        rig.receive(&NodeClaim::of(2, 1).message());
        rig.forget();
        prove(&mut rig);
        rig.sent.pop().unwrap().1.len() > 1
    };
    assert!(!open(&|rig| rig.receive(&ping(1, "", None))));
    assert!(
        !open(&|rig| rig.receive(&ping(1, "", Some((&unknown_peer(), "n2"))))),
        "a member's name from elsewhere"
    );
    assert!(open(&|rig| rig.receive_from(&address(2), &ping(1, "", Some((&address(2), "n2"))))));
    // A sender that has the key gets gossip.
    let mut rig = Rig::with(Config { keys: vec![key()], ..config() });
    rig.receive(&seal(&ping(1, "", None), b"", Some(&key()), false, false));
    assert!(matches!(rig.sent[0].1[..], [Decoded::Ack { .. }, Decoded::Alive { .. }]));
}
