//! The HTTP API: requests, errors, authentication and limits.

use std::io::{Read, Write};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::http::{Stream, connect, get, post, send};
use crate::harness::in_process::InProcess;
use crate::harness::wait::uninterrupted;

#[test]
fn invalid_requests_get_a_json_error() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    for (request, status, error) in [
        ("GET /v1/membrs", 404, "unknown path \"/v1/membrs\"; see /v1/openapi.json for all paths"),
        (
            "GET /v1/members?stauts=x",
            400,
            "Failed to deserialize query string: stauts: unknown field `stauts`, expected one of `name`, `status`, `tag`",
        ),
        (
            "GET /v1/members?name=a&name=b",
            400,
            "Failed to deserialize query string: name: give this parameter only once",
        ),
        ("GET /v1/rtt", 400, "Failed to deserialize query string: missing field `node`"),
        (
            "POST /v1/events?x",
            400,
            "Failed to deserialize query string: x: unknown field `x`, there are no fields",
        ),
        (
            "POST /v1/events",
            400,
            "Failed to parse the request body as JSON: EOF while parsing a value at line 1 column 0",
        ),
    ] {
        let reply = send(&http, request, &["Content-Type: application/json"], "");
        assert_eq!((reply.status, reply.error().as_str()), (status, error), "{request}");
    }
    for (body, key) in [
        (json!({"name": "x", "filter_node": []}), "unknown field `filter_node`, expected one of `name`, "),
        (json!({"name": "x", "timeout": "5s"}), "timeout: invalid type: string \"5s\", expected f64"),
        (
            json!({"name": "x", "relay_factor": 256}),
            "relay_factor: invalid value: integer `256`, expected u8",
        ),
    ] {
        let reply = post(&http, "/v1/queries", &body);
        assert!(reply.status == 422 && reply.error().contains(key), "{reply:?}");
    }
    // The message repeats the value with escapes, so it would be longer than the request.
    let long = post(&http, "/v1/queries", &json!({"name": "x", "timeout": "\u{200b}".repeat(20_000)}));
    assert!(long.error().starts_with("Failed to deserialize the JSON body") && long.error().len() == 4096);
    for (url, begin) in [
        ("/v1/members?name=(", "Failed to compile regex: "),
        ("/v1/events?type=member-jion", "invalid type \"member-jion\": expected *, member-join, "),
    ] {
        let reply = get(&http, url);
        assert!(reply.status == 400 && reply.error().starts_with(begin), "{reply:?}");
    }
    let unknown = get(&http, "/v1/coordinates?node=absent");
    assert!(unknown.status == 404 && unknown.error().starts_with("no coordinate for \"absent\": "));
    for (request, allow) in [
        ("DELETE /v1/members", "allow: get,head"),
        ("OPTIONS /v1/queries", "allow: post"),
        ("PUT /v1/events", "allow: get,head,post"),
        ("POST /healthz", "allow: get,head"),
    ] {
        let reply = send(&http, request, &[], "");
        assert!(reply.status == 405 && reply.has(allow), "{reply:?}");
        assert_eq!(reply.error(), "method not allowed; the header Allow lists those of this path");
    }
    let large = post(&http, "/v1/events", &json!({"name": "x", "payload": "x".repeat(100_000)}));
    assert_eq!((large.status, large.error().as_str()), (413, "the body is larger than 65536 bytes"));
    let long = get(&http, &format!("/v1/members?name={}", "x".repeat(5000)));
    assert_eq!((long.status, long.error().as_str()), (414, "the URL is longer than 4096 bytes"));
    let event = post(&http, "/v1/events", &json!({"name": "x", "payload": "x".repeat(513)}));
    assert_eq!(
        (event.status, event.error().as_str()),
        (400, "user event exceeds configured limit of 512 bytes before encoding")
    );
    let query = post(&http, "/v1/queries", &json!({"name": "_serf_list-keys"}));
    assert_eq!((query.status, query.error().as_str()), (400, "Queries cannot contain the '_serf_' prefix"));
    assert_eq!(get(&http, "/healthz").json(), json!({"status": "alive"}));
}

#[test]
fn query_responses_come_as_one_document_or_as_a_stream() {
    let (_agent, http) =
        InProcess::with_http("n1", json!({"tags": {"role": "web"}, "event_handlers": ["query:echo=cat"]}));
    let send_query = |body: Value| post(&http, "/v1/queries", &body);
    let timeout = 60;
    let reply = send_query(json!({"name": "echo", "payload": "hi", "request_ack": true, "timeout": timeout,
        "filter_nodes": ["n1", "n2"], "filter_tags": {"role": "^web$"}, "relay_factor": 1}));
    assert_eq!(reply.status, 200, "{reply:?}");
    let answer = json!({"from": "n1", "payload": "hi\n", "payload_base64": "aGkK"});
    let outcome = json!({"name": "echo", "ltime": 1, "present": 1, "acks": ["n1"], "responses": [answer],
        "end": "complete"});
    assert_eq!(reply.json(), outcome);

    let body = json!({"name": "echo", "payload": "hi", "request_ack": true, "timeout": timeout});
    let mut stream = Stream::open(&http, "POST /v1/queries", &body.to_string());
    assert_eq!(stream.event(), ("ack".into(), json!({"from": "n1"})));
    assert_eq!(stream.event(), ("response".into(), answer));
    let done = json!({"end": "complete"});
    assert_eq!(stream.event(), ("done".into(), done));

    let absent = send_query(json!({"name": "echo", "filter_nodes": ["n7"], "timeout": 0.05})).json();
    assert_eq!((&absent["acks"], &absent["responses"]), (&json!([]), &json!([])), "{absent}");
}

#[test]
fn requests_without_the_configured_token_are_rejected() {
    let (agent, http) =
        InProcess::with_http("guarded", json!({"http_addr": "0.0.0.0:0", "rpc_auth": "secret"}));
    let foreign = "Host: serf.example";
    let json = "Content-Type: application/json";
    let event = |token: &str| send(&http, "POST /v1/events", &[foreign, json, token], r#"{"name": "x"}"#);
    let members = |token: &str| send(&http, "GET /v1/members", &[foreign, token], "");
    for (token, error) in [
        ("X: y", "a token is required: send 'Authorization: Bearer TOKEN' with the agent's rpc_auth"),
        ("Authorization: Bearer wrong", "wrong token: send the agent's rpc_auth"),
    ] {
        for reply in [event(token), members(token)] {
            assert_eq!((reply.status, reply.error().as_str()), (401, error));
            assert!(reply.has("www-authenticate: bearer realm=\"serf\""), "{reply:?}");
        }
    }
    assert_eq!(event("Authorization: Bearer secret").status, 204);
    assert_eq!(members("Authorization: Bearer secret").status, 200);
    for open in ["/healthz", "/v1/openapi.json"] {
        assert_eq!(send(&http, &format!("GET {open}"), &[foreign], "").status, 200);
    }
    agent.wait_log("[WARN] agent.http: denied /v1/events: wrong token: send the agent's rpc_auth from=127.");
    assert!(!agent.log().contains("secret"));
    assert_eq!(send(&http, &format!("GET /v1/render/\u{9b}{}", "x".repeat(3000)), &[], "").status, 401);
    agent.wait_log("denied /v1/render/\\u009bxxx");
    assert!(!agent.log().contains(&"x".repeat(1000)), "the path is cut");

    let guess = format!("GET /v1/members HTTP/1.1\r\n{foreign}\r\nAuthorization: Bearer guess\r\n\r\n");
    let mut stream = connect(&http);
    stream.write_all(guess.repeat(5).as_bytes()).expect("written");
    let mut answers = String::new();
    // The agent closes the connection after three wrong tokens. The unread requests may then reset it.
    let _ = stream.read_to_string(&mut answers);
    assert!(answers.matches("HTTP/1.1 401").count() <= 3, "{answers}");
}

#[test]
fn without_a_token_remote_posts_and_cross_site_requests_are_rejected() {
    let json = "Content-Type: application/json";
    let (agent, http) = InProcess::with_http("readable", json!({"http_addr": "0.0.0.0:0"}));
    assert_eq!(send(&http, "GET /v1/members", &["Host: serf.example"], "").status, 200);
    let reply = send(&http, "POST /v1/events", &[json], r#"{"name": "x"}"#);
    assert!(
        reply.status == 403 && reply.error().contains("set rpc_auth in the agent's configuration"),
        "{reply:?}"
    );
    agent.wait_log("[WARN] agent.http: clients without a token can read ");

    let (_agent, http) = InProcess::with_http("local", json!({}));
    for (request, headers) in [
        ("GET /v1/members", &["Host: serf.example"][..]),
        ("GET /metrics", &["Host: 127.0.0.1.serf.example:7374"]),
        ("GET /v1/events", &["Origin: https://serf.example"]),
        ("GET /v1/events", &["Sec-Fetch-Site: cross-site"]),
        ("POST /v1/events", &["Host: serf.example", json]),
        ("POST /v1/events", &["Origin: http://serf.example", json]),
    ] {
        let reply = send(&http, request, headers, r#"{"name": "x"}"#);
        assert!(reply.status == 403 && reply.error().contains("set rpc_auth"), "{reply:?}");
    }
    // Browsers send these types for a page of another site without a preflight request.
    for content_type in ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data"] {
        let header = format!("Content-Type: {content_type}");
        let reply = send(&http, "POST /v1/events", &[&header], r#"{"name": "x"}"#);
        assert_eq!(
            (reply.status, reply.error().as_str()),
            (415, "Expected request with `Content-Type: application/json`")
        );
    }
    assert_eq!(send(&http, "POST /v1/events", &[json, "Host: [::1]:80"], r#"{"name": "x"}"#).status, 204);
}

#[test]
fn one_connection_serves_many_requests() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    let mut stream = connect(&http);
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout can be set");
    for n in 0..100 {
        stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("written");
        let mut answer = Vec::new();
        while !answer.ends_with(b"{\"status\":\"alive\"}") {
            let mut buffer = [0; 1024];
            let taken = uninterrupted(|| stream.read(&mut buffer)).expect("an answer");
            assert!(taken > 0, "closed after {n}");
            answer.extend_from_slice(&buffer[..taken]);
        }
    }
}

#[test]
fn new_stream_or_query_replaces_the_oldest_at_the_limit() {
    let (agent, http) = InProcess::with_http("n", json!({}));
    let endless = json!({"name": "x", "timeout": 300}).to_string();
    for (request, body, max, reached) in [
        ("GET /v1/events", "", 64, "64 event streams are open"),
        ("POST /v1/queries", endless.as_str(), 32, "32 queries are under way"),
    ] {
        let mut open: Vec<Stream> = (0..=max).map(|_| Stream::open(&http, request, body)).collect();
        let end = open.remove(0).rest();
        assert!(!end.ends_with("0\r\n\r\n"), "its client notices that it is cut: {end}");
        agent.wait_log(&format!("[WARN] agent.http: {reached}: closing client 127."));
        assert_eq!(get(&http, "/healthz").status, 200);
    }
    // The limit also applies to queries whose responses are returned as one document.
    for _ in 0..40 {
        let mut stream = connect(&http);
        let length = endless.len();
        let head = format!(
            "POST /v1/queries HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n\
             {endless}"
        );
        stream.write_all(head.as_bytes()).expect("written");
    }
    let reply = post(&http, "/v1/queries", &json!({"name": "x", "timeout": 0.01}));
    assert_eq!(reply.status, 200, "{reply:?}");
}

#[test]
fn empty_switch_or_number_is_rejected() {
    let (_agent, http) = InProcess::with_http("a", json!({}));
    for request in ["GET /v1/services/web?available=", "PUT /v1/kv/a?copies=", "PUT /v1/kv/a?flags="] {
        assert_eq!(send(&http, request, &[], "").status, 400, "{request}");
    }
}
