//! Alive messages: which claims a node accepts, ignores, refutes or reports as a conflict.

use std::time::Duration;

use serfdom_proto::swim::{Address, Config, State};

use crate::swim::net::address;
use crate::swim::rig::{
    Above, Decoded, NodeClaim, Notified, Rig, VERSIONS, dead, push_pull, rig_config, suspect,
};

fn alive(i: usize, inc: u32) -> Decoded {
    let (node, addr) = (format!("n{i}"), address(i));
    Decoded::Alive { inc, node, addr, meta: vec![], versions: VERSIONS.to_vec() }
}

#[test]
fn alive_message_of_unknown_node_adds_member_and_is_forwarded() {
    let mut rig = Rig::new();
    rig.quiet();
    rig.receive(&NodeClaim::of(2, 7).meta(b"m").message());
    let m = rig.member("n2");
    assert_eq!((m.state, m.incarnation, m.since), (State::Alive, 7, Some(rig.now)));
    assert_eq!((&m.addr, &*m.meta, m.versions), (&address(2), &b"m"[..], VERSIONS));
    assert_eq!(rig.above.notifications(), [Notified::Joined("n2".into())]);
    let queued = rig.queued();
    assert!(matches!(&queued[..], [Decoded::Alive { inc: 7, node, .. }] if node == "n2"), "{queued:?}");
}

#[test]
fn suspicion_is_kept_after_alive_message_of_same_incarnation() {
    let mut rig = Rig::among(2, rig_config());
    rig.receive(&suspect("n2", 1, "x"));
    rig.quiet();
    rig.receive(&NodeClaim::of(2, 1).message());
    assert_eq!((rig.state("n2"), rig.gossip.queued()), (State::Suspect, 0));
}

#[test]
fn suspicion_is_refuted_by_higher_incarnation_without_join_event() {
    let mut rig = Rig::among(2, rig_config());
    rig.receive(&suspect("n2", 1, "x"));
    rig.quiet();
    rig.millis(10);
    rig.receive(&NodeClaim::of(2, 2).message());
    let m = rig.member("n2");
    assert_eq!((m.state, m.incarnation, m.since), (State::Alive, 2, Some(rig.now)));
    assert_eq!(rig.above.notifications(), []);
    assert_eq!(rig.queued(), [alive(2, 2)]);
}

#[test]
fn higher_incarnation_of_alive_member_is_forwarded_and_keeps_state_change_time() {
    let mut rig = Rig::among(2, rig_config());
    let since = rig.member("n2").since;
    rig.millis(10);
    rig.receive(&NodeClaim::of(2, 2).message());
    assert_eq!(rig.member("n2").since, since);
    assert_eq!((rig.member("n2").incarnation, rig.above.notifications()), (2, vec![]));
    assert_eq!(rig.queued(), [alive(2, 2)]);
}

#[test]
fn changed_meta_data_is_stored_and_reported() {
    let mut rig = Rig::among(2, rig_config());
    rig.receive(&NodeClaim::of(2, 2).meta(b"new").message());
    assert_eq!(&*rig.member("n2").meta, b"new");
    assert_eq!(rig.above.notifications(), [Notified::Updated("n2".into(), b"new".to_vec())]);
}

#[test]
fn wrong_claim_about_local_node_is_refuted() {
    let config = Config { meta: b"mine".to_vec(), ..rig_config() };
    let mut rig = Rig::among(2, config);
    let wrong = NodeClaim::named("me", address(1), 5);
    for (claim, inc) in [
        (wrong.clone().meta(b"theirs"), 6),
        // The same incarnation with other versions is refuted too.
        (NodeClaim { incarnation: 6, ..wrong.clone() }.meta(b"mine").versions(&[1, 5, 3, 0, 0, 0]), 7),
        // So is an incarnation above the local one, even if everything else matches.
        (NodeClaim { incarnation: 20, ..wrong.clone() }.meta(b"mine"), 21),
    ] {
        rig.quiet();
        let health = rig.gossip.health();
        rig.receive(&claim.message());
        let me = rig.gossip.local();
        assert_eq!((me.state, me.incarnation, &*me.meta), (State::Alive, inc, &b"mine"[..]));
        assert_eq!((rig.gossip.health(), rig.above.notifications()), (health + 1, vec![]));
        let queued = rig.queued();
        assert!(matches!(&queued[..], [Decoded::Alive { inc: i, meta, .. }] if *i == inc && meta == b"mine"));
    }
    // A claim that matches the local state, or that is older, is not refuted.
    rig.quiet();
    for claim in [NodeClaim { incarnation: 21, ..wrong.clone() }.meta(b"mine"), wrong.clone().meta(b"old")] {
        rig.receive(&claim.message());
        assert_eq!((rig.gossip.local().incarnation, rig.gossip.queued()), (21, 0));
    }
}

#[test]
fn other_address_for_alive_member_is_reported_as_conflict() {
    let mut rig = Rig::among(2, rig_config());
    for other in [address(77), Address::new(&[10, 0, 0, 2], 1), Address::new(&mapped(2), 7946)] {
        rig.receive(&NodeClaim::of(2, 9).at(other.clone()).meta(b"m").message());
        let m = rig.member("n2");
        assert_eq!((m.state, m.incarnation, &m.addr, rig.gossip.queued()), (State::Alive, 1, &address(2), 0));
        assert_eq!(
            rig.above.notifications(),
            [Notified::Conflict("n2".into(), address(2), other, b"m".to_vec())]
        );
    }
    assert_eq!(rig.gossip.stats().conflicts, 3);
}

fn mapped(i: u8) -> [u8; 16] {
    [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 10, 0, 0, i]
}

/// A conflict is not refuted: the other node has the same name.
#[test]
fn other_address_for_local_node_is_reported_as_conflict() {
    let mut rig = Rig::among(2, rig_config());
    rig.receive(&NodeClaim::named("me", address(66), 9).message());
    assert_eq!((rig.gossip.local().incarnation, rig.gossip.queued()), (1, 0));
    assert!(matches!(&rig.above.notifications()[..], [Notified::Conflict(..)]));
}

#[test]
fn name_of_dead_member_is_reusable_after_reclaim_time() {
    let config =
        Config { dead_node_reclaim: Duration::from_secs(10), probe_interval: Duration::ZERO, ..rig_config() };
    let mut rig = Rig::among(3, config);
    rig.receive(&dead("n2", 1, "n3"));
    rig.quiet();
    rig.millis(10_000);
    let claim = NodeClaim::of(2, 1).at(address(22)).meta(b"heir").message();
    rig.receive(&claim);
    assert_eq!(rig.state("n2"), State::Dead, "not longer than the reclaim time");
    rig.above.notifications();
    rig.millis(1);
    rig.receive(&claim);
    let m = rig.member("n2");
    assert_eq!((m.state, &m.addr, &*m.meta), (State::Alive, &address(22), &b"heir"[..]));
    assert_eq!(rig.above.notifications(), [Notified::Joined("n2".into())]);
}

/// `dead_node_reclaim` is 0 by default, which disables the reuse of names.
#[test]
fn name_of_dead_member_is_not_reusable_by_default() {
    let config = Config { probe_interval: Duration::ZERO, ..rig_config() };
    let mut rig = Rig::among(3, config);
    rig.receive(&dead("n2", 1, "n3"));
    rig.pass(Duration::from_secs(3600));
    rig.above.notifications();
    rig.receive(&NodeClaim::of(2, 9).at(address(22)).message());
    assert_eq!(rig.state("n2"), State::Dead);
    assert!(matches!(&rig.above.notifications()[..], [Notified::Conflict(..)]));
}

#[test]
fn name_of_left_member_is_reusable_at_once_with_higher_incarnation() {
    let mut rig = Rig::among(2, rig_config());
    rig.receive(&dead("n2", 1, "n2"));
    assert_eq!(rig.state("n2"), State::Left);
    rig.quiet();
    rig.receive(&NodeClaim::of(2, 1).at(address(22)).message());
    assert_eq!((rig.state("n2"), rig.above.notifications()), (State::Left, vec![]), "a claim of the past");
    rig.receive(&NodeClaim::of(2, 2).at(address(22)).message());
    assert_eq!((rig.state("n2"), &rig.member("n2").addr), (State::Alive, &address(22)));
    assert_eq!(rig.above.notifications(), [Notified::Joined("n2".into())]);
}

#[test]
fn claim_with_invalid_versions_is_rejected() {
    let mut rig = Rig::new();
    for versions in [&[0; 6], &[1, 0, 1, 0, 0, 0], &[0, 5, 2, 0, 0, 0], &[5, 1, 2, 0, 0, 0]] {
        rig.receive(&NodeClaim::of(2, 1).versions(versions).message());
        assert!(!rig.has_member("n2"), "{versions:?}");
    }
    assert_eq!(rig.gossip.stats().refused_claims, 4);
}

/// Every release of Serf sends six version numbers, and the check before a merge needs all of them.
#[test]
fn claim_with_fewer_than_six_versions_is_rejected() {
    let mut rig = Rig::new();
    rig.quiet();
    for n in 0..6 {
        rig.receive(&NodeClaim::of(2, 1).versions(&VERSIONS[..n]).message());
        assert!(!rig.has_member("n2"), "{n} versions");
    }
    rig.receive(&NodeClaim::of(2, 1).versions(&[1, 5, 2, 0, 0, 0, 9, 9]).message());
    assert_eq!(rig.queued(), [alive(2, 1)], "of more than six, six are passed on");
}

#[test]
fn claim_of_unknown_node_with_incarnation_0_is_ignored() {
    let mut rig = Rig::new();
    rig.receive(&NodeClaim::of(2, 0).message());
    assert!(!rig.has_member("n2"));
}

#[test]
fn port_0_is_replaced_by_local_port() {
    let mut rig = Rig::with(Config { bind_port: 1234, ..rig_config() });
    rig.receive(&NodeClaim::of(2, 1).at(Address::new(&[10, 0, 0, 2], 0)).message());
    assert_eq!(rig.member("n2").addr.port, 1234);
    rig.request(&push_pull(false, &[NodeClaim::of(3, 1).at(Address::new(&[10, 0, 0, 3], 0))], b""));
    assert_eq!(rig.member("n3").addr.port, 1234);
    assert!(matches!(rig.queued().as_slice(), [.., Decoded::Alive { addr, .. }] if addr.port != 0));
    // In protocol version 1 all members have the same port.
    let mut rig = Rig::with(Config { bind_port: 1234, protocol_version: 1, ..rig_config() });
    rig.receive(&NodeClaim::of(2, 1).message());
    assert_eq!(rig.member("n2").addr.port, 1234);
}

#[test]
fn name_with_invalid_utf8_is_forwarded_unchanged() {
    let mut rig = Rig::new();
    rig.quiet();
    let name = b"\xff\x00\xfe".to_vec();
    rig.receive(&NodeClaim { name: name.clone(), ..NodeClaim::of(2, 1) }.message());
    assert!(rig.gossip.members().get(&name).is_some());
    rig.sent.clear();
    rig.raw.clear();
    rig.queued();
    let sent = &rig.raw.last().unwrap().bytes;
    assert!(sent.windows(3).any(|w| w == name), "passed on verbatim");
}

/// The policy gets each claim before any other check, including old claims and that of the local node.
#[test]
fn claim_rejected_by_policy_is_dropped() {
    let above = Above::default();
    let mut rig = Rig::begin(rig_config(), above.clone());
    assert_eq!(above.layer().alive_checks, 1, "our own at the start");
    rig.receive(&NodeClaim::of(2, 1).message());
    rig.receive(&NodeClaim::of(2, 1).message());
    assert_eq!(above.layer().alive_checks, 3, "old ones too");
    above.layer().refuse_alive = Some("no".into());
    rig.receive(&NodeClaim::of(3, 1).message());
    rig.receive(&NodeClaim::of(2, 2).message());
    assert!(!rig.has_member("n3"));
    assert_eq!(rig.member("n2").incarnation, 1);
}

/// If the policy rejects the local node, the node is not in its own member list.
#[test]
fn local_node_rejected_by_policy_does_not_refute_claims() {
    let above = Above::default();
    above.layer().refuse_alive = Some("nobody".into());
    let mut rig = Rig::begin(rig_config(), above.clone());
    assert_eq!((rig.gossip.members().present(), above.notifications()), (0, vec![]));
    above.layer().refuse_alive = None;
    rig.receive(&NodeClaim::named("me", address(1), 5).message());
    rig.receive(&suspect("me", 5, "x"));
    rig.receive(&dead("me", 5, "x"));
    assert_eq!((rig.gossip.queued(), rig.gossip.health()), (0, 0));
}
