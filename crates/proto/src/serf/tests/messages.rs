//! Which messages a node rebroadcasts, and which it rejects.

use alloc::vec::Vec;

use super::{Bench, event, query};
use crate::serf::Event;

fn reported(bench: &mut Bench) -> Vec<(u64, Vec<u8>)> {
    let events = bench.events();
    events
        .into_iter()
        .filter_map(|event| match event {
            Event::User(event) => Some((event.ltime, event.payload.to_vec())),
            _ => None,
        })
        .collect()
}

#[test]
fn new_event_is_delivered_and_rebroadcast_once() {
    let mut bench = Bench::new();
    let deploy = event(5, "deploy", Some(b"v1"));
    assert!(bench.message(&deploy));
    assert!(!bench.message(&deploy));
    assert_eq!(reported(&mut bench), [(5, b"v1".to_vec())]);
    assert_eq!((bench.node.stats().events, bench.node.gauges().event_time), (1, 6));
}

#[test]
fn events_of_one_time_differ_by_name_and_payload() {
    let mut bench = Bench::new();
    for (name, payload) in [("a", &b"1"[..]), ("a", b"2"), ("b", b"1")] {
        assert!(bench.message(&event(5, name, Some(payload))));
    }
    assert!(!bench.message(&event(5, "a", Some(b"2"))));
    assert_eq!(reported(&mut bench), [(5, b"1".to_vec()), (5, b"2".to_vec()), (5, b"1".to_vec())]);
}

#[test]
fn absent_and_empty_payload_are_equal() {
    let mut bench = Bench::new();
    assert!(bench.message(&event(5, "a", None)));
    assert!(!bench.message(&event(5, "a", Some(b""))));
}

#[test]
fn event_older_than_ring_is_dropped() {
    let mut bench = Bench::new();
    assert!(bench.message(&event(1512, "new", None)));
    assert!(!bench.message(&event(1, "old", None)));
    assert!(bench.message(&event(1100, "just in", None)));
    assert_eq!(reported(&mut bench).len(), 2);
}

// A peer can raise the clock of this node alone. The events of other nodes must still be accepted.
#[test]
fn event_far_behind_clock_is_accepted_once() {
    let mut bench = Bench::new();
    assert!(bench.message(&event(1 << 50, "far", None)));
    for ltime in [1, 1100] {
        assert!(bench.message(&event(ltime, "e", None)));
        assert!(!bench.message(&event(ltime, "e", None)));
    }
    assert_eq!(reported(&mut bench).len(), 3);
}

#[test]
fn event_older_than_forgotten_ones_is_dropped() {
    let mut bench = Bench::with(crate::serf::Config { event_buffer: 2, ..super::config() });
    for ltime in 10..100 {
        assert!(bench.message(&event(ltime, "e", None)));
    }
    bench.notices();
    for ltime in [9, 10, 20] {
        assert!(!bench.message(&event(ltime, "e", None)), "{ltime}");
    }
    assert!(bench.notices()[0].starts_with("received old event of time 9 (current: 100)"));
    assert!(bench.message(&event(99, "another", None)));
}

#[test]
fn events_that_fill_cache_do_not_displace_later_events() {
    let mut bench = Bench::new();
    for n in 0..3000_u64 {
        let payload = alloc::format!("{n:09000}");
        // Ahead of the clock, and too long to be gossiped.
        bench.message(&event(1_000_000 + n, "flood", Some(payload.as_bytes())));
    }
    assert_eq!(reported(&mut bench).len(), 3000);
    for ltime in 1..1000 {
        assert!(
            bench.message(&event(ltime, "honest", None)) && !bench.message(&event(ltime, "honest", None))
        );
    }
    assert_eq!(reported(&mut bench).len(), 999);
}

#[test]
fn event_above_maximum_length_is_rejected() {
    let mut bench = Bench::new();
    for (len, refused) in [(crate::serf::USER_EVENT_MAX - 1, 0), (crate::serf::USER_EVENT_MAX, 1)] {
        bench.message(&event(5, "e", Some(&alloc::vec![7; len])));
        assert_eq!((bench.node.stats().events, bench.node.stats().bad_messages), (1, refused));
    }
}

// Queries of one Lamport time differ by their ID.
#[test]
fn new_query_is_rebroadcast_once() {
    let mut bench = Bench::new();
    assert!(bench.message(&query(5, 1, 0)));
    assert!(bench.message(&query(5, 2, 0)));
    assert!(!bench.message(&query(5, 1, 0)));
    assert!(bench.message(&query(1512, 1, 0)));
    assert!(!bench.message(&query(1, 3, 0)));
    assert_eq!((bench.node.stats().queries, bench.node.gauges().query_time), (3, 1513));
}

// At most 64 names are counted separately.
#[test]
fn new_events_and_queries_are_counted_by_name() {
    let mut bench = Bench::new();
    for (ltime, name) in [(5, "deploy"), (5, "deploy"), (6, "deploy"), (6, "load")] {
        bench.message(&event(ltime, name, None));
    }
    bench.message(&query(5, 1, 0));
    let named = |list: &[(&str, u64)]| list.iter().map(|(name, n)| ((*name).into(), *n)).collect::<Vec<_>>();
    assert_eq!(bench.node.take_event_names(), named(&[("deploy", 2), ("load", 1)]));
    assert_eq!(bench.node.take_query_names().len(), 1);
    assert_eq!(bench.node.take_event_names(), []);
    for n in 0..200 {
        bench.message(&event(7, &alloc::format!("{n}"), None));
    }
    assert_eq!((bench.node.take_event_names().len(), bench.node.stats().events), (64, 203));
}

#[test]
fn query_with_no_broadcast_flag_is_not_rebroadcast() {
    let mut bench = Bench::new();
    assert!(!bench.message(&query(5, 1, 2)));
    assert_eq!(bench.node.stats().queries, 1);
}

#[test]
fn message_is_rebroadcast_byte_for_byte() {
    let mut bench = Bench::new();
    // Unknown fields, newer string types, other integer widths, trailing bytes.
    let strange =
        b"\x03\x84\xa5LTime\xcf\0\0\0\0\0\0\0\x05\xd9\x04Name\xc4\x01a\xa3New\x91\x01\xa2CC\xc3tail";
    assert!(bench.message(strange));
    let strange = b"\x01\x83\xa4Node\xa3foo\xa5LTime\xcd\0\x09\xa3New\xc0";
    assert!(bench.message(strange));
}

#[test]
fn malformed_message_is_counted_and_changes_nothing() {
    let mut bench = Bench::new();
    for (n, bytes) in
        [&b"\x00"[..], b"\x01\x81\xa5LTime\xff", b"\x02\x80", b"\x06\x80", b"\x0a\x80", b"\xff", b"\x03\x81"]
            .into_iter()
            .enumerate()
    {
        assert!(!bench.message(bytes));
        assert_eq!(bench.node.stats().bad_messages, n as u64 + 1, "{bytes:02x?}");
    }
    // These are valid, but have no effect here.
    bench.message(b"\x05\x80");
    bench.datagram(&[8]);
    assert_eq!(bench.node.stats().bad_messages, 7);
    assert_eq!(bench.node.member_count(), 1);
}

#[test]
fn message_too_long_for_datagram_is_not_queued() {
    let mut bench = Bench::new();
    let long = event(5, "long", Some(&[7; 2000]));
    assert!(!bench.message(&long));
    assert_eq!((bench.node.stats().dropped_broadcasts, bench.node.stats().events), (1, 1));
    assert_eq!(bench.node.gauges().event_queue, 0);
}

#[test]
fn longest_message_that_fits_is_sent() {
    let mut bench = Bench::new();
    bench.alive("peer");
    let room = bench.node.layer().context().queues.room();
    let header = event(5, "long", Some(&[7; 1000])).len() - 1000;
    let longest = event(5, "long", Some(&alloc::vec![7; room - header]));
    assert_eq!(longest.len(), room);
    bench.datagram(&[&[8][..], &longest].concat());
    bench.wait(core::time::Duration::from_secs(10));
    assert_eq!(bench.node.gauges().event_queue, 0);
    assert!(bench.node.stats().messages_sent > 0);
}

/// Checksums reduce the room for messages. A message that never fits would stay in the queue forever.
#[cfg(feature = "xxhash")]
#[test]
fn longer_checksum_leaves_less_room() {
    let mut config = super::config();
    let usual = Bench::with(config.clone()).node.layer().context().queues.room();
    config.gossip.checksums = alloc::vec![crate::wire::checksum::Checksum::Xxh3];
    assert_eq!(Bench::with(config).node.layer().context().queues.room(), usual - 5);
}
