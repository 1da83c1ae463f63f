//! Tests of the QUIC transport.

use std::future::poll_fn;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use quinn_proto::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn_proto::{
    ClientConfig, Connection, ConnectionError, ConnectionHandle, DatagramEvent, Dir, Endpoint,
    EndpointConfig, Event, ServerConfig, VarInt,
};
use serfdom::net::Datagrams;
use serfdom::runtime::Runtime;
use serfdom::transport::{Credentials, Quic, Sockets, Transport};
use serfdom::{Address, Name, Serf, Status};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::certificates::{Authority, client, self_signed, server};
use super::faulty::{Budget, Faulty};
use super::{
    UNKNOWN_AUTHORITY, a_cluster_lives, a_failure_half_way_is_named_and_survived, blocking,
    eight_nodes_know_each_other, failure_text, noise, runtimes, start,
};
use crate::cluster::{addr, becomes};
use crate::{LIMIT, on_both, until, within};

#[test]
fn cluster_works_over_quic() {
    on_both(async || {
        for runtime in runtimes() {
            let authority = Authority::new();
            let transport = |name: &str| Arc::new(Quic::new(&authority.node(name))) as Arc<dyn Transport>;
            a_cluster_lives(transport, runtime).await;
        }
    });
}

#[test]
fn nodes_that_join_at_once_verify_each_other_over_quic() {
    on_both(async || {
        let authority = Authority::new();
        eight_nodes_know_each_other(|name| Arc::new(Quic::new(&authority.node(name)))).await;
    });
}

#[test]
fn quic_recovers_from_failure_during_push_pull() {
    on_both(async || {
        let authority = Authority::new();
        a_failure_half_way_is_named_and_survived(|name| Arc::new(Quic::new(&authority.node(name)))).await;
    });
}

/// Starts a node and returns it with its transport.
async fn node(name: &str, bind: &str, credentials: &Credentials) -> (Serf, Quic) {
    let quic = Quic::new(credentials);
    let runtime = serfdom::runtime::current().unwrap();
    (start(name, bind, Arc::new(quic.clone()), &runtime).await.0, quic)
}

/// Checks that another node can still join and leave.
async fn keeps_running(a: &Serf, authority: &Authority) {
    super::keeps_running(a, Arc::new(Quic::new(&authority.node("friend")))).await;
}

/// Binds sockets without a node.
fn bound(bind: &str, credentials: &Credentials) -> (Sockets, Quic) {
    let quic = Quic::new(credentials);
    (quic.bind(bind.parse().unwrap(), &serfdom::runtime::current().unwrap()).unwrap(), quic)
}

async fn receive(datagrams: &mut dyn Datagrams) -> (Vec<u8>, Address) {
    let mut buffer = vec![0; 64 << 10];
    loop {
        within(poll_fn(|cx| datagrams.poll_readable(cx))).await.unwrap();
        if let Ok((len, from)) = datagrams.try_receive(&mut buffer) {
            return (buffer[..len].to_vec(), from);
        }
    }
}

#[test]
fn peers_of_other_authority_are_rejected_and_cluster_continues() {
    on_both(async || {
        let (ours, theirs) = (Authority::new(), Authority::new());
        let (a, quic) = node("a", "127.0.2.1:0", &ours.node("a")).await;
        let (stranger, their_quic) = node("x", "127.0.2.2:0", &theirs.node("x")).await;
        let reason = failure_text(within(stranger.join([addr(&a)])).await);
        assert!(reason.contains(UNKNOWN_AUTHORITY), "{reason}");
        let reason = failure_text(within(a.join([addr(&stranger)])).await);
        assert!(reason.contains(UNKNOWN_AUTHORITY), "{reason}");
        until(|| quic.stats().refusals >= 2 && their_quic.stats().refusals >= 2).await;
        assert_eq!(a.members().len(), 1);
        assert_eq!(stranger.members().len(), 1);
        assert_eq!(quic.stats().accepted, 0);
        keeps_running(&a, &ours).await;
    });
}

#[test]
fn join_rejects_peer_whose_certificate_lacks_the_name() {
    on_both(async || {
        let authority = Authority::new();
        let (a, quic) = node("a", "127.0.2.1:0", &authority.node("a")).await;
        let (impostor, _) = node("b", "127.0.2.2:0", &authority.node("other")).await;
        let reason = failure_text(within(a.join([format!("b/{}", addr(&impostor))])).await);
        assert!(reason.contains("not valid for name \"b\""), "{reason}");
        assert_eq!(quic.stats().refusals, 1);
        let reason = failure_text(within(a.join([format!("b b/{}", addr(&impostor))])).await);
        assert!(reason.contains("\"b b\" cannot be in a certificate"), "{reason}");
        assert_eq!(a.members().len(), 1);
        keeps_running(&a, &authority).await;

        let (c, _) = node("c", "127.0.2.3:0", &authority.node("c").bind_names(false)).await;
        within(c.join([format!("b/{}", addr(&impostor))])).await.unwrap();
        becomes(&c, "b", Some(Status::Alive)).await;
    });
}

#[test]
fn name_that_the_certificate_does_not_carry_cannot_be_claimed() {
    on_both(async || {
        let authority = Authority::new();
        let (a, quic) = node("a", "127.0.2.1:0", &authority.node("a")).await;
        let (b, _) = node("b", "127.0.2.2:0", &authority.node("b")).await;
        within(b.join([addr(&a)])).await.unwrap();
        let (impostor, _) = node("web", "127.0.2.3:0", &authority.node("other").bind_names(false)).await;
        within(impostor.join([addr(&a)])).await.unwrap();
        // The node calls the address and finds another name in the certificate there.
        until(|| quic.stats().refusals > 0).await;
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
        let (a, quic) = node("a", "127.0.2.1:0", &credentials).await;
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
        let before = quic.stats().refusals;
        assert!(within(c.join([addr(&a)])).await.is_err());
        until(|| quic.stats().refusals > before).await;
        keeps_running(&a, &new).await;
        assert_eq!(a.members().iter().filter(|member| member.name == "c").count(), 0);
    });
}

#[test]
fn connection_ends_when_the_certificate_of_the_peer_is_revoked_or_expires() {
    on_both(async || {
        let authority = Authority::new();
        let credentials = authority.node("a");
        let (mut a, quic) = bound("127.0.2.1:0", &credentials);
        let since_1970 = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
        let revoked = authority.sign("b", |params| params.serial_number = Some(7.into()));
        let expiring = authority.sign("c", |params| {
            params.not_after = rcgen::date_time_ymd(1970, 1, 1) + since_1970 + Duration::from_secs(5);
        });
        for (certificate, name, reason) in [(revoked, "b", "Revoked"), (expiring, "c", "certificate expired")]
        {
            let theirs = Credentials::from_pem(certificate.chain, certificate.key, &authority.pem).unwrap();
            let (mut peer, _) = bound("127.0.2.2:0", &theirs);
            let (to, name) = (Address::from(peer.local), Name::from(name));
            a.datagrams.try_send(&to, Some(&name), b"hello").unwrap();
            assert_eq!(receive(&mut *peer.datagrams).await.0, b"hello");
            let refusals = quic.stats().refusals;
            if reason == "Revoked" {
                credentials.replace(&authority.node("a").with_revocations(authority.revoke(&[7])).unwrap());
            }
            until(|| quic.stats().refusals > refusals).await;
            let error = within(a.dialer.dial(to, Some(name))).await.unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    });
}

#[test]
fn datagram_for_other_node_name_is_not_sent() {
    on_both(async || {
        let authority = Authority::new();
        let (mut a, quic) = bound("127.0.2.1:0", &authority.node("a"));
        let (mut b, _) = bound("127.0.2.2:0", &authority.node("b"));
        let to = Address::from(b.local);
        let (known, other) = (Name::from("b"), Name::from("other"));
        a.datagrams.try_send(&to, Some(&known), b"for b").unwrap();
        assert_eq!(receive(&mut *b.datagrams).await, (b"for b".to_vec(), a.local.into()));
        a.datagrams.try_send(&to, None, b"for whoever is there").unwrap();
        assert_eq!(receive(&mut *b.datagrams).await.0, b"for whoever is there");
        let error = a.datagrams.try_send(&to, Some(&other), b"for another").unwrap_err();
        assert!(error.to_string().contains("not valid for name \"other\""), "{error}");
        assert_eq!((quic.stats().datagrams_lost, quic.stats().refusals), (1, 1));

        // This datagram waits for the connection.
        let (mut c, quic) = bound("127.0.2.3:0", &authority.node("c"));
        c.datagrams.try_send(&to, Some(&other), b"for another").unwrap();
        until(|| quic.stats().datagrams_lost == 1 && quic.stats().refusals == 1).await;
        let error = b.datagrams.try_receive(&mut [0; 16]).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
    });
}

#[test]
fn waiting_datagrams_are_limited_and_large_ones_use_streams() {
    on_both(async || {
        let authority = Authority::new();
        let (mut a, quic) = bound("127.0.2.1:0", &authority.node("a"));
        let silent = UdpSocket::bind("127.0.2.2:0").unwrap();
        let nobody = Address::from(silent.local_addr().unwrap());
        let sent = (0..40).filter(|_| a.datagrams.try_send(&nobody, None, b"anybody?").is_ok()).count();
        assert_eq!((sent, quic.stats().datagrams_lost), (32, 8));

        let (mut b, their_quic) = bound("127.0.2.2:0", &authority.node("b"));
        let to = Address::from(b.local);
        for n in 0..32 {
            a.datagrams.try_send(&to, None, &[n]).unwrap();
        }
        for n in 0..32 {
            assert_eq!(receive(&mut *b.datagrams).await.0, [n]);
        }
        // All sizes around that of a packet, and the maximum size.
        for len in (1100..1500).step_by(7).chain([9000, 64 << 10]) {
            let bytes: Vec<u8> = (0..len).map(|n: usize| n as u8).collect();
            a.datagrams.try_send(&to, None, &bytes).unwrap();
            assert_eq!(receive(&mut *b.datagrams).await.0, bytes);
        }
        assert!(quic.stats().datagrams_as_streams >= 2);
        // The reply uses the same connection.
        b.datagrams.try_send(&a.local.into(), None, b"and back").unwrap();
        assert_eq!(receive(&mut *a.datagrams).await, (b"and back".to_vec(), to));
        assert_eq!((quic.stats().dialled, quic.stats().accepted), (1, 0));
        assert_eq!((their_quic.stats().dialled, their_quic.stats().accepted), (0, 1));
    });
}

#[test]
fn restarted_peer_is_reached_at_the_same_address() {
    on_both(async || {
        let authority = Authority::new();
        let credentials = authority.node("b");
        let runtime = serfdom::runtime::current().unwrap();
        let (mut a, quic) = bound("127.0.2.1:0", &authority.node("a"));
        let budget = Budget::new(i64::MAX / 2);
        let mortal: Arc<dyn Runtime> = Arc::new(Faulty(runtime, budget.clone()));
        let mut b = Quic::new(&credentials).bind("127.0.2.2:0".parse().unwrap(), &mortal).unwrap();
        let place = b.local;
        let to = Address::from(place);
        a.datagrams.try_send(&to, None, b"first").unwrap();
        receive(&mut *b.datagrams).await;
        // The peer disappears without closing its connection.
        budget.cut();
        drop(b);
        let (mut b, _) = bound(&place.to_string(), &credentials);
        let mut buffer = [0; 16];
        within(async {
            while b.datagrams.try_receive(&mut buffer).is_err() {
                let _ = a.datagrams.try_send(&to, None, b"again");
                tokio::task::yield_now().await;
            }
        })
        .await;
        assert_eq!(&buffer[..5], b"again");
        assert_eq!(quic.stats().dialled, 2);
    });
}

#[test]
fn dial_reaches_restarted_peer() {
    on_both(async || {
        let authority = Authority::new();
        let credentials = authority.node("b");
        let runtime = serfdom::runtime::current().unwrap();
        let (mut a, _) = bound("127.0.2.1:0", &authority.node("a"));
        let budget = Budget::new(i64::MAX / 2);
        let mortal: Arc<dyn Runtime> = Arc::new(Faulty(runtime, budget.clone()));
        let mut b = Quic::new(&credentials).bind("127.0.2.2:0".parse().unwrap(), &mortal).unwrap();
        let place = b.local;
        a.datagrams.try_send(&place.into(), None, b"first").unwrap();
        receive(&mut *b.datagrams).await;
        budget.cut();
        drop(b);
        // The old connection is dead, but the caller does not notice this.
        let (mut b, _) = bound(&place.to_string(), &credentials);
        let accepted = async {
            let (connecting, from) = poll_fn(|cx| b.listener.poll_accept(cx)).await.unwrap();
            (connecting.await.unwrap(), from)
        };
        let (dialled, (mut accepted, from)) =
            within(async { tokio::join!(a.dialer.dial(place.into(), None), accepted) }).await;
        assert_eq!(from, a.local.into());
        let mut dialled = dialled.unwrap();
        within(dialled.stream.write_all(b"hello")).await.unwrap();
        let mut buffer = [0; 5];
        within(accepted.stream.read_exact(&mut buffer)).await.unwrap();
        assert_eq!(&buffer, b"hello");
    });
}

#[test]
fn peers_with_bad_certificates_are_refused_when_they_connect() {
    on_both(async || {
        let (ours, theirs) = (Authority::new(), Authority::new());
        let (a, quic) = node("a", "127.0.2.1:0", &ours.node("a")).await;
        let address = a.local_addr();
        for (n, (certificate, alert)) in [
            (Some(ours.expired("b")), 45),
            (Some(theirs.sign("b", |_| {})), 48),
            (Some(self_signed("b")), 48),
            (None, 116),
        ]
        .into_iter()
        .enumerate()
        {
            let config = client(&ours, certificate.as_ref());
            let lost = blocking(move || Raw::client(address, config, PROTOCOL).lost());
            assert_eq!(alert_of(&within(lost).await), Some(alert), "{n}");
            until(|| quic.stats().refusals == n as u64 + 1).await;
        }
        // Another ALPN protocol, with a certificate of the same authority.
        let config = client(&ours, Some(&ours.sign("b", |_| {})));
        let lost = within(blocking(move || Raw::client(address, config, b"h3").lost())).await;
        assert_eq!(alert_of(&lost), Some(120));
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
            let mut raw = Raw::server(server(&certificate));
            let address = raw.socket.local_addr().unwrap();
            let lost = blocking(move || raw.lost());
            let said = failure_text(within(a.join([format!("b/{address}")])).await);
            assert!(said.contains(reason), "{said}");
            assert!(alert_of(&within(lost).await).is_some());
        }
        keeps_running(&a, &ours).await;
    });
}

#[test]
fn node_survives_garbage_and_half_open_connections() {
    on_both(async || {
        let authority = Authority::new();
        let (a, quic) = node("a", "127.0.2.1:0", &authority.node("a")).await;
        let address = a.local_addr();
        let socket = UdpSocket::bind("127.0.2.2:0").unwrap();
        for len in 0..600 {
            let mut packet = noise(len, 3 * len as usize);
            // Every second packet begins like a QUIC packet.
            if len % 2 == 0
                && let Some(start) = packet.get_mut(..5)
            {
                start.copy_from_slice(&[0xc0 | len as u8 & 3, 0, 0, 0, 1]);
            }
            socket.send_to(&packet, address).unwrap();
            // Let the node receive all packets.
            tokio::task::yield_now().await;
        }
        // An unencrypted gossip packet, and an empty one.
        socket.send_to(b"\x00\x82\xa5SeqNo\x01\xa4Node\xa1a", address).unwrap();
        socket.send_to(b"", address).unwrap();

        // These peers begin a handshake and never complete it. With many of them, each must first prove its
        // address, which it does. At the limit, the node closes the oldest ones.
        let config = client(&authority, Some(&authority.sign("b", |_| {})));
        let mut knocking = Vec::new();
        // The node closes a handshake after 10 s, so a slow machine needs several rounds.
        while quic.stats().refused == 0 {
            let config = config.clone();
            let more = blocking(move || {
                let raw = || Raw::client(address, config.clone(), PROTOCOL).knock();
                (0..100).map(|_| raw()).collect::<Vec<Raw>>()
            });
            knocking.extend(within(more).await);
        }
        keeps_running(&a, &authority).await;
        drop(knocking);
        assert_eq!(a.members().len(), 2, "the friend, and nobody else");
    });
}

#[test]
fn peer_can_open_only_64_streams_at_a_time() {
    on_both(async || {
        let authority = Authority::new();
        let (a, quic) = node("a", "127.0.2.1:0", &authority.node("a")).await;
        let address = a.local_addr();
        let config = client(&authority, Some(&authority.sign("b", |_| {})));
        let (held, go) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
        let peer = blocking({
            let (held, go) = (held.clone(), go.clone());
            move || {
                let mut raw = Raw::client(address, config, PROTOCOL);
                let mut open = Vec::new();
                // First the peer opens streams without sending requests.
                raw.run(|connection, _| {
                    while let Some(id) = connection.streams().open(Dir::Bi) {
                        connection.send_stream(id).write(&[1]).unwrap();
                        open.push(id);
                    }
                    // It opens more when the node closes the silent ones. Only the first number counts.
                    let _ = held.compare_exchange(0, open.len(), SeqCst, SeqCst);
                    go.load(SeqCst).then_some(())
                });
                for id in open.drain(..) {
                    let _ = connection(&mut raw).send_stream(id).reset(VarInt::from_u32(0));
                    let _ = connection(&mut raw).recv_stream(id).stop(VarInt::from_u32(0));
                }
                // Then it sends invalid data on a thousand streams.
                let mut count = 0;
                raw.run(|connection, _| {
                    while let Some(id) = connection.streams().open(Dir::Bi) {
                        count += 1;
                        connection.send_stream(id).write(b"\x01nonsense").unwrap();
                        connection.send_stream(id).finish().unwrap();
                        connection.recv_stream(id).stop(VarInt::from_u32(0)).unwrap();
                    }
                    (count >= 1000).then_some(())
                });
            }
        });
        until(|| held.load(SeqCst) > 0).await;
        keeps_running(&a, &authority).await;
        assert_eq!(held.load(SeqCst), 64);
        go.store(true, SeqCst);
        within(peer).await;
        keeps_running(&a, &authority).await;
        assert_eq!(quic.stats().refusals, 0);
    });
}

#[test]
fn wildcard_address_is_reached_and_replies() {
    on_both(async || {
        let authority = Authority::new();
        let (mut a, _) = bound("0.0.0.0:0", &authority.node("a"));
        let (mut b, _) = bound("127.0.2.2:0", &authority.node("b"));
        let to = SocketAddr::new([127, 0, 0, 1].into(), a.local.port());
        b.datagrams.try_send(&to.into(), None, b"there").unwrap();
        let (bytes, from) = receive(&mut *a.datagrams).await;
        assert_eq!((bytes, from.clone()), (b"there".to_vec(), b.local.into()));
        a.datagrams.try_send(&from, None, b"and back").unwrap();
        assert_eq!(receive(&mut *b.datagrams).await.0, b"and back");
    });
}

const PROTOCOL: &[u8] = b"serf-quic/1";

/// A foreign QUIC peer, driven by the test.
struct Raw {
    socket: UdpSocket,
    endpoint: Endpoint,
    connection: Option<(ConnectionHandle, Connection)>,
}

fn connection(raw: &mut Raw) -> &mut Connection {
    &mut raw.connection.as_mut().unwrap().1
}

/// Returns the TLS alert that closed a connection.
fn alert_of(lost: &ConnectionError) -> Option<u64> {
    let ConnectionError::ConnectionClosed(close) = lost else { return None };
    u64::from(close.error_code).checked_sub(0x100)
}

impl Raw {
    fn new(server: Option<ServerConfig>) -> Self {
        let socket = UdpSocket::bind("127.0.2.3:0").unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
        let endpoint = Endpoint::new(Arc::new(EndpointConfig::default()), server.map(Arc::new), true, None);
        Self { socket, endpoint, connection: None }
    }

    fn server(mut config: rustls::ServerConfig) -> Self {
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        let crypto = QuicServerConfig::try_from(config).unwrap();
        Self::new(Some(ServerConfig::with_crypto(Arc::new(crypto))))
    }

    fn client(to: SocketAddr, mut config: rustls::ClientConfig, protocol: &[u8]) -> Self {
        config.alpn_protocols = vec![protocol.to_vec()];
        let config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(config).unwrap()));
        let mut raw = Self::new(None);
        raw.connection = Some(raw.endpoint.connect(Instant::now(), config, to, "a").unwrap());
        raw
    }

    /// Sends the first packet, and a second one if the node asks for proof of the address. Then it stops.
    fn knock(mut self) -> Self {
        let (begun, mut knock, mut buffer) = (Instant::now(), Vec::new(), [0; 2048]);
        while begun.elapsed() < LIMIT {
            let mut packet = Vec::new();
            if connection(&mut self).poll_transmit(Instant::now(), 1, &mut packet).is_some() {
                knock = packet;
            }
            let to = connection(&mut self).remote_address();
            self.socket.send_to(&knock, to).unwrap();
            // Without a reply, the packet may have been lost, so it is sent again.
            let Ok((len, from)) = self.socket.recv_from(&mut buffer) else { continue };
            // The first bits of a Retry packet.
            if buffer[0] & 0xf0 != 0xf0 {
                return self;
            }
            let mut answer = Vec::new();
            let bytes = buffer[..len].into();
            if let Some(DatagramEvent::ConnectionEvent(_, event)) =
                self.endpoint.handle(Instant::now(), from, None, None, bytes, &mut answer)
            {
                connection(&mut self).handle_event(event);
            }
        }
        panic!("took too long");
    }

    /// Runs until the connection is lost, and returns the reason.
    fn lost(&mut self) -> ConnectionError {
        self.run(|_, events| {
            events.drain(..).find_map(|event| match event {
                Event::ConnectionLost { reason } => Some(reason),
                _ => None,
            })
        })
    }

    /// Runs until `done` returns a result.
    fn run<T>(&mut self, mut done: impl FnMut(&mut Connection, &mut Vec<Event>) -> Option<T>) -> T {
        let begun = Instant::now();
        let (mut events, mut packet, mut buffer) = (Vec::new(), Vec::new(), [0; 2048]);
        while begun.elapsed() < LIMIT {
            let now = Instant::now();
            if let Some((handle, connection)) = &mut self.connection {
                if connection.poll_timeout().is_some_and(|at| at <= now) {
                    connection.handle_timeout(now);
                }
                while let Some(event) = connection.poll_endpoint_events() {
                    if let Some(event) = self.endpoint.handle_event(*handle, event) {
                        connection.handle_event(event);
                    }
                }
                while let Some(event) = connection.poll() {
                    events.push(event);
                }
                if let Some(result) = done(connection, &mut events) {
                    return result;
                }
                packet.clear();
                while let Some(transmit) = connection.poll_transmit(now, 1, &mut packet) {
                    self.socket.send_to(&packet[..transmit.size], transmit.destination).unwrap();
                    packet.clear();
                }
            }
            let Ok((len, from)) = self.socket.recv_from(&mut buffer) else { continue };
            packet.clear();
            match self.endpoint.handle(now, from, None, None, buffer[..len].into(), &mut packet) {
                Some(DatagramEvent::ConnectionEvent(_, event)) => {
                    connection(self).handle_event(event);
                }
                Some(DatagramEvent::NewConnection(incoming)) => {
                    let accepted = self.endpoint.accept(incoming, now, &mut packet, None);
                    self.connection = Some(accepted.map_err(|error| error.cause).unwrap());
                }
                Some(DatagramEvent::Response(transmit)) => {
                    self.socket.send_to(&packet[..transmit.size], transmit.destination).unwrap();
                }
                None => {}
            }
        }
        panic!("took too long");
    }
}
