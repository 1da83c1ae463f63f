use std::ops::ControlFlow::{Break, Continue};

use super::*;
use crate::deploy::turn::{Call, Ending, Reply, Timing, Turn};

const TIMING: Timing = Timing { healthy_time: Duration::from_secs(10), patience: Duration::from_secs(120) };

/// The turn of a member that installs at once. `test` gets the milliseconds since then. Returns the whole seconds too.
fn take(test: impl Fn(u128) -> Reply) -> (Ending, u64) {
    let (mut turn, mut time) = (Turn::new(Request::Install, TIMING, Instant::ZERO), Duration::ZERO);
    loop {
        let reply = match turn.call() {
            Call::Test => test(time.as_millis()),
            Call::Request(_) => Reply::Progress(Progress::Done),
        };
        match turn.record(reply, Instant::ZERO + time) {
            Continue(pause) => time += pause,
            Break(ending) => return (ending, time.as_secs()),
        }
    }
}

fn fails_in(seconds: &[u128]) -> impl Fn(u128) -> Reply {
    |time| Reply::Tested(seconds.contains(&(time / 1000)).then(|| "refused".to_owned()))
}

#[test]
fn stumble_begins_the_healthy_time_anew_until_the_patience_ends_and_a_long_one_fails() {
    let failed = || Ending::Unconfirmed("it did not stay healthy for 10s: refused".to_owned());

    assert_eq!(take(fails_in(&[])), (Ending::Passed, 10));
    assert_eq!(take(fails_in(&[3])), (Ending::Passed, 14));
    assert_eq!(take(fails_in(&[3, 12])), (Ending::Passed, 23));
    assert_eq!(take(fails_in(&[3, 4, 5])), (failed(), 5));
    assert_eq!(take(fails_in(&Vec::from_iter((3..999).step_by(8)))), (failed(), 131));
}

#[test]
fn refusal_of_a_slow_bridge_has_taken_nothing_out() {
    let mut turn = Turn::new(Request::Install, TIMING, Instant::ZERO);
    let mut answer = |progress| turn.record(Reply::Progress(progress), Instant::ZERO);

    assert!(answer(Progress::Working(AWAITS_BRIDGE.to_owned())).is_continue());
    assert_eq!(
        answer(Progress::Failed(Failure::new("no script"))),
        Break(Ending::Unconfirmed("no script".into()))
    );
}

#[test]
fn lone_failed_tests_change_nothing() {
    let fails_once = |time| Reply::Tested([2000, 5500, 9000].contains(&time).then(|| "timed out".to_owned()));
    assert_eq!(take(fails_once), (Ending::Passed, 10));
}

#[test]
fn silence_begins_the_healthy_time_anew_until_the_patience_ends() {
    let silent_in = |range: std::ops::Range<u128>| {
        move |time| if range.contains(&time) { Reply::Silent("lost".to_owned()) } else { Reply::Tested(None) }
    };

    assert_eq!(take(silent_in(5000..30_000)), (Ending::Passed, 40));
    assert_eq!(
        take(silent_in(5000..u128::MAX)),
        (Ending::Unconfirmed("the result is unknown: lost".into()), 130)
    );
}

#[test]
fn installation_is_overdue_until_its_step_changes() {
    let mut turn = Turn::new(Request::Install, TIMING, Instant::ZERO);
    let mut is_overdue = |step: &str, seconds| {
        let now = Instant::ZERO + SECOND * seconds;
        assert!(turn.record(Reply::Progress(Progress::Working(step.to_owned())), now).is_continue());
        turn.is_overdue(now)
    };

    let found = [
        is_overdue("script", 10),
        is_overdue("script", 130),
        is_overdue("script", 131),
        is_overdue("checks", 132),
    ];
    assert_eq!(found, [false, false, true, false]);
}
