use super::*;
use crate::deploy::capacity::{Limits, Outage, Server};
use crate::deploy::listing::{Listed, Listing, Presence};
use crate::deploy::rule::{Cause, Unwell};
use crate::deploy::run::{Delay, Run, Step, Stop};
use crate::deploy::turn::{Ending, NotHealthy, Timing};
use crate::instance::Fitness;

/// A run for v2.
fn run(kind: Kind) -> Run {
    Run::new(intent(kind, "v2", 20), &[])
}

/// Each line is a member, a stage, a version, and any further words about it. An `early` release precedes the deploy.
fn listing(lines: &[&str]) -> Vec<Listed> {
    let listed = |line: &&str| {
        let words: Vec<&str> = line.split(' ').collect();
        let has = |word| words[3..].contains(&word);
        let presences = [
            ("unreachable", Presence::Unreachable),
            ("drained", Presence::Drained),
            ("down", Presence::Down),
            ("gone", Presence::Gone),
        ];
        let presence = presences.into_iter().find(|(word, _)| has(word)).map_or(Presence::Up, |(_, it)| it);
        let letters = [("was-out", "o"), ("recent", "f"), ("rejected", "r")]
            .map(|(word, it)| if has(word) { it } else { "" });
        let order = if words[2] == "v2" && !has("early") { 20 } else { 10 };

        let text = format!("{} {} {order} {}", words[1], words[2], letters.concat());
        Listed {
            member: words[0].to_owned(),
            presence,
            deployment: Deployment::parse(&text).expect("it is valid"),
            standing: Standing::parse(&text),
            fitness: match words[1] == "running" && presence == Presence::Up && !has("failing") {
                true if has("slow") => Fitness::MayServe,
                true => Fitness::Spare,
                false => Fitness::Down,
            },
            is_selected: !has("unselected"),
            failing_node_check: None,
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

fn unwell(members: &str, cause: Cause) -> Unwell {
    Unwell(names(members).into_iter().map(|member| (member, cause.clone())).collect())
}

fn wait(members: &str, cause: Cause) -> Step {
    Step::Wait(Delay::Unwell(unwell(members, cause)))
}

fn stop(members: &str, cause: Cause) -> Step {
    Step::Stop(Stop::Unwell(unwell(members, cause)))
}

fn refused() -> Cause {
    Cause::Check("refused".into())
}

fn outage_without(run: &Run, member: &str, listed: &[Listed]) -> Option<Outage> {
    let server = |it: &Listed| Server {
        member: it.member.clone(),
        service: "web".into(),
        status: String::new(),
        fitness: it.fitness,
    };
    let (servers, listed) = (listed.iter().map(server).collect(), listed.to_vec());
    let capacity = run.capacity(&Listing {
        service: "web".into(),
        plan: Plan::default(),
        intent: None,
        listed,
        servers,
    });

    let limits = Limits { size: 1, last: None, protected: capacity.redundant_groups().collect() };
    capacity.choose(&[member], &limits, |_| None).err()
}

fn take_turn(run: &mut Run, member: &str, is_in_batch: bool, has_passed: bool) {
    run.begin_turn(member, is_in_batch, &[]);
    run.end_turn(
        member,
        &if has_passed { Ending::Passed } else { Ending::Failed(Failure::new("exit status 3")) },
    );
}

#[test]
fn deploy_begins_with_one_server_and_tests_it_before_each_batch_and_at_the_end() {
    let (mut run, old) =
        (run(Kind::Forward), listing(&["a running v1", "b running v1", "c running v1 down"]));
    assert_eq!(run.next(&old), batch("", "a b", true));

    take_turn(&mut run, "a", true, true);
    assert_eq!(run.next(&old), batch("a", "b", false));
    take_turn(&mut run, "b", true, true);
    assert_eq!(run.next(&old), Step::Finish { test: names("a b") });

    assert_eq!(run.next(&listing(&["a running v2 down", "b running v2"])), stop("a", Cause::Down));
}

#[test]
fn deploy_goes_no_further_than_what_an_earlier_run_has_left() {
    for (earlier, wanted) in [
        ("a running v2", Step::Watch(names("a"))),
        ("a running v2 failing", wait("a", refused())),
        ("a running v2 failing early", wait("a", refused())),
        ("a running v2 failing was-out", wait("a", refused())),
        ("a running v2 recent", wait("a", Cause::Recent)),
        ("a running v2 unreachable", wait("a", Cause::Unreachable)),
        ("a running v2 down", wait("a", Cause::Down)),
        ("a failed v2", batch("", "a", true)),
        ("a running v2 rejected", batch("", "a", true)),
        ("a running v2 rejected unselected", stop("a", Cause::Turn)),
        ("a deploying v2", batch("", "a", true)),
        ("a failed v2 unselected", Step::Stop(Stop::Unwell(unwell("a", Cause::Installation)))),
        ("a deploying v2 unselected", Step::Wait(Delay::Installing("a".into()))),
        // These say nothing about the version.
        ("a running v1 failing", batch("", "a b", true)),
        ("a failed v3 unselected", batch("", "b", true)),
        ("a running v2 failing drained", batch("", "b", true)),
        ("a running v2 failing gone", batch("", "b", true)),
    ] {
        let all = listing(&[earlier, "b running v1"]);
        assert_eq!(Run::new(intent(Kind::Forward, "v2", 20), &all).next(&all), wanted, "{earlier}");
    }
}

#[test]
fn deploy_stops_at_once_if_an_updated_server_goes_down_while_it_runs() {
    let ill = listing(&["a running v2 down", "b running v1"]);
    let mut run = Run::new(intent(Kind::Forward, "v2", 20), &ill);
    assert_eq!(run.next(&ill), wait("a", Cause::Down));

    assert_eq!(run.next(&listing(&["a running v2", "b running v1"])), Step::Watch(names("a")));
    assert_eq!(run.next(&ill), stop("a", Cause::Down));
}

#[test]
fn only_a_failure_that_is_over_extends_the_wait() {
    let timing = Timing { healthy_time: 300 * SECOND, patience: 120 * SECOND };
    let limit = |cause| Delay::Unwell(unwell("a", cause)).limit(timing).as_secs();
    assert_eq!([limit(Cause::Recent), limit(refused())], [480, 120]);
}

#[test]
fn rollback_without_a_spare_only_waits_for_servers_that_may_return_by_themselves() {
    let failed = || Ending::Failed(Failure::new("exit status 3"));
    for (ending, other, stops) in [
        (failed(), "b running v3 drained", true),
        (failed(), "b running v3 unreachable", false),
        (Ending::Unconfirmed(String::new()), "b running v3 drained", true),
        (Ending::WasDown, "b running v3 drained", false),
    ] {
        let (mut run, all) = (run(Kind::Rollback), listing(&["a running v2 failing", other, "c running v3"]));
        run.begin_turn("a", true, &all);
        run.end_turn("a", &ending);

        let outage = outage_without(&run, "c", &all).expect("it is the last one");
        assert_eq!(run.stop_without_spare(&outage, &all).is_some(), stops, "{ending:?} {other}");
    }
}

#[test]
fn server_on_which_the_target_is_unwell_is_only_a_spare_for_another_such_server() {
    for (lines, is_spared) in [
        (["a running v2", "b running v3"], true),
        (["a running v2 recent", "b running v3"], false),
        (["a running v2 rejected", "b running v3"], false),
        (["a running v2 rejected was-out", "b running v3"], false),
        (["a running v2 rejected", "b running v2 rejected"], true),
    ] {
        assert_eq!(
            outage_without(&run(Kind::Rollback), "b", &listing(&lines)).is_none(),
            is_spared,
            "{lines:?}"
        );
    }
}

#[test]
fn server_that_has_refused_its_turn_is_still_a_spare() {
    let (mut run, all) = (run(Kind::Rollback), listing(&["a running v3", "b running v3"]));
    run.begin_turn("a", true, &all);
    run.end_turn("a", &Ending::Unconfirmed("the deploy bridge refuses".into()));

    assert_eq!(outage_without(&run, "b", &all), None);
}

#[test]
fn catching_up_repeats_only_the_installations_from_before_a_forced_deploy() {
    let mut intent = intent(Kind::CatchUp, "v2", 30);
    intent.terms.iter_mut().for_each(|terms| terms.forced = 20);

    let all = listing(&["a running v2", "b running v2 early"]);
    let mut run = Run::new(intent, &all);
    assert_eq!(run.next(&all), batch("", "b", false));
    assert_eq!(run.begin_turn("b", true, &all), Request::Reinstall);
}

#[test]
fn only_a_rollback_succeeds_while_all_servers_are_drained() {
    for all in ["a running v2 drained", "a running v3 drained"].map(|line| listing(&[line])) {
        assert_eq!(run(Kind::Rollback).next(&all), Step::Finish { test: Vec::new() });
        assert_eq!(run(Kind::Forward).next(&all), Step::Stop(Stop::NoneReached));
    }
}

#[test]
fn rollback_goes_on_with_one_unwell_server_or_fewer_than_are_well() {
    let ill = ["a running v2 failing", "b running v2 failing"];
    for (others, goes_on) in [
        (&[][..], false),
        (&["c running v2", "d running v2"], false),
        (&["c running v2", "d running v2", "e running v2"], true),
        (&["c running v2 early", "d running v2 early", "e running v2 early"], false),
    ] {
        let step = run(Kind::Rollback).next(&listing(&[&ill[..], others, &["z running v3"]].concat()));
        assert_eq!(step != wait("a b", refused()), goes_on, "{others:?}");
    }

    for innocent in ["a running v2 failing", "b running v2 failing early"] {
        let all = listing(&[ill[0], innocent, "z running v3"]);
        assert_eq!(run(Kind::Rollback).next(&all), batch("", "z", true), "{innocent}");
    }
}

#[test]
fn servers_that_were_out_before_a_rollback_do_not_count() {
    let all = listing(&["a running v2 failing was-out", "b running v2 failing was-out", "z running v3"]);
    assert_eq!(run(Kind::Rollback).next(&all), batch("", "z", true));
}

#[test]
fn skipped_member_neither_counts_nor_gets_a_turn() {
    let mut intent = intent(Kind::Forward, "v2", 20);
    intent.terms.iter_mut().for_each(|terms| terms.skipped.extend(names("a b")));

    let all = listing(&["a failed v2", "b running v1", "c running v1"]);
    assert_eq!(Run::new(intent, &all).next(&all), batch("", "c", true));
}

#[test]
fn forced_deploy_begins_with_the_servers_on_which_its_version_is_unwell() {
    let mut intent = intent(Kind::Forward, "v2", 20);
    (intent.release.order, intent.is_forced) = (30, true);

    let all = listing(&["a running v2", "b running v2 recent", "c running v1"]);
    let mut run = Run::new(intent, &all);
    assert_eq!(run.next(&all), batch("", "b", true));

    run.record_test("a".into(), Err(NotHealthy::Failing("refused".into())));
    assert_eq!(run.next(&all), batch("", "a b", true));
}

#[test]
fn member_that_fails_a_test_holds_the_run_up_and_is_watched_again() {
    let (mut run, all) = (run(Kind::Forward), listing(&["a running v2", "b running v1"]));
    take_turn(&mut run, "a", true, true);

    run.record_test("a".into(), Err(NotHealthy::Failing("refused".into())));
    assert_eq!([run.next(&all), run.next(&all)], [wait("a", refused()), Step::Watch(names("a"))]);
    run.record_test("a".into(), Ok(()));
    assert_eq!(run.next(&all), batch("a", "b", false));
}

#[test]
fn postponed_turn_is_a_wait_and_then_begins_again() {
    let (mut run, all) = (run(Kind::Forward), listing(&["a running v1"]));
    run.begin_turn("a", true, &all);
    run.end_turn("a", &Ending::Postponed("no spare".into()));

    assert_eq!(
        [run.next(&all), run.next(&all)],
        [
            Step::Wait(Delay::Postponed { member: "a".into(), reason: "no spare".into() }),
            batch("", "a", true)
        ]
    );
}

#[test]
fn unreachable_member_goes_last_and_is_skipped_only_once_it_has_failed() {
    for kind in [Kind::Forward, Kind::Rollback] {
        let (mut run, silent) = (run(kind), listing(&["a running v1 unreachable", "b running v1"]));
        assert_eq!(run.next(&silent), batch("", "b", true));

        take_turn(&mut run, "b", true, true);
        assert_eq!(run.next(&silent), Step::Wait(Delay::Unreachable("a".into())));
        assert_eq!(
            run.next(&listing(&["a running v1 down", "b running v2"])),
            Step::Finish { test: names("b") }
        );
    }
}

#[test]
fn run_succeeds_only_if_it_has_reached_a_server_and_all_with_its_version_are_well() {
    for kind in [Kind::Forward, Kind::Rollback, Kind::CatchUp] {
        assert_eq!(run(kind).next(&listing(&["a running v1 down"])), Step::Stop(Stop::NoneReached));
        assert_eq!(run(kind).next(&[]), Step::Finish { test: Vec::new() });
        assert_eq!(run(kind).next(&listing(&["a running v2 was-out recent"])), wait("a", Cause::Recent));
        assert_eq!(run(kind).next(&listing(&["a running v2 early failing"])), wait("a", refused()));
    }
}

#[test]
fn rollback_does_not_wait_for_servers_that_were_out_and_reports_them_at_the_end() {
    let mut run = run(Kind::Rollback);
    assert_eq!(
        run.next(&listing(&["a failed v3", "b deploying v3", "c running v3"])),
        Step::Aside(names("a b"))
    );
    take_turn(&mut run, "a", false, false);
    run.begin_turn("b", false, &[]);
    assert!(!run.awaits_batch());

    let all = listing(&["a failed v2 was-out", "b deploying v2 was-out", "c running v3"]);
    assert_eq!(run.next(&all), batch("", "c", true));
    take_turn(&mut run, "c", true, true);
    assert_eq!(run.next(&all), Step::AwaitTurns);

    run.end_turn("b", &Ending::Unconfirmed(String::new()));
    assert_eq!(run.next(&all), Step::Stop(Stop::Failed(names("a b"))));
}

#[test]
fn rollback_takes_slow_suspects_in_batches_and_only_broken_servers_at_once() {
    let mut run = run(Kind::Rollback);
    assert_eq!(run.next(&listing(&["a running v3 slow", "b running v3 failing"])), Step::Aside(names("b")));
    assert_eq!(run.next(&listing(&["a running v3 slow", "b running v3 slow"])), batch("", "a b", true));
}

#[test]
fn server_that_has_gone_back_by_itself_still_gets_a_turn() {
    let mut run = Run::new(intent(Kind::Rollback, "v2", 20), &listing(&["a failed v3", "b running v2"]));

    assert_eq!(run.next(&listing(&["a running v2", "b running v2"])), Step::Aside(names("a")));
}

#[test]
fn failed_turns_count_before_the_listing_shows_them() {
    let (mut run, all) = (run(Kind::Rollback), listing(&["a running v3", "b running v3", "c running v3"]));
    take_turn(&mut run, "a", true, false);
    assert_eq!(run.next(&all), batch("", "b c", true));

    take_turn(&mut run, "b", true, false);
    assert_eq!(run.next(&all), Step::Stop(Stop::Unwell(unwell("a b", Cause::Installation))));
}

#[test]
fn repeated_rollback_retries_and_waits_for_what_an_earlier_run_has_left() {
    for (left, is_repaired) in [("b failed v2", false), ("b deploying v2", false), ("b failed v2", true)] {
        let all = listing(&["a failed v2", left, "c running v3", "d running v2 early"]);
        let mut run = Run::new(intent(Kind::Rollback, "v2", 20), &all);
        assert_eq!(run.next(&all), Step::Aside(names("a b")));

        take_turn(&mut run, "a", false, false);
        run.begin_turn("b", false, &all);
        assert_eq!(run.next(&all), Step::AwaitTurns);

        take_turn(&mut run, "b", false, is_repaired);
        let all = listing(&["a failed v2", "b running v2", "c running v3"]);
        let stop = Step::Stop(Stop::Unwell(unwell("a b", Cause::Installation)));
        assert_eq!(run.next(&all), if is_repaired { batch("b", "c", false) } else { stop });
    }
}

#[test]
fn server_that_fails_for_a_moment_gets_no_target_that_has_only_failed() {
    let all =
        listing(&["a running v2 failing", "b running v2 failing", "c running v3 failing", "d waiting v3"]);
    assert_eq!(run(Kind::Rollback).next(&all), wait("a b", refused()));

    let all = listing(&["a running v2 failing", "b running v2", "c running v3 failing"]);
    assert_eq!(run(Kind::Rollback).next(&all), Step::Aside(names("c")));
}

#[test]
fn failed_server_is_repaired_even_while_another_one_is_unhealthy() {
    let mut run = run(Kind::Forward);
    assert_eq!(
        run.next(&listing(&["a running v2 failing", "b failed v2", "c running v1"])),
        batch("", "b", true)
    );

    take_turn(&mut run, "b", true, true);
    assert_eq!(
        run.next(&listing(&["a running v2 failing", "b running v2", "c running v1"])),
        wait("a", refused())
    );
}

#[test]
fn only_a_rollback_leaves_a_hung_batch_behind_and_only_while_the_rule_allows() {
    let mut forward = run(Kind::Forward);
    forward.begin_turn("a", true, &[]);
    forward.set_overdue("a", true);
    assert!(forward.awaits_batch());

    let (mut rollback, all) =
        (run(Kind::Rollback), listing(&["a running v3", "b running v3", "c running v3"]));
    for (member, wanted) in [("a", batch("", "b c", true)), ("b", Step::AwaitTurns)] {
        rollback.begin_turn(member, true, &all);
        rollback.set_overdue(member, true);
        assert_eq!((rollback.awaits_batch(), rollback.next(&all)), (false, wanted));
    }
}
