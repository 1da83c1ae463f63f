//! Routes that are deprecated keep working.

use serde_json::json;

use crate::harness::host::converge;
use crate::harness::http::{Stream, get, post, send};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

const JSON: &str = "Content-Type: application/json";

#[test]
fn event_route_fires_an_event() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    let mut stream = Stream::open(&http, "GET /v1/events?type=user", "");
    let reply = post(&http, "/v1/event", &json!({"name": "deploy", "payload": "v1", "coalesce": false}));
    assert_eq!(reply.status, 204, "{reply:?}");

    assert_eq!(stream.event().1["payload"], "v1");
}

#[test]
fn query_route_returns_a_document_or_a_stream_with_counts() {
    let (_agent, http) = InProcess::with_http("n", json!({"event_handlers": ["query=cat"]}));
    let body = json!({"name": "echo", "payload": "hi", "request_ack": true, "timeout": 60});
    let response = json!({"from": "n", "payload": "hi\n", "payload_base64": "aGkK"});
    let result = json!({"name": "echo", "ltime": 1, "present": 1, "acks": ["n"], "responses": [response],
        "end": "complete"});
    assert_eq!(post(&http, "/v1/query", &body).body, format!("{result}\n"));

    let mut stream = Stream::open(&http, "POST /v1/query", &body.to_string());
    assert_eq!(stream.event(), ("ack".into(), json!({"from": "n"})));
    assert_eq!(stream.event(), ("response".into(), response));
    assert_eq!(stream.event(), ("done".into(), json!({"end": "complete", "acks": 1, "responses": 1})));
    assert_eq!(stream.until("id: "), "id: 3");
}

#[test]
fn invalid_bodies_get_status_400() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    for body in [
        "",
        "{}",
        "7",
        r#"{"name": "x", "nmae": "x"}"#,
        r#"{"name": "x", "payload": null}"#,
        r#"{"name": "x", "timeout": 0}"#,
    ] {
        for request in ["POST /v1/event", "POST /v1/query"] {
            let reply = send(&http, request, &[JSON], body);
            assert!(reply.status == 400 && reply.json()["error"].is_string(), "{request} {body}: {reply:?}");
        }
    }
}

#[test]
fn routes_follow_the_access_rules() {
    let body = r#"{"name": "x"}"#;
    let form = "Content-Type: application/x-www-form-urlencoded";

    let (_local, loopback) =
        InProcess::with_http("local", json!({"event_handlers": ["user=true --token=secret"]}));
    let (_open, read_only) = InProcess::with_http("open", json!({"http_addr": "0.0.0.0:0"}));
    let (_guarded, guarded) = InProcess::with_http("guarded", json!({"rpc_auth": "secret"}));

    for request in ["POST /v1/event", "POST /v1/query"] {
        assert_eq!(send(&loopback, request, &[form], body).status, 415);
        assert_eq!(send(&loopback, request, &[JSON, "Origin: http://serf.example"], body).status, 403);
        assert_eq!(send(&read_only, request, &[JSON], body).status, 403);
        assert_eq!(send(&guarded, request, &[JSON], body).status, 401);
    }
    assert_eq!(send(&guarded, "POST /v1/event", &[form, "Authorization: Bearer secret"], body).status, 204);

    assert_eq!(get(&guarded, "/v1/stats").status, 401);
    let stats = get(&loopback, "/v1/stats").json();
    assert_eq!(stats["agent"], json!({"name": "local"}));
    assert_eq!(stats["event_handlers"], json!({"user:": "true"}));
}

#[test]
fn round_trip_is_in_seconds_with_to_and_from() {
    let (a, http) = InProcess::with_http("a", json!({}));
    let b = InProcess::start("b", json!({"start_join": [a.gossip]}));
    converge(&[&a, &b]);
    until("b has a coordinate", || (get(&http, "/v1/rtt?node=b").status == 200).then_some(()));

    for (parameters, from, to) in [("to=b", "a", "b"), ("to=b&from=", "a", "b"), ("to=a&from=b", "b", "a")] {
        let document = get(&http, &format!("/v1/rtt?{parameters}")).json();
        let seconds = document["seconds"].as_f64().expect("a number");
        assert_eq!(document, json!({"from": from, "to": to, "seconds": seconds}));
    }
    until("both forms agree", || {
        let seconds = get(&http, "/v1/rtt?to=b").json()["seconds"].as_f64()?;
        let milliseconds = get(&http, "/v1/rtt?node=b").json()["rtt_ms"].as_f64()?;
        (seconds > 0.0 && (seconds * 1000.0 - milliseconds).abs() < 1e-9).then_some(())
    });
    for (parameters, status) in [("to=absent", 404), ("to=", 400), ("from=a", 400), ("to=b&node=b", 400)] {
        assert_eq!(get(&http, &format!("/v1/rtt?{parameters}")).status, status, "{parameters}");
    }
}

#[test]
fn coordinates_are_also_an_object() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    let entry = &get(&http, "/v1/coordinates?node=").json()["coordinates"][0];
    for key in ["vec", "error", "adjustment", "height"] {
        assert!(!entry[key].is_null() && entry["coordinate"][key] == entry[key], "{entry}");
    }
}

#[test]
fn openapi_document_marks_what_is_deprecated() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    let document = get(&http, "/v1/openapi.json").json();
    assert_eq!(document["components"]["schemas"]["Position"]["deprecated"], true);

    let paths = &document["paths"];
    for (path, method) in [("/v1/event", "post"), ("/v1/query", "post"), ("/v1/stats", "get")] {
        assert_eq!(paths[path][method]["deprecated"], true, "{path}");
    }
    assert!(paths["/v1/rtt"]["get"]["deprecated"].is_null());

    let parameters = paths["/v1/rtt"]["get"]["parameters"].as_array().expect("a list");
    let deprecated = parameters.iter().filter(|it| it["deprecated"] == true);
    assert_eq!(deprecated.map(|it| &it["name"]).collect::<Vec<_>>(), ["to", "from"]);
}
