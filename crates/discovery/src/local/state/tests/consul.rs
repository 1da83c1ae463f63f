//! Consul's checks: of the node, added to a configured service, moved, and as aliases.

use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::{Bench, error, reply, restored};
use crate::check::Outcome;
use crate::definition::{Json, NODE_ID};
use crate::local::actions::Target::ServicesFile;
use crate::local::actions::{Event, Omission};
use crate::local::replies::ServiceResult;
use crate::local::services::Report;
use crate::local::state::{OUTPUT_DELAY, Restored};
use crate::local::tags::LocalTags;
use crate::service::CheckStatus::{self, Failing, Passing, Warning};
use crate::testing::formats::{SECOND, consul_registration};

impl Bench {
    fn request_check(&mut self, owner: &'static str, check: Value) -> oneshot::Receiver<ServiceResult> {
        let id = check["name"].as_str().expect("a name").to_owned();
        self.local
            .register(Box::new(move |services| services.with_check(owner, &id, &Json::of(&check))), self.now)
    }

    fn add_check(&mut self, owner: &'static str, check: Value) {
        let client = self.request_check(owner, check);
        self.settle();
        reply(client).expect("registered");
    }

    /// Its check has the ID of the service, unless it names one.
    fn add_service(&mut self, id: &str, mut check: Value) {
        check.as_object_mut().expect("an object").entry("name").or_insert(id.into());
        self.add(consul_registration(id, 80, json!([check])));
    }

    fn update(&mut self, id: &str, status: CheckStatus, output: &str) {
        let client =
            self.local.report(Report::OfCheck { id, outcome: Outcome::new(status, output) }, self.now);
        self.settle();
        reply(client).expect("a check with a TTL");
    }

    /// The announced checks as `OWNER/NAME=STATUS`, with spaces between them.
    fn statuses(&mut self) -> String {
        self.settle();

        let mut checks: Vec<_> = self.announcement.node_checks.iter().map(|check| (NODE_ID, check)).collect();
        for service in &self.announcement.services {
            checks.extend(service.checks.iter().map(|check| (service.id.as_str(), check)));
        }
        let words =
            checks.iter().map(|(owner, check)| format!("{owner}/{}={}", check.name, check.status().as_str()));
        Vec::from_iter(words).join(" ")
    }
}

fn ttl(id: &str) -> Value {
    json!({"name": id, "ttl": "1h"})
}

fn with_db(port: u16) -> Value {
    json!({"services": [{"name": "db", "port": port}]})
}

#[test]
fn added_checks_keep_their_reports_across_a_reload_and_both_restarts() {
    let mut bench = Bench::start(&with_db(1), restored(&[ServicesFile]));
    bench.add_check(NODE_ID, ttl("disk"));
    bench.add_check("db", ttl("lag"));
    bench.update("disk", Passing, "");
    bench.update("lag", Warning, "");
    let wanted = "/disk=passing db/lag=warning";

    bench.reload(&with_db(2));
    assert_eq!(bench.statuses(), wanted);
    assert_eq!(bench.reboot(&with_db(2), Some(1)).statuses(), wanted);
    assert_eq!(bench.reboot(&json!({}), Some(3600)).statuses(), "/disk=failing");

    let mut next = bench.restart(&with_db(2), &[]);
    assert_eq!(next.statuses(), wanted);

    next.reload(&json!({}));
    next.reload(&with_db(2));
    assert_eq!(next.statuses(), "/disk=passing");
}

#[test]
fn checks_without_room_at_a_start_are_reported_until_they_are_added_again() {
    let mut old = Bench::start(&with_db(1), restored(&[ServicesFile]));
    old.add_check(NODE_ID, ttl("disk"));
    old.add_check("db", ttl("lag"));
    let omissions = |bench: &mut Bench| {
        let of_checks = |event| match event {
            Event::Omitted(Omission::Checks(owner), error) => Some((owner, error.is_some())),
            _ => None,
        };
        bench.local.take_events().filter_map(of_checks).collect::<Vec<_>>()
    };

    let tags = LocalTags::from_configuration([("k".into(), "x".repeat(505))].into(), String::new());
    let mut new =
        Bench::start(&json!({}), Restored { tags, stored: old.stored, ..restored(&[ServicesFile]) });
    assert_eq!(omissions(&mut new), [(NODE_ID.to_owned(), true)]);

    new.reload(&json!({}));
    new.add_check(NODE_ID, ttl("disk"));
    assert_eq!(omissions(&mut new), [(NODE_ID.to_owned(), false)]);
}

#[test]
fn check_that_is_being_stored_does_not_undo_a_reload() {
    let mut bench = Bench::start(&with_db(1), restored(&[ServicesFile]));
    let client = bench.request_check("db", ttl("lag"));
    bench.reload(&with_db(2));

    assert_eq!(bench.statuses(), "db/lag=failing");
    reply(client).expect("registered");
    assert_eq!(bench.announcement.services[0].port, 2);
}

#[test]
fn node_is_no_service_and_leaves_nothing_with_its_last_check() {
    let mut bench = Bench::new(&[ServicesFile]);
    bench.add_check(NODE_ID, json!({"name": "disk", "ttl": "1h", "remove_after": "1m"}));
    bench.now += 120 * SECOND;

    assert_eq!(bench.statuses(), "/disk=failing");
    assert!(bench.local.announcement().services.is_empty());
    assert!(error(bench.local.set_drain(NODE_ID, true, "", bench.now)).contains("no service"));

    bench.local.register(Box::new(|services| services.without_check("disk")), bench.now);
    assert_eq!(bench.statuses(), "");
    assert!(bench.stored.services.is_empty() && bench.local.services().is_empty());
}

#[test]
fn added_check_does_not_remove_a_configured_service() {
    let mut bench = Bench::start(&with_db(1), restored(&[]));
    bench.add_check("db", json!({"name": "lag", "ttl": "1h", "remove_after": "1m"}));
    bench.now += 120 * SECOND;

    assert_eq!(bench.statuses(), "db/lag=failing");
}

#[test]
fn check_of_the_node_needs_room_and_a_free_id() {
    let mut settings = json!({"checks": [{"name": "disk", "tcp": "a:1"}]});
    settings["services"] = json!([{"name": "db", "port": 1, "checks": [{"ttl": "1h"}]}]);
    let mut bench = Bench::start(&settings, restored(&[]));

    for (check, wanted) in [
        (ttl("disk"), "a check of the node has the ID"),
        (ttl("service:db"), "a check of the service 'db' has the ID"),
        (json!({"name": "long", "ttl": "1h", "notes": "n".repeat(64 << 10)}), "shorten their notes"),
    ] {
        assert!(error(bench.request_check(NODE_ID, check)).contains(wanted), "{wanted}");
    }

    for number in 0..256 {
        bench.add_check(NODE_ID, ttl(&number.to_string()));
    }
    assert!(error(bench.request_check(NODE_ID, ttl("more"))).contains("the limit is 256"));
}

#[test]
fn check_moves_to_the_last_service_with_its_id() {
    let mut bench = Bench::new(&[ServicesFile]);
    let check = json!({"name": "up", "ttl": "1h"});
    bench.add_service("a", check.clone());
    bench.update("up", Passing, "");

    bench.add_service("b", check);

    assert_eq!(bench.statuses(), "b/up=passing");
    assert_eq!(bench.announced_ids(), ["a", "b"]);
    assert_eq!(bench.reboot(&json!({}), None).statuses(), "b/up=passing");
}

#[test]
fn new_output_waits_also_while_other_services_change() {
    let outputs = |bench: &Bench| {
        [&bench.announcement.node_checks[0], &bench.announcement.services[0].checks[0]]
            .map(|it| it.error.clone())
    };
    let mut bench = Bench::new(&[ServicesFile]);
    bench.add_check(NODE_ID, ttl("disk"));
    bench.add_service("a", json!({"ttl": "1h"}));
    for output in ["1", "2"] {
        bench.update("disk", Passing, output);
        bench.update("a", Passing, output);
    }

    bench.now += OUTPUT_DELAY - SECOND;
    assert_eq!(bench.running(), []);
    bench.add_service("b", json!({"ttl": "1h"}));
    assert_eq!(outputs(&bench), ["1", "1"]);
    assert_eq!(bench.local.announcement().services[0].checks[0].error, "2");

    bench.now += SECOND;
    assert_eq!(bench.local.next_deadline(), Some(bench.now));
    bench.settle();
    assert_eq!(outputs(&bench), ["2", "2"]);
}

#[test]
fn chain_of_aliases_follows_its_target_and_the_node() {
    let mut bench = Bench::new(&[ServicesFile]);
    bench.add_service("a", json!({"alias": "b"}));
    bench.add_service("b", json!({"alias": "c"}));
    assert_eq!(bench.failing_ids(), ["a", "b"]);

    bench.add_service("c", json!({"ttl": "1h", "status": "warning"}));
    let wanted = "a/a=warning b/b=warning c/c=warning";
    assert_eq!(bench.statuses(), wanted);
    assert_eq!(bench.reboot(&json!({}), None).statuses(), wanted);

    bench.set_tag("drained", "true");
    assert_eq!(bench.statuses(), "a/a=failing b/b=failing c/c=warning");
}

#[test]
fn cycle_of_aliases_recovers_with_its_other_checks() {
    let mut bench = Bench::new(&[]);
    bench.add_service("a", json!({"alias": "b"}));
    bench.add_service("b", json!({"alias": "a"}));
    bench.add_check("b", ttl("up"));
    let of_node = json!({"name": "node", "alias": "a"});
    bench.add_check(NODE_ID, of_node);

    for status in [Passing, Failing, Warning, Passing] {
        bench.update("up", status, "");
        assert_eq!(bench.statuses(), "/node=S a/a=S b/b=S b/up=S".replace('S', status.as_str()));
    }
}
