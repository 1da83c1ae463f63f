use super::*;
use crate::deploy::run::{Delay, Listed, Presence, Run, Step, Stop};

/// A run for v2.
fn run(kind: Kind) -> Run {
    Run::new(Intent { release: release("v2", 20), kind, is_forced: false }, &[])
}

/// Each line is a member, a stage, a version, and any further words about it.
fn listing(lines: &[&str]) -> Vec<Listed> {
    let listed = |line: &&str| {
        let words: Vec<&str> = line.split(' ').collect();
        let has = |word| words[3..].contains(&word);
        let presences = [
            ("unreachable", Presence::Unreachable),
            ("drained", Presence::Drained),
            ("down", Presence::Failed),
        ];
        let presence = presences.into_iter().find(|(word, _)| has(word)).map_or(Presence::Up, |(_, it)| it);
        Listed {
            member: words[0].to_owned(),
            presence,
            deployment: Deployment::parse(&format!("{} {} 10", words[1], words[2])).expect("it is valid"),
            is_in_rotation: words[1] == "running" && presence == Presence::Up && !has("failing"),
            is_selected: !has("unselected"),
            failing_check: has("failing").then(|| "refused".to_owned()),
        }
    };
    lines.iter().map(listed).collect()
}

fn names(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn batch(test: &str, candidates: &str, is_single: bool) -> Step {
    Step::Batch { test: names(test), candidates: names(candidates), is_single }
}

fn take_turn(run: &mut Run, member: &str, has_passed: bool) {
    run.begin_batch(member.to_owned());
    run.end_turn(member.to_owned(), has_passed);
}

#[test]
fn deploy_begins_with_one_server_and_tests_it_before_each_batch_and_at_the_end() {
    let (mut run, old) =
        (run(Kind::Forward), listing(&["a running v1", "b running v1", "c running v1 down"]));
    assert_eq!(run.next(&old), batch("", "a b", true));

    take_turn(&mut run, "a", true);
    assert_eq!(run.next(&old), batch("a", "b", false));
    take_turn(&mut run, "b", true);
    assert_eq!(run.next(&old), Step::Finish { test: names("a b") });

    let lost = listing(&["a running v2 down", "b running v2"]);
    assert!(matches!(run.next(&lost), Step::Stop(Stop::Unhealthy { .. })));
}

#[test]
fn deploy_goes_no_further_than_what_an_earlier_run_has_left() {
    let unhealthy = Stop::Unhealthy { member: "a".into(), reason: "refused".into() };
    for (earlier, wanted) in [
        ("a running v2", Step::Watch(names("a"))),
        ("a running v2 failing", Step::Stop(unhealthy)),
        ("a running v2 unreachable", Step::Wait(Delay::Unreachable("a".into()))),
        ("a failed v2", batch("", "a", true)),
        ("a deploying v2", batch("", "a", true)),
        ("a failed v2 unselected", Step::Stop(Stop::FailedBefore("a".into()))),
        ("a deploying v2 unselected", Step::Wait(Delay::Installing("a".into()))),
        // These say nothing about the version.
        ("a running v1 failing", batch("", "a b", true)),
        ("a failed v3 unselected", batch("", "b", true)),
        ("a running v2 failing drained", batch("", "b", true)),
        ("a running v2 failing down", batch("", "b", true)),
    ] {
        assert_eq!(run(Kind::Forward).next(&listing(&[earlier, "b running v1"])), wanted, "{earlier}");
    }
}

#[test]
fn unreachable_member_goes_last_and_is_skipped_only_once_it_has_failed() {
    for kind in [Kind::Forward, Kind::Rollback] {
        let (mut run, silent) = (run(kind), listing(&["a running v1 unreachable", "b running v1"]));
        assert_eq!(run.next(&silent), batch("", "b", true));

        take_turn(&mut run, "b", true);
        assert_eq!(run.next(&silent), Step::Wait(Delay::Unreachable("a".into())));
        assert_eq!(
            run.next(&listing(&["a running v1 down", "b running v2"])),
            Step::Finish { test: names("b") }
        );
    }
}

#[test]
fn rollback_does_not_wait_for_servers_that_are_out_and_reports_them_at_the_end() {
    let (mut run, all) = (run(Kind::Rollback), listing(&["a failed v3", "b deploying v3", "c running v3"]));
    assert_eq!(run.next(&all), Step::Aside(names("a b")));
    names("a b").into_iter().for_each(|member| run.begin_aside(member));
    assert!(!run.awaits_batch());

    run.end_turn("a".into(), false);
    assert_eq!(run.next(&all), batch("", "c", true));
    take_turn(&mut run, "c", true);
    assert_eq!(run.next(&all), Step::AwaitTurns);

    run.end_turn("b".into(), false);
    assert_eq!(run.next(&all), Step::Stop(Stop::Failed(names("a b"))));
}

#[test]
fn server_that_has_gone_back_by_itself_still_gets_a_turn() {
    let intent = Intent { release: release("v2", 20), kind: Kind::Rollback, is_forced: false };
    let run = Run::new(intent, &listing(&["a failed v3", "b running v2"]));

    assert_eq!(run.next(&listing(&["a running v2", "b running v2"])), Step::Aside(names("a")));
}

#[test]
fn rollback_passes_one_failing_server_but_not_two_in_a_row() {
    let all = listing(&["a running v3", "b running v3", "c running v3", "d running v3", "e running v3"]);
    let mut run = run(Kind::Rollback);
    for (member, has_passed) in [("a", false), ("b", true), ("c", false)] {
        take_turn(&mut run, member, has_passed);
        assert!(matches!(run.next(&all), Step::Batch { .. }), "{member}");
    }

    take_turn(&mut run, "d", false);
    assert_eq!(run.next(&all), Step::Stop(Stop::FailedInARow(names("a c d"))));
}

#[test]
fn repeated_rollback_goes_no_further_while_its_version_works_nowhere() {
    let intent = Intent { release: release("v2", 20), kind: Kind::Rollback, is_forced: false };
    for (other, is_repaired, wanted) in [
        ("d running v3 down", false, Step::Stop(Stop::FailedInARow(names("a b")))),
        ("d running v3 down", true, batch("", "c", false)),
        ("d running v2", false, batch("", "c", false)),
    ] {
        let all = listing(&["a failed v2", "b failed v2", "c running v3", other]);
        let mut run = Run::new(intent.clone(), &all);
        assert_eq!(run.next(&all), Step::Aside(names("a b")));

        names("a b").into_iter().for_each(|member| run.begin_aside(member));
        run.end_turn("a".into(), false);
        run.end_turn("b".into(), is_repaired);
        assert_eq!(run.next(&all), wanted, "{other}");
    }
}

#[test]
fn failed_server_is_repaired_even_while_another_one_is_unhealthy() {
    let (mut run, all) =
        (run(Kind::Forward), listing(&["a running v2 failing", "b failed v2", "c running v1"]));
    assert_eq!(run.next(&all), batch("", "b", true));

    take_turn(&mut run, "b", true);
    assert!(matches!(run.next(&all), Step::Stop(Stop::Unhealthy { .. })));
}

#[test]
fn only_a_rollback_leaves_a_hung_batch_behind_and_only_one() {
    let (mut forward, mut rollback) = (run(Kind::Forward), run(Kind::Rollback));
    forward.begin_batch("a".into());
    assert!(forward.leave_batch().is_empty() && forward.awaits_batch());

    rollback.begin_batch("a".into());
    assert_eq!((rollback.leave_batch(), rollback.awaits_batch()), (names("a"), false));
    rollback.begin_batch("b".into());
    assert!(rollback.leave_batch().is_empty() && rollback.awaits_batch());
}
