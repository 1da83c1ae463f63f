mod consent;
mod intents;
mod runs;
mod turns;

use std::time::Duration;

use serfdom_proto::serf::Certainty::{self, Confirmed, PossiblyStale, Waiting};
use serfdom_proto::swim::Instant;

use super::rule::Answer;
use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn release(version: &str, order: u64) -> Release {
    Release { version: version.into(), order }
}

/// A run with a healthy time of 10 s, of a deploy that began with this order.
fn intent(kind: Kind, version: &str, order: u64) -> Intent {
    let terms = Terms { began: order, healthy_time: 10 * SECOND, ..Terms::default() };
    Intent { release: release(version, order), kind, is_forced: false, terms: Some(terms) }
}

/// An installer whose disk and script take no time.
struct Bench {
    installer: Installer,
    now: Instant,
    wanted: Option<Release>,
    forced: u64,
    certainty: Certainty,
    intent: Option<Intent>,
    answer: Option<Answer>,
    /// What the installer has last announced about its failures.
    standing: Standing,
    has_node_failure: bool,
    is_out: bool,
    is_node_drained: bool,
    has_bad_script: bool,
    has_bad_check: bool,
    /// It has no check, and its port is closed.
    lacks_port: bool,
    is_broken: bool,
    /// Its port refuses connections, but no check has failed yet.
    has_crashed: bool,
    is_script_taken: bool,
    has_hung_script: bool,
    disk: Option<Record>,
    scripts: Vec<String>,
}

impl Bench {
    fn start(disk: Option<Release>, wanted: Option<Release>, certainty: Certainty) -> Self {
        let settings = Settings {
            run: String::new(),
            drain_time: 2 * SECOND,
            timeout: SECOND,
            health_timeout: 3 * SECOND,
        };
        let mut installer = Installer::new(settings, false);
        if let Some(Release { version, order }) = disk {
            installer.restore(Record { version, order, ..Record::default() }, Instant::ZERO);
        }
        Self {
            installer,
            now: Instant::ZERO,
            wanted,
            forced: 0,
            certainty,
            intent: None,
            answer: None,
            standing: Standing::default(),
            has_node_failure: false,
            is_out: false,
            is_node_drained: false,
            has_bad_script: false,
            has_bad_check: false,
            lacks_port: false,
            is_broken: false,
            has_crashed: false,
            is_script_taken: false,
            has_hung_script: false,
            disk: None,
            scripts: Vec::new(),
        }
    }

    fn running(version: &str, order: u64) -> Self {
        let mut bench = Self::start(Some(release(version, order)), Some(release(version, order)), Confirmed);
        bench.after(0);
        bench
    }

    /// Returns the announcement after some seconds.
    fn after(&mut self, seconds: u32) -> String {
        for second in 0..=seconds {
            self.now += SECOND * u32::from(second > 0);
            let plan = Plan { release: self.wanted.clone(), forced: self.forced, ..Plan::default() };
            let around = Surroundings {
                id: "web",
                plan: &plan,
                certainty: self.certainty,
                intent: self.intent.as_ref(),
                answer: self.answer.as_ref(),
                has_node_failure: self.has_node_failure,
                is_out: self.is_out || self.is_broken || self.is_node_drained,
                is_node_drained: self.is_node_drained,
                failing_check: (self.has_bad_check || self.has_crashed).then(|| "refused".to_owned()),
                is_broken: self.is_broken || self.has_crashed,
                is_script_taken: self.is_script_taken,
            };
            while let Some(Work { record, script, time_left }) = self.installer.advance(&around, self.now) {
                if script.is_some() {
                    assert!(self.installer.is_held() && record.error.is_some());
                    self.scripts.push(record.version.clone());
                }
                if time_left.is_some() && self.lacks_port {
                    self.installer.end_work(Err(Failure::new("its port is closed")), self.now);
                    continue;
                }
                self.disk = Some(record);
                if script.is_some() && self.has_hung_script {
                    break;
                }
                let fails = script.is_some() && self.has_bad_script;
                self.installer.end_work(
                    if fails { Err(Failure::new("exit status 3")) } else { Ok(String::new()) },
                    self.now,
                );
            }
            self.standing = self.installer.standing(&around, self.now).0;
        }
        self.installer.deployment().to_string()
    }

    fn request(&mut self, version: &str, order: u64) -> Progress {
        self.send(Request::Install, version, order)
    }

    fn send(&mut self, request: Request, version: &str, order: u64) -> Progress {
        self.installer.request(&release(version, order), &request, self.wanted.as_ref(), self.now)
    }
}

#[test]
fn start_installs_only_what_is_missing_or_older() {
    let v2 = || Some(release("v2", 20));
    for (disk, wanted, certainty, announced, scripts) in [
        (None, v2(), Confirmed, "running v2 20", 1),
        (Some(release("v1", 10)), v2(), Confirmed, "running v2 20", 1),
        (Some(release("v1", 10)), v2(), PossiblyStale, "running v2 20", 1),
        (Some(release("v2", 15)), v2(), Confirmed, "running v2 15", 0),
        (Some(release("v3", 30)), v2(), Confirmed, "running v3 30", 0),
        (None, None, Confirmed, "running", 0),
        (Some(release("v1", 10)), None, Waiting, "waiting v1 10", 0),
        (Some(release("v1", 10)), None, PossiblyStale, "running v1 10", 0),
        (None, None, PossiblyStale, "waiting", 0),
    ] {
        let mut bench = Bench::start(disk, wanted, certainty);
        assert_eq!((bench.after(5).as_str(), bench.scripts.len()), (announced, scripts));
    }
}

#[test]
fn machine_that_has_served_without_a_version_may_do_so_again_without_its_cluster() {
    let mut first = Bench::start(None, None, Confirmed);
    first.after(0);
    let Record { version, order, .. } = first.disk.expect("it has a record");

    assert_eq!(Bench::start(Some(Release { version, order }), None, PossiblyStale).after(0), "running");
}

#[test]
fn script_waits_for_the_traffic_to_end_and_a_second_run_joins_the_first() {
    let mut bench = Bench::running("v1", 10);
    assert!(matches!(bench.request("v2", 20), Progress::Working(_)));
    assert_eq!((bench.after(1).as_str(), bench.scripts.len()), ("deploying v2 20", 0));

    assert!(matches!(bench.request("v2", 30), Progress::Working(_)));
    assert_eq!((bench.after(1).as_str(), bench.scripts.len()), ("running v2 30", 1));
    assert_eq!(bench.request("v2", 30), Progress::Done);
    assert_eq!(bench.request("v9", 25), Progress::Superseded("v2".into()));
}

#[test]
fn outdated_instance_restarts_by_itself_only_while_it_is_out_of_rotation() {
    let mut bench = Bench::running("v1", 10);
    bench.wanted = Some(release("v2", 20));
    assert_eq!(bench.after(60), "running v1 10");

    bench.is_node_drained = true;
    assert_eq!(bench.after(60), "waiting v1 10");
    bench.is_node_drained = false;
    assert_eq!(bench.after(0), "running v2 20");
}

#[test]
fn drain_that_ends_as_the_version_arrives_lets_no_old_version_in() {
    let mut bench = Bench::running("v1", 10);
    bench.is_out = true;
    bench.after(0);

    (bench.is_out, bench.wanted) = (false, Some(release("v2", 20)));
    assert_eq!(bench.after(0), "deploying v2 20");
}

#[test]
fn failed_deploy_stays_out_until_the_operator_acts() {
    let mut bench = Bench::running("v1", 10);
    bench.has_bad_check = true;
    bench.request("v2", 20);
    assert_eq!((bench.after(600).as_str(), bench.scripts.len()), ("failed v2 20", 1));
    assert_eq!(bench.request("v2", 20), Progress::Failed(Failure::new("not healthy after 3s: refused")));
    assert!(bench.disk.as_ref().is_some_and(|record| record.error.is_some()));

    // A rollback has finished without this member.
    (bench.has_bad_check, bench.wanted) = (false, Some(release("v1", 30)));
    assert_eq!(bench.after(0), "running v1 30");
    assert_eq!(bench.disk.and_then(|record| record.error), None);
}

#[test]
fn script_that_keeps_stopping_its_agent_is_only_repeated_at_once_the_first_time() {
    let interrupted_after = |disk: Option<Record>| {
        let mut bench = Bench::start(None, Some(release("v2", 20)), Confirmed);
        bench.has_hung_script = true;
        if let Some(record) = disk {
            bench.installer.restore(record, bench.now);
        }
        bench.after(2);
        bench
    };

    let second = interrupted_after(interrupted_after(None).disk);
    assert_eq!(second.scripts, ["v2"]);

    let mut third = interrupted_after(second.disk);
    assert_eq!((third.after(297).as_str(), third.scripts.len()), ("failed v2 20", 0));
    third.after(1);
    assert_eq!(third.scripts, ["v2"]);
}

#[test]
fn catching_up_is_tried_again_and_counts_as_failed_meanwhile() {
    let mut bench = Bench::start(None, Some(release("v2", 20)), Confirmed);
    bench.has_bad_script = true;
    assert_eq!((bench.after(40).as_str(), bench.scripts.len()), ("failed v2 20", 4));

    bench.has_bad_script = false;
    assert_eq!(bench.after(40), "running v2 20");
}

#[test]
fn drain_time_counts_from_when_the_instance_left_the_rotation() {
    let seconds_until_script = |prepare: fn(&mut Bench)| {
        let mut bench = Bench::running("v1", 10);
        prepare(&mut bench);
        bench.request("v2", 20);
        (0..10).find(|&seconds| {
            bench.after(seconds.min(1));
            !bench.scripts.is_empty()
        })
    };

    assert_eq!(seconds_until_script(|_| {}), Some(2));
    assert_eq!(seconds_until_script(|bench| bench.is_broken = true), Some(0));
    let drained_a_second_ago = |bench: &mut Bench| {
        bench.is_out = true;
        bench.after(1);
    };
    assert_eq!(seconds_until_script(drained_a_second_ago), Some(1));
    let has_recovered = |bench: &mut Bench| {
        bench.is_broken = true;
        bench.after(5);
        bench.is_broken = false;
        bench.after(0);
    };
    assert_eq!(seconds_until_script(has_recovered), Some(2));
}

#[test]
fn script_waits_for_that_of_another_instance() {
    let mut bench = Bench::running("v1", 10);
    bench.is_script_taken = true;
    bench.request("v2", 20);
    assert_eq!((bench.after(60).as_str(), bench.scripts.len()), ("deploying v2 20", 0));

    bench.is_script_taken = false;
    assert_eq!(bench.after(0), "running v2 20");
}

#[test]
fn reinstall_runs_the_script_once_for_each_run() {
    let mut bench = Bench::running("v1", 10);
    for _ in 0..2 {
        bench.send(Request::Reinstall, "v1", 20);
        assert_eq!((bench.after(5).as_str(), bench.scripts.len()), ("running v1 20", 1));
    }
    assert_eq!(bench.send(Request::Reinstall, "v1", 20), Progress::Done);
}

#[test]
fn instance_returns_when_its_checks_pass_too_late_unless_its_script_has_failed() {
    for (has_bad_script, wanted) in [(false, "running v2 20"), (true, "failed v2 20")] {
        for restarts in [false, true] {
            let mut bench = Bench::running("v1", 10);
            (bench.has_bad_check, bench.has_bad_script) = (true, has_bad_script);
            bench.request("v2", 20);
            assert_eq!(bench.after(600), "failed v2 20");

            if restarts {
                bench.installer = Installer::new(bench.installer.settings.clone(), false);
                bench.installer.restore(bench.disk.clone().expect("it has a record"), bench.now);
            }
            bench.has_bad_check = false;
            assert_eq!((bench.after(1).as_str(), bench.scripts.len()), (wanted, 1));
            assert_eq!(bench.disk.is_some_and(|record| record.error.is_some()), has_bad_script);
        }
    }
}

#[test]
fn instance_without_a_check_is_out_while_its_port_is_closed() {
    let mut bench = Bench::running("v1", 10);
    bench.request("v2", 20);
    assert_eq!(bench.after(5), "running v2 20");

    bench.lacks_port = true;
    bench.send(Request::Reject(String::new()), "v2", 20);
    bench.installer.await_port(bench.now);
    assert_eq!(bench.after(20), "failed v2 20");

    bench.lacks_port = false;
    assert_eq!((bench.after(20).as_str(), bench.scripts.len()), ("running v2 20", 1));
}

#[test]
fn looks_at_a_closed_port_leave_the_pauses_between_retries_as_they_are() {
    let mut bench = Bench::start(None, Some(release("v2", 20)), Confirmed);
    bench.lacks_port = true;
    assert_eq!((bench.after(100).as_str(), bench.scripts.len()), ("failed v2 20", 5));

    bench.lacks_port = false;
    assert_eq!((bench.after(10).as_str(), bench.scripts.len()), ("running v2 20", 5));
}

#[test]
fn machine_that_has_missed_a_forced_deploy_installs_once_more() {
    for (order, forced, scripts) in [(10, 20, 1), (20, 20, 0), (10, 0, 0)] {
        let mut booting = Bench::start(Some(release("v1", order)), Some(release("v1", 30)), Confirmed);
        booting.forced = forced;
        assert!(booting.after(60).starts_with("running v1"));
        assert_eq!(booting.scripts.len(), scripts);
    }

    let mut drained = Bench::running("v1", 10);
    (drained.is_node_drained, drained.wanted, drained.forced) = (true, Some(release("v1", 20)), 20);
    assert_eq!(drained.after(60), "waiting v1 10");
    drained.is_node_drained = false;
    assert_eq!((drained.after(60).as_str(), drained.scripts.len()), ("running v1 20", 1));
}

#[test]
fn hung_script_is_superseded_by_another_version_but_not_by_a_second_run() {
    let is_superseded = |overtake: fn(&mut Bench)| {
        let mut bench = Bench::running("v1", 10);
        bench.has_hung_script = true;
        bench.request("v2", 20);
        bench.after(5);
        overtake(&mut bench);
        bench.after(0);
        bench.installer.is_superseded()
    };

    assert!(is_superseded(|bench| _ = bench.request("v3", 30)));
    assert!(is_superseded(|bench| bench.wanted = Some(release("v1", 30))));
    assert!(is_superseded(|bench| _ = bench.send(Request::Reinstall, "v2", 30)));
    assert!(!is_superseded(|bench| _ = bench.request("v2", 30)));
    assert!(!is_superseded(|bench| bench.wanted = Some(release("v2", 30))));
    assert!(!is_superseded(|_| {}));
}

#[test]
fn later_deploy_wins_even_with_a_slow_clock() {
    let plan = Plan { release: Some(release("v2", 20)), ..Plan::default() };

    assert_eq!(plan.begin("v4", &[&release("v3", 30)], 5), release("v4", 31));
    assert_eq!(plan.finish(&release("v1", 10), false), Err(&release("v2", 20)));
}

#[test]
fn format_1_of_the_plan_is_read_and_written() {
    let value = br#"{"format":1,"version":"v2","order":20,"previous":"v1"}"#;
    let plans = read_plans([
        ("_serf_service/minimum/db", &b"many"[..]),
        ("_serf_service/minimum/web", b"3"),
        ("_serf_service/version/api", br#"{"format":1,"version":"$(reboot)","order":1}"#),
        ("_serf_service/version/web", value),
    ]);
    let web = Plan { release: Some(release("v2", 20)), previous: Some("v1".into()), forced: 0, minimum: 3 };
    assert_eq!(Vec::from_iter(plans), [("web".to_owned(), web.clone())]);
    assert_eq!(
        [release_key("Web"), minimum_key("Web")],
        ["_serf_service/version/web", "_serf_service/minimum/web"]
    );

    let first = Plan { release: Some(release("v1", 10)), ..Plan::default() };
    assert_eq!(first.finish(&release("v2", 20), false).as_deref(), Ok(&value[..]));
    assert_eq!(web.finish(&release("v2", 20), false).as_deref(), Ok(&value[..]));
}

#[test]
fn format_1_of_the_plan_keeps_the_order_of_a_forced_deploy() {
    let read = |value: &[u8]| read_plans([("_serf_service/version/web", value)])["web"].clone();
    let value = br#"{"format":1,"version":"v1","order":20,"forced":20}"#;
    assert_eq!(Plan::default().finish(&release("v1", 20), true).as_deref(), Ok(&value[..]));

    let later = read(&read(value).finish(&release("v1", 30), false).expect("it is the latest"));
    assert_eq!([10, 20].map(|order| later.outdates(&release("v1", order))), [true, false]);

    let absurd = read(br#"{"format":1,"version":"v1","order":20,"forced":99}"#);
    assert!(!absurd.outdates(&release("v1", 20)), "it would be installed without end");
}

#[test]
fn version_is_one_harmless_word() {
    for valid in ["v18", "1.2.3+build-7", "sha256:0f3a", "app@2"] {
        assert_eq!(check_version(valid), Ok(()));
    }
    for invalid in ["", "-rf", "..", "a b", "a/b", "$x", "a;b", "v\u{e9}", &"1".repeat(129)] {
        assert!(check_version(invalid).is_err(), "{invalid}");
    }
    assert_eq!(Deployment::parse("running v1 -1"), None);
}

#[test]
fn member_with_an_absurd_order_does_not_block_deploys_once_it_is_gone() {
    let plan = Plan::default();
    for order in [i64::MAX as u64, u64::MAX - 1, u64::MAX] {
        let beside_it = plan.begin("v2", &[&release("v1", order)], 100);
        let announced =
            Deployment::parse(&format!("running v2 {}", beside_it.order)).expect("it is readable");

        assert!(beside_it.yields_to(&plan.begin("v0", &[&announced.release], 101)), "{order}");
    }
}

#[test]
fn standing_fits_into_the_reserved_room_and_leaves_the_rest_readable() {
    let deployment = Deployment { stage: Stage::Deploying, release: release(&"1".repeat(128), 9 << 49) };
    for letters in ["", "f", "o", "of", "ofr"] {
        let standing = Standing::parse(&format!("running v1 1 {letters};1f"));
        let announced = deployment.announced(standing, u32::MAX);

        assert_eq!((standing.letters().as_str(), Standing::parse(&announced)), (letters, standing));
        assert_eq!(Deployment::parse(&announced).as_ref(), Some(&deployment));
        assert!(announced.len() <= Deployment::longest().len() && announced.ends_with(";ffffffff"));
    }
    assert!(Standing::parse("running v1 1 l;1f").has_failed, "as 0.6.0 announces repeated failures");
}
