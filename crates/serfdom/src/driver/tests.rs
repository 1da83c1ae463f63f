//! Tests of the driver with an echo machine. Tests that bind a port again use their own loopback address, so
//! that no other test can take the port.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::swim::{
    Address, CommandId, Input, Instant, Machine, Output, Reason, StreamAction, StreamEvent, StreamId,
    Transmit,
};
use serfdom_testing::passed_in_own_process;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;

use crate::driver::Driver;
use crate::driver::handler::{Effect, EventHandler};
use crate::driver::requests::{Closed, RequestQueue};
use crate::runtime;
use crate::testing::{on_both, within};
use crate::transport::{BindError, Sockets, Transport, UdpTcp};

/// Returns each datagram to its sender, and each byte of an accepted stream. Reports other stream events.
#[derive(Default)]
struct Echo {
    outputs: Vec<Output<Seen>>,
    /// For accepted streams: the number of bytes to write, and whether the peer has closed its direction.
    echoing: BTreeMap<StreamId, (usize, bool)>,
    due: Option<Instant>,
    /// Makes the next deadline fire twice, like a machine that has a backlog of timers.
    repeats_deadline: bool,
    datagrams: u64,
}

#[derive(Debug)]
enum Ask {
    Act(StreamId, StreamAction),
    Send(Transmit),
    WakeIn(Duration),
    /// Reports the number of received datagrams.
    Count(CommandId),
    /// Reports [`Seen::Last`].
    Finish,
}

#[derive(Debug, PartialEq, Eq)]
enum Seen {
    Accepted(StreamId),
    Connected(StreamId),
    Data(StreamId, Vec<u8>),
    Written(StreamId),
    Ended(StreamId),
    Failed(StreamId, String),
    Counted(CommandId, u64),
    Last,
    /// A deadline was reached. `datagrams` is the number of datagrams received before it.
    Woken {
        early: bool,
        datagrams: u64,
    },
}

impl Machine for Echo {
    type Command = Ask;
    type Event = Seen;

    fn handle(&mut self, now: Instant, input: Input<'_, Ask>) {
        match input {
            Input::Timeout => {
                if let Some(due) = self.due.take() {
                    self.due = std::mem::take(&mut self.repeats_deadline).then_some(due);
                    let datagrams = self.datagrams;
                    self.outputs.push(Output::Event(Seen::Woken { early: now < due, datagrams }));
                }
            }
            Input::Datagram { from, bytes } | Input::CertifiedDatagram { from, bytes, .. } => {
                assert!(bytes != b"panic", "a datagram makes the machine panic");
                self.datagrams += 1;
                let bytes = bytes.to_vec();
                self.outputs.push(Output::Datagram(Transmit { to: from, node: None, bytes }));
            }
            Input::Stream { id, event } => self.stream(id, event),
            Input::Command(Ask::Act(id, action)) => self.outputs.push(Output::Stream { id, action }),
            Input::Command(Ask::Send(transmit)) => self.outputs.push(Output::Datagram(transmit)),
            Input::Command(Ask::WakeIn(time)) => self.due = Some(now + time),
            Input::Command(Ask::Count(id)) => {
                self.outputs.push(Output::Event(Seen::Counted(id, self.datagrams)));
            }
            Input::Command(Ask::Finish) => self.outputs.push(Output::Event(Seen::Last)),
        }
    }

    fn poll(&mut self) -> Output<Seen> {
        if self.outputs.is_empty() {
            let reason = if self.due.is_some() { Reason::Command } else { Reason::Idle };
            return Output::Timeout(self.due, reason);
        }
        self.outputs.remove(0)
    }
}

impl Echo {
    fn stream(&mut self, id: StreamId, event: StreamEvent<'_>) {
        let seen = match event {
            StreamEvent::Accepted { .. } => {
                self.echoing.insert(id, (0, false));
                Seen::Accepted(id)
            }
            StreamEvent::Connected => Seen::Connected(id),
            StreamEvent::Data(bytes) => {
                if let Some((unwritten, _)) = self.echoing.get_mut(&id) {
                    *unwritten += bytes.len();
                    self.outputs.push(Output::Stream { id, action: StreamAction::Write(bytes.to_vec()) });
                    return;
                }
                Seen::Data(id, bytes.to_vec())
            }
            StreamEvent::Written => {
                if let Some((unwritten, _)) = self.echoing.get_mut(&id) {
                    *unwritten = 0;
                    return self.close_if_done(id);
                }
                Seen::Written(id)
            }
            StreamEvent::Ended => {
                if let Some((_, ended)) = self.echoing.get_mut(&id) {
                    *ended = true;
                    return self.close_if_done(id);
                }
                Seen::Ended(id)
            }
            StreamEvent::Certificate(_) => return,
            StreamEvent::Failed(reason) | StreamEvent::Refused(reason) => Seen::Failed(id, reason),
        };
        self.outputs.push(Output::Event(seen));
    }

    fn close_if_done(&mut self, id: StreamId) {
        if self.echoing.get(&id) == Some(&(0, true)) {
            self.echoing.remove(&id);
            self.outputs.push(Output::Stream { id, action: StreamAction::Close });
        }
    }
}

/// Passes the events of the machine to the test.
struct EchoHandler {
    events: mpsc::UnboundedSender<Seen>,
}

impl EventHandler for EchoHandler {
    type Machine = Echo;
    type Outcome = u64;
    type Error = Closed;

    fn on_event(&mut self, event: Seen) -> Effect<Self> {
        match event {
            Seen::Counted(id, count) => return Effect::Complete(id, Ok(count)),
            Seen::Last => return Effect::Stop,
            event => drop(self.events.send(event)),
        }
        Effect::None
    }
}

/// A driver that runs an [`Echo`].
struct Node {
    driver: Arc<Driver<EchoHandler>>,
    seen: mpsc::UnboundedReceiver<Seen>,
    addr: SocketAddr,
}

impl Node {
    fn start(bind: &str) -> Self {
        let sockets = open(bind.parse().unwrap()).unwrap();
        let addr = sockets.local;

        let (events, seen) = mpsc::unbounded_channel();
        let runtime = runtime::current().unwrap();
        let driver = Driver::start(
            Echo::default(),
            EchoHandler { events },
            RequestQueue::new(),
            sockets,
            None,
            &runtime,
            &"echo".into(),
        );
        Self { driver: Arc::new(driver), seen, addr }
    }

    fn ask(&self, ask: Ask) {
        self.driver.requests().send(ask).unwrap();
    }

    /// Returns the number of received datagrams. The output of all earlier commands is handled by then.
    async fn count(&self) -> u64 {
        self.driver.requests().execute(Ask::Count).await.unwrap()
    }

    fn act(&self, id: StreamId, action: StreamAction) {
        self.ask(Ask::Act(id, action));
    }

    async fn seen(&mut self) -> Seen {
        within(self.seen.recv()).await.unwrap()
    }

    /// Opens a stream with this ID, and returns its other end.
    async fn dial(&mut self, id: StreamId) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = Address::from(listener.local_addr().unwrap());
        self.act(id, StreamAction::Dial { to, node: None });
        let (peer, _) = within(listener.accept()).await.unwrap();
        assert_eq!(self.seen().await, Seen::Connected(id));
        peer
    }
}

fn open(addr: SocketAddr) -> Result<Sockets, BindError> {
    UdpTcp.bind(addr, &runtime::current().unwrap())
}

/// Waits until a port can be bound again.
async fn freed(addr: SocketAddr) {
    within(async {
        while open(addr).is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

const FIRST: StreamId = StreamId(2);

#[test]
fn datagrams_are_received_and_sent() {
    on_both(async || {
        for (bind, peer) in
            [("127.0.0.3:0", "127.0.0.4:0"), ("0.0.0.0:0", "127.0.0.1:0"), ("0.0.0.0:0", "[::1]:0")]
        {
            let node = Node::start(bind);
            let Ok(socket) = UdpSocket::bind(peer).await else { continue };
            let host = if bind.starts_with('0') { socket.local_addr().unwrap().ip() } else { node.addr.ip() };
            let mut buffer = vec![0; 65_536];
            for len in [0, 1, 1400, 60_000] {
                let sent = vec![7; len];
                socket.send_to(&sent, (host, node.addr.port())).await.unwrap();
                let (n, _) = within(socket.recv_from(&mut buffer)).await.unwrap();
                assert_eq!(buffer[..n], sent);
            }
            assert_eq!(node.driver.stats().send_errors, 0);
        }
    });
}

#[test]
fn datagrams_that_cannot_be_sent_are_counted() {
    on_both(async || {
        let node = Node::start("127.0.0.1:0");
        for to in
            [Address::new(b"no address", 1), Address::new(&[0x20; 16], 1), Address::new(&[127, 0, 0, 1], 0)]
        {
            node.ask(Ask::Send(Transmit { to, node: None, bytes: vec![1] }));
        }
        node.ask(Ask::Send(Transmit { to: node.addr.into(), node: None, bytes: vec![0; 65_536] }));
        within(async {
            while node.driver.stats().send_errors < 4 {
                node.count().await;
            }
        })
        .await;
    });
}

#[test]
fn accepted_stream_is_served_after_peer_closed_its_direction() {
    on_both(async || {
        let mut node = Node::start("127.0.0.1:0");
        let mut peer = TcpStream::connect(node.addr).await.unwrap();
        assert_eq!(node.seen().await, Seen::Accepted(StreamId(1)));
        let sent: Vec<u8> = (0..100_000_u32).map(|i| i as u8).collect();
        peer.write_all(&sent).await.unwrap();
        peer.shutdown().await.unwrap();
        let mut got = Vec::new();
        within(peer.read_to_end(&mut got)).await.unwrap();
        assert_eq!(got, sent);
        let _second = TcpStream::connect(node.addr).await.unwrap();
        assert_eq!(node.seen().await, Seen::Accepted(StreamId(3)));
    });
}

#[test]
fn dialled_stream_transfers_both_ways_and_closes() {
    on_both(async || {
        let mut node = Node::start("127.0.0.1:0");
        let mut peer = node.dial(FIRST).await;
        node.act(FIRST, StreamAction::Write(b"hello".to_vec()));
        assert_eq!(node.seen().await, Seen::Written(FIRST));
        let mut got = [0; 5];
        within(peer.read_exact(&mut got)).await.unwrap();
        assert_eq!(&got, b"hello");

        peer.write_all(b"good bye").await.unwrap();
        assert_eq!(node.seen().await, Seen::Data(FIRST, b"good bye".to_vec()));
        peer.shutdown().await.unwrap();
        assert_eq!(node.seen().await, Seen::Ended(FIRST));

        // Data that is written right before the close still arrives.
        node.act(FIRST, StreamAction::Write(vec![9; 300_000]));
        node.act(FIRST, StreamAction::Close);
        let mut rest = Vec::new();
        within(peer.read_to_end(&mut rest)).await.unwrap();
        assert_eq!(rest.len(), 300_000);
        assert!(node.seen.try_recv().is_err(), "nothing is told of a closed stream");
    });
}

#[test]
fn data_before_close_arrives_although_peer_still_sends() {
    on_both(async || {
        let mut node = Node::start("127.0.0.1:0");
        let mut peer = node.dial(FIRST).await;
        // The machine never reads this data. A plain close would reset the connection, and the peer would
        // lose the reply.
        peer.write_all(&[1; 100_000]).await.unwrap();
        node.act(FIRST, StreamAction::Write(b"no".to_vec()));
        node.act(FIRST, StreamAction::Close);
        peer.write_all(&[1; 100_000]).await.unwrap();
        let mut got = Vec::new();
        within(peer.read_to_end(&mut got)).await.unwrap();
        assert_eq!(got, b"no");
    });
}

#[test]
fn large_write_waits_for_reader_without_blocking_node() {
    on_both(async || {
        let mut node = Node::start("127.0.0.1:0");
        let mut peer = node.dial(FIRST).await;
        const LEN: usize = 32 << 20;
        node.act(FIRST, StreamAction::Write(vec![3; LEN]));
        // This is more than the buffers of the kernel hold, so the write cannot complete yet. The node must
        // stay responsive.
        for _ in 0..1000 {
            node.count().await;
        }
        assert!(node.seen.try_recv().is_err());
        let mut got = vec![0; LEN];
        within(peer.read_exact(&mut got)).await.unwrap();
        assert!(got.iter().all(|b| *b == 3));
        assert_eq!(node.seen().await, Seen::Written(FIRST));
    });
}

#[test]
fn large_stream_is_echoed_while_it_is_sent() {
    on_both(async || {
        let node = Node::start("127.0.0.1:0");
        let (mut reader, mut writer) = TcpStream::connect(node.addr).await.unwrap().into_split();
        const LEN: usize = 16 << 20;
        let sending = tokio::spawn(async move {
            writer.write_all(&vec![5; LEN]).await.unwrap();
            writer.shutdown().await.unwrap();
        });
        let mut got = Vec::new();
        within(reader.read_to_end(&mut got)).await.unwrap();
        assert_eq!(got.len(), LEN);
        sending.await.unwrap();
    });
}

#[test]
fn aborted_stream_ends_at_once() {
    on_both(async || {
        let mut node = Node::start("127.0.0.1:0");
        let mut peer = node.dial(FIRST).await;
        node.act(FIRST, StreamAction::Write(vec![3; 64 << 20]));
        node.act(FIRST, StreamAction::Abort);
        let mut got = Vec::new();
        let _ = within(peer.read_to_end(&mut got)).await;
        assert!(got.len() < 64 << 20);
        node.act(FIRST, StreamAction::Write(vec![1]));
        node.count().await;
        assert!(node.seen.try_recv().is_err());
    });
}

#[test]
fn dial_can_be_aborted() {
    on_both(async || {
        let mut node = Node::start("127.0.0.1:0");
        // With a full backlog, further connections stay pending. No event may be reported for an aborted one.
        let listener = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        listener.bind(&"127.0.0.1:0".parse::<SocketAddr>().unwrap().into()).unwrap();
        listener.listen(0).unwrap();
        let to = Address::from(listener.local_addr().unwrap().as_socket().unwrap());
        for n in 1..=8 {
            node.act(StreamId(2 * n), StreamAction::Dial { to: to.clone(), node: None });
        }
        for n in 1..=8 {
            node.act(StreamId(2 * n), StreamAction::Abort);
        }
        while let Ok(seen) = node.seen.try_recv() {
            assert!(matches!(seen, Seen::Connected(_)), "{seen:?}");
        }
        within(node.driver.shutdown()).await;
    });
}

#[test]
fn refused_dial_reports_error_like_go() {
    on_both(async || {
        let mut node = Node::start("127.0.0.1:0");
        let nobody = TcpListener::bind("127.0.1.4:0").await.unwrap().local_addr().unwrap();
        node.act(FIRST, StreamAction::Dial { to: nobody.into(), node: None });
        let text = format!("dial tcp {nobody}: connect: connection refused");
        assert_eq!(node.seen().await, Seen::Failed(FIRST, text));
        node.act(StreamId(4), StreamAction::Dial { to: Address::new(b"x", 1), node: None });
        let text = "dial tcp 0x78:1: not an IP address".to_owned();
        assert_eq!(node.seen().await, Seen::Failed(StreamId(4), text));
    });
}

#[test]
fn broken_stream_is_reported() {
    on_both(async || {
        let mut node = Node::start("127.0.0.1:0");
        let peer = node.dial(FIRST).await;
        node.act(FIRST, StreamAction::Write(vec![1]));
        assert_eq!(node.seen().await, Seen::Written(FIRST));
        // Closing a socket with unread data resets the connection.
        within(peer.readable()).await.unwrap();
        drop(peer);
        let Seen::Failed(FIRST, reason) = node.seen().await else { panic!() };
        assert!(reason.starts_with("read tcp 127.0.0.1:"), "{reason}");
        assert!(reason.ends_with(": read: connection reset by peer"), "{reason}");
    });
}

/// After a pause of the process or an overload of the host, deadlines have passed and packets wait in the
/// socket. The driver must deliver the packets first. Otherwise the node would suspect members that have
/// answered in time.
#[test]
fn waiting_datagrams_are_delivered_before_overdue_deadline() {
    const MANY: u64 = 200;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        // A request wakes the driver before the runtime has looked at the socket.
        for has_request in [false, true] {
            let mut node = Node::start("127.0.0.1:0");
            node.ask(Ask::WakeIn(Duration::from_millis(500)));
            node.count().await;
            let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
            for _ in 0..MANY {
                socket.send_to(&[0], node.addr).unwrap();
            }
            if has_request {
                let to = socket.local_addr().unwrap().into();
                node.ask(Ask::Send(Transmit { to, node: None, bytes: vec![0] }));
            }

            // This blocks the only thread, and the driver with it.
            let begun = std::time::Instant::now();
            while begun.elapsed() < Duration::from_millis(600) {
                std::hint::spin_loop();
            }
            assert_eq!(node.seen().await, Seen::Woken { early: false, datagrams: MANY }, "{has_request}");
        }
    });
}

#[test]
fn stall_within_an_iteration_is_counted_once() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        for is_next_deadline_overdue in [false, true] {
            let mut node = Node::start("127.0.0.1:0");
            let begun = std::time::Instant::now();
            node.ask(Ask::WakeIn(Duration::from_millis(500)));
            node.count().await;

            // The sleep is the stall: it blocks the driver until its deadline is a second overdue.
            let stall = move |_: &mut EchoHandler, echo: &mut Echo| {
                std::thread::sleep(Duration::from_millis(1500));
                echo.repeats_deadline = is_next_deadline_overdue;
            };
            node.driver.requests().run(stall).unwrap();
            node.seen().await;
            node.count().await;

            let stats = node.driver.stats();
            assert!(stats.stalls > 0 && stats.stalled_time < begun.elapsed(), "{stats:?}");
        }
    });
}

#[test]
fn datagram_that_arrives_during_a_stall_precedes_the_next_deadline() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let mut node = Node::start("127.0.0.1:0");
        node.ask(Ask::WakeIn(Duration::from_millis(500)));
        node.count().await;

        let (driver, addr) = (node.driver.clone(), node.addr);
        let stall = move |_: &mut EchoHandler, _: &mut Echo| {
            std::net::UdpSocket::bind("127.0.0.1:0").unwrap().send_to(&[0], addr).unwrap();
            driver.requests().send(Ask::WakeIn(Duration::ZERO)).unwrap();
            // The sleep is the stall.
            std::thread::sleep(Duration::from_millis(1500));
        };
        node.driver.requests().run(stall).unwrap();

        node.seen().await;
        assert_eq!(node.seen().await, Seen::Woken { early: false, datagrams: 1 });
    });
}

#[test]
fn only_deadlines_wake_an_idle_driver() {
    on_both(async || {
        let mut node = Node::start("127.0.0.1:0");
        node.count().await;
        let before = node.driver.stats().wakes;
        node.ask(Ask::WakeIn(Duration::from_millis(50)));
        assert_eq!(node.seen().await, Seen::Woken { early: false, datagrams: 0 });
        // One wake-up for the request, one for the deadline, and one for each socket that reports its
        // readiness late.
        assert!(node.driver.stats().wakes <= before + 4);
        // A new deadline replaces the earlier one. A deadline in the past is due at once.
        node.ask(Ask::WakeIn(Duration::from_secs(3600)));
        node.ask(Ask::WakeIn(Duration::ZERO));
        assert_eq!(node.seen().await, Seen::Woken { early: false, datagrams: 0 });
        node.ask(Ask::WakeIn(Duration::MAX));
        node.count().await;
        assert!(node.seen.try_recv().is_err());
    });
}

#[test]
fn shutdown_frees_the_port_at_once() {
    if passed_in_own_process() {
        return;
    }

    on_both(async || {
        let mut node = Node::start("127.0.1.1:0");
        let mut peers = Vec::new();
        for _ in 0..10 {
            peers.push(TcpStream::connect(node.addr).await.unwrap());
            node.seen().await;
        }
        node.dial(FIRST).await;
        let other = node.driver.clone();
        within(node.driver.shutdown()).await;
        open(node.addr).unwrap();
        within(other.shutdown()).await;
        assert_eq!(other.requests().execute(Ask::Count).await, Err(Closed));
        for mut peer in peers {
            // The peer sees the end of the stream or a reset, but must not hang.
            let _ = within(peer.read(&mut [0])).await;
        }
    });
}

#[test]
fn dropping_last_handle_frees_the_port() {
    on_both(async || {
        let node = Node::start("127.0.1.2:0");
        let _peer = TcpStream::connect(node.addr).await.unwrap();
        let clone = node.driver.clone();
        drop(node.driver);
        assert_eq!(clone.requests().execute(Ask::Count).await, Ok(0));
        drop(clone);
        freed(node.addr).await;
    });
}

#[test]
fn idle_connections_do_not_wake_the_driver() {
    on_both(async || {
        let mut node = Node::start("127.0.0.1:0");
        let mut peers = Vec::new();
        for _ in 0..200 {
            peers.push(TcpStream::connect(node.addr).await.unwrap());
            node.seen().await;
        }
        node.count().await;
        let before = node.driver.stats().wakes;
        node.count().await;
        // One wake-up for the request, and one for each socket that reports its readiness late.
        assert!(node.driver.stats().wakes <= before + 3, "idle connections wake the driver");
        for peer in &mut peers {
            peer.write_all(b"!").await.unwrap();
            assert_eq!(within(peer.read_u8()).await.unwrap(), b'!');
        }
    });
}

#[test]
fn panic_in_machine_closes_the_driver() {
    on_both(async || {
        let node = Node::start("127.0.1.3:0");
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.send_to(b"panic", node.addr).await.unwrap();
        within(node.driver.closed()).await;
        assert_eq!(node.driver.requests().send(Ask::Finish), Err(Closed));
        within(node.driver.shutdown()).await;
        freed(node.addr).await;
        assert_eq!(node.driver.read(|echo| echo.datagrams), 0);
    });
}

#[test]
fn read_from_within_the_machine_panics_instead_of_blocking() {
    on_both(async || {
        let node = Node::start("127.0.0.1:0");
        let other = node.driver.clone();
        let call = std::thread::spawn(move || other.read(|_| other.read(|_| ())));
        let reason = *call.join().unwrap_err().downcast::<&str>().unwrap();
        assert!(reason.ends_with("read the state of its own node"), "{reason}");
    });
}

#[test]
fn driver_ends_when_machine_has_finished() {
    on_both(async || {
        let node = Node::start("127.0.0.1:0");
        node.ask(Ask::Finish);
        within(node.driver.closed()).await;
        assert_eq!(node.driver.requests().execute(Ask::Count).await, Err(Closed));
    });
}

#[test]
fn request_sender_does_not_keep_driver_alive() {
    on_both(async || {
        let Node { driver, addr, .. } = Node::start("127.0.1.77:0");
        let requests = driver.requests().clone();
        assert_eq!(within(requests.execute(Ask::Count)).await, Ok(0));
        drop(driver);
        freed(addr).await;
        assert_eq!(within(requests.execute(Ask::Count)).await, Err(Closed));
    });
}

#[test]
fn commands_during_shutdown_are_answered_or_fail() {
    on_both(async || {
        for _ in 0..200 {
            let node = Node::start("127.0.0.1:0");
            let callers: Vec<_> = (0..8)
                .map(|_| {
                    let driver = node.driver.clone();
                    tokio::spawn(async move { while driver.requests().execute(Ask::Count).await.is_ok() {} })
                })
                .collect();
            node.count().await;
            within(node.driver.shutdown()).await;
            for caller in callers {
                within(caller).await.unwrap();
            }
        }
    });
}

#[test]
fn datagram_flood_does_not_delay_commands() {
    on_both(async || {
        let node = Node::start("127.0.0.1:0");
        let to = node.addr;
        let flood = tokio::spawn(async move {
            let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            loop {
                for _ in 0..20 {
                    let _ = socket.send_to(&[1; 1000], to).await;
                }
                tokio::task::yield_now().await;
            }
        });
        within(async {
            while node.count().await < 1000 {}
            for _ in 0..100 {
                node.count().await;
            }
        })
        .await;
        flood.abort();
    });
}

#[test]
fn command_flood_does_not_delay_datagrams() {
    on_both(async || {
        let node = Node::start("127.0.0.1:0");
        let floods: Vec<_> = (0..64)
            .map(|_| {
                let driver = node.driver.clone();
                tokio::spawn(async move { while driver.requests().execute(Ask::Count).await.is_ok() {} })
            })
            .collect();
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for _ in 0..20 {
            socket.send_to(b"ping", node.addr).await.unwrap();
            within(socket.recv(&mut [0; 4])).await.unwrap();
        }
        floods.iter().for_each(tokio::task::JoinHandle::abort);
    });
}
