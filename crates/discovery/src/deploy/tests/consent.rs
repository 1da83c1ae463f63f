//! The installer's part in the rule: what it announces, and when it keeps its version.

use super::*;
use crate::deploy::rule::Unwell;

fn answer(is_allowed: bool, has_only_failed: bool) -> Option<Answer> {
    Some(Answer {
        unwell: (!is_allowed).then(Unwell::default),
        has_spare: true,
        may_catch_up: !has_only_failed,
        is_served: false,
    })
}

/// It runs v1, and has been asked for v2.
fn asked(kind: Kind) -> Bench {
    let mut bench = Bench::running("v1", 10);
    (bench.intent, bench.answer) = (Some(intent(kind, "v2", 20)), answer(true, false));
    bench.request("v2", 20);
    bench
}

/// It runs v2, while a rollback to v1 is unfinished.
fn outdated() -> Bench {
    let mut bench = Bench::running("v2", 10);
    (bench.intent, bench.wanted) = (Some(intent(Kind::Rollback, "v1", 21)), Some(release("v1", 20)));
    bench
}

impl Bench {
    fn letters_after(&mut self, seconds: u32) -> String {
        self.after(seconds);
        self.standing.letters()
    }

    fn fail_for_a_second(&mut self) {
        self.has_crashed = true;
        self.after(1);
        self.has_crashed = false;
    }
}

#[test]
fn failure_counts_for_the_healthy_time_plus_an_uptime_of_under_a_minute() {
    for (uptime, seconds) in [(15, 25), (59, 69), (60, 10)] {
        let mut bench = asked(Kind::Forward);
        assert_eq!(bench.letters_after(2 + uptime), "");

        for _ in 0..2 {
            bench.fail_for_a_second();
            assert_eq!([bench.letters_after(seconds - 1), bench.letters_after(1)], ["f", ""], "{uptime}");
            bench.after(60);
            bench.fail_for_a_second();
            bench.after(uptime);
        }
    }
}

#[test]
fn absurd_healthy_time_in_a_stored_intent_is_harmless() {
    let mut bench = asked(Kind::Forward);
    bench.intent.iter_mut().flat_map(|it| &mut it.terms).for_each(|terms| terms.healthy_time = Duration::MAX);
    bench.after(5);
    bench.fail_for_a_second();
    assert_eq!(bench.letters_after(600), "f");
}

#[test]
fn instance_that_fails_itself_does_not_return_for_a_missing_spare() {
    for (is_broken, wanted) in [(false, "running v1 10"), (true, "running v2 20")] {
        let mut bench = asked(Kind::Forward);
        bench.after(1);
        bench.answer.iter_mut().for_each(|answer| answer.has_spare = false);
        bench.is_broken = is_broken;
        assert_eq!(bench.after(0), wanted);
    }
}

#[test]
fn installation_is_not_done_while_its_agent_holds_it_out() {
    let mut bench = Bench::start(Some(release("v1", 10)), None, Waiting);
    bench.request("v2", 20);
    bench.after(5);
    assert!(matches!(bench.request("v2", 20), Progress::Working(_)));

    bench.certainty = Confirmed;
    bench.after(0);
    assert_eq!(bench.request("v2", 20), Progress::Done);
}

#[test]
fn failures_before_the_first_pass_or_after_the_deploy_are_not_announced() {
    let mut bench = asked(Kind::Forward);
    bench.has_bad_check = true;
    bench.after(3);
    bench.has_bad_check = false;
    assert_eq!((bench.after(0).as_str(), bench.standing), ("running v2 20", Standing::default()));

    bench.wanted = Some(release("v2", 20));
    bench.fail_for_a_second();
    assert_eq!(bench.letters_after(0), "");
}

#[test]
fn failing_check_of_the_node_counts_unless_the_instance_was_out_before() {
    for (kind, was_out, wanted) in
        [(Kind::Forward, false, "f"), (Kind::Forward, true, ""), (Kind::Rollback, true, "o")]
    {
        let mut bench = asked(kind);
        bench.is_out = was_out;
        bench.after(0);
        bench.has_node_failure = true;
        assert_eq!(bench.letters_after(60), wanted);
    }
}

#[test]
fn instance_returns_during_its_drain_when_the_rule_says_no_and_can_be_asked_again() {
    let mut bench = asked(Kind::Forward);
    assert_eq!(bench.after(1), "deploying v2 20");

    bench.answer = answer(false, false);
    assert_eq!(bench.after(0), "running v1 10");
    bench.answer = answer(true, false);
    assert_eq!((bench.after(60).as_str(), bench.scripts.len()), ("running v1 10", 0));
    assert!(bench.request("v2", 20).is_postponed());

    bench.installer.end_postponement();
    bench.request("v2", 20);
    assert_eq!(bench.after(5), "running v2 20");
}

#[test]
fn instance_stays_in_rotation_until_it_has_an_answer() {
    let mut bench = asked(Kind::Forward);
    bench.answer = None;
    assert_eq!(bench.after(60), "running v1 10");
}

#[test]
fn instance_does_not_ask_for_an_older_command_or_if_it_is_out_or_counts_already() {
    let reinstalls = |bench: &mut Bench| {
        bench.after(5);
        bench.intent.iter_mut().for_each(|it| (it.release.order, it.is_forced) = (30, true));
        bench.send(Request::Reinstall, "v2", 30);
    };
    let preparations: [fn(&mut Bench); 3] = [
        |bench| bench.intent.iter_mut().for_each(|it| it.terms = None),
        |bench| bench.is_broken = true,
        reinstalls,
    ];

    for prepare in preparations {
        let mut bench = asked(Kind::Forward);
        prepare(&mut bench);
        let before = bench.scripts.len();
        bench.answer = answer(false, true);
        bench.after(5);
        assert_eq!(bench.scripts.len(), before + 1);
    }
}

#[test]
fn suspect_asks_the_rule_and_counts_for_it() {
    for (is_allowed, wanted) in [(false, "running v2 10"), (true, "failed v1 21")] {
        let mut bench = outdated();
        (bench.has_bad_check, bench.has_bad_script) = (true, true);
        bench.answer = answer(is_allowed, false);
        bench.request("v1", 21);
        assert_eq!((bench.after(3).as_str(), bench.standing.was_out), (wanted, false));
    }
}

#[test]
fn target_that_has_only_failed_replaces_no_version_by_itself() {
    for (has_only_failed, wanted) in [(true, "running v2 10"), (false, "running v1 20")] {
        let mut failing = outdated();
        (failing.is_broken, failing.answer) = (true, answer(false, has_only_failed));
        assert_eq!(failing.after(60), wanted);

        let mut booting = outdated();
        booting.installer.hold();
        assert_eq!(booting.after(60), "waiting v2 10");
        booting.answer = answer(false, has_only_failed);
        assert_eq!(booting.after(0), wanted);
    }

    let mut new = Bench::start(None, Some(release("v1", 20)), Confirmed);
    (new.intent, new.answer) = (outdated().intent, answer(false, true));
    assert_eq!(new.after(5), "running v1 20");
}

#[test]
fn crash_starts_no_installation_because_all_servers_may_crash_at_once() {
    let mut bench = outdated();
    (bench.has_crashed, bench.answer) = (true, answer(true, false));
    assert_eq!(bench.after(60), "running v2 10");
}

#[test]
fn crashed_server_goes_back_by_itself_once_the_target_has_served_for_the_healthy_time() {
    let serve = |bench: &mut Bench, is_served| {
        bench.answer = answer(true, false).map(|answer| Answer { is_served, ..answer });
    };
    let mut bench = outdated();
    serve(&mut bench, true);
    assert_eq!(bench.after(60), "running v2 10", "a server that serves waits for its turn");

    serve(&mut bench, false);
    bench.after(0);
    serve(&mut bench, true);
    bench.has_crashed = true;
    assert_eq!(bench.after(9), "running v2 10");
    bench.after(1);
    assert_eq!(bench.scripts, ["v1"]);
}

#[test]
fn rejected_instance_stays_in_rotation_and_is_installed_again_by_the_next_run() {
    let mut bench = asked(Kind::Forward);
    bench.after(5);
    assert_eq!(bench.send(Request::Reject(String::new()), "v2", 20), Progress::Done);
    assert_eq!((bench.after(600).as_str(), bench.standing.is_rejected), ("running v2 20", true));

    bench.intent.iter_mut().for_each(|it| it.release.order = 30);
    bench.request("v2", 30);
    assert_eq!(
        (bench.after(5).as_str(), bench.standing, bench.scripts.len()),
        ("running v2 30", Standing::default(), 2)
    );
    assert_eq!(bench.send(Request::Reject(String::new()), "v2", 20), Progress::Superseded("v2".into()));
}

#[test]
fn going_back_only_crashes_are_remembered() {
    for (has_crashed, letters) in [(false, ""), (true, "f")] {
        let mut bench = outdated();
        bench.answer = answer(true, false);
        bench.request("v1", 21);
        assert_eq!(bench.after(5), "running v1 21");

        for _ in 0..2 {
            (bench.has_bad_check, bench.has_crashed) = (true, has_crashed);
            bench.after(1);
            (bench.has_bad_check, bench.has_crashed) = (false, false);
            bench.after(1);
        }
        assert_eq!(bench.letters_after(0), letters);
    }
}

#[test]
fn failed_rollback_is_tried_again() {
    let mut bench = outdated();
    (bench.answer, bench.has_bad_script) = (answer(true, false), true);
    bench.request("v1", 21);
    assert_eq!(bench.after(3), "failed v1 21");

    bench.has_bad_script = false;
    assert_eq!(bench.after(5), "running v1 21");
}
