//! The HTTP API: requests, errors, authentication and limits.

use std::io::{Read, Write};
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::http::{Stream, connect, get, post, send};
use crate::harness::in_process::InProcess;
use crate::harness::wait::{uninterrupted, until};

#[test]
fn error_of_a_parameter_has_its_name_and_the_remedy() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    for (request, error) in [
        (
            "GET /v1/members?stauts=x",
            r#"this route has no parameter "stauts"; it has 'name', 'status', 'tag'"#,
        ),
        ("GET /v1/kv/a?wait=5s", r#"this route has no parameter "wait"; it has 'full_key'"#),
        ("GET /v1/kv-changes?x", r#"this route has no parameter "x"; it has 'prefix', 'key'"#),
        ("POST /v1/events?x", r#"this route has no parameter "x"; remove it"#),
        ("GET /v1/members?name=a&name=b", "the parameter 'name' is repeated; give it only once"),
        ("GET /v1/rtt", "the parameter 'node' is missing"),
        ("GET /v1/kv-history", "the parameter 'key' is missing"),
        ("GET /v1/services/a?available=1", r#"the parameter 'available' is "1"; give true or false"#),
        ("GET /v1/services?local=1", r#"the parameter 'local' is "1"; give no value, true or false"#),
        ("PUT /v1/kv/a?copies=-1", r#"the parameter 'copies' is "-1"; give a whole number without a sign"#),
        ("PUT /v1/kv/a?copies=", r#"the parameter 'copies' is ""; give a whole number without a sign"#),
        (
            "PUT /v1/kv/a?flags=99999999999999999999",
            r#"the parameter 'flags' is "99999999999999999999"; give a smaller number"#,
        ),
        ("GET /v1/kv/%ff", "the path is not UTF-8 after percent-decoding; write % as %25"),
        (
            "PUT /v1/kv/a?full_key=b",
            "the path and 'full_key' both name a key; with 'full_key', use the path /v1/kv/-",
        ),
        ("GET /v1/kv-changes?key=a&prefix=a", "give 'key' or 'prefix', not both"),
        (
            "GET /v1/events?type=user,kv:flags/",
            r#"invalid type "kv:flags/": GET /v1/kv-changes?prefix=PREFIX streams changes to the key-value store"#,
        ),
    ] {
        let reply = send(&http, request, &[], "");
        assert_eq!((reply.status, reply.error().as_str()), (400, error), "{request}");
    }
}

#[test]
fn error_of_a_body_has_the_key_and_the_expected_form() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    for (body, status, begin) in [
        ("", 400, "the body is empty; send a JSON object"),
        (r#"{"name": "x",}"#, 400, "the body is not valid JSON: trailing comma at line 1 column 14"),
        (r#"{"name": "x"#, 400, "the body is not valid JSON: it ends within a string at line 1"),
        ("{}", 422, "the JSON key 'name' is missing"),
        ("5", 422, "the body must be an object, but is 5"),
        ("[]", 422, "the body must be an object, but is a list"),
        (r#"{"nodes": []}"#, 422, r#"this route has no JSON key "nodes"; it has 'name', 'payload', "#),
        (r#"{"timeout": "5s"}"#, 422, r#"'timeout' must be a number, but is "5s""#),
        (r#"{"relay_factor": 256}"#, 422, "'relay_factor' must be a whole number from 0 to 255, but is 256"),
        (r#"{"request_ack": 1}"#, 422, "'request_ack' must be true or false, but is 1"),
        (r#"{"filter_nodes": {}}"#, 422, "'filter_nodes' must be a list, but is an object"),
        (r#"{"name": "x", "filter_tags": {"a": ""}}"#, 400, r#"'filter_tags' has no value for "a""#),
        (r#"{"filter_tags": {"a": []}}"#, 422, "'filter_tags.a' must be a text in quotes, but is a list"),
    ] {
        for (request, status) in [("POST /v1/queries", status), ("POST /v1/query", 400)] {
            let reply = send(&http, request, &["Content-Type: application/json"], body);
            assert!(
                reply.status == status && reply.error().starts_with(begin),
                "{request} {body}: {reply:?}"
            );
        }
    }

    let tags = send(&http, "PATCH /v1/local/tags", &[], r#"{"version": 2}"#);
    assert_eq!(tags.error(), "a value in the body must be a text in quotes, but is 2 at line 1 column 13");
}

#[test]
fn proxy_without_a_token_only_reads() {
    let proxy = ["Host: proxy.localhost"];
    let (agent, consul) = InProcess::with_consul("n", json!({}));
    let http = agent.http();

    assert!(send(&http, "GET /", &proxy, "").body.contains(r#"data-access="read-only""#));
    assert_eq!(send(&http, "GET /v1/members", &proxy, "").status, 200);
    for request in ["PUT /v1/kv/a", "PUT http://127.0.0.1/v1/kv/a", "DELETE /v1/kv/a", "POST /v1/query"] {
        let reply = send(&http, request, &proxy, "");
        assert!(reply.status == 403 && reply.error().contains("read-only"), "{reply:?}");
    }
    assert_eq!(send(&consul, "PUT /v1/kv/a", &proxy, "").status, 403);

    let (_agent, http) = InProcess::with_http("guarded", json!({"rpc_auth": "secret"}));
    assert_eq!(send(&http, "GET /v1/members", &proxy, "").status, 401);
}

#[test]
fn invalid_requests_get_a_json_error() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    let unknown = get(&http, "/v1/membrs");
    assert_eq!(unknown.status, 404);
    assert_eq!(unknown.error(), "unknown path \"/v1/membrs\"; see /v1/openapi.json for all paths");

    // The message repeats the value with escapes, so it would be longer than the request.
    let long = post(&http, "/v1/queries", &json!({"name": "x", "timeout": "\u{200b}".repeat(20_000)}));
    assert!(long.error().starts_with("'timeout' must be a number") && long.error().len() == 4096);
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
fn query_with_results_has_the_exit_code_and_the_output_of_a_failed_handler() {
    let handlers = ["query:backup=echo no space; exit 3", "query:slow=sleep 20"];
    let (_agent, http) =
        InProcess::with_http("n1", json!({"tags": {"role": "web"}, "event_handlers": handlers}));
    let failure = json!({"from": "n1", "status": "failed", "reason": "exit status 3", "exit_code": 3,
        "output": "no space\n", "omitted_bytes": 0});

    // The query lasts until its timeout, because a failed handler does not respond.
    let body = json!({"name": "backup", "results": true, "timeout": 60});
    let mut stream = Stream::open(&http, "POST /v1/queries", &body.to_string());
    assert_eq!(stream.event(), ("result".into(), failure.clone()));

    let body = json!({"name": "backup", "results": true, "timeout": 2, "filter_tags": {"role": "e"}});
    assert_eq!(post(&http, "/v1/queries", &body).json()["results"], json!([failure]));

    let body = json!({"name": "slow", "results": true, "timeout": 0.1});
    assert_eq!(post(&http, "/v1/queries", &body).json()["results"][0]["status"], "running");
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
        (
            "X: y",
            "a token is required: send 'Authorization: Bearer TOKEN' with the agent's rpc_auth, or with a token from `serf token add`",
        ),
        (
            "Authorization: Bearer wrong",
            "wrong token: send the agent's rpc_auth, or a token from `serf token add` on its machine",
        ),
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
    agent.wait_log("[WARN] agent.http: denied /v1/events: wrong token: send the agent's rpc_auth, or a token from `serf token add` on its machine from=127.");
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
    let (_readable, http) = InProcess::with_http("readable", json!({"http_addr": "0.0.0.0:0"}));
    assert_eq!(send(&http, "GET /v1/members", &["Host: serf.example"], "").status, 200);
    let reply = send(&http, "POST /v1/events", &[json], r#"{"name": "x"}"#);
    assert!(
        reply.status == 403 && reply.error().contains("set rpc_auth in the agent's configuration"),
        "{reply:?}"
    );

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
            (415, "this route takes JSON; send the header 'Content-Type: application/json'")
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
fn stream_or_query_beyond_the_limit_is_refused_with_a_reason_and_pushes_nobody_out() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    let endless = json!({"name": "x", "timeout": 300}).to_string();
    let mut streams: Vec<_> = (0..64).map(|_| Stream::open(&http, "GET /v1/events?type=user", "")).collect();
    let queries: Vec<_> = (0..32).map(|_| Stream::open(&http, "POST /v1/queries", &endless)).collect();

    for (reply, reason) in [
        (get(&http, "/v1/events"), "64 event streams are open"),
        (post(&http, "/v1/queries", &json!({"name": "x"})), "32 queries are under way"),
    ] {
        assert!(reply.status == 503 && reply.error().contains(reason), "{reply:?}");
    }
    until("the report", || get(&http, "/v1/problems").body.contains("too-many-clients").then_some(()));

    // Watchers have a room of their own.
    let watch = |request| Stream::open(&http, request, "");
    let _watchers: Vec<_> =
        ["GET /v1/kv-changes", "GET /v1/service-changes"].repeat(50).into_iter().map(watch).collect();
    assert_eq!(post(&http, "/v1/events", &json!({"name": "e"})).status / 100, 2);
    assert!(streams.iter_mut().all(|stream| stream.event().0 == "user"));
    drop(queries);

    // Clients that have gone leave their places, also if they have asked for one document.
    for _ in 0..40 {
        let mut stream = connect(&http);
        let length = endless.len();
        let head = format!(
            "POST /v1/queries HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n\
             {endless}"
        );
        stream.write_all(head.as_bytes()).expect("written");
    }
    let short = json!({"name": "x", "timeout": 0.01});
    until("there is room again", || (post(&http, "/v1/queries", &short).status == 200).then_some(()));
}

#[test]
fn empty_switch_or_number_is_rejected() {
    let (_agent, http) = InProcess::with_http("a", json!({}));
    for request in ["GET /v1/services/web?available=", "PUT /v1/kv/a?copies=", "PUT /v1/kv/a?flags="] {
        assert_eq!(send(&http, request, &[], "").status, 400, "{request}");
    }
}
