//! `serf drain -node`, `/v1/members/{name}/drain`, and the setting `disable_remote_maintenance`.

use serde_json::{Value, json};

use crate::drains::{reload, started};
use crate::harness::host::{Host, form_cluster};
use crate::harness::http::{get, send, write};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::service_discovery::run;

fn with_web() -> Value {
    json!({"services": [{"name": "web", "port": 80}]})
}

fn is_drained(agent: &Host) -> bool {
    agent.members().iter().any(|(name, _, tags)| *name == agent.name && tags.contains("drained=true"))
}

fn wait_history(agent: &Host, text: &str) {
    until(text, || run(agent, "history", "-format=json").1.contains(text).then_some(()));
}

#[test]
fn member_stores_a_remote_drain_with_reason_and_sender() {
    let a = InProcess::start("a", json!({}));
    let mut b = started("b", &json!({"data_dir": "data"}));
    form_cluster(&[&a, &b]);

    assert_eq!(run(&a, "drain", "-node=b -reason=disk"), (true, "The member 'b' is drained\n".to_owned()));
    assert!(is_drained(&b) && !is_drained(&a));
    wait_history(&a, "disk (from a)");

    b.kill();
    b.start(&[]);
    assert!(is_drained(&b));

    form_cluster(&[&a, &b]);
    let ended =
        || run(&a, "drain", "-node=b off") == (true, "The member 'b' is no longer drained\n".to_owned());
    until("the drain ends", || ended().then_some(()));
    assert!(!is_drained(&b));
}

#[test]
fn remote_drain_of_a_service_leaves_its_member_in_service() {
    let (a, b) = (InProcess::start("a", json!({})), InProcess::start("b", with_web()));
    form_cluster(&[&a, &b]);

    let (is_success, text) = run(&a, "drain", "-node=b -service=web");
    assert!(is_success && text.starts_with("The service 'web' on 'b' is drained\nWarning: "), "{text}");
    assert!(text.contains("restart") && !is_drained(&b), "{text}");
    wait_history(&b, "(from a)");
}

#[test]
fn remote_drain_without_a_reason_keeps_the_current_one() {
    for target in ["-node=b", "-node=b -service=web"] {
        let (a, b) = (InProcess::start("a", json!({})), InProcess::start("b", with_web()));
        form_cluster(&[&a, &b]);

        assert!(run(&a, "drain", &format!("{target} -reason=disk")).0);
        assert!(run(&a, "drain", target).0);

        let (_, checks) = run(&b, "checks", "-format=json");
        assert!(checks.contains("disk (from a)"), "{target}: {checks}");
    }
}

#[test]
fn invalid_drain_changes_nothing() {
    let (a, b) = (InProcess::start("a", json!({})), InProcess::start("b", with_web()));
    form_cluster(&[&a, &b]);

    let long = format!("-node=b -reason={}", "x".repeat(201));
    for (arguments, error) in [
        (long.as_str(), "shorten it to 200"),
        ("-node=c", "there is no member 'c'"),
        ("-node=", "there is no member ''"),
        ("-node=b -service=db", "the member 'b' has no service with the ID 'db'"),
        ("-node=b -reason=x off", "remove -reason"),
        ("-service=web", "Write `serf drain on`"),
    ] {
        let (is_success, text) = run(&a, "drain", arguments);
        assert!(!is_success && text.contains(error), "{arguments}: {text}");
    }
    assert!(!is_drained(&a) && !is_drained(&b));
}

#[test]
fn setting_rejects_only_remote_drains_until_a_reload_removes_it() {
    let (a, http) = InProcess::with_http("a", json!({}));
    let b = started("b", &json!({"disable_remote_maintenance": true}));
    form_cluster(&[&a, &b]);

    let reply = write(&http, "PUT /v1/members/b/drain", "");
    assert!(reply.status == 403 && reply.error().contains("disable_remote_maintenance"), "{reply:?}");
    assert!(!is_drained(&b));

    assert!(run(&b, "drain", "-node=b -reason=disk").0);
    assert!(!run(&a, "drain", "-node=b off").0);
    assert!(is_drained(&b));

    reload(&b, &json!({}));
    until("the reload", || run(&a, "drain", "-node=b off").0.then_some(()));
    assert!(!is_drained(&b));
}

#[test]
fn http_drains_a_member_with_an_encoded_name() {
    let (a, http) = InProcess::with_http("a", json!({}));
    let b = InProcess::start("b/1?%", with_web());
    form_cluster(&[&a, &b]);
    let path = "/v1/members/b%2F1%3F%25/drain";

    let long = format!("{path}?reason={}", "x".repeat(201));
    for (url, body, status) in [
        (long.as_str(), "", 400),
        (path, r#"{"service": "web"}"#, 400),
        (&format!("{path}?servce=web"), "", 400),
        (&format!("{path}?service=db"), "", 404),
        (&format!("{path}?service="), "", 404),
        ("/v1/members/c/drain", "", 404),
    ] {
        assert_eq!(write(&http, &format!("PUT {url}"), body).status, status, "{url}");
    }
    assert_eq!(send(&http, &format!("PUT {path}"), &["Host: serf.example"], "").status, 403);
    assert!(!is_drained(&b));

    let drain = write(&http, &format!("PUT {path}?reason=new%20disk"), "").json();
    assert_eq!(drain["drained"], true);
    assert!(drain["warning"].as_str().is_some_and(|warning| warning.contains("restart")), "{drain}");
    wait_history(&a, "new disk (from a)");

    assert_eq!(write(&http, &format!("DELETE {path}"), "").json(), json!({"drained": false}));
    assert!(!is_drained(&b));
}

#[test]
fn drain_of_a_member_that_has_left_is_unavailable() {
    let (a, http) = InProcess::with_http("a", json!({}));
    let b = InProcess::start("b", json!({}));
    form_cluster(&[&a, &b]);

    assert!(b.cli("leave", &[]).status.success());
    a.wait_status("b", "left");
    assert_eq!(write(&http, "PUT /v1/members/b/drain", "").status, 503);
    assert!(get(&http, "/v1/openapi.json").json()["paths"]["/v1/members/{name}/drain"]["put"].is_object());
}
