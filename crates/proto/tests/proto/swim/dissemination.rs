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
fn new_node_repeats_push_pull_after_two_gossip_intervals() {
    let mut rig = newcomer();
    let interval = rig.gossip.config().gossip_interval;
    rig.pass(interval);
    assert!(rig.dialled().is_empty());
    // The push/pull is scheduled when the node has gossiped its own join.
    rig.pass(interval + Duration::from_millis(50));
    assert_eq!(rig.dialled().len(), 1);
}

/// Feeds this many alive messages to a member of a cluster of 40. Returns the number of push/pulls in the next
/// two seconds.
fn push_pulls_after_joins(joins: usize) -> usize {
    let mut rig = Rig::among(40, rig_config());
    rig.pass(Duration::from_secs(2));
    rig.forget();
    let messages: Vec<Vec<u8>> = (50..50 + joins).map(|i| NodeClaim::of(i, 1).message()).collect();
    rig.receive_from(&address(2), &compound(&messages));
    rig.pass(Duration::from_secs(2));
    rig.dialled().into_iter().for_each(|(stream, _)| rig.stream(stream, StreamEvent::Connected));
    rig.gossip.stats().states_sent as usize
}

#[test]
fn push_pull_follows_if_cluster_grows_by_more_than_an_eighth() {
    assert_eq!((push_pulls_after_joins(5), push_pulls_after_joins(30)), (0, 1));
}

#[test]
fn push_pull_does_not_wait_for_a_long_queue_and_is_repeated_after_it() {
    let mut rig = Rig::among(40, Config { probe_interval: Duration::ZERO, ..rig_config() });
    rig.pass(Duration::from_secs(2));
    let members: Vec<NodeClaim> = (50..1050).map(|i| NodeClaim::of(i, 1)).collect();
    rig.request(&push_pull(true, &members, b""));
    rig.forget();

    rig.pass(2 * rig.gossip.config().gossip_interval);
    assert_eq!(rig.dialled().len(), 1);

    rig.pass(Duration::from_secs(5));
    assert_eq!(rig.dialled().len(), 2);
}

/// Lets a peer send a state with `added` new members to a node that lists `known`, including itself. Returns the number of
/// datagrams in the next second.
fn datagrams_after_state(known: usize, added: usize) -> usize {
    let config = Config { probe_interval: Duration::ZERO, ..rig_config() };
    let mut rig = Rig::among(known, config);
    rig.pass(Duration::from_secs(2));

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
