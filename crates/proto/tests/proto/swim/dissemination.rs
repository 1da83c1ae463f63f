//! When changes of members are gossiped, and when an additional push/pull follows.

use std::time::Duration;

use serfdom_proto::swim::{Command, Config, StreamEvent};

use crate::swim::net::address;
use crate::swim::rig::{Decoded, NodeClaim, Rig, compound, push_pull, rig_config};

/// A node that has just joined a cluster of six.
fn newcomer() -> Rig {
    let mut rig = Rig::with(rig_config());
    let peers = vec![rig.unnamed_peer(2)];
    rig.command(|id| Command::Join { id, peers });
    let (stream, _) = rig.dialled()[0];
    rig.stream(stream, StreamEvent::Connected);
    rig.stream(stream, StreamEvent::Written);
    rig.forget();
    let members: Vec<NodeClaim> = (2..8).map(|i| NodeClaim::of(i, 1)).collect();
    rig.stream(stream, StreamEvent::Data(&push_pull(true, &members, b"")));
    assert_eq!(rig.gossip.members().present(), 7);
    rig
}

#[test]
fn new_node_gossips_itself_at_once_and_no_other_member() {
    let mut rig = newcomer();
    rig.millis(1);
    assert!(!rig.sent.is_empty());
    for (_, messages) in &rig.sent {
        assert!(matches!(&messages[..], [Decoded::Alive { node, .. }] if node == "me"), "{messages:?}");
    }
}

#[test]
fn new_node_repeats_push_pull_when_peers_without_digests_have_had_time_to_gossip() {
    let mut rig = newcomer();
    let interval = rig.gossip.config().gossip_interval;
    rig.pass(interval);
    assert!(rig.dialled().is_empty());
    rig.pass(interval);
    assert_eq!(rig.dialled().len(), 1);
}

/// A member of a cluster that has formed a while ago. Its streams have failed.
fn cluster(size: usize, config: Config) -> Rig {
    let mut rig = Rig::among(size, config);
    rig.pass(Duration::from_secs(1));
    rig.dialled().into_iter().for_each(|(stream, _)| rig.stream(stream, StreamEvent::Failed("no".into())));
    rig.pass(Duration::from_secs(1));
    rig.forget();
    rig
}

/// Feeds this many alive messages to a member of a cluster of 40. Returns the number of push/pulls in the next
/// two seconds.
fn push_pulls_after_joins(joins: usize) -> usize {
    let mut rig = cluster(40, rig_config());
    let messages: Vec<Vec<u8>> = (50..50 + joins).map(|i| NodeClaim::of(i, 1).message()).collect();
    rig.receive_from(&address(2), &compound(&messages));
    rig.pass(Duration::from_secs(2));
    rig.dialled().into_iter().for_each(|(stream, _)| rig.stream(stream, StreamEvent::Connected));
    rig.gossip.stats().states_sent as usize
}

#[test]
fn push_pull_with_a_peer_without_digests_follows_three_joins_at_once() {
    assert_eq!([1, 2, 3, 30].map(push_pulls_after_joins), [0, 0, 1, 1]);
}

/// Lets a peer send a state with `added` new members to a node that lists `known`, including itself. Returns the number of
/// datagrams in the next second.
fn datagrams_after_state(known: usize, added: usize) -> usize {
    let config = Config { probe_interval: Duration::ZERO, ..rig_config() };
    let mut rig = cluster(known, config);

    let members: Vec<NodeClaim> = (50..50 + added).map(|i| NodeClaim::of(i, 1)).collect();
    rig.request(&push_pull(true, &members, b""));
    assert_eq!(rig.gossip.members().present(), known + added);

    rig.forget();
    rig.pass(Duration::from_secs(1));
    rig.sent.len()
}

#[test]
fn members_of_a_much_larger_cluster_wait_for_ordinary_rounds() {
    // Five ordinary rounds of three datagrams, and the urgent rounds about the node itself.
    assert!(datagrams_after_state(1, 200) <= 15 + 9);
    assert!(datagrams_after_state(2, 200) <= 15 + 9);
}

#[test]
fn members_of_a_cluster_of_similar_size_are_gossiped_at_once() {
    assert!(datagrams_after_state(40, 200) > 60);
}
