//! No Lamport time from a stranger blocks a cluster. Whatever time a message or a full state carries, the
//! next event, query, tag change and leave reach every node.

use std::collections::BTreeSet;
use std::time::Duration;

use serfdom_proto::serf::{Command, Event, Outcome, Query, QueryOutcome, Status};
use serfdom_proto::wire::list::List;
use serfdom_proto::wire::serf::{self, Join, Leave, MessageKind, PushPull, UserEvent, UserEvents};

use crate::serf::cluster::{At, Cluster};

/// A field that carries a Lamport time, and how a stranger sends it.
type Field = (&'static str, fn(&mut Cluster, At, u64));

fn message(kind: MessageKind, body: impl FnOnce(&mut serfdom_proto::wire::msgpack::Writer<'_>)) -> Vec<u8> {
    let mut bytes = vec![8];
    serf::put(&mut bytes, kind, body);
    bytes
}

fn event(ltime: u64, name: &[u8], payload: &[u8]) -> Vec<u8> {
    let event = UserEvent { ltime, name, payload: Some(payload.into()), coalesce: false };
    message(MessageKind::UserEvent, |w| event.write(w))
}

fn query(ltime: u64, flags: u32) -> Vec<u8> {
    let query = serf::Query { ltime, id: 7, flags, name: b"hostile", ..serf::Query::default() };
    message(MessageKind::Query, |w| query.write(w))
}

fn join(ltime: u64, node: &[u8]) -> Vec<u8> {
    message(MessageKind::Join, |w| Join { ltime, node }.write(w))
}

fn leave(ltime: u64, node: &[u8]) -> Vec<u8> {
    message(MessageKind::Leave, |w| Leave { ltime, node, prune: false }.write(w))
}

const FIELDS: [Field; 17] = [
    ("event", |c, at, t| c.inject(at, event(t, b"hostile", b""))),
    ("event that no datagram has room for", |c, at, t| c.inject(at, event(t, b"hostile", &[7; 3000]))),
    ("query", |c, at, t| c.inject(at, query(t, 0))),
    ("query that is not passed on", |c, at, t| c.inject(at, query(t, 2))),
    ("join of the attacked", |c, at, t| c.inject(at, join(t, b"a"))),
    ("join of the member that leaves", |c, at, t| c.inject(at, join(t, b"c"))),
    ("join of an unknown node", |c, at, t| c.inject(at, join(t, b"x"))),
    ("leave of the attacked", |c, at, t| c.inject(at, leave(t, b"a"))),
    ("leave of the member that leaves", |c, at, t| c.inject(at, leave(t, b"c"))),
    ("leave of an unknown node", |c, at, t| c.inject(at, leave(t, b"x"))),
    ("member clock", |c, at, t| c.push_state(at, &PushPull { ltime: t, ..PushPull::default() })),
    ("event clock", |c, at, t| c.push_state(at, &PushPull { event_ltime: t, ..PushPull::default() })),
    ("query clock", |c, at, t| c.push_state(at, &PushPull { query_ltime: t, ..PushPull::default() })),
    ("event in a state", |c, at, t| {
        let events = [serf::Event { name: b"hostile", payload: None }];
        let slots = [Some(UserEvents { ltime: t, events: List::of(&events) })];
        c.push_state(at, &PushPull { events: List::of(&slots), ..PushPull::default() });
    }),
    ("status time of the attacked", |c, at, t| push_status(c, at, b"a", t, false)),
    ("status time of the member that leaves", |c, at, t| push_status(c, at, b"c", t, false)),
    ("status time of one listed as left", |c, at, t| push_status(c, at, b"c", t, true)),
];

fn push_status(c: &mut Cluster, at: At, node: &[u8], ltime: u64, left: bool) {
    let (times, all) = ([(node, ltime)], [node]);
    let left_members = if left { List::of(&all[..]) } else { List::default() };
    c.push_state(at, &PushPull { status_ltimes: List::of(&times), left_members, ..PushPull::default() });
}

/// How many user events with this name a node has delivered.
fn reported(c: &Cluster, at: At, name: &str) -> usize {
    let is_it =
        |event: &&Event| matches!(event, Event::User(event) if event.name.as_bytes() == name.as_bytes());
    c.events(at).iter().filter(is_it).count()
}

/// Checks that events, queries, tag changes and a leave reach all members.
fn assert_cluster_works(c: &mut Cluster, what: &str) {
    for (at, name) in [(1, "from-b"), (0, "from-a"), (2, "from-c")] {
        let done = c.command(at, |id| Command::UserEvent {
            id,
            name: name.into(),
            payload: Vec::new(),
            coalesce: false,
        });
        assert_eq!(done, Outcome::Ok);
        c.until(&format!("{what}: all get the event {name}"), |c| (0..3).all(|to| reported(c, to, name) > 0));
        let id = c.ask(at, Query::new("honest").with_acks().with_timeout(Duration::from_millis(500)));
        c.until(&format!("{what}: the query ends"), |c| c.end(at, id).is_some());
        assert_eq!(c.answers(at, id).0, ["a", "b", "c"], "{what}: acks to {name}");
        assert_ne!(c.end(at, id), Some(QueryOutcome::Closed));
    }
    for at in 0..3 {
        let tags = [("now".to_owned(), "new".to_owned())].into();
        assert_eq!(c.command(at, |id| Command::SetTags { id, tags }), Outcome::Ok);
        let name = c.name(at);
        c.until(&format!("{what}: all see the tags of {name}"), |c| {
            (0..3).all(|to| c.node(to).member(name.as_bytes()).is_some_and(|m| m.tags().contains_key("now")))
        });
    }
    c.until(&format!("{what}: no member is taken for leaving"), |c| {
        (0..3).all(|at| (0..3).all(|of| c.status(at, &c.name(of).to_string()) == Status::Alive))
    });
    c.leave(2);
    c.until(&format!("{what}: c is gone"), |c| {
        (0..2).all(|at| matches!(c.status(at, "c"), Status::Left | Status::Failed))
    });
    assert_eq!((c.status(0, "c"), c.status(1, "c")), (Status::Left, Status::Left), "{what}");
    for at in 0..3 {
        for name in ["from-a", "from-b", "from-c"] {
            assert_eq!(reported(c, at, name), 1, "{what}: {name} at {at}");
        }
    }
}

/// The ends of the range, the limits of this and of older releases, and their neighbours.
fn times() -> BTreeSet<u64> {
    let edges =
        [u64::MAX, u64::MAX - (1 << 32), 1 << 63, (1 << 63) + (1 << 16), (1 << 63) + (1 << 24), 1 << 62];
    edges.iter().flat_map(|edge| [edge - 1, *edge, edge.saturating_add(1)]).collect()
}

#[test]
fn cluster_survives_any_time_in_any_field() {
    let mut failed = Vec::new();
    for (field, send) in FIELDS {
        for time in times() {
            let what = format!("{field} at {time}");
            let story = std::panic::catch_unwind(|| {
                let mut c = Cluster::joined(1, 3);
                send(&mut c, 0, time);
                assert_cluster_works(&mut c, &what);
            });
            if story.is_err() {
                failed.push(what);
            }
        }
    }
    assert!(failed.is_empty(), "{} stories failed:\n{}", failed.len(), failed.join("\n"));
}

/// A limit that depends on received times could be moved step by step.
#[test]
fn cluster_survives_series_of_rising_times() {
    for (field, send) in FIELDS {
        for step in [1_u64 << 16, 1 << 24, 1 << 40, 1 << 60] {
            let mut c = Cluster::joined(2, 3);
            for n in 0..8 {
                send(&mut c, 0, (1_u64 << 63).saturating_add(n * step));
            }
            assert_cluster_works(&mut c, &format!("{field}, eight times in steps of {step}"));
        }
    }
}

/// The attacked node receives times far ahead of those that the other members still send.
#[test]
fn events_arrive_while_stranger_raises_clock() {
    let mut c = Cluster::joined(3, 3);
    for n in 1..=100 {
        for step in 0..10 {
            c.inject(0, event(n * 100_000 + step * 1000, b"hostile", b""));
        }
        let name = format!("honest-{n}");
        let payload = Vec::new();
        c.order(1, |id| Command::UserEvent { id, name: name.as_str().into(), payload, coalesce: false });
        c.run(Duration::from_millis(20));
    }
    c.run(Duration::from_secs(1));
    // Only an event in transit during the first jump can be dropped as old.
    for at in 0..3 {
        let received = (2..=100).filter(|n| reported(&c, at, &format!("honest-{n}")) == 1).count();
        assert_eq!(received, 99, "at {at}");
    }
}
