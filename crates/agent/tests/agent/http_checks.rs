//! HTTP checks against servers that differ in their habits.

use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;
use std::time::Duration;

use serde_json::json;

use crate::harness::checks::{first_result, read_request, respond, serve, serve_on, with_checks};
use crate::harness::in_process::InProcess;
use crate::harness::wait::WAIT_MAX;

const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

#[test]
fn responses_that_curl_accepts_pass() {
    let many_headers = format!("HTTP/1.1 200 OK\r\n{}\r\n", "X-Header: value\r\n".repeat(2000));
    let responses = [
        "HTTP/1.0 200 OK\r\n\r\nbody",
        "HTTP/1.1 200\n\n",
        "HTTP/1.1  200 OK\r\n\r\n",
        "HTTP/2 200\r\n\r\n",
        "HTTP/1.1 200 OK\r\n",
        "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n",
        "HTTP/1.1 200 OK\r\nX Name : value\r\nFolded: a\r\n b\r\n\r\n",
        "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nok",
        "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        &many_headers,
    ];
    let check = |response: &str| {
        let response = response.to_owned();
        json!({"http": format!("http://{}", serve(move |stream| respond(stream, response.as_bytes())))})
    };

    let agent = InProcess::start("checked", with_checks(responses.map(check)));
    for (n, response) in responses.iter().enumerate() {
        assert_eq!(first_result(&agent, n), "passing", "{response:.80?}");
    }
}

#[test]
fn endless_body_passes_and_endless_headers_fail() {
    let endless = |start: &'static [u8]| {
        let address = serve(move |mut stream| {
            respond(&mut stream, start)?;
            io::copy(&mut io::repeat(b'x'), &mut stream).map(drop)
        });
        json!({"http": format!("http://{address}")})
    };

    let agent = InProcess::start(
        "checked",
        with_checks([endless(b"HTTP/1.1 200 OK\r\n\r\n"), endless(b"HTTP/1.1 200 OK\r\nX: ")]),
    );
    assert_eq!(first_result(&agent, 0), "passing");
    assert!(first_result(&agent, 1).ends_with("the headers are larger than 1 MiB"));
}

#[test]
fn server_can_write_its_whole_body_in_pieces() {
    for (framing, piece, end) in [
        ("Content-Length: 6", "ok", ""),
        ("Transfer-Encoding: chunked", "2;x\r\nok\r\n", "0\r\nTrailer: x\r\n\r\n"),
    ] {
        let (report, reports) = mpsc::channel();
        let address = serve(move |mut stream| {
            respond(&mut stream, format!("HTTP/1.1 200 OK\r\n{framing}\r\n\r\n").as_bytes())?;

            // The client must stay connected in each pause.
            stream.set_read_timeout(Some(Duration::from_millis(50)))?;
            let mut has_stayed = true;
            for _ in 0..3 {
                has_stayed &= stream.read(&mut [0]).is_err() && stream.write_all(piece.as_bytes()).is_ok();
            }
            let _ = stream.write_all(end.as_bytes());

            // This server ignores `Connection: close`, so the client must find the end of the body.
            stream.set_read_timeout(None)?;
            let has_closed = matches!(stream.read(&mut [0]), Ok(0));
            report.send((has_stayed, has_closed)).map_err(io::Error::other)
        });

        let _agent = InProcess::start("checked", with_checks([json!({"http": format!("http://{address}")})]));
        for _ in 0..2 {
            assert_eq!(reports.recv_timeout(WAIT_MAX), Ok((true, true)), "{framing}");
        }
    }
}

#[test]
fn request_has_accept_credentials_and_server_name() {
    let (report, requests) = mpsc::channel();
    let address = serve(move |mut stream| {
        report.send(read_request(&mut stream)?).map_err(io::Error::other)?;
        stream.write_all(OK)
    });

    let url = format!("http://admin:p%40ss@{address}?full#top");
    let _agent = InProcess::start("checked", with_checks([json!({"http": url, "server_name": "web.test"})]));
    let wanted = format!(
        "GET /?full HTTP/1.1\r\nHost: web.test:{}\r\nAuthorization: Basic YWRtaW46cEBzcw==\r\n\
         User-Agent: serf-check\r\nAccept: */*\r\nSerf-Check: 1\r\nConnection: close\r\n\r\n",
        address.port()
    );
    assert_eq!(requests.recv_timeout(WAIT_MAX), Ok(wanted));
}

#[test]
fn localhost_reaches_a_server_of_either_family() {
    let listeners = ["127.0.0.1:0", "[::1]:0"].into_iter().flat_map(TcpListener::bind);
    let ports: Vec<_> = listeners.map(|it| serve_on(it, |stream| respond(stream, OK)).port()).collect();
    if ports.len() < 2 {
        serfdom_testing::skip("this system has no IPv6");
    }

    let agent = InProcess::start(
        "checked",
        with_checks(ports.iter().map(|port| json!({"http": format!("http://app.localhost:{port}")}))),
    );
    for n in 0..ports.len() {
        assert_eq!(first_result(&agent, n), "passing");
    }
}
