//! Event coalescing in a node: its deadlines, the events that bypass it, and shutdown. The tests in
//! `outbox.rs` cover how events are combined.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::{CommandId, Machine, Output, Reason};

use super::{Bench, config};
use crate::serf::{Command, Config, Event, Outcome, Status};

const SECOND: Duration = Duration::from_secs(1);

/// Holds member events for 3 s, or until none arrives for 1 s. User events are held for half of these times.
fn coalescing_config() -> Config {
    Config {
        coalesce_period: 3 * SECOND,
        quiescent_period: SECOND,
        user_coalesce_period: 3 * SECOND / 2,
        user_quiescent_period: SECOND / 2,
        leave_propagate_delay: Duration::ZERO,
        ..config()
    }
}

impl Bench {
    /// Returns the events since the last call as text, without log lines.
    fn event_texts(&mut self) -> Vec<String> {
        let word = |event| match event {
            Event::Member(event) => {
                let names: Vec<String> = event.members.iter().map(|m| format!("{}", m.name)).collect();
                Some(format!("{} {}", event.kind, names.join(" ")))
            }
            Event::User(event) => Some(format!("{event} {}", event.ltime)),
            Event::Done { id: CommandId(id), outcome: Outcome::Ok } => Some(format!("done {id}")),
            Event::Done { outcome, .. } => Some(format!("{outcome:?}")),
            _ => None,
        };
        self.events().into_iter().filter_map(word).collect()
    }

    fn fire_coalesced(&mut self, id: u64, name: &str) {
        let command =
            Command::UserEvent { id: CommandId(id), name: name.into(), payload: vec![], coalesce: true };
        self.command(command);
    }
}

#[test]
fn joins_within_window_are_reported_together() {
    let mut bench = Bench::with(coalescing_config());
    bench.wait(SECOND);
    assert_eq!(bench.event_texts(), ["member-join me"]);
    for name in ["c", "a", "b"] {
        bench.alive(name);
        bench.wait(SECOND / 2);
    }
    assert_eq!(bench.event_texts(), [""; 0]);
    bench.wait(SECOND / 2);
    assert_eq!(bench.event_texts(), ["member-join a b c"]);
}

#[test]
fn node_wakes_only_for_held_events() {
    let mut bench = Bench::with(coalescing_config());
    // The join of the local node is held from the start.
    assert_eq!(bench.event_texts(), [""; 0]);
    let Output::Timeout(due, reason) = bench.node.poll() else { unreachable!() };
    assert_eq!((due, reason), (Some(bench.now + SECOND), Reason::Queue));
    bench.wait(SECOND);
    assert_eq!(bench.event_texts(), ["member-join me"]);
    assert_eq!(bench.next_due(), None);
}

#[test]
fn command_results_and_log_lines_are_not_held() {
    let mut bench = Bench::with(coalescing_config());
    bench.wait(SECOND);
    bench.events();
    bench.alive("a");
    assert_eq!(bench.notices(), ["EventMemberJoin: a 10.0.0.2"]);
    bench.fire_coalesced(1, "deploy");
    bench.fire_coalesced(2, "deploy");
    let id = CommandId(3);
    bench.command(Command::UserEvent { id, name: "now".into(), payload: vec![], coalesce: false });
    assert_eq!(bench.event_texts(), ["done 1", "done 2", "user-event: now 3", "done 3"]);
    bench.wait(SECOND);
    assert_eq!(bench.event_texts(), ["user-event: deploy 2", "member-join a"]);
}

#[test]
fn held_events_are_reported_before_leave_or_shutdown_completes() {
    let mut bench = Bench::with(coalescing_config());
    bench.fire_coalesced(1, "deploy");
    bench.command(Command::Leave { id: CommandId(2) });
    bench.wait(Duration::ZERO);
    assert_eq!(bench.event_texts(), ["done 1", "member-leave me", "user-event: deploy 1", "done 2"]);
    bench.fire_coalesced(3, "late");
    bench.command(Command::Shutdown { id: CommandId(4) });
    assert_eq!(bench.event_texts(), ["done 3", "user-event: late 2", "done 4"]);
    assert_eq!(bench.next_due(), None);
}

#[test]
fn finish_reports_held_events_immediately() {
    let mut bench = Bench::with(coalescing_config());
    bench.node.finish();
    assert_eq!(bench.event_texts(), ["member-join me"]);
    assert_eq!(bench.next_due(), None);
}

// Each member is held once, however often it joins and fails. Reaped members are forgotten.
#[test]
fn held_events_are_bounded_by_member_count() {
    let mut bench = Bench::with(coalescing_config());
    for _ in 0..50 {
        for name in ["a", "b", "c"] {
            bench.alive(name);
            assert!(bench.node.layer().context().outbox.held_members() <= bench.node.member_count());
            bench.dead(name, "x");
            assert!(bench.node.layer().context().outbox.held_members() <= bench.node.member_count());
        }
    }
    bench.wait(SECOND);
    assert_eq!(bench.event_texts(), ["member-join me", "member-failed a b c"]);
    assert_eq!(bench.node.layer().context().outbox.reported_members(), 4);
    for (ltime, name) in [(10, "a"), (11, "b"), (12, "c")] {
        bench.prune(name, ltime);
    }
    bench.wait(SECOND);
    assert_eq!(bench.event_texts(), ["member-reap a b c"]);
    assert_eq!((bench.node.member_count(), bench.node.layer().context().outbox.reported_members()), (1, 1));
}

/// The state of a member. Two alive states can differ in tags or port.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Known {
    Nothing,
    Alive { tag: u8, port: u16 },
    Failed,
    Left,
}

const ALIVE: Known = Known::Alive { tag: 1, port: 7946 };
const OTHER_TAGS: Known = Known::Alive { tag: 2, port: 7946 };
const OTHER_PORT: Known = Known::Alive { tag: 1, port: 7000 };

impl Bench {
    /// Moves member `x` from one state to another by messages from its peers.
    fn change(&mut self, from: Known, to: Known) {
        let time = self.member_time();
        match (from, to) {
            (from, to) if from == to => {}
            (Known::Alive { port, .. }, Known::Alive { port: other, .. }) if port != other => {
                self.change(from, Known::Failed);
                self.change(Known::Failed, to);
            }
            (_, Known::Alive { tag, port }) => {
                self.wait(Duration::from_millis(1));
                self.alive_with("x", &[0xff, 0x81, 0xa1, b't', 0xa1, b'0' + tag], port);
            }
            (Known::Alive { .. }, Known::Failed) => self.dead("x", "me"),
            (Known::Alive { .. }, Known::Left) => {
                self.leave("x", time);
                self.dead("x", "x");
            }
            (Known::Failed, Known::Left) => assert!(self.leave("x", time)),
            (Known::Failed | Known::Left, Known::Nothing) => assert!(self.prune("x", time)),
            (Known::Alive { .. }, Known::Nothing) => {
                self.change(from, Known::Failed);
                self.change(Known::Failed, to);
            }
            (Known::Nothing | Known::Left, _) => {
                self.change(from, ALIVE);
                self.change(ALIVE, to);
            }
            (Known::Failed, Known::Failed) => {}
        }
        let status = match to {
            Known::Nothing => Status::None,
            Known::Alive { .. } => Status::Alive,
            Known::Failed => Status::Failed,
            Known::Left => Status::Left,
        };
        assert_eq!(self.status("x"), status, "{from:?} -> {to:?}");
    }
}

// Rows: the state that was last reported. Columns: the state when the window closes. The state in between
// does not matter.
#[test]
fn events_are_difference_to_last_reported_state() {
    let columns = [ALIVE, OTHER_TAGS, OTHER_PORT, Known::Failed, Known::Left, Known::Nothing];
    let table: [(Known, [&[&str]; 6]); 4] = [
        (Known::Nothing, [&["join"], &["join"], &["join"], &["failed"], &["leave"], &[]]),
        (ALIVE, [&[], &["update"], &["update"], &["failed"], &["leave"], &["leave", "reap"]]),
        (Known::Failed, [&["join"], &["join"], &["join"], &[], &["leave"], &["reap"]]),
        (Known::Left, [&["join"], &["join"], &["join"], &["failed"], &[], &["reap"]]),
    ];
    for (reported, row) in table {
        for (now, kinds) in columns.into_iter().zip(row) {
            for between in columns {
                let mut config = coalescing_config();
                config.gossip.dead_node_reclaim = Duration::from_nanos(1);
                let mut bench = Bench::with(config);
                bench.change(Known::Nothing, ALIVE);
                bench.wait(SECOND);
                bench.change(ALIVE, reported);
                bench.wait(SECOND);
                bench.event_texts();
                bench.change(reported, between);
                bench.change(between, now);
                bench.wait(SECOND);
                let kinds: Vec<String> = kinds.iter().map(|kind| format!("member-{kind} x")).collect();
                assert_eq!(bench.event_texts(), kinds, "{reported:?} -> {between:?} -> {now:?}");
            }
        }
    }
}

#[test]
fn join_followed_by_new_tags_is_one_join_with_new_tags() {
    let mut bench = Bench::with(coalescing_config());
    bench.change(Known::Nothing, ALIVE);
    bench.change(ALIVE, OTHER_TAGS);
    bench.wait(SECOND);
    let tags: Vec<_> = bench
        .events()
        .into_iter()
        .filter_map(|event| match event {
            Event::Member(event) => Some((event.kind, event.members.last()?.tags())),
            _ => None,
        })
        .collect();
    assert_eq!(tags, [(crate::serf::MemberEventKind::Join, [("t".into(), "2".into())].into())]);
}
