//! Firing user events, and replaying old ones from full states.

use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use crate::swim::{CommandId, Delegate};
use crate::wire::list::List;
use crate::wire::msgpack::Reader;
use crate::wire::serf::{self, MessageKind, PushPull, UserEvents};

use super::{Bench, config, event};
use crate::serf::{Command, Config, Event, EventTooLong, Failure, Outcome, UserEvent};

impl Bench {
    /// Fires a user event. Returns the result of the command, and the delivered user events.
    fn fire(&mut self, name: &str, payload: &[u8]) -> (Outcome, Vec<UserEvent>) {
        self.command(Command::UserEvent {
            id: CommandId(7),
            name: name.into(),
            payload: payload.to_vec(),
            coalesce: true,
        });
        let (mut outcomes, mut reported) = (vec![], vec![]);
        for event in self.events() {
            match event {
                Event::Done { id: CommandId(7), outcome } => outcomes.push(outcome),
                Event::User(event) => reported.push(event),
                _ => {}
            }
        }
        assert_eq!(outcomes.len(), 1);
        (outcomes.remove(0), reported)
    }

    fn delivered_user_events(&mut self) -> Vec<(u64, String)> {
        let user = |event| match event {
            Event::User(event) => Some((event.ltime, event.name.to_string())),
            _ => None,
        };
        self.events().into_iter().filter_map(user).collect()
    }

    fn event_time(&self) -> u64 {
        self.node.gauges().event_time
    }
}

fn too_long(reason: EventTooLong) -> Outcome {
    Outcome::Failed(Failure::EventTooLong(reason))
}

fn with_limit(limit: usize) -> Bench {
    let mut bench = Bench::with(Config { user_event_size_limit: limit, ..config() });
    bench.events();
    bench
}

#[test]
fn own_event_is_delivered_once_and_gossiped() {
    let mut bench = Bench::new();
    let (outcome, reported) = bench.fire("deploy", b"\xff\0");
    assert_eq!(outcome, Outcome::Ok);
    let event = UserEvent { ltime: 1, name: "deploy".into(), payload: (*b"\xff\0").into(), coalesce: true };
    assert_eq!(reported, [event]);
    assert_eq!((bench.event_time(), bench.node.gauges().event_queue), (2, 1));

    let sent = bench.broadcasts();
    assert_eq!(sent.len(), 1);
    let (kind, body) = MessageKind::split(&sent[0]).unwrap();
    assert_eq!(kind, MessageKind::UserEvent);
    let wire = serf::UserEvent::read(&mut Reader::new(body)).unwrap();
    assert_eq!((wire.ltime, wire.name, wire.coalesce), (1, &b"deploy"[..], true));
    // The node ignores its own event when a peer sends it back.
    assert!(!bench.message(&sent[0]));
    assert_eq!(bench.delivered_user_events(), []);
}

#[test]
fn event_without_payload_is_encoded_with_nil() {
    let mut bench = Bench::new();
    bench.fire("", b"");
    assert_eq!(bench.broadcasts(), [b"\x03\x84\xa2CC\xc3\xa5LTime\x01\xa4Name\xa0\xa7Payload\xc0"]);
}

// Only events from other nodes are deduplicated.
#[test]
fn event_fired_repeatedly_is_delivered_each_time() {
    let mut bench = Bench::new();
    let times: Vec<u64> = (0..3).flat_map(|_| bench.fire("a", b"x").1).map(|event| event.ltime).collect();
    assert_eq!((times, bench.broadcasts().len()), (vec![1, 2, 3], 3));
}

#[test]
fn own_event_is_later_than_received_events() {
    let mut bench = Bench::new();
    bench.message(&event(41, "theirs", None));
    bench.events();
    assert_eq!(bench.fire("ours", b"").1[0].ltime, 42);
}

// With a name of 6 bytes, 476 bytes of payload fit up to Lamport time 127. Later times take more bytes.
#[test]
fn encoded_event_is_limited_to_512_bytes() {
    for (ltime, room) in
        [(1, 476), (127, 476), (128, 475), (255, 475), (256, 474), (65535, 474), (65536, 472)]
    {
        let mut bench = Bench::new();
        if ltime > 1 {
            bench.message(&event(ltime - 1, "theirs", None));
            bench.events();
        }
        let (outcome, reported) = bench.fire("deploy", &vec![7; room + 1]);
        assert_eq!((outcome, reported), (too_long(EventTooLong::EncodedConfigured(512)), vec![]), "{ltime}");
        assert_eq!((bench.event_time(), bench.broadcasts()), (ltime, vec![]));
        assert_eq!(bench.fire("deploy", &vec![7; room]).0, Outcome::Ok);
        assert_eq!(bench.broadcasts()[0].len(), 512);
    }
}

#[test]
fn size_limit_is_checked_before_and_after_encoding() {
    for limit in [0, 100, 512, 9216] {
        let mut bench = with_limit(limit);
        let fired = bench.fire("four", &vec![0; (limit + 1).saturating_sub(4)]);
        assert_eq!(fired, (too_long(EventTooLong::Configured(limit)), vec![]));
        let fired = bench.fire("", &vec![0; limit]);
        assert_eq!(fired, (too_long(EventTooLong::EncodedConfigured(limit)), vec![]));
        assert_eq!((bench.event_time(), bench.node.gauges().event_queue), (1, 0));
    }
}

#[test]
fn size_error_texts_match_hashicorp_serf() {
    for (reason, text) in [
        (EventTooLong::Configured(512), "user event exceeds configured limit of 512 bytes before encoding"),
        (
            EventTooLong::EncodedConfigured(100),
            "encoded user event exceeds configured limit of 100 bytes after encoding",
        ),
    ] {
        assert_eq!(Failure::from(reason).to_string(), text);
    }
}

#[test]
fn event_too_long_for_datagram_is_logged_and_spread_by_push_pull() {
    let mut bench = with_limit(9216);
    bench.command(Command::UserEvent {
        id: CommandId(1),
        name: "long".into(),
        payload: vec![7; 3000],
        coalesce: false,
    });
    let events = bench.events();
    let has = |so: &dyn Fn(&Event) -> bool| events.iter().any(so);
    assert!(has(&|event| matches!(event, Event::Done { outcome: Outcome::Ok, .. })));
    assert!(has(&|event| matches!(event, Event::User(event) if event.payload.len() == 3000)));
    assert!(has(&|event| matches!(event, Event::Notice(notice)
        if notice.text.starts_with("user event 'long' of 3034 bytes exceeds the 1390 "))));
    assert_eq!((bench.node.gauges().event_queue, bench.node.stats().dropped_broadcasts), (0, 1));

    let mut state = Vec::new();
    bench.node.layer_mut().local_state(false, &mut state);
    let mut peer = Bench::new();
    peer.merge_bytes(&state, false, false);
    assert_eq!(peer.delivered_user_events(), [(1, "long".into())]);
}

#[test]
fn event_after_shutdown_is_rejected() {
    let mut bench = Bench::new();
    bench.command(Command::Shutdown { id: CommandId(1) });
    bench.events();
    assert_eq!(bench.fire("late", b""), (Outcome::Failed(Failure::Shutdown), vec![]));
}

// A ring that has wrapped around starts with its latest times.
#[test]
fn replayed_events_are_sorted_by_time() {
    let mut peer = Bench::new();
    for ltime in [510, 511, 512, 513, 600] {
        peer.message(&event(ltime, "e", None));
    }
    let mut state = Vec::new();
    peer.node.layer_mut().local_state(false, &mut state);
    let mut bench = Bench::new();
    bench.merge_bytes(&state, true, true);
    let times: Vec<u64> = bench.delivered_user_events().into_iter().map(|(ltime, _)| ltime).collect();
    assert_eq!(times, [510, 511, 512, 513, 600]);
}

#[test]
fn ring_longer_than_own_is_replayed_completely() {
    let mut bench = Bench::with(Config { event_buffer: 20_000, ..config() });
    let events = [serf::Event { name: b"e", payload: None }];
    let slots: Vec<_> =
        (0..10_000).rev().map(|ltime| Some(UserEvents { ltime, events: List::of(&events) })).collect();
    bench.merge(&PushPull { event_ltime: 10_000, events: List::of(&slots), ..PushPull::default() }, false);
    assert_eq!(bench.delivered_user_events().len(), 10_000);
}
