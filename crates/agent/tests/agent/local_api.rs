//! The routes below `/v1/local`, which change the own node.

use serde_json::json;

use crate::harness::http::{get, write};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

#[test]
fn invalid_writes_over_http_change_nothing() {
    let (agent, http) = InProcess::with_http(
        "a",
        json!({"services": [{"name": "web", "port": 80}], "tags": {"role": "web"}}),
    );

    let state = || ["/v1/services", "/v1/services/web", "/v1/local/tags"].map(|path| get(&http, path).body);
    let before = state();

    let command = format!("touch {}", agent.path("ran").display());
    let with_command = json!({"name": "api", "port": 1, "checks": [{"run": command}]}).to_string();
    let long_tag = json!({"role": null, "x": "x".repeat(600)}).to_string();
    for (request, body, status, error) in [
        ("PUT services/api", &*with_command, 400, "runs a command"),
        ("PUT services/api", "", 400, "the body is empty"),
        ("PUT services/api", "name: api", 400, "YAML"),
        ("PUT services/api", r#"{"name": "api", "port": 0}"#, 400, "'port'"),
        ("PUT services/api", r#"{"name": "api", "port": 1, "id": "x"}"#, 400, "but the path has 'api'"),
        ("PUT services/a%0Ab", r#"{"name": "api", "port": 1}"#, 400, r"'id' is 'a\nb'"),
        ("PUT services/web", r#"{"name": "web", "port": 1}"#, 409, "web"),
        ("DELETE services/web", "", 409, "web"),
        ("DELETE services/api", "", 404, "api"),
        ("PUT services/api/pass", "", 404, "api"),
        ("PUT services/api/drain", "", 404, "api"),
        ("PUT services/web/drain", r#"{"drained": false}"#, 400, "takes no body"),
        ("PUT drain", r#"{"drained": false}"#, 400, "takes no body"),
        ("PATCH tags", r#"{"role": 1}"#, 400, "must be a text in quotes, but is 1"),
        ("PATCH tags", r#"{"": "x", "role": null}"#, 400, "the name of a tag is empty"),
        ("PATCH tags", &long_tag, 400, "512"),
    ] {
        let reply = write(&http, &request.replace(' ', " /v1/local/"), body);
        assert!(reply.status == status && reply.error().contains(error), "{request} {body}: {reply:?}");
    }

    assert_eq!(state(), before);
    assert!(!agent.path("ran").exists());
}

#[test]
fn tags_and_drain_change_over_http() {
    let (agent, http) = InProcess::with_http("a", json!({"tags": {"role": "web", "old": "1"}}));

    let changed = write(&http, "PATCH /v1/local/tags", r#"{"old": null, "v": "2"}"#);
    assert_eq!(changed.json(), json!({"tags": {"role": "web", "v": "2"}}));

    let drain = write(&http, "PUT /v1/local/drain", "").json();
    assert!(drain["warning"].as_str().is_some_and(|text| text.contains("will not survive")), "{drain}");
    assert_eq!(agent.members()[0].2, "drained=true,role=web,v=2");

    assert_eq!(write(&http, "DELETE /v1/local/drain", "").json(), json!({"drained": false}));
    assert_eq!(get(&http, "/v1/local/tags").json(), json!({"role": "web", "v": "2"}));
}

#[test]
fn long_output_of_a_script_keeps_its_status_and_its_last_line() {
    let checks = json!([{"run": "seq 1000; echo password has expired; exit 2", "every": "100ms"}]);
    let (_agent, http) =
        InProcess::with_http("a", json!({"services": [{"name": "db", "port": 1, "checks": checks}]}));

    for path in ["/v1/services/db", "/v1/history"] {
        let body =
            until(path, || Some(get(&http, path).body).filter(|body| body.contains("exit status 2: ")));
        assert!(body.contains(" 1000 password has expired"), "{path}: {body}");
    }
}
