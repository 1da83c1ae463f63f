//! Invariants for arbitrary messages to a node with pending queries and keys. The property tests and the fuzz
//! target call this module. It panics on a violation.

use std::collections::BTreeMap;
use std::time::Duration;

use serfdom_proto::serf::{Command, Config, Event, Node, NodeState, Outcome, Query, QueryKey};
use serfdom_proto::swim::{Address, CommandId, Input, Instant, Machine, Output};
use serfdom_proto::wire::encrypt::Key;
use serfdom_proto::wire::swim::{self, Alive, Kind};

/// Most datagrams that the node may send between two pauses: acks, responses to strangers, relays, responses
/// of the driver, and gossip. Generous, because several limits add up.
const SENT_MAX: usize = 8192;

struct Target {
    node: Node,
    now: Instant,
    sent: usize,
    /// The node's own queries, and how often each has ended.
    ends: BTreeMap<CommandId, usize>,
    last: Option<QueryKey>,
}

impl Target {
    fn new() -> Self {
        let mut gossip = serfdom_proto::swim::Config::lan("me".into(), Address::new(&[10, 0, 0, 1], 7946));
        gossip.keys = vec![Key::new(&[1; 16]).expect("a good length")];
        gossip.verify_incoming = false;
        let mut config = Config::new(gossip);
        config.store_keys = true;
        config.tags = [("role".to_owned(), "web".to_owned())].into();
        let now = Instant::from_nanos(1);
        let node = Node::new(config, [7; 32], now).expect("a good configuration");
        let mut target = Self { node, now, sent: 0, ends: BTreeMap::new(), last: None };
        for n in 2..5_u8 {
            let (name, host) = ([b'n', n], [10, 0, 0, n]);
            let alive = Alive {
                incarnation: 1,
                node: &name,
                addr: host[..].into(),
                port: 7946,
                meta: Some((&b"\xff\x80"[..]).into()),
                vsn: Some((&[1, 5, 2, 2, 5, 5][..]).into()),
            };
            let mut bytes = Vec::new();
            swim::put(&mut bytes, Kind::Alive, |w| alive.write(w));
            target.datagram(bytes);
        }
        for (id, query) in
            [Query::new("load"), Query::new("load").with_acks().with_relays(2)].into_iter().enumerate()
        {
            target.give(Input::Command(Command::Query { id: CommandId(100 + id as u64), query }));
        }
        target
    }

    fn datagram(&mut self, mut bytes: Vec<u8>) {
        let from = Address::new(&[10, 0, 0, 2], 7946);
        self.give(Input::Datagram { from, bytes: &mut bytes });
    }

    fn give(&mut self, input: Input<'_, Command>) {
        self.node.handle(self.now, input);
        let mut kept = Vec::new();
        while let Some(due) = self.poll(&mut kept) {
            if due > self.now {
                break;
            }
            self.node.handle(self.now, Input::Timeout);
        }
        for key in kept {
            self.node.handle(self.now, Input::Command(Command::KeysStored { key, result: Ok(()) }));
            self.poll(&mut Vec::new());
        }
    }

    /// Drains the outputs of the node. Returns the next deadline.
    fn poll(&mut self, kept: &mut Vec<QueryKey>) -> Option<Instant> {
        loop {
            match self.node.poll() {
                Output::Datagram(_) => self.sent += 1,
                Output::Stream { .. } => {}
                Output::Timeout(due, _) => return due,
                Output::Event(Event::Done { id, outcome: Outcome::QueryStarted { .. } }) => {
                    self.ends.insert(id, 0);
                }
                Output::Event(Event::QueryEnded { id, .. }) => {
                    *self.ends.get_mut(&id).expect("it began") += 1
                }
                Output::Event(Event::QueryReply { id, .. }) => assert_eq!(self.ends[&id], 0, "after its end"),
                Output::Event(Event::Query(query)) => self.last = Some(query.key),
                Output::Event(Event::KeysChanged { key, keys }) => {
                    assert!(!keys.is_empty());
                    kept.push(key);
                }
                Output::Event(_) => {}
            }
        }
    }
}

/// Plays a sequence of messages, pauses and responses. Each part begins with a byte for its kind and one for
/// its length.
pub(crate) fn talk(mut bytes: &[u8]) {
    let mut target = Target::new();
    let mut clock = 0;
    while let [what, len, rest @ ..] = bytes {
        let (part, after) = rest.split_at(rest.len().min(usize::from(*len)));
        bytes = after;
        match what % 4 {
            0 | 1 => target.datagram([&[Kind::User as u8], part].concat()),
            2 => {
                target.sent = 0;
                target.now += Duration::from_millis(100 * u64::from(*len));
                target.give(Input::Timeout);
            }
            _ => {
                if let Some(key) = target.last {
                    let respond = Command::Respond { id: CommandId(1), key, payload: part.to_vec() };
                    target.give(Input::Command(respond));
                }
            }
        }
        let gauges = target.node.gauges();
        assert!(gauges.query_time >= clock, "a clock went back");
        clock = gauges.query_time;
        assert!(target.sent <= SENT_MAX, "{} datagrams", target.sent);
        assert!(gauges.encrypted && gauges.members <= 4);
    }
    // A node that has lost a name conflict is shut down already, and has ended its queries.
    if target.node.state() != NodeState::Shutdown {
        target.now += Duration::from_secs(3600);
        target.give(Input::Timeout);
    }
    assert!(target.ends.len() == 2 && target.ends.values().all(|ends| *ends == 1), "{:?}", target.ends);
}
