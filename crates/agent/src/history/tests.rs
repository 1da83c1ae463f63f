//! Which entries the changes of a node cause, and which of them the limits keep.

use serde_json::{Value, json};
use serfdom::{Cause, Status, TransitionKind};
use serfdom_proto::wire::msgpack::{Dialect, Writer};

use super::queue::{ENTRIES_MAX, SUBJECT_ENTRIES_MAX};
use super::*;
use crate::model::testing::member;

/// Records a change. The members have the form `NAME STATUS KEY=VALUE...`.
fn record(history: &History, kind: TransitionKind, previous: Option<&str>, now: &str, cause: Cause) {
    let parse = |line: &str| member(&line.replacen(' ', " 10.0.0.1 ", 1));
    let member = parse(now);
    let is_unreachable =
        member.status == Status::Alive && (cause == Cause::Flapping || cause.reporter().is_some());

    let previous = previous.map(parse);
    let change =
        MemberChange { kind, member: &member, previous: previous.as_ref(), is_unreachable, cause: &cause };
    history.record_change(&change);
}

fn join(history: &History, previous: Option<&str>, now: &str) {
    record(history, TransitionKind::State, previous, now, Cause::Joined);
}

fn change(history: &History, now: &str, cause: Cause) {
    record(history, TransitionKind::State, None, now, cause);
}

fn update(history: &History, previous: &str, now: &str) {
    record(history, TransitionKind::Update, Some(previous), now, Cause::Joined);
}

fn silent() -> Cause {
    Cause::Silent { reporter: "c".into() }
}

/// The change, the service, the check and the reason of each entry of a member.
fn lines_with(history: &History, node: &str, errors: CheckErrors) -> Vec<String> {
    let line = |entry: &Entry| {
        let record = entry_record(entry, errors);
        let [id, check] = [record.service_id, record.check].map(Option::unwrap_or_default);
        let words = [record.change, id, check, record.reason];
        let words: Vec<_> = words.iter().filter(|word| !word.is_empty()).map(ToString::to_string).collect();
        words.join(": ")
    };
    history.entries(Some(&node.into())).iter().map(line).collect()
}

fn lines(history: &History, node: &str) -> Vec<String> {
    lines_with(history, node, CheckErrors::Included)
}

#[test]
fn each_change_of_a_member_has_an_entry_with_its_reason() {
    let history = &History::new("a".into());
    join(history, None, "b alive");
    change(history, "b alive", silent());
    change(history, "b alive", Cause::Flapping);
    change(history, "b alive", Cause::Answered);
    change(history, "b failed", Cause::Refused { reporter: "c".into() });
    join(history, Some("b failed"), "b alive");
    change(history, "b left", Cause::Left);
    join(history, Some("b left"), "b alive");
    change(history, "b failed", Cause::Reported { reporter: None });
    change(history, "b left", Cause::Forced);
    record(history, TransitionKind::Reap, None, "b left", Cause::Expired);

    let expected = [
        "joined: new member",
        "unreachable: silent, reported by c",
        "flapping: answers, but its return to service is delayed",
        "reachable: answered again",
        "failed: connection refused, reported by c",
        "joined: returned after a failure",
        "left: leave announced",
        "joined: returned after a leave",
        "failed: reported by a peer",
        "forced-out: by force-leave",
        "removed: expired",
    ];
    assert_eq!(lines(history, "b"), expected);
}

#[test]
fn checks_and_drains_are_recorded_at_joins_and_updates_and_other_tags_are_not() {
    let history = &History::new("a".into());
    join(history, None, "b alive failing=web");
    update(history, "b alive failing=web", "b alive failing=web role=db drained=no");
    update(history, "b alive failing=web", "b alive failing=disk drained=true");
    change(history, "b alive failing=disk drained=true", silent());
    join(history, Some("b failed failing=disk drained=true"), "b alive failing=disk,web");

    let expected = [
        "joined: new member",
        "check-failing: web",
        "check-failing: disk",
        "check-passing: web",
        "drained",
        "unreachable: silent, reported by c",
        "joined: returned after a failure",
        "check-failing: web",
        "undrained",
    ];
    assert_eq!(lines(history, "b"), expected);
}

#[test]
fn only_the_checks_of_this_node_have_an_error_without_an_announcement() {
    let history = &History::new("a".into());
    history.set_check_error("web", "HTTP status 500");
    history.set_check_error("removed", "exit status 1");
    history.retain_check_errors(|check| check == "web");
    join(history, None, "a alive failing=removed,web");
    update(history, "b alive", "b alive failing=web");

    assert_eq!(
        lines(history, "a"),
        ["joined: this agent started", "check-failing: removed", "check-failing: web: HTTP status 500"]
    );
    assert_eq!(lines_with(history, "a", CheckErrors::Omitted)[2], "check-failing: web");
    assert_eq!(lines(history, "b"), ["check-failing: web"]);
}

#[test]
fn stall_is_recorded_once_and_precedes_the_changes_after_its_start() {
    let history = &History::new("a".into());
    history.record_stalled_time(Duration::ZERO);
    history.record_stalled_time(Duration::from_millis(600));
    history.record_stalled_time(Duration::from_millis(600));
    assert_eq!(lines(history, "a"), ["stalled: did not run for at least 600ms"]);

    change(history, "b failed", silent());
    history.record_stalled_time(Duration::from_millis(60_600));
    let entries = history.entries(None);
    assert_eq!(entries.len(), 3);
    assert_eq!(entries[0].duration, Some(Duration::from_secs(60)));
}

#[test]
fn joins_of_a_large_cluster_do_not_replace_a_failure_or_its_end() {
    let history = &History::new("a".into());
    join(history, None, "b alive");
    change(history, "b failed", silent());
    join(history, Some("b failed"), "b alive");
    for n in 0..10_000 {
        join(history, None, &format!("n{n} alive"));
    }

    assert_eq!(lines(history, "b"), ["failed: silent, reported by c", "joined: returned after a failure"]);
    assert_eq!(history.entries(None).len(), ENTRIES_MAX + 2);
    assert_eq!(history.dropped(), 10_001 - ENTRIES_MAX as u64);
}

#[test]
fn member_or_check_that_flaps_replaces_only_its_own_entries() {
    let history = &History::new("a".into());
    update(history, "b alive", "b alive failing=disk");
    change(history, "b failed", silent());
    for _ in 0..ENTRIES_MAX {
        update(history, "b alive failing=disk", "b alive failing=disk,web");
        update(history, "b alive failing=disk,web", "b alive failing=disk");
        change(history, "c failed", silent());
        join(history, Some("c failed"), "c alive");
    }

    let of_b = lines(history, "b");
    assert_eq!(of_b[..2], ["check-failing: disk", "failed: silent, reported by c"]);
    assert_eq!(of_b.last().expect("an entry"), "check-passing: web");
    assert_eq!(of_b.len(), 2 + SUBJECT_ENTRIES_MAX);
    assert_eq!(lines(history, "c").len(), SUBJECT_ENTRIES_MAX);
}

#[test]
fn long_texts_are_shortened_and_names_stay_distinct() {
    let start = "\u{e9}".repeat(8000);
    let [one, other] = ["1", "2"].map(|end| format!("{start}{end}"));
    let history = &History::new(other.as_str().into());
    history.set_check_error("web", &start);
    change(history, &format!("{one} failed"), Cause::Silent { reporter: other.as_str().into() });
    update(history, &format!("{other} alive"), &format!("{other} alive failing=web"));

    for node in [one, other] {
        let entries = history.entries(Some(&node.into()));
        let [entry] = &entries[..] else { panic!("{} entries", entries.len()) };
        assert!(format!("{entry:?}").len() < 1200, "{entry:?}");
        assert_eq!(history.entries(Some(&entry.subject.node)).len(), 1, "the short name selects it too");
    }
}

/// Records a member state. The keys lack `serfdom:`.
fn announce(history: &History, node: &str, records: &[(&str, Value)]) {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes, Dialect::Gossip);
    for (key, value) in records {
        writer.str(format!("serfdom:{key}").as_bytes());
        writer.str(value.to_string().as_bytes());
    }
    history.record_state(&node.into(), MemberState::from_bytes(&bytes).expect("sorted keys"));
}

/// The record of the service `web`, with further fields.
fn web(mut fields: Value) -> (&'static str, Value) {
    for (key, value) in
        [("id", json!("web")), ("name", json!("web")), ("port", json!(80)), ("weight", json!(1))]
    {
        fields.as_object_mut().expect("an object").entry(key).or_insert(value);
    }
    ("service:web", fields)
}

fn failing_web(error: &str) -> (&'static str, Value) {
    web(json!({"checks": [{"name": "http", "failing": true, "error": error}]}))
}

#[test]
fn each_change_of_a_service_has_one_entry() {
    let history = &History::new("a".into());
    for record in [
        failing_web("no result yet"),
        web(json!({"checks": [{"name": "http"}]})),
        failing_web("HTTP status 500"),
        failing_web("HTTP status 503"),
        failing_web("no result yet"),
        web(json!({"drained": true, "details": {"drain_reason": "upgrade"}})),
        web(json!({"tags": ["v2"]})),
        web(json!({"port": 81, "address": "10.0.0.9"})),
    ] {
        announce(history, "b", &[record]);
    }
    announce(history, "b", &[]);

    let expected = [
        "service-registered: web: port 80",
        "service-failing: web: http: HTTP status 500",
        "service-passing: web: http: the check was removed",
        "service-drained: web: upgrade",
        "service-undrained: web",
        "service-registered: web: port 81 of 10.0.0.9",
        "service-deregistered: web",
    ];
    assert_eq!(lines(history, "b"), expected);
    assert_eq!(lines_with(history, "b", CheckErrors::Omitted)[1], "service-failing: web: http");
}

#[test]
fn error_of_a_node_check_is_listed_whether_tag_or_state_arrives_first() {
    let history = &History::new("a".into());
    history.set_check_error("disk", "exit status 1: secret");
    let checks = json!([{"name": "disk", "failing": true, "error": "exit status 1"}]);
    let state = [("checks", checks), ("drain", json!("new disk"))];

    announce(history, "a", &state);
    update(history, "a alive", "a alive failing=disk drained=true");
    update(history, "b alive", "b alive failing=disk drained=true");
    announce(history, "b", &state);

    for node in ["a", "b"] {
        let expected = ["check-failing: disk: exit status 1", "drained: new disk"];
        assert_eq!(lines_with(history, node, CheckErrors::Announced), expected);
    }
    assert_eq!(lines(history, "a")[0], "check-failing: disk: exit status 1: secret");
}

#[test]
fn services_outlast_a_failure_of_their_member_but_not_its_leave() {
    let history = &History::new("a".into());
    announce(history, "b", &[web(json!({}))]);
    change(history, "b failed", silent());
    announce(history, "b", &[web(json!({}))]);
    assert_eq!(lines(history, "b"), ["service-registered: web: port 80", "failed: silent, reported by c"]);

    change(history, "b left", Cause::Forced);
    assert!(history.state().announced.is_empty());
}

#[test]
fn services_of_a_large_join_replace_no_failure_and_no_removal() {
    let history = &History::new("a".into());
    announce(history, "b", &[failing_web("timeout")]);
    announce(history, "b", &[]);
    for n in 0..10_000 {
        announce(history, &format!("n{n}"), &[web(json!({}))]);
    }

    assert_eq!(lines(history, "b"), ["service-failing: web: http: timeout", "service-deregistered: web"]);
    assert_eq!(history.entries(None).len(), ENTRIES_MAX + 2);
}
