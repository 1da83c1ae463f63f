//! Limits for allocations and memory use. Counters are per thread, so each test measures only itself.

use std::time::Duration;

use serfdom_bench::held;
use serfdom_proto::serf::{Pattern, Status};
use serfdom_proto::swim::{Address, Config, Gossip, Input, Instant, Machine, Output, State};
use serfdom_proto::wire::checksum::Checksum;
use serfdom_proto::wire::compress::{Compression, Compressor};
use serfdom_proto::wire::coordinate::Coordinate;
use serfdom_proto::wire::encrypt::Key;
use serfdom_proto::wire::list::List;
use serfdom_proto::wire::msgpack::Reader;
use serfdom_proto::wire::packet::{Outbound, pack_compound, seal_packet};
use serfdom_proto::wire::swim::{self, Accusation, Alive, Kind, Ping, Source};

#[global_allocator]
static ALLOCATOR: serfdom_bench::Counting = serfdom_bench::Counting;

fn address(i: usize) -> Address {
    Address::new(&[10, (i >> 16) as u8, (i >> 8) as u8, i as u8], 7946)
}

fn config() -> Config {
    Config {
        compression: false,
        delegate_versions: [2, 5, 5],
        probe_interval: Duration::ZERO,
        push_pull_interval: Duration::ZERO,
        ..Config::lan("the-node-under-test".into(), address(1))
    }
}

fn alive(i: usize, incarnation: u32) -> Vec<u8> {
    let name = format!("ip-10-0-{}-{}.eu-central-1.compute.internal", i >> 8, i & 255);
    let meta: Vec<u8> = (0..100).map(|b| b ^ i as u8).collect();
    let addr = address(i);
    let it = Alive {
        incarnation,
        node: name.as_bytes(),
        addr: addr.host.as_bytes().into(),
        port: addr.port,
        meta: Some(meta.as_slice().into()),
        vsn: Some((&[1, 5, 2, 2, 5, 5][..]).into()),
    };
    let mut out = Vec::new();
    swim::put(&mut out, Kind::Alive, |w| it.write(w));
    out
}

fn accusation(kind: Kind, i: usize, incarnation: u32) -> Vec<u8> {
    let node = format!("ip-10-0-{}-{}.eu-central-1.compute.internal", i >> 8, i & 255);
    let mut out = Vec::new();
    swim::put(&mut out, kind, |w| {
        Accusation { incarnation, node: node.as_bytes(), from: b"somebody" }.write(w)
    });
    out
}

fn seal(payload: &[u8], key: Option<&Key>, compress: bool, nonce: u8) -> Vec<u8> {
    let rules = Outbound {
        label: b"",
        key,
        compress: compress.then_some(Compression::Lzw),
        checksum: Some(Checksum::Crc32),
    };
    let mut out = Vec::new();
    seal_packet(payload, &rules, &[nonce; 12], &mut Compressor::default(), &mut out);
    out
}

struct Node {
    gossip: Gossip,
    now: Instant,
    due: Option<Instant>,
    sent: usize,
}

impl Node {
    fn new(config: Config) -> Self {
        let now = Instant::from_nanos(1 << 40);
        let gossip = Gossip::new(config, [1; 32], now, &mut ()).unwrap();
        let mut node = Self { gossip, now, due: None, sent: 0 };
        node.drain();
        node
    }

    fn drain(&mut self) {
        loop {
            match self.gossip.poll() {
                Output::Timeout(due, _) => {
                    self.due = due;
                    return;
                }
                Output::Datagram(transmit) => {
                    self.sent += 1;
                    self.gossip.recycle(transmit.bytes);
                }
                _ => {}
            }
        }
    }

    fn hear(&mut self, bytes: &mut [u8]) {
        self.gossip.handle(self.now, Input::Datagram { from: address(9), bytes }, &mut ());
        self.drain();
    }

    /// Runs until the broadcast queue is empty.
    fn quiet(&mut self) {
        while let Some(due) = self.due {
            self.now = self.now.max(due);
            self.gossip.handle(self.now, Input::Timeout, &mut ());
            self.drain();
            if self.gossip.queued() == 0 {
                return;
            }
        }
    }
}

fn allocations(what: impl FnOnce()) -> u64 {
    let before = serfdom_bench::allocations();
    what();
    serfdom_bench::allocations() - before
}

/// Most packets in a stable cluster contain no new information. Handling them must not allocate.
#[test]
fn datagram_without_news_does_not_allocate() {
    for key in [None, Some(Key::new(&[3; 32]).unwrap())] {
        for compress in [false, true] {
            let keys = key.iter().cloned().collect();
            let mut node = Node::new(Config { keys, ..config() });
            (2..40).for_each(|i| node.hear(&mut seal(&alive(i, 5), key.as_ref(), false, i as u8)));
            node.hear(&mut seal(&accusation(Kind::Suspect, 3, 5), key.as_ref(), false, 0));
            node.hear(&mut seal(&accusation(Kind::Dead, 4, 5), key.as_ref(), false, 0));
            node.quiet();
            let old = [
                alive(2, 5),
                alive(2, 4),
                alive(3, 5),
                alive(4, 5),
                accusation(Kind::Suspect, 2, 4),
                accusation(Kind::Suspect, 3, 5),
                accusation(Kind::Suspect, 4, 5),
                accusation(Kind::Suspect, 1000, 5),
                accusation(Kind::Dead, 2, 4),
                accusation(Kind::Dead, 4, 7),
                accusation(Kind::Dead, 1000, 7),
            ];
            let parts: Vec<&[u8]> = old.iter().map(Vec::as_slice).collect();
            let mut compound = Vec::new();
            pack_compound(&parts, &mut compound);
            for (i, payload) in old.iter().chain([&compound]).enumerate() {
                let datagram = seal(payload, key.as_ref(), compress, 100);
                let mut warm_up = datagram.clone();
                let mut again = datagram;
                node.hear(&mut warm_up);
                let cost = allocations(|| node.hear(&mut again));
                assert_eq!(cost, 0, "message {i}, compressed {compress}");
            }
            assert_eq!((node.gossip.queued(), node.gossip.stats().bad_messages), (0, 0));
            assert_eq!(node.gossip.stats().bad_packets, 0);
        }
    }
}

/// Requires that the driver recycles the buffers of sent datagrams.
#[test]
fn ping_response_does_not_allocate() {
    for key in [None, Some(Key::new(&[3; 32]).unwrap())] {
        let keys = key.iter().cloned().collect();
        let mut node = Node::new(Config { keys, ..config() });
        node.hear(&mut seal(&alive(9, 1), key.as_ref(), false, 1));
        node.quiet();
        let source = Source {
            addr: (&[10, 0, 0, 9][..]).into(),
            port: 7946,
            node: b"ip-10-0-0-9.eu-central-1.compute.internal",
        };
        let mut ping = Vec::new();
        swim::put(&mut ping, Kind::Ping, |w| Ping { seq: 7, source, ..Ping::default() }.write(w));
        let datagram = seal(&ping, key.as_ref(), false, 2);
        (0..3).for_each(|_| node.hear(&mut datagram.clone()));
        let (mut last, sent) = (datagram.clone(), node.sent);
        let cost = allocations(|| node.hear(&mut last));
        assert_eq!(node.sent, sent + 1);
        assert_eq!(cost, 0);
    }
}

/// Acks in both directions carry the coordinates of the Serf layer.
#[test]
fn ack_with_coordinate_does_not_allocate() {
    let mut now = Instant::from_nanos(1 << 40);
    let config = Config { probe_interval: Duration::from_secs(1), ..config() };
    let mut node =
        serfdom_proto::serf::Node::new(serfdom_proto::serf::Config::new(config), [1; 32], now).unwrap();
    let source = Source {
        addr: (&[10, 0, 0, 9][..]).into(),
        port: 7946,
        node: b"ip-10-0-0-9.eu-central-1.compute.internal",
    };
    let mut ping = Vec::new();
    swim::put(&mut ping, Kind::Ping, |w| Ping { seq: 7, source, ..Ping::default() }.write(w));
    let mut payload = Vec::new();
    Coordinate { vec: List::of(&[0.01; 8]), error: 0.5, adjustment: 0.0, height: 0.001 }
        .write_payload(&mut payload);
    node.handle(now, Input::Datagram { from: address(9), bytes: &mut alive(9, 1) });
    let mut ack = Vec::new();
    for round in 0..50 {
        let due = loop {
            match node.poll() {
                Output::Timeout(due, _) => break due.unwrap(),
                Output::Datagram(transmit) => {
                    if transmit.bytes[0] == Kind::Ping as u8 {
                        let seq = Ping::read(&mut Reader::new(&transmit.bytes[1..])).unwrap().seq;
                        ack.clear();
                        let payload = Some(payload.as_slice().into());
                        swim::put(&mut ack, Kind::Ack, |w| {
                            swim::Ack { seq, payload, ..swim::Ack::default() }.write(w)
                        });
                    }
                    node.recycle(transmit.bytes);
                }
                _ => {}
            }
        };
        let mut sent = 0;
        let mut cost = 0;
        for datagram in [&mut ping.clone(), &mut std::mem::take(&mut ack)] {
            if !datagram.is_empty() {
                let from = address(9);
                cost += allocations(|| {
                    node.handle(now, Input::Datagram { from, bytes: datagram });
                    while let Output::Datagram(transmit) = node.poll() {
                        sent += transmit.bytes.len();
                        node.recycle(transmit.bytes);
                    }
                });
            }
        }
        assert!(sent >= 130, "our own coordinate is in the answer");
        // In the first rounds, the node broadcasts its own state, and buffers grow.
        assert!(round < 20 || cost == 0, "{cost} allocations in round {round}");
        now = now.max(due);
        node.handle(now, Input::Timeout);
    }
    assert!(node.stats().coordinate_adjustment.count() > 10);
    assert!(node.cached_coordinate(b"ip-10-0-0-9.eu-central-1.compute.internal").is_some());
}

/// Maximum number of allocations per datagram sent in a gossip round.
const ROUND_COST: u64 = 4;

#[test]
fn gossip_round_allocates_little() {
    let mut node = Node::new(config());
    // The sender, `address(9)`, is not a member. A node sends no message back to its sender, which would skip
    // a member here.
    (10..20).for_each(|i| node.hear(&mut alive(i, 1)));
    node.quiet();
    node.hear(&mut alive(12, 2));
    let sent = node.sent;
    let cost = allocations(|| {
        node.now = node.due.unwrap();
        node.gossip.handle(node.now, Input::Timeout, &mut ());
        node.drain();
    });
    assert_eq!(node.sent, sent + 6);
    assert!(cost <= 6 * ROUND_COST, "{cost} allocations");
}

#[test]
fn ten_thousand_members_take_less_than_four_megabytes() {
    let before = held();
    let mut node = Node::new(config());
    for i in 2..=10_000 {
        node.hear(&mut alive(i, 1));
    }
    assert_eq!(node.gossip.members().present(), 10_000);
    let with_news = held() - before;
    assert!(with_news < 10_000_000, "{with_news} bytes while all of it is news");
    node.quiet();
    let at_rest = held() - before;
    assert!(at_rest < 4_000_000, "{at_rest} bytes at rest");
}

/// Includes the records, clocks and queues of the Serf layer.
#[test]
fn ten_thousand_serf_members_take_less_than_five_megabytes() {
    let now = Instant::from_nanos(1 << 40);
    let before = held();
    let mut node =
        serfdom_proto::serf::Node::new(serfdom_proto::serf::Config::new(config()), [1; 32], now).unwrap();
    let drain = |node: &mut serfdom_proto::serf::Node| {
        loop {
            match node.poll() {
                Output::Timeout(due, _) => return due,
                Output::Datagram(transmit) => node.recycle(transmit.bytes),
                _ => {}
            }
        }
    };
    for i in 2..=10_000 {
        node.handle(now, Input::Datagram { from: address(9), bytes: &mut alive(i, 1) });
        drain(&mut node);
    }
    assert_eq!(node.gauges().members, 10_000);
    let mut due = drain(&mut node);
    while node.gossip().queued() > 0 {
        node.handle(due.unwrap(), Input::Timeout);
        due = drain(&mut node);
    }
    let at_rest = held() - before;
    assert!(at_rest < 4_500_000, "{at_rest} bytes");
    // The list returned by `members` shares names and tags with the internal records.
    let list = node.members();
    assert!(list.iter().all(|m| m.status == Status::Alive));
    let with_list = held() - before;
    assert!(with_list < 5_500_000, "{with_list} bytes with a list of members");
}

/// A full state of a large cluster queues one event for each member.
#[test]
fn drained_event_queue_frees_its_memory() {
    let held_after = |burst: usize| {
        let (before, now) = (held(), Instant::from_nanos(1 << 40));
        let config = serfdom_proto::serf::Config::new(config());
        let mut node = serfdom_proto::serf::Node::new(config, [1; 32], now).unwrap();
        for i in 2..=5_000 {
            node.handle(now, Input::Datagram { from: address(9), bytes: &mut alive(i, 1) });
            while i % burst == 0 && !matches!(node.poll(), Output::Timeout(..)) {}
        }
        held() - before
    };
    let more = held_after(5_000) - held_after(1);
    assert!(more < 100_000, "{more} bytes more after a burst");
}

/// Simulated nodes share the data that each member announced. This lets 10,000 nodes that each know 10,000
/// members fit into one machine.
#[test]
fn simulated_node_takes_less_than_100_bytes_per_member() {
    let of = |nodes: usize| {
        let before = held();
        let mut sim = serfdom_sim::Sim::new(1);
        (0..nodes).for_each(|at| {
            let mut config = serfdom_sim::Sim::lan(at);
            // A node keeps the 64 KiB of its compressor after its first stream.
            config.gossip.compression = false;
            sim.add(config).unwrap();
        });
        sim.introduce_all();
        sim.run(Duration::from_secs(5));
        assert_eq!(sim.node(nodes - 1).unwrap().member_count(), nodes);
        (held() - before) / nodes as i64
    };
    let (few, many) = (of(200), of(800));
    assert!(few < 50_000, "{few} bytes for each of 200 nodes");
    let record = (many - few) / 600;
    assert!(record < 100, "{record} bytes for each one more that it knows");
}

/// A removed member frees its memory.
#[test]
fn removed_members_free_their_memory() {
    let config =
        Config { probe_interval: Duration::from_secs(1), gossip_to_the_dead: Duration::ZERO, ..config() };
    let mut node = Node::new(config);
    let mut after = Vec::new();
    for _ in 0..6 {
        for i in 2..300 {
            node.hear(&mut alive(i, 1));
            node.hear(&mut accusation(Kind::Dead, i, 1));
        }
        while node.gossip.members().known() > 1 {
            node.now += Duration::from_secs(1);
            node.gossip.handle(node.now, Input::Timeout, &mut ());
            node.drain();
        }
        assert_eq!(
            (node.gossip.queued(), node.due),
            (1, None),
            "only the news of ourselves wait for somebody"
        );
        after.push(held());
    }
    assert!(after[5] - after[1] < 2000, "{after:?}");
    assert_eq!(node.gossip.local().state, State::Alive);
}

#[test]
fn capture_groups_take_no_memory_for_matching() {
    let named: String = (0..300).map(|i| format!("(?P<n{i}>)")).collect();
    for groups in ["()".repeat(2000), named] {
        let before = held();
        let pattern = Pattern::new(&format!("{groups}w{{1,200}}")).unwrap();
        assert!(pattern.matches(b"web"));
        assert!(held() - before < 1 << 20, "{} bytes", held() - before);
    }
}
