//! Full disks, slow disks, races and clients that disconnect. The test ends each write.

mod consul;
mod restart;

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde_json::{Value, json};

use super::queue::QUEUE_MAX;
use super::*;
use crate::local::actions::Target::{DrainFile, MemberState, ServicesFile, TagsFile};
use crate::local::replies::ServiceResult;
use crate::local::services::Report;
use crate::testing::formats::{TestFormats, config, consul_registration, registration, reload};

const FULL: &str = "no space left on device";

/// A node whose writes wait for the test.
struct Bench {
    local: Local,
    now: Instant,
    running: BTreeMap<Target, Write>,
    /// The last successful write of each target.
    written: BTreeMap<Target, Write>,
    /// The sums of the successful writes.
    stored: Stored,
    announcement: Announcement,
}

impl Bench {
    fn new(files: &[Target]) -> Self {
        Self::start(&json!({}), restored(files))
    }

    fn start(settings: &Value, restored: Restored) -> Self {
        let (now, stored) = (Instant::ZERO, restored.stored.clone());

        let mut local = Local::new(&config(settings), restored, &TestFormats, now);
        local.first_tags();
        local.attach(now);
        let mut bench = Self {
            local,
            now,
            running: BTreeMap::new(),
            written: BTreeMap::new(),
            stored,
            announcement: Announcement::default(),
        };
        bench.settle();
        bench
    }

    /// The targets whose write is running.
    fn running(&mut self) -> Vec<Target> {
        for action in self.local.poll(self.now) {
            if let Action::Write(write) = action {
                assert!(self.running.insert(write.target(), write).is_none(), "two writes of one target");
            }
        }
        self.running.keys().copied().collect()
    }

    fn succeed(&mut self, target: Target) {
        self.running();
        let write = self.running.remove(&target).expect("a running write");
        match &write {
            Write::ServicesFile(change) => self.stored.apply(change.clone()),
            Write::MemberState(records) => {
                for (key, record) in records {
                    self.announcement.apply(key, record.as_deref(), None).expect("a valid record");
                }
            }
            _ => {}
        }

        self.written.insert(target, write);
        self.local.end_write(target, &Ok(()), self.now);
    }

    fn fail(&mut self, target: Target) {
        self.running();
        self.running.remove(&target).expect("a running write");
        self.local.end_write(target, &Err(WriteError::File(FULL.into())), self.now);
    }

    /// Lets all writes succeed, until none is due.
    fn settle(&mut self) {
        while let Some(&target) = self.running().first() {
            self.succeed(target);
        }
    }

    fn register(&mut self, name: &str) -> oneshot::Receiver<ServiceResult> {
        let definition = registration(name, 80, json!([{"ttl": "1h"}]));
        self.local.register(Box::new(move |_| Ok(definition.clone())), self.now)
    }

    /// Registers a service, and completes its writes.
    fn add(&mut self, definition: Definition) {
        let client = self.local.register(Box::new(move |_| Ok(definition.clone())), self.now);
        self.settle();
        reply(client).expect("registered");
    }

    fn set_tag(&mut self, key: &str, value: &str) -> oneshot::Receiver<TagsResult> {
        let set = Tags::from([(key.into(), value.into())]);
        self.local.change_tags(TagChange { set, ..TagChange::default() }, self.now)
    }

    fn reload(&mut self, settings: &Value) {
        let plan = reload(settings);
        self.local.check_reload(&plan).expect("there is room");
        self.local.reload(&plan, self.now).expect("there is room");
    }

    fn stored_ids(&self) -> Vec<&str> {
        let registered = self.stored.services.iter().filter(|(_, service)| service.registration.is_some());
        registered.map(|(id, _)| id.as_str()).collect()
    }

    fn announced_ids(&self) -> Vec<&str> {
        self.announcement.services.iter().map(|service| service.id.as_str()).collect()
    }

    fn tag_keys(&self, target: Target) -> Vec<&str> {
        let (Write::Tags(tags) | Write::TagsFile(tags)) = &self.written[&target] else {
            panic!("another write")
        };
        tags.keys().map(String::as_str).collect()
    }
}

/// A first start with these files.
fn restored(files: &[Target]) -> Restored {
    let tags = LocalTags::from_configuration(Tags::new(), String::new());
    Restored { files: files.to_vec(), tags, stored: Stored::default(), report_age: None, handover: None }
}

fn reply<T>(mut receiver: oneshot::Receiver<T>) -> T {
    receiver.try_recv().expect("a reply")
}

fn error<T: Debug, E: ToString>(receiver: oneshot::Receiver<Result<T, E>>) -> String {
    reply(receiver).expect_err("an error").to_string()
}

#[test]
fn unused_node_writes_no_file_and_has_no_deadline() {
    let bench = Bench::new(&[ServicesFile, DrainFile]);

    assert_eq!(bench.written.keys().collect::<Vec<_>>(), [&MemberState]);
    assert_eq!(bench.announcement, Announcement::default());
    assert_eq!(bench.local.next_deadline(), None);
}

#[test]
fn starting_node_writes_nothing() {
    let mut stored = Stored::default();
    stored.services.entry("gone".into()).or_default().is_drained = true;
    let restored = Restored { stored, ..restored(&[ServicesFile]) };

    let now = Instant::ZERO;
    let mut local = Local::new(&config(&json!({})), restored, &TestFormats, now);
    assert!(local.poll(now).is_empty());

    local.attach(now);
    assert!(matches!(local.poll(now)[0], Action::Write(Write::ServicesFile(_))));
}

#[test]
fn registration_is_stored_then_announced_then_confirmed() {
    let mut bench = Bench::new(&[ServicesFile]);
    let client = bench.register("web");
    assert_eq!(bench.running(), [ServicesFile]);
    assert!(bench.local.announcement().services.is_empty());

    bench.succeed(ServicesFile);
    assert_eq!(bench.running(), [MemberState]);
    assert!(client.is_empty());

    bench.succeed(MemberState);
    assert_eq!(reply(client).expect("registered"), None);
    assert_eq!([bench.stored_ids(), bench.announced_ids()], [["web"]; 2]);
}

#[test]
fn full_disk_rejects_a_new_registration_but_not_a_repeated_one() {
    let mut bench = Bench::new(&[ServicesFile]);
    bench.register("web");
    bench.settle();

    let new = bench.register("db");
    bench.fail(ServicesFile);
    assert!(error(new).ends_with(FULL));
    assert_eq!(bench.local.announcement().services.len(), 1);

    assert_eq!(reply(bench.register("web")).expect("registered"), None);
    assert_eq!(bench.running(), []);
}

#[test]
fn leased_service_is_served_on_a_full_disk_and_stored_later() {
    let mut bench = Bench::new(&[ServicesFile]);
    let leased = registration("web", 80, json!([{"ttl": "1h", "remove_after": "1h"}]));

    let client = bench.local.register(Box::new(move |_| Ok(leased.clone())), bench.now);
    bench.fail(ServicesFile);
    bench.settle();
    let warning = format!("the registration will not survive a restart of the agent: {FULL}");
    assert_eq!(reply(client).expect("registered"), Some(warning));
    assert_eq!((bench.stored_ids(), bench.announced_ids()), (vec![], vec!["web"]));

    bench.now = bench.local.next_deadline().expect("another attempt");
    bench.settle();
    assert_eq!(bench.stored_ids(), ["web"]);
}

#[test]
fn deregistration_on_a_full_disk_warns_and_is_stored_later() {
    let mut bench = Bench::new(&[ServicesFile]);
    bench.register("web");
    bench.settle();

    let client = bench.local.deregister("web", None, bench.now);
    bench.fail(ServicesFile);
    bench.settle();
    let warning = format!("the service may return after a restart of the agent: {FULL}");
    assert_eq!(reply(client).expect("deregistered"), Some(warning));
    assert_eq!((bench.stored_ids(), bench.announced_ids()), (vec!["web"], vec![]));

    bench.now = bench.local.next_deadline().expect("another attempt");
    bench.settle();
    assert!(bench.stored_ids().is_empty());
    assert_eq!(bench.local.next_deadline(), None);
}

#[test]
fn reports_and_tags_pass_a_disk_that_hangs() {
    let mut bench = Bench::new(&[ServicesFile]);
    bench.register("web");
    bench.settle();
    bench.register("db");

    let failure = Report::OfService { id: "web", check: None, result: Err("down".into()) };
    let report = bench.local.report(failure, bench.now);
    let tag = bench.set_tag("role", "web");
    bench.succeed(MemberState);
    bench.succeed(Target::Tags);

    assert!(reply(report).is_ok() && reply(tag).is_ok());
    assert!(bench.announcement.services[0].is_failing());

    bench.settle();
    assert_eq!(bench.stored_ids(), ["db", "web"]);
    assert_eq!(bench.stored.services["web"].reports["ttl"].output, "down");
}

#[test]
fn changes_of_disconnected_clients_are_completed_in_their_order() {
    let mut bench = Bench::new(&[ServicesFile, TagsFile]);
    drop(bench.register("web"));
    drop(bench.register("db"));
    drop(bench.local.deregister("web", None, bench.now));
    drop(bench.set_tag("a", "1"));
    drop(bench.set_tag("b", "2"));

    bench.settle();

    assert_eq!([bench.stored_ids(), bench.announced_ids()], [["db"]; 2]);
    assert_eq!([bench.tag_keys(TagsFile), bench.tag_keys(Target::Tags)], [["a", "b"]; 2]);
}

#[test]
fn long_queue_keeps_only_the_changes_of_connected_clients() {
    let mut bench = Bench::new(&[ServicesFile]);
    bench.register("storing");
    let _connected = bench.register("connected");
    for _ in 1..QUEUE_MAX {
        bench.register("dropped");
    }

    bench.register("last");
    bench.settle();

    assert_eq!(bench.stored_ids(), ["connected", "last", "storing"]);
}

#[test]
fn reload_takes_the_id_of_a_registration_that_is_being_stored() {
    let mut bench = Bench::new(&[ServicesFile]);
    let client = bench.register("web");

    bench.reload(&json!({"services": [{"name": "web", "port": 81}]}));
    bench.settle();

    assert!(matches!(reply(client), Err(RegistryError::Configured(_))));
    assert!(bench.stored_ids().is_empty());
    assert_eq!(bench.announcement.services[0].port, 81);
}

#[test]
fn reload_with_the_check_id_of_a_registered_service_is_rejected() {
    let mut bench = Bench::new(&[]);
    bench.add(consul_registration("db", 80, json!([{"name": "service:web", "ttl": "1h"}])));

    let settings = json!({"services": [{"name": "web", "port": 80, "checks": [{"ttl": "1h"}]}]});
    let plan = reload(&settings);

    let message = bench.local.check_reload(&plan).expect_err("the ID is taken").to_string();
    assert!(message.contains("a check of the service 'db' has the ID 'service:web' too"), "{message}");
    assert!(bench.local.check_restart(&config(&settings)).is_err());
}

#[test]
fn long_reason_of_a_service_drain_is_stored_and_announced() {
    let mut bench = Bench::new(&[ServicesFile]);
    bench.add(registration("web", 80, json!([])));

    let reason = "x".repeat(512);
    bench.local.set_drain("web", true, &reason, bench.now);
    bench.settle();

    assert_eq!(bench.stored.services["web"].drain_reason, reason);
    assert_eq!(bench.announcement.services[0].details().drain_reason, reason);
}

#[test]
fn long_tags_and_a_first_service_exclude_each_other_in_both_orders() {
    let long = "x".repeat(505);

    let mut bench = Bench::new(&[ServicesFile]);
    let service = bench.register("web");
    let tag = bench.set_tag("k", &long);
    bench.settle();
    assert!(reply(tag).is_ok() && error(service).contains("509 bytes"));
    assert!(bench.stored_ids().is_empty());

    let mut bench = Bench::new(&[TagsFile]);
    let tag = bench.set_tag("k", &long);
    let service = bench.register("web");
    bench.settle();
    assert!(reply(service).is_ok() && error(tag).contains("509 bytes"));
    assert!(bench.tag_keys(TagsFile).is_empty());
}

#[test]
fn tags_that_their_file_does_not_take_change_nothing() {
    let mut bench = Bench::new(&[TagsFile]);
    let first = bench.set_tag("a", "1");
    let second = bench.set_tag("b", "2");

    bench.fail(TagsFile);
    bench.settle();

    assert_eq!(error(first), FULL);
    assert_eq!(reply(second).expect("changed"), Changed::OtherTags);
    assert_eq!([bench.tag_keys(TagsFile), bench.tag_keys(Target::Tags)], [["b"]; 2]);
}

#[test]
fn drain_is_announced_after_its_write_also_if_that_fails() {
    let mut bench = Bench::new(&[DrainFile]);
    let client = bench.set_tag("drained", "true");
    assert_eq!(bench.running(), [DrainFile]);

    bench.fail(DrainFile);
    bench.settle();

    let warning = Some(format!("the drain will not survive a restart of the agent: {FULL}"));
    assert_eq!(reply(client).expect("drained"), Changed::Drain { warning });
    assert_eq!(bench.tag_keys(Target::Tags), ["drained"]);
}

#[test]
fn drain_and_its_reason_are_one_change() {
    let mut bench = Bench::new(&[ServicesFile, DrainFile]);
    let set = Tags::from([("drained".into(), "true".into())]);
    drop(
        bench
            .local
            .change_tags(TagChange { set, drain_reason: Some("kernel".into()), delete: vec![] }, bench.now),
    );
    bench.settle();
    assert_eq!([&bench.announcement.drain_reason, &bench.stored.node_drain_reason], ["kernel"; 2]);

    let end = TagChange { delete: vec!["drained".into()], ..TagChange::default() };
    drop(bench.local.change_tags(end, bench.now));
    bench.settle();
    assert_eq!([&bench.announcement.drain_reason, &bench.stored.node_drain_reason], [""; 2]);
    assert!(matches!(bench.written[&DrainFile], Write::DrainFile(false)));
}

#[test]
fn reply_waits_for_a_write_that_has_its_change() {
    let mut bench = Bench::new(&[]);
    let first = bench.set_tag("a", "1");
    bench.running();
    let second = bench.set_tag("b", "2");

    bench.succeed(Target::Tags);
    assert!(reply(first).is_ok() && second.is_empty());

    bench.succeed(Target::Tags);
    assert!(reply(second).is_ok());
}

#[test]
fn failed_announcement_is_reported_and_repeated() {
    let mut bench = Bench::new(&[]);
    let client = bench.register("web");
    bench.running();
    bench.running.clear();
    bench.local.end_write(MemberState, &Err(WriteError::Node(Arc::new(std::fmt::Error))), bench.now);
    assert!(matches!(reply(client), Err(RegistryError::NotAnnounced(_))));
    assert_eq!(bench.running(), []);

    bench.now += DELAY;
    bench.settle();
    assert_eq!(bench.announced_ids(), ["web"]);
}

#[test]
fn stop_completes_the_running_write_and_fails_the_other_changes() {
    let mut bench = Bench::new(&[ServicesFile]);
    let storing = bench.register("web");
    let waiting = bench.register("db");

    bench.local.stop(bench.now);
    let saved = bench.local.flush(ServicesFile, bench.now);
    assert!(saved.is_empty());
    bench.settle();

    reply(saved);
    assert!(reply(storing).is_ok());
    for message in [error(waiting), error(bench.register("late")), error(bench.set_tag("a", "1"))] {
        assert_eq!(message, "the agent is shutting down");
    }
    assert_eq!(bench.stored_ids(), ["web"]);
    assert_eq!(bench.local.next_deadline(), None);
}

#[test]
fn stop_stores_a_deregistration_that_waits() {
    let mut bench = Bench::new(&[ServicesFile]);
    bench.register("web");
    bench.register("db");
    bench.settle();
    bench.local.deregister("web", None, bench.now);
    assert!(bench.running().contains(&ServicesFile));
    let waiting = bench.local.deregister("db", None, bench.now);

    bench.local.stop(bench.now);
    bench.settle();

    assert_eq!(reply(waiting).expect("deregistered"), None);
    assert!(bench.stored_ids().is_empty());
}

#[test]
fn rejected_registration_is_not_written_again() {
    let mut bench = Bench::new(&[ServicesFile]);

    bench.register("web");
    bench.fail(ServicesFile);

    assert_eq!(bench.local.next_deadline(), None);
}

#[test]
fn change_that_a_full_disk_has_delayed_is_written_when_the_disk_recovers() {
    let mut bench = Bench::new(&[ServicesFile]);
    bench.register("web");
    bench.register("db");
    bench.settle();
    bench.local.deregister("db", None, bench.now);
    bench.fail(ServicesFile);
    bench.now += DELAY;
    assert!(bench.running().contains(&ServicesFile));

    bench.local.report(Report::OfService { id: "web", check: None, result: Err("down".into()) }, bench.now);
    bench.settle();

    assert_eq!(bench.stored.services["web"].reports["ttl"].output, "down");
}

#[test]
fn tags_of_a_reload_follow_its_member_state() {
    let mut bench = Bench::new(&[]);
    bench.register("web");
    assert_eq!(bench.running(), [MemberState]);

    bench.reload(&json!({"services": [{"name": "db", "port": 81}], "tags": {"role": "db"}}));
    assert_eq!(bench.running(), [MemberState]);

    bench.succeed(MemberState);
    assert_eq!(bench.running(), [MemberState, Target::Tags]);
}

#[test]
fn writes_have_only_the_services_that_have_changed() {
    let mut bench = Bench::new(&[ServicesFile]);
    for name in ["a", "b", "c"] {
        bench.register(name);
        bench.settle();
    }

    let (Write::ServicesFile(stored), Write::MemberState(records)) =
        (&bench.written[&ServicesFile], &bench.written[&MemberState])
    else {
        panic!("other writes")
    };
    assert!(stored.services.contains_key("c") && !stored.services.contains_key("a"));
    assert_eq!(records.values().flatten().count(), 1);
    assert_eq!([bench.stored_ids(), bench.announced_ids()], [["a", "b", "c"]; 2]);
}

#[test]
fn change_in_the_failed_write_of_a_registration_is_written_again() {
    let mut bench = Bench::new(&[ServicesFile]);
    bench.register("web");
    bench.settle();

    bench.local.set_drain("web", true, "", bench.now);
    bench.register("db");
    bench.fail(ServicesFile);
    bench.now += DELAY;
    bench.settle();

    assert_eq!((bench.stored_ids(), bench.stored.services["web"].is_drained), (vec!["web"], true));
}

#[test]
fn waiting_registrations_share_a_write_unless_one_depends_on_another() {
    let mut bench = Bench::new(&[ServicesFile]);
    bench.register("first");
    let clients = ["a", "b"].map(|name| bench.register(name));
    let edit = |services: &Services| services.registered("b").map(|_| registration("b", 81, json!([])));
    let edited = bench.local.register(Box::new(edit), bench.now);

    bench.succeed(ServicesFile);
    bench.succeed(ServicesFile);
    assert_eq!(bench.stored_ids(), ["a", "b", "first"]);
    bench.settle();

    assert!(clients.into_iter().chain([edited]).all(|client| reply(client).is_ok()));
    assert_eq!(bench.announcement.services[1].port, 81);
}
