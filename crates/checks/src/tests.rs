//! Attempts of each kind of check.

use hyper::{HeaderMap, Response};
use serde_json::{Value, json};
use serfdom_discovery::check::Redirect;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

fn check(mut settings: Value) -> Check {
    settings["name"] = "web".into();
    settings::node_check(&serde_json::from_value(settings).expect("known keys")).expect("valid")
}

#[tokio::test]
async fn http_check_passes_with_status_200_to_399() {
    for (response, wanted) in [
        ("HTTP/1.1 200 OK\r\nContent-Length: 999999999\r\n\r\n", "Ok"),
        ("HTTP/1.0 302 Found\r\n\r\n", "Ok"),
        ("HTTP/1.1 503 x\r\nContent-Length: 0\r\n\r\n", "HTTP status 503 Service Unavailable"),
        ("SSH-2.0\r\n", "no valid HTTP response"),
        ("", "no valid HTTP response"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}?full", listener.local_addr().expect("bound"));
        let check = check(json!({"http": url, "timeout": "90s"}));
        let serve = async {
            let (mut stream, mut request) = (listener.accept().await.expect("a client").0, Vec::new());
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.expect("a request"));
            }
            assert!(request.starts_with(b"GET /?full HTTP/1.1\r\nHost: 127.0.0.1:"));
            stream.write_all(response.as_bytes()).await.expect("written");
        };
        let result = tokio::join!(attempt(&check), serve).0.into_result();
        assert!(format!("{result:?}").contains(wanted), "{response}: {result:?}");
    }
}

/// Has a page for each kind of redirect. `/secure` only answers a request that has come through a proxy with TLS.
async fn serve_redirects(listener: TcpListener) {
    loop {
        let (mut stream, mut request) = (listener.accept().await.expect("a client").0, Vec::new());
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.expect("a request"));
        }
        let request = String::from_utf8(request).expect("text");

        let (status, location) = match request.split(' ').nth(1).expect("a path") {
            "/secure" if request.contains("X-Forwarded-Proto: https\r\n") => (200, ""),
            "/secure" => (301, "https://shop.test/secure"),
            "/to-secure" => (302, "/secure"),
            "/to-login" => (302, "/login"),
            "/login" => (401, ""),
            "/to-broken" => (302, "/broken"),
            "/loop" => (302, "/loop"),
            _ => (500, ""),
        };
        let response = format!("HTTP/1.1 {status} x\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n");
        stream.write_all(response.as_bytes()).await.expect("written");
    }
}

#[tokio::test]
async fn redirect_passes_and_says_where_it_leads_but_fails_if_it_is_followed_to_an_error() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    tokio::spawn(serve_redirects(listener));

    let away = |target: &str| Some(Redirect::Away(target.to_owned()));
    let (within, secure) = (|| Some(Redirect::Within), || away("https://shop.test"));
    let (passing, failing) = (CheckStatus::Passing, CheckStatus::Failing);
    for (path, headers, first, last) in [
        ("secure", json!({}), secure(), (passing, secure())),
        ("secure", json!({"X-Forwarded-Proto": "https"}), None, (passing, None)),
        ("to-secure", json!({}), within(), (passing, secure())),
        ("to-login", json!({}), within(), (passing, None)),
        ("to-broken", json!({}), within(), (failing, None)),
        ("loop", json!({}), within(), (passing, away("itself"))),
    ] {
        let check =
            check(json!({"http": format!("http://{address}/{path}"), "headers": headers, "timeout": "90s"}));

        let outcome = attempt(&check).await;
        assert_eq!((outcome.status, outcome.redirect), (passing, first), "{path}");
        let outcome = follow_redirects(&check).await;
        assert_eq!((outcome.status, outcome.redirect), last, "{path}");
    }
}

#[tokio::test]
async fn silent_server_passes_tcp_check_and_fails_http_check() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    assert_eq!(attempt(&check(json!({"tcp": address}))).await.into_result(), Ok(()));
    let short_form = address.to_string().replace("127.0.0.1", "127.1");
    assert_eq!(attempt(&check(json!({"tcp": short_form}))).await.into_result(), Ok(()));
    let http = check(json!({"http": format!("http://{address}"), "timeout": "50ms"}));
    assert_eq!(attempt(&http).await.into_result(), Err("timed out after 50ms".into()));
}

/// A stored registration and a check in Consul's format can have such an address.
#[tokio::test]
async fn address_with_an_octal_number_fails_without_a_connection() {
    for kind in ["tcp", "http", "grpc"] {
        let error = attempt(&check(json!({kind: "127.0.0.010:1"}))).await.into_result().expect_err(kind);
        assert!(error.contains("no leading zeros"), "{error}");
    }
}

#[tokio::test]
async fn failed_command_reports_its_output_on_one_line() {
    let result = attempt(&check(json!({"run": "echo disk; echo full >&2; exit 3"}))).await.into_result();
    assert_eq!(result, Err("exit status 3: disk full".into()));
}

#[test]
fn invalid_check_is_rejected_with_a_remedy() {
    for (mut written, remedy) in [
        (json!({"grpc": "web/a"}), "write HOST:PORT or HOST:PORT/SERVICE"),
        (json!({"grpc": "http://web:1"}), "write HOST:PORT or HOST:PORT/SERVICE"),
        (json!({"grpc": "web:1", "tcp": "web:1"}), "exactly one"),
        (json!({"tcp": "web:1", "grpc_tls": true}), "set 'grpc'"),
        (json!({"tcp": "web:1", "headers": {"Host": "a"}}), "set 'http'"),
        (json!({"http": "web", "headers": {"Cookie": "a".repeat(REQUEST_MAX)}}), "shorten it"),
        (json!({"grpc": "web:1", "tls_skip_verify": true}), "with 'grpc_tls'"),
        (json!({"grpc": "web:1", "grpc_tls": true, "server_name": "a:1"}), "without a port"),
    ] {
        written["name"] = "web".into();
        let error =
            settings::node_check(&serde_json::from_value(written).expect("known keys")).expect_err(remedy);
        assert!(error.to_string().contains(remedy), "{error}");
    }
}

/// Answers one call, and returns when the client has closed the connection. Without a `code`, the response never ends.
async fn serve_grpc(listener: TcpListener, body: &'static [u8], code: Option<u16>) {
    let (stream, _) = listener.accept().await.expect("a client");
    let mut connection = h2::server::handshake(stream).await.expect("HTTP/2");
    let (request, mut responder) = connection.accept().await.expect("a call").expect("valid");
    assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");

    let mut response = responder.send_response(Response::new(()), false).expect("sent");
    response.send_data(body.into(), false).expect("sent");
    if let Some(code) = code {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", code.into());
        trailers.insert("grpc-message", "s3cret%0A".parse().expect("valid"));
        response.send_trailers(trailers).expect("sent");
    }
    connection.accept().await;
}

#[tokio::test]
async fn grpc_check_passes_only_with_a_complete_response() {
    const SERVING: &[u8] = b"\0\0\0\0\x02\x08\x01";
    for (body, code, wanted) in [
        (SERVING, Some(0), ""),
        (SERVING, Some(13), "gRPC status 13"),
        (b"\0\0\0\0\x02\x08\x02", Some(0), "the gRPC server reports NOT_SERVING"),
        (b"<html>", Some(0), "the gRPC response has no valid message"),
        (&[0; 20_000], None, "the gRPC response is larger than 16 KiB"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let check = check(json!({"grpc": listener.local_addr().expect("bound"), "timeout": "90s"}));

        let (outcome, ()) = tokio::join!(attempt(&check), serve_grpc(listener, body, code));
        assert_eq!(outcome.status == CheckStatus::Passing, wanted.is_empty(), "{outcome:?}");
        assert_eq!(check.test.without_output(&outcome.output), wanted);
        assert!(!outcome.output.contains('\n'));
    }
}

#[tokio::test]
async fn grpc_response_without_an_end_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let check = check(json!({"grpc": listener.local_addr().expect("bound"), "timeout": "100ms"}));
    tokio::spawn(serve_grpc(listener, b"\0\0\0\0\x02\x08\x01", None));

    assert_eq!(attempt(&check).await.into_result(), Err("timed out after 100ms".into()));
}
