//! Tests of the TLS transport.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, ServerConnection};
use serfdom::transport::{Credentials, Tls, Transport};
use serfdom::{Serf, Status};
use tokio::io::AsyncReadExt;

use super::certificates::{Authority, client, self_signed, server};
use super::{
    UNKNOWN_AUTHORITY, a_cluster_lives, a_failure_half_way_is_named_and_survived, blocking,
    eight_nodes_know_each_other, failure_text, runtimes, start,
};
use crate::cluster::{addr, becomes};
use crate::{on_both, until, within};

#[test]
fn cluster_works_over_tls() {
    on_both(async || {
        for runtime in runtimes() {
            let authority = Authority::new();
            let transport = |name: &str| Arc::new(Tls::new(&authority.node(name))) as Arc<dyn Transport>;
            a_cluster_lives(transport, runtime).await;
        }
    });
}

/// Starts a node and returns it with its transport.
async fn node(name: &str, bind: &str, credentials: &Credentials) -> (Serf, Tls) {
    let tls = Tls::new(credentials);
    let runtime = serfdom::runtime::current().unwrap();
    (start(name, bind, Arc::new(tls.clone()), &runtime).await.0, tls)
}

/// Checks that another node can still join and leave.
async fn keeps_running(a: &Serf, authority: &Authority) {
    super::keeps_running(a, Arc::new(Tls::new(&authority.node("friend")))).await;
}

#[test]
fn peers_of_other_authority_are_rejected_and_cluster_continues() {
    on_both(async || {
        let (ours, theirs) = (Authority::new(), Authority::new());
        let (a, tls) = node("a", "127.0.2.1:0", &ours.node("a")).await;
        // A node of another authority connects to this one, and the reverse. The client detects the error
        // first.
        let (stranger, their_tls) = node("x", "127.0.2.2:0", &theirs.node("x")).await;
        let reason = failure_text(within(stranger.join([addr(&a)])).await);
        assert!(reason.contains(UNKNOWN_AUTHORITY), "{reason}");
        let reason = failure_text(within(a.join([addr(&stranger)])).await);
        assert!(reason.contains(UNKNOWN_AUTHORITY), "{reason}");
        until(|| tls.refusals() >= 2 && their_tls.refusals() >= 2).await;
        assert_eq!(a.members().len(), 1);
        assert_eq!(stranger.members().len(), 1);
        keeps_running(&a, &ours).await;
    });
}

#[test]
fn join_rejects_peer_whose_certificate_lacks_the_name() {
    on_both(async || {
        let authority = Authority::new();
        let (a, tls) = node("a", "127.0.2.1:0", &authority.node("a")).await;
        // The certificate is from the right authority, but for another name.
        let (impostor, _) = node("b", "127.0.2.2:0", &authority.node("other")).await;
        let reason = failure_text(within(a.join([format!("b/{}", addr(&impostor))])).await);
        assert!(reason.contains("not valid for name \"b\""), "{reason}");
        assert_eq!(tls.refusals(), 1);
        // No certificate can carry this name.
        let reason = failure_text(within(a.join([format!("b b/{}", addr(&impostor))])).await);
        assert!(reason.contains("\"b b\" cannot be in a certificate"), "{reason}");
        assert_eq!(a.members().len(), 1);
        keeps_running(&a, &authority).await;

        // Without bound names, any certificate of the authority is accepted.
        let (c, _) = node("c", "127.0.2.3:0", &authority.node("c").bind_names(false)).await;
        within(c.join([format!("b/{}", addr(&impostor))])).await.unwrap();
        becomes(&c, "b", Some(Status::Alive)).await;
    });
}

#[test]
fn name_that_the_certificate_does_not_carry_cannot_be_claimed() {
    on_both(async || {
        let authority = Authority::new();
        let (a, tls) = node("a", "127.0.2.1:0", &authority.node("a")).await;
        let (b, _) = node("b", "127.0.2.2:0", &authority.node("b")).await;
        within(b.join([addr(&a)])).await.unwrap();
        let (impostor, _) = node("web", "127.0.2.3:0", &authority.node("other").bind_names(false)).await;
        within(impostor.join([addr(&a)])).await.unwrap();
        // The node calls the address and finds another name in the certificate there.
        until(|| tls.refusals() > 0).await;
        keeps_running(&a, &authority).await;
        for node in [&a, &b] {
            becomes(node, "b", Some(Status::Alive)).await;
            becomes(node, "web", None).await;
        }
    });
}

#[test]
fn new_credentials_take_effect_while_the_node_runs() {
    on_both(async || {
        let (old, new) = (Authority::new(), Authority::new());
        let credentials = old.node("a");
        let (a, tls) = node("a", "127.0.2.1:0", &credentials).await;
        let (b, _) = node("b", "127.0.2.2:0", &new.node("b")).await;
        let reason = failure_text(within(b.join([addr(&a)])).await);
        assert!(reason.contains(UNKNOWN_AUTHORITY), "{reason}");
        credentials.replace(&new.node("a"));
        within(b.join([format!("a/{}", addr(&a))])).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;

        let revoked = new.sign("c", |params| params.serial_number = Some(7.into()));
        let of_c = Credentials::from_pem(revoked.chain, revoked.key, &new.pem).unwrap();
        credentials.replace(&new.node("a").with_revocations(new.revoke(&[7])).unwrap());
        let (c, _) = node("c", "127.0.2.3:0", &of_c).await;
        let before = tls.refusals();
        assert!(within(c.join([addr(&a)])).await.is_err());
        until(|| tls.refusals() > before).await;
        keeps_running(&a, &new).await;
        assert_eq!(a.members().iter().filter(|member| member.name == "c").count(), 0);
    });
}

#[test]
fn peers_with_bad_certificates_are_refused_when_they_connect() {
    on_both(async || {
        let (ours, theirs) = (Authority::new(), Authority::new());
        let (a, tls) = node("a", "127.0.2.1:0", &ours.node("a")).await;
        let address = a.local_addr();
        let mut refusals = 0;
        for (certificate, alert) in [
            (Some(ours.expired("b")), "CertificateExpired"),
            (Some(theirs.sign("b", |_| {})), "UnknownCA"),
            (Some(self_signed("b")), "UnknownCA"),
            (None, "CertificateRequired"),
        ] {
            let config = client(&ours, certificate.as_ref());
            let error = within(blocking(move || talk_to(address, config))).await.unwrap_err().to_string();
            assert!(error.contains(alert), "{alert}: {error}");
            refusals += 1;
            until(|| tls.refusals() == refusals).await;
        }
        // Another ALPN protocol, with a certificate of the same authority.
        let mut config = client(&ours, Some(&ours.sign("b", |_| {})));
        config.alpn_protocols = vec![b"h2".to_vec()];
        let error = within(blocking(move || talk_to(address, config))).await.unwrap_err().to_string();
        assert!(error.contains("NoApplicationProtocol"), "{error}");
        until(|| tls.refusals() == refusals + 1).await;
        // No ALPN protocol.
        let config = client(&ours, Some(&ours.sign("b", |_| {})));
        let _ = within(blocking(move || talk_to(address, config))).await;
        until(|| tls.refusals() == refusals + 2).await;
        keeps_running(&a, &ours).await;
    });
}

#[test]
fn peers_with_bad_certificates_are_refused_when_dialled() {
    on_both(async || {
        let (ours, theirs) = (Authority::new(), Authority::new());
        let (a, _) = node("a", "127.0.2.1:0", &ours.node("a")).await;
        for (certificate, reason) in [
            (ours.expired("b"), "certificate expired"),
            (theirs.sign("b", |_| {}), UNKNOWN_AUTHORITY),
            (self_signed("b"), UNKNOWN_AUTHORITY),
        ] {
            let listener = TcpListener::bind("127.0.2.2:0").unwrap();
            let address = listener.local_addr().unwrap();
            let config = server(&certificate);
            let served = blocking(move || {
                let (mut tcp, _) = listener.accept().unwrap();
                let mut tls = ServerConnection::new(Arc::new(config)).unwrap();
                rustls::Stream::new(&mut tls, &mut tcp).read(&mut [0; 64])
            });
            let said = failure_text(within(a.join([format!("b/{address}")])).await);
            assert!(said.contains(reason), "{said}");
            within(served).await.unwrap_err();
        }
        keeps_running(&a, &ours).await;
    });
}

#[test]
fn peers_without_tls_are_refused() {
    on_both(async || {
        let authority = Authority::new();
        let (a, tls) = node("a", "127.0.2.1:0", &authority.node("a")).await;
        let address = a.local_addr();
        // The beginning of an unencrypted push/pull, an HTTP request, and random data.
        let garbage: [&[u8]; 3] = [b"\x06\x83\xa5Nodes\x01", b"GET / HTTP/1.0\r\n\r\n", &[0x16; 4096]];
        for (n, bytes) in garbage.into_iter().enumerate() {
            within(blocking(move || {
                let mut tcp = TcpStream::connect(address).unwrap();
                tcp.write_all(bytes).unwrap();
                // The node sends at most an alert, then closes the connection.
                let mut answer = Vec::new();
                let _ = tcp.read_to_end(&mut answer);
                assert!(answer.len() < 16, "{answer:?}");
            }))
            .await;
            until(|| tls.refusals() == n as u64 + 1).await;
        }
        // One client disconnects at once, the other one during the handshake.
        drop(TcpStream::connect(address).unwrap());
        until(|| tls.refusals() == 4).await;
        TcpStream::connect(address).unwrap().write_all(b"\x16\x03\x01\x02\x00").unwrap();
        until(|| tls.refusals() == 5).await;

        // Joins between a node without TLS and one with TLS, in both directions.
        let runtime = serfdom::runtime::current().unwrap();
        let (plain, _) = start("p", "127.0.2.2:0", Arc::new(serfdom::transport::UdpTcp), &runtime).await;
        failure_text(within(plain.join([addr(&a)])).await);
        let reason = failure_text(within(a.join([addr(&plain)])).await);
        assert!(
            reason.contains("tls handshake eof")
                || reason.contains("reset")
                || reason.contains("does not use TLS"),
            "{reason}"
        );
        assert_eq!(a.members().len(), 1);
        keeps_running(&a, &authority).await;
    });
}

#[tokio::test]
async fn silent_connections_delay_no_peer_and_time_out() {
    let authority = Authority::new();
    let (a, _) = node("a", "127.0.2.1:0", &authority.node("a")).await;
    let address = a.local_addr();
    let silent: Vec<TcpStream> = (0..20).map(|_| TcpStream::connect(address).unwrap()).collect();
    keeps_running(&a, &authority).await;
    for mut tcp in silent {
        within(blocking(move || assert!(matches!(tcp.read(&mut [0]), Ok(0) | Err(_))))).await;
    }
}

#[test]
fn nodes_that_join_at_once_verify_each_other_over_tls() {
    on_both(async || {
        let authority = Authority::new();
        eight_nodes_know_each_other(|name| Arc::new(Tls::new(&authority.node(name)))).await;
    });
}

#[test]
fn tls_recovers_from_failure_during_push_pull() {
    on_both(async || {
        let authority = Authority::new();
        a_failure_half_way_is_named_and_survived(|name| Arc::new(Tls::new(&authority.node(name)))).await;
    });
}

#[test]
fn stream_without_close_notify_ends_with_error() {
    on_both(async || {
        let authority = Authority::new();
        let runtime = serfdom::runtime::current().unwrap();
        let sockets = Tls::new(&authority.node("a")).bind("127.0.2.1:0".parse().unwrap(), &runtime).unwrap();
        let (mut listener, address) = (sockets.listener, sockets.local);
        for is_told in [true, false] {
            let mut config = client(&authority, Some(&authority.sign("b", |_| {})));
            config.alpn_protocols = vec![b"serf-tls/1".to_vec()];
            let peer = blocking(move || {
                let mut tcp = TcpStream::connect(address).unwrap();
                let mut tls = session(config);
                let mut stream = rustls::Stream::new(&mut tls, &mut tcp);
                stream.write_all(b"last words").unwrap();
                if is_told {
                    stream.conn.send_close_notify();
                    stream.flush().unwrap();
                }
            });
            let (connecting, _) = within(std::future::poll_fn(|cx| listener.poll_accept(cx))).await.unwrap();
            let mut stream = within(connecting).await.unwrap().stream;
            let mut said = Vec::new();
            let end = within(stream.read_to_end(&mut said)).await;
            assert_eq!(said, b"last words");
            match end {
                Ok(_) => assert!(is_told),
                Err(error) => assert!(!is_told && error.kind() == io::ErrorKind::UnexpectedEof, "{error}"),
            }
            within(peer).await;
        }
    });
}

/// Completes the handshake, sends data, and waits for a reply.
fn talk_to(address: SocketAddr, config: ClientConfig) -> io::Result<usize> {
    let mut tcp = TcpStream::connect(address)?;
    let mut tls = session(config);
    let mut stream = rustls::Stream::new(&mut tls, &mut tcp);
    stream.write_all(b"anybody there?")?;
    stream.read(&mut [0; 64])
}

fn session(config: ClientConfig) -> ClientConnection {
    ClientConnection::new(Arc::new(config), "a".try_into().unwrap()).unwrap()
}
