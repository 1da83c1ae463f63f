//! The rules of the table, with the time as an argument, and the writes of a registry on a paused clock.

use std::mem;
use std::time::Duration;

use futures_util::FutureExt;
use serde_json::{Value, json};
use tokio::time::advance;

use super::table::Change;
use super::*;
use crate::checks::outcome::{Outcome, Status};
use crate::checks::service::Kind;
use crate::config::consul::json;
use crate::config::service::validate_settings;
use crate::config::{HostNames, Sources, load};
use crate::model::service::announcement::Announcement;
use crate::support::files::testing::Directory;
use crate::telemetry;

const SECOND: Duration = Duration::from_secs(1);

fn table() -> Table {
    Table::new(&[], telemetry::start("", "").0)
}

fn settings(port: u16, checks: Value) -> ServiceSettings {
    serde_json::from_value(json!({"name": "web", "port": port, "checks": checks})).expect("known keys")
}

fn registration(port: u16, checks: Value) -> Definition {
    validate_settings(&settings(port, checks), Origin::Client).expect("valid")
}

/// The error of each check of `web`. It is empty for a check that passes.
fn errors(table: &Table) -> Vec<String> {
    table.entries["web"].announced().checks.iter().map(|check| check.error.clone()).collect()
}

fn attempt(table: &mut Table, result: Result<(), &str>) {
    let Kind::Attempts(check) = table.entries["web"].checks[0].check.kind.clone() else { panic!("attempts") };
    table.record_attempt("web", &check, result.map_err(str::to_owned), Instant::now());
}

#[test]
fn ttl_check_passes_from_its_registration_until_the_last_report_expires() {
    let (mut table, start) = (table(), Instant::now());
    table.register(registration(80, json!([{"ttl": "10s"}])), start);
    assert_eq!(errors(&table), [""]);

    table.report("web", None, &Ok(()), start + 9 * SECOND).expect("known");
    table.handle_deadlines("web", start + 18 * SECOND);
    assert_eq!(errors(&table), [""]);

    table.handle_deadlines("web", start + 19 * SECOND);
    assert_eq!(errors(&table), ["no report within 10s"]);
    assert_eq!(table.entries["web"].next_deadline(), None);
}

#[test]
fn service_is_removed_after_a_failure_without_interruption() {
    let (mut table, start) = (table(), Instant::now());
    table.register(registration(80, json!([{"ttl": "1h", "remove_after": "10s"}])), start);
    for (second, result) in [(0, Err("a")), (5, Ok(())), (6, Err("b")), (9, Err("c"))] {
        table.report("web", None, &result.map_err(str::to_owned), start + second * SECOND).expect("known");
    }

    table.handle_deadlines("web", start + 15 * SECOND);
    assert_eq!(table.entries["web"].next_deadline(), Some(start + 16 * SECOND));
    table.handle_deadlines("web", start + 16 * SECOND);
    assert!(table.entries.is_empty());
}

#[test]
fn repeated_registration_renews_an_expired_check_but_keeps_a_reported_failure() {
    let (mut table, start) = (table(), Instant::now());
    let web = registration(80, json!([{"ttl": "1s"}, {"ttl": "1h"}]));
    table.register(web.clone(), start);
    table.report("web", Some("ttl-2"), &Err("no database".into()), start).expect("known");
    table.handle_deadlines("web", start + SECOND);

    table.register(web, start + SECOND);
    assert_eq!(errors(&table), ["", "no database"]);
}

#[test]
fn replaced_service_keeps_its_drain_and_its_results_unless_it_has_moved() {
    let (mut table, now) = (table(), Instant::now());
    table.register(registration(80, json!([{"tcp": "a:1"}])), now);
    assert_eq!(errors(&table), ["no result yet"]);
    attempt(&mut table, Ok(()));
    table.set_drained("web", true).expect("known");

    table.register(registration(80, json!([{"tcp": "a:1"}, {"tcp": "a:2"}])), now);
    assert_eq!(errors(&table), ["", ""]);

    table.register(registration(81, json!([{"tcp": "a:1"}])), now);
    assert_eq!(errors(&table), ["no result yet"]);
    assert!(table.entries["web"].is_drained);
}

#[test]
fn only_a_change_of_status_is_urgent() {
    let mut table = table();
    table.register(registration(80, json!([{"tcp": "a:1", "rises": 1}])), Instant::now());
    table.unannounced = Change::None;

    let changes = [Err("a"), Err("a"), Err("b"), Ok(()), Err("c")].map(|result| {
        attempt(&mut table, result);
        mem::replace(&mut table.unannounced, Change::None)
    });
    assert_eq!(changes, [Change::Status, Change::None, Change::Text, Change::Status, Change::None]);
}

#[test]
fn note_becomes_one_short_line_without_passwords() {
    let (mut table, now) = (table(), Instant::now());
    table.register(registration(80, json!([{"ttl": "1h"}])), now);
    let mut shown = |note: &str| {
        table.report("web", None, &Err(note.into()), now).expect("known");
        errors(&table).remove(0)
    };

    assert_eq!(shown("no\n pg://app:hunter2@db/x\x1b"), r"no pg://(not shown)@db/x\x1b");
    assert_eq!(shown(&"ü".repeat(9999)), "ü".repeat(128));
    assert_eq!(shown(" "), "the application has reported a failure");
}

#[test]
fn client_cannot_run_a_command_or_read_a_file() {
    for (check, wanted) in [
        (json!({"run": "true"}), "runs a command"),
        (json!({"http": "https://a", "tls_ca_file": "ca.pem"}), "read a file"),
        (json!({"http": "a".repeat(2049)}), "the limit is 2048"),
    ] {
        let error = validate_settings(&settings(80, json!([check])), Origin::Client).expect_err(wanted);
        assert!(error.contains(wanted), "{error}");
    }
}

async fn running(data_dir: &str) -> (Registry, Serf) {
    let flags = vec![("bind", "bind", json!("127.0.0.1:0")), ("data-dir", "data_dir", json!(data_dir))];
    let config =
        load(&Sources { flags, ..Sources::default() }, HostNames::Skip).into_config().expect("valid");

    let tags = Arc::new(TagStore::restore(&config).expect("no drain"));
    let registry = Registry::restore(&config, tags, telemetry::start("", "").0).expect("no file");
    let (serf, _) = Serf::start(config.node).await.expect("it starts");
    registry.attach(&serf).await;
    (registry, serf)
}

fn announced(serf: &Serf) -> Announcement {
    Announcement::decode(&serf.member_states().local()).0
}

#[tokio::test(start_paused = true)]
async fn status_is_announced_at_once_and_texts_wait_for_one_write() {
    let (registry, serf) = running("").await;
    let error = || announced(&serf).services[0].checks[0].error.clone();
    registry.register(settings(80, json!([{"ttl": "1h"}]))).await.expect("valid");

    for note in ["first", "second", "third"] {
        registry.report("web", None, Err(note.into())).await.expect("known");
        assert_eq!(error(), "first");
    }

    let mut states = serf.member_states().watch();
    advance(shared::DELAY).await;
    while error() == "first" {
        states.changed().await.expect("the node runs");
    }
    assert_eq!(error(), "third");
}

#[tokio::test]
async fn dropped_registration_is_completed() {
    let directory = Directory::new();
    let (registry, serf) = running(&directory.path().to_string_lossy()).await;
    let mut states = serf.member_states().watch();

    assert!(registry.register(settings(80, json!([]))).now_or_never().is_none());
    while announced(&serf).services.is_empty() {
        states.changed().await.expect("the node runs");
    }
    let stored = ServicesFile::in_directory(directory.path()).read().expect("valid");
    assert_eq!(stored.registered, [settings(80, json!([]))]);
}

#[test]
fn restored_report_of_a_consul_client_prevents_the_removal() {
    let check = json!({"TTL": "10m", "DeregisterCriticalServiceAfter": "1m"});
    let service = json::service(json!({"Name": "web", "Port": 80, "Check": check}), &mut Vec::new());
    let definition =
        Written::Consul(service.unwrap_or_else(|_| panic!("valid"))).validate(Origin::Client).expect("valid");
    let (mut first_run, start) = (table(), Instant::now());
    first_run.register(definition, start);
    first_run.report_check("service:web", Outcome::new(Status::Passing, ""), start).expect("known");

    let mut table = table();
    table.restore(first_run.stored(), &Ok(()), start);
    table.entries.get_mut("web").expect("restored").checks[0].restart_clocks(start);

    assert_eq!(table.entries["web"].next_deadline(), Some(start + 600 * SECOND));
}
