//! Which messages a node accepts before and after its first push/pull.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::swim::CommandId;
use crate::wire::list::List;
use crate::wire::serf::{self, PushPull, UserEvents};

use super::{Bench, config, event, query};
use crate::serf::delivery::cutoff::OldEvents;
use crate::serf::snapshot::Replay;
use crate::serf::{Command, Config, Event};

/// The configuration of a node that starts for the first time and does not replay old events.
fn fresh(awaits_join: bool) -> Config {
    Config { replay_events: false, awaits_join, ..config() }
}

impl Bench {
    fn delivered(&mut self) -> Vec<String> {
        let taken = |event| match event {
            Event::User(event) => Some(event.name.to_string()),
            Event::Query(query) => Some(alloc::format!("query {}", query.ltime)),
            _ => None,
        };
        self.events().into_iter().filter_map(taken).collect()
    }

    /// Merges the state of a peer whose clocks show 10, with one older event.
    fn first_state(&mut self, join: bool, initiated: bool) {
        self.state_at(10, join, initiated);
    }

    /// Merges the state of a peer. A join that this node initiates belongs to a command.
    fn state_at(&mut self, time: u64, join: bool, initiated: bool) {
        let running = self.node.layer_mut().joins_mut().running();
        if join && initiated {
            self.node.layer_mut().joins_mut().set_running(running.or(Some(OldEvents::Ignore)));
        }
        self.exchange(time, join, initiated);
        self.node.layer_mut().joins_mut().set_running(running);
    }

    fn exchange(&mut self, time: u64, join: bool, initiated: bool) {
        let events = [serf::Event { name: b"old", payload: None }];
        let slots = [Some(UserEvents { ltime: 9, events: List::of(&events) })];
        let state = PushPull {
            event_ltime: time,
            query_ltime: time,
            events: List::of(&slots),
            ..PushPull::default()
        };
        let bytes = super::message(serf::MessageKind::PushPull, |w| state.write(w));
        self.node.layer_mut().context_mut().set_now(self.now);
        self.merge_bytes(&bytes, join, initiated);
    }
}

#[test]
fn new_node_ignores_old_messages_after_any_kind_of_exchange() {
    for (join, initiated) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut bench = Bench::with(fresh(false));
        bench.first_state(join, initiated);
        bench.message(&event(9, "recorded", None));
        bench.message(&query(9, 1, 0));
        assert_eq!(bench.delivered(), [""; 0], "{join} {initiated}");
        bench.message(&event(10, "new", None));
        bench.message(&query(10, 1, 0));
        assert_eq!(bench.delivered(), ["new", "query 10"]);
        // Later states deliver missed events.
        let events = [serf::Event { name: b"missed", payload: None }];
        let slots = [Some(UserEvents { ltime: 12, events: List::of(&events) })];
        bench.merge(&PushPull { event_ltime: 20, events: List::of(&slots), ..PushPull::default() }, false);
        assert_eq!(bench.delivered(), ["missed"]);
    }
}

#[test]
fn new_node_with_replay_accepts_old_events() {
    let mut bench = Bench::with(Config { replay_events: true, ..fresh(true) });
    bench.first_state(true, false);
    assert_eq!(bench.delivered(), ["old"]);
    // The node's own join replays old events, even if a peer has exchanged states before.
    let mut bench = Bench::with(fresh(false));
    bench.first_state(true, false);
    bench.node.layer_mut().joins_mut().set_running(Some(OldEvents::Replay));
    bench.first_state(true, true);
    assert_eq!(bench.delivered(), ["old"]);
}

#[test]
fn node_restored_from_snapshot_accepts_missed_events() {
    for (file, want) in [
        (&b"alive: foo 10.0.0.2:7946\nevent-clock: 5\n"[..], &["old"][..]),
        (b"alive: me 10.0.0.1:7946\nclock: 2\n", &[]),
        (b"alive: foo 10.0.0.2:7946\nevent-clock: 5\nleave\nclock: 7\n", &[]),
        (b"alive: foo 10.0.0.2:7946\nevent-clock: 0\n", &["old"]),
        (b"alive: foo 10.0.0.2:7946\n", &[]),
        (b"", &[]),
    ] {
        let mut replay = Replay::new(false);
        replay.feed(file);
        let mut bench = Bench::with(Config { snapshot: Some(replay.finish()), ..fresh(true) });
        bench.first_state(true, false);
        assert_eq!(bench.delivered(), want, "{}", String::from_utf8_lossy(file));
    }
}

// The node was in the cluster when the event was fired, and missed it.
#[test]
fn node_joined_by_peer_without_state_accepts_missed_events() {
    let mut bench = Bench::with(fresh(false));
    let nothing = crate::swim::Notification::RemoteState { bytes: &[], join: true, initiated: false };
    crate::swim::Delegate::notify(bench.node.layer_mut(), bench.now, nothing);
    bench.first_state(false, true);
    assert_eq!(bench.delivered(), ["old"]);
}

#[test]
fn reconnecting_node_accepts_missed_events() {
    let mut bench = Bench::with(fresh(false));
    bench.merge(&PushPull { event_ltime: 1, query_ltime: 1, ..PushPull::default() }, false);
    // A reconnect exchanges states like a join, but belongs to no command.
    bench.exchange(10, true, true);
    assert_eq!(bench.delivered(), ["old"]);
}

// A stranger can invent the clocks of the first state.
#[test]
fn start_time_from_stranger_is_replaced_by_own_join() {
    let mut bench = Bench::with(fresh(false));
    bench.state_at(1 << 50, true, false);
    bench.first_state(true, true);
    bench.message(&event(9, "recorded", None));
    bench.message(&event(10, "new", None));
    assert_eq!(bench.delivered(), ["new"]);
}

#[test]
fn messages_before_join_are_held_until_it_completes() {
    let mut bench = Bench::with(fresh(true));
    for message in [event(9, "recorded", None), event(10, "new", None), query(9, 1, 0), query(11, 1, 0)] {
        assert!(!bench.message(&message));
    }
    assert_eq!(bench.delivered(), [""; 0]);
    // Events of the local node are not held.
    let (name, payload) = ("ours".into(), Vec::new());
    bench.command(Command::UserEvent { id: CommandId(1), name, payload, coalesce: false });
    assert_eq!(bench.delivered(), ["ours"]);
    bench.first_state(true, true);
    assert_eq!(bench.delivered(), ["new", "query 11"]);
    assert_eq!(bench.broadcasts().len(), 3, "ours, and what is new");
    bench.message(&event(12, "later", None));
    assert_eq!(bench.delivered(), ["later"]);
}

#[test]
fn held_messages_are_bounded_and_oldest_are_dropped() {
    let mut bench = Bench::with(fresh(true));
    for n in 0..3000 {
        bench.message(&event(10 + n, &n.to_string(), Some(&[7; 1000])));
    }
    bench.first_state(true, true);
    let taken = bench.delivered();
    assert!((500..1100).contains(&taken.len()), "{}", taken.len());
    assert_eq!(taken.last().map(String::as_str), Some("2999"));
    assert_eq!(taken.len() as u64 + bench.node.stats().dropped_events, 3000);
    // Messages that were held for more than 5 minutes are dropped.
    let mut bench = Bench::with(fresh(true));
    bench.message(&event(10, "stale", None));
    bench.wait(core::time::Duration::from_secs(301));
    bench.first_state(true, true);
    assert_eq!(bench.delivered(), [""; 0]);
}

#[test]
fn node_that_awaits_no_join_holds_messages_only_right_after_its_start() {
    let mut bench = Bench::with(fresh(false));
    bench.message(&event(9, "perhaps run before the restart", None));
    assert_eq!(bench.delivered(), [""; 0]);

    bench.wait(core::time::Duration::from_secs(2));
    bench.message(&event(10, "now", None));
    assert_eq!(bench.delivered(), ["now"]);
}
