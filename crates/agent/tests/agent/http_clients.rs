//! What HTTP clients and proxies expect of the HTTP API.

use std::io::Write;
use std::net::{Shutdown, TcpStream};

use serde_json::json;

use crate::harness::http::{Stream, connect, get, post, read_reply, send};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

/// Sends a request and closes the sending side, as `nc -N` does.
fn half_closed(address: &str, request: &str) -> TcpStream {
    let mut stream = connect(address);
    stream.write_all(request.as_bytes()).expect("written");
    stream.shutdown(Shutdown::Write).expect("connected");
    stream
}

fn query_request(body: &str) -> String {
    let headers =
        format!("Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    format!("POST /v1/queries HTTP/1.1\r\n{headers}\r\n\r\n{body}")
}

#[test]
fn traefik_document_without_services_is_an_empty_object() {
    let (_agent, http) = InProcess::with_http("n", json!({"tags": {"role": "web"}}));
    for parameters in ["", "?port=80&by=absent", "?port=80&where=role=db"] {
        assert_eq!(get(&http, &format!("/v1/sd/traefik{parameters}")).body, "{}", "{parameters}");
    }
}

#[test]
fn client_that_half_closes_receives_its_response() {
    let (_agent, http) = InProcess::with_http("n", json!({"event_handlers": ["query=cat"]}));
    for path in ["/healthz", "/metrics", "/v1/members?name=n.*", "/v1/sd/prometheus"] {
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        assert_eq!(read_reply(half_closed(&http, &request)).status, 200, "{path}");
    }

    let request = query_request(r#"{"name": "echo", "payload": "hi", "timeout": 60}"#);
    assert_eq!(read_reply(half_closed(&http, &request)).json()["responses"][0]["payload"], "hi\n");
    assert_eq!(read_reply(half_closed(&http, &request[..request.len() - 1])).status, 400);

    let both = read_reply(half_closed(&http, &request.repeat(2)));
    assert_eq!(both.body.matches(r#""end":"complete""#).count(), 2, "{both:?}");
}

#[test]
fn stream_continues_after_its_client_half_closes() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    let mut stream = Stream::open(&http, "GET /v1/events?type=user", "");
    stream.0.get_ref().shutdown(Shutdown::Write).expect("connected");
    stream.until(":");

    assert_eq!(post(&http, "/v1/events", &json!({"name": "later", "coalesce": false})).status, 204);
    assert_eq!(stream.event().1["name"], "later");
}

#[test]
fn queries_of_half_closed_clients_have_their_own_limit() {
    let (agent, http) = InProcess::with_http("n", json!({}));
    let endless = r#"{"name": "x", "timeout": 300}"#;
    let _first = Stream::open(&http, "POST /v1/queries", endless);

    let mut clients = Vec::new();
    for sent in 2..=34 {
        clients.push(half_closed(&http, &query_request(endless)));
        let next_time = (sent + 1).to_string();
        let is_sent = || get(&http, "/v1/info").json()["serf"]["query_time"] == next_time;
        until("the query is sent", || is_sent().then_some(()));
    }

    assert_eq!(read_reply(clients.remove(0)).status, 503);
    assert!(!agent.log().contains("closing client"));
}

#[test]
fn host_of_a_request_follows_rfc_9112() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    for (head, status) in [
        ("GET /v1/members HTTP/1.0", 200),
        ("GET /v1/members HTTP/1.0\r\nHost: serf.example", 403),
        ("GET http://localhost/v1/members HTTP/1.1\r\nHost: serf.example", 200),
        ("GET http://serf.example/v1/members HTTP/1.1\r\nHost: localhost", 403),
        ("GET /v1/members HTTP/1.1", 400),
        ("GET /v1/members HTTP/1.1\r\nHost: localhost\r\nHost: localhost", 400),
    ] {
        let mut stream = connect(&http);
        stream.write_all(format!("{head}\r\nConnection: close\r\n\r\n").as_bytes()).expect("written");
        assert_eq!(read_reply(stream).status, status, "{head}");
    }
}

#[test]
fn stream_with_weight_zero_is_not_sent() {
    let (_agent, http) = InProcess::with_http("n", json!({}));
    let headers = ["Content-Type: application/json", "Accept: application/json, text/event-stream;q=0"];
    let reply = send(&http, "POST /v1/queries", &headers, r#"{"name": "x", "timeout": 0.01}"#);
    assert_eq!(reply.json()["end"], "timeout");
}
