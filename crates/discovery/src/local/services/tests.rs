//! The rules for services and their checks, with the time as an argument.

use serde_json::{Value, json};

use super::*;
use crate::check::Check;
use crate::local::actions::{Action, CheckKey};
use crate::service::CheckStatus;
use crate::testing::formats::{self, SECOND, TestFormats};

fn table() -> Services {
    Services::new(&TestFormats)
}

fn registration(port: u16, checks: Value) -> Definition {
    formats::registration("web", port, checks)
}

/// The error of each check of `web`. It is empty for a check that passes.
fn errors(table: &Services) -> Vec<String> {
    table.announced("web").expect("known").checks.iter().map(|check| check.error.clone()).collect()
}

fn attempt(table: &mut Services, result: Result<(), &str>) {
    let check =
        table.checks.of("web").iter().find_map(|running| running.check.attempts()).expect("attempts").clone();
    table.record_attempt(
        &CheckKey::new(Some("web"), &check.name),
        &check,
        result.map_err(str::to_owned).into(),
        Instant::ZERO,
    );
}

#[test]
fn ttl_check_passes_from_its_registration_until_the_last_report_expires() {
    let (mut table, start) = (table(), Instant::ZERO);
    table.register(registration(80, json!([{"ttl": "10s"}])), start);
    assert_eq!(errors(&table), [""]);

    table.report_service("web", None, &Ok(()), start + 9 * SECOND).expect("known");
    table.handle_deadlines(start + 18 * SECOND);
    assert_eq!(errors(&table), [""]);

    table.handle_deadlines(start + 19 * SECOND);
    assert_eq!(errors(&table), ["no report within 10s"]);
    assert_eq!(table.next_deadline(), None);
}

#[test]
fn service_is_removed_after_a_failure_without_interruption() {
    let (mut table, start) = (table(), Instant::ZERO);
    table.register(registration(80, json!([{"ttl": "1h", "remove_after": "10s"}])), start);
    for (second, result) in [(0, Err("a")), (5, Ok(())), (6, Err("b")), (9, Err("c"))] {
        table
            .report_service("web", None, &result.map_err(str::to_owned), start + second * SECOND)
            .expect("known");
    }

    table.handle_deadlines(start + 15 * SECOND);
    assert_eq!(table.next_deadline(), Some(start + 16 * SECOND));
    table.handle_deadlines(start + 16 * SECOND);
    assert!(table.is_empty() && table.next_deadline().is_none());
}

#[test]
fn repeated_registration_renews_an_expired_check_but_keeps_a_reported_failure() {
    let (mut table, start) = (table(), Instant::ZERO);
    let web = registration(80, json!([{"ttl": "1s"}, {"name": "ttl-2", "ttl": "1h"}]));
    table.register(web.clone(), start);
    table.report_service("web", Some("ttl-2"), &Err("no database".into()), start).expect("known");
    table.handle_deadlines(start + SECOND);

    table.register(web, start + SECOND);
    assert_eq!(errors(&table), ["", "no database"]);
}

#[test]
fn replaced_service_keeps_its_drain_and_its_results_unless_it_has_moved() {
    let (mut table, now) = (table(), Instant::ZERO);
    table.register(registration(80, json!([{"tcp": "a:1"}])), now);
    assert_eq!(errors(&table), ["no result yet"]);
    attempt(&mut table, Ok(()));
    table.set_drain("web", true, "").expect("known");

    table.register(registration(80, json!([{"tcp": "a:1"}, {"name": "tcp-2", "tcp": "a:2"}])), now);
    assert_eq!(errors(&table), ["", ""]);

    table.register(registration(81, json!([{"tcp": "a:1"}])), now);
    assert_eq!(errors(&table), ["no result yet"]);
    assert!(table.entries["web"].is_drained);
}

#[test]
fn only_a_change_of_status_is_urgent() {
    let mut table = table();
    table.register(registration(80, json!([{"tcp": "a:1", "rises": 1}])), Instant::ZERO);
    table.take_effects();

    let changes = [Err("a"), Err("a"), Err("b"), Ok(()), Err("c")].map(|result| {
        attempt(&mut table, result);
        table.take_effects().announcement
    });
    assert_eq!(changes, [Change::Status, Change::None, Change::Text, Change::Status, Change::None]);
}

#[test]
fn note_becomes_one_short_line_without_passwords() {
    let (mut table, now) = (table(), Instant::ZERO);
    table.register(registration(80, json!([{"ttl": "1h"}])), now);
    let mut shown = |note: &str| {
        table.report_service("web", None, &Err(note.into()), now).expect("known");
        errors(&table).remove(0)
    };

    assert_eq!(shown("no\n pg://app:hunter2@db/x\x1b"), r"no pg://(not shown)@db/x\x1b");
    assert_eq!(shown(&"ü".repeat(9999)), "ü".repeat(128));
    assert_eq!(shown(" "), "the application has reported a failure");
}

#[test]
fn only_new_and_changed_checks_are_started() {
    let (mut table, now) = (table(), Instant::ZERO);
    let mut register = |port, checks| {
        table.register(registration(port, checks), now);
        let describe = |action| match action {
            Action::StartCheck(key, _) => format!("+{}", key.name),
            Action::StopCheck(key) => format!("-{}", key.name),
            other => panic!("{other:?}"),
        };
        table.take_effects().checks.into_iter().map(describe).collect::<Vec<_>>()
    };

    assert_eq!(register(80, json!([{"tcp": "a:1"}, {"ttl": "1h"}])), ["+tcp"]);
    assert_eq!(register(80, json!([{"tcp": "a:1"}, {"name": "http", "tcp": "a:80"}])), ["+http"]);
    assert_eq!(register(80, json!([{"tcp": "a:2"}])), ["-tcp", "-http", "+tcp"]);
    assert_eq!(register(81, json!([{"tcp": "a:2"}])), ["+tcp"]);
}

#[test]
fn restored_report_of_a_consul_client_prevents_the_removal() {
    let definition = formats::consul_registration("web", 80, json!([{"ttl": "10m", "remove_after": "1m"}]));
    let (mut first_run, start) = (table(), Instant::ZERO);
    first_run.register(definition, start);
    first_run.report_check("service:web", &Outcome::new(CheckStatus::Passing, ""), start).expect("known");

    let mut table = table();
    let stored = Stored { services: [("web".into(), first_run.stored("web"))].into(), ..Stored::default() };
    table.restore(&stored, &Ok(()), start);
    table.resume(None, start);

    assert_eq!(table.next_deadline(), Some(start + 600 * SECOND));
}

#[test]
fn result_of_a_replaced_node_check_is_ignored() {
    let (mut table, now) = (table(), Instant::ZERO);
    let checks = formats::config(&json!({"checks": [{"name": "a", "tcp": "a:1"}]})).checks;
    table.start_tag_checks(&checks, now);
    table.reload_tag_checks(&[Check { every: 60 * SECOND, ..checks[0].clone() }], now);

    table.record_attempt(&CheckKey::new(None, "a"), &checks[0], Ok(()).into(), now);

    assert_eq!(Vec::from_iter(table.pending()), ["a"]);
}
