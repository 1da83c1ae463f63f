//! Restarts, with a handover and without one.

use serde_json::{Value, json};

use super::{Bench, error, reply, restored};
use crate::check::Outcome;
use crate::local::actions::Target::{self, DrainFile, LastReportFile, MemberState, ServicesFile, TagsFile};
use crate::local::actions::{CheckKey, Write};
use crate::local::handover::HandedLocal;
use crate::local::services::Report;
use crate::local::state::{DELAY, Restored};
use crate::service::placement::Layout;
use crate::testing::formats::{SECOND, config, consul_registration, registration};

impl Bench {
    /// The agent that follows this one. The handover passes through JSON, with a field of a later version.
    pub(super) fn restart(&mut self, settings: &Value, files: &[Target]) -> Self {
        let written = self.local.close(self.now);
        self.settle();
        reply(written);

        let mut json = json!(self.local.handover(Layout::default(), self.now));
        json["later"] = json!(1);
        let handover = serde_json::from_value(json).expect("a handover");
        Self::start(settings, Restored { handover: Some(handover), ..restored(files) })
    }

    /// The agent that starts from the files of this one, this long after the last report.
    pub(super) fn reboot(&self, settings: &Value, seconds: Option<u32>) -> Self {
        let report_age = seconds.map(|seconds| seconds * SECOND);
        let files = restored(&[ServicesFile, LastReportFile]);
        Self::start(settings, Restored { stored: self.stored.clone(), report_age, ..files })
    }

    fn report(&mut self, id: &str, result: Result<(), String>) {
        self.local.report(Report::OfService { id, check: None, result }, self.now);
    }

    /// Records an attempt of the first check of the node, and of the first service.
    fn attempt(&mut self, settings: &Value, result: &Result<(), String>) {
        let config = config(settings);
        let of_service = config.services[0].checks[0].attempts().expect("attempts");

        for (key, check) in keys().iter().zip([&config.checks[0], of_service]) {
            self.local.record_attempt(key, check, Outcome::from(result.clone()), self.now);
        }
        self.settle();
    }

    pub(super) fn failing_ids(&self) -> Vec<&str> {
        let failing = self.announcement.services.iter().filter(|service| service.is_failing());
        failing.map(|service| service.id.as_str()).collect()
    }
}

/// A node and a service, each with a check of this address.
fn with_checks(address: &str) -> Value {
    let checks = json!([{"name": "up", "tcp": address, "every": "1m", "falls": 2}]);
    json!({"checks": checks, "services": [{"name": "web", "port": 80, "checks": checks}]})
}

fn keys() -> [CheckKey; 2] {
    [None, Some("web".to_owned())].map(|service| CheckKey { service, name: "up".into() })
}

/// A service of each origin, all with a `ttl` of 10 s. Returns the configuration too.
fn with_ttls() -> (Bench, Value) {
    let settings = json!({"services": [{"name": "file", "port": 80, "checks": [{"ttl": "10s"}]}]});
    let mut bench = Bench::start(&settings, restored(&[ServicesFile, LastReportFile]));
    bench.add(registration("own", 80, json!([{"ttl": "10s"}])));
    bench.add(consul_registration("consul", 80, json!([{"ttl": "10s", "status": "passing"}])));
    (bench, settings)
}

#[test]
fn handover_keeps_services_drains_and_tags_and_fills_new_files() {
    let mut old = Bench::new(&[]);
    old.add(registration("own", 80, json!([{"ttl": "1h"}])));
    old.add(consul_registration("consul", 80, json!([{"ttl": "1h", "status": "warning"}])));
    old.report("own", Err("down".into()));
    old.local.set_drain("consul", true, "upgrade", old.now);
    old.set_tag("drained", "true");

    let new = old.restart(&json!({}), &[ServicesFile, TagsFile, DrainFile]);

    assert_eq!(new.announcement, old.announcement);
    assert_eq!(new.local.tags.announced(), old.local.tags.announced());
    assert_eq!(new.stored_ids(), ["consul", "own"]);
    assert_eq!(new.stored.services["consul"].drain_reason, "upgrade");
    assert_eq!(new.tag_keys(TagsFile), ["drained"]);
    assert!(matches!(new.written[&DrainFile], Write::DrainFile(true)));
}

#[test]
fn handover_keeps_the_rest_of_a_ttl_and_of_remove_after() {
    let mut old = Bench::new(&[]);
    old.add(registration("web", 80, json!([{"ttl": "10s", "remove_after": "20s"}])));
    old.now += 4 * SECOND;

    let mut new = old.restart(&json!({}), &[]);
    assert_eq!(new.local.next_deadline(), Some(new.now + 6 * SECOND));

    new.now += 6 * SECOND;
    new.settle();
    new.now += 5 * SECOND;
    let last = new.restart(&json!({}), &[]);
    assert_eq!(last.local.next_deadline(), Some(last.now + 15 * SECOND));
}

#[test]
fn handover_keeps_the_counter_and_the_interval_of_a_check() {
    let settings = with_checks("a:1");
    let mut old = Bench::start(&settings, restored(&[]));
    old.attempt(&settings, &Ok(()));
    old.attempt(&settings, &Err("refused".into()));
    old.now += 20 * SECOND;

    let mut new = old.restart(&settings, &[]);
    assert_eq!(new.announcement, old.announcement);
    assert_eq!(keys().map(|key| new.local.next_attempt(&key)), [Some(new.now + 40 * SECOND); 2]);

    new.attempt(&settings, &Err("refused".into()));
    assert_eq!(new.failing_ids(), ["web"]);
    assert!(new.announcement.node_checks[0].is_failing);
}

#[test]
fn changed_check_keeps_its_service_in_service_and_runs_at_once() {
    let mut old = Bench::start(&with_checks("a:1"), restored(&[]));
    old.attempt(&with_checks("a:1"), &Ok(()));

    let new = old.restart(&with_checks("a:2"), &[]);

    assert_eq!(new.announcement, old.announcement);
    assert_eq!(keys().map(|key| new.local.next_attempt(&key)), [None; 2]);
}

#[test]
fn handover_completes_the_queue_and_rejects_later_changes() {
    let mut old = Bench::new(&[ServicesFile]);
    let storing = old.register("web");
    let waiting = old.register("db");

    let written = old.local.close(old.now);
    old.running();
    assert!(written.is_empty());
    for message in [error(old.register("late")), error(old.set_tag("a", "1"))] {
        assert_eq!(message, "the agent is shutting down");
    }

    let new = old.restart(&json!({}), &[]);
    assert!(reply(storing).is_ok() && reply(waiting).is_ok());
    assert_eq!(new.announced_ids(), ["db", "web"]);
}

#[test]
fn nothing_is_confirmed_or_announced_after_a_handover() {
    let mut old = Bench::new(&[ServicesFile]);
    old.add(registration("db", 80, json!([{"ttl": "1h"}])));
    for note in ["first", "delayed"] {
        old.report("db", Err(note.into()));
        old.settle();
    }
    let storing = old.register("web");

    old.local.close(old.now);
    old.local.handover(Layout::default(), old.now);
    old.succeed(ServicesFile);
    old.now += DELAY;

    assert_eq!(error(storing), "the agent is shutting down");
    assert!(!old.running().contains(&MemberState));
}

#[test]
fn unreadable_service_of_a_handover_affects_no_other() {
    let service = |definition: Value| json!({"is_registered": true, "definition": definition});
    let services = json!({
        "db": service(json!({"name": "db", "port": 80, "later": 1})),
        "web": service(json!({"name": "web", "port": 80})),
    });
    let handover: HandedLocal = serde_json::from_value(json!({"services": services})).expect("a handover");

    let new = Bench::start(&json!({}), Restored { handover: Some(handover), ..restored(&[]) });

    assert_eq!(new.announced_ids(), ["web"]);
}

#[test]
fn reboot_longer_than_the_ttl_fails_the_checks_of_all_origins() {
    let (old, settings) = with_ttls();

    let new = old.reboot(&settings, Some(11));

    assert_eq!(new.failing_ids(), ["consul", "file", "own"]);
    assert_eq!(
        new.stored.services["own"].reports["ttl"].output,
        "no report within 10s before the start of the agent"
    );
}

#[test]
fn short_reboot_leaves_the_rest_of_the_ttl_and_is_no_report() {
    let (old, settings) = with_ttls();

    let new = old.reboot(&settings, Some(4));

    assert!(new.failing_ids().is_empty() && !new.written.contains_key(&LastReportFile));
    assert_eq!(new.local.next_deadline(), Some(new.now + 6 * SECOND));
}

#[test]
fn start_without_the_time_of_a_report_grants_the_whole_ttl_once() {
    let (old, settings) = with_ttls();

    let new = old.reboot(&settings, None);

    assert!(new.failing_ids().is_empty() && new.written.contains_key(&LastReportFile));
    assert_eq!(new.local.next_deadline(), Some(new.now + 10 * SECOND));
}

#[test]
fn restored_check_with_a_first_status_waits_for_its_first_attempt() {
    let mut old = Bench::new(&[ServicesFile]);
    let check = json!({"tcp": "a:1", "every": "10s", "status": "passing"});
    old.add(consul_registration("web", 80, json!([check])));
    assert!(old.failing_ids().is_empty());

    let new = old.reboot(&json!({}), None);

    assert_eq!(new.failing_ids(), ["web"]);
    assert_eq!(new.local.pending().count(), 1);
}

#[test]
fn time_of_the_last_report_is_written_at_most_once_a_second() {
    let mut bench = Bench::new(&[LastReportFile]);
    bench.add(registration("web", 80, json!([{"ttl": "1h"}])));
    assert!(bench.written.contains_key(&LastReportFile));

    bench.report("web", Ok(()));
    assert_eq!(bench.running(), []);

    bench.now += SECOND;
    assert_eq!(bench.running(), [LastReportFile]);
}
