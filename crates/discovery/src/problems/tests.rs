use std::time::{Duration, UNIX_EPOCH};

use serfdom_proto::serf::state::{DELETION_BYTES_MAX, DELETIONS_MAX, SHARED_BYTES_MAX, SHARED_KEYS_MAX};
use serfdom_proto::serf::{Certainty, Knowledge};

use super::findings::is_finding;
use super::*;
use crate::catalog::Catalog;
use crate::catalog::survey::Survey;
use crate::deploy::{Intent, Kind, META_KEY, Plan, Release, Terms};
use crate::health::HealthStatus;
use crate::history::entry::{Change, DEPLOY, Entry, Topic};
use crate::history::flaps::FLAP_WINDOW;
use crate::locality::Locality;
use crate::testing::{catalog, member, service};

const JUNE_2026: u64 = 1_780_272_000;

/// The node `a` of a cluster whose members are written as for [`catalog`].
fn cluster(lines: &[&str]) -> Facts {
    let mut facts = Facts::new("a".into(), UNIX_EPOCH + Duration::from_secs(JUNE_2026));
    facts.members = lines.iter().map(|line| member(line.split(" | ").next().expect("a member"))).collect();
    facts.gauges.members = lines.len();
    facts.catalog = catalog(lines);
    facts.survey = Survey::of(&facts.catalog).into();
    facts.affected = facts.survey.affected.clone();
    facts
}

fn codes(facts: &Facts) -> Vec<String> {
    assess(facts).into_iter().map(|problem| problem.code).collect()
}

fn codes_after(change: impl FnOnce(&mut Facts)) -> Vec<String> {
    let mut facts = cluster(&["a 10.0.0.1 alive", "b 10.0.0.2 alive"]);
    change(&mut facts);
    codes(&facts)
}

/// Adds a change of the service `web` on a member, or its leave with that service.
fn record(facts: &mut Facts, member: &str, change: Change) {
    let mut entry = match change {
        Change::Left => {
            Entry { services: vec!["web".into()], ..Entry::new(&member.into(), change, Topic::Membership) }
        }
        Change::Drained | Change::Failed => Entry::new(&member.into(), change, Topic::Drain),
        _ => Entry::of_service(&member.into(), &service("web 80"), change, Topic::Service),
    };
    entry.subject.check = (change == Change::ServiceFailing).then(|| "http".into());
    facts.history.push(Entry { time: facts.now, position: facts.history.len() as i64, ..entry });
}

#[test]
fn healthy_cluster_has_no_problem_even_with_a_drain() {
    assert_eq!(
        codes(&cluster(&["a 10.0.0.1 alive | web 80", "b 10.0.0.2 alive drained=true | web 80"])),
        [""; 0]
    );
}

#[test]
fn own_view_comes_first_then_outages_and_warnings_last() {
    let mut facts = cluster(&["a 10.0.0.1 alive port=x", "b 10.0.0.2 failed | db 1"]);
    facts.reported.push(reported::Fault::ReloadRejected { error: String::new() });
    facts.down.push(("b".into(), Some(HealthStatus::Failed)));
    facts.gauges.cut_off = true;
    record(&mut facts, "b", Change::Failed);

    assert_eq!(
        codes(&facts),
        ["cut-off", "service-unavailable", "member-down", "reload-rejected", "invalid-tag"]
    );
    let down = &assess(&facts)[2];
    assert_eq!((down.problem.as_str(), down.since), ("It has failed.", Some(JUNE_2026)));
}

#[test]
fn failing_check_has_typed_fields() {
    let facts =
        cluster(&["a 10.0.0.1 alive | web 80", "b 10.0.0.2 alive failing=disk | web 80 id=two failing"]);
    let fields = |it: Problem| (it.node, it.service, it.service_id, it.check.is_some());

    let wanted =
        [("b".to_owned(), None, None, true), ("b".to_owned(), Some("web".into()), Some("two".into()), true)];
    assert_eq!(assess(&facts).into_iter().map(fields).collect::<Vec<_>>(), wanted);
}

#[test]
fn check_flaps_from_its_third_failure_unless_it_is_drained_or_the_failures_are_old() {
    let after = |changes: &[Change], wait: Duration| {
        codes_after(|facts| {
            changes.iter().for_each(|change| record(facts, "b", *change));
            facts.now += wait;
        })
    };
    let (fails, now) = (Change::ServiceFailing, Duration::ZERO);

    assert_eq!(after(&[fails; 3], now), ["check-flapping"]);
    assert_eq!(
        after(&[Change::ServiceDrained, Change::ServiceUndrained, fails, fails, fails], now),
        ["check-flapping"]
    );
    assert!(after(&[fails; 3], FLAP_WINDOW).is_empty());
    for innocent in [
        &[fails, fails][..],
        &[fails, Change::ServiceDrained, fails, fails],
        &[Change::Drained, fails, fails, fails],
        &[fails, fails, fails, Change::ServiceDeregistered],
    ] {
        assert!(after(innocent, now).is_empty(), "{innocent:?}");
    }
}

#[test]
fn service_has_shrunk_if_half_of_it_has_left_without_a_replacement() {
    let after = |instances: usize, changes: &[Change]| {
        let lines = ["a 10.0.0.1 alive | web 80", "b 10.0.0.2 alive | web 80"];
        let mut facts = cluster(&lines[..instances]);
        changes.iter().enumerate().for_each(|(n, change)| record(&mut facts, &format!("n{n}"), *change));
        codes(&facts)
    };
    let (left, arrived) = (Change::Left, Change::ServiceRegistered);

    assert_eq!(after(0, &[left]), ["service-gone"]);
    assert_eq!(after(1, &[arrived, left]), ["service-shrunk"]);
    assert_eq!(after(2, &[left, left]), ["service-shrunk"]);
    assert!(after(2, &[left]).is_empty());
    assert!(after(1, &[left, arrived]).is_empty());
    assert!(after(2, &[arrived, left, arrived, left]).is_empty());
}

#[test]
fn udp_is_blocked_after_five_probes_unless_the_peers_are_gone() {
    let after = |probes, failed| {
        codes_after(|it| (it.gauges.stream_only_probes, it.gauges.failed) = (probes, failed))
    };
    assert_eq!(after(5, 0), ["udp-blocked"]);
    assert!(after(4, 0).is_empty() && after(5, 1).is_empty());
}

#[test]
fn limits_of_values_are_reported_long_before_they_are_reached() {
    assert!(codes_after(|it| it.values.keys = SHARED_KEYS_MAX / 100 * 80).is_empty());
    assert_eq!(codes_after(|it| it.values.keys = SHARED_KEYS_MAX / 100 * 80 + 1), ["values-full"]);
    assert_eq!(codes_after(|it| it.values.bytes = SHARED_BYTES_MAX / 100 * 81), ["values-full"]);
    assert!(codes_after(|it| it.values.deletions = DELETIONS_MAX / 2).is_empty());
    assert_eq!(codes_after(|it| it.values.deletions = DELETIONS_MAX / 2 + 1), ["many-deletions"]);
    assert_eq!(codes_after(|it| it.values.deletion_bytes = DELETION_BYTES_MAX), ["many-deletions"]);
    assert_eq!(codes_after(|it| it.values.lag_seconds = Some(9)), ["values-behind"]);
}

#[test]
fn dropped_values_are_a_problem_until_their_file_is_gone() {
    let after = |has_data_dir, has_file: bool| {
        codes_after(|facts| {
            (facts.values.dropped, facts.has_data_dir) = (1, has_data_dir);
            facts.reported.extend(has_file.then(|| reported::Fault::DataDir { problem: String::new() }));
        })
    };
    assert_eq!(after(false, false), ["values-dropped"]);
    assert_eq!(after(true, true), ["values-dropped", "data-dir"]);
    assert!(after(true, false).is_empty());
}

#[test]
fn each_certainty_of_the_values_has_its_problem() {
    let after = |values, awaited: &[&str]| {
        codes_after(|facts| {
            facts.knowledge.values = values;
            facts.values.awaited = awaited.iter().map(ToString::to_string).collect();
        })
    };
    assert_eq!(after(Certainty::Waiting, &[]), ["values-unknown"]);
    assert_eq!(after(Certainty::Waiting, &["c"]), ["values-unconfirmed"]);
    assert_eq!(after(Certainty::FromDisk, &[]), ["values-unconfirmed"]);
    assert_eq!(after(Certainty::PossiblyStale, &[]), ["values-unconfirmed"]);
    assert_eq!(after(Certainty::NotExchanged, &[]), ["values-off"]);

    let mut new = Facts::new("a".into(), UNIX_EPOCH);
    new.knowledge = Knowledge::default();
    new.catalog = Catalog::of_nodes("a".into(), [], true);
    assert_eq!(codes(&new), ["services-unknown", "values-unknown"]);
}

#[test]
fn right_clock_is_not_blamed_for_a_majority_with_an_impossible_date() {
    let right = JUNE_2026 as i64;
    // The dates of the majority and of the member `b`.
    for (majority, odd, wanted) in [
        (60, right, "shows 2026-06-01, but the other members go by 1970-01-01"),
        (951_782_400, 1_798_761_599, "shows 2026-12-31, but the other members go by 2000-02-29"),
        (right, 60, "differs by -1780271940s"),
        (60, 600, "differs by +540s"),
    ] {
        for (me, date) in [("a", majority), ("b", odd)] {
            let mut facts = Facts::new(me.into(), UNIX_EPOCH + Duration::from_secs(date.unsigned_abs()));
            facts.values.wrong_clocks.insert("b".into(), odd - majority);
            let problem = assess(&facts).remove(0).problem;
            assert!(problem.contains(wanted), "on {me}: {problem}");
        }
    }
}

#[test]
fn node_that_is_apart_blames_no_member() {
    for is_apart in [false, true] {
        let found =
            codes_after(|it| (it.values.foreign, it.values.apart) = (vec!["b".into(), "c".into()], is_apart));
        assert_eq!(found, vec!["foreign-values"; if is_apart { 1 } else { 2 }]);
    }
}

fn of_sites(failover: &[&str], lines: &[&str], lost: &[&str]) -> Vec<Problem> {
    let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
    let mut facts = Facts::new("a".into(), UNIX_EPOCH);
    facts.members = lines.iter().map(|line| member(&line.replacen(' ', " 10.0.0.1 ", 1))).collect();
    assert_eq!(codes(&facts), [""; 0], "an agent without a site");

    facts.locality =
        Locality { site: Some("ams".into()), failover: owned(failover), ..Locality::default() }.into();
    facts.lost_sites = owned(lost);
    assess(&facts)
}

#[test]
fn lost_site_has_one_problem_and_a_failover_site_needs_a_live_or_failed_member() {
    let members =
        ["a alive site=ams", "b alive site=fra", "c failed site=FRA", "d left site=fra", "e left site=lon"];
    let [lost, unknown] = &of_sites(&["fra", "lon"], &members, &["fra"])[..] else { panic!("two problems") };

    assert!(lost.problem.contains("'fra', which has 2 member(s)") && lost.remedy.contains("'b'"), "{lost:?}");
    assert!(unknown.code == "unknown-site" && unknown.problem.contains("'lon'"), "{unknown:?}");
}

#[test]
fn live_members_without_a_valid_site_are_reported_up_to_a_limit() {
    let mut members = vec!["a alive site=ams", "b alive site=eu.west", "c failed"];
    members.extend(["d alive"; 100]);
    let problems = of_sites(&[], &members, &[]);

    assert_eq!(problems.len(), 32);
    assert!(problems[0].problem.starts_with("Its tag site=\"eu.west\" is not"));
    assert_eq!([&problems[1].node, &problems[1].code], ["d", "no-site"]);
}

#[test]
fn doctor_for_one_member_leaves_out_what_does_not_affect_its_probes() {
    let mut facts = cluster(&["a 10.0.0.1 alive", "b 10.0.0.2 alive"]);
    facts.incidents.push(Incident::Stalled { ago: 1 });
    facts.reported = vec![reported::Fault::KeysLocked, reported::Fault::HandlerSlow];
    facts.values.wrong_clocks.insert("b".into(), 100);
    facts.knowledge.values = Certainty::FromDisk;

    let findings = |target| {
        assess(&facts)
            .into_iter()
            .filter(|it| is_finding(it, "a", target))
            .map(|it| it.code)
            .collect::<Vec<_>>()
    };
    assert_eq!(findings(""), ["wrong-clock", "values-unconfirmed", "keys-locked", "overloaded"]);
    assert_eq!(findings("b"), ["wrong-clock", "overloaded"]);
    assert_eq!(findings("c"), ["overloaded"]);
}

#[test]
fn long_announcement_keeps_its_errors_hides_their_secrets_and_counts_the_rest() {
    let mut facts = Facts { shows_secrets: false, ..cluster(&[]) };
    facts.reported = vec![reported::Fault::HandlerSlow; 100];
    facts.reported.push(reported::Fault::ReloadRejected { error: "hunter2".into() });
    let problems = announcement::decode(&announcement::encode(agent::assess(&facts)).expect("a record"));

    let (first, last) = (&problems[0], &problems[problems.len() - 1]);
    assert!(first.code == "reload-rejected" && !first.problem.contains("hunter2"));
    assert!(last.problem.contains(&(102 - problems.len()).to_string()) && !last.is_error());
    assert_eq!(announcement::encode(Vec::new()), None);
}

#[test]
fn announced_text_stays_text() {
    let problem = |code: &str, problem: &str| Problem {
        code: code.into(),
        problem: problem.into(),
        ..Problem::default()
    };
    let record =
        announcement::encode(vec![problem("a\"} 1", ""), problem("new-code", "\x1b[2J")]).expect("a record");

    assert_eq!(announcement::decode(&record), [problem("new-code", r"\x1b[2J")]);
    assert!(announcement::decode(b"[1").is_empty());
}

fn listed_kinds() -> Vec<(&'static str, Severity, &'static str)> {
    [
        machine::KINDS,
        sites::KINDS,
        members::KINDS,
        services::KINDS,
        deploys::KINDS,
        checks::KINDS,
        values::KINDS,
        roles::KINDS,
        reported::KINDS,
    ]
    .concat()
}

#[test]
fn every_kind_of_problem_has_a_title() {
    for (code, ..) in listed_kinds() {
        assert!(title(code).is_some(), "{code}");
    }
}

/// One rule selects all errors, unless an alert with the same label `code` is firing.
#[test]
#[expect(clippy::disallowed_methods, reason = "the rules are a file")]
fn every_kind_of_error_reaches_an_alert() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/prometheus/serf.rules.yml");
    let rules = std::fs::read_to_string(path).expect("the rules");
    let (_, rest) = rules.split_once("- alert: SerfAgentProblem\n").expect("the rule for all errors");
    let expression = rest.split("for:").next().unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(
        expression,
        r#"expr: >- max by (job, member, code) (serf_problem{level="error"} or serf_problem{code="certificate-expiring"}) unless on (job, code) ALERTS{alertname!="SerfAgentProblem", alertstate="firing"}"#
    );

    let claimed = rules.lines().filter_map(|line| line.split_once(", code: ")?.1.strip_suffix(" }"));
    let codes: Vec<_> = listed_kinds().into_iter().map(|kind| kind.0).collect();
    assert_eq!(claimed.inspect(|code| assert!(codes.contains(code), "{code}")).count(), 11);
}

/// A code that two subjects report has one row, with both meanings.
fn table_rows(kinds: &[(&str, Severity, &str)]) -> String {
    let mut rows: Vec<(String, String)> = Vec::new();
    for (code, severity, meaning) in kinds {
        let name = match severity {
            Severity::Error => format!("`{code}`"),
            Severity::Warning => format!("`{code}` (warning)"),
        };
        match rows.iter_mut().find(|(known, _)| *known == name) {
            Some((_, meanings)) => meanings.push_str(meaning),
            None => rows.push((name, (*meaning).to_owned())),
        }
    }
    rows.iter().map(|(name, meanings)| format!("| {name} |{meanings} |\n")).collect()
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the manual is a file")]
fn manual_has_the_current_codes() {
    const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/diagnostics.md");

    let page = std::fs::read_to_string(PAGE).expect("the page");
    let mut current = page.clone();
    for (heading, kinds) in [
        ("| problem | meaning |\n|---|---|\n", listed_kinds()),
        ("| finding | meaning |\n|---|---|\n", probes::KINDS.to_vec()),
    ] {
        let start = current.find(heading).expect(heading) + heading.len();
        let end = start + current[start - 1..].find("\n\n").expect("the end of the table");
        current.replace_range(start..end, &table_rows(&kinds));
    }

    if std::env::var_os("WRITE_DOCS").is_some() {
        std::fs::write(PAGE, current).expect("a writable page");
    } else {
        assert!(
            page == current,
            "diagnostics.md is stale: WRITE_DOCS=1 cargo test -p serfdom-discovery --lib manual"
        );
    }
}

/// Each instance of `web` as its weight from an operator, its tag and its deployment. Any of them can be `-`.
fn with_instances(instances: &[[&str; 3]]) -> Facts {
    let nodes = instances.iter().enumerate().map(|(at, [weight, tag, deployment])| {
        let mut node = crate::testing::node(&format!("n{at} 10.0.0.{} alive | web 80", at + 1));
        let service = std::sync::Arc::make_mut(&mut node.services[0]);
        service.tags = [(*tag).into()].into();
        service.meta =
            std::collections::BTreeMap::from([(META_KEY.to_owned(), (*deployment).to_owned())]).into();
        weight.parse().into_iter().for_each(|weight| service.override_weight(weight));
        service.is_drained |= deployment.starts_with("failed");
        node
    });

    let mut facts = cluster(&[]);
    facts.catalog = Catalog::of_nodes("a".into(), nodes, false);
    facts.survey = Survey::of(&facts.catalog).into();
    facts
}

#[test]
fn versions_and_the_minimum_are_compared_with_the_plan() {
    let judge = |other: &str, minimum| {
        let mut facts = with_instances(&[["-", "-", "running v2 20"], ["-", "-", other]]);
        let release = Some(Release { version: "v2".into(), order: 20 });
        facts.plans.insert("web".into(), Plan { release, previous: None, forced: 0, minimum });
        codes(&facts).join(" ")
    };

    assert_eq!(judge("running v2 15", 2), "");
    assert_eq!(judge("running v1 10", 0), "version-outdated");
    assert_eq!(judge("running", 0), "version-outdated");
    assert_eq!(judge("running v3 30", 0), "deploy-unfinished");
    assert_eq!(judge("failed v2 20", 1), "deploy-failed");
    assert_eq!(judge("failed v3 30", 2), "below-minimum deploy-failed deploy-unfinished");
}

#[test]
fn deploy_is_running_while_it_installs_or_watches_a_batch() {
    let title = |other: &str, seconds_since_batch| {
        let mut facts = with_instances(&[["-", "-", "running v3 30"], ["-", "-", other]]);
        let terms = Terms { healthy_time: Duration::from_secs(10), ..Terms::default() };
        let release = Release { version: "v3".into(), order: 30 };
        facts.intents.insert(
            "web".into(),
            Intent { release, kind: Kind::Forward, is_forced: false, terms: Some(terms) },
        );
        facts.history.push(Entry {
            time: facts.now - Duration::from_secs(seconds_since_batch),
            cause: Some(DEPLOY.into()),
            service: Some("web".into()),
            ..Entry::new(&"n0".into(), Change::Query, Topic::Query)
        });
        assess(&facts).into_iter().find(|it| it.code == "deploy-unfinished").unwrap().title
    };

    assert_eq!(title("deploying v3 30", 600), Some("Deploy is running"));
    assert_eq!(title("running v2 20", 10), Some("Deploy is running"));
    assert_eq!(title("running v2 20", 20), None);
    assert_eq!(title("failed v3 30", 1), None);
}

#[test]
fn suspect_that_stays_in_rotation_is_failing_and_counts_towards_no_minimum() {
    let mut facts = cluster(&[]);
    facts.catalog = catalog(&["a 10.0.0.1 alive | web 80 suspect=80"]);
    facts.survey = Survey::of(&facts.catalog).into();
    facts.affected = facts.survey.affected.clone();
    facts.plans.insert("web".into(), Plan { minimum: 1, ..Plan::default() });

    let codes: Vec<_> = assess(&facts).into_iter().map(|problem| problem.code).collect();
    assert_eq!(codes, ["below-minimum", "service-failing"]);
}

#[test]
fn shortfall_says_if_available_instances_do_not_count() {
    let text = |member: &str| {
        let mut facts = cluster(&[]);
        facts.catalog = catalog(&[member]);
        facts.survey = Survey::of(&facts.catalog).into();
        facts.plans.insert("web".into(), Plan { minimum: 2, ..Plan::default() });
        assess(&facts).into_iter().find(|it| it.code == "below-minimum").expect("a problem").problem
    };

    assert_eq!(
        text("a 10.0.0.1 alive | web 80"),
        "The service 'web' has 1 available instance(s), and its minimum is 2."
    );
    assert_eq!(
        text("a 10.0.0.1 alive | web 80 suspect=80"),
        "The service 'web' has 1 available instance(s), but only 0 can count towards its minimum of 2, because the \
         others are suspect or unreachable."
    );
}

#[test]
fn suspect_check_of_a_member_is_not_said_to_stop_all_traffic() {
    let node = crate::testing::node("a 10.0.0.1 alive | web 80");
    let mut announcement = node.announcement();
    announcement.node_checks.push(crate::testing::suspect("9100"));
    let mut facts = cluster(&[]);
    facts.affected = vec![node.with_announcement(announcement).into()];

    let [problem] = &assess(&facts)[..] else { panic!("one problem") };
    assert_eq!(problem.code, "check-failing");
    assert!(problem.problem.contains("only get traffic where too few others"), "{}", problem.problem);
}

#[test]
fn failed_deploy_on_a_drained_member_advises_ending_the_drain() {
    let remedy = |tags: &str| {
        let mut node = crate::testing::node(&format!("n0 10.0.0.1 alive{tags} | web 80 drained"));
        std::sync::Arc::make_mut(&mut node.services[0]).meta =
            std::collections::BTreeMap::from([(META_KEY.to_owned(), "failed v2 20".to_owned())]).into();
        let mut facts = cluster(&[]);
        facts.catalog = Catalog::of_nodes("a".into(), [node], false);
        facts.survey = Survey::of(&facts.catalog).into();
        assess(&facts).into_iter().find(|problem| problem.code == "deploy-failed").expect("a problem").remedy
    };

    assert!(remedy("").contains("`serf deploy -node=n0 web v2`"));
    assert!(remedy(" drained=true").contains("`serf drain -node=n0 off`"));
}

#[test]
fn instance_is_outdated_unless_it_has_the_version_of_the_service_or_of_the_intent() {
    let judge = |other: &str, intent: &str| {
        let mut facts = with_instances(&[["-", "-", "running v2 20"], ["-", "-", other]]);
        let release = Some(Release { version: "v2".into(), order: 20 });
        facts.plans.insert("web".into(), Plan { release, previous: None, forced: 0, minimum: 0 });
        let intent = Intent::parse(format!(r#"{{"format": 1, "order": 40, {intent}}}"#).as_bytes());
        facts.intents.insert("web".into(), intent.expect("it is valid"));
        assess(&facts).into_iter().map(|it| format!("{}: {}\n", it.code, it.remedy)).collect::<String>()
    };
    let forward = r#""version": "v4", "kind": "forward", "force": false"#;
    let rollback = r#""version": "v2", "kind": "rollback", "force": false"#;
    let forced = r#""version": "v2", "kind": "forward", "force": true"#;

    assert!(judge("running v4 40", forward).starts_with("deploy-unfinished"));
    assert!(judge("running v2 20", forward).starts_with("deploy-unfinished"));
    assert!(
        judge("running v3 30", forward).starts_with("version-outdated: Run `serf deploy -node=n1 web v4`")
    );
    assert!(
        judge("running v3 30", rollback).starts_with("version-outdated: Run `serf deploy -rollback web v2`")
    );
    assert!(!judge("failed v3 30", rollback).contains("v3"));
    assert_eq!(judge("running v2 40", rollback), "");
    assert!(judge("running v2 40", forced).contains("`serf deploy -force web v2`"));
}

#[test]
fn instance_without_a_deploy_command_is_reported_once_its_service_has_a_version() {
    let mut facts = with_instances(&[["-", "-", "running"], ["-", "-", "-"]]);
    facts.plans.insert("web".into(), Plan { minimum: 1, ..Plan::default() });
    assert_eq!(codes(&facts), [""; 0]);

    let mut facts = with_instances(&[["-", "-", "running v2 20"], ["-", "-", "-"]]);
    let release = Some(Release { version: "v2".into(), order: 20 });
    facts.plans.insert("web".into(), Plan { release, ..Plan::default() });
    assert_eq!(codes(&facts), ["deploy-missing"]);
}

#[test]
fn weights_are_left_over_only_once_the_canary_is_gone() {
    let warns = |instances: &[[&str; 2]]| {
        let instances: Vec<_> = instances.iter().map(|[weight, tag]| [*weight, *tag, "-"]).collect();
        codes(&with_instances(&instances)) == ["leftover-weights"]
    };

    assert!(warns(&[["19", "-"], ["19", "-"]]));
    assert!(warns(&[["19", "-"], ["19", "-"], ["-", "-"]]));
    assert!(!warns(&[["19", "-"], ["19", "-"], ["2", "-"]]));
    assert!(!warns(&[["19", "-"], ["19", "-"], ["0", "green"]]));
    assert!(!warns(&[["19", "blue"], ["19", "blue"], ["-", "green"]]));
    assert!(!warns(&[["3", "-"], ["-", "-"]]));
}
