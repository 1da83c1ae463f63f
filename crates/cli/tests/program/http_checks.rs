//! HTTPS checks with the root certificates of the environment, and invalid settings of checks.

use std::io;
use std::sync::Arc;

use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::drains::configured;
use crate::harness::checks::{first_result, respond, serve, with_checks};

/// An agent with these checks. It has not started yet.
fn agent_with(checks: impl IntoIterator<Item = Value>) -> Agent {
    configured("checked", &with_checks(checks))
}

/// Starts a server for `web.test` that closes without `close_notify`. Returns its URL and its certificate.
fn serve_https(version: &'static rustls::SupportedProtocolVersion) -> (String, String) {
    let certified = rcgen::generate_simple_self_signed(["web.test".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::Pkcs8(certified.signing_key.serialize_der().into());
    #[expect(deprecated, reason = "the main Cargo.toml says why we keep `ring`")]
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
