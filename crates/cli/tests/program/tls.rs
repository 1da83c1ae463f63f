//! TLS on the HTTP API and on Consul's API.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion};
use serde_json::{Value, json};
use serfdom_testing::Directory;

use crate::agents::{Agent, Program};
use crate::drains::{configured, reload};
use crate::harness::host::free_address;
use crate::harness::http::{Reply, connect, get};
use crate::harness::wait::until;

type Connection = StreamOwned<ClientConnection, TcpStream>;

/// A self-signed certificate for `localhost`, and a client that trusts only it.
pub(crate) struct Certificate {
    der: CertificateDer<'static>,
    pem: String,
    key: String,
}

impl Certificate {
    pub(crate) fn new() -> Self {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
        Self { der: made.cert.der().clone(), pem: made.cert.pem(), key: made.signing_key.serialize_pem() }
    }

    fn install(&self, agent: &Agent) {
        agent.write("cert.pem", &self.pem);
        agent.write("key.pem", &self.key);
    }

    /// Writes the files to a directory, and names them in the settings of an agent.
    pub(crate) fn add_to(&self, settings: &mut Value, directory: &Directory) {
        settings["tls_cert_file"] = json!(directory.write("cert.pem", &self.pem));
        settings["tls_key_file"] = json!(directory.write("key.pem", &self.key));
    }

    fn connect(&self, address: &str, version: &'static SupportedProtocolVersion) -> io::Result<Connection> {
        let mut roots = RootCertStore::empty();
        roots.add(self.der.clone()).expect("a valid certificate");
        #[expect(deprecated, reason = "the main Cargo.toml says why we keep `ring`")]
        let builder = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let builder = builder.with_protocol_versions(&[version]).expect("a known version");
        let config = builder.with_root_certificates(roots).with_no_client_auth();

        let name = ServerName::try_from("localhost").expect("a valid name");
        let mut session = ClientConnection::new(Arc::new(config), name).expect("a valid configuration");
        let mut socket = connect(address);
        session.complete_io(&mut socket)?;
        Ok(StreamOwned::new(session, socket))
    }

    /// Returns the whole response.
    fn get(&self, address: &str, path: &str) -> io::Result<String> {
        request(self.connect(address, &TLS13)?, path)
    }

    /// Like [`crate::harness::http::send`], over TLS.
    pub(crate) fn send(&self, address: &str, line: &str, headers: &[&str], body: &str) -> Reply {
        let mut connection = self.connect(address, &TLS13).expect("a handshake");
        // Otherwise each request waits for the delayed acknowledgment of the handshake.
        connection.sock.set_nodelay(true).expect("an option can be set");

        let more: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
        let head = format!("{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{more}");
        let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
        connection.write_all(request.as_bytes()).and_then(|()| connection.flush()).expect("written");

        let mut response = String::new();
        connection.read_to_string(&mut response).expect("text to its end");
        let (head, body) = response.split_once("\r\n\r\n").expect("a header");
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
        Reply { status, header: head.to_lowercase(), body: body.to_owned() }
    }
}

fn send(connection: &mut Connection, path: &str) -> io::Result<()> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes())?;
    connection.flush()
}

fn request(mut connection: Connection, path: &str) -> io::Result<String> {
    send(&mut connection, path)?;

    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    Ok(response)
}

#[track_caller]
fn assert_ok(response: io::Result<String>) {
    let response = response.expect("a response");
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
}

/// An agent with TLS on both listeners.
struct Server {
    agent: Agent,
    config: Value,
    http: String,
    consul: String,
}

impl Server {
    fn start(certificate: &Certificate) -> Self {
        let (http, consul) = (free_address(), free_address());
        let config = json!({"http_addr": http, "consul_addr": consul, "tls_cert_file": "cert.pem", "tls_key_file": "key.pem"});

        let mut agent = configured("a", &config);
        certificate.install(&agent);
        agent.start(&[]);
        Self { agent, config, http, consul }
    }

    /// Each listener, with a path that it serves.
    fn listeners(&self) -> [(&str, &str); 2] {
        [(self.http.as_str(), "/v1/members"), (self.consul.as_str(), "/v1/agent/self")]
    }

    fn wait_for_certificate(&self, certificate: &Certificate) {
        for (address, path) in self.listeners() {
            assert_ok(Ok(until("the listener has the certificate", || certificate.get(address, path).ok())));
        }
    }
}

#[test]
fn both_listeners_serve_tls_and_reject_plain_http() {
    let certificate = Certificate::new();
    let server = Server::start(&certificate);
    server.agent.wait_log("HTTP TLS: true");

    for (address, path) in server.listeners() {
        let _stalled = connect(address);
        for version in [&TLS12, &TLS13] {
            assert_ok(request(certificate.connect(address, version).expect("a handshake"), path));
        }

        let reply = get(address, path);
        assert_eq!(reply.status, 400);
        assert!(reply.body.contains("use https://"), "{reply:?}");
    }
}

#[test]
fn reload_replaces_the_certificate_unless_the_files_are_bad() {
    let (old, new) = (Certificate::new(), Certificate::new());
    let server = Server::start(&old);

    server.agent.write("cert.pem", &new.pem);
    server.agent.signal("-HUP");
    server.agent.wait_log("the key in key.pem does not match the first certificate in cert.pem");
    assert_ok(old.get(&server.http, "/v1/members"));

    let open = old.connect(&server.http, &TLS13).expect("a handshake");
    new.install(&server.agent);
    server.agent.signal("-HUP");
    server.wait_for_certificate(&new);

    assert!(old.get(&server.http, "/v1/members").is_err());
    assert_ok(request(open, "/v1/members"));
}

#[test]
fn reload_turns_tls_off_and_on() {
    let certificate = Certificate::new();
    let server = Server::start(&certificate);

    reload(&server.agent, &json!({"http_addr": server.http, "consul_addr": server.consul}));
    server.agent.wait_log(&format!("TLS is off for new connections: listener={}", server.http));
    assert_eq!(get(&server.http, "/v1/members").status, 200);

    reload(&server.agent, &server.config);
    server.wait_for_certificate(&certificate);
}

#[test]
fn restart_checks_the_files_and_uses_them() {
    let (old, new) = (Certificate::new(), Certificate::new());
    let server = Server::start(&old);

    server.agent.write("cert.pem", &new.pem);
    let refused = server.agent.cli("restart", &[]);
    assert!(!refused.status.success() && format!("{refused:?}").contains("does not match"), "{refused:?}");
    assert_ok(old.get(&server.http, "/v1/members"));

    new.install(&server.agent);
    let restarted = server.agent.cli("restart", &[]);
    assert!(restarted.status.success(), "{restarted:?}");
    server.wait_for_certificate(&new);
}

#[test]
fn blocking_query_ends_when_its_client_closes_tls() {
    let certificate = Certificate::new();
    let server = Server::start(&certificate);
    let wait_for_open_queries = |count: &str| {
        until(&format!("{count} blocking queries are open"), || {
            let metrics = certificate.get(&server.http, "/metrics").ok()?;
            let line = metrics.lines().find(|line| line.starts_with("serf_consul_blocking_queries "))?;
            (line.split(' ').nth(1) == Some(count)).then_some(())
        });
    };

    let first = certificate.get(&server.consul, "/v1/kv/a").expect("a response").to_lowercase();
    let index = first.lines().find_map(|line| line.strip_prefix("x-consul-index: ")).expect("an index");
    let mut connection = certificate.connect(&server.consul, &TLS13).expect("a handshake");
    send(&mut connection, &format!("/v1/kv/a?index={index}&wait=10m")).expect("written");
    wait_for_open_queries("1");

    connection.conn.send_close_notify();
    connection.flush().expect("written");
    wait_for_open_queries("0");
}

#[test]
fn failed_handshakes_are_counted_but_not_all_logged() {
    const CLIENTS: usize = 100;

    let (certificate, other) = (Certificate::new(), Certificate::new());
    let server = Server::start(&certificate);
    for _ in 0..CLIENTS {
        assert!(other.connect(&server.http, &TLS13).is_err());
    }

    let counted = format!("\"invalid\"}} {CLIENTS}");
    until("all failures are counted", || {
        let metrics = certificate.get(&server.http, "/metrics").ok()?;
        metrics.lines().any(|line| line.contains("http_connection") && line.ends_with(&counted)).then_some(())
    });
    server.agent.wait_log("TLS handshake failed");
    assert!(server.agent.log().matches("TLS handshake failed").count() < CLIENTS);
}

#[test]
fn check_config_reads_the_files() {
    let agent = Agent::new(Program::Ours, "a", &[]);
    Certificate::new().install(&agent);

    for (cert_file, key_file, code, message) in [
        ("cert.pem", "key.pem", 0, "has no effect without 'http_addr' or 'consul_addr'"),
        ("cert.pem", "", 1, "'tls_cert_file': TLS also needs 'tls_key_file'"),
        ("", "key.pem", 1, "'tls_key_file': TLS also needs 'tls_cert_file'"),
        ("cert.pem", "missing.pem", 1, "'tls_key_file': Invalid TLS file: open missing.pem"),
        ("key.pem", "cert.pem", 1, "are swapped"),
    ] {
        agent
            .write("config.json", &json!({"tls_cert_file": cert_file, "tls_key_file": key_file}).to_string());
        let output = Command::new(agent.program.path())
            .args(["agent", "-check-config", "-config-file=config.json"])
            .current_dir(agent.directory.path())
            .output()
            .expect("the program starts");

        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(format!("{output:?}").contains(message), "{message}: {output:?}");
    }
}
