//! Tests that every transport must pass on every runtime.

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use serfdom::net::{Datagrams, Stream};
use serfdom::runtime::{Runtime, Tokio};
use serfdom::transport::{Memory, Sockets, Transport, UdpTcp};
use serfdom::{Config, Event, Events, NodeState, Query, QueryReply, Serf, Status, Tags};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::LIMIT;

/// A combination of a runtime and a transport.
struct World {
    runtime: Arc<dyn Runtime>,
    transport: Arc<dyn Transport>,
}

type Case = Pin<Box<dyn Future<Output = ()>>>;

/// Runs every case on one runtime, with every transport that is compiled in.
macro_rules! on {
    ($runtime:ident) => {
        pub(super) mod $runtime {
            use super::super::*;
            transport!($runtime, plain, Arc::new(UdpTcp));
            transport!($runtime, memory, Arc::new(Memory::new()));
            #[cfg(feature = "tls")]
            transport!($runtime, tls, Arc::new(serfdom::transport::Tls::new(&credentials())));
            #[cfg(feature = "quic")]
            transport!($runtime, quic, Arc::new(serfdom::transport::Quic::new(&credentials())));
        }
    };
}

/// Credentials shared by all nodes.
#[cfg(any(feature = "quic", feature = "tls"))]
fn credentials() -> serfdom::transport::Credentials {
    crate::secure::certificates::Authority::new().node("any").bind_names(false)
}

macro_rules! transport {
    ($runtime:ident, $transport:ident, $make:expr) => {
        mod $transport {
            use super::*;
            cases!($runtime, $make; datagrams_arrive_with_their_sender, datagrams_to_nobody_harm_nobody,
                much_goes_both_ways_at_once, one_side_may_end_before_the_other, what_nobody_reads_is_bounded,
                a_silent_peer_delays_nobody, many_connections_are_kept_apart, a_peer_that_is_gone_is_noticed,
                a_dial_to_nobody_fails, what_is_dropped_frees_its_address, addresses_may_be_of_ipv6,
                nodes_form_a_cluster, a_node_that_is_gone_is_found_failed);
        }
    };
}

macro_rules! cases {
    ($runtime:ident, $make:expr; $($case:ident),*) => {
        $(#[test]
        fn $case() {
            runners::$runtime($make, |world| Box::pin(super::super::super::$case(world)));
        })*
    };
}

mod on {
    on!(tokio_single);
    on!(tokio_multi);
    #[cfg(feature = "smol")]
    on!(smol);
}

/// Functions that run a case on a runtime.
mod runners {
    use super::*;

    pub(super) fn tokio_single(transport: Arc<dyn Transport>, case: fn(World) -> Case) {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let runtime = Arc::new(Tokio::new(tokio.handle().clone()));
        tokio.block_on(case(World { runtime, transport }));
    }

    pub(super) fn tokio_multi(transport: Arc<dyn Transport>, case: fn(World) -> Case) {
        let tokio =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let runtime = Arc::new(Tokio::new(tokio.handle().clone()));
        // Runs outside of the runtime, since handles do not need one.
        smol::block_on(case(World { runtime, transport }));
    }

    #[cfg(feature = "smol")]
    pub(super) fn smol(transport: Arc<dyn Transport>, case: fn(World) -> Case) {
        smol::block_on(case(World { runtime: Arc::new(serfdom::runtime::Smol), transport }));
    }
}

impl World {
    /// Returns the result of a future. Panics after [`LIMIT`].
    async fn within<F: Future>(&self, future: F) -> F::Output {
        self.for_at_most(LIMIT, future).await.expect("took too long")
    }

    async fn for_at_most<F: Future>(&self, time: Duration, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        let mut alarm = self.runtime.sleep_until(Instant::now() + time);
        poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => alarm.as_mut().poll(cx).map(|()| None),
        })
        .await
    }

    fn bind(&self, addr: &str) -> Sockets {
        self.transport.bind(addr.parse().unwrap(), &self.runtime).unwrap()
    }

    fn pair(&self) -> (Sockets, Sockets) {
        (self.bind("127.0.0.1:0"), self.bind("127.0.0.1:0"))
    }

    /// Opens a connection and returns both ends.
    async fn connect(&self, from: &Sockets, to: &mut Sockets) -> (Box<dyn Stream>, Box<dyn Stream>) {
        let accept = async {
            let (connecting, _) = poll_fn(|cx| to.listener.poll_accept(cx)).await?;
            connecting.await
        };
        let ends = async { tokio::join!(from.dialer.dial(to.local.into(), None), accept) };
        let (near, far) = self.within(ends).await;
        (near.unwrap().stream, far.unwrap().stream)
    }

    /// Sends a datagram until it arrives, since any transport may lose some.
    async fn deliver(&self, from: &mut Sockets, to: &mut Sockets, bytes: &[u8]) {
        let address = to.local.into();
        let mut buffer = vec![0; 65_536];
        for _ in 0..600 {
            self.within(send(&mut *from.datagrams, &address, bytes)).await;
            // Poll the sender too, since it may have to complete a handshake first.
            let arrived = self.for_at_most(Duration::from_millis(100), async {
                loop {
                    let (len, sender) = receive_either(from, to, &mut buffer).await;
                    if buffer[..len] == *bytes {
                        return sender;
                    }
                }
            });
            if let Some(sender) = arrived.await {
                return assert_eq!(sender, from.local);
            }
        }
        panic!("{} bytes never arrived", bytes.len());
    }
}

/// Waits for a datagram at `to`. Also polls `from`, which may receive repeated datagrams from before.
async fn receive_either(from: &mut Sockets, to: &mut Sockets, buffer: &mut [u8]) -> (usize, SocketAddr) {
    poll_fn(|cx| {
        while let Poll::Ready(ready) = from.datagrams.poll_readable(cx) {
            ready.unwrap();
            match from.datagrams.try_receive(buffer) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                // An earlier datagram went to a closed port.
                Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => {}
                other => drop(other.unwrap()),
            }
        }
        loop {
            ready!(to.datagrams.poll_readable(cx)).unwrap();
            match to.datagrams.try_receive(buffer) {
                Ok((len, sender)) => return Poll::Ready((len, sender.socket_addr().unwrap())),
                Err(e) => assert_eq!(e.kind(), io::ErrorKind::WouldBlock),
            }
        }
    })
    .await
}

async fn send(datagrams: &mut dyn Datagrams, to: &serfdom::Address, bytes: &[u8]) {
    poll_fn(|cx| {
        loop {
            match datagrams.try_send(to, None, bytes) {
                Ok(()) => return Poll::Ready(()),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                // The datagram is lost.
                Err(_) => return Poll::Ready(()),
            }
            ready!(datagrams.poll_writable(cx)).unwrap();
        }
    })
    .await;
}

async fn write_and_end(stream: &mut dyn Stream, bytes: &[u8]) {
    stream.write_all(bytes).await.unwrap();
    stream.shutdown().await.unwrap();
}

async fn read_to_end(stream: &mut dyn Stream) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    stream.read_to_end(&mut all).await?;
    Ok(all)
}

/// Writes all bytes and closes the direction, while reading to the end of the other one.
async fn write_and_read(stream: Box<dyn Stream>, bytes: &[u8]) -> Vec<u8> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let write = async {
        writer.write_all(bytes).await.unwrap();
        writer.shutdown().await.unwrap();
    };
    let mut got = Vec::new();
    tokio::join!(write, reader.read_to_end(&mut got)).1.unwrap();
    got
}

/// Generates bytes in which missing or reordered parts are noticed.
fn bytes(seed: u32, len: usize) -> Vec<u8> {
    (0..len as u32).map(|n| (n.wrapping_add(seed).wrapping_mul(2_654_435_761) >> 24) as u8).collect()
}

async fn datagrams_arrive_with_their_sender(world: World) {
    let (mut a, mut b) = world.pair();
    for len in [1, 2, 500, 1000, 1400] {
        world.deliver(&mut a, &mut b, &bytes(1, len)).await;
        world.deliver(&mut b, &mut a, &bytes(2, len)).await;
    }
}

async fn datagrams_to_nobody_harm_nobody(world: World) {
    let (mut a, mut b) = world.pair();
    let nobody = world.bind("127.0.0.1:0").local.into();
    for n in 0..100 {
        let _ = a.datagrams.try_send(&nobody, None, &bytes(n, 100));
    }
    // The operating system may report the closed port at the next datagram.
    world.deliver(&mut a, &mut b, b"somebody").await;
    // This is not an IP address. The transport may return an error or drop the datagram.
    let _ = a.datagrams.try_send(&serfdom::Address::new(b"not an IP", 1), None, b"x");
    world.deliver(&mut a, &mut b, b"somebody again").await;
}

async fn much_goes_both_ways_at_once(world: World) {
    let (a, mut b) = world.pair();
    let (near, far) = world.connect(&a, &mut b).await;
    let (there, back) = (bytes(3, 3_000_000), bytes(4, 2_000_000));
    let both = async { tokio::join!(write_and_read(near, &there), write_and_read(far, &back)) };
    assert!(world.within(both).await == (back.clone(), there.clone()));
}

async fn one_side_may_end_before_the_other(world: World) {
    let (a, mut b) = world.pair();
    let (mut near, mut far) = world.connect(&a, &mut b).await;
    world.within(write_and_end(&mut *near, b"a question")).await;
    assert_eq!(world.within(read_to_end(&mut *far)).await.unwrap(), b"a question");
    world.within(write_and_end(&mut *far, b"an answer")).await;
    assert_eq!(world.within(read_to_end(&mut *near)).await.unwrap(), b"an answer");
}

async fn what_nobody_reads_is_bounded(world: World) {
    let (a, mut b) = world.pair();
    let (mut near, mut far) = world.connect(&a, &mut b).await;
    let chunk = bytes(5, 64 << 10);
    let mut sent = 0;
    // The connection counts as full when it accepts no data for a second.
    while let Some(result) = world.for_at_most(Duration::from_secs(1), near.write(&chunk)).await {
        sent += result.unwrap();
        assert!(sent < 64 << 20, "there is no bound");
    }
    let mut got = vec![0; sent];
    let both = async { tokio::join!(near.flush(), far.read_exact(&mut got)) };
    world.within(both).await.1.unwrap();
}

async fn a_silent_peer_delays_nobody(world: World) {
    let (a, mut b) = world.pair();
    let c = world.bind("127.0.0.1:0");
    let _silent = world.connect(&a, &mut b).await;
    let (mut near, mut far) = world.connect(&c, &mut b).await;
    world.within(write_and_end(&mut *near, b"hello")).await;
    assert_eq!(world.within(read_to_end(&mut *far)).await.unwrap(), b"hello");
}

async fn many_connections_are_kept_apart(world: World) {
    let (a, mut b) = world.pair();
    let mut all = Vec::new();
    for _ in 0..50 {
        all.push(world.connect(&a, &mut b).await);
    }
    for (n, (near, _)) in all.iter_mut().enumerate() {
        world.within(write_and_end(&mut **near, &bytes(n as u32, 5000))).await;
    }
    for (n, (_, far)) in all.iter_mut().enumerate().rev() {
        assert!(world.within(read_to_end(&mut **far)).await.unwrap() == bytes(n as u32, 5000), "{n}");
    }
}

async fn a_peer_that_is_gone_is_noticed(world: World) {
    let (a, mut b) = world.pair();
    let (mut near, far) = world.connect(&a, &mut b).await;
    drop(far);
    // The peer may see the end of the stream or an error, but must not hang.
    let _ = world.within(read_to_end(&mut *near)).await;
    world.within(async { while near.write_all(&[0; 1000]).await.is_ok() {} }).await;
}

async fn a_dial_to_nobody_fails(world: World) {
    let a = world.bind("127.0.0.1:0");
    let nobody = world.bind("127.0.0.1:0").local;
    assert!(world.within(a.dialer.dial(nobody.into(), None)).await.is_err());
    assert!(world.within(a.dialer.dial(serfdom::Address::new(b"not an IP", 1), None)).await.is_err());
}

async fn what_is_dropped_frees_its_address(world: World) {
    let (a, mut b) = world.pair();
    let kept = world.connect(&a, &mut b).await;
    let local = b.local;
    assert!(world.transport.bind(local, &world.runtime).is_err(), "taken");
    drop((kept, b));
    world
        .within(poll_fn(|cx| match world.transport.bind(local, &world.runtime) {
            Ok(sockets) => {
                assert_eq!(sockets.local, local);
                Poll::Ready(())
            }
            Err(_) => {
                cx.waker().wake_by_ref();
                Poll::Pending
            }
        }))
        .await;
}

async fn addresses_may_be_of_ipv6(world: World) {
    if std::net::UdpSocket::bind("[::1]:0").is_err() {
        return serfdom_testing::skip("this system has no IPv6");
    }
    let (mut a, mut b) = (world.bind("[::1]:0"), world.bind("[::1]:0"));
    world.deliver(&mut a, &mut b, b"datagram").await;
    let (mut near, mut far) = world.connect(&a, &mut b).await;
    world.within(write_and_end(&mut *near, b"stream")).await;
    assert_eq!(world.within(read_to_end(&mut *far)).await.unwrap(), b"stream");
}

impl World {
    fn config(&self, name: &str) -> Config {
        let mut config = Config {
            transport: self.transport.clone(),
            runtime: Some(self.runtime.clone()),
            ..crate::cluster::config(name, "127.0.0.1:0")
        };
        // Encryption is slow in debug builds, and the machine may be busy.
        config.gossip.stream_timeout = Duration::from_secs(30);
        config
    }

    async fn start(&self, config: Config) -> (Serf, Events) {
        self.within(Serf::start(config)).await.unwrap()
    }

    /// Waits until a member fulfils a condition.
    async fn until(&self, serf: &Serf, name: &str, is: impl Fn(&serfdom::Member) -> bool) {
        self.within(async {
            loop {
                if serf.member(name).is_some_and(|member| is(&member)) {
                    return;
                }
                self.runtime.sleep_until(Instant::now() + Duration::from_millis(5)).await;
            }
        })
        .await;
    }
}

async fn nodes_form_a_cluster(world: World) {
    let (a, mut events) = world.start(world.config("a")).await;
    // This state is larger than one read and than the flow-control windows of most transports. New members
    // receive all of it.
    for n in 0..400_u32 {
        world.within(a.user_event("fill", bytes(n, 440), false)).await.unwrap();
    }
    let (b, _) = world.start(world.config("b")).await;
    let (c, mut replayed) = world.start(world.config("c")).await;
    let seed = a.local_addr().to_string();
    world.within(b.join([&seed])).await.unwrap();
    world.within(c.join_and_replay([&seed])).await.unwrap();
    world
        .within(async {
            let mut fills = 0;
            while fills < 400 {
                fills += usize::from(matches!(replayed.recv().await, Some(Event::User(_))));
            }
        })
        .await;
    for node in [&a, &b, &c] {
        for name in ["a", "b", "c"] {
            world.until(node, name, |member| member.status == Status::Alive).await;
        }
    }

    world.within(b.set_tags(Tags::from([("role".into(), "db".into())]))).await.unwrap();
    world.until(&c, "b", |member| member.tags().get("role").is_some_and(|role| role == "db")).await;

    world.within(c.user_event("deploy", b"v2", false)).await.unwrap();
    world
        .within(async {
            while !matches!(events.recv().await.unwrap(), Event::User(event) if event.name == "deploy") {}
        })
        .await;

    let mut answers = world.within(b.query(Query::new("anybody").with_acks())).await.unwrap();
    let mut acks = Vec::new();
    while acks.len() < 3 {
        match world.within(answers.next()).await {
            Some(QueryReply::Ack { from }) => acks.push(from.to_string()),
            Some(_) => {}
            None => break,
        }
    }
    acks.sort();
    assert_eq!(acks, ["a", "b", "c"]);

    world.within(b.leave()).await.unwrap();
    world.until(&a, "b", |member| member.status == Status::Left).await;
    for node in [a, b, c] {
        world.within(node.shutdown()).await;
        assert_eq!(node.state(), NodeState::Shutdown);
    }
}

async fn a_node_that_is_gone_is_found_failed(world: World) {
    let impatient = |name: &str| {
        let mut config = world.config(name);
        config.gossip.probe_interval = Duration::from_millis(200);
        config.gossip.probe_timeout = Duration::from_millis(100);
        config.gossip.suspicion_mult = 1;
        config.gossip.suspicion_max_timeout_mult = 1;
        config
    };
    let (a, _) = world.start(impatient("a")).await;
    let (b, _) = world.start(world.config("b")).await;
    world.within(b.join([a.local_addr().to_string()])).await.unwrap();
    world.until(&a, "b", |member| member.status == Status::Alive).await;
    drop(b);
    world.until(&a, "b", |member| member.status == Status::Failed).await;
    world.within(a.shutdown()).await;
}
