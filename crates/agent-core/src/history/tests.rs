//! Which entries the changes of a node cause, and which of them the limits keep.

use serde_json::{Value, json};
use serfdom::{Cause, MemberState, Status, TransitionKind};
use serfdom_discovery::history::flaps::{self, FLAP_WINDOW};
use serfdom_discovery::history::queue::{ENTRIES_MAX, SUBJECT_ENTRIES_MAX};
use serfdom_discovery::problems::assess;
use serfdom_discovery::testing::member;
use serfdom_proto::wire::msgpack::{Dialect, Writer};
use serfdom_testing::Directory;

use super::*;

/// Records a change. The members have the form `NAME STATUS KEY=VALUE...`.
fn record(history: &History, kind: TransitionKind, previous: Option<&str>, now: &str, cause: Cause) {
    let parse = |line: &str| member(&line.replacen(' ', " 10.0.0.1 ", 1));
    let member = parse(now);
    let is_outage = matches!(cause, Cause::Flapping | Cause::Site { .. }) || cause.reporter().is_some();
    let is_unreachable = member.status == Status::Alive && is_outage;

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
    let history = &History::open("a".into(), None, None);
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
        assert!(format!("{entry:?}").len() < 1250, "{entry:?}");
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
    let state = MemberState::from_bytes(&bytes).expect("sorted keys");
    history.record_state(&node.into(), AnnouncedState::new(state, None));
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
fn suspicion_is_one_failure_unless_it_is_a_single_timeout() {
    let suspect = |symptom| {
        web(json!({"checks": [{"name": "http", "suspect": {"symptom": symptom}, "error": symptom}]}))
    };
    let passing = || web(json!({"checks": [{"name": "http"}]}));

    let history = &History::new("a".into());
    for record in [
        passing(),
        suspect("timeout"),
        passing(),
        suspect("refused"),
        failing_web("x"),
        suspect("recovering"),
        passing(),
    ] {
        announce(history, "b", &[record]);
    }
    assert_eq!(
        lines(history, "b")[1..],
        ["service-failing: web: http: refused", "service-passing: web: http"]
    );
}

#[test]
fn tag_does_not_repeat_the_suspicion_of_a_node_check() {
    let history = &History::new("a".into());
    join(history, None, "b alive");
    for _ in 0..2 {
        announce(history, "b", &[("checks", json!([{"name": "helper", "suspect": {"symptom": "refused"}}]))]);
        announce(history, "b", &[("checks", json!([{"name": "helper", "failing": true}]))]);
        update(history, "b alive", "b alive failing=helper");
        announce(history, "b", &[]);
        update(history, "b alive failing=helper", "b alive");
    }

    let outage = ["check-failing: helper: check of all services", "check-passing: helper"];
    assert_eq!(lines(history, "b")[1..], [outage, outage].concat());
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

#[test]
fn new_reason_of_a_drain_has_a_new_entry_with_its_whole_text() {
    let long = format!("{} (from {})", "x".repeat(200), "h".repeat(253));
    let history = &History::new("a".into());
    update(history, "b alive", "b alive drained=true");
    for reason in ["disk", "disk", long.as_str(), ""] {
        let service = web(json!({"drained": true, "details": {"drain_reason": reason}}));
        announce(history, "b", &[("drain", json!(reason)), service]);
    }

    let expected = [
        "drained: disk".to_owned(),
        "service-registered: web: port 80".to_owned(),
        "service-drained: web: disk".to_owned(),
        format!("drained: {long}"),
        format!("service-drained: web: {long}"),
    ];
    assert_eq!(lines(history, "b"), expected);
}

#[test]
fn excluded_member_has_one_entry_for_its_leave_and_its_removal() {
    let history = &History::new("a".into());
    history.set_excluded(&["b".to_owned(), "c".to_owned()].into());
    for (member, cause) in [("b left", Cause::Left), ("c left", Cause::Forced), ("d left", Cause::Forced)] {
        change(history, member, cause);
        record(history, TransitionKind::Reap, None, member, Cause::Forced);
    }

    assert_eq!(lines(history, "b"), ["excluded: it has no valid key"]);
    assert_eq!(lines(history, "c"), ["excluded: it has no valid key"]);
    assert_eq!(lines(history, "d"), ["forced-out: by force-leave", "removed: by force-leave -prune"]);
}

/// The history of the next agent. The handover travels as JSON.
fn restarted(history: &History) -> History {
    let handover = serde_json::from_value(json!(history.handover())).expect("a handover");
    History::open("a".into(), None, Some(handover))
}

/// Reports a member whose checks fail and that is drained, like its service.
fn report_troubled(history: &History, node: &str) {
    join(history, None, &format!("{node} alive failing=disk drained=true"));
    let service = web(json!({
        "drained": true, "details": {"drain_reason": "upgrade"},
        "checks": [{"name": "http", "failing": true, "error": "timeout"}],
    }));
    announce(history, node, &[("drain", json!("kernel")), service]);
}

#[test]
fn restart_records_nothing_that_the_entries_already_have() {
    let before = &History::open("a".into(), None, None);
    report_troubled(before, "a");
    report_troubled(before, "b");
    assert_eq!(lines(before, "b").len(), 6);

    let after = &restarted(before);
    report_troubled(after, "a");
    report_troubled(after, "b");

    let times = |history: &History| {
        let entries = history.entries(Some(&"b".into()));
        entries
            .iter()
            .map(|entry| entry_record(entry, CheckErrors::Included).time.to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(lines(after, "b"), lines(before, "b"));
    assert_eq!(times(after), times(before));
    assert_eq!(lines(after, "a")[..6], lines(before, "a"));
    assert_eq!(lines(after, "a")[6..], ["restarted: this agent, without a leave"]);
}

#[test]
fn changes_while_the_agent_was_down_are_recorded() {
    let before = &History::new("a".into());
    report_troubled(before, "b");
    report_troubled(before, "c");
    change(before, "failed failed", silent());
    change(before, "left left", Cause::Left);
    change(before, "slow alive", silent());
    join(before, None, "gone alive");

    let after = &restarted(before);
    join(after, None, "b alive failing=web");
    announce(after, "b", &[web(json!({"port": 81, "checks": [{"name": "http"}]}))]);
    announce(after, "c", &[]);
    after.record_missing_services(&"c".into());
    after.record_removals(&["a", "b", "c", "slow"].map(|name| member(&format!("{name} 10.0.0.1 alive"))));
    for name in ["failed", "left", "slow"] {
        join(after, None, &format!("{name} alive"));
    }

    let of_b = [
        "check-failing: web",
        "check-passing: disk",
        "undrained",
        "service-registered: web: port 81",
        "service-passing: web: http",
        "service-undrained: web",
    ];
    assert_eq!(lines(after, "b")[6..], of_b);
    assert_eq!(lines(after, "c")[6..], ["service-deregistered: web"]);
    assert_eq!(lines(after, "failed")[1..], ["joined: returned after a failure"]);
    assert_eq!(lines(after, "left")[1..], ["joined: returned after a leave"]);
    assert_eq!(lines(after, "slow")[1..], ["reachable: answered again"]);
    assert_eq!(lines(after, "gone")[1..], ["removed: failed or left while this agent was down"]);
}

#[test]
fn service_that_arrives_late_after_a_restart_is_not_deregistered() {
    let before = &History::new("a".into());
    report_troubled(before, "b");

    let after = &restarted(before);
    announce(after, "b", &[]);
    assert!(after.lacks_services(&"b".into()));
    report_troubled(after, "b");
    after.record_missing_services(&"b".into());

    assert_eq!(lines(after, "b"), lines(before, "b"));
}

#[test]
fn member_that_the_node_does_not_report_again_has_its_later_changes() {
    let before = &History::new("a".into());
    join(before, None, "b alive failing=disk");

    let after = &restarted(before);
    update(after, "b alive failing=disk", "b alive");
    change(after, "b failed", silent());
    assert_eq!(lines(after, "b")[2..], ["check-passing: disk", "failed: silent, reported by c"]);
}

#[test]
fn handover_of_another_version_still_means_a_restart() {
    for handover in [json!({}), json!({"later": 1, "entries": [{"change": "moved", "later": 1}]})] {
        let history = History::open("a".into(), None, Some(serde_json::from_value(handover).expect("valid")));
        assert_eq!(lines(&history, "a"), ["restarted: this agent, without a leave"]);
    }
}

/// Reports a change of these members of the site `fra`, in one iteration of the driver.
fn change_site(history: &History, names: &[&str], cause: &Cause) {
    for name in names {
        change(history, &format!("{name} alive site=fra"), cause.clone());
    }
    history.record_sites();
}

fn site_lost() -> Cause {
    Cause::Site { site: "fra".into() }
}

/// The node and the change of each entry in the history of all members.
fn all_lines(history: &History) -> Vec<String> {
    let line = |entry: &Entry| format!("{} {}", entry.subject.node, entry.change.as_str());
    history.entries(None).iter().map(line).collect()
}

#[test]
fn lost_site_has_two_entries_and_each_member_keeps_its_own() {
    let history = &History::new("a".into());
    change_site(history, &["b", "c", "d"], &site_lost());
    change_site(history, &["b", "c", "d"], &Cause::Answered);

    assert_eq!(all_lines(history), ["a site-lost", "a site-returned"]);
    let of_site = [
        "site-lost: site fra does not answer (3 members)",
        "site-returned: site fra answers again (3 members)",
    ];
    assert_eq!(lines(history, "a"), of_site);
    assert_eq!(lines(history, "b"), ["unreachable: site fra does not answer", "reachable: answered again"]);
}

#[test]
fn member_with_an_outage_of_its_own_is_listed_beside_its_site() {
    let history = &History::new("a".into());
    change_site(history, &["b", "c"], &site_lost());
    change_site(history, &["b"], &Cause::Answered);
    change_site(history, &["c"], &silent());
    change_site(history, &["c"], &Cause::Answered);

    assert_eq!(all_lines(history), ["a site-lost", "a site-returned", "c unreachable", "c reachable"]);
}

#[test]
fn site_whose_members_have_failed_returns_with_the_first_that_is_reachable() {
    let history = &History::new("a".into());
    change_site(history, &["b"], &site_lost());
    change(history, "b failed site=fra", silent());
    join(history, None, "other alive site=lon");
    history.record_sites();

    // A third site reports this member, while its own is still lost.
    join(history, None, "c alive site=fra");
    change_site(history, &["c"], &site_lost());
    assert_eq!(all_lines(history), ["a site-lost", "b failed", "other joined", "c joined"]);

    join(history, Some("b failed site=fra"), "b alive site=fra");
    history.record_sites();
    assert_eq!(all_lines(history)[4..], ["b joined", "a site-returned"]);
}

#[test]
fn members_of_a_large_site_replace_no_other_outage() {
    let history = &History::new("a".into());
    change(history, "b alive", silent());
    for n in 0..2 * ENTRIES_MAX {
        change(history, &format!("n{n} alive site=fra"), site_lost());
    }
    history.record_sites();

    assert_eq!(all_lines(history), ["b unreachable", "a site-lost"]);
    assert_eq!(history.entries(None)[1].members, Some(2 * ENTRIES_MAX as u64));
}

#[test]
fn site_that_returns_during_a_restart_has_one_entry() {
    let before = &History::new("a".into());
    change_site(before, &["b", "c"], &site_lost());

    let after = &restarted(before);
    change_site(after, &["b", "c"], &Cause::Joined);

    assert_eq!(all_lines(after), ["a site-lost", "a restarted", "a site-returned"]);
    assert_eq!(lines(after, "a")[2], "site-returned: site fra answers again (2 members)");
}

#[tokio::test]
async fn own_services_keep_their_entries_through_a_leave_and_a_start() {
    let directory = Directory::new();
    let open = || History::open("a".into(), Some(directory.path()), None);
    let before = open();
    report_troubled(&before, "a");
    before.flush().await;
    assert!(!directory.path().join("history.log").exists(), "the directory may belong to another agent");

    let task = tokio::spawn(before.clone().persist());
    yield_now().await;
    change(&before, "a left", Cause::Left);
    before.flush().await;
    drop(before);
    task.await.expect("it ends with the history");

    let after = open();
    report_troubled(&after, "a");
    assert_eq!(lines(&after, "a")[6..], ["left: leave announced", "joined: this agent started"]);
}

fn flapping_members(history: &History) -> Vec<(Name, usize)> {
    flaps::flapping(&history.entries(None), SystemTime::now())
}

/// The services that are reported as gone, each with its member.
fn departed_services(history: &History) -> Vec<(String, Name)> {
    let mut facts = Facts::new("a".into(), SystemTime::now());
    history.add_to(&mut facts);
    assess(&facts)
        .into_iter()
        .filter_map(|problem| Some((problem.service?, problem.node.as_str().into())))
        .collect()
}

#[test]
fn member_flaps_from_its_third_outage_until_they_are_old() {
    let history = &History::new("a".into());
    for _ in 0..3 {
        assert_eq!(flapping_members(history), []);
        change(history, "b alive", silent());
        change(history, "b failed", silent());
        join(history, Some("b failed"), "b alive");
    }

    assert_eq!(flapping_members(history), [("b".into(), 3)]);
    assert_eq!(flaps::flapping(&history.entries(None), SystemTime::now() + FLAP_WINDOW), []);
}

#[test]
fn member_with_a_delayed_return_flaps_until_it_leaves() {
    let history = &History::new("a".into());
    for cause in [silent(), Cause::Answered, silent(), Cause::Flapping, Cause::Answered] {
        change(history, "b alive", cause);
    }
    assert_eq!(flapping_members(history), [("b".into(), 2)]);

    change(history, "b left", Cause::Left);
    assert_eq!(flapping_members(history), []);
}

#[test]
fn departure_outlasts_a_restart_and_many_joins_until_it_is_resolved() {
    let before = &History::new("a".into());
    announce(before, "b", &[web(json!({"name": "Web"}))]);
    change(before, "b left", Cause::Left);
    change(before, "c left service=db port=1", Cause::Left);
    for n in 0..2 * ENTRIES_MAX {
        join(before, None, &format!("n{n} alive"));
    }
    let departed = [("db".to_owned(), Name::from("c")), ("web".to_owned(), Name::from("b"))];

    let resolutions: [fn(&History); 5] = [
        |history| join(history, None, "b alive"),
        |history| record(history, TransitionKind::Reap, None, "b left", Cause::Expired),
        |history| history.record_prune(&"b".into()),
        |history| update(history, "d alive service=web port=1", "d alive"),
        |history| {
            announce(history, "d", &[web(json!({}))]);
            announce(history, "d", &[]);
        },
    ];
    for resolve in resolutions {
        let after = &restarted(before);
        assert_eq!(departed_services(after), departed);
        resolve(after);
        assert_eq!(departed_services(&restarted(after)), departed[..1]);
    }
}

#[test]
fn member_that_is_forced_out_leaves_no_departure() {
    let history = &History::new("a".into());
    announce(history, "b", &[web(json!({}))]);
    change(history, "b left", Cause::Forced);

    assert!(departed_services(history).is_empty());
}

#[test]
fn only_the_prune_of_the_last_member_retires_a_service() {
    let history = &History::new("a".into());
    for name in ["b", "c", "d"] {
        announce(history, name, &[web(json!({}))]);
        change(history, &format!("{name} left"), Cause::Left);
    }

    history.record_prune(&"b".into());
    assert_eq!(departed_services(history), [("web".to_owned(), "d".into())]);
    history.record_prune(&"d".into());
    assert!(departed_services(history).is_empty());
}
