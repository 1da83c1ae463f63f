//! HTTP and HTTPS checks against servers that differ in their habits.

use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::drains::configured;
use crate::harness::checks::{first_result, read_request, respond, serve, serve_on, with_checks};
use crate::harness::in_process::InProcess;
use crate::harness::wait::WAIT_MAX;

const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

/// An agent with these checks. It has not started yet.
fn agent_with(checks: impl IntoIterator<Item = Value>) -> Agent {
    configured("checked", &with_checks(checks))
}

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
         User-Agent: serf-check\r\nAccept: */*\r\nConnection: close\r\n\r\n",
        address.port()
    );
    assert_eq!(requests.recv_timeout(WAIT_MAX), Ok(wanted));
}

#[test]
fn localhost_reaches_a_server_of_either_family() {
    // The machine may lack IPv6.
    let listeners = ["127.0.0.1:0", "[::1]:0"].into_iter().flat_map(TcpListener::bind);
    let ports: Vec<_> = listeners.map(|it| serve_on(it, |stream| respond(stream, OK)).port()).collect();

    let agent = InProcess::start(
        "checked",
        with_checks(ports.iter().map(|port| json!({"http": format!("http://app.localhost:{port}")}))),
    );
    for n in 0..ports.len() {
        assert_eq!(first_result(&agent, n), "passing");
    }
}

/// Starts a server for `web.test` that closes without `close_notify`. Returns its URL and its certificate.
fn serve_https(version: &'static rustls::SupportedProtocolVersion) -> (String, String) {
    let certified = rcgen::generate_simple_self_signed(["web.test".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::Pkcs8(certified.signing_key.serialize_der().into());
    let builder = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_protocol_versions(&[version]).expect("a known version").with_no_client_auth();
    let config =
        Arc::new(builder.with_single_cert(vec![certified.cert.der().clone()], key).expect("a valid key"));

    let address = serve(move |stream| {
        let connection = ServerConnection::new(config.clone()).map_err(io::Error::other)?;
        respond(StreamOwned::new(connection, stream), b"HTTP/1.0 200 OK\r\n")
    });
    (format!("https://{address}"), certified.cert.pem())
}

#[test]
fn https_check_verifies_the_certificate_as_configured() {
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let ((url, certificate), (other_url, other)) = (serve_https(version), serve_https(version));
        let cases = [
            (json!({"http": url, "server_name": "web.test"}), "passing"),
            (json!({"http": url}), "set 'server_name'"),
            (json!({"http": other_url, "server_name": "web.test"}), "invalid peer certificate"),
            (json!({"http": other_url, "server_name": "web.test", "tls_ca_file": "own.pem"}), "passing"),
            (
                json!({"http": other_url, "server_name": "x.test", "tls_ca_file": "own.pem"}),
                "not valid for name",
            ),
            (
                json!({"http": url, "server_name": "web.test", "tls_ca_file": "own.pem"}),
                "invalid peer certificate",
            ),
            (json!({"http": other_url, "tls_skip_verify": true}), "passing"),
        ];

        let mut agent = agent_with(cases.iter().map(|case| case.0.clone()));
        agent.write("system.pem", &certificate);
        agent.write("own.pem", &format!("\u{feff}{}", other.replace('\n', "\r\n")));
        agent.environment.push(("SSL_CERT_FILE", "system.pem".into()));
        agent.start(&[]);
        for (n, (check, wanted)) in cases.iter().enumerate() {
            let result = first_result(&agent, n);
            assert!(result.contains(wanted), "{version:?}, {check}: {result}");
        }
    }
}

#[test]
fn missing_root_certificates_are_named() {
    let mut agent = agent_with([json!({"http": serve_https(&rustls::version::TLS13).0})]);
    agent.environment.extend([("SSL_CERT_FILE", "missing.pem".into()), ("SSL_CERT_DIR", String::new())]);
    agent.start(&[]);
    assert!(first_result(&agent, 0).starts_with("failing: this system has no root certificates"));
}

#[test]
fn invalid_settings_of_an_http_check_stop_the_start() {
    let url = "https://admin:secret@web.test";
    for (check, message) in [
        (json!({"http": format!("{url}:x")}), "its port is not a number"),
        (json!({"http": url, "tls_ca_file": "missing.pem"}), "'tls_ca_file': open missing.pem"),
        (json!({"http": url, "tls_ca_file": "config.json"}), "has no valid certificate"),
        (json!({"http": url, "tls_ca_file": "x", "tls_skip_verify": true}), "only one of"),
        (json!({"http": url, "server_name": "a\r\nX: y"}), "is invalid; set 'server_name'"),
        (json!({"http": "http://web.test", "tls_skip_verify": true}), "need HTTPS"),
        (json!({"run": "true", "tls_skip_verify": true}), "set 'http'"),
    ] {
        let mut agent = agent_with([check]);
        agent.spawn(&[]);
        assert_eq!(agent.exit_code(), Some(1));
        assert!(agent.log().contains(message) && !agent.log().contains("secret"), "{message}");
    }
}

#[test]
fn check_config_hides_the_password_of_a_check() {
    let agent = Agent::new(Program::Ours, "a", &[]);
    agent.write("config.json", r#"{"checks": [{"name": "web", "http": "http://me:secret@127.0.0.1/a@b"}]}"#);
    let output = std::process::Command::new(agent.program.path())
        .args(["agent", "-check-config", &format!("-config-file={}", agent.path("config.json").display())])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("http://(not shown)@127.0.0.1/a@b") && !text.contains("secret"), "{text}");
}
