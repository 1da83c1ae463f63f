//! Join and leave intents.

use core::time::Duration;

use super::Bench;
use crate::serf::members::intents::IntentKind;
use crate::serf::{MemberEventKind, Status};

fn buffered(bench: &Bench, name: &str) -> Option<(IntentKind, u64)> {
    bench.node.layer().members().buffered_intent(name.as_bytes()).map(|intent| (intent.kind, intent.ltime))
}

/// A node with the member `foo`, whose latest intent has time 12. The clock is at 13.
fn foo_at_12() -> Bench {
    let mut bench = Bench::new();
    bench.alive("foo");
    assert!(bench.join("foo", 12));
    bench.member_events();
    bench
}

#[test]
fn join_sets_status_time_and_leave_advances_clock() {
    let mut bench = Bench::new();
    bench.alive("foo");
    assert!(bench.join("foo", 1));
    assert_eq!((bench.status_time("foo"), bench.member_time()), (1, 2));
    assert!(bench.leave("foo", 2));
    assert_eq!(bench.member_time(), 3);
}

#[test]
fn early_join_sets_status_time_of_new_member() {
    let mut bench = Bench::new();
    assert!(bench.join("foo", 5));
    bench.alive("foo");
    assert_eq!((bench.status("foo"), bench.status_time("foo")), (Status::Alive, 5));
}

#[test]
fn early_leave_makes_new_member_leaving_after_join_event() {
    let mut bench = Bench::new();
    assert!(bench.join("foo", 5));
    assert!(bench.leave("foo", 6));
    bench.member_events();
    bench.alive("foo");
    assert_eq!((bench.status("foo"), bench.status_time("foo")), (Status::Leaving, 6));
    assert_eq!(bench.member_events(), [(MemberEventKind::Join, "foo".into())]);
}

#[test]
fn early_intent_is_buffered_and_rebroadcast_once() {
    let mut bench = Bench::new();
    assert!(bench.leave("foo", 10));
    assert!(!bench.leave("foo", 10));
    assert_eq!(buffered(&bench, "foo"), Some((IntentKind::Leave, 10)));
    assert!(bench.join("bar", 20));
    assert!(!bench.join("bar", 20));
    assert_eq!(buffered(&bench, "bar"), Some((IntentKind::Join, 20)));
    assert_eq!(bench.member_time(), 21);
}

#[test]
fn old_leave_is_ignored() {
    let mut bench = foo_at_12();
    assert!(!bench.leave("foo", 10));
    assert_eq!((bench.status("foo"), bench.status_time("foo")), (Status::Alive, 12));
    assert_eq!(buffered(&bench, "foo"), None);
}

#[test]
fn newer_leave_marks_member_as_leaving_without_event() {
    let mut bench = foo_at_12();
    assert!(bench.leave("foo", 14));
    assert_eq!((bench.status("foo"), bench.status_time("foo")), (Status::Leaving, 14));
    assert_eq!(bench.member_time(), 15);
    assert_eq!(buffered(&bench, "foo"), None);
    assert_eq!(bench.member_events(), []);
}

#[test]
fn old_join_is_ignored() {
    let mut bench = foo_at_12();
    assert!(!bench.join("foo", 10));
    assert!(!bench.join("foo", 12));
    assert_eq!(bench.status_time("foo"), 12);
}

#[test]
fn newer_join_advances_status_time() {
    let mut bench = foo_at_12();
    assert!(bench.join("foo", 14));
    assert_eq!((bench.status_time("foo"), bench.member_time()), (14, 15));
    assert_eq!(buffered(&bench, "foo"), None);
}

#[test]
fn newer_join_makes_leaving_member_alive_without_event() {
    let mut bench = foo_at_12();
    assert!(bench.leave("foo", 13));
    assert!(bench.join("foo", 14));
    assert_eq!((bench.status("foo"), bench.status_time("foo")), (Status::Alive, 14));
    assert_eq!(bench.member_time(), 15);
    assert_eq!(bench.member_events(), []);
}

#[test]
fn join_does_not_revive_failed_or_left_member() {
    let mut bench = foo_at_12();
    bench.dead("foo", "me");
    assert!(bench.join("foo", 14));
    assert_eq!(bench.status("foo"), Status::Failed);
    assert!(bench.leave("foo", 15));
    assert!(bench.join("foo", 16));
    assert_eq!(bench.status("foo"), Status::Left);
}

#[test]
fn leave_of_left_member_is_rebroadcast_once() {
    let mut bench = foo_at_12();
    bench.leave("foo", 13);
    bench.dead("foo", "foo");
    assert_eq!(bench.status("foo"), Status::Left);
    assert!(bench.leave("foo", 14));
    assert!(!bench.leave("foo", 14));
    assert_eq!(bench.status_time("foo"), 14);
}

#[test]
fn leave_about_local_node_is_refuted_with_later_join() {
    let mut bench = Bench::new();
    assert!(!bench.leave("me", 500));
    // The node has already applied its own refutation, which `leave` took from the broadcast queue.
    assert_eq!((bench.status("me"), bench.status_time("me")), (Status::Alive, 501));
    assert_eq!((bench.member_time(), bench.node.stats().refuted), (502, 1));
    assert_eq!(bench.sent, 1);
}

#[test]
fn refutation_is_join_intent_of_local_node() {
    let mut bench = Bench::new();
    bench.datagram(&[&[8][..], &super::leave("me", 500, false)].concat());
    assert_eq!(bench.broadcasts(), [super::join("me", 501)]);
}

#[test]
fn leave_with_time_of_own_join_is_refuted_but_older_one_is_not() {
    let mut bench = Bench::new();
    bench.join("me", 20);
    bench.leave("me", 19);
    assert_eq!(bench.node.stats().refuted, 0);
    bench.leave("me", 20);
    assert_eq!((bench.node.stats().refuted, bench.status_time("me")), (1, 21));
    bench.leave("me", 20);
    assert_eq!(bench.node.stats().refuted, 1);
}

// A later time means that the local node missed a leave about itself. Peers would show it as leaving forever.
#[test]
fn later_own_time_in_full_state_is_refuted_once() {
    let mut bench = Bench::new();
    bench.merge_times(&[("me", 20)]);
    assert_eq!((bench.node.stats().refuted, bench.status_time("me")), (1, 21));
    bench.merge_times(&[("me", 20)]);
    bench.merge_times(&[("me", 21)]);
    assert_eq!((bench.node.stats().refuted, bench.status_time("me")), (1, 21));
}

// At the limit, new intents displace older ones. If they were rebroadcast, displaced intents would count as new
// when they return, and circulate forever.
#[test]
fn intents_above_buffer_limit_are_counted_and_not_rebroadcast() {
    let mut bench = Bench::new();
    let mut n = 0;
    while bench.node.stats().dropped_intents == 0 {
        n += 1;
        assert!(n < 10_000);
        let name = alloc::format!("{n:01300}");
        let passed_on = bench.join(&name, 1);
        assert_eq!(passed_on, bench.node.stats().dropped_intents == 0);
    }
    // Intents about known members are still accepted.
    bench.alive("foo");
    assert!(bench.leave("foo", 3));
}

// A full state contains the time of the latest intent, but not its kind. It may have been a leave.
#[test]
fn leave_with_time_from_push_pull_is_accepted_once() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.alive("bar");
    bench.merge_times(&[("foo", 9), ("later", 9)]);
    assert_eq!(bench.status_time("foo"), 9);
    assert!(bench.leave("foo", 9));
    assert_eq!(bench.status("foo"), Status::Leaving);
    assert!(!bench.leave("foo", 9));
    // The same applies before the member is known.
    assert!(bench.leave("later", 9));
    bench.alive("later");
    assert_eq!(bench.status("later"), Status::Leaving);
    // A join intent is certain, unlike a time from a full state.
    assert!(bench.join("bar", 10));
    bench.merge_times(&[("bar", 10)]);
    assert!(!bench.leave("bar", 10));
    assert_eq!(bench.status("bar"), Status::Alive);
}

// The full state contained the time of the leave, but the member failed before the leave arrived.
#[test]
fn late_leave_changes_failed_member_to_left() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.merge_times(&[("foo", 9)]);
    bench.dead("foo", "me");
    assert_eq!(bench.status("foo"), Status::Failed);
    assert!(bench.leave("foo", 9));
    assert_eq!(bench.status("foo"), Status::Left);
}

#[test]
fn buffered_intents_expire() {
    let mut bench = Bench::new();
    bench.join("foo", 5);
    bench.wait(Duration::from_secs(200));
    bench.join("bar", 6);
    bench.wait(Duration::from_secs(101));
    assert_eq!(buffered(&bench, "foo"), None);
    assert_eq!(buffered(&bench, "bar"), Some((IntentKind::Join, 6)));
    bench.wait(Duration::from_secs(300));
    assert_eq!(buffered(&bench, "bar"), None);
}

#[test]
fn many_leaves_about_local_node_are_refuted_with_one_join() {
    let mut bench = Bench::new();
    bench.broadcasts();
    for ltime in 10..1000 {
        let mut claim = alloc::vec![crate::wire::swim::Kind::User as u8];
        claim.extend_from_slice(&super::leave("me", ltime, false));
        bench.datagram(&claim);
    }
    assert_eq!(bench.node.stats().refuted, 990);
    assert_eq!(bench.broadcasts(), [super::join("me", bench.member_time() - 1)]);
}
