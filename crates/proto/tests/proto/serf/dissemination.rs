//! Events and queries reach every node of a cluster once. Nodes that join later receive old events by
//! push/pull.

use std::time::Duration;

use serfdom_proto::serf::Event;
use serfdom_proto::wire::serf::{self, MessageKind, Query, UserEvent};

use crate::serf::cluster::{At, Cluster, draws};

const SECOND: Duration = Duration::from_secs(1);

fn event(ltime: u64, name: &str, payload: &[u8]) -> Vec<u8> {
    let mut bytes = vec![8];
    let event = UserEvent { ltime, name: name.as_bytes(), payload: Some(payload.into()), coalesce: true };
    serf::put(&mut bytes, MessageKind::UserEvent, |w| event.write(w));
    bytes
}

fn reported(c: &Cluster, at: At) -> Vec<(u64, String)> {
    let user = |event: &Event| match event {
        Event::User(event) => Some((event.ltime, event.name.to_string())),
        _ => None,
    };
    c.events(at).iter().filter_map(user).collect()
}

#[test]
fn event_is_delivered_once_on_every_node() {
    let mut c = Cluster::joined_with_frequent_push_pulls(1, 9);
    let mut draws = draws(1);
    for n in 1..=20 {
        c.inject(draws.below(9), event(n, &format!("event-{n}"), b"payload"));
        c.inject(draws.below(9), event(n, &format!("event-{n}"), b"payload"));
    }
    // Gossip can miss a node. Push/pull makes up for that.
    c.run(10 * SECOND);
    for i in 0..9 {
        let mut got = reported(&c, i);
        got.sort();
        assert_eq!(got, (1..=20).map(|n| (n, format!("event-{n}"))).collect::<Vec<_>>(), "node {i}");
        assert_eq!(c.node(i).gauges().event_queue, 0);
    }
    let flag = |event: &Event| matches!(event, Event::User(event) if event.coalesce);
    assert!(c.events(3).iter().any(flag), "gossip brings the flag along");
}

#[test]
fn query_reaches_each_node_at_most_once() {
    let mut c = Cluster::joined(2, 7);
    let query = Query { ltime: 5, id: 77, name: b"load", ..Query::default() };
    let mut bytes = vec![8];
    serf::put(&mut bytes, MessageKind::Query, |w| query.write(w));
    c.inject(3, bytes);
    c.run(5 * SECOND);
    // Gossip can miss a node, and full states contain no queries.
    let received: Vec<u64> = (0..7).map(|i| c.node(i).stats().queries).collect();
    assert!(received.iter().all(|times| *times <= 1) && received.iter().sum::<u64>() >= 6, "{received:?}");
    for (i, times) in received.iter().enumerate() {
        let gauges = c.node(i).gauges();
        assert_eq!((gauges.query_time, gauges.query_queue), (1 + 5 * times, 0));
    }
}

#[test]
fn late_node_receives_old_events_and_forwards_them() {
    let mut c = Cluster::joined(3, 2);
    c.inject(0, event(3, "first", b"1"));
    c.inject(0, event(4, "second", b""));
    c.run(5 * SECOND);
    let late = c.add("late");
    c.join(late, 0);
    assert_eq!(reported(&c, late), [(3, "first".into()), (4, "second".into())]);
    let later = c.add("later");
    c.join(later, late);
    assert_eq!(reported(&c, later), [(3, "first".into()), (4, "second".into())]);
    c.run(5 * SECOND);
    assert_eq!(reported(&c, later).len(), 2);
}

#[test]
fn late_node_can_ignore_old_events() {
    let mut c = Cluster::joined(4, 2);
    c.inject(0, event(3, "old", b"1"));
    c.run(5 * SECOND);
    let late = c.add("late");
    let join = c.join_command(0, true);
    c.command(late, join);
    c.run(60 * SECOND);
    assert_eq!(reported(&c, late), []);
    c.inject(1, event(4, "new", b"1"));
    c.run(5 * SECOND);
    assert_eq!(reported(&c, late), [(4, "new".into())]);
}

// Messages of the local node have priority.
#[test]
fn flood_of_intents_does_not_delay_leave() {
    let mut c = Cluster::joined(5, 3);
    for n in 0..3000 {
        let name = format!("{n:0400}");
        let mut bytes = vec![8];
        let join = serf::Join { ltime: 1, node: name.as_bytes() };
        serf::put(&mut bytes, MessageKind::Join, |w| join.write(w));
        c.inject(0, bytes);
    }
    let began = c.now();
    c.leave(0);
    assert!(c.now().since(began) < 2 * SECOND, "{:?}", c.now().since(began));
    assert!(c.node(0).gauges().intent_queue > 1000);
}

#[test]
fn long_queues_are_logged_and_truncated() {
    let mut c = Cluster::joined(6, 2);
    c.cut(0, 1);
    c.until("it is alone", |c| c.node(0).gauges().failed == 1);
    c.kill(1);
    // A failed member still receives gossip for half a minute. Then no peer is left to receive the events.
    c.run(60 * SECOND);
    for n in 0..5000 {
        c.inject(0, event(n, "flood", &[7; 1000]));
    }
    assert!(c.node(0).gauges().event_queue > 4096);
    c.run(31 * SECOND);
    assert!(c.node(0).gauges().event_queue <= 4096);
    assert!(c.lines(0).iter().any(|line| line.starts_with("Event queue depth: ")));
    assert!(c.node(0).stats().dropped_broadcasts > 0);
}
