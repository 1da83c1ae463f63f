//! Push/pull: the full state that a node sends, and the one that it merges.

use alloc::vec::Vec;

use crate::swim::Delegate;
use crate::wire::list::List;
use crate::wire::msgpack::Reader;
use crate::wire::serf::{Event, MessageKind, PushPull, UserEvents};

use super::{Bench, event, join, message, query};
use crate::serf::delivery::cutoff::OldEvents;
use crate::serf::lamport::TRUSTED_MAX;
use crate::serf::members::intents::IntentKind;
use crate::serf::message::decode;
use crate::serf::{MemberEventKind, Status};

impl Bench {
    pub(crate) fn merge(&mut self, state: &PushPull<'_>, join: bool) {
        let bytes = message(MessageKind::PushPull, |w| state.write(w));
        self.merge_bytes(&bytes, join, join);
    }

    pub(crate) fn merge_times(&mut self, times: &[(&str, u64)]) {
        let times: Vec<(&[u8], u64)> = times.iter().map(|(name, time)| (name.as_bytes(), *time)).collect();
        self.merge(&PushPull { status_ltimes: List::of(&times), ..PushPull::default() }, false);
    }

    fn merge_left(&mut self, name: &str, time: u64) {
        let times = [(name.as_bytes(), time)];
        let left = [name.as_bytes()];
        let state = PushPull {
            status_ltimes: List::of(&times),
            left_members: List::of(&left),
            ..PushPull::default()
        };
        self.merge(&state, false);
    }

    fn merge_event(&mut self, ltime: u64, name: &str, clock: u64, join: bool) {
        let events = [Event { name: name.as_bytes(), payload: None }];
        let slots = [None, Some(UserEvents { ltime, events: List::of(&events) })];
        self.merge(&PushPull { event_ltime: clock, events: List::of(&slots), ..PushPull::default() }, join);
    }

    fn local_state(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        self.node.layer_mut().local_state(false, &mut out);
        out
    }

    fn user_events(&mut self) -> Vec<(u64, alloc::string::String)> {
        let events = self.events();
        events
            .into_iter()
            .filter_map(|event| match event {
                crate::serf::Event::User(event) => Some((event.ltime, alloc::format!("{}", event.name))),
                _ => None,
            })
            .collect()
    }
}

// The state lists no reaped members. It has an entry for each slot of the ring.
#[test]
fn local_state_contains_clocks_members_and_whole_ring() {
    let mut bench = Bench::new();
    bench.alive("peer");
    bench.leave("peer", 3);
    bench.dead("peer", "peer");
    bench.message(&event(7, "deploy", Some(b"v1")));
    bench.message(&query(9, 1, 0));
    bench.wait(core::time::Duration::from_secs(25 * 3600));

    let bytes = bench.local_state();
    let (kind, body) = MessageKind::split(&bytes).unwrap();
    let state = PushPull::read(&mut Reader::new(body)).unwrap();
    assert_eq!(kind as u8, 2);
    let gauges = bench.node.gauges();
    assert_eq!(
        (state.ltime, state.event_ltime, state.query_ltime),
        (gauges.member_time, gauges.event_time, gauges.query_time)
    );
    assert_eq!((state.event_ltime, state.query_ltime), (8, 10));
    assert_eq!(state.status_ltimes.iter().collect::<Vec<_>>(), [(&b"me"[..], 0)]);
    assert_eq!(state.left_members, List::of(&[]));
    assert_eq!(state.events.len(), 512);
    assert_eq!(state.events.iter().position(|slot| slot.is_some()), Some(7));
}

#[test]
fn local_state_of_fresh_node_has_expected_bytes() {
    let mut gossip =
        crate::swim::Config::lan("n11".into(), crate::swim::Address::new(&[127, 0, 78, 11], 7946));
    gossip.probe_interval = core::time::Duration::ZERO;
    let mut bench = Bench::with(crate::serf::Config::new(gossip));
    let mut want = Vec::from(*b"\x02\x86\xaaEventLTime\x01\xa6Events\xdc\x02\x00");
    want.extend_from_slice(&[0xc0; 512]);
    want.extend_from_slice(
        b"\xa5LTime\x01\xabLeftMembers\x90\xaaQueryLTime\x01\xacStatusLTimes\x81\xa3n11\x00",
    );
    assert_eq!(want.len(), 587);
    assert_eq!(bench.local_state(), want);
}

#[test]
fn events_in_full_state_keep_their_payloads() {
    let mut bench = Bench::new();
    bench.message(&event(1, "none", None));
    bench.message(&event(1, "empty", Some(b"")));
    bench.message(&event(2, "some", Some(b"v1")));
    let bytes = bench.local_state();
    let state = PushPull::read(&mut Reader::new(&bytes[1..])).unwrap();
    let slots: Vec<_> = state.events.iter().collect();
    let at_1: Vec<_> = slots[1].unwrap().events.iter().map(|e| (e.name, e.payload)).collect();
    assert_eq!(at_1, [(&b"none"[..], None), (b"empty", Some((&b""[..]).into()))]);
    let at_2: Vec<_> = slots[2].unwrap().events.iter().map(|e| (e.name, e.payload)).collect();
    assert_eq!(at_2, [(&b"some"[..], Some((&b"v1"[..]).into()))]);

    // A node that merges this state sends the same events.
    let mut other = Bench::new();
    other.merge_bytes(&bytes, false, false);
    let reported = other.local_state();
    let resent = PushPull::read(&mut Reader::new(&reported[1..])).unwrap();
    assert_eq!(resent.events, state.events);
}

#[test]
fn merging_state_adopts_clocks_intents_and_events() {
    let mut bench = Bench::new();
    let times = [(&b"test"[..], 20), (b"foo", 15)];
    let left = [&b"foo"[..]];
    let events = [Event { name: b"test", payload: None }];
    let slots = [None, Some(UserEvents { ltime: 45, events: List::of(&events) })];
    let state = PushPull {
        ltime: 42,
        status_ltimes: List::of(&times),
        left_members: List::of(&left),
        event_ltime: 50,
        events: List::of(&slots),
        query_ltime: 100,
    };
    bench.merge(&state, false);
    let gauges = bench.node.gauges();
    assert_eq!((gauges.member_time, gauges.event_time, gauges.query_time), (42, 50, 100));
    let intent = |name: &[u8]| bench.node.layer().members().buffered_intent(name).map(|i| (i.kind, i.ltime));
    assert_eq!(intent(b"test"), Some((IntentKind::Join, 20)));
    // HashiCorp's Serf adds 1 to the time of the leave. It then ignores a join with that time.
    assert_eq!(intent(b"foo"), Some((IntentKind::Leave, 15)));
    let own_state = bench.local_state();
    let own_state: PushPull<'_> = decode(MessageKind::PushPull, &own_state).unwrap();
    assert_eq!(own_state.events.iter().flatten().map(|slot| slot.ltime).collect::<Vec<_>>(), [45]);
    assert_eq!(bench.user_events(), [(45, "test".into())]);
    // Nothing from a full state is gossiped.
    assert_eq!(bench.broadcasts(), Vec::<Vec<u8>>::new());
}

#[test]
fn left_member_without_time_has_leave_at_time_0() {
    let mut bench = Bench::new();
    bench.merge(&PushPull { left_members: List::of(&[b"foo"]), ..PushPull::default() }, false);
    assert_eq!(
        bench.node.layer().members().buffered_intent(b"foo").map(|i| (i.kind, i.ltime)),
        Some((IntentKind::Leave, 0))
    );
}

#[test]
fn malformed_state_changes_nothing() {
    let mut bench = Bench::new();
    for bytes in [&b""[..], b"\x01\x80", b"\x0b", b"\x02", b"\x02\x86\xa5LTime", b"\xffgarbage"] {
        bench.merge_bytes(bytes, true, true);
    }
    assert_eq!(bench.node.stats().bad_messages, 6);
    let gauges = bench.node.gauges();
    assert_eq!((gauges.member_time, gauges.event_time, gauges.query_time), (1, 1, 1));
}

#[test]
fn member_listed_as_left_is_leaving_until_gone() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.merge_left("foo", 5);
    assert_eq!((bench.status("foo"), bench.status_time("foo")), (Status::Leaving, 5));
    bench.dead("foo", "foo");
    assert_eq!(bench.status("foo"), Status::Left);
}

// A peer may have the join intent of a returning member, but not yet the member itself. It then lists the
// member as left, with the time of the join. If this node assumed a later leave, it would show the member as
// leaving forever: the member never receives that leave, so it cannot refute it.
#[test]
fn rejoined_member_is_not_leaving_because_of_outdated_peer() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.join("foo", 5);
    for reported in [4, 5] {
        bench.merge_left("foo", reported);
        assert_eq!((bench.status("foo"), bench.status_time("foo")), (Status::Alive, 5), "{reported}");
    }
    assert_eq!(bench.member_time(), 6);
    // The same applies if this node has the time from a full state. If it was the time of a leave, the member
    // will soon be gone.
    bench.merge_times(&[("foo", 7)]);
    bench.merge_left("foo", 7);
    assert_eq!(bench.status("foo"), Status::Alive);
    bench.dead("foo", "foo");
    bench.merge_left("foo", 7);
    assert_eq!((bench.status("foo"), bench.status_time("foo")), (Status::Left, 7));
}

// A time that grows with each exchange could overtake the join of a member that is back.
#[test]
fn leave_from_push_pull_keeps_its_time() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.join("foo", 5);
    bench.dead("foo", "me");
    bench.merge_left("foo", 4);
    assert_eq!((bench.status("foo"), bench.status_time("foo")), (Status::Failed, 5));
    bench.merge_left("foo", 5);
    assert_eq!((bench.status("foo"), bench.status_time("foo")), (Status::Left, 5));
}

// The peer may send the time of a join that this node has not received yet.
#[test]
fn join_overrides_leave_of_same_time_from_push_pull() {
    for heard_from_a_peer in [false, true] {
        let mut bench = Bench::new();
        bench.alive("foo");
        bench.merge_left("foo", 5);
        assert_eq!(bench.status("foo"), Status::Leaving);
        if heard_from_a_peer {
            bench.merge_times(&[("foo", 5)]);
        } else {
            assert!(bench.join("foo", 5) && !bench.join("foo", 5));
        }
        assert_eq!(bench.status("foo"), Status::Alive);
        bench.merge_left("foo", 5);
        assert_eq!(bench.status("foo"), Status::Alive);
    }
    // A received leave intent is not overridden.
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.leave("foo", 5);
    bench.merge_times(&[("foo", 5)]);
    assert_eq!(bench.status("foo"), Status::Leaving);
}

// As above, but this node has only the join intent, and not yet the member.
#[test]
fn new_member_is_not_leaving_because_of_outdated_peer() {
    let mut bench = Bench::new();
    bench.join("foo", 5);
    bench.merge_left("foo", 5);
    bench.merge_left("bar", 5);
    bench.join("bar", 6);
    for name in ["foo", "bar"] {
        bench.alive(name);
        assert_eq!(bench.status(name), Status::Alive, "{name}");
    }
}

// A member can rejoin with the very next time after its leave.
#[test]
fn join_right_after_leave_from_push_pull_is_accepted() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.merge_left("foo", 5);
    assert_eq!(bench.status("foo"), Status::Leaving);
    assert!(bench.join("foo", 6));
    assert_eq!(bench.status("foo"), Status::Alive);
}

#[test]
fn failed_member_that_peer_lists_as_left_has_left() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.dead("foo", "me");
    bench.member_events();
    bench.merge_left("foo", 5);
    assert_eq!(bench.status("foo"), Status::Left);
    assert_eq!(bench.member_events(), [(MemberEventKind::Leave, "foo".into())]);
}

#[test]
fn local_node_refutes_being_listed_as_left() {
    let mut bench = Bench::new();
    bench.merge_left("me", 70);
    assert_eq!((bench.status("me"), bench.status_time("me")), (Status::Alive, 71 + 1));
    assert_eq!(bench.broadcasts(), [join("me", 72)]);
}

// If both nodes added 1 to the time, each exchange would advance their clocks.
#[test]
fn exchanges_about_left_member_do_not_advance_its_time() {
    let mut one = Bench::new();
    let mut two = Bench::new();
    for bench in [&mut one, &mut two] {
        bench.alive("gone");
        bench.leave("gone", 3);
        bench.dead("gone", "gone");
    }
    two.leave("gone", 7);
    for _ in 0..10 {
        let (a, b) = (one.local_state(), two.local_state());
        one.merge_bytes(&b, false, false);
        two.merge_bytes(&a, false, false);
    }
    assert_eq!((one.status_time("gone"), two.status_time("gone")), (7, 7));
    assert_eq!((one.member_time(), two.member_time()), (8, 8));
}

#[test]
fn join_with_ignore_old_skips_older_events() {
    let mut bench = Bench::new();
    bench.node.layer_mut().joins_mut().set_running(Some(OldEvents::Ignore));
    bench.merge_event(4, "old", 9, true);
    assert_eq!(bench.user_events(), []);
    bench.node.layer_mut().joins_mut().set_running(None);
    // The limit stays in force after the join.
    bench.merge_event(8, "old", 9, false);
    bench.message(&event(8, "old", None));
    bench.message(&event(9, "new", None));
    assert_eq!(bench.user_events(), [(9, "new".into())]);
}

#[test]
fn ignore_old_applies_to_joins_only() {
    let mut bench = Bench::new();
    bench.node.layer_mut().joins_mut().set_running(Some(OldEvents::Ignore));
    bench.merge_event(4, "old", 9, false);
    assert_eq!(bench.user_events(), [(4, "old".into())]);
}

// A clock at the maximum could not advance any more.
#[test]
fn extreme_times_in_full_state_do_not_block_clocks() {
    for end in [u64::MAX, u64::MAX - 1, TRUSTED_MAX + 1] {
        let mut bench = Bench::new();
        bench.alive("foo");
        for join in [false, true] {
            let clocks = PushPull { ltime: end, event_ltime: end, query_ltime: end, ..PushPull::default() };
            bench.merge(&clocks, join);
            bench.merge_event(end, "last", 9, join);
            bench.merge_times(&[("foo", end)]);
            bench.merge_left("foo", end);
        }
        let time = bench.node.gauges().event_time;
        assert!((TRUSTED_MAX..u64::MAX - (1 << 60)).contains(&time), "{time}");
        assert!(bench.message(&event(time, "next", None)) && bench.message(&event(time + 1, "next", None)));
        assert!(bench.message(&event(100, "from one who knows nothing of it", None)));
        assert_eq!((bench.status("foo"), bench.status_time("foo")), (Status::Alive, TRUSTED_MAX));
    }
}

// Times from `TRUSTED_MAX` on count as equal. Whatever was claimed, a live member is not leaving, and one that
// announces its own death has left.
#[test]
fn at_last_time_gossip_layer_decides_which_members_left() {
    for claimed in [u64::MAX, TRUSTED_MAX] {
        let mut bench = Bench::new();
        bench.alive("foo");
        assert!(bench.leave("foo", claimed) && !bench.leave("foo", u64::MAX));
        assert_eq!(bench.status("foo"), Status::Leaving);
        // A refutation from a member whose clock is behind.
        assert!(bench.join("foo", TRUSTED_MAX + 1) && !bench.join("foo", TRUSTED_MAX + 1));
        assert!(!bench.leave("foo", claimed));
        assert_eq!(bench.status("foo"), Status::Alive);
        bench.dead("foo", "me");
        assert_eq!(bench.status("foo"), Status::Failed);
        assert!(bench.leave("foo", TRUSTED_MAX + 2) && !bench.leave("foo", TRUSTED_MAX + 2));
        assert_eq!(bench.status("foo"), Status::Left);
        bench.alive("foo");
        bench.dead("foo", "foo");
        assert_eq!(bench.status("foo"), Status::Left);
        assert!(bench.prune("foo", TRUSTED_MAX + 3));
        assert_eq!(bench.status("foo"), Status::None);
    }
}

// Only this node received the time, so the member cannot refute it.
#[test]
fn member_that_announces_its_death_has_left_despite_invented_time() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.merge_times(&[("foo", 1 << 50)]);
    assert!(!bench.leave("foo", 7));
    bench.dead("foo", "foo");
    assert_eq!(bench.status("foo"), Status::Left);
}

#[test]
fn leave_about_local_node_at_last_time_is_refuted() {
    let mut bench = Bench::new();
    for time in [u64::MAX, TRUSTED_MAX, u64::MAX] {
        bench.leave("me", time);
        let mut peer = Bench::new();
        peer.alive("them");
        peer.leave("them", time);
        let answer = bench.node.gauges().member_time - 1;
        assert!(answer >= TRUSTED_MAX && peer.join("them", answer), "{answer}");
        assert_eq!(peer.status("them"), Status::Alive);
    }
}
