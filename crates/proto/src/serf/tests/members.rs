//! Member statuses and events, reaping, pruning and the member list.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::{
    Address, Claim, CommandId, Delegate, Input, Machine, Name, Notification, Peer, Reason, Refusal, Topic,
};

use super::{Bench, config};
use crate::serf::MemberEventKind::{Failed, Join, Leave, Reap, Update};
use crate::serf::members::table::Record;
use crate::serf::{Command, Event, Failure, Member, NodeState, Outcome, Status};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn first_event_is_own_join() {
    let mut bench = Bench::new();
    assert_eq!(bench.member_events(), [(Join, "me".into())]);
    assert_eq!(bench.node.local_member().unwrap().status, Status::Alive);
}

#[test]
fn gone_member_has_failed_unless_it_announced_its_death_itself() {
    for (announced_by, status, event) in [("me", Status::Failed, Failed), ("foo", Status::Left, Leave)] {
        let mut bench = Bench::new();
        bench.alive("foo");
        bench.dead("foo", announced_by);
        assert_eq!(bench.status("foo"), status);
        assert_eq!(bench.member_events()[1..], [(Join, "foo".into()), (event, "foo".into())]);
        bench.leave("foo", 5);
        assert_eq!(bench.status("foo"), Status::Left);
    }
}

#[test]
fn dead_member_with_leave_intent_has_left() {
    for word_of in ["foo", "me"] {
        let mut bench = Bench::new();
        bench.alive("foo");
        bench.leave("foo", 5);
        bench.dead("foo", word_of);
        assert_eq!(bench.status("foo"), Status::Left);
        assert_eq!(bench.member_events()[1..], [(Join, "foo".into()), (Leave, "foo".into())]);
    }
}

#[test]
fn returning_member_is_alive_and_counts_as_flap_within_a_minute() {
    let mut bench = Bench::new();
    for (away, flaps) in [(59, 1), (61, 1), (0, 2)] {
        bench.alive("foo");
        bench.dead("foo", "me");
        bench.wait(away * SECOND);
        bench.alive("foo");
        assert_eq!((bench.status("foo"), bench.node.stats().flaps), (Status::Alive, flaps), "{away}");
    }
    assert_eq!((bench.node.gauges().failed, bench.node.gauges().left), (0, 0));
}

#[test]
fn returning_member_keeps_status_time() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.join("foo", 5);
    bench.dead("foo", "me");
    bench.alive("foo");
    assert_eq!(bench.status_time("foo"), 5);
}

#[test]
fn changed_tags_emit_update() {
    let mut bench = Bench::new();
    bench.alive_with("foo", b"\xff\x81\xa1a\xa1b", 7946);
    bench.member_events();
    bench.alive_with("foo", b"\xff\x81\xa1a\xa1c", 7946);
    assert_eq!(bench.member_events(), [(Update, "foo".into())]);
    let foo = bench.node.member(b"foo").unwrap();
    assert_eq!(foo.tags().into_iter().collect::<Vec<_>>(), [("a".to_string(), "c".to_string())]);
    assert_eq!((foo.versions.protocol_max, foo.versions.delegate_cur), (5, 4));
}

#[test]
fn malformed_tags_are_logged_and_readable_ones_kept() {
    let mut bench = Bench::new();
    bench.alive_with("foo", b"\xff\x82\xa1a\xa1b\xc1", 7946);
    assert_eq!(bench.node.member(b"foo").unwrap().tags()["a"], "b");
    assert_eq!(bench.node.stats().bad_tags, 1);
    assert!(bench.notices().iter().any(|text| text.starts_with("tags of 'foo' are partly unreadable")));
}

#[test]
fn member_log_lines_match_hashicorp_serf() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.alive_with("foo", b"", 7946);
    bench.dead("foo", "me");
    bench.leave("foo", 5);
    bench.prune("foo", 6);
    let lines: Vec<String> = bench.notices().into_iter().filter(|text| text.starts_with("Event")).collect();
    assert_eq!(
        lines,
        [
            "EventMemberJoin: me 10.0.0.1",
            "EventMemberJoin: foo 10.0.0.2",
            "EventMemberUpdate: foo",
            "EventMemberFailed: foo 10.0.0.2",
            "EventMemberLeave (forced): foo 10.0.0.2",
            "EventMemberReap (forced): foo 10.0.0.2",
        ]
    );
}

#[test]
fn thousand_joins_are_all_logged() {
    let mut bench = Bench::new();
    for n in 0..1000 {
        bench.alive(&alloc::format!("node-{n}"));
    }
    assert_eq!(bench.notices().iter().filter(|text| text.starts_with("EventMemberJoin")).count(), 1001);
}

#[test]
fn member_log_lines_are_limited_but_events_are_not() {
    let mut bench = Bench::new();
    bench.events();
    let (mut lines, mut joins) = (Vec::new(), 0);
    for n in 0..10_100 {
        bench.alive(&alloc::format!("node-{n}"));
        for event in bench.events() {
            match event {
                Event::Notice(notice) if notice.text.starts_with("EventMember") => lines.push(notice.text),
                Event::Member(event) => joins += event.members.len(),
                _ => {}
            }
        }
    }
    // The join of the local node was the first line.
    assert_eq!((lines.len(), joins), (9_999, 10_100));
    assert!(lines[9_998].contains("similar lines are suppressed"), "{}", lines[9_998]);
    bench.wait(10 * SECOND);
    bench.events();
    bench.dead("node-0", "me");
    let line = "EventMemberFailed: node-0 10.0.0.2 (101 similar lines suppressed)";
    assert_eq!(bench.notices(), [line, "member 'node-0' has failed: reported by me"]);
}

#[test]
fn long_names_are_truncated_in_log() {
    let name = "n".repeat(300);
    let mut bench = Bench::new();
    bench.alive(&name);
    bench.alive_with(&name, b"\xff\x82\xa1a\xa1b\xc1", 7946);
    bench.alive_with(&name, b"", 7000);
    bench.dead(&name, "me");
    bench.leave(&name, 5);
    bench.prune(&name, 6);
    let events = bench.events();
    let lines: Vec<_> = events
        .iter()
        .filter_map(|event| match event {
            Event::Notice(notice) if notice.topic == Topic::Serf => Some(&notice.text),
            _ => None,
        })
        .collect();
    assert!(lines.len() > 6 && lines.iter().all(|line| line.len() < 256), "{lines:#?}");
}

#[test]
fn name_conflict_is_logged_and_changes_nothing() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.member_events();
    bench.alive_with("foo", b"", 7000);
    let text = "Name conflict for 'foo' both 10.0.0.2:7946 and 10.0.0.2:7000 are claiming";
    assert!(bench.notices().iter().any(|line| line == text));
    bench.alive_with("me", b"", 7946);
    let text = "Node name conflicts with another node at 10.0.0.2:7946. Names must be unique!";
    assert!(bench.notices().iter().any(|line| line.starts_with(text)));
    assert_eq!(bench.node.stats().conflicts, 2);
    assert_eq!(bench.node.member(b"foo").unwrap().addr.port, 7946);
}

#[test]
fn gone_members_are_reaped_after_their_timeout() {
    for left in [false, true] {
        let mut config = config();
        config.reap_interval = SECOND;
        config.reconnect_timeout = 6 * SECOND;
        config.tombstone_timeout = 6 * SECOND;
        // No reconnects during this test.
        config.reconnect_interval = 3600 * SECOND;
        let mut bench = Bench::with(config);
        for (n, name) in ["ten", "five", "zero"].into_iter().enumerate() {
            bench.alive(name);
            if left {
                bench.leave(name, 5 + n as u64);
            }
            bench.dead(name, "me");
            if name != "zero" {
                bench.wait(5 * SECOND);
            }
        }
        assert_eq!(bench.node.member_count(), 3);
        let events = bench.member_events();
        assert_eq!(events.last().unwrap().0, if left { Leave } else { Failed });
        assert_eq!(events.iter().filter(|e| **e == (Reap, "ten".into())).count(), 1);
        bench.wait(5 * SECOND);
        assert_eq!(bench.node.member_count(), 2);
        bench.wait(2 * SECOND);
        assert_eq!(bench.node.member_count(), 1);
        let reaped: Vec<_> = bench.member_events();
        assert_eq!(reaped, [(Reap, "five".into()), (Reap, "zero".into())]);
    }
}

#[test]
fn member_is_reaped_at_its_timeout() {
    let mut config = config();
    config.reap_interval = Duration::from_millis(1);
    config.reconnect_timeout = 6 * SECOND;
    config.reconnect_interval = 3600 * SECOND;
    let mut bench = Bench::with(config);
    bench.alive("foo");
    bench.dead("foo", "me");
    bench.wait(6 * SECOND - Duration::from_nanos(1));
    assert_eq!(bench.status("foo"), Status::Failed);
    bench.wait(Duration::from_nanos(1));
    assert_eq!(bench.status("foo"), Status::None);
}

fn keep_boss(member: &Member, default: Duration) -> Duration {
    match member.status {
        Status::Failed if member.name.as_bytes() == b"boss" => 3600 * SECOND,
        Status::Failed => SECOND,
        _ => default,
    }
}

// The policy can distinguish failed members from left ones by their status.
#[test]
fn reap_policy_decides_how_long_members_are_kept() {
    let mut config = config();
    config.reap_interval = SECOND;
    config.reconnect_interval = 36_000 * SECOND;
    config.policies.reap = Some(Arc::new(keep_boss));
    let mut bench = Bench::with(config);
    for name in ["boss", "foo", "left"] {
        bench.alive(name);
    }
    bench.leave("left", 5);
    for name in ["boss", "foo", "left"] {
        bench.dead(name, "me");
    }
    bench.wait(60 * SECOND);
    assert_eq!(bench.status("foo"), Status::None);
    assert_eq!((bench.status("boss"), bench.status("left")), (Status::Failed, Status::Left));
    bench.wait(3600 * SECOND);
    assert_eq!(bench.status("boss"), Status::None);
}

#[test]
fn tombstone_timeout_starts_at_forced_leave() {
    let mut config = config();
    config.reap_interval = SECOND;
    config.tombstone_timeout = 60 * SECOND;
    config.reconnect_interval = 36_000 * SECOND;
    let mut bench = Bench::with(config);
    bench.alive("foo");
    bench.dead("foo", "me");
    bench.wait(600 * SECOND);
    bench.leave("foo", 5);
    bench.wait(50 * SECOND);
    assert_eq!(bench.status("foo"), Status::Left);
    bench.wait(20 * SECOND);
    assert_eq!(bench.status("foo"), Status::None);
}

#[test]
fn failed_or_left_member_is_pruned_immediately() {
    let mut bench = Bench::new();
    bench.alive("failed");
    bench.alive("left");
    bench.leave("left", 5);
    bench.dead("failed", "me");
    bench.dead("left", "left");
    bench.member_events();
    assert!(bench.prune("failed", 6) && bench.prune("left", 7));
    assert_eq!(
        bench.member_events(),
        [(Leave, "failed".into()), (Reap, "failed".into()), (Reap, "left".into())]
    );
    assert_eq!(bench.node.member_count(), 1);
}

// The node processes other members in the meantime.
#[test]
fn leaving_member_is_pruned_after_it_has_left() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.leave("foo", 5);
    assert!(bench.prune("foo", 6));
    bench.alive("bar");
    assert_eq!((bench.status("foo"), bench.status("bar")), (Status::Leaving, Status::Alive));
    bench.member_events();
    bench.dead("foo", "foo");
    assert_eq!(bench.member_events(), [(Leave, "foo".into()), (Reap, "foo".into())]);
    assert_eq!(bench.status("foo"), Status::None);
}

// A live member that is missing from the list would stay invisible for the rest of its life.
#[test]
fn live_member_is_not_pruned() {
    let mut bench = Bench::new();
    // This member refutes the intent, and stays.
    bench.alive("foo");
    assert!(bench.prune("foo", 5));
    assert!(bench.join("foo", 6));
    // This one neither refutes nor leaves. It stays until it is gone.
    bench.alive("mute");
    assert!(bench.prune("mute", 7));
    bench.wait(60 * SECOND);
    assert_eq!((bench.status("foo"), bench.status("mute")), (Status::Alive, Status::Leaving));
    bench.member_events();
    bench.dead("mute", "me");
    bench.dead("foo", "me");
    assert_eq!(
        bench.member_events(),
        [(Leave, "mute".into()), (Reap, "mute".into()), (Failed, "foo".into())]
    );
}

#[test]
fn returning_pruned_member_is_new() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.dead("foo", "me");
    bench.prune("foo", 5);
    bench.member_events();
    bench.alive("foo");
    assert_eq!(bench.member_events(), [(Join, "foo".into())]);
    assert_eq!(bench.status_time("foo"), 0);
}

#[test]
fn local_node_is_not_pruned() {
    let mut bench = Bench::new();
    bench.command(Command::Leave { id: CommandId(1) });
    bench.wait(SECOND);
    assert_eq!(bench.status("me"), Status::Left);
    bench.prune("me", 50);
    bench.wait(60 * SECOND);
    assert_eq!(bench.node.local_member().unwrap().status, Status::Left);
}

#[test]
fn member_list_is_sorted_and_its_version_follows_changes() {
    let mut bench = Bench::new();
    for name in ["zeta", "alpha"] {
        bench.alive(name);
    }
    let list = bench.node.members();
    assert_eq!(list.iter().map(|m| m.name.to_string()).collect::<Vec<_>>(), ["alpha", "me", "zeta"]);
    let version = bench.node.members_version();
    assert!(bench.join("zeta", 9));
    assert_eq!(bench.node.members_version(), version);
    bench.dead("zeta", "me");
    assert_ne!(bench.node.members_version(), version);
    let after = bench.node.members();
    assert_eq!((list[2].status, after[2].status), (Status::Alive, Status::Failed));
}

#[test]
fn members_are_found_after_others_were_pruned() {
    let mut bench = Bench::new();
    let names: Vec<String> = (0..300).map(|n| alloc::format!("node-{n}")).collect();
    for name in &names {
        bench.alive(name);
    }
    for name in names.iter().step_by(3) {
        bench.dead(name, "me");
    }
    for (n, name) in names.iter().step_by(3).enumerate() {
        bench.prune(name, 5 + n as u64);
    }
    assert_eq!(bench.node.member_count(), 201);
    for (n, name) in names.iter().enumerate() {
        assert_eq!(bench.status(name) == Status::None, n % 3 == 0, "{name}");
    }
}

#[test]
fn member_record_is_small() {
    // Its entry in the map takes a few more bytes. The name and the metadata are shared with the gossip layer.
    assert!(size_of::<Record>() <= 104, "{}", size_of::<Record>());
}

#[test]
fn full_member_table_drops_oldest_dead_member() {
    let mut config = config();
    config.gossip.limits.max_members = 4;
    let mut bench = Bench::with(config);
    bench.alive("first");
    bench.dead("first", "me");
    bench.wait(60 * SECOND);
    bench.alive("second");
    bench.dead("second", "me");
    bench.alive("third");
    bench.member_events();
    // The gossip layer forgets dead members after a while, and then accepts new ones.
    let mut fourth = bench.node.gossip().local().clone();
    Arc::make_mut(&mut fourth.identity).name = "fourth".into();
    bench.node.layer_mut().notify(bench.now, Notification::Joined(&fourth));
    assert_eq!(bench.member_events(), [(Reap, "first".into()), (Join, "fourth".into())]);
}

fn refuse(_: &[Member]) -> Result<(), Refusal> {
    Err(Refusal("merge canceled".into()))
}

// A node without members must still be able to leave.
#[test]
fn merge_policy_that_refuses_all_refuses_local_node() {
    let mut config = config();
    config.policies.merge = Some(Arc::new(refuse));
    let mut bench = Bench::with(config);
    bench.alive("foo");
    assert_eq!(bench.node.member_count(), 0);
    assert_eq!(bench.node.local_member(), None);
    assert_eq!(bench.node.members().len(), 0);
    bench.command(Command::Leave { id: CommandId(1) });
    bench.wait(10 * SECOND);
    assert_eq!(bench.outcomes(), [(1, Outcome::Ok)]);
}

#[test]
fn name_refused_by_identity_policy_does_not_join() {
    let mut config = config();
    config.gossip.name = "1".into();
    config.policies.identity = Some(Arc::new(|claim: &Claim<'_>| match claim.name {
        name if name.iter().all(u8::is_ascii_digit) => Ok(()),
        _ => Err(Refusal("not a number".into())),
    }));
    let mut bench = Bench::with(config);
    bench.alive("2");
    bench.alive("web-1");
    assert_eq!((bench.status("2"), bench.status("web-1")), (Status::Alive, Status::None));
    assert_eq!(bench.node.stats().refused_claims, 1);
}

fn no_tag(members: &[Member]) -> Result<(), Refusal> {
    match members.iter().find(|m| m.tags().contains_key("bad")) {
        Some(bad) => Err(Refusal(alloc::format!("{} is bad", bad.name))),
        None => Ok(()),
    }
}

#[test]
fn merge_policy_checks_each_alive_claim() {
    let mut config = config();
    config.policies.merge = Some(Arc::new(no_tag));
    let mut bench = Bench::with(config);
    bench.alive_with("foo", b"\xff\x81\xa3bad\xa1x", 7946);
    bench.alive_with("bar", b"\xff\x80", 7946);
    assert_eq!((bench.status("foo"), bench.status("bar")), (Status::None, Status::Alive));
    assert_eq!(bench.node.stats().refused_claims, 1);
    // Metadata above 512 bytes is always refused.
    bench.alive_with("long", &[b'x'; 513], 7946);
    assert_eq!(bench.status("long"), Status::None);
}

#[test]
fn alive_policy_hides_members_without_canceling_joins() {
    let mut config = config();
    config.policies.alive = Some(Arc::new(|member: &Member| {
        if member.tags().contains_key("bad") { Err(Refusal("hidden".into())) } else { Ok(()) }
    }));
    let mut bench = Bench::with(config);
    bench.alive_with("foo", b"\xff\x81\xa3bad\xa1x", 7946);
    bench.alive_with("bar", b"\xff\x80", 7946);
    assert_eq!((bench.status("foo"), bench.status("bar")), (Status::None, Status::Alive));
    assert_eq!((bench.status("me"), bench.node.stats().refused_claims), (Status::Alive, 1));
    // No policy reads the member list of a joining peer, so the node does not build it.
    assert!(!bench.node.layer().filters_merges());
    // A refused claim leaves a known member unchanged.
    bench.alive_with("bar", b"\xff\x81\xa3bad\xa1x", 7946);
    assert!(bench.node.member(b"bar").unwrap().tags().is_empty());
}

#[test]
fn member_needs_consent_of_alive_and_merge_policy() {
    let not = |name: &'static str| {
        move |members: &[Member]| match members.iter().any(|m| m.name == name) {
            true => Err(Refusal(alloc::format!("not {name}"))),
            false => Ok(()),
        }
    };
    let (merge, alive) = (not("foo"), not("bar"));
    let mut config = config();
    config.policies.merge = Some(Arc::new(merge));
    config.policies.alive = Some(Arc::new(move |member: &Member| alive(core::slice::from_ref(member))));
    let mut bench = Bench::with(config);
    ["foo", "bar", "baz"].into_iter().for_each(|name| bench.alive(name));
    let seen = ["foo", "bar", "baz"].map(|name| bench.status(name));
    assert_eq!(seen, [Status::None, Status::None, Status::Alive]);
}

// Validation needs no merge policy.
#[test]
fn member_names_are_validated_only_if_enabled() {
    let long = "x".repeat(132);
    for (validate, seen) in [(false, Status::Alive), (true, Status::None)] {
        let mut config = config();
        config.validate_node_names = validate;
        let mut bench = Bench::with(config);
        for name in ["bad name", "new\nline", &long] {
            bench.alive(name);
            assert_eq!(bench.status(name), seen, "{name:?}");
        }
        bench.alive("good-name.1");
        assert_eq!(bench.status("good-name.1"), Status::Alive);
    }
}

#[test]
fn members_with_unusual_names_are_listed() {
    let mut bench = Bench::new();
    let long = "x".repeat(5000);
    for name in ["", &long, "new\nline\ttab", "%s%n"] {
        bench.alive_with(name, &[b"\xff\x81\xa1k\xda\x0b\xb8", &[b'v'; 3000][..]].concat(), 7000);
        let member = bench.node.member(name.as_bytes()).unwrap();
        assert_eq!((member.status, member.tags()["k"].len()), (Status::Alive, 3000));
    }
    bench.alive_with("zero-port", b"", 0);
    assert_eq!(bench.node.member(b"zero-port").unwrap().addr.port, 7946);
    assert_eq!(bench.node.members().len(), 6);
}

#[test]
fn idle_node_without_peers_has_no_deadline() {
    let mut bench = Bench::new();
    assert_eq!(bench.next_due(), None);
    bench.alive("foo");
    bench.dead("foo", "me");
    bench.prune("foo", 5);
    assert!(bench.next_due().is_some());
    // The roster keeps the removal for a day.
    bench.wait(25 * 3600 * SECOND);
    assert_eq!(bench.next_due(), None);
}

#[test]
fn deadline_of_reaping_has_its_reason() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.broadcasts();
    bench.wait(60 * SECOND);
    bench.join("unknown", 9);
    bench.wait(60 * SECOND);
    let mut seen = Vec::new();
    for _ in 0..1000 {
        match Machine::poll(&mut bench.node) {
            crate::swim::Output::Timeout(due, reason) => {
                seen.push(reason);
                let Some(due) = due else { break };
                bench.now = due;
                Machine::handle(&mut bench.node, due, Input::Timeout);
                if reason == Reason::Reap {
                    break;
                }
            }
            _ => continue,
        }
    }
    assert_eq!(seen.last(), Some(&Reason::Reap));
}

#[test]
fn commands_after_shutdown_fail_and_pending_ones_complete() {
    let mut bench = Bench::new();
    bench.alive("foo");
    bench.command(Command::ForceLeave { id: CommandId(1), name: Name::from("ghost"), prune: false });
    bench.command(Command::Leave { id: CommandId(2) });
    bench.command(Command::Shutdown { id: CommandId(3) });
    bench.command(Command::Join { id: CommandId(4), peers: Vec::new(), ignore_old: false });
    bench.command(Command::Leave { id: CommandId(5) });
    bench.command(Command::SetTags { id: CommandId(6), tags: crate::serf::Tags::new() });
    bench.command(Command::Shutdown { id: CommandId(7) });
    assert_eq!(bench.node.state(), NodeState::Shutdown);
    let failed = |reason| Outcome::Failed(reason);
    assert_eq!(
        bench.outcomes(),
        [
            (1, failed(Failure::Shutdown)),
            (2, failed(Failure::Shutdown)),
            (3, Outcome::Ok),
            (4, failed(Failure::CannotJoin)),
            (5, failed(Failure::CannotLeave)),
            (6, failed(Failure::Shutdown)),
            (7, Outcome::Ok),
        ]
    );
    bench.alive("late");
    assert_eq!(bench.status("late"), Status::None);
    assert_eq!(bench.next_due(), None);
}

#[test]
fn join_after_shutdown_fails_although_another_was_running() {
    let mut bench = Bench::new();
    let join = |id| {
        let peers = vec![Peer { addr: Address::new(&[10, 0, 0, 9], 7946), name: None }];
        Command::Join { id: CommandId(id), peers, ignore_old: true }
    };
    bench.command(join(1));
    bench.command(Command::Shutdown { id: CommandId(2) });
    bench.command(join(3));
    let failed = |id, reason| (id, Outcome::Failed(reason));
    assert_eq!(
        bench.outcomes(),
        [failed(1, Failure::Shutdown), (2, Outcome::Ok), failed(3, Failure::CannotJoin)]
    );
}

#[test]
fn statuses_states_and_event_kinds_have_their_names() {
    let statuses = [Status::None, Status::Alive, Status::Leaving, Status::Left, Status::Failed];
    assert_eq!(statuses.map(|s| s.to_string()), ["none", "alive", "leaving", "left", "failed"]);
    assert_eq!(statuses.map(|s| s as u8), [0, 1, 2, 3, 4]);
    let states = [NodeState::Alive, NodeState::Leaving, NodeState::Left, NodeState::Shutdown];
    assert_eq!(states.map(|s| s.to_string()), ["alive", "leaving", "left", "shutdown"]);
    let kinds = [Join, Leave, Failed, Update, Reap];
    assert_eq!(
        kinds.map(|k| k.to_string()),
        ["member-join", "member-leave", "member-failed", "member-update", "member-reap"]
    );
}

#[test]
fn failure_texts_match_hashicorp_serf() {
    for (failure, text) in [
        (Failure::CannotJoin, "Serf can't Join after Leave or Shutdown"),
        (Failure::CannotLeave, "Leave called after Shutdown"),
        (Failure::ForceLeaveTimeout, "timed out broadcasting node removal"),
        (Failure::TagsTooLong(crate::serf::TagsTooLong), "Encoded length of tags exceeds limit of 512 bytes"),
        (Failure::TagsTimeout, "timeout waiting for update broadcast"),
    ] {
        assert_eq!(failure.to_string(), text);
    }
}
