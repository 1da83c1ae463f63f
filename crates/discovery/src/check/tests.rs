//! A check with its port watch, in virtual time.

use std::time::Duration;

use serde_json::{Value, json};
use serfdom_proto::swim::Instant;

use self::Application::{Down, Errors, Forwarded, Hung, Ready};
use super::commands::Effect;
use super::port::PortWatch;
use super::state::State;
use super::{Check, Outcome};
use crate::service::suspicion::Symptom;
use crate::service::{CheckResult, CheckStatus};
use crate::testing::formats::config;

const STEP: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Application {
    Ready,
    Down,
    Errors,
    /// Its attempts time out at once, which saves the bench from keeping them open.
    Hung,
    /// It answers without a listener on this machine.
    Forwarded,
}

struct Bench {
    check: Check,
    state: State,
    watch: PortWatch,
    now: Instant,
    due: Instant,
    is_drained: bool,
    /// Whether the application's life falls between two looks at the listeners.
    is_watch_late: bool,
    attempts: usize,
    /// How often the check has gone from passing to suspect or failing, or back.
    changes: usize,
}

impl Bench {
    /// A passing check with the agent's defaults, apart from these settings. Its last regular attempt was a second ago.
    fn new(settings: Value) -> Self {
        let mut text = json!({"tcp": "a:1", "every": "5s", "default_falls": 3});
        text.as_object_mut().expect("an object").extend(settings.as_object().expect("an object").clone());
        let check = config(&json!({"checks": [text]})).checks.remove(0);

        let (state, watch, now) = (State::without_result(true), PortWatch::default(), Instant::ZERO);
        let mut bench = Self {
            check,
            state,
            watch,
            now,
            due: now,
            is_drained: false,
            is_watch_late: false,
            attempts: 0,
            changes: 0,
        };
        bench.run(Ready, 1.0);
        Self { attempts: 0, changes: 0, ..bench }
    }

    fn result(&self) -> CheckResult {
        self.state.result("check")
    }

    fn symptom(&self) -> Option<Symptom> {
        self.result().suspicion.map(|suspicion| suspicion.symptom)
    }

    fn is_out(&self) -> bool {
        self.state.is_failing() || self.symptom().is_some()
    }

    /// Returns after how many seconds the check has first changed.
    fn run(&mut self, application: Application, seconds: f64) -> Option<f64> {
        let (start, mut first_change) = (self.now, None);
        while self.now.since(start).as_secs_f64() < seconds {
            let was_out = self.is_out();
            self.step(application);
            if self.is_out() != was_out {
                first_change.get_or_insert_with(|| self.now.since(start).as_secs_f64());
                self.changes += 1;
            }
            self.now += STEP;
        }
        first_change
    }

    fn step(&mut self, application: Application) {
        if !self.is_watch_late {
            self.watch.observe(Some(!matches!(application, Down | Forwarded)), self.now);
        }
        let standing = self.state.standing(&self.check);
        let is_extra = self.now < self.due;
        if is_extra && self.watch.extra_attempt(&self.check, standing).is_none_or(|time| self.now < time) {
            return;
        }

        let has_failed = !matches!(application, Ready | Forwarded);
        let status = if has_failed { CheckStatus::Failing } else { CheckStatus::Passing };
        let mut outcome = Outcome { is_extra, ..Outcome::new(status, format!("attempt {}", self.attempts)) };
        outcome.is_drained = self.is_drained;
        outcome.evidence.closed_ports.extend((application == Down).then_some(80));
        outcome.evidence.symptom = match application {
            Down => Symptom::Refused,
            Hung => Symptom::Timeout,
            _ => Symptom::Errors,
        };

        if !is_extra || (standing.is_failing && !has_failed) {
            self.due = self.now + self.check.every;
        }
        self.watch.record(has_failed, self.now);
        self.state.record_outcome(&self.check, &outcome, format_args!("it"), self.now);
        self.attempts += 1;
    }
}

#[test]
fn healthy_application_gets_no_extra_attempt() {
    for application in [Ready, Forwarded] {
        let mut bench = Bench::new(json!({}));
        bench.run(application, 1.0);
        bench.attempts = 0;
        assert_eq!((bench.run(application, 100.0), bench.attempts), (None, 20));
    }
}

#[test]
fn restart_is_a_suspicion_that_ends_with_it_whatever_the_interval() {
    for settings in
        [json!({}), json!({"every": "1h"}), json!({"falls": 1}), json!({"every": "10s", "rises": 5})]
    {
        let mut bench = Bench::new(settings.clone());
        assert_eq!(
            (bench.run(Down, 2.0), bench.symptom()),
            (Some(0.0), Some(Symptom::Refused)),
            "{settings}"
        );
        assert_eq!(bench.run(Ready, 1.0), Some(0.0), "{settings}");
    }
}

#[test]
fn crash_is_noticed_even_if_only_an_attempt_has_seen_the_start() {
    let mut bench = Bench::new(json!({"every": "1h"}));
    bench.run(Down, 0.9);
    bench.is_watch_late = true;
    assert!(bench.run(Ready, 0.25).is_some());

    bench.is_watch_late = false;
    assert!(bench.run(Down, 1.0).is_some());
}

#[test]
fn only_regular_attempts_fail_a_check_and_the_error_of_a_suspicion_stays() {
    let mut bench = Bench::new(json!({}));
    bench.run(Down, 13.9);
    assert_eq!((bench.state.is_failing(), bench.result().error.as_str()), (false, "attempt 0"));

    bench.run(Down, 0.2);
    assert!(bench.state.is_failing() && !bench.result().is_suspect());
}

#[test]
fn error_needs_a_second_one_and_a_timeout_does_not() {
    let mut bench = Bench::new(json!({}));
    assert_eq!([bench.run(Errors, 4.3), bench.run(Ready, 4.7)], [None; 2]);
    assert_eq!(bench.run(Errors, 1.0), Some(0.5));

    let mut bench = Bench::new(json!({}));
    assert_eq!((bench.run(Hung, 4.3), bench.result().counts_as_failure()), (Some(4.0), false));
    bench.run(Hung, 0.5);
    assert!(bench.result().counts_as_failure());
}

#[test]
fn own_falls_and_commands_raise_no_suspicion() {
    for settings in [json!({"falls": 3}), json!({"tcp": ""})] {
        let mut bench = Bench::new(settings);
        assert_eq!((bench.run(Down, 14.1), bench.attempts), (Some(14.0), 3));
    }
}

#[test]
fn failed_check_returns_when_a_slow_starter_is_ready() {
    for (seconds_to_start, limit) in [(0.0, 0.1), (20.2, 0.6), (700.0, 5.1)] {
        let mut bench = Bench::new(json!({"every": "1h"}));
        bench.run(Down, 3.0 * 3600.0);
        assert!(bench.state.is_failing());

        bench.run(Errors, seconds_to_start);
        assert!(bench.run(Ready, 6.0).is_some_and(|seconds| seconds <= limit), "{seconds_to_start}");
    }
}

#[test]
fn own_rises_or_falls_keeps_the_interval_after_a_failure() {
    for (settings, seconds) in [(json!({"rises": 4}), 15.0), (json!({"falls": 1}), 5.0)] {
        let mut bench = Bench::new(settings);
        bench.run(Down, 22.0);
        assert_eq!(bench.run(Ready, 20.0), Some(seconds));
    }
}

#[test]
fn crash_loop_stays_out_and_is_named_until_the_application_has_stayed_up() {
    for (up, down) in [(0.3, 0.3), (6.0, 1.0), (29.0, 1.0), (2.0, 20.0)] {
        let mut bench = Bench::new(json!({}));
        for _ in 0..20 {
            bench.run(Down, down);
            bench.run(Ready, up);
        }
        assert_eq!((bench.changes, bench.symptom()), (5, Some(Symptom::Recovering)), "{up} {down}");
        assert!(bench.result().counts_as_failure() && bench.result().error.contains("crash loop"));

        assert!(bench.run(Ready, 31.0).is_some_and(|seconds| (up + seconds - 30.0).abs() < 0.1));
        bench.run(Down, 1.0);
        assert_eq!(bench.run(Ready, 1.0), Some(0.0));
    }
}

#[test]
fn rare_restarts_and_those_during_a_drain_lead_to_no_probation() {
    for (is_drained, uptime) in [(false, 35.0), (true, 1.0)] {
        let mut bench = Bench { is_drained, ..Bench::new(json!({})) };
        for _ in 0..5 {
            assert_eq!([bench.run(Down, 1.0), bench.run(Ready, uptime)], [Some(0.0); 2]);
        }
    }
}

#[test]
fn lone_timeouts_end_at_once_and_neither_begin_nor_prolong_a_probation() {
    let time_out_once = |bench: &mut Bench| {
        bench.due = bench.now;
        bench.run(Hung, 0.01)
    };

    let mut bench = Bench::new(json!({"every": "1h"}));
    for _ in 0..10 {
        assert_eq!(time_out_once(&mut bench), Some(0.0));
        assert!(bench.run(Ready, 5.0).is_some_and(|seconds| seconds <= 0.5));
    }

    for application in [Down, Ready, Down, Ready, Down, Ready] {
        bench.run(application, 1.0);
    }
    assert_eq!([bench.run(Ready, 20.0), time_out_once(&mut bench)], [None; 2]);
    assert!(bench.result().counts_as_failure(), "a timeout is no recovery");
    assert!(bench.run(Ready, 20.0).is_some_and(|seconds| seconds < 10.0));
}

#[test]
fn probation_only_names_a_closed_port_soon_after_a_crash() {
    for (failure, ports) in [(Errors, &[][..]), (Hung, &[]), (Down, &[80])] {
        let mut bench = Bench::new(json!({}));
        for _ in 0..3 {
            bench.run(failure, 5.0);
            bench.run(Ready, 5.0);
        }
        let suspicion = bench.result().suspicion.expect("it is on probation");
        assert_eq!((suspicion.symptom, &suspicion.crashed_ports[..]), (Symptom::Recovering, ports));

        bench.run(Ready, 11.0);
        assert!(bench.result().suspicion.is_some_and(|it| it.crashed_ports.is_empty()));
    }
}

#[test]
fn port_counts_as_closed_until_the_server_is_ready() {
    let mut bench = Bench::new(json!({}));
    bench.run(Down, 1.0);
    bench.run(Errors, 8.0);
    assert_eq!(bench.result().suspicion.expect("it is suspect").closed_ports, [80]);
}

#[test]
fn second_restart_by_a_command_is_excused_but_the_next_crash_is_not() {
    for restart in [Down, Errors] {
        let (mut bench, mut effect) = (Bench::new(json!({})), Effect::default());
        bench.state.note_command(&mut effect, bench.now);
        assert!(bench.run(restart, 8.0).is_some(), "the first may be a crash after the reload of a proxy");
        bench.run(Ready, 60.0);

        bench.state.note_command(&mut effect, bench.now);
        assert_eq!([bench.run(restart, 8.0), bench.run(Ready, 5.0)], [None; 2]);
        assert_eq!(bench.run(Down, 1.0), Some(0.0));
    }
}

#[test]
fn crash_between_two_runs_does_not_make_a_restarting_command_harmless() {
    let (mut bench, mut effect) = (Bench::new(json!({})), Effect::default());
    bench.state.note_command(&mut effect, bench.now);
    for (condition, seconds) in [(Down, 1.0), (Ready, 60.0), (Down, 1.0), (Ready, 60.0)] {
        bench.run(condition, seconds);
    }

    bench.state.note_command(&mut effect, bench.now);
    assert_eq!(bench.run(Down, 1.0), None);
}

#[test]
fn errors_and_timeouts_get_few_extra_attempts() {
    for (failure, every, seconds) in [(Errors, "10s", 25.0), (Errors, "30s", 85.0), (Hung, "30s", 85.0)] {
        let mut bench = Bench::new(json!({"every": every}));
        bench.run(failure, seconds);
        assert!(bench.is_out() && bench.attempts <= 13, "{every}: {}", bench.attempts);
    }
}

#[test]
fn format_of_a_probation_that_the_last_release_hands_over() {
    let mut bench = Bench::new(json!({}));
    let doubt = json!({"suspicion": {"symptom": "flaky"}, "error": "status 500", "strikes": 3, "onset": "errors",
        "pause": null, "is_excused": false});
    bench.state = serde_json::from_value(json!({"has_result": true, "doubt": doubt})).expect("it is valid");

    assert_eq!((bench.symptom(), bench.result().error.as_str()), (Some(Symptom::Recovering), "status 500"));
    assert_eq!(bench.run(Ready, 31.0), Some(30.0));
}

#[test]
fn suspicion_and_probation_outlast_a_handover_and_still_end() {
    for crashes in [1, 3] {
        let mut bench = Bench::new(json!({"every": "1h"}));
        for _ in 0..crashes {
            bench.run(Ready, 1.0);
            bench.run(Down, 1.0);
        }

        let (before, handed) = (bench.result(), json!(bench.state));
        bench.state = serde_json::from_value(handed).expect("its own format");
        bench.watch = PortWatch::default();
        assert_eq!(bench.result(), before);
        assert_eq!(bench.run(Ready, 31.0), Some(if crashes == 1 { 0.0 } else { 30.0 }));
    }
}
